//! Removes expired fields on a standalone node, and on the primary of a mirror.
//!
//! Invariant: a removal is a program like that of a client, so it gets a version, is logged, and reaches followers,
//! watches and tracking clients in the same way. One that fails is made again when the next sweep finds its hash.

use std::sync::{Arc, Weak};

use crate::local::command_task::poll_attempt;
use crate::local::tries::FurtherTries;
use crate::state::features::{Features, TaskContext};
use annulus_core::types::KeyHash;
use annulus_execute::carry_out::{ExecutionMode, carry_out};
use annulus_execute::stop::Stop;
use annulus_execute::worker_context::WorkerContext;
use annulus_program::{Outcome, Program};
use annulus_reactor::task::{Cancellation, Poll, Task};
use annulus_shared::session::transaction::Watches;
use annulus_store::expiry::expired_fields::{DueHash, DueHashes, Expiring};
use annulus_store::{LockMode, Sweeper};

/// Maximum number of a worker's removals that have become tasks.
const TASKS_MAX: usize = 16;

/// The task of a removal that could not end at once.
pub(crate) struct Removal {
    tries: FurtherTries,
    /// It tells the sweep that the removal lasts.
    _lasts: Arc<()>,
}

impl Task<Features> for Removal {
    fn poll(&mut self, context: &mut TaskContext<'_>) -> Poll {
        // Background work does not spin on a shard.
        let lock_mode = std::mem::replace(&mut context.worker.lock_mode, LockMode::Skips);
        let polled = poll_attempt(context, &mut self.tries, || None);
        context.worker.lock_mode = lock_mode;
        polled.err().unwrap_or(Poll::Done)
    }

    fn cancel(&mut self, worker: &WorkerContext) -> Cancellation {
        self.tries.cancel(worker)
    }

    fn uses_store(&self) -> bool {
        self.tries.is_armed()
    }
}

/// The removals that could not end at once.
#[derive(Default)]
pub(crate) struct LocalRemovals {
    /// The hashes of their keys.
    under_way: Vec<(KeyHash, Weak<()>)>,
    /// Those that their worker has yet to spawn.
    pub(crate) new_tasks: Vec<Removal>,
}

impl LocalRemovals {
    /// Makes the removals for the sweeper's next `slots`. The result has the hashes for which that has succeeded.
    pub(crate) fn step(
        &mut self,
        worker: &mut WorkerContext,
        sweeper: &mut Sweeper,
        slots: usize,
    ) -> DueHashes {
        self.under_way.retain(|(_, lasts)| lasts.strong_count() > 0);
        let is_wanted = |hash| self.under_way.iter().all(|(other, _)| *other != hash);
        let store = &worker.shared.store;
        let now = worker.clock.wall();
        let mut due = store.expiry().find_expired(Expiring::Fields, sweeper, now, slots, is_wanted);
        self.remove_found(worker, &mut due.found);
        due
    }

    /// Makes the removals for these hashes, and keeps those for which that has succeeded.
    pub(crate) fn remove_found(&mut self, worker: &mut WorkerContext, found: &mut Vec<DueHash>) {
        found.retain(|due| {
            self.under_way.iter().all(|(hash, _)| *hash != due.hash) && self.remove(worker, due)
        });
        worker.yields_connection = false;
    }

    fn remove(&mut self, worker: &mut WorkerContext, due: &DueHash) -> bool {
        let mut program = Program::removing_expired_fields(&due.key, worker.clock.wall());
        let mut outcome = Outcome::default();
        match carry_out(worker, &mut program, None, ExecutionMode::Metered, &mut outcome) {
            Ok(()) => return !outcome.reply.starts_with(b"-"),
            Err(Stop::Retry(obstacle)) if self.under_way.len() < TASKS_MAX => {
                let lasts = Arc::new(());
                self.under_way.push((due.hash, Arc::downgrade(&lasts)));
                let tries = FurtherTries::of_program(worker, program, Watches::new(), obstacle);
                self.new_tasks.push(Removal { tries, _lasts: lasts });
            }
            Err(_) => {}
        }
        false
    }
}
