//! What a worker knows of its blocking commands apart from their tasks: how to wake each of them, and
//! which have ended.

use std::collections::BTreeMap;

use annulus_core::types::Timestamp;
use annulus_program::wait::Wait;
use annulus_program::waiter::Waiter;
use annulus_reactor::scheduler::TaskId;

#[derive(Default)]
pub(crate) struct BlockedClients {
    /// By the ids of their sessions, which is how notices name them.
    pub(crate) tasks: BTreeMap<u64, TaskId>,
    /// The keys of commands that have ended, until their proposers are told.
    pub(crate) left: Vec<(Box<[u8]>, Waiter)>,
    /// When the waiters are renewed next, and when the node's waiters are checked for ended leases.
    pub(crate) renewal_at: Timestamp,
    pub(crate) expiry_at: Timestamp,
}

impl BlockedClients {
    pub(crate) fn is_empty(&self) -> bool {
        self.tasks.is_empty()
    }

    /// Forgets a command that ends.
    pub(crate) fn remove(&mut self, wait: &Wait) {
        self.tasks.remove(&wait.waiter.session);
        self.left.extend(wait.registered().iter().map(|waited| (waited.key.clone(), wait.waiter)));
    }
}
