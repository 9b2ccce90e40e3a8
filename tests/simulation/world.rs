//! The scheduler of the simulation, in virtual time.
//!
//! Invariant: a run depends only on its seed, not on the clock or memory addresses. Events with the same time happen in
//! the order in which they were scheduled.

use std::collections::BTreeSet;

use annulus::cluster::topology::TopologyLog;
use annulus::history::{History, Invocation};
use annulus::message::consensus::{Change, LogEntry};
use annulus::message::topology::ProtocolVersions;
use annulus::types::{Level, NodeNumber, Timestamp, Version};

use crate::agenda::{Agenda, Doer, Event};
use crate::batches::{Batcher, batchers};
use crate::clients::{CLIENTS, Clients, PlannedOperation};
use crate::clocks::ClockExchange;
use crate::comparisons::TIMEOUT_MS;
use crate::disks::give_disks;
use crate::faults::{Fault, Kind, plan, plan_operations, plan_power_loss};
use crate::flushes::Flusher;
use crate::invariants::Leaders;
use crate::links::{Links, WORKERS_MAX};
use crate::losses::{CountedLoss, GivenUp};
use crate::mixed::Mixed;
use crate::network::Network;
use crate::node::{Node, Sink};
use crate::replacement::Replacement;
use crate::topology::{Rings, founded};
use crate::trace::{Count, Trace};
use crate::walks::{WALKERS, Walked, Walker};

/// Duration of the phase with faults, and the minimum number of operations that clients start in it.
const FAULTS_NS: u64 = 1_200_000_000;

/// Initial time without faults, in which a leader is elected.
pub(crate) const WARM_UP_NS: u64 = 700_000_000;

/// Maximum time after the faults until all processes have joined.
const REJOIN_NS: u64 = 3_000_000_000;
const OPERATIONS_MIN: u64 = 320;

/// Idle time after the faults, in which changed clocks are slewed back.
const QUIET_NS: u64 = 60_000_000_000;

/// Time for resumed topology logs to process pending events, and for all nodes to adopt the result.
const CATCH_UP_NS: u64 = 600_000_000;

/// Maximum duration of an operation after the end of all faults.
pub(crate) const HEALED_NS: u64 = 2_000_000_000;

/// Time after the last operation until all dead cells are collected.
pub(crate) const COLLECTED_NS: u64 = 10_000_000_000;

/// If a node that was neither down nor paused has not replied after this time, it never will.
pub(crate) const REPLY_NS_MAX: u64 = 8_000_000_000;

pub(crate) const MS: u64 = 1_000_000;

/// Settings of a run that are fixed instead of random, so that bugs are found with fewer seeds.
#[derive(Clone, Copy, Default)]
pub(crate) struct Bias {
    /// Whether pages leave out what their receiver holds, as they do once all nodes are upgraded.
    pub(crate) is_upgraded: bool,
    /// How many of ten operations use consensus.
    pub(crate) agreed_of_ten: Option<u8>,
    /// How many of ten operations are on keys with plain writes and changes by consensus.
    pub(crate) mixed_of_ten: Option<u8>,
    /// How many of ten operations are on keys whose values expire.
    pub(crate) fleeting_of_ten: Option<u8>,
    /// Whether clients add to expiring numbers, and operators force a replication factor that is already set. Some
    /// known bugs are found from seeds without this.
    pub(crate) extended: bool,
    /// Whether the run starts with a replication factor of three, on three or five nodes.
    pub(crate) three: bool,
    /// A kind of fault that happens in any case.
    pub(crate) surely: Option<Kind>,
    /// Whether nodes have several workers, which adopt epochs at different times.
    pub(crate) busy: bool,
    /// Whether some clients scan the cluster.
    pub(crate) walks: bool,
    /// Whether some clients send multi-key requests, and nodes detect reachable ones with production code.
    pub(crate) whole: bool,
    /// Whether nodes exchange their clocks.
    pub(crate) tells_clocks: bool,
    /// Whether replicas compare their cells and collect dead ones.
    pub(crate) compares: bool,
    /// Whether operators change the ring and give up nodes in addition to the other faults.
    pub(crate) operated: bool,
    /// Whether nodes save their changes to disk.
    pub(crate) durable: bool,
    /// Whether they sync later, all requests are durable, and a loss of power takes unsynced writes of all nodes.
    pub(crate) durable_requests: bool,
    /// Whether each node has a setting of its own: some sync later, and some have no disk.
    pub(crate) mixed_disks: bool,
    /// Number of entries that the topology log has at the beginning: with many, it is compacted during the run.
    pub(crate) entries: u64,
    /// Whether old copies of disks are put back often.
    pub(crate) copied: bool,
    /// Whether replicas are revoked while they are alive and connected, as sick ones are.
    pub(crate) revokes_live: bool,
    /// Whether a leader confirms that it has its followers before it logs a flush.
    pub(crate) confirms_flushes: bool,
    /// Whether there are no faults except those of the test.
    pub(crate) calm: bool,
}

impl Bias {
    /// The version of the protocol that the nodes use for their data.
    pub(crate) const fn protocol(self) -> u8 {
        match (self.is_upgraded, self.revokes_live) {
            (false, _) => ProtocolVersions::OWN.oldest,
            (true, false) => ProtocolVersions::V13,
            (true, true) => ProtocolVersions::V14,
        }
    }
}

/// Duration of the phase with faults.
const fn faults_ns(bias: Bias) -> u64 {
    if bias.compares { 3 * FAULTS_NS } else { FAULTS_NS }
}

/// Plans the faults, and what operators do.
fn all_faults(seed: u64, random: &mut fastrand::Rng, nodes: usize, bias: Bias) -> Vec<Fault> {
    let mut faults = plan(random, nodes, faults_ns(bias), bias);
    if bias.operated {
        faults.extend(plan_operations(seed, nodes, faults_ns(bias)));
    }
    if bias.durable {
        faults.extend(plan_power_loss(seed, faults_ns(bias)));
    }
    faults
}

/// Draws the number of nodes, the number of those that own keys, and the replication factor.
pub(crate) fn draw_shape(random: &mut fastrand::Rng) -> (usize, usize, u8) {
    let count = [2, 3, 3, 4, 5, 5, 6, 7][random.usize(..8)];
    let owners = [count, count.min(3), 1 + count / 2][random.usize(..3)];
    let factor = [1, 2, 3, 3, 3, 4, 5][random.usize(..7)];
    (count, owners, factor)
}

/// A run.
pub(crate) struct World {
    pub(crate) random: fastrand::Rng,
    /// A separate random generator for freeing values.
    pub(crate) sweeps: fastrand::Rng,
    /// The same for what disks lose.
    pub(crate) disks: fastrand::Rng,
    pub(crate) clock_exchange: ClockExchange,
    pub(crate) now_ns: u64,
    agenda: Agenda,
    pub(crate) nodes: Vec<Node>,
    pub(crate) network: Network,
    pub(crate) links: Links,
    pub(crate) clients: Clients,
    pub(crate) walkers: Vec<Walker>,
    pub(crate) batchers: Vec<Batcher>,
    /// Finished scans.
    pub(crate) walked: Vec<Walked>,
    pub(crate) faults: Vec<Fault>,
    pub(crate) healing: bool,
    pub(crate) bias: Bias,
    pub(crate) rings: Rings,
    pub(crate) leaders: Leaders,
    /// Whether gossip detects failures.
    pub(crate) gossips: bool,
    /// The client of FLUSHALL.
    pub(crate) flusher: Flusher,
    /// Events of topology logs, which wait until clocks are correct again.
    pub(crate) logs_sleep: Option<Vec<Event>>,
    /// Maximum pause between two operations of a client.
    pub(crate) think_ns_max: u64,
    pub(crate) sink: Sink,
    pub(crate) trace: Trace,
    pub(crate) count: Count,
    /// The first violation that is not visible in a history.
    pub(crate) violation: Option<String>,
    /// A version that was issued or stored beyond the persisted clock bound.
    pub(crate) beyond_clock_bound: Option<String>,
    /// Work for an operation after its end, by a node that had been paused.
    pub(crate) overdue: Option<String>,
    /// Two leaders in one term.
    pub(crate) two_leaders: Option<String>,
    /// The highest collection floor of any node.
    pub(crate) collected: Version,
    /// Versions of keys with plain writes and changes by consensus.
    pub(crate) mixed: Mixed,
    /// The replacement of a node, if any.
    pub(crate) replacement: Option<Replacement>,
    /// The first loss that the topology log counted.
    pub(crate) loss: Option<CountedLoss>,
    pub(crate) given_up: Option<GivenUp>,
    /// Nodes sync later what they have saved. After a loss of power they do not know whether their last writes are
    /// there.
    pub(crate) doubts_disks: bool,
    /// Whether groups that count as saved are synced only when something relies on that.
    pub(crate) syncs_rarely: bool,
}

impl World {
    /// The world of a seed, before the first event.
    pub(crate) fn new(seed: u64, prints: bool, bias: Bias) -> Self {
        let mut random = fastrand::Rng::with_seed(seed);
        let (count, owners, factor) = draw_shape(&mut random);
        let (count, owners, factor) =
            if bias.three { (3 + 2 * (count % 2), 3, 3) } else { (count, owners, factor) };
        let mut apart = fastrand::Rng::with_seed(seed.rotate_left(32));
        let timeout_ms = [1000, 3000][apart.usize(..2)].min(if bias.compares { TIMEOUT_MS } else { 3000 });
        // The leader soon makes others voters.
        let mut state = founded(count, [1, 3, 5][apart.usize(..3)], owners, factor, timeout_ms);
        let entry = |index| LogEntry { index: index + 2, term: 1, change: Change::Nothing };
        (state.entries, state.commit) = ((0..bias.entries).map(entry).collect(), bias.entries + 1);
        let workers = if bias.busy { WORKERS_MAX } else { apart.usize(1..=WORKERS_MAX) };
        let node = |node| Node::new(node, NodeNumber(node as u16 + 1), &state, workers, seed, Timestamp(0));
        let mut nodes: Vec<Node> = (0..count).map(node).collect();
        let doubts_disks = give_disks(&mut nodes, seed, bias);
        let faults = all_faults(seed, &mut random, count, bias);
        let clocks_are_right = !faults.iter().any(Fault::touches_clocks);
        let agreed_of_ten = bias.agreed_of_ten.unwrap_or([1, 3, 7][random.usize(..3)]);
        let think_ns_max = [2 * MS, 10 * MS, 40 * MS][random.usize(..3)] * (faults_ns(bias) / FAULTS_NS);
        let mut world = Self {
            random,
            sweeps: fastrand::Rng::with_seed(!seed),
            disks: fastrand::Rng::with_seed(seed.rotate_left(16)),
            clock_exchange: ClockExchange::new(seed, bias),
            now_ns: 0,
            agenda: Agenda::default(),
            // One additional node, because one may be replaced.
            network: Network::new(count + 1),
            links: Links::new(count + 1, apart.bool(), bias.whole),
            nodes,
            doubts_disks,
            syncs_rarely: (seed / 64) % 2 == 1,
            clients: Clients::new(agreed_of_ten, bias, clocks_are_right),
            walkers: (0..WALKERS).map(|walker| Walker::new(seed, walker)).collect(),
            batchers: batchers(seed),
            walked: Vec::new(),
            faults,
            healing: false,
            bias,
            rings: Rings::default(),
            leaders: Leaders::default(),
            gossips: apart.bool(),
            flusher: Flusher::new(seed, apart.u8(..8) == 0),
            logs_sleep: None,
            think_ns_max,
            sink: Sink::default(),
            trace: Trace::new(prints),
            count: Count::default(),
            violation: None,
            beyond_clock_bound: None,
            overdue: None,
            two_leaders: None,
            collected: Version::default(),
            mixed: Mixed::default(),
            replacement: None,
            loss: None,
            given_up: None,
        };
        for node in 0..count {
            (0..workers).for_each(|worker| world.adopt(node, worker));
            world.consult(node, TopologyLog::handle_timeout);
            world.update_members(node);
            world.compare_clocks(node);
        }
        world.run_until(WARM_UP_NS);
        world.plan_faults(0);
        world.plan_clients();
        world
    }

    fn plan_clients(&mut self) {
        for client in 0..CLIENTS {
            let at_ns = WARM_UP_NS + self.random.u64(..MS);
            self.plan_client(client, at_ns);
        }
        if self.bias.walks {
            for walker in 0..WALKERS {
                self.plan(WARM_UP_NS, Event::Scan { walker });
            }
            self.plan(WARM_UP_NS, Event::Flush);
        }
        self.plan_batches(self.bias.whole);
    }

    /// Schedules the faults from the `first` one on.
    pub(crate) fn plan_faults(&mut self, first: usize) {
        for fault in first..self.faults.len() {
            let Fault { begins_ns, ends_ns, .. } = self.faults[fault];
            self.plan(WARM_UP_NS + begins_ns, Event::Begin { fault });
            self.plan(WARM_UP_NS + ends_ns, Event::End { fault });
        }
    }

    /// The history of all operations.
    pub(crate) fn history(&self) -> &History {
        &self.clients.history
    }

    /// The history until data may have been lost.
    pub(crate) fn history_before_loss(&self) -> &History {
        self.loss.as_ref().map_or(&self.clients.history, |loss| &loss.history)
    }

    /// Runs the phase with faults, ends all faults, and performs one more operation for each client.
    pub(crate) fn run(&mut self) {
        while let Some(next_ns) = self.agenda.next_ns() {
            let begun = self.clients.clients.iter().map(|client| client.begun).sum::<u64>();
            if next_ns > WARM_UP_NS + faults_ns(self.bias) && begun >= OPERATIONS_MIN {
                break;
            }
            self.step();
        }
        self.healing = true;
        self.end_replaced();
        self.nodes.iter_mut().for_each(|node| node.clock_error_ms = 0);
        self.trace.note(self.now_ns, &[1], || "healing begins");
        self.run_until(self.now_ns + REJOIN_NS);
        self.logs_sleep = Some(Vec::new());
        self.run_until(self.now_ns + QUIET_NS);
        for event in self.logs_sleep.take().into_iter().flatten() {
            self.plan(self.now_ns, event);
        }
        // Nodes that waited for correct clocks now send requests to the log.
        self.run_until(self.now_ns + CATCH_UP_NS);
        for key in Clients::agreed() {
            let ask = Clients::probe(key);
            self.serve_healed(0, PlannedOperation { key, level: Level::Linearizable, ask, lives_ms: 0 });
            self.serve_healed(
                1,
                PlannedOperation { key, level: Level::Linearizable, ask: Invocation::Read, lives_ms: 0 },
            );
        }
        for key in Clients::contended() {
            for client in 0..CLIENTS {
                let ask = if client % 2 == 0 { self.clients.write() } else { Invocation::Read };
                self.serve_healed(client, PlannedOperation { key, level: Level::Quorum, ask, lives_ms: 0 });
            }
        }
        // After an operation on all replicas, all replicas have the key.
        for key in Clients::keys() {
            self.serve_healed(
                0,
                PlannedOperation { key, level: Level::All, ask: Invocation::Read, lives_ms: 0 },
            );
        }
        self.run_until(self.now_ns + if self.bias.compares { COLLECTED_NS } else { HEALED_NS });
        (0..self.nodes.len()).for_each(|node| self.collect(node));
        self.doubt_batches();
        self.count.elected = self.leaders.count();
        self.count.added = self.clients.added();
    }

    pub(crate) fn run_until(&mut self, until_ns: u64) {
        while self.agenda.next_ns().is_some_and(|next_ns| next_ns <= until_ns) {
            self.step();
        }
        // A node's clock is slewed over time, even without events.
        for _ in 0..8 {
            for node in &mut self.nodes {
                node.observe(until_ns);
            }
        }
        self.now_ns = until_ns;
    }

    pub(crate) fn report_violation(&mut self, violation: String) {
        self.trace.note(self.now_ns, &[2], || violation.clone());
        self.violation.get_or_insert(violation);
    }

    pub(crate) fn plan(&mut self, at_ns: u64, event: Event) {
        self.agenda.plan(at_ns, event);
    }

    pub(crate) fn step(&mut self) {
        let Some((now_ns, event)) = self.agenda.take() else { return };
        self.now_ns = now_ns;
        self.forget_awaited();
        if let Some(Doer { node, restarts, control }) = event.doer() {
            let state = &mut self.nodes[node];
            if control && (self.logs_sleep.is_some() || state.disk_stalled > 0) {
                return self.logs_sleep.as_mut().unwrap_or(&mut state.deferred).push(event);
            }
            if state.paused > 0 {
                return state.deferred.push(event);
            }
            if !state.up || state.restarts != restarts {
                return;
            }
        }
        self.happen(event);
    }

    fn happen(&mut self, event: Event) {
        match event {
            Event::Deliver { to, arrives_ns, packet, .. } => self.deliver(to, arrives_ns, &packet),
            Event::Send { node, worker, to, .. } => self.send_staged(node, worker, to),
            Event::Forwarded { node, worker, sent_ns, message, .. } => {
                self.handle_forwarded(node, worker, sent_ns, &message);
            }
            Event::Timer { node, worker, at_ns, .. } => {
                // Unless it was handled before that.
                if self.nodes[node].workers[worker].timer_ns == Some(at_ns) {
                    self.look_after(node, worker);
                }
            }
            Event::Client { client } => self.resume(client),
            Event::Batch { batcher } => self.ask_for_several(batcher),
            Event::Impatient { client, begun } => self.doubt(client, begun),
            Event::Link { node, worker, other } => self.notice(node, worker, other),
            Event::Receive { to, bytes, .. } => self.receive(to, &bytes),
            Event::Look { node, .. } => {
                self.nodes[node].look_ns = None;
                self.consult(node, TopologyLog::handle_timeout);
            }
            Event::Gossip { to, from, bytes, .. } => self.handle_gossip(to, from, &bytes),
            Event::Probe { node, at_ns, .. } => self.probe(node, at_ns),
            Event::Reach { node, .. } => self.reach(node),
            Event::Unreached { to, from, missed, .. } => self.handle_unreached(to, from, missed),
            Event::Join { node, .. } if self.is_gone(node) => self.dismiss(node),
            Event::Join { node, .. } => self.enter(node),
            Event::Clocks { node, .. } => self.compare_clocks(node),
            Event::Report { node, receiving, .. } => self.report(node, receiving),
            Event::BoundStreamed { node, .. } => self.bound_streamed(node),
            Event::AskToRecover { node, .. } => self.ask_to_recover(node),
            Event::Recover { node, .. } => self.recover(node),
            Event::Compare { node, .. } => self.compare(node),
            Event::Save { node, .. } => self.save(node),
            Event::Adopt { node, worker, .. } => self.adopt(node, worker),
            Event::Flush => self.flush_on(),
            Event::Empty { node, .. } => self.empty_store(node),
            Event::Scan { walker } => self.walk_on(walker),
            Event::Replace => self.replace(),
            Event::AcceptLoss { fault, asked } => self.accept_loss(fault, asked),
            Event::ChangeRing { fault } => self.change_ring(fault),
            Event::Dismiss { node } => self.dismiss(node),
            Event::Begin { fault } => self.fault(fault, true),
            Event::End { fault } => self.fault(fault, false),
        }
    }
}

#[test]
fn worlds_begin_with_two_to_seven_nodes_and_one_to_five_copies() {
    let shapes = || (0..500).map(|seed| draw_shape(&mut fastrand::Rng::with_seed(seed)));
    let (nodes, factor): (BTreeSet<_>, BTreeSet<_>) =
        shapes().map(|(nodes, _, factor)| (nodes, factor)).unzip();
    assert_eq!((nodes, factor), ((2..=7).collect(), (1..=5).collect()));
    assert!(shapes().all(|(nodes, owners, _)| (1..=nodes).contains(&owners)));
}
