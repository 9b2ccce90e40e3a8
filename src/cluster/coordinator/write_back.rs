//! Write-back: stores the newest cell on enough replicas before a read returns, so that no later read returns an older
//! one.
//!
//! Invariant: the client gets the value only after as many replicas as the level needs have held this very cell. If a
//! newer one is in its place, the value may never have reached a majority, and the read starts again. A write-back
//! stores only cells that some replica already holds, or an expiry mark.

use crate::coordinator::context::{NoAnswer, OperationContext, State, Step};
use crate::coordinator::effects::Effects;
use crate::coordinator::env::Env;
use crate::coordinator::read::{self, Read};
use crate::coordinator::replicas::Set;
use annulus_core::invariant::{assert_invariants, first_violation};
use annulus_core::seeded_bug::seeded_bug;
use annulus_protocol::message::failure::Cause;
use annulus_protocol::message::peer::{ReplicaRefusal, ReplicaResult, ReplicaTask, Summary};

pub(super) struct WriteBack {
    newest: Summary,
    holders: Set,
    /// Replicas that answered the read: these are written to first.
    answered: Set,
    asked: Set,
}

impl WriteBack {
    pub(super) fn new(newest: Summary, holders: Set, answered: Set) -> Self {
        Self { newest, holders, answered, asked: holders }
    }

    pub(super) fn start<O: Effects>(&mut self, context: &mut OperationContext, env: &mut Env<'_, O>) -> Step {
        context.new_round(env);
        for place in self.answered.without(self.holders).iter() {
            self.send(place, context, env);
        }
        self.judge(context, env)
    }

    pub(super) fn answer<O: Effects>(
        &mut self,
        place: usize,
        result: &ReplicaResult<'_>,
        context: &mut OperationContext,
        env: &mut Env<'_, O>,
    ) -> Step {
        seeded_bug!(NewerCountsAsRepaired => if let ReplicaResult::Superseded { .. } = result {
            self.holders.insert(place);
            return self.judge(context, env);
        });
        seeded_bug!(PromisedCountsAsRepaired => if let ReplicaResult::Refused(ReplicaRefusal::Promised) = result {
            self.holders.insert(place);
            return self.judge(context, env);
        });
        match *result {
            ReplicaResult::Applied { .. } => self.holders.insert(place),
            // A write needs only that no replica is behind it, and a busy key may never stand still.
            ReplicaResult::Superseded { .. } if context.owed.is_some() => self.holders.insert(place),
            // The cell that was read has been replaced. If it never reached a majority, it never will.
            ReplicaResult::Superseded { .. } if context.read_again(env) => {
                return Step::Become(State::Read(Read::new(false)));
            }
            ReplicaResult::Refused(refusal) if refusal.passes() => context.parked.insert(place),
            // A write at `all` needs this replica, which in a cache will soon have evicted enough.
            ReplicaResult::Refused(ReplicaRefusal::OutOfMemory)
                if context.owed.is_some()
                    && env.may_wait_for_room(context.key().len() + context.value().len()) =>
            {
                context.parked.insert(place);
            }
            // A promise is in the way, perhaps for a ballot that will replace this cell. Only another round can tell.
            ReplicaResult::Superseded { .. } | ReplicaResult::Refused(ReplicaRefusal::Promised) => {
                return Step::Agree;
            }
            // No other answer says that the replica holds the cell.
            _ => {}
        }
        self.judge(context, env)
    }

    pub(super) fn no_answer<O: Effects>(
        &mut self,
        cause: NoAnswer,
        context: &mut OperationContext,
        env: &mut Env<'_, O>,
    ) -> Step {
        match cause {
            NoAnswer::Lost => self.judge(context, env),
            NoAnswer::Late => {
                for place in context.replicas.reachable(env.view).without(self.holders).iter() {
                    self.send(place, context, env);
                }
                self.judge(context, env)
            }
            NoAnswer::Expired => self.refused(context, env),
        }
    }

    /// Returns the first invariant that is violated.
    fn first_violation(&self, context: &OperationContext) -> Option<&'static str> {
        let Self { holders, answered, asked, .. } = *self;
        let awaited = context.pending.union(context.parked);
        first_violation!([
            (asked.union(answered).is_within(context.replicas.all()), "only replicas of the key are asked"),
            (awaited.is_within(asked), "only replicas that were asked are awaited"),
            (holders.is_within(asked), "only replicas that were asked count as holders"),
            (Set::are_disjoint([holders, awaited]), "a replica that holds the cell is not awaited"),
            (
                Set::are_disjoint([context.pending, context.parked]),
                "a replica that will be asked again is not awaited"
            ),
        ])
    }

    fn judge<O: Effects>(&mut self, context: &mut OperationContext, env: &mut Env<'_, O>) -> Step {
        assert_invariants(self.first_violation(context));
        let quorum = context.quorum;
        if quorum.is_met(self.holders) {
            read::reply(Some(self.newest), context, env);
            return Step::End;
        }
        let mut expected = self.holders.union(context.pending).union(context.parked);
        if !quorum.is_met(expected) {
            let replicas = context.replicas;
            let others = replicas.reachable(env.view).without(self.asked);
            for next in quorum.complete(expected, replicas.by_use(others, env.favourite)) {
                self.send(next, context, env);
                expected.insert(next);
            }
            if !quorum.is_met(expected) {
                return self.refused(context, env);
            }
        }
        Step::Wait
    }

    fn send<O: Effects>(&mut self, place: usize, context: &mut OperationContext, env: &mut Env<'_, O>) {
        self.asked.insert(place);
        let newest = self.newest;
        context.send(place, env, |value| ReplicaTask::Repair(newest.with(value)));
    }

    fn refused<O: Effects>(&self, context: &OperationContext, env: &mut Env<'_, O>) -> Step {
        context.refuse(env, Cause::ReadUnconfirmed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use annulus_protocol::message::peer::{Kind, Rank};

    #[test]
    fn each_write_back_invariant_is_checked() {
        let reported = |change: fn(&mut WriteBack, &mut OperationContext)| {
            let newest = Summary { rank: Rank::default(), kind: Kind::Tombstone };
            let mut write_back = WriteBack::new(newest, Set::first(1), Set::first(2));
            let mut context = OperationContext::of_three();
            write_back.asked.insert(1);
            context.pending.insert(1);
            assert_eq!(write_back.first_violation(&context), None);
            change(&mut write_back, &mut context);
            write_back.first_violation(&context).unwrap_or("nothing")
        };
        let reported = [
            reported(|write_back, _| write_back.answered.insert(3)),
            reported(|_, context| context.pending.insert(2)),
            reported(|write_back, _| write_back.holders.insert(2)),
            reported(|write_back, _| write_back.holders.insert(1)),
            reported(|_, context| context.parked.insert(1)),
        ];
        assert_eq!(
            reported,
            [
                "only replicas of the key are asked",
                "only replicas that were asked are awaited",
                "only replicas that were asked count as holders",
                "a replica that holds the cell is not awaited",
                "a replica that will be asked again is not awaited",
            ]
        );
    }
}
