//! Measures how long a counter has not advanced.
//!
//! Invariant: the time begins with the first look that found the present count, so a process that was suspended between
//! two looks does not begin earlier. It decides nothing.

use std::time::Duration;

use annulus_core::types::Timestamp;

/// A count, and when it was first seen.
#[derive(Default, Debug)]
pub(super) struct Stall(Option<(u64, Timestamp)>);

impl Stall {
    /// How long the count has been `count`; `None` if nothing is expected to advance.
    pub(super) fn duration(&mut self, count: Option<u64>, now: Timestamp) -> Duration {
        let Some(count) = count else {
            self.0 = None;
            return Duration::ZERO;
        };
        match self.0 {
            Some((before, since)) if before == count => Duration::from_nanos(now.nanos_since(since)),
            _ => {
                self.0 = Some((count, now));
                Duration::ZERO
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_count_that_stands_still_stalls() {
        let mut stall = Stall::default();
        let ms = |ms: u64| Timestamp(ms * 1_000_000);
        assert_eq!(stall.duration(Some(1), ms(5)), Duration::ZERO);
        assert_eq!(stall.duration(Some(1), ms(25)), Duration::from_millis(20));
        assert_eq!(stall.duration(Some(2), ms(30)), Duration::ZERO);
        assert_eq!(stall.duration(None, ms(90)), Duration::ZERO);
        assert_eq!(stall.duration(Some(2), ms(95)), Duration::ZERO);
        assert_eq!(stall.duration(Some(2), ms(100)), Duration::from_millis(5));
    }
}
