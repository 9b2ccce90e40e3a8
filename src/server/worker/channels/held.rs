//! The messages that a worker has taken from its inbox and not sent yet.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use annulus_core::message::peer::Publication;

/// The messages of a connection that waits for a reply, each with the pattern that it has matched.
#[derive(Default)]
pub(super) struct Held {
    pub(super) messages: Vec<(Option<Bytes>, Publication)>,
    pub(super) bytes: usize,
}

/// The messages of a worker that have left its inbox and were not sent yet.
#[derive(Default)]
pub(super) struct Deliveries {
    pub(super) held: BTreeMap<usize, Held>,
    pub(super) held_bytes: usize,
    /// The connections that have got messages in this turn, and the number of these messages.
    pub(super) written: BTreeSet<usize>,
    pub(super) count: u64,
}

impl Deliveries {
    pub(super) fn holds_any(&self) -> bool {
        !self.held.is_empty()
    }

    /// Removes the held messages of a connection.
    pub(super) fn take_held(&mut self, slot: usize) -> Vec<(Option<Bytes>, Publication)> {
        let held = self.held.remove(&slot).unwrap_or_default();
        self.held_bytes -= held.bytes;
        held.messages
    }
}
