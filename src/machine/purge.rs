//! Returns free memory to the operating system.
//!
//! Invariant: each worker collects what it has allocated and any thread has freed, because the allocator lets no other
//! thread do it. While memory is freed it does so in short, frequent steps. Segments that are completely free are
//! returned by a separate thread, and so are the mappings of large blocks. Memory that is not returned serves later
//! allocations.
#![allow(unsafe_code)]

use std::time::Duration;
use std::{io, thread};

use libmimalloc_sys::{mi_collect, mi_option_eager_commit_delay, mi_option_set, mi_option_t};

use crate::clock::Clock;
use crate::memory::resident_bytes;
use annulus_core::types::Timestamp;
use annulus_store::MAPPINGS;
use annulus_store::config::{CHANGE_BYTES_MIN, MEASURING_PAUSE_MIN};

/// The longest interval, while nothing changes.
const MEASURING_PAUSE_MAX: Duration = Duration::from_millis(500);

/// The same while half of the limit is resident. Clients can replace 100 MiB within the longer one.
const MEASURING_PAUSE_NEAR_LIMIT: Duration = Duration::from_millis(40);

/// A worker purges its heap when its unused memory has changed by at least this.
const GROWTH_BYTES_MIN: u64 = 4 << 20;

/// Number of purges after such a change, because blocks that other threads free are collected with a delay.
const LAST_LOOKS: u32 = 50;

/// Pause between two purges, as a multiple of the time that the last one took, …
const TIME_SHARE: u32 = 5;

/// … with this minimum …
const PAUSE_MIN: Duration = Duration::from_millis(10);

/// … and this maximum.
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// Delay before free parts of a segment in use are returned. Mostly the rest of the segment becomes free as well,
/// and event loops need not return the parts one by one.
const SEGMENT_DELAY_MS: std::ffi::c_long = 1000;

/// `mi_option_purge_delay`, which the bindings lack.
const PURGE_DELAY: mi_option_t = mi_option_eager_commit_delay + 1;

/// Starts the thread that measures the memory of the process and returns completely free segments. `unused_of` gets the
/// number of resident bytes and the time, and returns how many of the bytes are unused, and whether they are near the
/// limit; `None` ends the thread.
pub fn begin(
    unused_of: impl FnMut(u64, Timestamp) -> Option<(u64, bool)> + Send + 'static,
) -> io::Result<()> {
    let Some(at_start_bytes) = resident_bytes() else { return Ok(()) };
    // SAFETY: an option is one atomic number; any thread may set it at any time.
    unsafe { mi_option_set(PURGE_DELAY, SEGMENT_DELAY_MS) };
    let thread = thread::Builder::new().name("purge".into());
    let run = move || {
        let own = thread::current();
        MAPPINGS.begin_retiring(move || own.unpark());
        give_back(at_start_bytes, unused_of);
        MAPPINGS.end_retiring();
    };
    thread.spawn(run).map(drop)
}

fn give_back(at_start_bytes: u64, mut unused_of: impl FnMut(u64, Timestamp) -> Option<(u64, bool)>) {
    let mut measured = (at_start_bytes, 0);
    let mut pause = MEASURING_PAUSE_MIN;
    let time = Clock::start();
    loop {
        thread::park_timeout(pause);
        MAPPINGS.release_due(time.now());
        // Retired mappings serve the next large values, so they must not lower the limit.
        let retired_bytes = MAPPINGS.retired_bytes();
        // Measuring fails while the process has no free file descriptor.
        let Some(resident_bytes) = resident_bytes() else { continue };
        let resident_bytes = resident_bytes.saturating_sub(retired_bytes.max(MAPPINGS.retired_bytes()));
        let Some((unused_bytes, is_near_limit)) =
            unused_of(resident_bytes.saturating_sub(at_start_bytes), time.now())
        else {
            return;
        };
        (measured, pause) = next_measurement(measured, (resident_bytes, unused_bytes), pause);
        if is_near_limit {
            pause = pause.min(MEASURING_PAUSE_NEAR_LIMIT);
        }
        if unused_bytes >= GROWTH_BYTES_MIN {
            collect(true);
        }
    }
}

/// The reference for the next measurement, and the pause before it. Both resident and unused bytes count, because
/// removals leave resident memory unused. An idle node is measured less and less often.
fn next_measurement(before: (u64, u64), now: (u64, u64), pause: Duration) -> ((u64, u64), Duration) {
    let changed = before.0.abs_diff(now.0).max(before.1.abs_diff(now.1)) >= CHANGE_BYTES_MIN;
    if changed { (now, MEASURING_PAUSE_MIN) } else { (before, (pause * 2).min(MEASURING_PAUSE_MAX)) }
}

/// Returns the free memory of this thread to the system, and all segments that are completely free.
pub fn collect(everything: bool) {
    // SAFETY: any thread may call it at any time. It touches nothing but free memory and the caller's own heap.
    unsafe { mi_collect(everything) };
}

/// The state of one worker.
#[derive(Default)]
pub struct Purge {
    /// Unused bytes when the last series of collections began.
    unused_bytes: u64,
    /// The last large step of freeing at that time.
    step: u32,
    /// The last large step of freeing at the last collection.
    followed: u32,
    /// Number of collections left in this series.
    looks: u32,
    /// The next collection is not before this time.
    next_at: Timestamp,
}

impl Purge {
    /// The last large step of freeing after which this worker has collected.
    pub const fn followed(&self) -> u32 {
        self.followed
    }

    /// Collects free memory, a little at a time, while the number of unused bytes changes, and after each `step` in
    /// which much was freed. Returns `true` if it should be called again soon.
    pub fn look(&mut self, now: Timestamp, unused_bytes: u64, step: u32, time: Clock) -> bool {
        if !self.is_due(now, unused_bytes, step) {
            return self.looks > 0;
        }
        let begun = time.now();
        // Free parts of segments in use are returned at the end. Until then most segments become completely free, and
        // returning each part separately takes ten times as long.
        collect(self.looks == 0);
        let pause = Duration::from_nanos(time.now().nanos_since(begun)) * TIME_SHARE;
        self.next_at = now.after(pause.clamp(PAUSE_MIN, PAUSE_MAX));
        self.looks > 0
    }

    /// Records the number of unused bytes; returns whether a collection is due.
    fn is_due(&mut self, now: Timestamp, unused_bytes: u64, step: u32) -> bool {
        if unused_bytes.abs_diff(self.unused_bytes) >= GROWTH_BYTES_MIN || step != self.step {
            self.unused_bytes = unused_bytes;
            self.step = step;
            self.looks = LAST_LOOKS;
        }
        let due = self.looks > 0 && now >= self.next_at;
        if due {
            self.looks -= 1;
            self.followed = step;
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_measured_closely_while_removals_leave_it_unused_though_none_goes_back() {
        let mut pause = MEASURING_PAUSE_MAX;
        let mut measured = (1 << 30, 0);
        for unused in 1..10 {
            (measured, pause) = next_measurement(measured, (1 << 30, unused * CHANGE_BYTES_MIN), pause);
            assert_eq!(pause, MEASURING_PAUSE_MIN);
        }
        for _ in 0..10 {
            (measured, pause) = next_measurement(measured, measured, pause);
        }
        assert_eq!(pause, MEASURING_PAUSE_MAX);
        let slowly = (measured.0 + CHANGE_BYTES_MIN - 1, measured.1);
        assert_eq!(next_measurement(measured, slowly, pause), (measured, MEASURING_PAUSE_MAX));
    }

    #[test]
    fn a_worker_looks_a_few_times_whenever_much_more_is_unused() {
        let mut purge = Purge::default();
        let mut looks =
            |unused, step| (0..100).filter(|_| purge.is_due(Timestamp::default(), unused, step)).count();
        assert_eq!(looks(GROWTH_BYTES_MIN - 1, 0), 0);
        assert_eq!(looks(GROWTH_BYTES_MIN, 0), LAST_LOOKS as usize);
        assert_eq!(looks(2 * GROWTH_BYTES_MIN - 1, 0), 0, "so much more is no reason");
        assert_eq!(looks(0, 0), LAST_LOOKS as usize, "more may go back");
        assert_eq!(looks(GROWTH_BYTES_MIN, 0), LAST_LOOKS as usize);
        assert_eq!(looks(GROWTH_BYTES_MIN, 1), LAST_LOOKS as usize, "much was freed");
        assert_eq!(purge.followed(), 1);
    }
}
