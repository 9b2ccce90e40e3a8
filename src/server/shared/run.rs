//! What INFO says about this run of the node as a whole.
//!
//! Invariant: no request pays for it. The peak is sampled by housekeeping and by INFO.

use std::hash::{BuildHasher, RandomState};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::machine::clock::Clock;
use annulus_core::types::WallTime;

/// The time from the start of a node to its end.
pub(crate) struct Run {
    /// Forty random hexadecimal digits, by which clients notice a restart.
    pub(crate) id: String,
    started_at: OnceLock<WallTime>,
    peak_bytes: AtomicU64,
}

impl Run {
    pub(crate) fn new() -> Self {
        // This takes no number from the generator whose sequence a simulation repeats.
        let random = RandomState::new();
        let id = (0..5).map(|part: u8| format!("{:08x}", random.hash_one(part) as u32)).collect();
        Self { id, started_at: OnceLock::new(), peak_bytes: AtomicU64::new(0) }
    }

    /// When the node has started, by the machine's clock.
    pub(crate) fn started_at(&self, clock: Clock) -> WallTime {
        *self.started_at.get_or_init(|| WallTime(clock.wall().0.saturating_sub(clock.now().0 / 1_000_000)))
    }

    /// Records the memory that the store uses now; returns the most that it has used.
    pub(crate) fn note_used(&self, used_bytes: u64) -> u64 {
        self.peak_bytes.fetch_max(used_bytes, Ordering::Relaxed).max(used_bytes)
    }
}
