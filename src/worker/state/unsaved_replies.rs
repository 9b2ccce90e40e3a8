//! The queue of the connections whose replies wait until changes are saved.

use std::collections::VecDeque;
use std::ops::Range;

use annulus_core::types::Timestamp;
use annulus_protocol::metrics::PendingRequests;
use annulus_reactor::connection::ConnectionId;
use annulus_shared::saving::until_saved::UntilSaved;

/// A connection whose replies wait for a group.
pub(crate) struct PendingTurn {
    pub(crate) client: ConnectionId,
    /// The requests that it has just run, if that is why it waits.
    pub(crate) requests: Option<Waiting>,
}

/// What is needed to record the latency of the requests that a connection has run in one turn.
pub(crate) struct Waiting {
    /// When they were read, and when they had run.
    pub(crate) read_at: Timestamp,
    pub(crate) held_at: Timestamp,
    /// Number of their entries in [`UnsavedReplies::counted`].
    pub(crate) counted: usize,
    /// Their entries in the slow log.
    pub(crate) logged: Range<u64>,
    /// The operation that stands for them otherwise, and the length of its key.
    pub(crate) about: Option<(u16, usize)>,
}

/// The connections of a worker that wait.
#[derive(Default)]
pub(crate) struct UnsavedReplies {
    pub(crate) queue: UntilSaved<PendingTurn>,
    /// Their requests and the beginnings of their keys, in the same order.
    pub(crate) counted: VecDeque<PendingRequests>,
    pub(crate) keys: VecDeque<u8>,
}

impl UnsavedReplies {
    /// The first group that a reply waits for.
    #[inline]
    pub(crate) fn first_group(&self) -> Option<u64> {
        self.queue.first_group()
    }
}
