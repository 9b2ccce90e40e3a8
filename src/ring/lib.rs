//! A worker's part in a ring: its coordinator, its links to other nodes, their links to it, and the local replica.
//!
//! Invariant: every worker has its own link to every node and coordinates the requests of its own clients. Only a
//! proposal may go to another worker: the one that proposes for the key. [`Coordinator`] and [`Replica`] implement the
//! consistency levels.
//!
//! ```text
//! client ─► requests ─► Operations (Coordinator, outbox) ─┬─► links ─► inbound links (other node) ─► Replica ─► store
//!    ▲                      ▲                             └─► local ──────────────────────────────► Replica ─► store
//!    └── pending replies ◄──┴── answers ◄─────────────────────────────────────────────────┘
//! ```

#![expect(missing_docs, reason = "no user sees this crate, and its fields and accessors name themselves")]

mod clients;
pub mod config;
mod coordinating;
mod departure;
mod links;
mod operation;
mod serving;
pub mod upkeep;

use std::io;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use mio::Token;

use crate::serving::inbound_link::{Host, ReplicaRequests};
use crate::serving::inbound_links::{InboundLinks, InboundMessages};
use annulus_cluster::background::OtherWork;
use annulus_cluster::coordinator::{Coordinator, Effects, Share};
use annulus_cluster::expiry::ExpiryGrace;
use annulus_cluster::forwarding::Forwarded;
use annulus_cluster::replica::{Replica, ReplicaRole};
use annulus_cluster::view::RoutingView;
use annulus_core::config::DRIFT_MAX_DEFAULT;
use annulus_core::hybrid_clock::HybridClock;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{Epoch, Level, NodeNumber, Stamp, Timestamp, WallTime, WriterId};
use annulus_execute::worker_context::WorkerContext;
use annulus_link::config::TICK_INTERVAL;
use annulus_link::{INBOUND, LINKS, LinkEvent, PEER_LISTENER};
use annulus_machine::clock::Clock;
use annulus_machine::sockets::{Event, Registry, TcpListener};
use annulus_protocol::config::{CoordinatorConfig, TURN_STEPS};
use annulus_protocol::message::trace::ConnectionStep;
use annulus_protocol::metrics::Recorder;
use annulus_protocol::node::Limits;
use annulus_protocol::ring::Ring;
use annulus_reactor::connection::{ConnectionId, Presence};
use annulus_shared::Shared;
use annulus_shared::cluster::ClusterHandle;
use annulus_shared::cluster::published_view::PublishedView;
use annulus_store::Store;
use annulus_value::budget::Budget;

pub use crate::operation::pending_replies::{PartReply, PendingReplies};
pub use crate::operation::reply_to::{Finished, KeptReply, Owner, Recipient, ReplyTo};
pub use clients::batching::Outlook;
pub use clients::native::begin as begin_native;
pub use clients::programs::Tried;
pub use clients::requests::{Client, Dispatch};

use clients::programs::Programs;
use clients::requests::Dispatcher;
use clients::scans::ClusterScans;
use coordinating::evaluation::Returned;
use coordinating::operations::Operations;
use coordinating::outbox::Outbox;
use coordinating::replies::Replies;
use links::outbound::{LinkEvents, Links, Listeners};
use links::relay::Relay;
use serving::requests::LocalReplica;
use upkeep::anti_entropy::{RoundContext, Rounds, floor_at};
use upkeep::recovery::Recoveries;
use upkeep::unresolved::resolve_overdue;

/// Pause before the state of an unreachable source is looked at again.
const RETRY_PAUSE: Duration = Duration::from_millis(1);

/// How often the programs of a worker go on in one turn.
const PROGRAM_PASSES_PER_TURN: usize = 2;

/// The state of one worker in a ring.
pub struct RingWorker {
    cluster: Arc<ClusterHandle>,
    /// Index of the worker.
    index: u32,
    operations: Operations,
    /// Scans of all keys.
    scans: ClusterScans,
    programs: Programs,
    replica: Replica,
    grace: ExpiryGrace,
    /// The wall time of the last turn, and the steps of the cluster's time that it includes.
    wall: WallTime,
    clock_stepped_ms: i64,
    links: Links,
    inbound_links: InboundLinks,
    departure: departure::Departure,
    /// Messages of inbound links for the coordinator.
    received: InboundMessages,
    relay: Relay,
    recoveries: Recoveries,
    rounds: Rounds,
    next_tick_at: Timestamp,
    /// The start of the last turn, and of the one before.
    turns_at: [Timestamp; 2],
    /// For the budget for background work; the worker takes it after each turn.
    pub other_work: OtherWork,
    pub default_level: Level,
}

impl RingWorker {
    /// The state of the worker `index`, before the topology is known.
    pub fn new(
        config: &CoordinatorConfig,
        cluster: Arc<ClusterHandle>,
        listener: TcpListener,
        index: u32,
        limits: &Limits,
        seed: u64,
    ) -> Self {
        let own = cluster.own.node;
        let unowned = Arc::new(Ring::new(&[], NonZeroUsize::MIN, 0));
        let view = RoutingView::new(Epoch(0), unowned, own, []);
        let clock = HybridClock::new(WriterId::default());
        let promised_ballots_max = config.promised_ballots_max / cluster.workers().max(1) as usize;
        let config = &CoordinatorConfig { promised_ballots_max, ..config.clone() };
        let mut coordinator = Coordinator::new(Arc::new(view.clone()), clock, config.clone(), seed);
        coordinator.set_share(Share { worker: index, workers: cluster.workers() });
        let outbox = Outbox::new(own, limits.value_bytes_max);
        Self {
            departure: departure::Departure::new(Arc::clone(&cluster)),
            cluster,
            index,
            operations: Operations::new(
                index as usize,
                coordinator,
                outbox,
                view,
                config.connection_operations_max,
                links::outbound::frame_limits(limits),
            ),
            scans: ClusterScans::default(),
            programs: Programs::default(),
            replica: Replica {
                epoch: Epoch(0),
                role: ReplicaRole::Absent,
                drift_max: DRIFT_MAX_DEFAULT,
                clock_bound: WallTime(0),
                suspended_ms: 0,
            },
            grace: ExpiryGrace::default(),
            wall: WallTime(0),
            clock_stepped_ms: 0,
            links: Links::default(),
            inbound_links: InboundLinks::new(listener),
            received: InboundMessages::default(),
            relay: Relay::default(),
            recoveries: Recoveries::default(),
            rounds: Rounds::new(index),
            next_tick_at: Timestamp::default(),
            turns_at: [Timestamp::default(); 2],
            other_work: OtherWork::default(),
            default_level: Level::default(),
        }
    }

    /// Attaches it to the node of its worker, and starts to listen for other nodes.
    pub fn start(&mut self, worker: &WorkerContext, registry: &Registry) -> io::Result<()> {
        let shared = Arc::clone(&worker.shared);
        self.operations.outbox.evaluation.attach(shared, worker.time, self.index as usize);
        self.inbound_links.register(registry)
    }

    /// Goes on with the large programs that helpers have evaluated.
    pub fn take_from_helpers(&mut self) {
        let Operations { coordinator, outbox, .. } = &mut self.operations;
        for returned in outbox.evaluation.take_returned() {
            match returned {
                Returned::Change(operation, result) => coordinator.evaluated(operation, result, outbox),
                Returned::Attempt(attempt, time) => self.programs.transactions.take_back(attempt, time),
            }
        }
    }

    /// Adopts a new view of the cluster.
    pub fn adopt(&mut self, now: Timestamp, cluster_view: &PublishedView, store: &Store) {
        if let Some(fence) = cluster_view.fence.filter(|_| cluster_view.role == ReplicaRole::Active) {
            store.replica().raise_fence(Stamp::last_of(fence));
        }
        let own = self.cluster.own.node;
        let operations = &mut self.operations;
        if let Some(incarnation) = cluster_view.incarnation {
            let incarnation = incarnation.0;
            let worker = self.index;
            seeded_bug!(WorkersShareAWriter => let worker = 0);
            let writer = WriterId::new(incarnation, worker);
            let writer = writer.expect("the log gives no incarnation beyond the bound");
            operations.coordinator.become_writer(writer);
            self.programs.become_writer(writer);
        }
        operations.coordinator.set_times(cluster_view.operation_timeout, cluster_view.drift_max);
        operations.outbox.set_value_bytes_max(cluster_view.value_bytes_max);
        let PublishedView { epoch, role, drift_max, .. } = *cluster_view;
        self.clock_stepped_ms = cluster_view.clock_stepped_ms;
        self.default_level = cluster_view.default_level;
        if epoch != self.replica.epoch {
            operations.turn_at = operations.turn_at.max(now);
            self.rounds.record_return(now);
        }
        self.replica = Replica { epoch, role, drift_max, ..self.replica };
        self.grace.adopt(now, drift_max, cluster_view.operation_timeout);
        let mut changes = LinkEvents::new();
        let numbers = self.links.adopt(cluster_view, own, &mut changes);
        self.operations.outbox.messages.make_room(numbers);
        seeded_bug!(LinkClosedBeforeEpoch => self.record_link_events(std::mem::take(&mut changes)));
        let operations = &mut self.operations;
        let up = self
            .links
            .up()
            .filter(|node| !cluster_view.dead.contains(node) && !operations.parting.contains(node));
        operations.view.renew(cluster_view.routing(own, up));
        operations.local_is_behind |= role == ReplicaRole::Flushing;
        operations.outbox.is_local_active = role == ReplicaRole::Active;
        operations.adopt_view();
        // Operations have started over by now, so they do not fail for want of a node that has left.
        self.record_link_events(changes);
        self.cluster.record_serving(self.index as usize, cluster_view.ring.replicas() > 0);
        self.next_tick_at = now;
        // The first worker does the recovery of the node.
        if self.index == 0 {
            let Self { recoveries, operations, cluster, .. } = self;
            recoveries.consider(now, cluster_view, operations, cluster, store);
        }
    }

    /// Lets the operations that begin next share the long values in `input`, and no earlier ones.
    pub fn share_input(&mut self, input: Option<&Bytes>) {
        self.operations.outbox.turn.forget_shareable();
        if let Some(input) = input {
            self.operations.outbox.announce_shareable(input);
        }
    }

    /// What starts the requests of a client at the replicas of their keys.
    pub fn dispatcher<'w, 'c>(
        &'w mut self,
        worker: &'w mut WorkerContext,
        client: &'w mut Client<'c>,
    ) -> Dispatcher<'w, 'c> {
        Dispatcher {
            worker,
            operations: &mut self.operations,
            scans: &mut self.scans,
            programs: &mut self.programs,
            client,
        }
    }

    /// Starts further parts of a connection's command with several keys, or of its batch.
    pub fn resume_multi_key(
        &mut self,
        shared: &Shared,
        budget: &mut Budget,
        pending_replies: &mut PendingReplies,
        owner: Owner,
    ) {
        let Some(mut kept) = pending_replies.kept.take() else { return };
        if !self.operations.begin_parts(
            shared,
            budget,
            pending_replies,
            owner,
            kept.sequence,
            kept.unstarted(),
        ) {
            pending_replies.kept = Some(kept);
        }
    }

    /// Returns the connections whose multi-key request ran out of budget while its arguments were scanned.
    pub fn take_unscanned(&mut self) -> Vec<Owner> {
        std::mem::take(&mut self.operations.unscanned)
    }

    /// Charges the work that a client's request has caused; returns `true` if the budget is spent.
    #[inline]
    pub fn charge(&mut self, budget: &mut Budget) -> bool {
        self.operations.outbox.turn.charge(budget)
    }

    /// Handles a proposal that another worker has forwarded, or the outcome of one that was forwarded to it.
    pub fn handle_forwarded(&mut self, now: Timestamp, forwarded: &Forwarded, store: &Store) {
        self.operations.handle_forwarded(now, forwarded, store);
    }

    /// Number of scans in progress.
    pub fn scans_in_progress(&self) -> usize {
        self.scans.len()
    }

    /// Bytes held by each scan, with the slot and session of its client.
    pub fn held_by_scans(&self) -> Vec<(ConnectionId, usize)> {
        self.scans.held()
    }

    /// Cancels the scans of clients that are gone; `client_at` returns the state of a client by slot and session.
    pub fn look_at_scanners(&mut self, now: Timestamp, client_at: impl Fn(ConnectionId) -> Presence) {
        self.scans.look_at_clients(&mut self.operations, now, client_at);
    }

    /// Sets the time at the start of a turn; returns the cluster's wall time, which never goes back.
    pub fn observe(&mut self, now: Timestamp) -> WallTime {
        let wall = self.wall.max(self.cluster.time.at(now, self.clock_stepped_ms));
        self.wall = wall;
        let Operations { coordinator, outbox, turn_at, .. } = &mut self.operations;
        coordinator.observe(now, wall);
        outbox.turn.wall_ms = wall.0;
        outbox.turn.now = now;
        outbox.turn.heard = None;
        *turn_at = now;
        self.cluster.want_clock_bound(coordinator.latest());
        self.replica.clock_bound = self.cluster.clock_bound();
        coordinator.set_clock_bound(self.replica.clock_bound);
        wall
    }

    /// Values that expired up to this time may be freed; `None` before the cluster's settings are known.
    pub fn frees_expired_at(&self, now: Timestamp, wall: WallTime) -> Option<WallTime> {
        (self.replica.epoch != Epoch(0)).then(|| self.grace.latest(now, wall))
    }

    /// How long the worker may sleep if no event arrives.
    pub fn idle_for(&self, now: Timestamp) -> Duration {
        let ready =
            self.operations.has_more() || self.scans.is_ready() || !self.received.proposals.is_empty();
        let ready = ready || self.recoveries.has_more() || self.programs.is_ready(&self.operations, now);
        if ready || self.inbound_links.has_more() || self.links.has_more() {
            return Duration::ZERO;
        }
        let operations = self.operations.coordinator.next_timeout();
        let next = operations.map_or(self.next_tick_at, |at| at.min(self.next_tick_at));
        let next = self.operations.outbox.messages.next_timeout().map_or(next, |at| at.min(next));
        let next = self.programs.transactions.next_timeout().map_or(next, |at| at.min(next));
        // An unreachable source must not keep the worker busy.
        let next = self.recoveries.next_timeout().map_or(next, |at| at.max(now.after(RETRY_PAUSE)).min(next));
        let next = self.rounds.next_timeout().map_or(next, |at| at.max(now.after(RETRY_PAUSE)).min(next));
        let next = if self.operations.cache.len() > 0 { now.after(RETRY_PAUSE).min(next) } else { next };
        let next = if self.departure.has_begun() { now.after(RETRY_PAUSE).min(next) } else { next };
        let next = self.received.wanted_pages.next_timeout(next, now, &self.cluster);
        Duration::from_nanos(next.nanos_since(now))
    }

    /// Records an I/O event.
    pub fn handle_event(&mut self, event: &Event) {
        match event.token() {
            PEER_LISTENER => self.inbound_links.record_listener(),
            Token(token) if token >= INBOUND => self.inbound_links.on_event(token - INBOUND, event),
            Token(token) => {
                let link = self.links.get_mut(NodeNumber((token - LINKS) as u16));
                if let Some(link) = link {
                    link.on_event(event);
                }
            }
        }
    }

    /// Serves other nodes, handles their answers, and sends messages. `now` is the start of the turn, `clock` measures
    /// its parts, and `budget` is the rest of its budget for long commands.
    pub fn run_turn(
        &mut self,
        now: Timestamp,
        clock: Clock,
        wall: WallTime,
        registry: &Registry,
        shared: &Shared,
        budget: &mut Budget,
    ) {
        let store = &shared.store;
        self.operations.coordinator.close_reads();
        self.operations.outbox.local_read_ns = 0;
        self.release_saved(store);
        self.operations.make_room(store, self.replica.role, self.grace.at(self.operations.turn_at));
        self.operations.begin_combined(store);
        self.operations.send_forwarded(shared);
        self.record_suspension(now);
        // Work on long values for other nodes has its own budget, so that busy clients do not delay them.
        let peer_budget = &mut Budget::new(TURN_STEPS);
        let served = self.inbound_links.replica_requests.served;
        self.poll_inbound_links(now, wall, registry, store);
        for (node, answer) in self.received.answers.drain(..) {
            self.operations.take_acceptance(node, answer);
        }
        self.operations.take_proposals(shared, &self.replica, &mut self.received.proposals, peer_budget);
        // Requests of this worker's own coordinator did not wait during the suspension.
        self.replica.suspended_ms = 0;
        self.operations.outbox.turn.now = clock.now();
        if self.inbound_links.replica_requests.served != served {
            self.other_work.peers_waited_ns = self.operations.outbox.turn.now.nanos_since(now);
        }
        self.poll_links(now, clock, registry, store, wall, peer_budget);
        let Self { operations, scans, programs, replica, cluster, .. } = self;
        operations.coordinator.handle_timeout(now, &mut operations.outbox);
        if operations.coordinator.take_waits_for_clock_bound() {
            cluster.request_clock_bound_now(operations.coordinator.latest());
        }
        scans.resume(operations, shared, now, wall, budget);
        let local = LocalReplica { cluster, replica, store, wall };
        let mut proposals = local.answer_all(operations, clock, peer_budget);
        // An answer of the local replica may end a step, and the next steps may ask it again.
        for _ in 0..PROGRAM_PASSES_PER_TURN {
            if !programs.is_ready(operations, now) {
                break;
            }
            programs.poll(operations, scans, shared, clock);
            proposals.append(&mut local.answer_all(operations, clock, peer_budget));
        }
        operations.local_is_behind =
            operations.outbox.messages.asks_here() || replica.role == ReplicaRole::Flushing;
        operations.pass_on(shared, &proposals);
        operations.refuse_unsendable();
        let pages = &mut self.received.wanted_pages;
        let links = &mut self.inbound_links;
        self.other_work.background_ns += pages.serve(clock, local, &operations.view, links);
        let mut changes = LinkEvents::new();
        // A stopping node sends everything.
        let all = shared.run.stopping.load(Ordering::Relaxed);
        self.links.send(now, all, operations, &mut changes);
        operations.send_answers(now, shared, &mut self.inbound_links);
        operations.outbox.turn.forget_shareable();
        self.record_link_events(changes);
        self.bound_buffers(now);
        self.cluster.record_adopted(self.index as usize, self.replica.epoch);
        // To save wake-ups, this is done a little early if the worker runs anyway.
        if now.after(TICK_INTERVAL / 4) >= self.next_tick_at {
            self.next_tick_at = now.after(TICK_INTERVAL);
            self.inbound_links.dismiss_late(now);
            self.scans.look_at_all();
            self.programs.tick(&mut self.operations, now);
            if self.index == 0 {
                let Programs { transactions, next_look, .. } = &mut self.programs;
                resolve_overdue(transactions, next_look, shared, now, wall);
            }
            self.rounds.describe(now, &self.cluster, &self.operations.view, store);
        }
        self.recoveries.poll(now, &mut self.operations, &self.cluster, store);
        let context = RoundContext { clock, wall, grace: &self.grace, replica: &self.replica, shared };
        self.other_work.background_ns += self.rounds.poll(&context, &mut self.operations);
        // Replies to clients follow from answers that have waited already.
        store.journal().take_awaited();
    }

    /// Records when a turn begins. The worker runs at least once per interval, so a longer pause is a suspension.
    #[inline]
    fn record_suspension(&mut self, now: Timestamp) {
        // Requests that arrived meanwhile are read in the first turn after that, or in the second.
        let [last, before] = self.turns_at;
        self.replica.suspended_ms = now.nanos_since(before.after(TICK_INTERVAL * 2)) / 1_000_000;
        self.turns_at = [now, last];
        let pause_ns = now.nanos_since(last.after(TICK_INTERVAL));
        if pause_ns > 0 {
            let pause = Duration::from_nanos(pause_ns);
            self.links.iter_mut().for_each(|link| link.record_pause(pause));
            let Operations { coordinator, outbox, .. } = &mut self.operations;
            coordinator.record_pause(pause + TICK_INTERVAL, outbox);
        }
    }

    /// Passes on the answers whose changes are saved.
    #[inline]
    fn release_saved(&mut self, store: &Store) {
        if self.inbound_links.awaits_saving() {
            self.inbound_links.release(store.journal());
        }
        LocalReplica::release(self.cluster.own.node, store, &mut self.operations);
    }

    /// Whether answers wait until changes are saved.
    pub fn awaits_saving(&self) -> bool {
        self.inbound_links.awaits_saving()
            || !self.operations.unsaved.is_empty()
            || self.rounds.awaits_saving()
    }

    /// Goes on with the departure of a node that stops. Returns whether the worker may end.
    pub fn has_departed(&mut self, now: Timestamp) -> bool {
        self.departure.advance(&mut self.operations, &mut self.inbound_links, &mut self.programs, now)
    }

    /// Adds its counters, and its scans, programs at helpers and operations in progress.
    pub fn add_counts(&self, recorder: &mut Recorder) {
        let Operations { coordinator, outbox, cache, .. } = &self.operations;
        recorder.totals.unfinished_commands +=
            (self.scans.len() + outbox.evaluation.count_offloaded()) as u64;
        recorder.totals.operations_under_way = (coordinator.under_way() + cache.len()) as u64;
        let replica = [
            ("replica_requests", self.inbound_links.replica_requests.served),
            ("replica_requests_refused", self.inbound_links.replica_requests.refused),
        ];
        let rounds = self.rounds.counters();
        let counts = coordinator.counts().named().into_iter();
        recorder.counters = counts.chain(replica).chain(rounds).chain(self.programs.counters()).collect();
    }

    /// Resets the counters.
    pub fn forget_counts(&mut self) {
        self.operations.coordinator.forget_counts();
        self.programs.transactions.forget_counts();
        self.inbound_links.replica_requests = ReplicaRequests::default();
    }

    /// Takes the replies that have arrived, with their bytes.
    pub fn take_finished(&mut self) -> (Vec<Finished>, Vec<u8>) {
        self.programs.take_listings(&mut self.operations);
        let Replies { finished, bytes } = std::mem::take(&mut self.operations.outbox.replies);
        (finished, bytes)
    }

    /// Takes the waits of programs for each other, which are noted while the node is traced.
    pub fn take_contended(&mut self) -> Vec<(ConnectionId, ConnectionStep)> {
        std::mem::take(&mut self.programs.contended)
    }

    /// Returns the buffers for reuse, unless there are new replies: a part that was started meanwhile may have been
    /// refused at once.
    pub fn give_back(&mut self, mut finished: Vec<Finished>, mut bytes: Vec<u8>) {
        if !self.operations.outbox.replies.finished.is_empty() {
            return;
        }
        finished.clear();
        bytes.clear();
        bytes.shrink_to(annulus_cluster::config::KEPT_BYTES_MAX);
        self.operations.outbox.replies = Replies { finished, bytes };
    }

    fn poll_inbound_links(&mut self, now: Timestamp, wall: WallTime, registry: &Registry, store: &Store) {
        self.inbound_links.accept(now, registry, &self.cluster);
        let Self { cluster, replica, grace, operations: Operations { view, limits, .. }, .. } = self;
        let old = floor_at(grace, replica, now, wall);
        let host = Host { cluster, replica, view, store, now, wall, limits, old };
        self.inbound_links.poll(now, &host, registry, &mut self.received);
        // A node that can connect to this one can probably be reached too.
        for node in self.received.newcomers.drain(..) {
            if let Some(link) = self.links.get_mut(node) {
                link.try_now();
            }
        }
    }

    fn poll_links(
        &mut self,
        now: Timestamp,
        clock: Clock,
        registry: &Registry,
        store: &Store,
        wall: WallTime,
        budget: &mut Budget,
    ) {
        let Self { operations, scans, recoveries, rounds, cluster, .. } = self;
        let mut listeners = Listeners {
            operations,
            scans,
            recoveries,
            rounds,
            cluster,
            store,
            clock,
            wall,
            budget,
            pages: 0,
            receipts: &mut self.relay.receipts,
            reported: &mut self.relay.reported,
        };
        let mut changes = LinkEvents::new();
        self.links.poll(now, registry, &mut listeners, &mut changes);
        let pages = listeners.pages;
        self.other_work.background_ns += self.recoveries.take_worked_ns();
        self.record_link_events(changes);
        if pages > 0 {
            self.recoveries.resume(now, &mut self.operations, &self.cluster, store);
        }
    }

    /// Handles links that were established or broke.
    fn record_link_events(&mut self, changes: LinkEvents) {
        for (node, change) in changes {
            let up = change == LinkEvent::Up;
            self.operations.view.set_reachable(node, up);
            self.cluster.record_link(node, up);
            self.relay.link_changes.push((node, up));
            self.operations.adopt_view();
            if up {
                self.rounds.record_return(self.operations.turn_at);
            } else {
                self.rounds.link_lost(node);
                self.recoveries.link_lost(node);
                self.operations.link_lost(node);
                self.scans.link_lost(node);
            }
        }
    }

    /// Adopts the limits of link buffers and of programs.
    pub fn bound_links(&mut self, limits: &Limits) {
        self.operations.outbox.evaluation.request_bytes_max = limits.request_bytes_max;
        self.cluster.link_buffers.set_bytes_max(limits.peer_buffered_bytes_max);
    }
}
