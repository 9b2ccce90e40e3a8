//! What a request becomes that cannot end in its first try, and what it may use while it is polled.
//!
//! Invariant: the connection of a task runs nothing else. A task that returns [`Poll::Wait`] has arranged a wake-up,
//! and tolerates being polled without one. The defaults of [`Task`] suit a command that has no effect before its last
//! poll: it is charged to its connection, dropped when that closes, awaited by a switch-over, and traced.

use std::any::Any;
use std::sync::Arc;
use std::task::Waker;

use crate::connection::{BySession, Connection, ConnectionId, Presence};
use crate::connections::Connections;
use crate::net::output::Output;
use crate::scheduler::TaskId;
use crate::scheduler::commit::CommitState;
use crate::service::{LoopContext, Service};
use annulus_core::types::Timestamp;
use annulus_machine::sockets::Registry;
use annulus_protocol::message::trace::{Culprit, WaitReason};

/// Cost of sending a reply to a connection that has waited, in steps.
const STEPS_PER_REPLY: usize = 10_000;

/// The rest of a request, or other work of a worker that must wait.
pub trait Task<S: Service>: Any + Send {
    /// Goes on as far as it can within the worker's budget.
    fn poll(&mut self, context: &mut TaskContext<'_, S>) -> Poll;

    /// Bytes of memory that it holds.
    fn bytes(&self) -> usize {
        0
    }

    /// Lets nothing begin that has not begun, because the node closes the connection.
    fn cancel(&mut self, _worker: &S::Context) -> Cancellation {
        Cancellation::Dropped
    }

    /// Whether it is polled to its end although its connection is gone.
    fn outlives_connection(&self) -> bool {
        false
    }

    /// Whether it may still read or change keys, so that a change of the primary must wait for it.
    fn uses_store(&self) -> bool {
        true
    }

    /// Whether it is work for a helper, which a change of the primary gives up before it gives up other tasks.
    fn is_large(&self) -> bool {
        false
    }

    /// What becomes of it if its client wants no reply.
    fn when_silent(&self) -> WhenSilent {
        WhenSilent::Runs
    }

    /// The operation and the words of its request, if it has kept them.
    fn request(&self) -> Option<(u16, Vec<Vec<u8>>)> {
        None
    }
}

/// How a poll has ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Poll {
    Done,
    Wait(WaitReason),
}

/// What has become of a task that was cancelled.
pub enum Cancellation {
    /// It will do nothing more, and can be dropped.
    Dropped,
    /// It will have no effect, but a helper still holds its memory.
    Disarmed,
    /// A helper has begun its commit. It gets its reply if that succeeds.
    Committing(Arc<CommitState>),
    /// It has begun, and ends in its own way.
    Continues,
}

/// What becomes of a task whose client wants no reply.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum WhenSilent {
    /// It runs, and its reply is discarded.
    Runs,
    /// It is left out, because it does nothing but reply.
    Skipped,
    Replies,
}

/// A task that a request has asked for.
pub struct Spawn<S: Service> {
    pub(super) task: Box<dyn Task<S>>,
    pub is_silent: bool,
}

impl<S: Service> Spawn<S> {
    pub fn new(task: impl Task<S>) -> Box<Self> {
        Box::new(Self { task: Box::new(task), is_silent: false })
    }

    /// The same for a client that wants no reply, if it is still needed.
    pub fn silenced(mut self: Box<Self>) -> Option<Box<Self>> {
        let when_silent = self.task.when_silent();
        self.is_silent = when_silent == WhenSilent::Runs;
        (when_silent != WhenSilent::Skipped).then_some(self)
    }

    /// The task, if it has this type.
    pub fn task_mut<T: Task<S>>(&mut self) -> Option<&mut T> {
        (&mut *self.task as &mut dyn Any).downcast_mut()
    }

    pub fn into_task<T: Task<S>>(self) -> Option<Box<T>> {
        (self.task as Box<dyn Any>).downcast().ok()
    }
}

/// The parts of a worker that its tasks use, apart from its connections.
pub struct Host<'w, S: Service> {
    pub worker: &'w mut S::Context,
    pub layout: &'w mut S::Layout,
    pub registry: &'w Registry,
}

/// The state of one poll.
pub struct TaskContext<'w, S: Service> {
    pub worker: &'w mut S::Context,
    pub layout: &'w mut S::Layout,
    /// `None` if it is [polled between two requests](Connections::poll_woken), where it opens no socket.
    pub registry: Option<&'w Registry>,
    pub connections: &'w mut Connections<S>,
    pub id: TaskId,
    /// The request that causes the wait which this poll returns, if one does.
    pub culprit: Option<Arc<Culprit>>,
    pub(super) message: Option<Box<dyn Any + Send>>,
}

impl<S: Service> TaskContext<'_, S> {
    /// The connection that waits for this task, if there is one.
    pub fn client(&self) -> Option<ConnectionId> {
        self.connections.client_of(self.id)
    }

    pub fn connection(&self) -> Option<&Connection<S>> {
        self.connections.slab.client(self.client()?)
    }

    pub fn connection_mut(&mut self) -> Option<&mut Connection<S>> {
        let client = self.client()?;
        self.connections.slab.client_mut(client)
    }

    pub fn presence(&self) -> Presence {
        self.connection().map_or(Presence::Gone, Connection::presence)
    }

    /// Takes the message that was [sent](Connections::send_to_task) to this task, if it has this type.
    pub fn take_message<M: Any>(&mut self) -> Option<M> {
        self.message.take()?.downcast().ok().map(|message| *message)
    }

    /// A waker that any thread may call.
    pub fn waker(&mut self) -> Waker {
        self.connections.tasks.waker(self.id)
    }

    /// Waits until the next turn.
    pub fn yield_turn(&mut self, reason: WaitReason) -> Poll {
        self.connections.tasks.yield_turn(self.id);
        Poll::Wait(reason)
    }

    /// Waits until this time, or an earlier wake-up.
    pub fn sleep_until(&mut self, at: Timestamp, reason: WaitReason) -> Poll {
        self.connections.tasks.set_timer(self.id, Some(at));
        Poll::Wait(reason)
    }

    /// Waits for something that wakes the worker, but does not know the task. The worker turns at least at each round
    /// of housekeeping.
    pub fn wait_for_worker(&mut self, reason: WaitReason) -> Poll {
        self.connections.tasks.wake_with_next_turn(self.id);
        Poll::Wait(reason)
    }

    /// Has every event of its connection wake the task from now on, and also the closing of that.
    pub fn watch_connection(&mut self) {
        self.connections.watch_for_task(self.id);
    }

    /// Ends the task with the reply that `write` appends, unless the connection is gone.
    pub fn reply(&mut self, write: impl FnOnce(&mut S::Context, &mut S::Session, &mut Output)) -> Poll {
        // Each reply costs a write to a socket.
        self.worker.budget().charge(STEPS_PER_REPLY);
        self.connections.reply_for_task(self.worker, self.id, write);
        Poll::Done
    }
}
