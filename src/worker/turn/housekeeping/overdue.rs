//! Has a helper, which may sleep, do the periodic work on the shards that a worker has found taken too often.
//!
//! Invariant: a worker has at most one such job, so the helpers always have threads left for requests. Each step that
//! changes the store is a commit of its task, so none follows the end of a primary's role.

use std::sync::Arc;

use parking_lot::Mutex;

use crate::state::features::{Connections, Features, TaskContext};
use annulus_core::config::SWEEP_SLOTS;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::WallTime;
use annulus_execute::worker_context::WorkerContext;
use annulus_machine::threads::lock;
use annulus_protocol::message::trace::WaitReason;
use annulus_reactor::scheduler::commit::CommitState;
use annulus_reactor::task::{Cancellation, Poll, Task};
use annulus_shared::Shared;
use annulus_shared::offload::{HelperPool, Offloaded};
use annulus_store::config::FREED_AT_ONCE_MAX;
use annulus_store::expiry::expired_fields::{DueHash, Expiring};
use annulus_store::{LockMode, Sweeper};

/// What a worker could not do.
pub(super) struct OverdueWork {
    /// The overdue shards of the sweeps for expired keys and for expired fields.
    pub(super) keys: Option<Sweeper>,
    pub(super) fields: Option<Sweeper>,
    /// Whether a cache stays above its limit.
    pub(super) has_excess: bool,
}

/// What the helper has done of it.
#[derive(Default)]
pub(super) struct OverdueDone {
    pub(super) expired_keys: u64,
    /// The hashes from which the worker has yet to remove fields.
    pub(super) due_hashes: Vec<DueHash>,
}

/// Where the task of a job leaves its result.
#[derive(Clone, Default)]
pub(super) struct OverdueJob(Arc<Mutex<OverdueDone>>);

impl OverdueJob {
    /// The result, once the task has ended.
    pub(super) fn take(&self) -> Option<OverdueDone> {
        (Arc::strong_count(&self.0) == 1).then(|| std::mem::take(&mut *lock(&self.0)))
    }
}

struct OverdueTask {
    job: Offloaded<OverdueDone>,
    commit: Arc<CommitState>,
    result: OverdueJob,
}

impl Task<Features> for OverdueTask {
    fn poll(&mut self, context: &mut TaskContext<'_>) -> Poll {
        let Some(done) = self.job.poll(&context.waker()) else { return Poll::Wait(WaitReason::Shard) };
        *lock(&self.result.0) = done;
        Poll::Done
    }

    fn cancel(&mut self, _: &WorkerContext) -> Cancellation {
        if self.commit.cancel() {
            Cancellation::Disarmed
        } else {
            Cancellation::Committing(Arc::clone(&self.commit))
        }
    }

    fn uses_store(&self) -> bool {
        !self.commit.is_cancelled() || self.commit.is_under_way()
    }
}

impl OverdueWork {
    /// Gives it to a helper, unless there is nothing to do.
    pub(super) fn begin(self, worker: &WorkerContext, connections: &mut Connections) -> Option<OverdueJob> {
        seeded_bug!(SkippedShardStarves => return None);
        if self.keys.is_none() && self.fields.is_none() && !self.has_excess {
            return None;
        }
        let commit = Arc::<CommitState>::default();
        let result = OverdueJob::default();
        let state = Arc::clone(&commit);
        let now = worker.clock.wall();
        let job = worker.shared.run_in_pool(HelperPool::Brief, move |shared| self.run(shared, &state, now));
        connections.spawn_background(worker, OverdueTask { job, commit, result: result.clone() });
        Some(result)
    }

    fn run(self, Shared { store, .. }: &Shared, commit: &CommitState, now: WallTime) -> OverdueDone {
        let mut done = OverdueDone::default();
        if let Some(mut sweeper) = self.keys {
            while !sweeper.has_come_round()
                && let Some(swept) =
                    commit.run(|| store.expiry().sweep(&mut sweeper, now, SWEEP_SLOTS), |_| false)
            {
                done.expired_keys += swept;
            }
        }
        if self.has_excess {
            for _ in 0..FREED_AT_ONCE_MAX {
                if commit.run(|| store.cache().evict_excess(LockMode::Sleeps), |_| false) != Some(Ok(true)) {
                    break;
                }
            }
        }
        if let Some(mut sweeper) = self.fields {
            // The worker removes what one step finds, so that is bounded as its own steps are.
            while !sweeper.has_come_round() && done.due_hashes.is_empty() {
                done.due_hashes = store
                    .expiry()
                    .find_expired(Expiring::Fields, &mut sweeper, now, SWEEP_SLOTS, |_| true)
                    .found;
            }
        }
        done
    }
}
