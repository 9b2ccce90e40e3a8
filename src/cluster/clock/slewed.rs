//! A clock that follows a target without jumping.
//!
//! Invariant: it never goes back, and differs from monotonic time by at most the given share, unless it is told to
//! step. It reads no clock: both times are arguments. It begins at the target.

use annulus_core::types::{Timestamp, WallTime};

pub(super) const NANOS_PER_MS: u64 = 1_000_000;

/// A slewed wall clock.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SlewedClock {
    /// Nanoseconds since 1970, and the monotonic time at which that was the time; `None` before the first call.
    steered: Option<(u64, Timestamp)>,
}

impl SlewedClock {
    /// Returns the wall time at `now`, while the clock approaches `target` by one part in `share` of the elapsed time.
    pub(super) fn show(&mut self, now: Timestamp, target: WallTime, share: u64) -> WallTime {
        let target_ns = target.0.saturating_mul(NANOS_PER_MS);
        let steered_ns = match self.steered {
            None => target_ns,
            Some((before_ns, at)) => {
                let elapsed_ns = now.nanos_since(at);
                let slew_ns = elapsed_ns / share;
                let on_ns = before_ns.saturating_add(elapsed_ns);
                // The target has a resolution of a millisecond: within one, it is reached.
                if on_ns > target_ns.saturating_add(NANOS_PER_MS) {
                    on_ns - slew_ns.min(on_ns - target_ns)
                } else {
                    on_ns.saturating_add(slew_ns.min(target_ns.saturating_sub(on_ns)))
                }
            }
        };
        self.steered = Some((steered_ns, now));
        WallTime(steered_ns / NANOS_PER_MS)
    }

    /// How far the clock is ahead of monotonic time, in nanoseconds; `None` before the first call.
    pub(super) const fn ahead_ns(&self) -> Option<u64> {
        match self.steered {
            Some((steered_ns, at)) => Some(steered_ns.saturating_sub(at.0)),
            None => None,
        }
    }

    /// Jumps by `by_ms` milliseconds.
    pub(super) fn step(&mut self, by_ms: i64) {
        if let Some((steered_ns, _)) = &mut self.steered {
            *steered_ns = steered_ns.saturating_add_signed(by_ms.saturating_mul(NANOS_PER_MS as i64));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use annulus_core::config::SLEW_SHARE;

    const START_MS: u64 = 1_700_000_000_000;

    fn at(ms: u64) -> Timestamp {
        Timestamp(ms * NANOS_PER_MS)
    }

    /// Distance between the clock and the target.
    fn distance_ms(clock: &SlewedClock, target: WallTime) -> u64 {
        clock.steered.map_or(0, |(steered_ns, _)| target.0.abs_diff(steered_ns / NANOS_PER_MS))
    }

    #[test]
    fn it_follows_a_steady_clock_to_the_millisecond() {
        let mut clock = SlewedClock::default();
        for ms in 0..10_000 {
            let target = WallTime(START_MS + ms);
            let shown = clock.show(at(ms), target, SLEW_SHARE);
            assert!(shown.0.abs_diff(target.0) <= 1, "{ms}: {shown:?}");
        }
    }

    #[test]
    fn a_jump_is_slewed_in_either_direction_and_time_never_goes_back() {
        for jump_ms in [-5_000_i64, 5_000] {
            let mut clock = SlewedClock::default();
            let mut before = clock.show(at(0), WallTime(START_MS), SLEW_SHARE);
            for ms in 1..=60_000 {
                let target = WallTime((START_MS + ms).saturating_add_signed(jump_ms));
                let shown = clock.show(at(ms), target, SLEW_SHARE);
                assert!(shown >= before && shown.0 - before.0 <= 2, "{before:?} {shown:?}");
                if ms == 1_000 {
                    assert!(distance_ms(&clock, target) > 4_800, "not there yet");
                }
                before = shown;
            }
            assert!(distance_ms(&clock, WallTime((START_MS + 60_000).saturating_add_signed(jump_ms))) <= 1);
        }
    }
}
