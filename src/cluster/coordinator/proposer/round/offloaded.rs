//! A large change: the proposer waits while a helper evaluates it.
//!
//! Invariant: the round in which a change is found large ends without effect. The result serves a later round, which
//! prepares anew, and uses it only if it finds the same cell. So the rules of consensus do not depend on how long the
//! evaluation takes. The other requests of the key stay in the queue, and cannot outdate the result.

use super::{Phase, Proposer};
use crate::config::EXTENSION_MAX;
use crate::coordinator::effects::{Effects, OffloadedEvaluation};
use crate::coordinator::env::Env;

impl Proposer {
    /// Waits for the result of the present change, whose evaluation has begun.
    #[cold]
    pub(super) fn await_evaluation<O: Effects>(&mut self, env: &mut Env<'_, O>) {
        self.phase = Phase::Evaluating;
        self.forget_promises();
        self.release_value(env);
        self.extend_by(EXTENSION_MAX, env);
    }

    /// Goes on with the result that was asked for in the round with this number, unless the change has ended.
    pub(in crate::coordinator::proposer) fn take_evaluated<O: Effects>(
        &mut self,
        round: u32,
        result: Box<OffloadedEvaluation>,
        env: &mut Env<'_, O>,
    ) {
        if self.phase != Phase::Evaluating || self.round.number != round {
            return;
        }
        // The replicas get no more time than for any other change.
        if let Some(front) = self.queue.front_mut() {
            front.deadline = front.deadline.min(env.now.after(env.config.timeout));
        }
        env.remaining_ms = self.remaining_ms(env.now);
        self.evaluated.offloaded = Some(result);
        self.prepare(env);
        self.resume(env);
    }
}
