//! Limits and times of publishing and subscribing.

/// Memory that is charged for a waiting message, in addition to its channel and its content.
pub const MESSAGE_BYTES: usize = 64;

/// Bytes of messages that wait for one worker or one link, above which their publishers wait …
pub const BACKLOG_BYTES_HIGH: usize = 1 << 20;

/// … and above which PUBLISH is refused, and other messages are dropped.
pub const BACKLOG_BYTES_MAX: usize = 256 << 20;

/// Maximum number of a message's bytes in one frame between nodes.
pub const PART_BYTES: usize = 32 << 10;

/// Bytes that a link carries for subscribers before the other node must confirm some. Requests for replicas wait behind
/// at most so many.
pub const WINDOW_BYTES: u64 = 512 << 10;
