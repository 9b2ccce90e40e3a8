//! Runs a part of a request on a helper, in a context of its own that may sleep on shards and has no budget.
//!
//! Invariant: the result is the same as if the worker had done that work. What the helper's thread or context has noted
//! for the reply passes to the worker together with the result. The helper issues versions as the worker's writer, each
//! above the last one of its key.

use std::mem;
use std::sync::Arc;
use std::task::Waker;

use crate::worker_context::WorkerContext;
use annulus_core::hybrid_clock::HybridClock;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::KeyHash;
use annulus_shared::Shared;
use annulus_shared::offload::{HelperPool, Offloaded};
use annulus_shared::waiters::notices::Notices;
use annulus_store::{LockMode, Store};
use annulus_value::budget::Budget;

/// What a job has left in the context and the thread of its helper.
struct Traces {
    /// The group of the commit log for which its reply waits.
    awaited: Option<u64>,
    clock: HybridClock,
    hashes: Vec<KeyHash>,
    notices: Notices,
    reached: Vec<u16>,
    hits_and_misses: (u64, u64),
    spent_ns: u64,
}

/// A job that a helper runs for a worker.
pub struct Delegated<T>(Offloaded<(T, Traces)>);

impl WorkerContext {
    /// Has a helper run a job for the request that this thread is running.
    pub fn delegate<T: Send + 'static>(
        &self,
        pool: HelperPool,
        job: impl FnOnce(&mut Self) -> T + Send + 'static,
    ) -> Delegated<T> {
        let worker_index = self.publishing.worker;
        let time = self.time;
        let now = self.now;
        let clock = self.clock.fork();
        let earlier = self.shared.store.journal().awaited();
        let author = Store::author();
        Delegated(self.shared.run_in_pool(pool, move |shared| {
            let begun = time.now();
            let journal = shared.store.journal();
            let mut worker = Self::new(Arc::clone(shared), clock, time);
            worker.publishing.worker = worker_index;
            worker.now = now;
            worker.budget = Budget::unlimited();
            worker.is_helper = true;
            worker.lock_mode = LockMode::Sleeps;
            // An evaluation that this thread has made before may have left a group of another term.
            journal.take_awaited();
            if let Some(group) = earlier {
                journal.wait_for(group);
            }
            Store::set_author(author);
            worker.workbench.evaluator.interpreter = shared.helpers.take_interpreter();
            let result = job(&mut worker);
            shared.helpers.keep_interpreter(mem::take(&mut worker.workbench.evaluator.interpreter));
            Store::set_author(None);
            let traces = Traces {
                awaited: journal.take_awaited(),
                hashes: mem::take(&mut worker.workbench.hashes),
                reached: worker.publishing.reached.into_iter().collect(),
                hits_and_misses: (worker.recorder.totals.hits, worker.recorder.totals.misses),
                spent_ns: time.now().nanos_since(begun),
                notices: worker.notices,
                clock: worker.clock,
            };
            (result, traces)
        }))
    }
}

impl<T> Delegated<T> {
    /// Drops the job unless a helper has begun it, and returns whether it has done so.
    pub fn withdraw(&self, shared: &Shared) -> bool {
        self.0.withdraw(&shared.helpers)
    }

    /// The result of the job if it has ended, and how long it has taken in nanoseconds. Otherwise the waker is called
    /// when it has.
    pub fn poll(&self, worker: &mut WorkerContext, waker: &Waker) -> Option<(T, u64)> {
        let (result, mut traces) = self.0.poll(waker)?;
        let awaited = traces.awaited;
        seeded_bug!(HelperForgetsGroup => let awaited = None);
        if let Some(group) = awaited {
            worker.shared.store.journal().wait_for(group);
        }
        worker.clock.join(&traces.clock);
        worker.workbench.hashes = traces.hashes;
        worker.notices.append(&mut traces.notices);
        worker.publishing.reached.extend(traces.reached);
        worker.publishing.set_due(true);
        worker.recorder.totals.hits += traces.hits_and_misses.0;
        worker.recorder.totals.misses += traces.hits_and_misses.1;
        Some((result, traces.spent_ns))
    }
}
