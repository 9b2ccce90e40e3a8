//! The node's [`Background`] budget, shared by its threads.
//!
//! Invariant: the lock is held for nanoseconds, and taken once per piece of background work and per report of a worker,
//! never for a request. Its holder may still lose its core, so the calls that event loops repeat only try it. A report
//! that finds it taken is dropped, which costs the budget one sample.

use parking_lot::{Mutex, MutexGuard};

use annulus_cluster::background::{Background, ClientTurns, Job};
use annulus_core::types::Timestamp;
use annulus_reactor::config::SWEEP_PAUSE;

/// The budget.
#[derive(Debug)]
pub struct BackgroundBudget {
    machine: Mutex<Background>,
}

impl BackgroundBudget {
    /// The budget of a node with this number of workers.
    pub fn new(workers: usize) -> Self {
        Self { machine: Mutex::new(Background::new(workers)) }
    }

    fn machine(&self) -> MutexGuard<'_, Background> {
        self.machine.lock()
    }

    /// When `job` may do its next piece: `now` means at once.
    pub fn next(&self, job: Job, now: Timestamp) -> Timestamp {
        self.machine.try_lock().map_or(now.after(SWEEP_PAUSE), |machine| machine.next(job, now))
    }

    /// Records that a piece of `job` took `worked_ns` nanoseconds until `now`; returns when the next one may follow.
    pub fn spent(&self, job: Job, now: Timestamp, worked_ns: u64) -> Timestamp {
        self.machine
            .try_lock()
            .map_or(now.after(SWEEP_PAUSE), |mut machine| machine.spent(job, now, worked_ns))
    }

    /// The same for a job that must not be late, and goes on at once.
    pub fn spent_without_rest(&self, job: Job, now: Timestamp, worked_ns: u64) {
        self.machine().spent_without_rest(job, now, worked_ns);
    }

    /// Says whether the collection of dead cells is urgent, which waits for recoveries and rebalances.
    pub fn set_hurried(&self, is_hurried: bool) {
        self.machine().is_hurried = is_hurried;
    }

    /// Adds the turns of a worker since its last report; returns whether there may be background work.
    pub fn served(&self, now: Timestamp, turns: ClientTurns, objective_ns: u64) -> bool {
        self.machine.try_lock().is_none_or(|mut machine| machine.served(now, turns, objective_ns))
    }

    /// The state for INFO and metrics.
    pub fn read<R>(&self, read: impl FnOnce(&Background) -> R) -> R {
        read(&self.machine())
    }
}

#[test]
fn an_event_loop_goes_on_while_another_thread_stands_still_in_the_budget() {
    let budget = BackgroundBudget::new(2);
    let (done, is_done) = std::sync::mpsc::channel();
    let now = Timestamp::default();
    std::thread::scope(|scope| {
        let _stopped = budget.machine();
        scope.spawn(|| {
            budget.served(now, ClientTurns::default(), 1);
            done.send([budget.spent(Job::Sweep(0), now, 1), budget.next(Job::Sweep(0), now)]).unwrap();
        });
        let next = is_done.recv_timeout(std::time::Duration::from_secs(20)).expect("the event loop waits");
        assert!(next.iter().all(|next| *next > now), "work goes on without a budget");
    });
}
