//! Polls the [tasks](super::task) of a worker, charges them, cancels them, and times their waits.
//!
//! Invariant: a connection is in a task exactly while that task names it as its client. The memory of a task is
//! charged to its connection, and without one to the worker. Each queue of the scheduler gets a budget of its own in
//! each turn, so long commands delay neither woken clients nor new requests.

use std::any::Any;
use std::mem;
use std::sync::Arc;

use crate::connection::{BySession, ConnectionId};
use crate::connections::Connections;
use crate::net::output::Output;
use crate::scheduler::commit::CommitState;
use crate::scheduler::{Queue, TaskId};
use crate::service::{LoopContext, Service, SessionState};
use crate::task::{Cancellation, Host, Poll, Spawn, Task, TaskContext};
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::Timestamp;
use annulus_machine::sockets::Registry;
use annulus_protocol::config::TURN_STEPS;
use annulus_protocol::message::trace::{Culprit, WaitReason};
use annulus_value::budget::Budget;

/// The steps of one poll of a task, apart from its work.
const STEPS_PER_POLL: usize = 1_000;

/// The present wait of a task.
struct Waiting {
    reason: WaitReason,
    since: Timestamp,
    culprit: Option<Arc<Culprit>>,
}

/// A task, and what its worker knows of it.
pub struct Running<S: Service> {
    /// `None` while it is polled, and when it was dropped before its end.
    task: Option<Box<dyn Task<S>>>,
    /// The id of the session that has sent its request; `None` for work of the node itself.
    session: Option<u64>,
    /// The connection that waits for it.
    client: Option<ConnectionId>,
    is_silent: bool,
    watches_connection: bool,
    is_cancelled: bool,
    /// The commit that was under way when it was cancelled.
    commit: Option<Arc<CommitState>>,
    /// The bytes that are charged to the worker, because it has no connection.
    orphaned_bytes: usize,
    waiting: Waiting,
    message: Option<Box<dyn Any + Send>>,
}

impl<S: Service> Running<S> {
    fn new(spawn: Spawn<S>, client: Option<ConnectionId>, reason: WaitReason, now: Timestamp) -> Self {
        Self {
            task: Some(spawn.task),
            session: client.map(|client| client.session),
            client,
            is_silent: spawn.is_silent,
            watches_connection: false,
            is_cancelled: false,
            commit: None,
            orphaned_bytes: 0,
            waiting: Waiting { reason, since: now, culprit: None },
            message: None,
        }
    }

    pub const fn client(&self) -> Option<ConnectionId> {
        self.client
    }

    /// Whether a client has sent it.
    pub const fn is_request(&self) -> bool {
        self.session.is_some()
    }

    pub(crate) const fn is_silent(&self) -> bool {
        self.is_silent
    }

    pub const fn reason(&self) -> WaitReason {
        self.waiting.reason
    }

    pub fn uses_store(&self) -> bool {
        self.task.as_ref().is_some_and(|task| task.uses_store())
    }

    pub fn is_large(&self) -> bool {
        self.task.as_ref().is_some_and(|task| task.is_large())
    }

    /// Records the wait so far, and begins another.
    fn end_wait(&mut self, worker: &mut S::Context, reason: WaitReason, culprit: Option<Arc<Culprit>>) {
        let ended = mem::replace(&mut self.waiting, Waiting { reason, since: worker.now(), culprit });
        if let Some(session) = self.session.filter(|_| ended.since < worker.now()) {
            worker.record_wait(session, ended.reason, ended.since..worker.now(), ended.culprit.as_deref());
        }
    }
}

impl<S: Service> Connections<S> {
    /// Has a connection wait for the task that its request has become.
    pub fn spawn_task(&mut self, worker: &S::Context, slot: usize, spawn: Spawn<S>) -> TaskId {
        let connection = &mut self.slab[slot];
        connection.working_bytes = spawn.task.bytes();
        let id =
            self.tasks.spawn(Running::new(spawn, Some(connection.id(slot)), WaitReason::Turn, worker.now()));
        assert!(!connection.session.waits(), "a connection that waits runs nothing");
        connection.session.wait_for(id, WaitReason::Turn);
        id
    }

    /// Has the next request of a connection wait in its input. The task is first polled when it is woken.
    pub fn delay_request(
        &mut self,
        worker: &S::Context,
        slot: usize,
        task: impl Task<S>,
        reason: WaitReason,
        culprit: Option<Arc<Culprit>>,
    ) -> TaskId {
        let connection = &mut self.slab[slot];
        let mut running = Running::new(*Spawn::new(task), Some(connection.id(slot)), reason, worker.now());
        running.waiting.culprit = culprit;
        let id = self.tasks.insert(running);
        assert!(!connection.session.waits(), "a connection that waits runs nothing");
        connection.session.wait_for(id, reason);
        id
    }

    /// Adds a task for which no client waits.
    pub fn spawn_background(&mut self, worker: &S::Context, task: impl Task<S>) {
        self.tasks.spawn(Running::new(*Spawn::new(task), None, WaitReason::Turn, worker.now()));
    }

    /// The task with this id, if it has this type and is not being polled.
    pub fn task<T: Task<S>>(&self, id: TaskId) -> Option<&T> {
        (self.tasks.get(id)?.task.as_deref()? as &dyn Any).downcast_ref()
    }

    pub fn task_mut<T: Task<S>>(&mut self, id: TaskId) -> Option<&mut T> {
        (self.tasks.get_mut(id)?.task.as_deref_mut()? as &mut dyn Any).downcast_mut()
    }

    pub(super) fn client_of(&self, id: TaskId) -> Option<ConnectionId> {
        self.tasks.get(id)?.client
    }

    pub(super) fn watch_for_task(&mut self, id: TaskId) {
        if let Some(running) = self.tasks.get_mut(id) {
            running.watches_connection = true;
        }
    }

    /// Wakes a task with the one message that it waits for, unless it has ended.
    pub fn send_to_task(&mut self, id: TaskId, message: impl Any + Send) {
        if let Some(running) = self.tasks.get_mut(id) {
            running.message = Some(Box::new(message));
            self.tasks.wake(id);
        }
    }

    /// Wakes the task of a connection, if it watches that.
    pub fn on_connection_event(&mut self, slot: usize) {
        if let Some(id) = self.slab[slot].session.task()
            && self.tasks.get(id).is_some_and(|running| running.watches_connection)
        {
            self.tasks.wake(id);
        }
    }

    /// Polls the tasks of a queue, within a budget. New ones are all polled, because others may rely on what their
    /// first poll registers; they do no long work when the budget is spent.
    #[inline]
    pub(super) fn run_tasks(&mut self, host: &mut Host<'_, S>, queue: Queue) {
        if self.tasks.queued(queue) > 0 {
            self.run_queue(host, queue);
        }
    }

    #[inline(never)]
    fn run_queue(&mut self, host: &mut Host<'_, S>, queue: Queue) {
        let budget = self.lend_budget(host.worker, queue);
        S::before_tasks(self, host.worker);
        for _ in 0..self.tasks.queued(queue) {
            if host.worker.budget().is_spent() && !matches!(queue, Queue::New) {
                break;
            }
            let Some(id) = self.tasks.pop(queue) else { break };
            host.worker.budget().charge(STEPS_PER_POLL);
            self.poll_task(host, id);
        }
        self.end_polls(host.worker, queue, budget);
    }

    /// Polls a task that opens no socket at once in place of waking it, and returns `true`. If woken tasks have spent
    /// their budget of this turn, it only wakes the task. The caller does what [`Service::before_tasks`] would.
    pub fn poll_woken(&mut self, worker: &mut S::Context, layout: &mut S::Layout, id: TaskId) -> bool {
        let budget = self.lend_budget(worker, Queue::Woken);
        let has_budget = !worker.budget().is_spent();
        if has_budget {
            worker.budget().charge(STEPS_PER_POLL);
            self.poll_with(worker, layout, None, id);
        } else {
            self.tasks.wake(id);
        }
        self.end_polls(worker, Queue::Woken, budget);
        has_budget
    }

    /// Gives the worker what a queue has left of this turn, and returns the worker's own budget.
    fn lend_budget(&mut self, worker: &mut S::Context, queue: Queue) -> Budget {
        let left = self.task_budgets[queue as usize].take().unwrap_or(Budget::new(TURN_STEPS));
        mem::replace(worker.budget(), left)
    }

    /// Ends the polls of a queue, and gives the worker its own budget back.
    fn end_polls(&mut self, worker: &mut S::Context, queue: Queue, budget: Budget) {
        let left = mem::replace(worker.budget(), budget);
        self.task_budgets[queue as usize] = (!self.tasks.is_empty()).then_some(left);
        S::after_tasks(worker);
    }

    /// Polls a task at once, unless it has ended. The service does that where the order of a turn's steps matters.
    pub fn poll_task(&mut self, host: &mut Host<'_, S>, id: TaskId) {
        self.poll_with(host.worker, host.layout, Some(host.registry), id);
    }

    fn poll_with(
        &mut self,
        worker: &mut S::Context,
        layout: &mut S::Layout,
        registry: Option<&Registry>,
        id: TaskId,
    ) {
        let Some(running) = self.tasks.get_mut(id) else { return };
        let Some(mut task) = running.task.take() else { return self.end_task(worker, id) };
        let message = running.message.take();
        let was_cancelled = running.is_cancelled;
        let client = running.client;
        let begun = worker.clock().glance();
        let mut context =
            TaskContext::<S> { worker, layout, registry, connections: self, id, culprit: None, message };
        let poll = task.poll(&mut context);
        let culprit = context.culprit;
        S::after_poll(self, worker, client, &*task, begun);
        let Poll::Wait(reason) = poll else { return self.end_task(worker, id) };
        let running = self.tasks.get_mut(id).expect("only its poll ends a task");
        running.task = Some(task);
        let is_other_culprit = running.waiting.culprit.as_ref().zip(culprit.as_ref());
        if reason != running.waiting.reason
            || is_other_culprit.is_some_and(|(old, new)| !Arc::ptr_eq(old, new))
        {
            running.end_wait(worker, reason, culprit);
        } else if culprit.is_some() {
            running.waiting.culprit = culprit;
        }
        // Its own poll may have closed its connection.
        if running.is_cancelled && !was_cancelled {
            self.cancel_task(worker, id);
        }
        self.charge_task(id);
    }

    /// Charges the memory of a task that waits, and drops one that is of no use without its connection.
    fn charge_task(&mut self, id: TaskId) {
        let Some(running) = self.tasks.get_mut(id) else { return };
        let Some(task) = &running.task else { return };
        let bytes = task.bytes();
        if let Some(client) = running.client {
            let connection = self.slab.client_mut(client).expect("a closed connection has left its task");
            connection.session.wait_for(id, running.waiting.reason);
            if mem::replace(&mut connection.working_bytes, bytes) != bytes {
                self.charge(client.slot);
            }
        } else if running.is_request() && !task.outlives_connection() {
            self.drop_task(id);
        } else {
            self.buffered_bytes =
                self.buffered_bytes + bytes - mem::replace(&mut running.orphaned_bytes, bytes);
        }
    }

    /// Frees a task before its end. Its next poll only records its wait.
    fn drop_task(&mut self, id: TaskId) {
        if let Some(running) = self.tasks.get_mut(id) {
            running.task = None;
            self.buffered_bytes -= mem::take(&mut running.orphaned_bytes);
            self.tasks.wake(id);
        }
    }

    /// Forgets a task. If it has not replied, its connection goes on with its next request, or is closed.
    fn end_task(&mut self, worker: &mut S::Context, id: TaskId) {
        let client = self.release_connection(worker.now(), id);
        let Some(mut running) = self.tasks.remove(id) else { return };
        running.end_wait(worker, WaitReason::Turn, None);
        self.buffered_bytes -= running.orphaned_bytes;
        if let Some(client) = client {
            if running.is_cancelled {
                self.slab[client.slot].session.begin_closing();
            }
            self.queue(client.slot);
        }
    }

    /// Has the connection of a task wait for that no longer, and returns it.
    fn release_connection(&mut self, now: Timestamp, id: TaskId) -> Option<ConnectionId> {
        let client = self.tasks.get_mut(id)?.client.take()?;
        let connection = self.slab.client_mut(client).expect("a closed connection has left its task");
        assert_eq!(connection.session.task(), Some(id), "the client of a task waits for it");
        connection.session.resume();
        connection.working_bytes = 0;
        // A client that has waited was not idle.
        connection.active_at = now;
        Some(client)
    }

    pub(super) fn reply_for_task(
        &mut self,
        worker: &mut S::Context,
        id: TaskId,
        write: impl FnOnce(&mut S::Context, &mut S::Session, &mut Output),
    ) {
        let Some(client) = self.release_connection(worker.now(), id) else { return };
        let is_silent = self.tasks.get(id).is_some_and(Running::is_silent);
        let mut output = self.take_output(client.slot);
        let connection = &mut self.slab[client.slot];
        worker.set_peer(connection.peer);
        if is_silent {
            write(worker, &mut connection.session, &mut Output::default());
        } else {
            write(worker, &mut connection.session, &mut output);
        }
        S::after_late_reply(self, worker, client.slot);
        self.send(worker, client.slot, output);
        self.settle(worker, client.slot);
    }

    /// Takes a task away before its end, so that it can go on elsewhere. Its connection is ready again.
    pub fn take_task(&mut self, now: Timestamp, id: TaskId) -> Option<Spawn<S>> {
        self.release_connection(now, id);
        let running = self.tasks.get_mut(id)?;
        let spawn = Spawn { task: running.task.take()?, is_silent: running.is_silent };
        self.drop_task(id);
        Some(spawn)
    }

    /// Separates a connection from its task, if it has one. The task gives no reply, and goes on only if it must.
    pub fn leave_task(&mut self, now: Timestamp, slot: usize) {
        let Some(id) = self.slab[slot].session.task() else { return };
        self.on_connection_event(slot);
        self.release_connection(now, id);
        self.charge(slot);
        self.charge_task(id);
    }

    /// Lets a task begin nothing more. Returns `false` if a helper has begun its commit.
    pub fn cancel_task(&mut self, worker: &S::Context, id: TaskId) -> bool {
        seeded_bug!(ClosedClientKeepsTask => return true);
        let Some(running) = self.tasks.get_mut(id) else { return true };
        running.is_cancelled = true;
        let Some(task) = &mut running.task else { return true };
        let client = running.client;
        match task.cancel(worker) {
            Cancellation::Committing(commit) => {
                running.commit = Some(commit);
                return false;
            }
            Cancellation::Continues if running.watches_connection => self.tasks.wake(id),
            Cancellation::Continues => {}
            cancellation @ (Cancellation::Dropped | Cancellation::Disarmed) => {
                if matches!(cancellation, Cancellation::Dropped) {
                    self.drop_task(id);
                }
                if let Some(client) = client {
                    self.leave_task(worker.now(), client.slot);
                    self.slab[client.slot].session.begin_closing();
                    self.queue(client.slot);
                }
            }
        }
        true
    }

    /// Cancels all tasks that `chosen` accepts.
    pub fn cancel_tasks(&mut self, worker: &S::Context, chosen: impl Fn(&Running<S>) -> bool) {
        let ids: Vec<TaskId> = self.tasks.iter().filter(|(_, it)| chosen(it)).map(|(id, _)| id).collect();
        for id in ids {
            self.cancel_task(worker, id);
        }
    }

    /// Has a connection closed behind its replies, and cancels its task.
    pub fn close_behind_replies(&mut self, worker: &S::Context, slot: usize) {
        self.slab[slot].session.begin_closing();
        if let Some(id) = self.slab[slot].session.task() {
            self.cancel_task(worker, id);
        }
        self.queue(slot);
    }

    /// The commits that helpers were making when their tasks were cancelled, and that are still under way.
    pub fn cancelled_commits(&self) -> impl Iterator<Item = &Arc<CommitState>> {
        self.tasks.iter().filter_map(|(_, running)| running.commit.as_ref()).filter(|it| it.is_under_way())
    }
}
