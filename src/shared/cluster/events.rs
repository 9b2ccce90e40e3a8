//! Counts of cluster events, such as elections and lost links, since the node started.
//!
//! Invariant: these events are rare, so all threads share atomic counters.

pub mod audit;
pub mod history;

use std::sync::atomic::{AtomicU64, Ordering};

use history::RecentEvents;
use parking_lot::{Mutex, MutexGuard};

/// An event in the cluster, as this node sees it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(usize)]
pub enum ClusterEvent {
    /// A new leader is known, or the same one in another term.
    LeaderElected,
    /// No leader is known any more.
    LeaderLost,
    /// A node is suspected.
    Suspected,
    /// A node was declared dead.
    Dead,
    /// This node was declared dead, and has renewed its identity.
    Renewed,
    /// The data of a node was given up.
    Revoked,
    /// A link broke.
    LinkLost,
    /// A link was closed because the buffers of all links exceeded their limit.
    LinkCut,
    /// A page of cells was merged, in a recovery or rebalance.
    PageMerged,
    /// A byte of such a page was received, or one of the digests in its request was sent.
    ByteMoved,
    /// An invalid or too frequent message of the topology log was dropped.
    ConsensusRejected,
    /// A message was refused because it has a time more than minutes ahead of this node's clock.
    StampRejected,
}

/// The names in metrics, in the order of the events.
const NAMES: [&str; 12] = [
    "leaders_elected",
    "leaders_lost",
    "nodes_suspected",
    "nodes_dead",
    "falsely_declared_dead",
    "nodes_revoked",
    "links_lost",
    "links_cut",
    "recovery_pages",
    "recovery_bytes",
    "consensus_rejected",
    "stamps_rejected",
];

/// The counters.
#[derive(Debug, Default)]
pub struct ClusterEvents {
    counts: [AtomicU64; NAMES.len()],
    recovery_cells: AtomicU64,
    /// Progress of the recovery in thousandths; 0 if there was none.
    recovery_permille: AtomicU64,
    /// Time that it still takes, if it goes on as it did on average.
    recovery_left_s: AtomicU64,
    history: Mutex<RecentEvents>,
}

impl ClusterEvents {
    pub fn record(&self, event: ClusterEvent) {
        self.add(event, 1);
    }

    /// How often an event has happened.
    pub fn count(&self, event: ClusterEvent) -> u64 {
        self.counts[event as usize].load(Ordering::Relaxed)
    }

    pub fn add(&self, event: ClusterEvent, count: usize) {
        self.counts[event as usize].fetch_add(count as u64, Ordering::Relaxed);
    }

    /// Records the progress of a recovery: the number of cells, the share of the data, and the time that it took.
    pub fn record_recovery(&self, cells: u64, share: f64, took_ns: u64) {
        let left_ns = took_ns as f64 * (1.0 - share) / share.max(0.001);
        self.recovery_left_s.store((left_ns / 1e9).ceil() as u64, Ordering::Relaxed);
        self.recovery_cells.store(cells, Ordering::Relaxed);
        self.recovery_permille.store((share * 1000.0) as u64, Ordering::Relaxed);
    }

    /// The progress of the last recovery or rebalance, in thousandths.
    pub fn recovery_permille(&self) -> u16 {
        u16::try_from(self.recovery_permille.load(Ordering::Relaxed)).unwrap_or(u16::MAX)
    }

    /// The time that it still takes, in seconds.
    pub(crate) fn recovery_left_s(&self) -> u64 {
        self.recovery_left_s.load(Ordering::Relaxed)
    }

    /// The latest events in words.
    pub fn history(&self) -> MutexGuard<'_, RecentEvents> {
        self.history.lock()
    }

    /// All counters with their names in metrics.
    pub fn named(&self) -> Vec<(&'static str, u64)> {
        let counts = NAMES.into_iter().zip(&self.counts);
        let recovery = [
            ("recovery_cells", &self.recovery_cells),
            ("recovery_permille", &self.recovery_permille),
            ("recovery_left_seconds", &self.recovery_left_s),
        ];
        counts.chain(recovery).map(|(name, count)| (name, count.load(Ordering::Relaxed))).collect()
    }
}
