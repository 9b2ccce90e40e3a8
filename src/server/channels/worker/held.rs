//! The messages that a worker has taken from its inbox and not sent yet.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use annulus_core::message::peer::Publication;

/// The messages of a connection that waits for a reply, each with the pattern that it has matched.
#[derive(Default)]
pub(crate) struct Held {
    pub(crate) messages: Vec<(Option<Bytes>, Publication)>,
    pub(crate) bytes: usize,
}

/// The messages of a worker that have left its inbox and were not sent yet.
#[derive(Default)]
pub(crate) struct Deliveries {
    pub(crate) held: BTreeMap<usize, Held>,
    pub(crate) held_bytes: usize,
    /// The connections that have got messages in this turn, and the number of these messages.
    pub(crate) written: BTreeSet<usize>,
    pub(crate) count: u64,
}

impl Deliveries {
    pub(crate) fn holds_any(&self) -> bool {
        !self.held.is_empty()
    }

    /// Removes the held messages of a connection.
    pub(crate) fn take_held(&mut self, slot: usize) -> Vec<(Option<Bytes>, Publication)> {
        let held = self.held.remove(&slot).unwrap_or_default();
        self.held_bytes -= held.bytes;
        held.messages
    }
}
