//! Limits of client-side caching.

/// Maximum length of a prefix.
pub const PREFIX_BYTES_MAX: usize = 512;
