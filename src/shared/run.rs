//! This run of the node as a whole: what INFO says about it, and whether it ends.
//!
//! Invariant: no request pays for it. The peak is sampled by housekeeping and by INFO.

use std::hash::{BuildHasher, RandomState};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use tokio::sync::Notify;

use annulus_core::types::WallTime;
use annulus_machine::clock::Clock;

/// The time from the start of a node to its end.
#[derive(Default)]
pub struct Run {
    /// Forty random hexadecimal digits, by which clients notice a restart.
    pub id: String,
    started_at: OnceLock<WallTime>,
    peak_bytes: AtomicU64,
    /// Whether the node is stopping.
    pub stopping: AtomicBool,
    /// Stops the thread of the HTTP endpoint.
    pub http_stop: Notify,
    /// The id of the next slow command.
    pub next_slow_entry: AtomicU64,
    /// The entries with lower ids were reset.
    pub first_slow_entry: AtomicU64,
}

impl Run {
    pub fn new() -> Self {
        // This takes no number from the generator whose sequence a simulation repeats.
        let random = RandomState::new();
        let id = (0..5).map(|part: u8| format!("{:08x}", random.hash_one(part) as u32)).collect();
        Self { id, ..Self::default() }
    }

    /// Resets the slow logs of all workers, which drop their entries when they are next read.
    pub fn forget_slow_entries(&self) {
        self.first_slow_entry.fetch_max(self.next_slow_entry.load(Ordering::Relaxed), Ordering::Relaxed);
    }

    /// When the node has started, by the machine's clock.
    pub(crate) fn started_at(&self, clock: Clock) -> WallTime {
        *self.started_at.get_or_init(|| WallTime(clock.wall().0.saturating_sub(clock.now().0 / 1_000_000)))
    }

    /// Records the memory that the store uses now; returns the most that it has used.
    pub fn record_used(&self, used_bytes: u64) -> u64 {
        self.peak_bytes.fetch_max(used_bytes, Ordering::Relaxed).max(used_bytes)
    }
}
