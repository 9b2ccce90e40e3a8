//! A worker: an event loop that accepts connections, reads and runs requests, and writes replies.
//!
//! Invariant: a connection changes its worker only between requests. A request is read, parsed, hashed and executed on
//! this thread, in one turn unless it must wait, and the replies of a turn are sent with one write per connection.
//! Requests and bytes per turn are bounded, and the thread blocks only to wait for events.
//!
//! ```text
//! poll -> tasks -> read (parse, hash) -> execute (prefetch ahead, run in order) -> write -> other nodes
//!      -> messages -> accept -> tasks -> features (in the order that `features` states)
//! ```

pub(crate) mod accept;
pub(crate) mod admission;
mod audit_room;
mod balancing;
pub(crate) mod batch;
mod census;
mod census_rounds;
mod client_pause;
pub(crate) mod command_task;
pub(crate) mod connection;
pub(crate) mod connections;
pub(crate) mod dispatch;
pub(crate) mod execute;
mod features;
mod handshakes;
pub(crate) mod held_replies;
mod housekeeping;
pub(crate) mod intake;
pub(crate) mod killing;
mod moving;
pub(crate) mod queries;
pub(crate) mod saving;
mod series;
pub(crate) mod task;
pub(crate) mod tasks;
pub(crate) mod transactions;

use std::io;
use std::mem;
use std::sync::atomic::Ordering;
use std::time::Duration;

use mio::Token;

use crate::admin::info;
use crate::execute::engine::Engine;
use crate::layout::Layout;
use crate::machine::sockets::{Event, Events, Poll};
use crate::scheduler::Queue;
use crate::shared::messages::ToWorker;
use annulus_core::config::turn;
use annulus_core::message::trace::Work;
use annulus_core::types::Timestamp;

pub(crate) use accept::Listener;
use accept::{Acceptor, FIRST_CONNECTION, serve};
use balancing::Balancing;
use census::Collector;
use connections::Connections;
use housekeeping::Housekeeping;
use intake::Intake;
use task::Host;

const LISTENER: Token = Token(0);
const TLS_LISTENER: Token = Token(2);
const UNIX_LISTENER: Token = Token(3);
pub(crate) const WAKER: Token = Token(1);

/// The state of a worker.
pub(crate) struct Worker {
    index: usize,
    poll: Poll,
    engine: Engine,
    layout: Layout,
    /// For the plain port, then for the one with TLS and for the Unix socket, if the worker has them.
    acceptors: Vec<Acceptor>,
    connections: Connections,
    intake: Intake,
    housekeeping: Housekeeping,
    balancing: Balancing,
    /// Duration of busy polling after an event, and when it ends.
    spin: Duration,
    awake_until: Timestamp,
    /// The deadline for clients when the node stops.
    stop_at: Option<Timestamp>,
}

impl Worker {
    pub(crate) fn new(
        index: usize,
        poll: Poll,
        listeners: Vec<Listener>,
        mut engine: Engine,
        layout: Layout,
        spin: Duration,
    ) -> Self {
        engine.publishing.worker = index;
        Self {
            index,
            poll,
            layout,
            acceptors: listeners.into_iter().map(|listener| Acceptor::new(index, listener)).collect(),
            connections: Connections::new(index, &engine.shared),
            intake: Intake::new(&engine.limits),
            housekeeping: Housekeeping::new(index, engine.shared.mailboxes.len()),
            balancing: Balancing::default(),
            spin,
            awake_until: Timestamp::default(),
            stop_at: None,
            engine,
        }
    }

    /// Runs until the node stops and all requests that were read are answered.
    ///
    /// # Errors
    /// An error of polling.
    pub(crate) fn run(mut self) -> io::Result<()> {
        let mut events = Events::with_capacity(turn::EVENTS);
        for acceptor in &mut self.acceptors {
            acceptor.register(self.poll.registry())?;
        }
        self.layout.start(&self.engine, self.poll.registry())?;
        loop {
            self.wait(&mut events)?;
            self.begin_turn(&events);
            self.serve_clients(&events);
            self.end_turn();
            if self.engine.shared.run.stopping.load(Ordering::Relaxed) && self.has_stopped() {
                // Delayed messages to other nodes are sent before the worker ends.
                self.layout.exchange(&mut self.engine, &mut self.connections, self.poll.registry());
                // This reports the versions of the last turn, which the lowered clock bound must cover.
                self.layout.steer_clock(&mut self.engine);
                return Ok(());
            }
        }
    }

    /// Sleeps until an event arrives or work is due.
    fn wait(&mut self, events: &mut Events) -> io::Result<()> {
        if !self.connections.unwatched.is_empty() {
            self.connections.watch_arrivals(&self.engine, self.poll.registry());
        }
        if !self.connections.congested.is_empty() {
            accept::watch_congested(&self.engine, &mut self.connections, self.poll.registry());
        }
        let awake = self.layout.flush_passed(&mut self.engine, &mut self.connections)
            || self.engine.now < self.awake_until;
        let mut timeout = if awake { Duration::ZERO } else { self.idle_for() };
        if self.connections.tracer.is_some() {
            timeout = self.connections.end_traced_turn(&self.engine, timeout);
        }
        self.engine.end_laps(timeout);
        match self.poll.poll(events, Some(timeout)) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => Ok(()),
            result => result,
        }
    }

    /// Learns what has happened since the last turn, and sends the replies whose changes are committed.
    fn begin_turn(&mut self, events: &Events) {
        let Self { engine, layout, connections, .. } = self;
        engine.begin_turn();
        annulus_store::Patience::renew();
        engine.begin_laps(connections.tracer.is_some());
        if !events.is_empty() {
            self.awake_until = engine.now.after(self.spin);
        }
        layout.steer_clock(engine);
        connections.begin_turn();
        connections.adopt_users(engine);
        // A node that has lost its role must not send the replies that it holds.
        layout.follow_role(engine, connections, self.poll.registry());
        connections.release_saved(engine);
        for event in events {
            self.handle_event(event);
        }
        self.layout.receive_passed(&mut self.engine, &mut self.connections);
        self.connections.charge_unread_input(&mut self.engine);
    }

    /// Polls the tasks that can go on, and then runs new requests.
    fn serve_clients(&mut self, events: &Events) {
        if !self.connections.tasks.is_empty() {
            self.connections.task_budgets = Default::default();
            self.connections.tasks.expire_timers(self.engine.now);
            self.run_tasks(&[Queue::New, Queue::Woken, Queue::Yielded]);
        }
        if self.balancing.has_step() && self.stop_at.is_none() {
            let Self { engine, layout, connections, intake, poll, .. } = self;
            self.balancing.advance((engine, layout), (connections, intake), poll.registry());
        }
        if self.connections.tracer.is_some() {
            self.connections.serve_traced(&mut self.engine, &mut self.layout, &mut self.intake, events);
        }
        self.serve_active();
        if self.connections.tasks.queued(Queue::New) > 0 {
            // In a cluster, the first try of a blocking command then leaves in this turn.
            self.run_tasks(&[Queue::New]);
        }
        self.layout.exchange(&mut self.engine, &mut self.connections, self.poll.registry());
    }

    /// Attends to other threads, new connections, periodic work and the features.
    fn end_turn(&mut self) {
        self.receive_messages();
        let Self { engine, layout, connections, .. } = self;
        self.balancing.count_turn(engine, connections);
        layout.ask_to_commit(engine, connections, self.poll.registry());
        connections.bound_buffers(engine);
        if self.acceptors.iter().any(|acceptor| acceptor.accepting) || !connections.handshakes.is_empty() {
            engine.lap(Work::Other);
            for acceptor in &mut self.acceptors {
                acceptor.accept(engine, connections, self.poll.registry());
            }
            if !connections.handshakes.is_empty() {
                connections.step_handshakes(engine);
            }
            engine.lap(Work::Connections);
        }
        if engine.now >= self.housekeeping.next_at {
            self.run_housekeeping();
        }
        if self.connections.censuses.has_work() {
            self.collector().advance();
        }
        if !self.connections.tasks.is_empty() {
            self.connections.tasks.end_turn();
            self.run_tasks(&[Queue::New, Queue::Woken]);
        }
        if self.engine.publishing.is_due() {
            self.engine.lap(Work::Other);
            let (connections, mut host) = self.host();
            connections.attend_features(&mut host);
            self.engine.lap(Work::Delivery);
        }
    }

    /// How long the worker may sleep if no event arrives.
    #[inline]
    fn idle_for(&self) -> Duration {
        let mailbox = &self.engine.shared.mailboxes[self.index];
        let Connections { queued, handshakes, censuses, tasks, .. } = &self.connections;
        let unfinished = !queued.is_empty() || !handshakes.is_empty() || censuses.is_due();
        if unfinished || self.acceptors.iter().any(|acceptor| acceptor.accepting) || !mailbox.is_empty() {
            return Duration::ZERO;
        }
        let due_at = self.housekeeping.next_at.min(self.balancing.due_at());
        self.layout.idle_for(
            &self.connections,
            self.engine.now,
            tasks.due_at().map_or(due_at, |at| at.min(due_at)),
        )
    }

    /// Records an I/O event.
    #[inline]
    fn handle_event(&mut self, event: &Event) {
        match event.token() {
            LISTENER => self.acceptors[0].accepting = true,
            TLS_LISTENER => self.acceptors[1].accepting = true,
            UNIX_LISTENER => self.acceptors.last_mut().into_iter().for_each(|last| last.accepting = true),
            WAKER => {}
            Token(token) => {
                let slot = token - FIRST_CONNECTION;
                // The event belongs to another node, or to a connection that was closed meanwhile.
                let Some(connection) = self.connections.slab.get_mut(slot) else {
                    let Self { engine, layout, connections, poll, .. } = self;
                    return layout.handle_event(engine, connections, poll.registry(), event);
                };
                connection.readable |= event.is_readable();
                connection.read_closed |= event.is_read_closed();
                // A guesser that does not wait for the answer keeps neither a connection nor a place in the queue.
                connection.broken |= event.is_write_closed() && connection.awaits_login();
                if !connection.queued {
                    connection.queued = true;
                    self.connections.active.push(slot);
                }
            }
        }
    }

    /// Reads and runs the requests of all connections with work.
    ///
    /// The gate counts the instructions within this function, which it finds by its name.
    #[cfg_attr(debug_assertions, inline(never))]
    fn serve_active(&mut self) {
        let Self { engine, layout, connections, intake, .. } = self;
        let mut active = mem::take(&mut connections.active);
        for &slot in &active {
            if intake.is_full() {
                intake.execute(engine, layout, connections);
            }
            intake.read(engine, connections, slot);
        }
        intake.execute(engine, layout, connections);
        active.clear();
        connections.active = active;
    }

    fn host(&mut self) -> (&mut Connections, Host<'_>) {
        let Self { engine, layout, poll, connections, .. } = self;
        (connections, Host { engine, layout, registry: poll.registry() })
    }

    #[inline(never)]
    fn run_tasks(&mut self, queues: &[Queue]) {
        let (connections, mut host) = self.host();
        for queue in queues {
            connections.run_tasks(&mut host, *queue);
        }
    }

    fn collector(&mut self) -> Collector<'_> {
        let Self { engine, connections, layout, .. } = self;
        Collector { engine, connections, layout }
    }

    /// Handles a bounded number of messages.
    #[inline]
    fn receive_messages(&mut self) {
        for _ in 0..turn::MAILBOX_MESSAGES {
            let Some(message) = self.engine.shared.mailboxes[self.index].receive() else { return };
            // It has a budget of its own, and may remind the worker again.
            let is_last = matches!(message, ToWorker::Aside);
            self.receive(message);
            if is_last {
                return;
            }
        }
    }

    fn receive(&mut self, message: ToWorker) {
        let Self { engine, connections, layout, .. } = self;
        match message {
            ToWorker::Serve(socket, port, peer) => {
                serve(self.index, engine, connections, self.poll.registry(), socket, port, peer);
            }
            ToWorker::Arrived => connections.take_arrivals(engine),
            ToWorker::Layout(message) => {
                layout.handle_message(engine, connections, self.poll.registry(), message);
            }
            ToWorker::Collect(census) => self.collector().contribute(&census),
            ToWorker::Adopt(cluster_view) => {
                layout.adopt(engine, &cluster_view);
                self.intake.batch.limit(&engine.limits);
                if cluster_view.closes_clients {
                    connections.close_all(engine);
                }
            }
            ToWorker::ChangeOutcome { requester, outcome } => {
                connections.send_to_task(requester.task, (requester, outcome));
            }
            ToWorker::LoggedIn { login, requester, outcome } => {
                connections.finish_login(engine, requester, (login, outcome));
            }
            ToWorker::Notices(batch) => {
                engine.notices.add_batch(engine.own_destination(), batch);
                engine.publishing.set_due(true);
            }
            ToWorker::Aside => self.attend_aside(),
            ToWorker::Woken => connections.tasks.receive_wakes(),
            ToWorker::Channels => engine.publishing.set_due(true),
            // These only wake the loop, which checks its census, users, what is saved and `stopping` in every turn.
            ToWorker::Collected | ToWorker::Saved | ToWorker::Stop | ToWorker::UsersChanged => {}
        }
    }

    /// Takes the results of the jobs that helpers have run for the layout, if one has ended.
    #[cold]
    fn attend_aside(&mut self) {
        if self.engine.shared.helpers.take_due(self.index) {
            self.layout.take_from_helpers();
        }
    }

    fn run_housekeeping(&mut self) {
        self.attend_aside();
        let Self { engine, connections, layout, .. } = self;
        engine.shared.turns.note(self.index);
        info::sample(engine);
        self.balancing.measure(engine, self.index);
        self.housekeeping.keep(engine, connections, layout);
        for removal in self.housekeeping.fields.take_tasks() {
            connections.spawn_background(engine, removal);
        }
        // The signal of a waker is lost if the mailbox is full.
        connections.tasks.receive_wakes();
        engine.shared.store.settle_key_locks();
        connections.renew_waiters(engine, layout);
        self.acceptors.iter_mut().for_each(Acceptor::try_again);
        connections.attend_client_pause(engine);
        layout.meet_deadlines(engine, connections);
        if let Some((_, until)) = engine.shared.clients.pause.at(engine.now) {
            self.housekeeping.next_at = self.housekeeping.next_at.min(until);
        }
        engine.shared.store.end_dropped_captures();
        // A wake-up for published messages is lost if the mailbox is full.
        engine.publishing.set_due(true);
    }

    /// Stops accepting, and answers the requests that were read. Returns `true` when all are answered, or at the
    /// deadline.
    #[cold]
    fn has_stopped(&mut self) -> bool {
        let Self { engine, connections, .. } = self;
        if self.stop_at.is_none() {
            self.acceptors.iter_mut().for_each(|acceptor| acceptor.stop(self.poll.registry()));
            Layout::begin_stop(connections, engine.now);
            self.balancing = Balancing::default();
        }
        // The first call sets the deadline; later turns must not extend it.
        let late = engine.now >= *self.stop_at.get_or_insert(engine.now.after(turn::STOP_TIMEOUT));
        let slots: Vec<_> = connections.slab.iter().map(|(slot, _)| slot).collect();
        for slot in slots {
            let connection = &mut connections.slab[slot];
            let answered =
                connection.waiting_bytes() == 0 && !connection.has_requests() && !connection.awaits_answer();
            if late || connection.may_close(engine.now) {
                connections.close(engine, slot);
            } else if connection.half_closed_since.is_none() {
                // Bytes that are still in the kernel were not read, and are not answered.
                connection.readable = false;
                if answered {
                    connections.half_close(engine, slot);
                } else if connection.session.readiness.is_blocked() && !connection.session.closing {
                    connections.close_behind_replies(engine, slot);
                }
            }
        }
        if !connections.slab.is_empty() || !self.layout.has_departed(connections, engine.now, late) {
            return false;
        }
        connections.cancel_tasks(engine, |_| true);
        let has_ended = connections.cancelled_commits().next().is_none();
        if late && !has_ended {
            // A script that a helper runs under the locks of its shards would go on committing.
            engine.shared.programs.kill_scripts();
        }
        has_ended
    }
}
