//! Begins the operations that [cache mode](crate::server::replication::upkeep::cache) asks for.
//!
//! Invariant: they begin like those of clients, and are not admitted a second time.

use std::time::Duration;

use crate::cluster::coordinator::Effects;
use crate::cluster::replica::ReplicaRole;
use crate::server::replication::coordinating::operations::Operations;
use crate::store::Store;
use crate::store::is_long;

impl Operations {
    /// Starts evictions, and the writes that have waited for room. `role` is that of the local replica.
    #[inline]
    pub(crate) fn make_room(&mut self, store: &Store, role: ReplicaRole, grace: Duration) {
        let writers = (self.coordinator.share().workers as usize, self.view.ring.replicas());
        let under_way = self.coordinator.under_way() + self.forwarding.under_way();
        self.cache.observe(store, role, writers, grace, under_way, &mut self.outbox);
        for count in 0.. {
            let Some(mut next) = self.cache.next(self.turn_at, store, count) else { break };
            if let Some(value) = next.shared().filter(|value| is_long(value)) {
                self.outbox.announce_shareable(value);
            }
            let (waiting, hash, context) = (next.waiting.begun_at(self.turn_at), next.hash, next.context);
            let (key, key_operation) = next.operation();
            self.begin(Some(store), waiting, key, hash, context, &key_operation);
        }
    }
}
