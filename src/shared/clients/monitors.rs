//! The connections of a node that monitor, and the lines that wait for them.
//!
//! Invariant: a line is added without waiting for any socket. If a backlog has no room, that line and all further ones
//! are dropped until the backlog is taken, so the gap is at its end.

use std::mem;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use parking_lot::{Mutex, MutexGuard, RwLock};

use annulus_command::config::{BACKLOG_BYTES_MAX, MONITORS_MAX};

/// Bytes of the lines that wait for all monitors of a node, of which each has an equal share.
const ALL_BACKLOGS_BYTES_MAX: usize = 16 << 20;

/// The lines that wait for a monitor, and the number of those that were dropped behind them.
#[derive(Default)]
pub struct Backlog {
    pub lines: Vec<u8>,
    pub dropped: u64,
}

impl Backlog {
    pub const fn is_empty(&self) -> bool {
        self.lines.is_empty() && self.dropped == 0
    }
}

/// A connection that monitors.
pub struct Monitor {
    worker: u16,
    /// It gets one of so many commands.
    pub sample: NonZeroU32,
    backlog: Mutex<Backlog>,
}

impl Monitor {
    pub fn backlog(&self) -> MutexGuard<'_, Backlog> {
        self.backlog.lock()
    }

    pub fn take(&self) -> Backlog {
        mem::take(&mut self.backlog())
    }
}

/// The monitors of a node.
#[derive(Default)]
pub struct Monitors {
    all: RwLock<Vec<Arc<Monitor>>>,
    /// Their number, for a look in each turn.
    count: AtomicUsize,
    /// On a follower, the number of mux links on which the primary has said that it has a monitor.
    pub relays: AtomicUsize,
    dropped: AtomicU64,
}

impl Monitors {
    /// Whether the node has a monitor, or its primary has.
    pub fn are_present(&self) -> bool {
        self.has_own() || self.are_relayed()
    }

    #[inline]
    pub fn has_own(&self) -> bool {
        self.count.load(Ordering::Relaxed) > 0
    }

    pub fn are_relayed(&self) -> bool {
        self.relays.load(Ordering::Relaxed) > 0
    }

    /// Whether the sample of any monitor has the random number `lot`.
    pub fn want(&self, lot: u32) -> bool {
        self.all.read().iter().any(|monitor| lot % monitor.sample == 0)
    }

    /// Adds a connection of a worker; returns `None` if there are too many.
    pub fn add(&self, worker: u16, sample: NonZeroU32) -> Option<Arc<Monitor>> {
        let mut all = self.all.write();
        let monitor = Arc::new(Monitor { worker, sample, backlog: Mutex::default() });
        (all.len() < MONITORS_MAX).then(|| all.push(Arc::clone(&monitor)))?;
        self.count.store(all.len(), Ordering::Relaxed);
        Some(monitor)
    }

    pub fn remove(&self, monitor: &Arc<Monitor>) {
        let mut all = self.all.write();
        all.retain(|other| !Arc::ptr_eq(other, monitor));
        self.count.store(all.len(), Ordering::Relaxed);
    }

    /// Gives a line to each monitor whose sample has the random number `lot`, and calls `wake` with the workers that
    /// must learn of it. `write` is called only if a monitor may have room. Returns the length of the line.
    pub fn show(&self, lot: u32, write: impl Fn(&mut Vec<u8>), mut wake: impl FnMut(u16)) -> usize {
        let all = self.all.read();
        let mut line = Vec::new();
        let bytes_max = BACKLOG_BYTES_MAX.min(ALL_BACKLOGS_BYTES_MAX / all.len().max(1));
        for monitor in all.iter().filter(|monitor| lot % monitor.sample == 0) {
            let has_gap = monitor.backlog().dropped > 0;
            if !has_gap && line.is_empty() {
                write(&mut line);
            }
            let mut backlog = monitor.backlog();
            let was_empty = backlog.is_empty();
            let fits = was_empty || backlog.dropped == 0 && backlog.lines.len() + line.len() <= bytes_max;
            if fits && !has_gap {
                backlog.lines.extend_from_slice(&line);
            } else {
                backlog.dropped += 1;
                self.dropped.fetch_add(1, Ordering::Relaxed);
            }
            drop(backlog);
            if was_empty {
                wake(monitor.worker);
            }
        }
        line.len()
    }

    /// The figures for INFO and the metrics.
    pub fn named(&self) -> [(&'static str, u64); 2] {
        let dropped = self.dropped.load(Ordering::Relaxed);
        [("monitors", self.all.read().len() as u64), ("monitor_lines_dropped", dropped)]
    }

    pub fn forget_counts(&self) {
        self.dropped.store(0, Ordering::Relaxed);
    }
}
