//! The event loop: sleeps until something happens, and then takes one turn.
//!
//! Invariant: the thread blocks only to wait for events. Clients can see the order of a turn's steps, so it is fixed.
//! The steps in brackets are those of the [`Handler`].
//!
//! ```text
//! [before_sleep] -> poll -> [after_sleep] -> events -> [after_events] -> tasks -> [serve] -> new tasks
//!      -> [after_requests] -> accept -> [run_periodic] -> woken tasks -> [end_turn]
//! ```

use std::io;
use std::time::Duration;

use mio::Token;

use crate::acceptor::{Accepted, Acceptor, Listener};
use crate::config::{EVENTS, STOP_TIMEOUT};
use crate::connection::FIRST_CONNECTION;
use crate::connections::Connections;
use crate::scheduler::Queue;
use crate::service::{LoopContext, Service, SessionState};
use crate::task::Host;
use annulus_core::types::Timestamp;
use annulus_machine::latency::polling::Polling;
use annulus_machine::sockets::{Event, Events, Poll, Registry};
use annulus_protocol::message::trace::{WaitReason, Work};

/// The token with which other threads wake a loop.
pub const WAKER: Token = Token(1);

/// The steps of a turn that an event loop leaves to its program, in their order.
pub trait Handler<S: Service> {
    fn context(&mut self) -> &mut S::Context;

    /// What tasks may use while they are polled.
    fn host<'a>(&'a mut self, registry: &'a Registry) -> Host<'a, S>;

    /// Is called once, before the first turn.
    ///
    /// # Errors
    /// An I/O error, which ends the loop.
    fn start(&mut self, registry: &Registry) -> io::Result<()>;

    /// Returns how long the loop may sleep: not at all if it `stays_awake`, and at most until [`Connections::due_at`].
    fn before_sleep(&mut self, connections: &mut Connections<S>, stays_awake: bool) -> Duration;

    /// Begins a turn, and sets [`LoopContext::now`].
    fn after_sleep(&mut self, connections: &mut Connections<S>, registry: &Registry);

    /// Handles an event whose token is not that of a listener or of an open connection.
    fn on_event(&mut self, connections: &mut Connections<S>, registry: &Registry, event: &Event);

    fn after_events(&mut self, connections: &mut Connections<S>);

    /// Reads and runs the requests of the [active](Connections::active) connections, and empties that list.
    fn serve(&mut self, connections: &mut Connections<S>, registry: &Registry, events: &Events);

    /// Exchanges messages with other threads and processes.
    fn after_requests(&mut self, connections: &mut Connections<S>, registry: &Registry);

    /// Serves a new client, passes it to another loop, or refuses it.
    fn on_accept(&mut self, connections: &mut Connections<S>, registry: &Registry, accepted: Accepted);

    /// Does the periodic work that is due.
    fn run_periodic(&mut self, connections: &mut Connections<S>);

    fn end_turn(&mut self, connections: &mut Connections<S>, registry: &Registry);

    /// Whether the loop should answer the requests that it has read, and end.
    fn is_stopping(&self) -> bool;

    /// Is called once, when the loop has stopped accepting.
    fn begin_stop(&mut self, connections: &mut Connections<S>);

    /// Whether the loop may end, when no connection is left. The time for stopping may be over already.
    fn has_stopped(&mut self, connections: &mut Connections<S>, registry: &Registry, is_late: bool) -> bool;
}

/// One event loop.
pub struct EventLoop<S: Service, H> {
    handler: H,
    poll: Poll,
    acceptor: Acceptor,
    connections: Connections<S>,
    polling: Polling,
    /// The deadline for clients when the loop stops.
    stop_at: Option<Timestamp>,
}

impl<S: Service, H: Handler<S>> EventLoop<S, H> {
    pub fn new(
        handler: H,
        poll: Poll,
        listeners: Vec<Listener>,
        connections: Connections<S>,
        polling: Polling,
    ) -> Self {
        let acceptor = Acceptor::new(listeners);
        Self { handler, poll, acceptor, connections, polling, stop_at: None }
    }

    /// Runs until the handler stops and all requests that were read are answered.
    ///
    /// # Errors
    /// An error of polling.
    pub fn run(mut self) -> io::Result<()> {
        let mut events = Events::with_capacity(EVENTS);
        self.acceptor.register(self.poll.registry())?;
        self.handler.start(self.poll.registry())?;
        loop {
            self.sleep(&mut events)?;
            self.begin_turn(&events);
            self.serve_clients(&events);
            self.end_turn();
            if self.handler.is_stopping() && self.has_stopped() {
                return Ok(());
            }
        }
    }

    /// Sleeps until an event arrives or work is due.
    #[inline]
    fn sleep(&mut self, events: &mut Events) -> io::Result<()> {
        let worker = self.handler.context();
        self.connections.update_poll(worker, self.poll.registry());
        let now = worker.now();
        let is_polling = self.polling.is_on(now);
        let timeout =
            self.handler.before_sleep(&mut self.connections, is_polling || self.acceptor.is_due(now));
        if is_polling && events.is_empty() {
            self.polling.give_way(now);
        }
        match self.poll.poll(events, Some(timeout)) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => Ok(()),
            result => result,
        }
    }

    /// Learns what has happened since the last turn.
    #[inline]
    fn begin_turn(&mut self, events: &Events) {
        self.connections.begin_turn();
        self.handler.after_sleep(&mut self.connections, self.poll.registry());
        if !events.is_empty() {
            self.polling.on_events(self.handler.context().now());
        }
        for event in events {
            self.handle_event(event);
        }
        self.handler.after_events(&mut self.connections);
    }

    #[inline]
    fn handle_event(&mut self, event: &Event) {
        let Some(slot) = event.token().0.checked_sub(FIRST_CONNECTION) else {
            return self.acceptor.on_event(event.token());
        };
        let Some(connection) = self.connections.slab.get_mut(slot) else {
            return self.handler.on_event(&mut self.connections, self.poll.registry(), event);
        };
        connection.readable |= event.is_readable();
        connection.read_closed |= event.is_read_closed();
        connection.broken |= event.is_write_closed() && connection.session.ends_at_hang_up();
        if !connection.queued {
            connection.queued = true;
            self.connections.active.push(slot);
        }
    }

    /// Polls the tasks that can go on, and then runs new requests.
    #[inline]
    fn serve_clients(&mut self, events: &Events) {
        if !self.connections.tasks.is_empty() {
            self.connections.task_budgets = Default::default();
            self.connections.tasks.expire_timers(self.handler.context().now());
            self.run_tasks(&[Queue::New, Queue::Woken, Queue::Yielded]);
        }
        self.handler.serve(&mut self.connections, self.poll.registry(), events);
        if self.connections.tasks.queued(Queue::New) > 0 {
            // What their first polls send to other processes then leaves in this turn.
            self.run_tasks(&[Queue::New]);
        }
        self.handler.after_requests(&mut self.connections, self.poll.registry());
    }

    /// Handles new connections and periodic work, and polls the tasks that this turn has woken.
    #[inline]
    fn end_turn(&mut self) {
        let worker = self.handler.context();
        self.connections.bound_buffers(worker);
        if self.acceptor.is_due(worker.now()) || !self.connections.handshakes.is_empty() {
            self.admit_clients();
        }
        self.handler.run_periodic(&mut self.connections);
        if !self.connections.tasks.is_empty() {
            self.connections.tasks.end_turn();
            self.run_tasks(&[Queue::New, Queue::Woken]);
        }
        self.handler.end_turn(&mut self.connections, self.poll.registry());
    }

    #[inline(never)]
    fn admit_clients(&mut self) {
        let Self { handler, poll, acceptor, connections, .. } = self;
        handler.context().end_lap(Work::Other);
        let now = handler.context().now();
        acceptor.accept(now, |accepted| handler.on_accept(connections, poll.registry(), accepted));
        if !connections.handshakes.is_empty() {
            connections.step_handshakes(handler.context());
        }
        handler.context().end_lap(Work::Connections);
    }

    #[inline(never)]
    fn run_tasks(&mut self, queues: &[Queue]) {
        let mut host = self.handler.host(self.poll.registry());
        for queue in queues {
            self.connections.run_tasks(&mut host, *queue);
        }
    }

    /// Stops accepting, and answers the requests that were read. Returns `true` when the loop may end.
    #[cold]
    fn has_stopped(&mut self) -> bool {
        let Self { handler, connections, .. } = self;
        if self.stop_at.is_none() {
            self.acceptor.stop(self.poll.registry());
            handler.begin_stop(connections);
        }
        let worker = handler.context();
        let now = worker.now();
        // The first call sets the deadline; later turns must not extend it.
        let is_late = now >= *self.stop_at.get_or_insert(now.after(STOP_TIMEOUT));
        let slots: Vec<_> = connections.slab.iter().map(|(slot, _)| slot).collect();
        for slot in slots {
            let connection = &mut connections.slab[slot];
            let is_answered =
                connection.waiting_bytes() == 0 && !connection.has_requests() && !connection.awaits_answer();
            let task = connection.session.task().and_then(|task| connections.tasks.get(task));
            let is_blocked = task.is_some_and(|task| task.reason() == WaitReason::Blocked);
            if is_late || connection.may_close(now) {
                connections.close(worker, slot);
            } else if connection.half_closed_since.is_none() {
                // Bytes that are still in the kernel were not read, and are not answered.
                connection.readable = false;
                if is_answered {
                    connections.half_close(worker, slot);
                } else if is_blocked && !connection.session.is_closing() {
                    connections.close_behind_replies(worker, slot);
                }
            }
        }
        connections.slab.is_empty() && handler.has_stopped(connections, self.poll.registry(), is_late)
    }
}
