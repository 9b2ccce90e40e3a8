//! Limits of the buffers of clients' connections. Their total is limited by a setting of the node, `buffered_bytes_max`
//! in `Limits`.

/// An input buffer that has grown larger is not reused.
pub const INPUT_KEPT_BYTES_MAX: usize = 64 << 10;

/// So much more may always be reserved.
pub const ROOM_BYTES_LEAST: usize = 256 << 10;

/// If so many bytes of an argument are still to come, they are read into the connection's own buffer, …
pub const LONG_ARGUMENT_BYTES_MIN: usize = 16 << 10;

/// … with at most so many behind it: enough for the options of its command, and for the head of the next one.
pub const TRAILING_BYTES: usize = 1 << 10;

/// Maximum number of slices in one vectored write.
pub const SLICES_MAX: usize = 32;

/// An output buffer that has grown larger is not kept for the next turn.
pub const OUTPUT_KEPT_BYTES_MAX: usize = 256 << 10;

/// Minimum length of a value that a growing reply refers to instead of copying.
pub const SET_ASIDE_BYTES_MIN: usize = 256 << 10;

/// Capacity kept for references to long values.
pub const KEPT_SHARED_MAX: usize = 64;

/// Capacity kept between turns for arguments and bytes of inline commands.
pub const KEPT_ARGUMENTS_MAX: usize = 64 << 10;

/// Maximum length of any outcome without a value. The reply to a batch always has room for one.
pub const OUTCOME_BYTES_MAX: usize = 128;
