//! What a session keeps between the requests of CAPTURE, and before a SYNC.
//!
//! Invariant: the capture ends with the session, so a client that vanishes leaves nothing behind.

use std::sync::Arc;

use annulus_core::types::{Timestamp, WallTime};
use annulus_store::Capture;

#[derive(Default, Debug)]
pub struct SessionCapture {
    pub current: Option<Box<Capturing>>,
    /// Whether the client has said that SYNC shall send only an RDB file.
    pub wants_rdb_only: bool,
    /// The [count](crate::write_count) that passes over its writes.
    pub own_count: Option<u64>,
    /// Tells the count that this session has begun that the session still exists.
    pub(crate) count_owner: Option<Arc<()>>,
}

/// The capture of a session.
#[derive(Debug)]
pub struct Capturing {
    pub capture: Arc<Capture>,
    /// The moment of the present pass.
    pub moment: WallTime,
    /// Whether the store has given the last page of the pass.
    pub is_read: bool,
    /// The end of the hold of writes that it has asked for last.
    pub holds_until: Option<Timestamp>,
}
