//! Timeouts of a proposer.
//!
//! Invariant: each change gets an outcome by its deadline. The deadline of the present change is extended, within a
//! bound, while a long message of it is in transfer, or while a helper evaluates it. So is that of a request that
//! arrives in the pause after a handover, and once that of a change which replicas may have accepted.

use std::time::Duration;

use super::acceptances::Acceptances;
use super::{Change, Phase, Proposer};
use crate::config::{
    ACCEPT_REPEATED_AFTER, HANDOVER_PAUSE, HEDGES_IN_TIMEOUT, OUTCOME_WAIT, UNANSWERED_TENTHS,
};
use crate::coordinator::effects::{Effect, Effects};
use crate::coordinator::env::Env;
use crate::coordinator::replicas::Set;
use annulus_core::config::LONG_VALUE_BYTES_MIN;
use annulus_core::seeded_bug::seeded_bug;
use annulus_protocol::config::CoordinatorConfig;
use annulus_protocol::message::failure::{Cause, Failure};
use annulus_protocol::message::peer::OperationId;

impl Proposer {
    /// Asks silent replicas again or begins another round, and replies to clients whose deadline has passed.
    pub(in crate::coordinator::proposer) fn hedge<O: Effects>(&mut self, env: &mut Env<'_, O>) {
        let now = env.now;
        let in_transfer = self.is_in_transfer(env);
        if in_transfer || self.spares_transfer(env) {
            self.extend_for_transfer(in_transfer, env);
        }
        self.prolong(env);
        let late = |front: &Change| now >= if in_transfer { front.latest } else { front.deadline };
        let gives_up = !self.is_idle() && self.queue.front().is_some_and(late);
        if gives_up {
            self.give_up(env);
        }
        let under_way = self.under_way();
        while self.queue.get(under_way).is_some_and(|waiting| waiting.deadline <= now) {
            let Some(late) = self.take(under_way) else { break };
            let outcome = Err(Failure::of(Cause::OtherChanges, late.traces.touched));
            env.out.emit(Effect::Reply { client: late.client, outcome });
        }
        if in_transfer && !gives_up && !self.is_idle() {
            return;
        }
        self.look_at_parked(env);
        let asked = matches!(self.phase, Phase::Preparing | Phase::Accepting);
        // The timer is that of the key, so the present round may have only just begun.
        let since = self.acceptances.lost_at.unwrap_or(self.round.asked_at);
        let asks_at_once = !self.round.parked.is_empty() && !self.is_lost();
        if asked && !asks_at_once && now < since.after(self.patience(env)) {
            return;
        }
        self.round.hedges += 1;
        env.counts.operations_hedged += u64::from(asked && self.round.hedges == 1);
        match self.phase {
            Phase::Idle | Phase::Evaluating => {}
            Phase::Resting if self.backs_off(env) => {}
            Phase::Resting if env.handover.is_awaited(self.hash, env.view, now) => {}
            Phase::Resting => self.prepare(env),
            Phase::Accepting if self.is_lost() || self.abandons_round(env) => self.lose(env),
            Phase::Preparing if self.round.opening.only_asked().is_some() => self.prepare(env),
            Phase::Preparing if self.spares_transfer(env) => {}
            Phase::Preparing => {
                // Silent holders of the value are asked again only when every other one has been asked.
                if self.promises.newest.holders.without(self.promises.asked_whole).is_empty() {
                    self.promises.asked_whole = Set::default();
                }
                for place in self.replicas.reachable(env.view).without(self.promises.given).iter() {
                    self.send_prepare(place, false, env);
                }
                // The replica that was asked for the value is silent: any other holder may return it.
                self.promises.whole = Set::default();
                self.judge_promises(env);
            }
            Phase::Accepting => {
                let Acceptances { given, lacking, is_patched, .. } = self.acceptances;
                self.acceptances.spare = Set::default();
                self.acceptances.tells = None;
                let answered = if is_patched { given.union(lacking) } else { given };
                for place in self.askable(env.view).without(answered).iter() {
                    self.send_accept(place, env);
                }
                // Silent replicas that have not even promised may be gone. The round of a long value is not abandoned.
                let lacks_promises = !self.quorum.is_met(self.promises.given.without(lacking).union(given));
                if is_patched && (lacks_promises || self.long_bytes(env).is_some()) {
                    self.supply(env);
                }
                self.judge_acceptances(env);
            }
        }
        self.resume(env);
    }

    /// Puts off the deadline of changes that a replica may have accepted, while a majority can still tell their
    /// outcome. The nodes that have forwarded them wait by the same rule.
    fn prolong<O: Effects>(&mut self, env: &mut Env<'_, O>) {
        seeded_bug!(AcceptedOutcomeAbandoned => return);
        let is_due = |front: &Change| env.now >= front.deadline && !front.is_prolonged;
        let is_needed = |change: &Change| change.changes() && env.out.needs_outcome(change.client);
        if self.queue.front().is_some_and(is_due)
            && !self.attempts.is_empty()
            && self.quorum.is_met(self.replicas.reachable(env.view))
            && self.queue.iter().take(self.under_way()).any(is_needed)
            && let Some(front) = self.queue.front_mut()
        {
            front.is_prolonged = true;
            front.deadline = env.now.after(OUTCOME_WAIT).min(front.latest);
            env.remaining_ms = front.remaining_ms(env.now);
        }
    }

    /// Whether it rests until the next timer, so that a competing proposer succeeds. That is the more likely the more
    /// rounds have failed, but the rest leaves its changes time for further rounds.
    fn backs_off<O>(&self, env: &mut Env<'_, O>) -> bool {
        let has_time = env.now < self.round.asked_at.after(env.config.timeout / HEDGES_IN_TIMEOUT);
        seeded_bug!(RestsWithoutBound => let has_time = true);
        env.random.u32(..self.failures.clamp(1, 8)) > 0 && has_time
    }

    /// How long the present round waits before it asks again. An acceptance waits longer, because every replica has
    /// been asked.
    fn patience<O>(&self, env: &Env<'_, O>) -> Duration {
        let CoordinatorConfig { hedge_after, timeout, .. } = *env.config;
        seeded_bug!(AnswerTimesIgnored => return hedge_after);
        let only_repeats = self.phase == Phase::Accepting && self.acceptances.unsupplied().is_empty();
        if only_repeats {
            hedge_after.max(ACCEPT_REPEATED_AFTER.min(timeout / HEDGES_IN_TIMEOUT))
        } else {
            hedge_after
        }
    }

    /// Whether the replicas that have not answered an acceptance are so late that they count as silent, and another
    /// round could be won without them. If that takes a copy of a long value, the present round can send it too.
    fn abandons_round<O: Effects>(&self, env: &Env<'_, O>) -> bool {
        seeded_bug!(AnswerTimesIgnored => return self.round.hedges > 2);
        env.now >= self.round.asked_at.after(env.config.timeout * UNANSWERED_TENTHS / 10)
            && self.quorum.is_met(self.replicas.reachable(env.view).without(self.round.pending))
            && !(self.acceptances.is_patched
                && !self.acceptances.lacking.is_empty()
                && self.long_bytes(env).is_some())
    }

    /// Bytes of the present value or patch.
    pub(in crate::coordinator::proposer) fn value_bytes(&self) -> usize {
        self.value.bytes().len().max(self.acceptances.patch.len())
    }

    /// Whether a long message of this round is still in transfer, or one that brings a replica the base of its patch;
    /// then nothing is sent again.
    pub(super) fn is_in_transfer<O: Effects>(&self, env: &Env<'_, O>) -> bool {
        let is_in_transfer = |(place, round)| {
            env.out.is_in_transfer(self.replicas.node(place), OperationId::Proposal { slot: env.slot, round })
        };
        self.round.pending.iter().map(|place| (place, self.round.number)).any(is_in_transfer)
            || self.round.parked.is_empty() && self.receiving(env.now).any(is_in_transfer)
    }

    /// Extends the deadline of the present change by the time that its value needs.
    pub(super) fn extend<O: Effects>(&mut self, bytes: usize, env: &mut Env<'_, O>) {
        if bytes >= LONG_VALUE_BYTES_MIN {
            self.extend_by(env.config.timeout_for(bytes), env);
        }
    }

    /// Gives the present change so much `time` from now on, within its bound.
    pub(super) fn extend_by<O: Effects>(&mut self, time: Duration, env: &mut Env<'_, O>) {
        if let Some(remaining_ms) = self.queue.front_mut().and_then(|front| front.extend_by(time, env)) {
            env.remaining_ms = remaining_ms;
        }
    }

    /// Gives a request that arrives in the pause of a new proposer its whole time after that pause. It may have waited
    /// at the former proposer too.
    #[cold]
    pub(super) fn make_up_for_handover<O: Effects>(&self, change: &mut Change, env: &mut Env<'_, O>) {
        seeded_bug!(HandoverTakesTimeOfRequests => return);
        if env.handover.is_awaited(self.hash, env.view, env.now) {
            change.extend_by(HANDOVER_PAUSE + env.config.timeout, env);
        }
    }
}

impl Change {
    /// Gives it so much `time` from now on, within its bound. Returns its remaining time if that has grown.
    pub(super) fn extend_by<O: Effects>(&mut self, time: Duration, env: &mut Env<'_, O>) -> Option<u16> {
        let deadline = env.now.after(time).min(self.latest);
        (deadline > self.deadline).then(|| {
            self.deadline = deadline;
            let remaining_ms = self.remaining_ms(env.now);
            env.out.extend(self.client, remaining_ms);
            remaining_ms
        })
    }
}
