//! Limits and times of links between nodes.
//!
//! Invariant: constants that depend on each other are defined from each other. The buffers of all links are limited by
//! a setting of the node, `peer_buffered_bytes_max` in `Limits`.

use std::time::Duration;

use annulus_protocol::config::link::READ_BYTES;

/// First pause before a failed link is retried; it doubles after each failure. A sign that the other node is back ends
/// the pause.
pub const RETRY_PAUSE_MIN: Duration = Duration::from_millis(100);
/// See [`RETRY_PAUSE_MIN`].
pub const RETRY_PAUSE_MAX: Duration = Duration::from_secs(1);
const _: () = assert!(RETRY_PAUSE_MIN.as_nanos() < RETRY_PAUSE_MAX.as_nanos());
/// How long the other node may send nothing while a response is pending.
pub const SILENCE_MAX: Duration = Duration::from_secs(2);
/// How long a node may leave messages unanswered before others propose changes in its place, as a share of the timeout
/// of operations. With the default timeout it is 0.3 s.
pub const UNANSWERED_TENTHS: u32 = 3;
/// Idle time after which a heartbeat is sent. A node that hangs is detected after at most this time and `SILENCE_MAX`.
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);
const _: () = assert!(HEARTBEAT_INTERVAL.as_nanos() < SILENCE_MAX.as_nanos());
/// A heartbeat is also sent when nothing has arrived for so long although an answer is expected.
pub const HEARTBEAT_AFTER_SILENCE: Duration = Duration::from_millis(50);
/// Bytes read from a link, and written to it, in one turn, approximately.
pub const TURN_BYTES: usize = 256 << 10;
/// Maximum extension of an operation's deadline while a long message for it is being transferred.
pub const EXTENSION_MAX: Duration = Duration::from_secs(10);
/// Length of a chunk, in bytes.
pub const CHUNK_BYTES: usize = 64 << 10;
/// A buffer with more capacity than this is freed when it is empty.
pub const KEPT_BYTES_MAX: usize = 1 << 20;
/// How long a message may take to arrive after its first byte, before the time for its length is added …
pub const MESSAGE_TIME_MIN: Duration = Duration::from_secs(5);
/// … at this minimum rate.
pub const MESSAGE_BYTES_A_SECOND_MIN: usize = 1 << 20;
/// How long the other node may accept no bytes while output is pending.
pub const OUTPUT_STALLED_MAX: Duration = Duration::from_secs(10);
/// Pending short responses on a link, in bytes, above which the node stops serving its requests.
pub const ANSWERS_BYTES_HIGH: usize = 1 << 20;
/// Pending responses with long values on a link, in bytes, above which the node stops serving its requests.
pub const LONG_ANSWERS_BYTES_HIGH: usize = 8 << 20;
/// Reads of values of at least this length are postponed from half of these limits on, so that other requests pass.
pub const BULKY_VALUE_BYTES_MIN: usize = 2 << 10;
/// Memory of the postponed reads of a link, in bytes; further ones are refused.
pub const POSTPONED_BYTES_MAX: usize = 4 << 20;

/// Maximum delay of a message that no client waits for, so that it can be sent with others.
pub const COMPANY_TIME_MAX: Duration = Duration::from_micros(500);
/// Total length of such messages that ends the delay.
pub const COMPANY_BYTES_MAX: usize = 16 << 10;
const _: () = assert!(READ_BYTES <= TURN_BYTES);

/// Maximum number of messages of a link that are prefetched together.
pub const TOGETHER_MAX: usize = 32;
