//! Prefetches the cells of several requests before they are served.
//!
//! Invariant: all messages are returned in the order in which they were added. Prefetching has no effect on them.

use annulus_cluster::config::TOGETHER_MAX;
use annulus_core::types::KeyHash;
use annulus_protocol::codec::peer::PeerMessage;
use annulus_protocol::message::peer::ReplicaTask;
use annulus_store::Store;

/// Messages whose cells are prefetched; their number is limited by the cache misses that the CPU can have in flight.
pub(crate) struct Lookahead<'a> {
    messages: [Option<PeerMessage<'a>>; TOGETHER_MAX],
    hashes: [KeyHash; TOGETHER_MAX],
    count: usize,
}

impl Default for Lookahead<'_> {
    fn default() -> Self {
        Self { messages: [None; TOGETHER_MAX], hashes: [KeyHash(0); TOGETHER_MAX], count: 0 }
    }
}

impl<'a> Lookahead<'a> {
    pub(crate) fn is_full(&self) -> bool {
        self.count == TOGETHER_MAX
    }

    pub(crate) fn len(&self) -> usize {
        self.count
    }

    /// Adds a message, and prefetches the slot of its key.
    #[inline]
    pub(crate) fn add(&mut self, message: PeerMessage<'a>, store: &Store) {
        if let PeerMessage::ReplicaRequest(request) = &message {
            self.hashes[self.count] = store.hash(request.key);
            store.prefetch_slot(self.hashes[self.count]);
            if !matches!(request.task, ReplicaTask::Read | ReplicaTask::ReadVersion) {
                store.replica().prefetch_promise(self.hashes[self.count]);
            }
        }
        self.messages[self.count] = Some(message);
        self.count += 1;
    }

    /// Prefetches the cells, and returns the messages.
    #[inline]
    pub(crate) fn messages(&self, store: &Store) -> impl Iterator<Item = &PeerMessage<'a>> {
        let messages = || self.messages[..self.count].iter().flatten();
        let requests =
            messages().zip(self.hashes).filter(|(it, _)| matches!(it, PeerMessage::ReplicaRequest(_)));
        store.prefetch_cells(requests.map(|(_, hash)| hash));
        messages()
    }
}
