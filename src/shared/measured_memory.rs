//! Finds out how much of the resident memory of a process its store is responsible for.
//!
//! Invariant: only the store's own waste lowers its limit. What has a limit of its own is subtracted, and of the rest
//! the store is blamed for no more than its slabs and its long values can have wasted. Only a cache in a ring is
//! blamed for all of the rest.

use std::sync::atomic::Ordering;

use crate::Shared;
use annulus_core::config::RESIDENT_PERCENT_MAX;
use annulus_core::space::Space;
use annulus_store::SlabUsage;

/// Values that are too long for slabs waste at most so many times their size: one of them can keep a page of the
/// allocator that has room for eight.
const LONG_VALUES_WASTE_FACTOR: u64 = 7;

/// Memory that was freed outside the store stays resident for a moment. Each measurement forgets this fraction of it.
const OUTSIDE_DECAY_SHARE: u64 = 32;

impl Shared {
    /// Records the number of resident bytes since the start; returns how many of them are unused, and whether they are
    /// half of the limit or more. `None` when the node stops.
    pub fn record_memory(&self, grown_bytes: u64) -> Option<(u64, bool)> {
        if self.run.stopping.load(Ordering::Relaxed) {
            return None;
        }
        let memory = self.store.memory();
        // In a ring's cache, unused memory refuses no write, and only makes evictions begin earlier. Large transactions
        // need that headroom, because only their coordinator evicts for them.
        let keeps_headroom = !self.has_all_keys() && self.store.cache().evicted_bytes_max().is_some();
        let (outside, freed) = self.outside_bytes(keeps_headroom);
        let bytes = grown_bytes.saturating_sub(outside);
        let charged = memory.used_bytes() + memory.dead_bytes();
        let kept = bytes - freed.min(bytes.saturating_sub(charged));
        let mut of_store = kept;
        // Measuring the slabs takes time, and matters only if the limit would fall.
        let tolerated = |max: u64| max / 100 * (RESIDENT_PERCENT_MAX.unsigned_abs() - 100);
        if !keeps_headroom
            && memory.bytes_max().is_some_and(|max| kept.saturating_sub(charged) > tolerated(max))
        {
            let SlabUsage { used_bytes, hole_bytes } = SlabUsage::measure();
            let waste_max = hole_bytes + LONG_VALUES_WASTE_FACTOR * charged.saturating_sub(used_bytes);
            of_store = kept.min(charged + memory.retired_bytes() + waste_max);
        }
        let unused_bytes = memory.record_resident_bytes(of_store, !self.has_all_keys()) + (bytes - of_store);
        self.store.captures().adapt_background_bound(kept);
        self.freeing.unused_bytes.store(unused_bytes, Ordering::Relaxed);
        Some((unused_bytes, memory.bytes_max().is_some_and(|max| grown_bytes >= max / 2)))
    }

    /// The memory that has limits of its own, and how much of that was freed lately and may still be resident.
    fn outside_bytes(&self, keeps_headroom: bool) -> (u64, u64) {
        let programs = &self.programs;
        let held = self.cluster.as_ref().map_or(0, |cluster| cluster.link_buffers.total())
            + self.clients.buffers.total()
            + self.tracking.bytes()
            + self.channels.subscription_bytes()
            + programs.memory.bytes()
            + programs.spare_libraries.bytes()
            + programs.library.size(self.store.flushes(Space::SCRIPTS)).1;
        let held = held as u64;
        // Only the thread that measures uses the peak.
        let peak = self.freeing.outside_peak_bytes.load(Ordering::Relaxed);
        let freed = if keeps_headroom { 0 } else { peak.saturating_sub(held) };
        self.freeing
            .outside_peak_bytes
            .store(held + freed - freed.div_ceil(OUTSIDE_DECAY_SHARE), Ordering::Relaxed);
        let [held_by_mirror, freed_by_mirror] = self
            .mirror
            .as_ref()
            .map_or([0, 0], |it| [&it.allocated_bytes, &it.freed_bytes].map(|it| it.load(Ordering::Relaxed)));
        let captures = self.store.captures();
        (
            held + held_by_mirror + captures.background_bytes(),
            freed + freed_by_mirror + captures.measure_freed_background_bytes(),
        )
    }
}
