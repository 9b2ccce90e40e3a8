//! The task of a blocking command: its tries, and its reply.
//!
//! Invariant: a command is counted once, when it ends. The rules of its user are checked before each try. A wake-up
//! leads to a try only after the worker has looked at the client's socket again, so a client that has closed its
//! connection before a push takes nothing.
//!
//! ```text
//! command ─► try ─┬─► reply
//!             ▲   └─► found nothing: the waiter stays at the key ─► timeout, CLIENT UNBLOCK or a closed connection
//!             └─────── wake-up, after a change of the key or a renewal ◄─┘
//! ```

use std::mem;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::blocking::delivery::leave;
use crate::blocking::execute::make_try;
use crate::clients::connection::record_refusal;
use crate::local::command_task::poll_attempt;
use crate::local::tries::FurtherTries;
use crate::state::features::{Connections, Features, TaskContext};
use annulus_command::config::STEPS_OF_PERMISSION;
use annulus_command::spec::entry;
use annulus_command::users::error::{Forbidden, UserError};
use annulus_command::users::forbidden_of_command;
use annulus_command::{CommandError, Dialect};
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{Level, Timestamp};
use annulus_execute::replies::{fail, log_if_slow};
use annulus_execute::worker_context::WorkerContext;
use annulus_link::mux_link::Transport;
use annulus_program::Outcome;
use annulus_program::wait::{Next, Wait};
use annulus_protocol::message::trace::WaitReason;
use annulus_protocol::metrics::{ErrorKind, Timing};
use annulus_reactor::connection::{BySession, Presence};
use annulus_reactor::task::{Cancellation, Poll, Task};
use annulus_shared::session::Session;
use annulus_shared::statistics::slow_log::excerpt;
use annulus_shared::users::registry::refused;
use annulus_value::budget::Budget;

/// How often a blocked client that was passed over looks whether its mux link has a lease again.
const LEASE_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// How a command ends: with its reply, with the nil of a timeout, or with an error.
type Reply = Result<Option<Vec<u8>>, CommandError>;

/// A blocking command whose connection waits.
pub(crate) struct BlockedCommand {
    pub(crate) wait: Box<Wait>,
    /// The try that could not end at once, on a node with all keys.
    tries: Option<Box<FurtherTries>>,
    /// Whether its worker knows it by the id of its session, and whether it counts among the blocked clients.
    is_registered: bool,
    pub(super) is_counted: bool,
    /// Whether it has left the queues of its keys, until its mux link has a lease. It keeps its rank.
    pub(super) is_passed_over: bool,
    /// When its last try began, and how long that took. The time between tries is no latency.
    tried_at: Timestamp,
    tried_ns: u64,
}

impl BlockedCommand {
    pub(super) fn new(wait: Wait, now: Timestamp) -> Self {
        Self {
            wait: Box::new(wait),
            tries: None,
            is_registered: false,
            is_counted: false,
            is_passed_over: false,
            tried_at: now,
            tried_ns: 0,
        }
    }

    /// Handles the result of the try that is under way.
    pub(super) fn record(
        &mut self,
        worker: &WorkerContext,
        looked_at: usize,
        result: Result<Outcome, CommandError>,
    ) {
        self.tried_ns = worker.time.now().nanos_since(self.tried_at);
        self.wait.record(looked_at, result, worker.now);
    }

    /// Takes it out of the counts of its node.
    pub(super) fn unregister(&mut self, worker: &WorkerContext) {
        let waiters = &worker.shared.waiters;
        if mem::take(&mut self.is_registered) {
            waiters.waited_keys.fetch_sub(self.wait.key_count(), Ordering::Relaxed);
            waiters.blocked_clients.fetch_sub(mem::take(&mut self.is_counted).into(), Ordering::Relaxed);
        }
    }

    fn has_left(&self, context: &TaskContext<'_>) -> bool {
        match context.presence() {
            Presence::Waits => false,
            // As in Valkey, a client that has closed its sending side gets what is there when its command arrives.
            Presence::Finished => self.wait.is_blocked(),
            Presence::Gone => true,
        }
    }

    /// Goes on with the try that could not end at once, and returns the poll of the task if that must wait.
    fn poll_attempt(&mut self, context: &mut TaskContext<'_>) -> Option<Poll> {
        let mut tries = self.tries.take()?;
        if self.has_left(context) {
            tries.cancel(context.worker);
        }
        match poll_attempt(context, &mut tries, || self.request()) {
            Ok(Some((result, _))) => self.record(context.worker, 0, result),
            Ok(None) => self.wait.take_back_try(),
            Err(waits) => {
                self.tries = Some(tries);
                return Some(waits);
            }
        }
        None
    }

    /// Makes the try that is due, or in a ring starts it. Returns the poll of the task if it does not.
    fn make_try(&mut self, context: &mut TaskContext<'_>) -> Option<Poll> {
        let client = context.client().expect("a client that has left makes no try");
        let connection = context.connections.slab.client(client).expect("it waits for this task");
        let session = &connection.session;
        if self.wait.is_blocked() && context.connections.service.proxy.holds_tries() {
            // Commands that have begun must end, and the worker wakes all its blocked clients when it serves again.
            context.worker.shared.waiters.release_locks(&self.wait);
            return Some(self.sleep(context, None));
        }
        if self.wait.is_blocked() && lacks_lease(context.worker, &connection.stream) {
            self.pass_over(context);
            return Some(self.sleep(context, Some(context.worker.now.after(LEASE_CHECK_INTERVAL))));
        }
        if let Err(error) = context.worker.check_level(level_of(session, &self.wait)) {
            return Some(self.end(context, Some(Err(error))));
        }
        if let Some(forbidden) = forbidden(session, &self.wait) {
            record_refusal(connection, context.worker, session.user_name(), refused(&forbidden));
            return Some(self.end(context, Some(Err(UserError::Forbidden(forbidden).into()))));
        }
        if context.worker.has_all_keys && context.worker.budget.is_spent() && !self.wait.is_blocked() {
            return Some(context.yield_turn(WaitReason::Turn));
        }
        self.is_passed_over = false;
        self.tried_at = context.worker.time.now();
        let (looked_at, result) =
            make_try(context.layout, context.worker, session, &mut self.wait, &mut self.tries)?;
        self.record(context.worker, looked_at, result);
        None
    }

    /// Leaves the queues of its keys, which releases its key locks. Its next try enters all of them again.
    fn pass_over(&mut self, context: &mut TaskContext<'_>) {
        if !mem::replace(&mut self.is_passed_over, true) {
            for waited in self.wait.registered() {
                leave(context.worker, context.layout, &waited.key, self.wait.waiter);
            }
            self.wait.try_all_keys();
        }
    }

    /// Waits for a wake-up, or until this time. It counts among the blocked clients once it has found nothing.
    fn sleep(&mut self, context: &mut TaskContext<'_>, until: Option<Timestamp>) -> Poll {
        context.connections.tasks.set_timer(context.id, until);
        if !self.wait.is_blocked() {
            return Poll::Wait(WaitReason::Replicas);
        }
        if context.client().is_some() && !mem::replace(&mut self.is_counted, true) {
            context.worker.shared.waiters.blocked_clients.fetch_add(1, Ordering::Relaxed);
        }
        Poll::Wait(WaitReason::Blocked)
    }

    /// Ends the command with a reply, or else closes its connection.
    fn end(&mut self, context: &mut TaskContext<'_>, reply: Option<Reply>) -> Poll {
        self.unregister(context.worker);
        context.connections.service.blocked.remove(&self.wait);
        let wait = &self.wait;
        let operation = self.wait.id.0;
        let level = (!context.worker.has_all_keys).then_some(Level::Linearizable);
        let timing = Timing { queue_ns: 0, local_ns: 0, replicas_ns: self.tried_ns, disk_ns: 0, flush_ns: 0 };
        context.worker.recorder.record_many(operation, level, &timing, 1);
        if let Some(Ok(Some(error))) = &reply
            && error.starts_with(b"-")
        {
            context.worker.recorder.error_reply(ErrorKind::State, Some(operation), error);
        }
        context.reply(|worker, session, output| {
            session.closing |= reply.is_none();
            session.awaits_all = matches!(reply, Some(Ok(Some(_)))) && level_of(session, wait) == Level::All;
            log_if_slow(worker, session, operation, self.tried_ns / 1000, || excerpt(&wait.arguments()));
            if let Some(reply) = reply.as_ref().filter(|_| level.is_some() && entry(wait.id).writes()) {
                session.last_write =
                    session.last_write.after(level, reply.as_ref().map(drop).map_err(CommandError::kind));
            }
            match reply {
                Some(Ok(reply)) => output.give(reply.unwrap_or_else(|| Outcome::aborted(session.resp).reply)),
                Some(Err(error)) => fail(worker, output, Dialect::Resp(session.resp), operation, &error),
                None => {}
            }
        })
    }
}

impl Task<Features> for BlockedCommand {
    fn poll(&mut self, context: &mut TaskContext<'_>) -> Poll {
        // The worker then sends the notices of this poll.
        context.worker.publishing.set_due(true);
        if !mem::replace(&mut self.is_registered, true) {
            context.worker.shared.waiters.waited_keys.fetch_add(self.wait.key_count(), Ordering::Relaxed);
            context.connections.service.blocked.tasks.insert(self.wait.waiter.session, context.id);
            context.watch_connection();
        }
        loop {
            if let Some(waits) = self.poll_attempt(context) {
                return waits;
            }
            let has_left = self.has_left(context);
            let poll = match self.wait.next(context.worker.now, has_left) {
                Next::Try if context.client().is_some() => self.make_try(context),
                Next::Sleep(until) => Some(self.sleep(context, until)),
                Next::Reply(reply) => Some(self.end(context, Some(reply))),
                Next::Close | Next::Try => Some(self.end(context, None)),
            };
            if let Some(poll) = poll {
                return poll;
            }
        }
    }

    fn bytes(&self) -> usize {
        self.wait.allocated_bytes() + self.tries.as_ref().map_or(0, |tries| tries.allocated_bytes())
    }

    fn cancel(&mut self, worker: &WorkerContext) -> Cancellation {
        match self.tries.as_mut().map(|tries| tries.cancel(worker)) {
            Some(committing @ Cancellation::Committing(_)) => committing,
            // It must leave the queues of its keys.
            _ => Cancellation::Continues,
        }
    }

    fn outlives_connection(&self) -> bool {
        true
    }

    fn uses_store(&self) -> bool {
        !self.wait.is_at_rest()
    }

    fn is_large(&self) -> bool {
        self.tries.as_ref().is_some_and(|tries| tries.is_large())
    }

    fn request(&self) -> Option<(u16, Vec<Vec<u8>>)> {
        Some((self.wait.id.0, excerpt(&self.wait.arguments())))
    }
}

/// The blocking command of the session with this id.
pub(super) fn blocked_command(connections: &mut Connections, session: u64) -> Option<&mut BlockedCommand> {
    connections.task_mut(*connections.service.blocked.tasks.get(&session)?)
}

fn level_of(session: &Session, wait: &Wait) -> Level {
    wait.level.unwrap_or(session.context.level)
}

/// Whether the follower of a proxied client may have given it up, so that an element for it would be lost.
fn lacks_lease(worker: &WorkerContext, transport: &Transport) -> bool {
    seeded_bug!(WaiterServedWithoutLease => return false);
    matches!(transport, Transport::MuxStream(mux_stream) if !mux_stream.has_lease(worker.time.now()))
}

/// What the user of a session may no longer do of its blocking command.
fn forbidden(session: &Session, wait: &Wait) -> Option<Forbidden> {
    let level = level_of(session, wait);
    let budget = &mut Budget::new(STEPS_OF_PERMISSION);
    forbidden_of_command(
        session.restricted_user()?,
        wait.id,
        &wait.arguments(),
        session.database(),
        level,
        budget,
    )
}
