//! The pace at which a worker of a cache makes tombstones.
//!
//! A tombstone lives for seconds, and that of a short key takes nearly the memory that its eviction frees. A cache that
//! evicted at full speed would use up their room at once, and every write would then wait for the next collection.
//!
//! Invariant: the pace is proportional to the room that is left, so some is left whenever a collection comes.

use std::time::Duration;

use annulus_core::types::Timestamp;

/// How much of the pace of tombstones a worker can save up.
const BURST: Duration = Duration::from_millis(50);

/// The bytes of tombstones that a worker may make.
#[derive(Default, Debug)]
pub struct TombstonePace {
    /// `None` while there is so much room that it may make any number.
    credit_bytes: Option<f64>,
    at: Timestamp,
}

impl TombstonePace {
    /// Lets time pass, in which this worker's share of the room that is left would be used up within `horizon`.
    pub fn observe(&mut self, now: Timestamp, room_bytes: Option<usize>, horizon: Duration) {
        let elapsed_s = now.nanos_since(std::mem::replace(&mut self.at, now)) as f64 / 1e9;
        self.credit_bytes = room_bytes.map(|room_bytes| {
            let rate = room_bytes as f64 / horizon.max(BURST).as_secs_f64();
            (self.credit_bytes.unwrap_or(0.0) + rate * elapsed_s).min(rate * BURST.as_secs_f64())
        });
    }

    /// Whether another tombstone may be made now.
    #[must_use]
    pub fn allows(&self) -> bool {
        self.credit_bytes.is_none_or(|bytes| bytes > 0.0)
    }

    /// Records a tombstone of this size.
    pub fn spend(&mut self, bytes: usize) {
        self.credit_bytes = self.credit_bytes.map(|credit| credit - bytes as f64);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tombstones_are_made_in_every_tenth_of_a_second_and_stay_within_their_room() {
        let mut pace = TombstonePace::default();
        let mut room = 1_000_000_usize;
        for tenth in 0..30 {
            let before = room;
            for ms in 0..100 {
                pace.observe(Timestamp((tenth * 100 + ms) * 1_000_000), Some(room), Duration::from_secs(1));
                while pace.allows() {
                    pace.spend(40);
                    room = room.checked_sub(40).expect("there is room");
                }
            }
            assert!((before / 12..before / 9).contains(&(before - room)), "{before} to {room}");
        }
        pace.observe(Timestamp(u64::MAX), None, Duration::from_secs(1));
        pace.spend(usize::MAX);
        assert!(pace.allows());
    }
}
