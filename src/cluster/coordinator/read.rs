//! Reads: one replica is asked for its cell and others for their versions, until the level is met.
//!
//! Invariant: a read returns the newest cell of all answers, after as many replicas as the level needs hold it. An
//! expired value is reported as absent only after as many replicas hold its expiry mark. A read changes no client's
//! data, so a failed read is always *refused*.

use crate::config::{BULKY_VALUE_BYTES_MIN, PROMISE_IS_FRESH_FOR};
use crate::coordinator::context::{NoAnswer, OperationContext, State, Step};
use crate::coordinator::effects::{Effects, KeyReply};
use crate::coordinator::env::Env;
use crate::coordinator::newest::Newest;
use crate::coordinator::replicas::Set;
use crate::coordinator::write_back::WriteBack;
use annulus_core::cells::lock::Lock;
use annulus_core::invariant::{assert_invariants, first_violation};
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{Level, Version, WallTime};
use annulus_protocol::message::failure::Cause;
use annulus_protocol::message::peer::{
    Cell, Content, Kind, Rank, ReplicaRefusal, ReplicaResult, ReplicaTask, Summary,
};

pub(super) struct Read {
    newest: Newest,
    answered: Set,
    /// Replicas that were asked in this round.
    asked: Set,
    /// Replicas that were asked for the value and have not answered.
    whole: Set,
    /// Replicas that have refused since all were last asked.
    refusing: Set,
    /// Rank of the cell whose value is in the buffer.
    held: Option<Rank>,
    /// Whether all replicas are asked, to repair those that are behind.
    repairs: bool,
    confirmed: Confirmed,
    /// Whether nobody needs its reply, so that a locked cell is repaired like any other.
    passes_locks: bool,
}

/// What this operation had confirmed by consensus before: wherever that is held, it counts.
#[derive(Clone, Copy, Default)]
pub(super) enum Confirmed {
    #[default]
    Nothing,
    /// The key has no value.
    Absence,
    Value(Version),
}

impl Read {
    pub(super) fn new(repairs: bool) -> Self {
        let [answered, asked, whole, refusing] = [Set::default(); 4];
        let newest = Newest::default();
        let held = None;
        let confirmed = Confirmed::Nothing;
        let passes_locks = false;
        Self { newest, answered, asked, whole, refusing, held, repairs, confirmed, passes_locks }
    }

    /// A read to which the replica at `place` has reported this cell already.
    pub(super) fn knowing(place: usize, cell: Option<Summary>) -> Self {
        let mut read = Self::new(false);
        read.asked.insert(place);
        read.record(place, cell);
        read
    }

    /// A read that only repairs.
    pub(super) fn for_repair() -> Self {
        Self { passes_locks: true, ..Self::new(false) }
    }

    /// A read after a confirmation.
    pub(super) fn after(confirmed: Confirmed) -> Self {
        Self { confirmed, ..Self::new(false) }
    }

    pub(super) fn start<O: Effects>(&mut self, context: &mut OperationContext, env: &mut Env<'_, O>) -> Step {
        context.new_round(env);
        let reachable = context.replicas.reachable(env.view);
        let own = context.replicas.place_of(env.view.own).filter(|&own| reachable.contains(own));
        let Some(first) = own.or_else(|| reachable.iter().next()) else { return self.refused(context, env) };
        self.ask(first, true, context, env);
        if self.repairs {
            let others = reachable.without(self.asked);
            context.find_spare(others, self.asked, env);
            for place in others.iter() {
                self.ask(place, false, context, env);
            }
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
        self.whole.remove(place);
        match *result {
            ReplicaResult::Cell(cell) => {
                let summary = cell.as_ref().map(Cell::summary);
                self.record(place, summary);
                let rank = summary.map(|summary| summary.rank);
                if let Some(Cell { content: Content::Value { value, .. }, .. }) = cell
                    && self.held < rank
                {
                    context.set_value(value, env);
                    self.held = rank;
                }
            }
            ReplicaResult::Summary(summary) => self.record(place, summary),
            ReplicaResult::Refused(refusal) => {
                self.refusing.insert(place);
                if matches!(refusal, ReplicaRefusal::Epoch(_)) {
                    context.parked.insert(place);
                }
            }
            // Other answers belong to requests that this operation does not send.
            _ => {}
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
            NoAnswer::Lost => self.judge(false, context, env),
            NoAnswer::Late => {
                self.refusing = Set::default();
                context.spare = Set::default();
                let others = context.replicas.reachable(env.view).without(self.answered);
                let coming = |place: &usize| context.is_in_transfer(*place, env);
                let coming = others.iter().filter(coming).fold(Set::default(), Set::with);
                // One transfer of the value is enough: a second one would only wait for the first.
                // Nor is a bulky one that is at hand fetched again, which would delay a busy link further.
                let whole = coming.is_empty() && context.value().len() < BULKY_VALUE_BYTES_MIN;
                for place in others.without(coming).iter() {
                    self.ask(place, whole, context, env);
                }
                self.judge(coming.is_empty(), context, env)
            }
            NoAnswer::Expired => self.refused(context, env),
        }
    }

    fn record(&mut self, place: usize, summary: Option<Summary>) {
        self.answered.insert(place);
        self.newest.add(place, summary);
    }

    fn ask<O: Effects>(
        &mut self,
        place: usize,
        whole: bool,
        context: &mut OperationContext,
        env: &mut Env<'_, O>,
    ) {
        self.asked.insert(place);
        if whole {
            self.whole.insert(place);
            context.spare.remove(place);
        }
        let task = match whole {
            true if self.passes_locks && self.has_collection() => ReplicaTask::ReadWhole,
            true => ReplicaTask::Read,
            false => ReplicaTask::ReadVersion,
        };
        context.send(place, env, |_| task);
    }

    /// Whether the newest cell so far is a collection. Only a repair fetches its bytes.
    fn has_collection(&self) -> bool {
        self.newest.cell.is_some_and(|newest| newest.kind.is_collection())
    }

    /// Decides whether there are enough answers, and what they mean.
    fn judge<O: Effects>(
        &mut self,
        impatient: bool,
        context: &mut OperationContext,
        env: &mut Env<'_, O>,
    ) -> Step {
        assert_invariants(self.first_violation(context));
        let quorum = context.quorum;
        let mut expected = self.answered.union(context.pending).union(context.parked);
        if !quorum.is_met(expected) {
            let replicas = context.replicas;
            let others = replicas.reachable(env.view).without(self.asked);
            for next in quorum.complete(expected, replicas.by_use(others, env.favourite)) {
                self.ask(next, self.whole.is_empty(), context, env);
                expected.insert(next);
            }
            if !quorum.is_met(expected) {
                return self.refused(context, env);
            }
        }
        let has_quorum = quorum.is_met(self.answered);
        seeded_bug!(ReadsOne => let has_quorum = has_quorum || !self.answered.is_empty());
        if !has_quorum {
            return Step::Wait;
        }
        let Some(newest) = self.newest.cell else { return self.finish(None, context, env) };
        self.judge_cell(newest, impatient, context, env)
    }

    /// Decides what to do about the newest cell of enough answers.
    #[inline]
    fn judge_cell<O: Effects>(
        &mut self,
        newest: Summary,
        impatient: bool,
        context: &mut OperationContext,
        env: &mut Env<'_, O>,
    ) -> Step {
        let quorum = context.quorum;
        let wall = env.clock.wall();
        // A round may be under way. A write-back would use up its promises, and its proposer shares it with reads.
        let version = newest.rank.version;
        let is_ballot = newest.rank.version.is_ballot();
        seeded_bug!(ReaderPassesPromise => let is_ballot = false);
        if is_ballot
            && !quorum.is_met(self.newest.holders)
            && wall < version.stamp.wall().after(PROMISE_IS_FRESH_FOR)
            && matches!(context.level(), Level::Quorum | Level::Linearizable)
            && !self.passes_locks
        {
            env.counts.reads_divergent += 1;
            return Step::Agree;
        }
        // At level `one` the value may have to be written back even if it has expired by this node's clock.
        let is_needed = newest.kind.is_live(wall)
            || context.level() == Level::One && matches!(newest.kind, Kind::Value { .. });
        let is_described = self.has_collection() && !self.passes_locks;
        if is_needed && !is_described && self.held != Some(newest.rank) {
            if self.newest.is_out_of_reach(context.replicas.reachable(env.view)) {
                context.forget_value();
                let Self { repairs, confirmed, passes_locks, .. } = *self;
                return Step::Become(State::Read(Self { confirmed, passes_locks, ..Self::new(repairs) }));
            }
            // A replica that was asked for its value may still send it; if it takes long, another holder is asked. One
            // that has just refused would refuse again, and is not asked for a while.
            let holders = self.newest.holders.without(self.refusing);
            // Replicas that have not returned their value may never do so: any other holder comes first.
            let silent = self.whole;
            if (silent.is_empty() || impatient)
                && let Some(holder) = holders.without(silent).iter().chain(holders.iter()).next()
            {
                self.ask(holder, true, context, env);
            }
            return Step::Wait;
        }
        // The proposer answers when the lock is gone.
        let waits = waits_for_lock(newest, context);
        seeded_bug!(ReadsPassLocks => let waits = false);
        if waits && !self.passes_locks {
            return Step::Agree;
        }
        let expired = newest.kind.is_unmarked(wall);
        seeded_bug!(MarkSkipped => if expired { return self.finish(Some(newest), context, env) });
        // At level `one` there is no consensus, and this node's clock alone decides about expiry.
        let agreement = context.level() == Level::Linearizable;
        if expired && agreement {
            return Step::Agree;
        }
        // This is needed even with a single replica, because readers' clocks differ. No replica has the mark yet, or it
        // would be the newest cell.
        if expired && context.level() != Level::One {
            let rank = Rank { expired: true, ..newest.rank };
            let mark = Summary { rank, kind: Kind::Expired };
            return Step::Become(State::WriteBack(WriteBack::new(mark, Set::default(), self.answered)));
        }
        let holders = self.newest.holders;
        let several = quorum.takes_several();
        let counting = context.replicas.counting(holders, newest.rank.version, env.view);
        let is_confirmed = || match self.confirmed {
            Confirmed::Nothing => false,
            Confirmed::Absence => !newest.kind.is_live(wall),
            Confirmed::Value(version) => version == newest.rank.version,
        };
        if several && counting != holders && !quorum.is_met(counting) && !is_confirmed() {
            return self.find_more(impatient, context, env);
        }
        if !quorum.is_met(holders) {
            seeded_bug!(WriteBackSkipped => return self.finish(Some(newest), context, env));
            env.counts.reads_divergent += 1;
            if agreement || is_described {
                return Step::Agree;
            }
            return Step::Become(State::WriteBack(WriteBack::new(newest, holders, self.answered)));
        }
        self.finish(Some(newest), context, env)
    }

    /// Returns the first invariant that is violated.
    #[inline]
    fn first_violation(&self, context: &OperationContext) -> Option<&'static str> {
        let Self { answered, asked, whole, refusing, .. } = *self;
        first_violation!([
            (asked.is_within(context.replicas.all()), "only replicas of the key are asked"),
            (
                context.pending.union(context.parked).is_within(asked),
                "only replicas that were asked are awaited"
            ),
            (answered.union(refusing).is_within(asked), "only replicas that were asked have answered"),
            (whole.is_within(asked), "only replicas that were asked for the value have sent it"),
            (
                Set::are_disjoint([context.pending, context.parked]),
                "a replica that will be asked again is not awaited"
            ),
            (self.held.is_none() || !answered.is_empty(), "a value is held only after an answer"),
            (
                self.newest.holders.is_within(answered),
                "only replicas that answered count as holders of the newest version"
            ),
        ])
    }

    /// Asks the remaining replicas, because the cells of those that answered may be streamed and do not count. If none
    /// is left, requests consensus.
    fn find_more<O: Effects>(
        &mut self,
        impatient: bool,
        context: &mut OperationContext,
        env: &mut Env<'_, O>,
    ) -> Step {
        for place in context.replicas.reachable(env.view).without(self.asked).iter() {
            self.ask(place, false, context, env);
        }
        let wait = !impatient && !context.pending.union(context.parked).is_empty();
        if wait { Step::Wait } else { Step::Agree }
    }

    /// Replies, and repairs the replicas that are behind.
    fn finish<O: Effects>(
        &mut self,
        newest: Option<Summary>,
        context: &mut OperationContext,
        env: &mut Env<'_, O>,
    ) -> Step {
        let behind = self.answered.without(self.newest.holders);
        let divergent = newest.is_some() && !behind.is_empty();
        env.counts.reads_divergent += u64::from(divergent);
        let wall = env.clock.wall();
        reply(newest.filter(|newest| newest.kind.is_live(wall)), context, env);
        let pending = context.pending;
        // The value of an expired cell may not have been read: then there is nothing to repair with.
        let at_hand =
            |newest: &Summary| !matches!(newest.kind, Kind::Value { .. }) || self.held == Some(newest.rank);
        let mut repair_later = BackgroundRepair { newest: newest.filter(at_hand), divergent };
        context.spare = context.replicas.all();
        for place in behind.iter() {
            repair_later.repair(place, None, context, env);
        }
        context.pending = pending;
        Step::Become(State::BackgroundRepair(repair_later))
    }

    fn refused<O: Effects>(&self, context: &OperationContext, env: &mut Env<'_, O>) -> Step {
        context.refuse(env, Cause::TooFewAnswered)
    }
}

/// Replies with the newest cell. Its value is in the buffer, and was live when replicas confirmed it, so this node's
/// clock is not consulted again.
pub(super) fn reply<O: Effects>(newest: Option<Summary>, context: &OperationContext, env: &mut Env<'_, O>) {
    let Some(newest @ Summary { rank: Rank { version, .. }, kind: Kind::Value { expires_at, .. } }) = newest
    else {
        return context.reply(env, Ok(KeyReply::Absent));
    };
    if newest.kind.is_collection() {
        return context.reply(env, Ok(KeyReply::Collection(newest)));
    }
    // A read at level `one` does not wait for a lock, and gets what is under it.
    let found = lock_of(newest, context).map_or(Some((context.value(), expires_at)), |lock| {
        lock.under.filter(|(_, expires_at)| expires_at.is_none_or(|at| at > env.clock.wall()))
    });
    let outcome =
        found.map_or(KeyReply::Absent, |(value, expires_at)| KeyReply::Value { version, expires_at, value });
    context.reply(env, Ok(outcome));
}

/// Whether a read waits for a lock on the newest cell. At level `one` it gets the string under the lock instead.
#[inline]
fn waits_for_lock(newest: Summary, context: &OperationContext) -> bool {
    match newest.kind {
        Kind::Value { expires_at, .. } if newest.kind.is_collection() => {
            expires_at.is_some_and(WallTime::marks_lock)
        }
        _ => context.level() != Level::One && lock_of(newest, context).is_some(),
    }
}

/// The lock in the newest cell, whose value is in the buffer.
#[inline]
fn lock_of(newest: Summary, context: &OperationContext) -> Option<Lock<'_>> {
    let Kind::Value { expires_at, .. } = newest.kind else { return None };
    Lock::of(context.value(), expires_at)
}

/// What remains of a read after the reply: repairing replicas that answer late.
pub(super) struct BackgroundRepair {
    newest: Option<Summary>,
    /// The read was already counted as divergent.
    divergent: bool,
}

impl BackgroundRepair {
    pub(super) fn answer<O: Effects>(
        &mut self,
        place: usize,
        result: &ReplicaResult<'_>,
        context: &mut OperationContext,
        env: &mut Env<'_, O>,
    ) -> Step {
        let pending = context.pending;
        match *result {
            ReplicaResult::Cell(cell) => self.repair(place, cell.as_ref().map(Cell::summary), context, env),
            ReplicaResult::Summary(summary) => self.repair(place, summary, context, env),
            _ => {}
        }
        context.pending = pending;
        if pending.is_empty() { Step::End } else { Step::Wait }
    }

    /// Sends the newest cell to a replica that has an older one, without waiting for the answer.
    fn repair<O: Effects>(
        &mut self,
        place: usize,
        seen: Option<Summary>,
        context: &mut OperationContext,
        env: &mut Env<'_, O>,
    ) {
        let Some(newest) = self.newest else { return };
        if seen.is_none_or(|seen| seen.rank < newest.rank) {
            env.counts.repairs += 1;
            env.counts.reads_divergent += u64::from(!std::mem::replace(&mut self.divergent, true));
            context.send(place, env, |value| ReplicaTask::Repair(newest.with(value)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_read_invariant_is_checked() {
        let reported = |change: fn(&mut Read, &mut OperationContext)| {
            let mut read = Read::new(false);
            let mut context = OperationContext::of_three();
            read.asked = Set::first(2);
            read.whole = Set::first(1);
            read.answered.insert(0);
            context.pending.insert(1);
            assert_eq!(read.first_violation(&context), None);
            change(&mut read, &mut context);
            read.first_violation(&context).unwrap_or("nothing")
        };
        let reported = [
            reported(|read, _| read.asked.insert(3)),
            reported(|_, context| context.pending.insert(2)),
            reported(|read, _| read.refusing.insert(2)),
            reported(|read, _| read.whole.insert(2)),
            reported(|_, context| context.parked.insert(1)),
            reported(|read, _| (read.answered, read.held) = (Set::default(), Some(Rank::default()))),
            reported(|read, _| read.newest.holders.insert(1)),
        ];
        assert_eq!(
            reported,
            [
                "only replicas of the key are asked",
                "only replicas that were asked are awaited",
                "only replicas that were asked have answered",
                "only replicas that were asked for the value have sent it",
                "a replica that will be asked again is not awaited",
                "a value is held only after an answer",
                "only replicas that answered count as holders of the newest version",
            ]
        );
    }
}
