//! Starts the tries of blocked clients in a cluster, and tells their worker where the waiters of a key are kept.
//!
//! Invariant: a try is a program like any other. Its result goes to the worker's blocked clients, and not to the
//! connection, because most results are no reply.

use crate::RingWorker;
use crate::clients::programs::Tried;
use crate::operation::reply_to::{Owner, Recipient, ReplyTo};
use annulus_command::{CommandError, Dialect};
use annulus_core::types::{KeyHash, NodeNumber};
use annulus_execute::worker_context::WorkerContext;
use annulus_program::Program;
use annulus_program::waiter::Waiter;
use annulus_protocol::message::failure::{Cause, Failure};
use annulus_reactor::connection::ConnectionId;

impl RingWorker {
    /// Starts a try of a waiter. Its result names the key that it has `looked_at`.
    ///
    /// # Errors
    /// The cluster cannot serve it now.
    pub fn begin_try(
        &mut self,
        worker: &WorkerContext,
        waiter: Waiter,
        looked_at: usize,
        program: Program,
    ) -> Result<(), CommandError> {
        let Self { operations, programs, .. } = self;
        if programs.last_number.is_none() || operations.view.ring.replicas() == 0 {
            return Err(Failure::Refused(Cause::NotOpen).into());
        }
        let client = ConnectionId { slot: looked_at, session: waiter.session };
        let owner = Owner { client, received: worker.now, begun: worker.now };
        let dialect = Dialect::Resp(program.setting.resp);
        let reply_to = ReplyTo { recipient: Recipient::Try, ..ReplyTo::new(owner, waiter.since, 0, dialect) };
        programs.begin(program, reply_to, operations, &worker.shared);
        Ok(())
    }

    /// Whether tries have ended, or changes that this worker proposes have woken a waiter.
    #[inline]
    pub(crate) fn concerns_waiters(&self) -> bool {
        !self.programs.tried.is_empty() || !self.operations.outbox.evaluation.notices.is_empty()
    }

    /// Takes the results of tries, and gives the context the wake-ups.
    pub fn take_tried(&mut self, worker: &mut WorkerContext) -> Vec<Tried> {
        worker.notices.append(&mut self.operations.outbox.evaluation.notices);
        std::mem::take(&mut self.programs.tried)
    }

    /// The node to which tries of a key go.
    pub fn proposer_of(&self, hash: KeyHash) -> Option<NodeNumber> {
        self.operations.coordinator.proposer_of(hash)
    }

    /// The replicas of a key that a try has reached.
    pub fn replicas_of(&self, hash: KeyHash) -> &[NodeNumber] {
        self.operations.view.ring.preference_list(hash.token())
    }
}
