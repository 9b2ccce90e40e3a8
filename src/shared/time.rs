//! The time of a standalone node.
//!
//! Invariant: all workers have one time, which the store keeps and which never falls. It is that of the machine's
//! clock, unless that clock was set back: the time then goes on a little slower, until the clock has caught up with it.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use annulus_core::config::SLEW_SHARE;
use annulus_core::types::{Timestamp, WallTime};
use annulus_machine::clock::Clock;
use annulus_store::Store;

/// A clock that is set back by more than this is logged.
const LOGGED_STEP_MS: u64 = 1000;

/// A time of the node in microseconds, as TIME tells it.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Moment(u64);

impl Moment {
    /// The latest one at which a program can take effect at the time `now`, if TIME has `told` it these microseconds.
    pub fn of(now: WallTime, reported: Option<u16>) -> Self {
        Self(now.0.saturating_mul(1000).saturating_add(reported.unwrap_or(999).into()))
    }
}

#[derive(Default)]
pub struct NodeTime {
    /// The time of the store when the clock was found behind it, and the monotonic time of that moment.
    ahead_since: Mutex<(WallTime, Timestamp)>,
    /// The last result of TIME, in microseconds.
    reported_us: AtomicU64,
}

impl NodeTime {
    /// Reads the clock, advances the time of the store, and returns that.
    #[inline]
    pub(crate) fn advance(&self, store: &Store, clock: Clock) -> WallTime {
        // In this order, only a clock that was set back is behind the store.
        let before = store.time();
        let wall = clock.wall();
        if wall == before {
            return wall;
        }
        store.advance_time(if wall > before { wall } else { self.slewed(store, clock, wall) })
    }

    #[cold]
    fn slewed(&self, store: &Store, clock: Clock, wall: WallTime) -> WallTime {
        let mut since = self.ahead_since.lock();
        let time = store.time();
        let now = clock.now();
        let elapsed = Duration::from_nanos(now.nanos_since(since.1));
        let slewed = since.0.after(elapsed - elapsed / SLEW_SHARE as u32);
        if slewed >= time {
            return slewed;
        }
        // The clock has led since the last step back, so this is another one.
        *since = (time, now);
        if time.0 - wall.0 > LOGGED_STEP_MS {
            tracing::warn!(
                ahead_ms = time.0 - wall.0,
                "the clock was set back: this node's time goes on a tenth slower until the clock has caught up, and \
                 keys with EXPIREAT, EXAT or PXAT expire early meanwhile; restart the node to adopt the clock at once"
            );
        }
        time
    }

    /// The latest moment of which any client may know.
    pub fn latest(&self, store: &Store) -> Moment {
        Moment::of(store.time(), Some(0)).max(Moment(self.reported_us.load(Ordering::Acquire)))
    }

    /// The microseconds within the millisecond `now` for a result of TIME. Scripts make names of such results, so each
    /// is above the one before as far as the millisecond has room.
    pub fn next_micros(&self, now: WallTime) -> u16 {
        let first_us = now.0.saturating_mul(1000);
        let next =
            |reported_us: u64| reported_us.saturating_add(1).clamp(first_us, first_us.saturating_add(999));
        let reported_us = self.reported_us.update(Ordering::AcqRel, Ordering::Acquire, |it| next(it).max(it));
        (next(reported_us) - first_us) as u16
    }
}

#[test]
fn results_of_time_rise_within_their_millisecond() {
    let time = NodeTime::default();
    assert_eq!([7, 7, 8, 7, 8].map(|ms| time.next_micros(WallTime(ms))), [0, 1, 0, 999, 1]);
}
