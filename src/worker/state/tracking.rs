//! A worker's part in client-side caching. Its tracker, which the context has, decides what is invalidated.
//!
//! Invariant: a client is answered when its own node and every node with a link report their changes to this worker.
//! While the store's feed is on, every worker empties it at the end of each turn.

mod coverage;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};

use annulus_execute::worker_context::WorkerContext;
use annulus_reactor::scheduler::TaskId;
use annulus_shared::clients::tracking::{Recipient, Search};

use coverage::Coverage;

/// The state of a worker, apart from its tracker.
#[derive(Default)]
pub(crate) struct WorkerTracking {
    pub(crate) coverage: Coverage,
    /// Whether the worker has an inbox for the changes of this node's store.
    pub(crate) follows: bool,
    /// The slots of clients that have tracked and were closed.
    pub(crate) closed: Vec<usize>,
    /// The tasks that wait until all workers have searched for their recipients.
    pub(crate) searching: Vec<(TaskId, Arc<Search>)>,
    /// The connections to which invalidations are redirected, and those among them for which some wait.
    pub(crate) recipients: BTreeMap<usize, Arc<Recipient>>,
    pub(crate) due_recipients: BTreeSet<usize>,
}

impl WorkerTracking {
    /// Whether other clients redirect their invalidations to this connection.
    pub(crate) fn is_recipient(&self, slot: usize) -> bool {
        self.recipients.contains_key(&slot)
    }

    /// Has all workers search for the recipient with this id, if that names one, and wakes the task at the end.
    pub(crate) fn search(
        &mut self,
        worker: &WorkerContext,
        recipient: u64,
        task: TaskId,
    ) -> Option<Arc<Search>> {
        if recipient == 0 {
            return None;
        }
        let workers = worker.shared.mailboxes.len();
        let search = Arc::new(Search {
            session: recipient,
            asker: worker.publishing.worker as u16,
            unanswered: workers.into(),
            found: OnceLock::new(),
            _survey: worker.shared.clients.moves.begin_survey(),
        });
        (0..workers).for_each(|worker_index| {
            worker.shared.tracking.notices(worker_index).searches.push(Arc::clone(&search));
        });
        worker.wake_for_messages(0..workers as u16);
        worker.publishing.set_due(true);
        self.searching.push((task, Arc::clone(&search)));
        Some(search)
    }

    /// Records that a connection is closed.
    pub(crate) fn forget(&mut self, worker: &WorkerContext, slot: usize) {
        if worker.tracker.has(slot) {
            self.closed.push(slot);
        }
        if let Some(recipient) = self.recipients.remove(&slot) {
            recipient.is_gone.store(true, Ordering::Relaxed);
        }
    }
}
