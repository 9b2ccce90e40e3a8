//! What the threads of a mirror's member tell each other while sessions move to the next primary.
//!
//! Invariant: the thread `mirror` ends a gathering before it lets any worker serve. So a session that finds the
//! gathering open after its subscriptions are in place has missed no message.

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::{Mutex, MutexGuard};

use annulus_cluster::mirror::Gathering;
use annulus_protocol::codec::mirror::ServerState;

pub struct MovingSessions {
    /// On the last primary, the term in which each worker will change and publish nothing more.
    pub quiet: TermOfWorkers,
    /// On a follower, the term whose sessions each worker has passed on.
    pub passed_on: TermOfWorkers,
    /// On the next primary, the term whose scripts it goes on with, or 0.
    pub continued_term: AtomicU64,
    gathering: Mutex<Option<Gathering>>,
    handed_over: Mutex<Option<HandedOver>>,
}

/// The state that the primary of a term has handed over.
#[derive(Clone)]
pub struct HandedOver {
    pub term: u64,
    pub state: ServerState,
}

/// A term for each worker.
pub struct TermOfWorkers(Box<[AtomicU64]>);

impl TermOfWorkers {
    /// Returns whether that is news.
    pub fn set(&self, worker: usize, term: u64) -> bool {
        self.0[worker].swap(term, Ordering::AcqRel) != term
    }

    pub fn are_all(&self, term: u64) -> bool {
        self.0.iter().all(|it| it.load(Ordering::Acquire) == term)
    }
}

impl MovingSessions {
    pub(super) fn new(workers: usize) -> Self {
        let terms = || TermOfWorkers((0..workers).map(|_| AtomicU64::new(0)).collect());
        Self {
            quiet: terms(),
            passed_on: terms(),
            continued_term: AtomicU64::new(0),
            gathering: Mutex::default(),
            handed_over: Mutex::default(),
        }
    }

    /// The state of the last hand-over that has reached this node.
    pub fn handed_over(&self) -> MutexGuard<'_, Option<HandedOver>> {
        self.handed_over.lock()
    }

    /// On the next primary, its wait for the sessions, while that lasts.
    pub fn gathering(&self) -> MutexGuard<'_, Option<Gathering>> {
        self.gathering.lock()
    }
}
