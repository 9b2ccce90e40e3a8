//! The control thread: runs the state machines of the cluster with sockets, clocks and a disk.
//!
//! Invariants: only this thread changes the node's view of the cluster, and publishes it to the workers. Effects are
//! carried out in order, and state is on disk before any message that depends on it is sent. Decisions are made in
//! [`TopologyLog`](annulus_cluster::topology::TopologyLog). Clients' requests do not wait for this thread.
//!
//! ```text
//! other nodes' control threads ◄──► lines ──► core (TopologyLog) ──► metadata file
//!                                                │
//!         workers ◄─ PublishedView (mailboxes) ◄─┘
//! ```

#![expect(missing_docs, reason = "no user sees this crate, and its fields and accessors name themselves")]

mod absences;
mod admission;
mod asking;
mod between_terms;
mod clock_bound;
mod clocks;
mod collecting;
pub mod config;
mod core;
mod file;
mod flushing;
mod gossip;
mod inbound_links;
mod inspection;
mod join;
mod joining_processes;
mod lines;
mod mirroring;
mod port_notices;
mod positions;
mod publish;
mod removal;
mod reports;
mod seeds;
mod start;
mod successors;
mod survivor;
mod transfers;
mod unowned_cells;
pub mod waiting;

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use mio::Token;

use crate::config::{CALM_TICK_INTERVAL, GOSSIP_SLACK, TICK_INTERVAL};
use annulus_cluster::membership::Input;
use annulus_cluster::topology::ChangeStatus;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::Timestamp;
use annulus_machine::clock::Clock;
use annulus_machine::sockets::{Event, Events, Poll};
use annulus_protocol::codec::handshake::Purpose;
use annulus_protocol::message::control::{ChangeResponse, ControlMessage};
use annulus_protocol::message::topology::{NodeState, TopologyChange};
use annulus_reactor::config::{STOP_TIMEOUT, VISITORS_WAIT_MAX};
use annulus_shared::Shared;
use annulus_shared::cluster::ClusterHandle;
use annulus_shared::cluster::callers::give_to_worker;
use annulus_shared::messages::{ToControl, Whole};
use annulus_shared::statistics::turn_observer::TurnObserver;

pub use clock_bound::FinalBound;
pub use file::MetadataFileError;
pub use file::is_in_use;
pub use file::read_metadata;
pub use start::BeginError;
pub use start::{Beginning, begin, check};
pub use survivor::{NewClusterError, force_new_cluster};

use absences::Absences;
use admission::Admission;
use asking::Wanted;
use clock_bound::ClockBound;
use clocks::Clocks;
use collecting::Collecting;
use core::Core;
use flushing::Flushing;
use gossip::{Gossip, Reach};
use inspection::Inspection;
use joining_processes::{JOINING_LINKS, JoiningProcesses, needs_no_number, was_just_admitted};
use lines::Source;
use mirroring::MirrorWishes;
use port_notices::PortNotices;
use publish::Publisher;
use removal::Removal;
pub use reports::OldValues;
use reports::{Reports, record_revoked};
use seeds::{SEEDS, Seeds};
use successors::Successors;
use survivor::Stopped;
use transfers::Transfers;
use unowned_cells::UnownedCells;
pub use waiting::{Ports, while_loading};

/// How long a stopping leader waits for another node to take over leadership.
const HAND_OVER_TIMEOUT: Duration = Duration::from_millis(300);

/// Interval at which a stopping control thread checks whether it is finished.
const STOP_PAUSE: Duration = Duration::from_millis(5);

pub const WAKER: Token = Token(0);

/// The control thread's state.
pub struct Control {
    poll: Poll,
    core: Core,
    gossip: Gossip,
    reach: Reach,
    publisher: Publisher,
    /// Changes of the topology that clients or this node request.
    wanted: Wanted,
    admission: Admission,
    joining_processes: JoiningProcesses,
    seeds: Seeds,
    successors: Successors,
    clocks: Clocks,
    inspection: Inspection,
    clock_bound: ClockBound,
    reports: Reports,
    collecting: Collecting,
    transfers: Transfers,
    absences: Absences,
    removal: Removal,
    stopped: Stopped,
    unowned_cells: UnownedCells,
    flushing: Flushing,
    mirror_wishes: MirrorWishes,
    port_notices: PortNotices,
    turned_at: Timestamp,
    stop_at: Option<Timestamp>,
    /// Until when a stopping node waits for its workers.
    departs_until: Option<Timestamp>,
    observer: TurnObserver,
}

impl Control {
    pub fn new(beginning: Beginning, cluster: Arc<ClusterHandle>, shared: Arc<Shared>, clock: Clock) -> Self {
        let Beginning { poll, file, metadata, join_request, join, lower_clock_bound, seed, removal } =
            beginning;
        let listens = join_request.peer_address;
        let reach = Reach::new(metadata.number);
        let wanted = Wanted::new(shared.users.current().table.revision);
        let clock_bound = ClockBound::new(clock.now(), metadata.clock_bound, lower_clock_bound);
        Self {
            poll,
            core: Core::new(clock, cluster, shared, file, metadata, listens, seed),
            gossip: Gossip::default(),
            reach,
            publisher: Publisher::default(),
            wanted,
            admission: Admission::new(join_request, clock.now()),
            joining_processes: JoiningProcesses::new(clock.now()),
            seeds: Seeds::new(join),
            successors: Successors::default(),
            clocks: Clocks::default(),
            inspection: Inspection::default(),
            clock_bound,
            reports: Reports::default(),
            collecting: Collecting::default(),
            transfers: Transfers::default(),
            absences: Absences::default(),
            removal,
            stopped: Stopped::default(),
            unowned_cells: UnownedCells::default(),
            flushing: Flushing::default(),
            mirror_wishes: MirrorWishes::default(),
            port_notices: PortNotices::default(),
            observer: TurnObserver::default(),
            turned_at: Timestamp::default(),
            departs_until: None,
            stop_at: None,
        }
    }

    /// Runs until the node stops. Returns the clock bound if it may be lowered.
    ///
    /// # Errors
    /// An I/O error. After an error of the disk its content is unknown, and the node must stop.
    pub fn run(mut self) -> io::Result<Option<FinalBound>> {
        let mut events = Events::with_capacity(256);
        let mut messages = Vec::new();
        loop {
            match self.poll.poll(&mut events, Some(self.idle_for())) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                result => result?,
            }
            self.core.cluster.on_turn();
            let now = self.core.clock.now();
            self.core.read_clocks();
            events.iter().for_each(|event| self.on_event(event));
            self.receive_messages(now);
            let cluster = Arc::clone(&self.core.cluster);
            self.core.lines.poll(now, self.poll.registry(), &cluster, &mut messages);
            self.core.defer_writes();
            for (source, message) in messages.drain(..) {
                self.receive(now, source, message)?;
            }
            self.core.write_deferred()?;
            let now = self.core.clock.now();
            if now >= self.core.log.next_timeout() {
                self.core.act(|log, out| log.handle_timeout(now, out))?;
            }
            self.successors.poll(&mut self.core, now);
            self.gossip.poll(&mut self.core, now)?;
            self.reach.poll(&mut self.core, now);
            self.joining_processes.poll(now, self.poll.registry(), &self.core);
            self.seeds.poll(now, self.poll.registry(), &mut self.core);
            // Each turn checks all links.
            self.turned_at = now;
            self.clocks.poll(&mut self.core, now)?;
            self.inspection.poll(&mut self.core, now);
            self.admission.poll(
                &mut self.core,
                &mut self.clock_bound,
                &self.stopped,
                &mut self.wanted,
                now,
            )?;
            self.flushing.poll(&self.core, &mut self.wanted, now);
            self.wanted.retry(&mut self.core, now)?;
            self.clock_bound.raise(&mut self.core, now)?;
            match &Arc::clone(&self.core.shared).mirror {
                Some(mirror) => self.mirror_wishes.poll(&mut self.core, mirror, now)?,
                None => self.poll_ring(now),
            }
            self.port_notices.poll(&mut self.core, now);
            self.absences.poll(&self.core, &mut self.wanted, now);
            self.publish(now)?;
            self.wanted.send_outcomes(&self.core.shared, now);
            self.send(now);
            if let Some(result) = self.removal.end(&self.core) {
                return result.map(|()| None);
            }
            if self.has_stopped(now)? {
                return Ok(FinalBound::of(self.core, &self.clock_bound));
            }
        }
    }

    /// Does what only the nodes of a ring need: their recoveries, rebalances and collections.
    fn poll_ring(&mut self, now: Timestamp) {
        self.observer.look(&self.core.shared, now);
        self.reports.report_complete(&self.core, &mut self.clock_bound, &mut self.wanted, now);
        self.reports.report_streamed(&self.core, &mut self.wanted, now);
        self.reports.report_kept(&self.core, &mut self.wanted, now);
        self.reports.ask_to_recover(&self.core, self.collecting.others_need_room(now), &mut self.wanted, now);
        self.transfers.waits_for_clock = self.reports.whole.is_some_and(|it| self.core.wall <= it.latest);
        self.collecting.poll(&mut self.core, &mut self.transfers, &mut self.wanted, now);
        self.transfers.stop_if_free(&self.core, now);
        self.unowned_cells.drop_some(&self.core, self.publisher.ring());
    }

    fn idle_for(&self) -> Duration {
        let Core { cluster, shared, lines, clock, log, .. } = &self.core;
        if lines.has_more() || !cluster.control.is_empty() {
            return Duration::ZERO;
        }
        let (tick, slack) =
            if self.is_calm() { (CALM_TICK_INTERVAL, GOSSIP_SLACK) } else { (TICK_INTERVAL, Duration::ZERO) };
        let tick_at = self.turned_at.after(tick);
        let gossip = self.gossip.next_timeout().map_or(tick_at, |at| at.after(slack));
        let next = log.next_timeout().min(tick_at).min(gossip);
        let idle = Duration::from_nanos(next.nanos_since(clock.now()));
        let idle = self
            .flushing
            .idle_for(&self.core)
            .or(self.unowned_cells.idle_for())
            .map_or(idle, |pause| idle.min(pause));
        if shared.run.stopping.load(Ordering::Relaxed) { idle.min(STOP_PAUSE) } else { idle }
    }

    /// Whether this is a member of a mirror that reaches all others, and waits for nothing.
    fn is_calm(&self) -> bool {
        let Core { shared, lines, log, admitted, suspected_or_dead, .. } = &self.core;
        shared.mirror.as_ref().is_some_and(|mirror| mirror.wish().is_none())
            && self.wanted.is_empty()
            && *admitted
            && log.leadership().leader.is_some()
            && suspected_or_dead.is_empty()
            && lines.links().all(|(_, link)| link.is_up())
    }

    fn on_event(&mut self, event: &Event) {
        match event.token() {
            WAKER => {}
            Token(token) if token >= SEEDS => self.seeds.on_event(token, event),
            Token(token) if token >= JOINING_LINKS => self.joining_processes.on_event(token, event),
            Token(token) => self.core.lines.on_event(token, event),
        }
    }

    fn receive_messages(&mut self, now: Timestamp) {
        let cluster = Arc::clone(&self.core.cluster);
        while let Some(message) = cluster.control.receive() {
            match message {
                ToControl::Serve(stream, theirs, _) if theirs.purpose == Purpose::Pass => {
                    give_to_worker(&self.core.shared, stream, &theirs);
                }
                ToControl::Serve(stream, theirs, addresses) => {
                    self.removal.handle_caller(&self.core, &theirs, &addresses);
                    let lines = &mut self.core.lines;
                    let registry = self.poll.registry();
                    let own = lines.addresses();
                    if lines.inbound_links.welcome(now, &cluster, registry, stream, &theirs, &own) {
                        self.successors.handle_caller(lines, &theirs, &addresses);
                        addresses.into_iter().for_each(|address| lines.learn(address));
                        // A node that can connect to this one can probably be reached too.
                        lines.try_now(theirs.node);
                        self.transfers.record_link(now, theirs.node, theirs.process_id);
                    }
                }
                ToControl::Search(search) => self.inspection.search(&mut self.core, &search),
                ToControl::Ask(command, requester) => self.wanted.add(now, command, requester, None),
                ToControl::AskForUsers(command, requester, again) => {
                    self.wanted.add(now, command, requester, Some(again));
                }
                ToControl::Whole(whole) => {
                    self.reports.whole =
                        Some(Whole { latest: whole.latest.max(self.clock_bound.fence), ..whole });
                    seeded_bug!(ReportedBeforeSynced => continue);
                    // After the report, the sources may drop what they have sent.
                    let Shared { store, saving, .. } = &*self.core.shared;
                    store.journal().record_all_relied_on();
                    self.reports.whole_group = store.journal().last();
                    saving.wake();
                }
                // Each turn checks both, and is counted.
                ToControl::RaiseClockBound | ToControl::Stop | ToControl::Wake => {}
            }
        }
    }

    fn receive(&mut self, now: Timestamp, source: Source, message: ControlMessage) -> io::Result<()> {
        let core = &mut self.core;
        let speaker = core.lines.speaker(source);
        if let (Source::InboundLink(slot), None) = (source, speaker)
            && !needs_no_number(&message)
        {
            if matches!(message, ControlMessage::Response { .. }) {
                core.limited_log.warn(now, &"ignored an answer that matches no request");
            }
            core.lines.inbound_links.dismiss(now, slot);
            return Ok(());
        }
        if !matches!(message, ControlMessage::Response { .. }) {
            self.removal.send_removed(core, now, source);
        }
        match message {
            // A node may only send messages in its own name.
            ControlMessage::Consensus(message) if speaker == Some(message.from) => {
                core.act(|log, out| log.handle(now, &message, out))
            }
            ControlMessage::Consensus(_) => Ok(()),
            ControlMessage::TimedRequest { until, .. } if core.wall > until => Ok(()),
            ControlMessage::Request { id, command } | ControlMessage::TimedRequest { id, command, .. } => {
                self.answer(now, source, id, &command)
            }
            ControlMessage::Needs(needs) => {
                if let Some(from) = speaker {
                    self.collecting.record(now, from, needs);
                }
                if let Some(from) = speaker.filter(|_| needs.advances) {
                    self.transfers.record_advanced(now, from);
                }
                Ok(())
            }
            ControlMessage::Response { id, response } => self.handle_response(now, source, id, *response),
            ControlMessage::Time(message) => {
                self.clocks.handle(core, source, message);
                Ok(())
            }
            ControlMessage::Synced(position) => {
                if let Some(from) = speaker {
                    self.clocks.positions.handle(core, from, position);
                }
                Ok(())
            }
            ControlMessage::Unreached(nodes) => {
                if let Some(from) = speaker {
                    self.reach.handle(core, now, from, nodes);
                }
                Ok(())
            }
            ControlMessage::SentinelAt(_) | ControlMessage::TlsAt(_) => {
                if let Some(from) = speaker {
                    port_notices::record(core, from, &message);
                }
                Ok(())
            }
            ControlMessage::Gossip(bytes) => match speaker {
                Some(from) => self.gossip.handle(core, now, Input::Message { from, bytes: &bytes }),
                None => Ok(()),
            },
            // The other messages are for operators.
            message => {
                if let Some(from) = speaker {
                    self.inspection.handle(core, from, source, message);
                }
                Ok(())
            }
        }
    }

    /// Answers a request to change the topology.
    fn answer(
        &mut self,
        now: Timestamp,
        source: Source,
        id: u32,
        command: &TopologyChange,
    ) -> io::Result<()> {
        let core = &mut self.core;
        let verdict = match self.joining_processes.may_ask(core, now, source, command) {
            Ok(true) => {
                self.stopped.continue_without(core, &mut self.joining_processes, now, command)?;
                core.act(|log, out| log.ask_in_time(now, command, out))?
            }
            Ok(false) => ChangeStatus::InProgress,
            Err(denial) => ChangeStatus::Denied(denial),
        };
        let response = match core.response(verdict) {
            // The topology contains the seed of key hashes, so only a process that has just joined gets it.
            ChangeResponse::Done(_) if !was_just_admitted(core, command) => ChangeResponse::Retry,
            response => response,
        };
        core.lines.send_message(source, &ControlMessage::Response { id, response: Box::new(response) });
        Ok(())
    }

    /// Handles the answer to the request with this id.
    fn handle_response(
        &mut self,
        now: Timestamp,
        source: Source,
        id: u32,
        response: ChangeResponse,
    ) -> io::Result<()> {
        let core = &mut self.core;
        // A valid answer comes on the link that this node has opened to the leader: any process could have opened an
        // inbound one.
        let from_link = matches!(source, Source::Link(_));
        let from_leader = matches!(source, Source::Link(node) if core.log.leadership().leader == Some(node));
        let joins = self.admission.id == Some(id);
        match response {
            ChangeResponse::Denied(denial) if joins && from_leader && denial.is_retryable() => {
                self.admission.wait_log.record(now, &denial.to_string());
            }
            // Only the denial of this node's own request may end it. Clients' requests were checked before they were
            // sent.
            ChangeResponse::Denied(denial) if joins && from_leader && !core.admitted => {
                return Err(io::Error::other(denial));
            }
            // The wishes of a mirror's member need no answer.
            ChangeResponse::Denied(_) if id == 0 && core.shared.mirror.is_some() => {}
            ChangeResponse::Denied(denial) if from_link && self.wanted.denied(id, &denial) => {}
            ChangeResponse::Done(topology) if from_link => {
                self.removal.handle_topology(core, now, source, &topology);
            }
            ChangeResponse::Denied(_) | ChangeResponse::Done(_) => {
                core.limited_log.warn(now, &"ignored an answer that matches no request");
            }
            ChangeResponse::Retry | ChangeResponse::NotLeader(_) => self.wanted.taken(id),
        }
        Ok(())
    }

    /// Publishes changes to all threads.
    fn publish(&mut self, now: Timestamp) -> io::Result<()> {
        if std::mem::take(&mut self.core.changed) {
            if self.core.time.follow(now, self.core.log.clocks_at_least()) {
                tracing::warn!("the cluster stepped forward to the time of most machines");
            }
            // Workers apply a clock step together with the new view, and may then issue versions up to the new time.
            self.core.read_clocks();
            self.clock_bound.raise(&mut self.core, now)?;
            self.renew()?;
            self.gossip.update_members(&mut self.core, now)?;
        }
        self.publisher.hand_over(&self.core);
        Ok(())
    }

    fn renew(&mut self) -> io::Result<()> {
        let core = &mut self.core;
        let own = core.metadata.number;
        let topology = core.log.topology().clone();
        self.publisher.log_loss(&topology);
        record_revoked(core, &topology);
        if core.cluster.snapshot().topology.epoch != topology.epoch {
            self.wanted.forget_own();
        }
        let others = topology.nodes.iter().filter(|(number, _)| **number != own);
        let addresses = others.map(|(&number, node)| (number, node.peer_address)).collect();
        core.lines.adopt(&addresses);
        core.suspected_or_dead.retain(|node, _| addresses.contains_key(node));
        self.removal.look_for_place(core, &topology);
        if self.removal.has_left() {
            // The workers answer what they have read, by the ring that they know.
            return Ok(());
        }
        let present =
            topology.nodes.get(&own).is_some_and(|node| node.process_id == core.cluster.own.process_id);
        // A process that has just joined does not serve before it knows the cluster's time.
        core.admitted = present && core.knows_time;
        let closes_clients = self.removal.served && !core.admitted;
        self.removal.served |= core.admitted;
        self.reports.bounds_streamed = core.admitted && topology.is_to_bound_streamed(own);
        let state = topology.nodes.get(&own).map(|node| node.state);
        self.reports.recovers = core.admitted && state == Some(NodeState::Revoked);
        if let Some(state) = state.filter(|_| core.admitted) {
            if topology.mirror.is_none() {
                if self.reports.has_old_values(core) {
                    return Err(io::Error::other(OldValues));
                }
                self.reports.record_state(core, state);
            }
            core.shared.saving.set_of_cluster(topology.settings.durability);
        }
        self.publisher.renew(core, topology, addresses, self.clock_bound.fence, closes_clients);
        Ok(())
    }

    fn send(&mut self, now: Timestamp) {
        let Core { lines, cluster, shared, .. } = &mut self.core;
        // The buffers of workers take precedence.
        lines.send(now, cluster, shared.mailboxes.len());
    }

    /// Before it stops, transfers leadership to another node if this one is the leader; returns `true` when it may
    /// stop.
    fn has_stopped(&mut self, now: Timestamp) -> io::Result<bool> {
        if !self.core.shared.run.stopping.load(Ordering::Relaxed) {
            return Ok(false);
        }
        // The other nodes break their links to a node that leaves, so its workers must have answered them before.
        let departs_until =
            *self.departs_until.get_or_insert(now.after(2 * STOP_TIMEOUT + VISITORS_WAIT_MAX));
        let is_departing = self.core.cluster.staying.last().is_some_and(|it| it.load(Ordering::SeqCst) > 0);
        if is_departing && self.core.shared.mirror.is_none() && now < departs_until {
            return Ok(false);
        }
        if self.stop_at.is_none() {
            self.stop_at = Some(now.after(HAND_OVER_TIMEOUT));
            self.core.act(|log, out| log.hand_over(now, out))?;
            self.gossip.handle(&mut self.core, now, Input::Leaving)?;
            self.send(now);
        }
        let alone = self.core.log.voter_set().voters.len() <= 1;
        Ok(alone || !self.core.log.leads() || self.stop_at.is_some_and(|at| now >= at))
    }
}
