//! Limits of an event loop's turn.

/// Maximum size of the keys in a page of a scan, approximately.
pub const PAGE_KEY_BYTES: usize = 1 << 20;
/// Maximum number of keys that a page of a scan visits, whatever `COUNT` says.
pub const PAGE_KEYS_MAX: usize = 100_000;
