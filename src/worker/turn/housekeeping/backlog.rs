//! Tells when clients add keys faster than the sweep removes expired ones within its budget.
//!
//! Invariant: while the sweep finds many expired keys, the number of all keys must slowly fall. A mass expiry without
//! new keys meets that within the budget, and so costs clients little.

use std::time::Duration;

use annulus_core::types::Timestamp;

/// The number must fall at the pace at which it would reach 0 in this time.
const CLEARING_TIME: Duration = Duration::from_secs(60);

/// The most keys that the store should have, and since when; `None` while few keys are expired.
#[derive(Default)]
pub(super) struct ExpiryBacklog(Option<(f64, Timestamp)>);

impl ExpiryBacklog {
    /// Follows a round of housekeeping. `keys` is the number of all keys, if the round has found many expired ones.
    pub(super) fn is_outrun(&mut self, keys: Option<usize>, now: Timestamp) -> bool {
        let keys = keys.map(|keys| keys as f64);
        let left = |at| 1.0 - Duration::from_nanos(now.nanos_since(at)).div_duration_f64(CLEARING_TIME);
        let allowed = self.0.map_or(f64::INFINITY, |(keys, at)| keys * left(at));
        self.0 = keys.map(|keys| (keys.min(allowed), now));
        keys.is_some_and(|keys| keys > allowed)
    }
}

#[test]
fn a_sweep_is_outrun_while_the_keys_rise_or_stand_but_not_while_they_fall() {
    let outrun_rounds = |keys: fn(usize) -> Option<usize>| {
        let mut backlog = ExpiryBacklog::default();
        let at = |round| Timestamp::default().after(Duration::from_millis(100) * round as u32);
        (0..50).filter(|round| backlog.is_outrun(keys(*round), at(*round))).count()
    };
    assert_eq!(outrun_rounds(|round| Some(1000 + round)), 49);
    assert_eq!(outrun_rounds(|_| Some(1000)), 49);
    assert_eq!(outrun_rounds(|round| Some(1000 - 10 * round)), 0);
    assert_eq!(outrun_rounds(|round| (round % 2 == 0).then_some(1000 + round)), 0);
}
