//! Counts the hits and misses of an engine's callers, and measures their latencies.
//!
//! Invariant: a thread writes only to its own slot, which shares no cache line. A slot passes to another thread when
//! its own one ends. Threads beyond [`METERED_THREADS_MAX`] share a further slot, and are counted as exactly.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, OnceLock};
use std::time::Instant;

use crossbeam::utils::CachePadded;

use crate::statistics::{Latencies, Statistics};
use annulus_core::unpoisoned::Unpoisoned;

/// So many threads of a process have counters of their own at a time.
const METERED_THREADS_MAX: usize = 1024;

/// Declares [`Operation`] from its variants, and the names of their methods.
macro_rules! operations {
    ($($variant:ident $name:literal),+) => {
        /// A method whose latency is measured.
        #[derive(Clone, Copy)]
        pub(crate) enum Operation { $($variant),+ }

        const NAMES: &[&str] = &[$($name),+];
    };
}

operations! {
    Read "read", GetMany "get_many", ReadEach "read_each", TimeToLive "time_to_live", GetOrCompute "get_or_compute",
    Put "put", PutEach "put_each", Remove "remove", CompareAndSet "compare_and_set", Update "update", Apply "apply",
    Increment "increment", SetLifetime "set_lifetime", Retain "retain", Clear "clear", Sync "sync",
    ContainsKey "contains_key", Take "take"
}

/// Which numbers of slots belong to a thread. A thread has the same number in all engines.
static IS_TAKEN: [AtomicBool; METERED_THREADS_MAX] = [const { AtomicBool::new(false) }; METERED_THREADS_MAX];

thread_local!(static OWN_NUMBER: SlotNumber = SlotNumber::take());

struct SlotNumber(usize);

impl SlotNumber {
    fn take() -> Self {
        let takes = |is_taken: &AtomicBool| !is_taken.swap(true, Ordering::Relaxed);
        Self(IS_TAKEN.iter().position(takes).unwrap_or(METERED_THREADS_MAX))
    }
}

impl Drop for SlotNumber {
    fn drop(&mut self) {
        if let Some(is_taken) = IS_TAKEN.get(self.0) {
            is_taken.store(false, Ordering::Relaxed);
        }
    }
}

/// What one thread has recorded.
#[derive(Default)]
struct Slot {
    hits: AtomicU64,
    misses: AtomicU64,
    latencies: Mutex<[Option<Latencies>; NAMES.len()]>,
}

impl Slot {
    fn latencies(&self) -> MutexGuard<'_, [Option<Latencies>; NAMES.len()]> {
        self.latencies.lock().unpoisoned()
    }
}

pub(crate) struct Meter {
    slots: Box<[OnceLock<Box<CachePadded<Slot>>>]>,
    measures_latencies: bool,
    pub(crate) unstored_values: AtomicU64,
}

impl Meter {
    pub(crate) fn new(measures_latencies: bool) -> Self {
        Self {
            slots: (0..=METERED_THREADS_MAX).map(|_| OnceLock::new()).collect(),
            measures_latencies,
            unstored_values: AtomicU64::new(0),
        }
    }

    fn own_slot(&self) -> &Slot {
        // The destructor of a user's thread-local value may call the engine after the number is gone.
        let number = OWN_NUMBER.try_with(|number| number.0).unwrap_or(METERED_THREADS_MAX);
        self.slots[number].get_or_init(Box::default)
    }

    #[cold]
    #[inline(never)]
    pub(crate) fn count_lookup(&self, is_hit: bool) {
        let slot = self.own_slot();
        let count = if is_hit { &slot.hits } else { &slot.misses };
        count.fetch_add(1, Ordering::Relaxed);
    }

    /// Begins to measure a call, if latencies are wanted.
    #[cold]
    #[inline(never)]
    pub(crate) fn time(&self, operation: Operation) -> Option<Timer<'_>> {
        self.measures_latencies.then(|| Timer { meter: self, operation, begun: Instant::now() })
    }

    /// The hits, misses and latencies of all threads.
    pub(crate) fn total(&self) -> Statistics {
        let mut total = Statistics {
            unstored_values: self.unstored_values.load(Ordering::Relaxed),
            ..Statistics::default()
        };
        for slot in self.slots.iter().filter_map(OnceLock::get) {
            total.hits += slot.hits.load(Ordering::Relaxed);
            total.misses += slot.misses.load(Ordering::Relaxed);
            for (name, latencies) in NAMES.iter().zip(slot.latencies().iter()) {
                if let Some(latencies) = latencies {
                    total.latencies.entry(name).or_insert_with(Latencies::new).add(latencies);
                }
            }
        }
        total
    }
}

/// Records the latency of a call when it is dropped.
pub(crate) struct Timer<'m> {
    meter: &'m Meter,
    operation: Operation,
    begun: Instant,
}

impl Drop for Timer<'_> {
    #[cold]
    #[inline(never)]
    fn drop(&mut self) {
        let latency = self.begun.elapsed();
        let mut latencies = self.meter.own_slot().latencies();
        latencies[self.operation as usize].get_or_insert_with(Latencies::new).record(latency);
    }
}
