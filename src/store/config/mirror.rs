//! Constants of the mirror layout.

/// A digest covers the length of a value, and so many bytes at each of its ends.
pub const DIGESTED_BYTES: usize = 2 << 10;
