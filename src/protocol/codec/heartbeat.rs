//! The message on a mirror's link for heartbeats.
//!
//! Invariant: the follower speaks first, and then only answers. Messages have the frames of `mirror`, without records.

use serde::{Deserialize, Serialize};

use super::mirror::Beat;

/// A primary's heartbeat, or a follower's answer to it.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct MirrorHeartbeat {
    /// The sender's term; 0 in the first message of a link.
    pub term: u64,
    /// The times of the heartbeat. Only the answer of a whole member repeats them, and so grants a lease.
    pub beat: Option<Beat>,
    /// Whether long work keeps the sender from its stream.
    pub is_busy: bool,
    /// Whether the sender cannot do its part: a follower saves nothing or is stuck, or a primary asks to be replaced.
    pub is_unfit: bool,
}

#[test]
fn a_heartbeat_has_the_documented_bytes() {
    use super::mirror::{decode_streamed, encode_streamed};
    use annulus_core::types::{Timestamp, WallTime};
    let beat = Some(Beat { sent: Timestamp(300), time: WallTime(5) });
    let heartbeat = MirrorHeartbeat { term: 7, beat, is_busy: true, is_unfit: false };
    let frame = encode_streamed(&heartbeat, &[]);
    assert_eq!(frame, b"\x07\0\0\0\0\0\0\0\x07\x01\xac\x02\x05\x01\0");
    assert_eq!(decode_streamed(&frame), Some((heartbeat, &[][..])));
    (0..frame.len())
        .for_each(|end| assert_eq!(decode_streamed::<MirrorHeartbeat>(&frame[..end]), None, "{end}"));
}
