//! A worker: what its event loop does in each turn.
//!
//! Invariant: a connection changes its worker only between requests. A request is read, parsed, hashed and executed on
//! this thread, in one turn unless it must wait, and the replies of a turn are sent with one write per connection.
//! Requests and bytes per turn are bounded.
//!
//! ```text
//! poll -> tasks -> read (parse, hash) -> execute (prefetch ahead, run in order) -> write -> other nodes
//!      -> messages -> woken clients -> commit -> accept -> tasks -> features (in the order that `features` states)
//!      -> commit, if those have replied
//! ```

mod balancing;
mod features;
mod field_sweep;
mod hooks;
mod housekeeping;
mod layout;
mod ring_replies;
mod ring_waits;
mod slices;

use std::io;
use std::mem;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::blocking::delivery::renew_waiters;
use crate::blocking::serving::serve_woken;
use crate::clients::accept;
use crate::clients::moving::take_arrivals;
use crate::clients::saving::release_saved;
use crate::clients::trace::end_traced_turn;
use crate::clients::unread::charge_unread_input;
use crate::clients::users::adopt_users;
use crate::login::task::finish_login;
use crate::queries::gathering::Collector;
use crate::queries::info;
use crate::requests::client_pause::poll_client_pause;
use crate::requests::intake::Intake;
use crate::requests::traced::serve_traced;
use crate::state::features::{Connections, Features, Host};
use crate::state::layout::Layout;
use crate::turn::balancing::Balancing;
use crate::turn::features::poll_features;
use crate::turn::housekeeping::Housekeeping;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::Timestamp;
use annulus_execute::worker_context::WorkerContext;
use annulus_machine::latency::polling::Polling;
use annulus_machine::sockets::{Event, Events, Poll, Registry};
use annulus_protocol::message::trace::Work;
use annulus_reactor::acceptor::{Accepted, Listener};
use annulus_reactor::config::MAILBOX_MESSAGES;
use annulus_reactor::event_loop::{EventLoop, Handler};
use annulus_shared::messages::ToWorker;

/// The state of a worker, apart from its connections.
pub struct Worker {
    index: usize,
    context: WorkerContext,
    layout: Layout,
    intake: Intake,
    housekeeping: Housekeeping,
    balancing: Balancing,
    has_begun_stop: bool,
}

impl Worker {
    pub fn new(index: usize, mut context: WorkerContext, layout: Layout) -> Self {
        context.publishing.worker = index;
        Self {
            index,
            layout,
            intake: Intake::new(&context.limits),
            housekeeping: Housekeeping::new(index, context.shared.mailboxes.len()),
            balancing: Balancing::default(),
            has_begun_stop: false,
            context,
        }
    }

    /// Runs until the node stops and all requests that were read are answered.
    ///
    /// # Errors
    /// An error of polling.
    pub fn run(self, poll: Poll, listeners: Vec<Listener>, polling: Polling) -> io::Result<()> {
        let index = self.index;
        let shared = Arc::downgrade(&self.context.shared);
        let signal = move || {
            if let Some(shared) = shared.upgrade() {
                // If the mailbox is full, the next housekeeping finds the wake-ups.
                let _ = shared.mailboxes[index].send(ToWorker::TasksWoken);
            }
        };
        let connections = Connections::new(index, Features::default(), signal);
        EventLoop::new(self, poll, listeners, connections, polling).run()
    }

    /// How long the worker may sleep if no event arrives.
    #[inline]
    fn idle_for(&self, connections: &Connections) -> Duration {
        if connections.service.gather_rounds.is_due() || !self.context.shared.mailboxes[self.index].is_empty()
        {
            return Duration::ZERO;
        }
        let due_at = self.housekeeping.next_at.min(self.balancing.due_at());
        let due_at = connections.service.open_group.until.map_or(due_at, |until| until.min(due_at));
        self.layout.idle_for(
            connections,
            self.context.now,
            connections.due_at().map_or(due_at, |at| at.min(due_at)),
        )
    }

    /// Reads and runs the requests of all connections with work.
    ///
    /// The instruction guard counts the instructions within this function, which it finds by its name.
    #[cfg_attr(debug_assertions, inline(never))]
    fn serve_active(&mut self, connections: &mut Connections) {
        let Self { context, layout, intake, .. } = self;
        let mut active = mem::take(&mut connections.active);
        for &slot in &active {
            if intake.is_full() {
                intake.execute(context, layout, connections);
            }
            intake.read(context, connections, slot);
        }
        intake.execute(context, layout, connections);
        active.clear();
        connections.active = active;
    }

    /// Has the changes committed that replies wait for, unless work that follows from them can join their group.
    #[inline]
    fn commit(&mut self, connections: &mut Connections, registry: &Registry) {
        let first = connections.service.unsaved.first_group();
        let goes_on = connections.due_at() == Some(Timestamp::default());
        if !connections.service.open_group.stays_open(&self.context, first, goes_on) {
            self.layout.ask_to_commit(&mut self.context, connections, registry);
        }
    }

    fn collector<'w>(&'w mut self, connections: &'w mut Connections) -> Collector<'w> {
        Collector { worker: &mut self.context, connections, layout: &mut self.layout }
    }

    /// Handles a bounded number of messages.
    #[inline]
    fn receive_messages(&mut self, connections: &mut Connections, registry: &Registry) {
        for _ in 0..MAILBOX_MESSAGES {
            let Some(message) = self.context.shared.mailboxes[self.index].receive() else { return };
            // Taking the results of helpers has a budget of its own, and may remind the worker again.
            let is_last = matches!(message, ToWorker::Offloaded);
            self.receive(connections, registry, message);
            if is_last {
                return;
            }
        }
    }

    fn receive(&mut self, connections: &mut Connections, registry: &Registry, message: ToWorker) {
        let Self { context, layout, .. } = self;
        match message {
            ToWorker::Serve(accepted) => {
                context.lap(Work::Other);
                accept::serve(context, connections, registry, accepted);
                context.lap(Work::Connections);
            }
            ToWorker::Arrived => take_arrivals(connections, context),
            ToWorker::Layout(message) => {
                layout.handle_message(context, connections, registry, message);
            }
            ToWorker::Collect(gather) => self.collector(connections).contribute(&gather),
            ToWorker::Adopt(cluster_view) => {
                layout.adopt(context, &cluster_view);
                self.intake.batch.limit(&context.limits);
                if cluster_view.closes_clients {
                    close_all(connections, context);
                }
            }
            ToWorker::ChangeOutcome { requester, outcome } => {
                connections.send_to_task(requester.task, (requester, outcome));
            }
            ToWorker::LoggedIn { login, requester, outcome } => {
                finish_login(connections, context, requester, (login, outcome));
            }
            ToWorker::Notices(batch) => {
                context.notices.add_batch(context.own_destination(), batch);
                connections.service.open_group.is_expected = true;
                context.publishing.set_due(true);
            }
            ToWorker::Offloaded => self.poll_offloaded(),
            ToWorker::TasksWoken => {
                connections.tasks.receive_wakes();
                // The group may be open for one of these tasks, which are polled at the end of this turn.
                let open_group = &mut connections.service.open_group;
                open_group.expects_own_work |= open_group.until.is_some();
            }
            ToWorker::Channels => context.publishing.set_due(true),
            ToWorker::Wake => {}
        }
    }

    /// Takes the results of the jobs that helpers have run for the layout, if one has ended.
    #[cold]
    fn poll_offloaded(&mut self) {
        if self.context.shared.helpers.take_due(self.index) {
            self.layout.take_from_helpers();
        }
    }

    fn run_housekeeping(&mut self, connections: &mut Connections) {
        self.poll_offloaded();
        let Self { context, layout, .. } = self;
        if !self.housekeeping.is_in_round() {
            context.shared.turns.record(self.index);
            context.renew_baseline();
            info::sample(context);
            self.balancing.measure(context, self.index);
        }
        let round = self.housekeeping.keep(context, connections, layout);
        for removal in self.housekeeping.fields.take_tasks() {
            connections.spawn_background(context, removal);
        }
        if round.is_pending() {
            return;
        }
        // The signal of a waker is lost if the mailbox is full.
        connections.tasks.receive_wakes();
        context.shared.store.settle_key_locks();
        renew_waiters(connections, context, layout);
        poll_client_pause(connections, context);
        layout.meet_deadlines(context, connections);
        if let Some((_, until)) = context.shared.clients.pause.at(context.now) {
            self.housekeeping.next_at = self.housekeeping.next_at.min(until);
        }
        context.shared.store.captures().end_dropped();
        // A wake-up for published messages is lost if the mailbox is full.
        context.publishing.set_due(true);
    }
}

impl Handler<Features> for Worker {
    #[inline]
    fn context(&mut self) -> &mut WorkerContext {
        &mut self.context
    }

    #[inline]
    fn host<'a>(&'a mut self, registry: &'a Registry) -> Host<'a> {
        Host { worker: &mut self.context, layout: &mut self.layout, registry }
    }

    fn start(&mut self, registry: &Registry) -> io::Result<()> {
        self.layout.start(&self.context, registry)
    }

    #[inline]
    fn before_sleep(&mut self, connections: &mut Connections, stays_awake: bool) -> Duration {
        let has_more = self.layout.flush_proxied(&mut self.context, connections);
        let mut timeout = if has_more || stays_awake { Duration::ZERO } else { self.idle_for(connections) };
        if connections.service.tracer.is_some() {
            timeout = end_traced_turn(connections, &self.context, timeout);
        }
        self.context.end_laps(timeout);
        timeout
    }

    /// Adopts what other threads have changed, and sends the replies whose changes are committed.
    #[inline]
    fn after_sleep(&mut self, connections: &mut Connections, registry: &Registry) {
        let Self { context, layout, .. } = self;
        context.begin_turn();
        annulus_store::LockMode::renew();
        context.begin_laps(connections.service.tracer.is_some());
        layout.steer_clock(context);
        adopt_users(connections, context);
        // A node that has lost its role must not send the replies that it holds.
        layout.follow_role(context, connections, registry);
        release_saved(connections, context);
    }

    /// The event belongs to another node, or to a connection that was closed meanwhile.
    #[inline]
    fn on_event(&mut self, connections: &mut Connections, registry: &Registry, event: &Event) {
        self.layout.handle_event(&mut self.context, connections, registry, event);
    }

    #[inline]
    fn after_events(&mut self, connections: &mut Connections) {
        self.layout.receive_proxied(&mut self.context, connections);
        charge_unread_input(connections, &mut self.context);
    }

    #[inline]
    fn serve(&mut self, connections: &mut Connections, registry: &Registry, events: &Events) {
        let Self { context, layout, intake, balancing, .. } = self;
        if balancing.has_step() && !self.has_begun_stop {
            balancing.advance(&mut Host { worker: context, layout, registry }, connections, intake);
        }
        if connections.service.tracer.is_some() {
            serve_traced(connections, context, layout, intake, events);
        }
        self.serve_active(connections);
    }

    #[inline]
    fn after_requests(&mut self, connections: &mut Connections, registry: &Registry) {
        self.layout.exchange(&mut self.context, connections, registry);
        self.receive_messages(connections, registry);
        if self.context.publishing.is_due() && self.context.has_all_keys && !self.context.notices.is_empty() {
            serve_woken(connections, &mut self.context, &mut self.layout);
        }
        self.balancing.count_turn(&self.context, connections);
        self.commit(connections, registry);
    }

    fn on_accept(&mut self, connections: &mut Connections, registry: &Registry, accepted: Accepted) {
        accept::place(&mut self.context, connections, registry, accepted);
    }

    #[inline]
    fn run_periodic(&mut self, connections: &mut Connections) {
        if self.context.now >= self.housekeeping.next_at {
            self.run_housekeeping(connections);
        }
        if connections.service.gather_rounds.has_work() {
            self.collector(connections).advance();
        }
    }

    #[inline]
    fn end_turn(&mut self, connections: &mut Connections, registry: &Registry) {
        if self.context.publishing.is_due() {
            self.context.lap(Work::Other);
            poll_features(connections, &mut self.host(registry));
            self.context.lap(Work::Delivery);
        }
        seeded_bug!(LateReplyAwaitsNextTurn => connections.service.open_group.has_late_reply = false);
        if connections.service.open_group.has_late_reply {
            self.commit(connections, registry);
        }
        connections.service.open_group.end_turn();
    }

    #[inline]
    fn is_stopping(&self) -> bool {
        self.context.shared.run.stopping.load(Ordering::Relaxed)
    }

    fn begin_stop(&mut self, connections: &mut Connections) {
        Layout::begin_stop(connections, self.context.now);
        self.balancing = Balancing::default();
        self.has_begun_stop = true;
    }

    fn has_stopped(&mut self, connections: &mut Connections, registry: &Registry, is_late: bool) -> bool {
        let Self { context, layout, .. } = self;
        if !layout.has_departed(connections, context.now, is_late) {
            return false;
        }
        connections.cancel_tasks(context, |_| true);
        if connections.cancelled_commits().next().is_some() {
            if is_late {
                // A script that a helper runs under the locks of its shards would go on committing.
                context.shared.programs.kill_scripts();
            }
            return false;
        }
        // Delayed messages to other nodes are sent before the worker ends.
        layout.exchange(context, connections, registry);
        // This reports the versions of the last turn, which the lowered clock bound must cover.
        layout.steer_clock(context);
        true
    }
}

/// Closes the connections of all clients. The outcomes of their requests are unknown to them.
fn close_all(connections: &mut Connections, context: &WorkerContext) {
    take_arrivals(connections, context);
    let slots: Vec<usize> = connections.slab.iter().map(|(slot, _)| slot).collect();
    tracing::warn!("closed {} client connections: this node was replaced", slots.len());
    for slot in slots {
        connections.close(context, slot);
    }
}
