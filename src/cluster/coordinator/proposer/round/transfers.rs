//! Keeps a round from transferring a long value more often than it must. A copy holds up the nodes at both ends, so one
//! that is sent because a replica is late makes further replicas late.
//!
//! Invariant: a round waits for a late replica for the timeout of a transfer, before it replaces that replica's
//! answer by a transfer. The requests of the key get that time too. A broken link ends the wait. After a
//! patch of unknown outcome, a round also waits for the replicas that may hold it, but for less than the timeout.

use super::{Phase, Proposer};
use crate::config::{BUSY_VALUE_BYTES_MIN, EXTENSION_MAX, HEDGES_IN_TIMEOUT};
use crate::coordinator::effects::Effects;
use crate::coordinator::env::Env;
use annulus_core::seeded_bug::seeded_bug;
use annulus_protocol::message::peer::{Kind, Promise, ReplicaResult, Summary};

impl Proposer {
    /// The length of the local replica's value, if it is long.
    pub(super) fn long_bytes<O: Effects>(&self, env: &Env<'_, O>) -> Option<usize> {
        Some(env.out.local_bytes(self.hash, &self.key)).filter(|bytes| *bytes >= BUSY_VALUE_BYTES_MIN)
    }

    /// Whether the round has asked for a long value, or could send one in place of a late answer, and waits instead of
    /// beginning a further transfer.
    pub(super) fn spares_transfer<O: Effects>(&self, env: &Env<'_, O>) -> bool {
        seeded_bug!(LateReplicaCostsTransfer => return false);
        let is_due = match self.phase {
            Phase::Preparing => !self.promises.whole.is_empty(),
            Phase::Accepting => !self.acceptances.unsupplied().is_empty(),
            Phase::Idle | Phase::Resting | Phase::Evaluating => false,
        };
        let has_time = |bytes| env.now < self.round.asked_at.after(env.config.timeout_for(bytes));
        is_due && self.long_bytes(env).is_some_and(has_time)
    }

    /// Whether the round waits for replicas that may have accepted its last patch of a long value. If it began again
    /// from the base of that patch, no later patch would fit their cells, and each would need the whole value.
    #[cold]
    pub(super) fn awaits_attempt<O: Effects>(&self, env: &Env<'_, O>) -> bool {
        seeded_bug!(AttemptOnLongValueOverlooked => return false);
        let newest = self.promises.newest.cell.map(|cell| cell.rank.version);
        let patch = self.attempts.last().and_then(|attempt| self.history.patch_of(attempt.version));
        patch.is_some_and(|(base, _)| Some(base) == newest)
            && !self.round.pending.union(self.round.parked).is_empty()
            && env.now < self.round.asked_at.after(env.config.timeout / HEDGES_IN_TIMEOUT)
            && self.long_bytes(env).is_some()
    }

    /// Gives all waiting requests the time of a transfer, if they have less than half of it. A deadline is extended
    /// only a few times, so they get all that they can have if the transfer `has_begun`.
    pub(super) fn extend_for_transfer<O: Effects>(&mut self, has_begun: bool, env: &mut Env<'_, O>) {
        seeded_bug!(TransferTakesTimeOfRequests => return);
        let Some(time) = self.long_bytes(env).map(|bytes| env.config.timeout_for(bytes)) else { return };
        let soon = env.now..env.now.after(time / 2);
        for change in self.queue.iter_mut().filter(|change| soon.contains(&change.deadline)) {
            change.extend_by(if has_begun { EXTENSION_MAX } else { time }, env);
        }
        env.remaining_ms = self.remaining_ms(env.now);
    }

    /// Gives the local replica a long value that was fetched, if a majority holds it. The ballot may have been passed
    /// during the transfer, and the next round would then fetch the value again.
    #[inline]
    pub(super) fn keep_fetched<O: Effects>(&mut self, env: &mut Env<'_, O>) {
        seeded_bug!(FetchedValueLostWithItsRound => return);
        if self.value.bytes().len() >= BUSY_VALUE_BYTES_MIN
            && !self.promises.asked_whole.is_empty()
            && !self.is_value_local
            && self.is_settled(env)
        {
            self.record_chosen();
            self.record_if_fetched(env);
            self.send_chosen(env);
        }
    }

    /// Whether an answer only repeats the promise of a replica that has since been asked for its value.
    pub(super) fn precedes_value(&self, place: usize, result: &ReplicaResult<'_>) -> bool {
        seeded_bug!(RepeatedPromiseEndsFetch => return false);
        let ReplicaResult::Promised(Promise { summary, value: None, .. }) = result else { return false };
        self.phase == Phase::Preparing
            && self.promises.whole.common(self.promises.given).contains(place)
            && matches!(summary, Some(Summary { kind: Kind::Value { .. }, .. }))
    }
}
