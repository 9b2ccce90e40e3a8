//! A worker's own counters of the time in which it did not run, and the readings with which a stall is compared.
//!
//! Invariant: they are read in housekeeping and after a stall, and never for a request.

use std::ops::Range;

use annulus_core::types::Timestamp;
use annulus_machine::clock::Clock;
use annulus_machine::process::{CpuQueue, stops};

/// One reading.
#[derive(Clone, Copy, Default)]
pub(crate) struct ThreadCounters {
    /// A stall that begins at this time or later is not yet counted in them.
    pub(crate) at: Timestamp,
    pub(crate) queued_ns: u64,
    pub(crate) stops: u64,
}

impl ThreadCounters {
    pub(crate) fn read(queue: &mut CpuQueue, clock: &Clock) -> Self {
        let queued_ns = queue.total_ns();
        let stops = stops();
        Self { at: clock.glance(), queued_ns, stops }
    }
}

/// The last two readings, because the last one may have been taken within the lap that stalls.
#[derive(Default)]
pub(crate) struct Baselines {
    older: ThreadCounters,
    pub(crate) newer: ThreadCounters,
}

impl Baselines {
    /// Leaves out all that has happened before this reading.
    pub(crate) const fn starting_with(reading: ThreadCounters) -> Self {
        Self { older: reading, newer: reading }
    }

    pub(crate) const fn add(&mut self, reading: ThreadCounters) {
        self.older = self.newer;
        self.newer = reading;
    }

    /// The reading with which a stall in this time is compared.
    pub(crate) fn before(&self, time: &Range<Timestamp>) -> ThreadCounters {
        if self.newer.at <= time.start { self.newer } else { self.older }
    }
}
