//! Asks the local replica and one other whether they hold a given cell, so that a read can be evaluated locally.
//!
//! Invariant: the reply is positive only if the two are a majority and both hold that cell. Each is asked once, so the
//! other replica answers the comparisons of one worker in the order in which they began. Whatever else happens, the
//! comparison is refused and nothing is repaired: the caller then asks the proposer.

use crate::cluster::coordinator::context::{Comparison, OperationContext, Step};
use crate::cluster::coordinator::effects::{Effects, KeyReply};
use crate::cluster::coordinator::env::Env;
use crate::cluster::coordinator::replicas::Set;
use crate::message::failure::Cause;
use crate::message::peer::{ReplicaResult, ReplicaTask};
use crate::seeded_bug::seeded_bug;

impl Comparison {
    pub(super) fn start<O: Effects>(&self, context: &mut OperationContext, env: &mut Env<'_, O>) -> Step {
        let counts = |pair: &Set| {
            self.rank.is_none_or(|rank| context.replicas.counting(*pair, rank.version, env.view) == *pair)
        };
        let Some(pair) = context.replicas.pair(self.with, env.view).filter(counts) else {
            return Self::fail(context, env);
        };
        context.new_round(env);
        pair.iter().for_each(|place| context.send(place, env, |_| ReplicaTask::ReadVersion));
        Step::Wait
    }

    pub(super) fn answer<O: Effects>(
        &self,
        result: &ReplicaResult<'_>,
        context: &OperationContext,
        env: &mut Env<'_, O>,
    ) -> Step {
        let agrees =
            matches!(*result, ReplicaResult::Summary(cell) if cell.map(|cell| cell.rank) == self.rank);
        seeded_bug!(OtherCellCompared => let agrees = true);
        if !agrees {
            return Self::fail(context, env);
        }
        if !context.pending.is_empty() {
            return Step::Wait;
        }
        context.reply(env, Ok(KeyReply::Same));
        Step::End
    }

    pub(super) fn fail<O: Effects>(context: &OperationContext, env: &mut Env<'_, O>) -> Step {
        context.refuse(env, Cause::TooFewAgreed)
    }
}
