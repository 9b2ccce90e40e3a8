//! Writes: one version is sent to all replicas, until the level is met.
//!
//! Invariant: a replica counts if it has applied this very version. From the second round on, a replica with a higher
//! plain write counts too, unless a promise or ballot above this version binds the key there. The second version is
//! above everything that a majority held before the write began, so the other write may be ordered after this one. A
//! write that any replica may have applied is never reported as refused. One that meets a ballot or a promise is passed
//! to the key's proposer, once. The local replica is asked after another one has applied the write, or when no other is
//! left: so a clock that is ahead is detected before anything is stored. In a cache, a replica that lacks memory is
//! asked again if the level cannot be met without it.
//!
//! Source: the two rounds are those of a multi-writer register: Attiya, Bar-Noy, Dolev, "Sharing Memory Robustly in
//! Message-Passing Systems" (1995); Lynch, Shvartsman, "Robust emulation of shared memory" (1997).

use crate::coordinator::context::{NoAnswer, OperationContext, Step};
use crate::coordinator::effects::{Effects, KeyReply};
use crate::coordinator::env::Env;
use crate::coordinator::proposer::Traces;
use crate::coordinator::replicas::Set;
use annulus_core::config::CRAMPED_FOR;
use annulus_core::invariant::{assert_invariants, first_violation};
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{Level, Stamp, Version};
use annulus_protocol::message::failure::{Cause, Doubt, Failure};
use annulus_protocol::message::peer::{
    Cell, Kind, Proposed, ReplicaRefusal, ReplicaResult, ReplicaTask, Supersession,
};

pub(super) struct Write {
    kind: Kind,
    version: Option<Version>,
    applied: Set,
    /// Replicas that refused it because they have a higher version.
    superseded: Set,
    /// Replicas with a higher plain write, and no promise or ballot above this version.
    overtaken: Set,
    /// Replicas that refused it for lack of memory, and are not to be asked again so far.
    full: Set,
    highest: Stamp,
    /// A majority answered the first round, so the present version is above all earlier writes.
    learned: bool,
    /// Some replica has accepted or promised a ballot above the version.
    met_ballot: bool,
    /// The local replica, until it is asked.
    held_back: Option<usize>,
    /// Recovering replicas that have not been sent the write yet.
    recovering: Set,
    refusal: Option<ReplicaRefusal>,
    /// Whether any replica may have applied any version of this write.
    touched: bool,
    existed: bool,
    retries: u8,
}

impl Write {
    pub(super) fn new(kind: Kind) -> Self {
        Self {
            kind,
            version: None,
            applied: Set::default(),
            superseded: Set::default(),
            overtaken: Set::default(),
            full: Set::default(),
            learned: false,
            met_ballot: false,
            highest: Stamp::default(),
            held_back: None,
            recovering: Set::default(),
            refusal: None,
            touched: false,
            existed: false,
            retries: 0,
        }
    }

    /// Prepares for a new attempt. Replicas that have not answered may have applied the write.
    pub(super) fn forget(&mut self, context: &OperationContext) {
        let is_under_way = !context.pending.is_empty();
        seeded_bug!(PendingForgotten => let is_under_way = false);
        self.touched |= is_under_way;
        // Answers of one epoch do not count in another.
        self.learned = false;
    }

    /// Whether any replica may have applied it, or may still do so.
    pub(super) fn may_be_applied(&self, context: &OperationContext) -> bool {
        self.touched || !context.pending.is_empty()
    }

    /// Returns the value, to be proposed as a change, and the effects that the write may already have had.
    pub(super) fn handed_over<'v>(&self, value: &'v [u8]) -> (Proposed<'v>, Traces) {
        let above = self.version.filter(|_| self.touched).unwrap_or_default();
        let traces = Traces { touched: self.touched, existed: self.existed };
        (Proposed::Write { content: self.kind.with(value), above }, traces)
    }

    /// Sends the write to all replicas. If it already has a version, that is kept, so that no replica applies the write
    /// twice.
    pub(super) fn start<O: Effects>(&mut self, context: &mut OperationContext, env: &mut Env<'_, O>) -> Step {
        if self.version.is_none() {
            let version = env.clock.issue_above(self.highest);
            if env.is_early(version.stamp.wall()) {
                return Step::Wait;
            }
            self.version = Some(version);
        }
        context.new_round(env);
        self.applied = Set::default();
        self.superseded = Set::default();
        self.overtaken = Set::default();
        self.full = Set::default();
        self.met_ballot = false;
        let mut targets = context.replicas.reachable(env.view);
        self.recovering = context.replicas.recovering(env.view);
        self.held_back = context.replicas.place_of(env.view.own).filter(|&own| targets.contains(own));
        let mut have = Set::default();
        if let Some(own) = self.held_back {
            targets.remove(own);
            have.insert(own);
        }
        // At level `one` a single replica holds the write when it is acknowledged, so no copy is delayed.
        if context.level() != Level::One {
            context.find_spare(targets, have, env);
        }
        for place in targets.iter() {
            self.send(place, context, env);
        }
        self.judge(false, context, env)
    }

    pub(super) fn answer<O: Effects>(
        &mut self,
        place: usize,
        result: &ReplicaResult<'_>,
        context: &mut OperationContext,
        env: &mut Env<'_, O>,
    ) -> Step {
        seeded_bug!(OldEpochAccepted => if let ReplicaResult::Refused(ReplicaRefusal::Epoch(_)) = result {
            self.applied.insert(place);
            return self.judge(false, context, env);
        });
        match *result {
            ReplicaResult::Applied { existed } => {
                self.applied.insert(place);
                self.touched = true;
                self.existed |= existed;
                // Without a version, the answer belongs to the last round, and the next one waits for the clock bound.
                if self.version.is_some() {
                    if let Some(own) = self.held_back.take() {
                        self.send(own, context, env);
                    }
                    self.write_to_recovering(context, env);
                }
            }
            ReplicaResult::Superseded { by, what } => self.record_superseded(place, by, what),
            ReplicaResult::Refused(refusal) if refusal.passes() => context.parked.insert(place),
            ReplicaResult::Refused(refusal) => {
                self.refusal = Some(refusal);
                if refusal == ReplicaRefusal::OutOfMemory {
                    self.full.insert(place);
                }
            }
            // Other answers belong to requests that this operation does not send.
            _ => self.refusal = Some(ReplicaRefusal::NotServing),
        }
        self.judge(false, context, env)
    }

    pub(super) fn no_answer<O: Effects>(
        &mut self,
        cause: NoAnswer,
        context: &mut OperationContext,
        env: &mut Env<'_, O>,
    ) -> Step {
        match cause {
            NoAnswer::Lost | NoAnswer::Late if self.version.is_none() => self.start(context, env),
            NoAnswer::Lost => {
                self.touched = true;
                self.judge(false, context, env)
            }
            NoAnswer::Late => {
                // One copy may be refused and another one applied later.
                let is_under_way = !context.pending.is_empty();
                seeded_bug!(CopiesForgotten => let is_under_way = false);
                self.touched |= is_under_way;
                context.spare = Set::default();
                // A full replica may have room before a late one answers. At `one`, the local replica is next instead.
                if self.held_back.is_none() || context.level() != Level::One {
                    self.park_full(context, env);
                }
                for place in context.pending.union(context.parked).iter() {
                    self.send(place, context, env);
                }
                self.judge(true, context, env)
            }
            NoAnswer::Expired if self.may_be_applied(context) => {
                seeded_bug!(UnknownReportedAsRefused => return self.refused(context, env));
                self.unknown(context, env)
            }
            NoAnswer::Expired => self.refused(context, env),
        }
    }

    fn record_superseded(&mut self, place: usize, by: Version, what: Supersession) {
        self.highest = self.highest.max(by.stamp);
        // The replica already holds this very version.
        self.touched |= what == Supersession::Held;
        let ballot = !matches!(what, Supersession::Plain | Supersession::Fence);
        let counts = what == Supersession::Plain;
        seeded_bug!(BallotCountsAsOvertaken => let counts = counts || ballot);
        let is_overtaken = counts && self.learned;
        seeded_bug!(OvertakenInTheFirstRound => let is_overtaken = counts);
        if is_overtaken {
            self.overtaken.insert(place);
        } else {
            self.superseded.insert(place);
            self.met_ballot |= ballot;
        }
    }

    /// Decides whether the level is met or can still be met, or whether to retry with a higher version or by consensus.
    fn judge<O: Effects>(
        &mut self,
        impatient: bool,
        context: &mut OperationContext,
        env: &mut Env<'_, O>,
    ) -> Step {
        // The write waits for the clock bound and has no version yet: answers belong to the previous round.
        let Some(version) = self.version else { return Step::Wait };
        assert_invariants(self.first_violation(context, env.config.retries_max));
        let quorum = context.quorum;
        let counted = self.applied.union(self.overtaken);
        if quorum.is_met(counted) {
            let reply = match self.kind {
                Kind::Tombstone => KeyReply::Removed { existed: self.existed },
                Kind::Value { .. } | Kind::Expired | Kind::Hollow { .. } => KeyReply::Written { version },
            };
            context.reply(env, Ok(reply));
            return Step::End;
        }
        let mut waiting = context.pending.union(context.parked);
        if waiting.is_empty()
            && let Some(own) = self.held_back
            && quorum.is_met(counted.with(own))
        {
            self.held_back = None;
            self.send(own, context, env);
            return Step::Wait;
        }
        if let Some(own) = self.held_back {
            waiting.insert(own);
        }
        let may_be_met = quorum.is_met(counted.union(waiting));
        if may_be_met && (!impatient || self.superseded.is_empty()) {
            return Step::Wait;
        }
        if self.met_ballot {
            self.touched |= !context.pending.is_empty();
            env.counts.writes_handed_over += 1;
            return Step::Propose;
        }
        let answered = counted.union(self.superseded);
        if !self.superseded.is_empty() && quorum.is_met(answered.union(waiting)) {
            if !quorum.is_met(answered) {
                return self.ask_held_back(answered, context, env);
            }
            if self.retries < env.config.retries_max {
                env.counts.writes_superseded += u64::from(self.retries == 0);
                self.retries += 1;
                self.touched |= !context.pending.is_empty();
                self.learned = true;
                self.version = None;
                return self.start(context, env);
            }
        }
        self.wait_for_room_or_fail(answered.union(waiting), context, env)
    }

    /// Goes on with a write for which the replicas that are `expected` are not enough. The replicas of a cache evict at
    /// their own pace, and for the writes of other coordinators too, so one can be full for a moment.
    fn wait_for_room_or_fail<O: Effects>(
        &mut self,
        expected: Set,
        context: &mut OperationContext,
        env: &mut Env<'_, O>,
    ) -> Step {
        if context.quorum.is_met(expected.union(self.full)) && self.park_full(context, env) {
            return Step::Wait;
        }
        if self.touched {
            if matches!(self.refusal, Some(ReplicaRefusal::OutOfMemory | ReplicaRefusal::DeadCells)) {
                *env.cramped_until = env.now.after(CRAMPED_FOR);
            }
            return self.unknown(context, env);
        }
        // While an answer is missing, a replica may have applied the write, so it cannot be reported as refused.
        if context.pending.is_empty() { self.refused(context, env) } else { Step::Wait }
    }

    /// Has the full replicas asked again when answers are next late, if they evict and there is time for that. Returns
    /// whether any will be.
    fn park_full<O>(&mut self, context: &mut OperationContext, env: &Env<'_, O>) -> bool {
        let waits =
            !self.full.is_empty() && env.may_wait_for_room(context.key().len() + context.value().len());
        if waits {
            context.parked = context.parked.union(std::mem::take(&mut self.full));
        }
        waits
    }

    /// Returns the first invariant that is violated.
    #[inline]
    fn first_violation(&self, context: &OperationContext, retries_max: u8) -> Option<&'static str> {
        let held_back = self.held_back.map_or(Set::default(), |own| Set::default().with(own));
        let Self { applied, superseded, overtaken, full, .. } = *self;
        let answered = applied.union(superseded).union(overtaken).union(full);
        let awaited = context.pending.union(context.parked);
        first_violation!([
            (Set::are_disjoint([applied, superseded, overtaken, full]), "each replica has given one answer"),
            (Set::are_disjoint([answered, awaited, held_back]), "a replica that answered is not asked again"),
            (answered.union(awaited).is_within(context.replicas.all()), "only replicas of the key are asked"),
            (self.learned || overtaken.is_empty(), "higher writes count only from the second round on"),
            (self.touched || applied.is_empty(), "a write that a replica applied may have an effect"),
            (
                !self.met_ballot || !superseded.is_empty(),
                "a ballot is known only from a replica that refused"
            ),
            (
                self.version.is_some_and(|version| !version.is_ballot()),
                "the version of a plain write is no ballot"
            ),
            (self.retries <= retries_max, "the number of retries is bounded"),
        ])
    }

    /// Waits until a majority has answered, so that the next version is above all earlier writes. The local replica may
    /// be needed for that.
    fn ask_held_back<O: Effects>(
        &mut self,
        answered: Set,
        context: &mut OperationContext,
        env: &mut Env<'_, O>,
    ) -> Step {
        if !context.quorum.is_met(answered.union(context.pending).union(context.parked))
            && let Some(own) = self.held_back.take()
        {
            self.send(own, context, env);
        }
        Step::Wait
    }

    /// Sends the write to recovering replicas, whose answers do not count. This happens only after another replica has
    /// applied it: a refused write must not exist anywhere.
    fn write_to_recovering<O: Effects>(&mut self, context: &mut OperationContext, env: &mut Env<'_, O>) {
        for place in std::mem::take(&mut self.recovering).iter() {
            self.send(place, context, env);
            context.pending.remove(place);
        }
    }

    #[inline]
    fn send<O: Effects>(&self, place: usize, context: &mut OperationContext, env: &mut Env<'_, O>) {
        let version = self.version.expect("a write begins by issuing a version");
        let kind = self.kind;
        context.send(place, env, |value| ReplicaTask::Write(Cell { version, content: kind.with(value) }));
    }

    fn unknown<O: Effects>(&self, context: &OperationContext, env: &mut Env<'_, O>) -> Step {
        context.reply(env, Err(Failure::Unknown(Doubt::WriteUnconfirmed)));
        Step::End
    }

    fn refused<O: Effects>(&self, context: &OperationContext, env: &mut Env<'_, O>) -> Step {
        let cause = match self.refusal {
            Some(ReplicaRefusal::OutOfMemory) => Cause::OutOfMemory,
            Some(ReplicaRefusal::DeadCells) => Cause::DeadCells,
            Some(ReplicaRefusal::Drift) => Cause::ClocksApart,
            Some(
                ReplicaRefusal::NotServing
                | ReplicaRefusal::Overdue
                | ReplicaRefusal::NotPromised
                | ReplicaRefusal::Promised
                | ReplicaRefusal::NeedsWhole
                | ReplicaRefusal::ClockBound
                | ReplicaRefusal::Epoch(_),
            )
            | None => Cause::TooFewServe,
        };
        context.refuse(env, cause)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use annulus_core::types::WriterId;

    #[test]
    fn each_write_invariant_is_checked() {
        let reported = |change: fn(&mut Write, &mut OperationContext)| {
            let mut write = Write::new(Kind::Tombstone);
            let mut context = OperationContext::of_three();
            write.version = Some(Version { stamp: Stamp(7), writer: WriterId(1) });
            write.applied = Set::default().with(0);
            write.touched = true;
            context.pending.insert(1);
            assert_eq!(write.first_violation(&context, 3), None);
            change(&mut write, &mut context);
            write.first_violation(&context, 3).unwrap_or("nothing")
        };
        let reported = [
            reported(|write, _| write.superseded.insert(0)),
            reported(|write, _| write.held_back = Some(1)),
            reported(|_, context| context.parked.insert(3)),
            reported(|write, _| write.overtaken.insert(2)),
            reported(|write, _| write.touched = false),
            reported(|write, _| write.met_ballot = true),
            reported(|write, _| write.version = None),
            reported(|write, _| write.retries = 4),
        ];
        assert_eq!(
            reported,
            [
                "each replica has given one answer",
                "a replica that answered is not asked again",
                "only replicas of the key are asked",
                "higher writes count only from the second round on",
                "a write that a replica applied may have an effect",
                "a ballot is known only from a replica that refused",
                "the version of a plain write is no ballot",
                "the number of retries is bounded",
            ]
        );
    }
}
