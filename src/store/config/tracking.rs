//! Limits of client-side caching.

/// Memory that is charged for a name that waits to be reported, in addition to its bytes.
pub const NAME_BYTES: usize = 48;

/// Memory of the changed keys that wait for one worker, or on the link to one.
pub const CHANGES_BYTES_MAX: usize = 4 << 20;
