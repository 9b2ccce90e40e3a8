//! Moves the recent keys of quiet shards into their tables, where a search finds them with fewer cache misses.
//!
//! Invariant: no table grows for that, so no account changes, and no observer is told. A step never waits for a shard.
#![allow(unsafe_code)]

use std::task::Poll;

use super::{LockMode, Table};
use crate::allocation::slabs;
use crate::config::SETTLING_LOOKS;
use crate::lock_free::grace::pin;
use crate::lock_free::slots::View;
use crate::table::writer::Exclusive;
use annulus_core::cell_size::SLOT_BYTES;

/// A step looks at so many shards without a break.
const SETTLING_LOOKS_AT_ONCE: usize = 32;

/// A step ends after tables with so many buckets, which takes less than a millisecond.
const SETTLED_BUCKETS_MAX: usize = 16 << 10;

/// After tables of so many bytes were settled without a pause, idle slabs are returned to the system, …
const SETTLED_WAVE_BYTES_MIN: usize = 1 << 20;

/// … so many in each step.
const PURGED_SLABS_MAX: usize = 32;

/// One thread's way through its share of the shards.
#[derive(Debug)]
pub struct Settler {
    next: usize,
    stride: usize,
    /// The shards that the present step has looked at, and the buckets that it has settled.
    looks: usize,
    buckets: usize,
    /// About the bytes of the tables that it has replaced, and whose slabs may be idle now.
    replaced_bytes: usize,
}

impl Settler {
    /// Settler `index` of `settlers`, which share the shards.
    #[must_use]
    pub fn new(index: usize, settlers: usize) -> Self {
        Self { next: index, stride: settlers.max(1), looks: 0, buckets: 0, replaced_bytes: 0 }
    }

    /// Whether its last steps have settled shards, or have returned their memory.
    #[must_use]
    pub const fn is_in_wave(&self) -> bool {
        self.replaced_bytes > 0
    }

    /// Takes the next piece of a short step, which settles at most one shard. At the end of the step, returns whether
    /// that was too short for the shards that it has met.
    pub(crate) fn advance(&mut self, table: &Table) -> Poll<bool> {
        let looks_max = SETTLING_LOOKS.min(table.shards()).div_ceil(self.stride);
        if let Some(index) = self.next_due(table, looks_max.min(self.looks + SETTLING_LOOKS_AT_ONCE)) {
            let settled = table.settle_if_quiet(index).unwrap_or(0);
            self.replaced_bytes += settled * SLOT_BYTES;
            self.buckets += settled;
        }
        let is_too_short = self.buckets >= SETTLED_BUCKETS_MAX;
        if !is_too_short && self.looks < looks_max {
            return Poll::Pending;
        }
        if self.buckets == 0 {
            self.purge_idle_slabs();
        }
        (self.looks, self.buckets) = (0, 0);
        Poll::Ready(is_too_short)
    }

    /// Returns to the system what a wave of settling has emptied. Nothing would reuse that in a store that has stopped
    /// growing.
    fn purge_idle_slabs(&mut self) {
        if self.replaced_bytes < SETTLED_WAVE_BYTES_MIN || !(0..PURGED_SLABS_MAX).all(|_| slabs::purge_idle())
        {
            self.replaced_bytes = 0;
        }
    }

    /// The next shard whose recent keys have stayed since the last look, if the step finds one within `looks_max`.
    fn next_due(&mut self, table: &Table, looks_max: usize) -> Option<usize> {
        let _pinned = pin();
        while self.looks < looks_max {
            self.looks += 1;
            let index = if self.next < table.shards() { self.next } else { self.next % self.stride };
            self.next = index + self.stride;
            // SAFETY: the thread is pinned.
            let view = table.heads.get(index).and_then(|head| unsafe { head.published.view() });
            if view.is_some_and(View::should_settle) {
                return Some(index);
            }
        }
        None
    }
}

impl Table {
    /// Settles a shard unless it is taken or has changed, and returns its number of buckets.
    fn settle_if_quiet(&self, index: usize) -> Option<usize> {
        let mut lock = self
            .outlets
            .retired
            .congestion
            .is_calm()
            .then(|| self.exclusive(index, LockMode::Skips))?
            .ok()?;
        let mut writer = lock.writer();
        let buckets = writer.shard().view().filter(|view| view.should_settle())?.buckets();
        writer.settle(buckets);
        Some(buckets)
    }
}
