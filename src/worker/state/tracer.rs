//! The state of a worker that traces connections.

use std::collections::BTreeMap;

use annulus_core::types::Timestamp;
use annulus_protocol::message::trace::Lookout;
use annulus_reactor::connection::ConnectionId;
use annulus_reactor::net::tap::Recording;

/// The state of a worker that traces.
pub(crate) struct Tracer {
    pub(crate) recording: Recording,
    pub(crate) published_at: Timestamp,
    pub(crate) lookout: Lookout,
    /// Number of requests until the key of one is recorded.
    pub(crate) unsampled: usize,
    /// By slot: the connections whose command goes on in later turns, and since when.
    pub(crate) unfinished: BTreeMap<usize, (ConnectionId, Timestamp)>,
    /// By channel: the number of messages that this turn has handed to subscribers.
    pub(crate) delivered: BTreeMap<Vec<u8>, u64>,
}

impl Tracer {
    pub(crate) fn new(now: Timestamp) -> Self {
        Self {
            recording: Recording::default(),
            published_at: now,
            lookout: Lookout::new(now),
            unsampled: 0,
            unfinished: BTreeMap::new(),
            delivered: BTreeMap::new(),
        }
    }
}
