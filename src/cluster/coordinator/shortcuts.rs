//! Tells a caller how a read can do without an operation of its own, or with a cheaper one.
//!
//! Invariant: each answer holds for the present view, and nothing is sent here.

use crate::coordinator::Coordinator;
use crate::coordinator::ask::ClientTag;
use crate::coordinator::replicas::Replicas;
use annulus_core::types::{KeyHash, Level, NodeNumber, RequestContext};

impl Coordinator {
    /// Whether the local replica alone can answer a read at level `one` of keys with this hash.
    #[inline]
    #[must_use]
    pub fn reads_alone(&self, hash: KeyHash) -> bool {
        let replicas = Replicas::of(&self.common.view, hash.token());
        let own = replicas
            .place_of(self.common.view.own)
            .filter(|&own| replicas.reachable(&self.common.view).contains(own));
        let several = || replicas.quorum(Level::One).takes_several();
        own.is_some() && !several()
    }

    /// The client of a read of this key, in this context, that has begun since [`close_reads`](Self::close_reads). Its
    /// reply is right for a read that arrives now.
    #[inline]
    #[must_use]
    pub fn unsent_read(&self, key: &[u8], hash: KeyHash, context: RequestContext) -> Option<ClientTag> {
        let (slot, generation) = self.unsent_reads.find(hash)?;
        if let Some(read) = self.paired_read(slot, generation) {
            return (read.context == context && read.key == key).then_some(read.client);
        }
        let read = self.operations.get(slot)?;
        let is_same = read.generation == generation && read.request() == context && read.of().2 == key;
        read.client().filter(|_| is_same)
    }

    /// Ends the sharing of the reads that have begun. It must be called before a replica gets their requests.
    #[inline]
    pub const fn close_reads(&mut self) {
        self.unsent_reads.close(self.common.rounds);
    }

    /// A node with which cells of this hash can be compared. It is the local one if that has the only replica.
    #[must_use]
    pub fn partner_for(&self, hash: KeyHash) -> Option<NodeNumber> {
        let view = &*self.common.view;
        let replicas = Replicas::of(view, hash.token());
        let nodes = replicas.by_use(replicas.all(), self.common.favourite).map(|place| replicas.node(place));
        nodes.filter(|node| !view.is_silent(*node)).find(|node| replicas.pair(*node, view).is_some())
    }

    /// Whether cells of this hash can be compared with this node.
    #[must_use]
    pub fn is_partner(&self, node: NodeNumber, hash: KeyHash) -> bool {
        Replicas::of(&self.common.view, hash.token()).pair(node, &self.common.view).is_some()
    }
}
