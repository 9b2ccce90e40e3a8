//! Limits of an event loop's turn.

/// Total number of written bytes above which each further socket gets only [`WRITTEN_BYTES_LEAST`].
pub const ALL_WRITTEN_BYTES: usize = 8 << 20;
/// See [`ALL_WRITTEN_BYTES`].
pub const WRITTEN_BYTES_LEAST: usize = 16 << 10;
