//! Local health: the more reason a node has to doubt its own observations, the longer it waits for others.
//!
//! The rules: a node that runs later than planned by more than the allowance was stalled (suspended, starved of CPU
//! time, stuck behind a disk). Its pending timeouts are extended by the delay, so that messages that have arrived are
//! read first; its suspicions start again; and its doubt rises by one. Each second without a stall lowers it by one. A
//! node that suspects at least two and more than half of the live members is probably isolated itself, which adds one.
//!
//! Invariant: a suspicion lasts 1 to `LOCAL_HEALTH_MAX` times its usual duration. So doubt delays the detection of a
//! dead node, and never prevents it.
//!
//! Source: Dadgar et al., "Lifeguard" (2017), section IV: the local health multiplier. Here it applies only to
//! suspicions, and depends on delays of the local thread instead of missing answers, because the library times its
//! probes itself.

use annulus_core::types::Timestamp;

/// Maximum factor by which a node with poor local health extends its timeouts.
const LOCAL_HEALTH_MAX: u32 = 4;

/// Time without pauses after which the local health improves by one step, in nanoseconds.
const RECOVERY_NS: u64 = 1_000_000_000;

/// The doubt of a node in its own observations.
#[derive(Clone, Copy, Debug)]
pub(super) struct LocalHealth {
    doubt: u32,
    /// When it last changed.
    changed_at: Timestamp,
}

impl LocalHealth {
    pub(super) const fn new(now: Timestamp) -> Self {
        Self { doubt: 0, changed_at: now }
    }

    /// Records a stall.
    pub(super) fn doubt(&mut self, now: Timestamp) {
        self.doubt = (self.doubt + 1).min(LOCAL_HEALTH_MAX - 1);
        self.changed_at = now;
    }

    /// Records that there was no stall until `now`.
    pub(super) fn recover(&mut self, now: Timestamp) {
        if self.doubt > 0 && now.nanos_since(self.changed_at) >= RECOVERY_NS {
            self.doubt -= 1;
            self.changed_at = now;
        }
    }

    /// Returns the factor for the suspicion time, if this node suspects `suspected` of `considered` members.
    pub(super) fn factor(&self, suspected: usize, considered: usize) -> u32 {
        let most = suspected >= 2 && suspected * 2 > considered;
        (1 + self.doubt + u32::from(most)).min(LOCAL_HEALTH_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = RECOVERY_NS;

    #[test]
    fn doubt_rises_with_every_sleep_to_its_bound_and_goes_with_seconds_awake() {
        let mut local_health = LocalHealth::new(Timestamp(0));
        assert_eq!(local_health.factor(0, 4), 1);
        for expected in [2, 3, 4, 4, 4] {
            local_health.doubt(Timestamp(0));
            assert_eq!(local_health.factor(0, 4), expected);
        }
        for (at, expected) in
            [(SECOND - 1, 4), (SECOND, 3), (SECOND + 1, 3), (2 * SECOND, 2), (3 * SECOND, 1)]
        {
            local_health.recover(Timestamp(at));
            assert_eq!(local_health.factor(0, 4), expected, "at {at}");
        }
    }

    #[test]
    fn whoever_suspects_most_doubts_itself_but_not_for_one() {
        let local_health = LocalHealth::new(Timestamp(0));
        let factors = [(1, 1), (1, 2), (2, 4), (2, 3), (2, 2), (3, 5)];
        assert_eq!(
            factors.map(|(suspected, considered)| local_health.factor(suspected, considered)),
            [1, 1, 1, 2, 2, 2]
        );
    }
}
