//! The wait of a new primary for the sessions that the last one has handed back.
//!
//! Invariant: it ends when every worker of every live node has proxied its sessions, or after a bounded time. The
//! primary runs nothing before, so no subscriber misses a message, and no waiter loses its rank.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::config::GATHER_SILENCE;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{NodeNumber, Timestamp};

/// The next primary waits at most so long for all sessions. New requests wait longer than that for a primary.
const GATHER_MAX: Duration = Duration::from_millis(2_500);

/// One such wait.
#[derive(Debug)]
pub struct Gathering {
    /// The term whose primary has handed the sessions back.
    pub term: u64,
    /// When the wait ends, unless further sessions arrive.
    pub until: Timestamp,
    began_at: Timestamp,
    /// For each node, the workers that have answered, and the number of all its workers.
    answers: BTreeMap<NodeNumber, (BTreeSet<u16>, u16)>,
}

impl Gathering {
    /// Begins to wait for the sessions of a term.
    #[must_use]
    pub fn new(term: u64, now: Timestamp) -> Self {
        Self { term, until: now.after(GATHER_SILENCE), began_at: now, answers: BTreeMap::new() }
    }

    /// Records that a session has arrived, so that many of them on a busy node are not cut off.
    pub fn record_arrival(&mut self, now: Timestamp) {
        self.until = now.after(GATHER_SILENCE).clamp(self.until, self.began_at.after(GATHER_MAX));
    }

    /// Records that the sessions of one of a node's workers are back.
    pub fn record(&mut self, term: u64, node: NodeNumber, (worker, workers): (u16, u16)) {
        if term == self.term {
            let (answered, all) = self.answers.entry(node).or_default();
            answered.insert(worker);
            *all = workers;
        }
    }

    /// Whether sessions of this node may still come.
    #[must_use]
    pub fn awaits(&self, node: NodeNumber) -> bool {
        seeded_bug!(ServesBeforeGathered => return false);
        self.answers.get(&node).is_none_or(|(answered, all)| answered.len() < usize::from(*all))
    }
}

#[test]
fn a_node_is_awaited_until_each_of_its_workers_has_answered_for_the_term() {
    let mut gathering = Gathering::new(7, Timestamp(0));
    let node = NodeNumber(1);
    for (term, worker) in [(7, 0), (7, 0), (6, 1)] {
        gathering.record(term, node, (worker, 2));
        assert!(gathering.awaits(node));
    }
    gathering.record(7, node, (1, 2));
    assert!(!gathering.awaits(node) && gathering.awaits(NodeNumber(2)));
}

#[test]
fn arrivals_extend_the_wait_up_to_a_bound() {
    let mut gathering = Gathering::new(7, Timestamp(0));
    gathering.record_arrival(Timestamp(5));
    assert_eq!(gathering.until, Timestamp(5).after(GATHER_SILENCE));
    gathering.record_arrival(Timestamp(0).after(GATHER_MAX));
    assert_eq!(gathering.until, Timestamp(0).after(GATHER_MAX));
}
