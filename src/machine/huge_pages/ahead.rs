//! Decides when the next span of cells gets a huge page while it is still empty. The kernel then copies nothing, and
//! the workers take no page faults in that span.
//!
//! Invariant: at most one span is ahead of the one that is being filled, and only while the cells grow quickly. What
//! they have not reached is returned as soon as they stop.

use std::time::Duration;

use annulus_core::types::Timestamp;
use annulus_store::Frontier;

/// Empty spans get huge pages once the slabs of cells have so many bytes, …
const AHEAD_BYTES_MIN: usize = 16 << 20;

/// … if the last span was filled within this time.
const FILLING_TIME_MAX: Duration = Duration::from_millis(250);

/// Their unused part is returned when no slab was begun for so long.
const STANDSTILL: Duration = Duration::from_millis(30);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Step {
    /// Give the span at this address a huge page.
    Populate(usize),
    /// Return the memory behind the frontier.
    Trim,
}

#[derive(Default)]
pub(super) struct Ahead {
    /// The number of spans that were begun, and when the last one was first seen.
    spans: (usize, Timestamp),
    /// The same for the bytes of the slabs.
    bytes: (usize, Timestamp),
    has_populated: bool,
}

impl Ahead {
    /// When it must be polled, if no span is begun before.
    pub(super) fn due_at(&self) -> Option<Timestamp> {
        self.has_populated.then(|| self.bytes.1.after(STANDSTILL))
    }

    /// `has_room` says whether the node may take memory that it does not need yet.
    pub(super) fn poll(&mut self, frontier: Frontier, has_room: bool, now: Timestamp) -> Option<Step> {
        if frontier.bytes != self.bytes.0 {
            self.bytes = (frontier.bytes, now);
        }
        if frontier.spans != self.spans.0 {
            let (_, begun_at) = std::mem::replace(&mut self.spans, (frontier.spans, now));
            let is_wanted =
                has_room && frontier.bytes >= AHEAD_BYTES_MIN && now <= begun_at.after(FILLING_TIME_MAX);
            let span = frontier.next_span.filter(|_| is_wanted);
            self.has_populated |= span.is_some();
            return span.map(Step::Populate);
        }
        let stands_still = self.due_at().is_some_and(|at| now >= at);
        self.has_populated &= !stands_still;
        stands_still.then_some(Step::Trim)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const MIB: usize = 1 << 20;

    /// The steps, with their times in milliseconds, for cells that grow by 1 MiB at this interval up to `mib_max`.
    fn steps(interval_ms: usize, mib_max: usize, has_room: bool) -> Vec<(usize, Step)> {
        let mut ahead = Ahead::default();
        let step_at = |ms: usize| {
            let mib = (ms / interval_ms).min(mib_max);
            let spans = mib.div_ceil(2);
            let frontier = Frontier { bytes: mib * MIB, spans, next_span: Some(spans * 2 * MIB) };
            let now = Timestamp::default().after(Duration::from_millis(ms as u64));
            Some((ms, ahead.poll(frontier, has_room, now)?))
        };
        (0..60_000).filter_map(step_at).collect()
    }

    #[test]
    fn only_quick_growth_of_a_large_store_gets_a_span_ahead_and_returns_it_at_its_end() {
        let expected = [(170, Step::Populate(18 * MIB)), (190, Step::Populate(20 * MIB)), (230, Step::Trim)];
        assert_eq!(steps(10, 20, true), expected);
        assert_eq!(steps(10, 16, true), [], "the store is small");
        assert_eq!(steps(200, 100, true), [], "it grows slowly");
        assert_eq!(steps(10, 100, false), [], "it is near its limit");
    }
}
