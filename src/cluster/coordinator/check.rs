//! Checks that a key still has a version, with one request to each replica and without its proposer.
//!
//! Invariant: a check succeeds only if a majority has reported that version as its newest one after the check began, so
//! it is a linearizable read. It repairs nothing, and a refusal says nothing about the key.

use crate::coordinator::context::{Check, NoAnswer, OperationContext, Step};
use crate::coordinator::effects::{Effects, KeyReply};
use crate::coordinator::env::Env;
use crate::coordinator::replicas::Set;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::Version;
use annulus_protocol::message::failure::Cause;
use annulus_protocol::message::peer::{Kind, Rank, ReplicaResult, ReplicaTask};

impl Check {
    pub(super) fn new(version: Version) -> Self {
        Self { version, holders: Set::default(), is_denied: false }
    }

    pub(super) fn start<O: Effects>(&mut self, context: &mut OperationContext, env: &mut Env<'_, O>) -> Step {
        context.new_round(env);
        self.holders = Set::default();
        self.is_denied = false;
        for place in context.replicas.reachable(env.view).iter() {
            context.send(place, env, |_| ReplicaTask::ReadVersion);
        }
        self.judge(context, env)
    }

    pub(super) fn answer<O: Effects>(
        &mut self,
        place: usize,
        result: &ReplicaResult<'_>,
        context: &OperationContext,
        env: &mut Env<'_, O>,
    ) -> Step {
        if let ReplicaResult::Summary(Some(cell)) = *result
            && cell.rank == (Rank { version: self.version, expired: false })
            && (cell.kind == Kind::Tombstone || cell.kind.is_live(env.clock.wall()))
        {
            self.holders.insert(place);
        } else {
            self.is_denied = true;
        }
        self.judge(context, env)
    }

    pub(super) fn no_answer<O: Effects>(
        &self,
        cause: NoAnswer,
        context: &OperationContext,
        env: &mut Env<'_, O>,
    ) -> Step {
        match cause {
            NoAnswer::Lost => self.judge(context, env),
            NoAnswer::Late if !self.is_denied => Step::Wait,
            NoAnswer::Late | NoAnswer::Expired => context.refuse(env, Cause::TooFewAnswered),
        }
    }

    fn judge<O: Effects>(&self, context: &OperationContext, env: &mut Env<'_, O>) -> Step {
        let counting = context.replicas.counting(self.holders, self.version, env.view);
        let is_confirmed = context.quorum.is_met(counting);
        seeded_bug!(CheckedAtOneReplica => let is_confirmed = !counting.is_empty());
        if is_confirmed {
            context.reply(env, Ok(KeyReply::Same));
            Step::End
        } else if context.quorum.is_met(counting.union(context.pending)) {
            Step::Wait
        } else {
            context.refuse(env, Cause::TooFewAgreed)
        }
    }
}
