//! The topology log in the simulation: each node runs it, and serves keys according to its state.
//!
//! Invariant: a node's disk contains the state that its log has written. A process serves nothing before the log
//! contains it, as far as it knows. Workers adopt a new state of the log after individual delays.

use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

use annulus::cluster::recovery::Recovery;
use annulus::cluster::replica::ReplicaRole;
use annulus::cluster::ring::Ring;
use annulus::cluster::topology::{ChangeStatus, RaftEffect, TopologyLog};
use annulus::message::consensus::{PersistentState, Snapshot, VoterSet};
use annulus::message::control::ControlMessage;
use annulus::message::topology::{
    Denial, JoinRequest, NodeState, ProtocolVersions, Settings, Topology, TopologyChange,
};
use annulus::protocol::FrameLimits;
use annulus::protocol::control::{decode_control, encode_control};
use annulus::protocol::frame::{Split, split_frame};
use annulus::seeded_bug::seeded_bug;
use annulus::types::{ClusterId, Durability, Epoch, NodeNumber, ProcessId, Stamp, Timestamp, WriterId};

use crate::agenda::Event;
use crate::disks::NodeDisk;
use crate::network::REPEATED_WITHIN_NS;
use crate::node::HASH_SEED;
use crate::worker::Worker;
use crate::world::{MS, World};

/// Interval of requests to join.
pub(crate) const ASK_PAUSE_NS: u64 = 100 * MS;

/// The ring of each epoch, computed once.
#[derive(Default)]
pub(crate) struct Rings(BTreeMap<Epoch, (Arc<Ring>, Option<Arc<Ring>>)>);

impl Rings {
    /// The current ring, and the next one during a rebalance.
    fn of(&mut self, topology: &Topology) -> (Arc<Ring>, Option<Arc<Ring>>) {
        let both = || (Arc::new(topology.ring()), topology.next_ring().map(Arc::new));
        self.0.entry(topology.epoch).or_insert_with(both).clone()
    }
}

/// The request of a node's process to join the log.
pub(crate) fn join_request(node: usize, process_id: u64, was: Option<NodeNumber>) -> JoinRequest {
    let address = "127.0.0.1:1".parse().expect("an address");
    // A process that starts later has the next release of the program.
    let oldest = ProtocolVersions::OWN.newest;
    let protocol = ProtocolVersions { oldest, newest: oldest + u8::from(process_id >= 1 << 32) };
    JoinRequest {
        name: format!("n{node}").parse().expect("a name"),
        process_id: ProcessId(NonZeroU64::new(process_id).unwrap_or(NonZeroU64::MIN)),
        previous_number: was,
        keeps_data: false,
        replaces: false,
        peer_address: address,
        client_address: address.into(),
        zone: "z".parse().expect("a name"),
        virtual_nodes: 4,
        protocol,
    }
}

/// The nodes whose data was given up.
pub(crate) fn revoked(topology: &Topology) -> impl Iterator<Item = NodeNumber> {
    let revoked = topology.nodes.iter().filter(|(_, node)| node.state == NodeState::Revoked);
    revoked.map(|(&number, _)| number)
}

/// A topology, for the trace.
fn described(topology: &Topology) -> String {
    let Topology { epoch, replicas_per_key, rebalance, flush, nodes, .. } = topology;
    let states: Vec<String> =
        nodes.iter().map(|(number, node)| format!("{} {}", number.0, node.state)).collect();
    format!("{epoch:?}: {replicas_per_key} replicas, {}, {rebalance:?}, {flush:?}", states.join(", "))
}

/// The initial disk contents of nodes in a cluster that has just opened.
pub(crate) fn founded(
    nodes: usize,
    voters_max: usize,
    owners: usize,
    replication_factor: u8,
    operation_timeout_ms: u32,
) -> PersistentState {
    let settings = Settings {
        replication_factor,
        bootstrap_expect: owners as u16,
        drift_max_ms: 500,
        operation_timeout_ms,
        value_bytes_max: 16 << 20,
        durability: Durability::None,
    };
    let mut topology = Topology::new(ClusterId(1), HASH_SEED, settings);
    for node in 0..nodes {
        topology
            .apply(&TopologyChange::Join(join_request(node, node as u64 + 1, None)))
            .expect("it may enter");
    }
    let mut voters: Vec<_> = topology.nodes.keys().copied().collect();
    let learners = voters.split_off(voters.len().min(voters_max));
    let voter_set = VoterSet { voters, learners, ..VoterSet::default() };
    let snapshot = Snapshot { index: 1, term: 1, voter_set, topology };
    PersistentState { term: 1, vote: None, commit: 1, snapshot, entries: Vec::new() }
}

impl World {
    /// The index of the node with this number.
    pub(crate) fn index_of(&self, number: NodeNumber) -> Option<usize> {
        self.nodes.iter().position(|node| node.number == number)
    }

    /// A node receives a message of another's log.
    pub(crate) fn receive(&mut self, to: usize, bytes: &[u8]) {
        let Ok(Split::Frame(frame)) = split_frame(bytes, &FrameLimits::default()) else {
            panic!("it was encoded")
        };
        let Ok(ControlMessage::Consensus(message)) = decode_control(frame) else { panic!("it was encoded") };
        self.trace.note_bytes(bytes);
        self.consult(to, |log, now, out| log.handle(now, &message, out));
    }

    /// Calls a node's log, and carries out its effects.
    pub(crate) fn consult<R>(
        &mut self,
        number: usize,
        act: impl FnOnce(&mut TopologyLog, Timestamp, &mut Vec<RaftEffect>) -> R,
    ) -> R {
        // If the node ends before the state is written, the state is not committed.
        let could_end = self.nodes[number].ends_writing && self.can_lose(number);
        let mut orders = Vec::new();
        let result = act(&mut self.nodes[number].log, Timestamp(self.now_ns), &mut orders);
        let mut changed = false;
        for order in orders {
            match order {
                RaftEffect::Persist(persistent_state) => {
                    assert_eq!(persistent_state.fault(), None, "a restart goes on from it");
                    let ends = could_end && self.nodes[number].ends_writing && self.can_lose(number);
                    if !ends || self.random.bool() {
                        self.nodes[number].persistent_state = *persistent_state;
                    }
                    if ends {
                        self.count.torn += 1;
                        self.nodes[number].ends_writing = false;
                        self.crash(number);
                        break;
                    }
                }
                RaftEffect::Send(message) => {
                    let Some(to) = self.index_of(message.to) else { continue };
                    let mut bytes = Vec::new();
                    encode_control(&ControlMessage::Consensus(message), &mut bytes);
                    self.send_control(number, to, &bytes);
                }
                RaftEffect::Changed => {
                    changed = true;
                    // Workers may be busy with a long task.
                    let restarts = self.nodes[number].restarts;
                    for worker in 0..self.nodes[number].workers.len() {
                        let longest_ns =
                            if self.random.u8(..4) == 0 || self.bias.busy { 300 * MS } else { 2 * MS };
                        let later_ns = self.random.u64(..longest_ns);
                        self.plan(self.now_ns + later_ns, Event::Adopt { node: number, worker, restarts });
                    }
                }
                RaftEffect::Rejected { .. } => {}
                RaftEffect::Elected(leadership) => {
                    let leader = leadership.leader.map_or(0, |leader| u64::from(leader.0));
                    self.trace.note(self.now_ns, &[10, number as u64, leader, leadership.term], || {
                        format!("node {number} finds {leader} to lead in term {}", leadership.term)
                    });
                }
            }
        }
        if changed {
            self.update_members(number);
            self.dismiss_dropped(number);
        }
        self.note_loss(number);
        let node = &self.nodes[number];
        if node.log.leads() {
            let (term, leader) = (node.log.leadership().term, node.number);
            if let Some(why) = self.leaders.see(term, leader) {
                self.two_leaders.get_or_insert(why);
            }
        }
        let (at_ns, restarts) = (node.log.next_timeout().0.max(self.now_ns), node.restarts);
        if node.look_ns.is_none_or(|planned_ns| at_ns < planned_ns) {
            self.nodes[number].look_ns = Some(at_ns);
            self.plan(at_ns, Event::Look { node: number, restarts });
        }
        result
    }

    fn send_control(&mut self, from: usize, to: usize, bytes: &[u8]) {
        let (random, traffic) = (&mut self.random, &mut self.count.traffic);
        let fate = self.network.send(random, self.now_ns, from, to, Some(REPEATED_WITHIN_NS), traffic);
        let to_restarts = self.nodes[to].restarts;
        for at_ns in fate.arrives_ns.into_iter().flatten() {
            self.plan(at_ns, Event::Receive { to, to_restarts, bytes: bytes.to_vec() });
        }
    }

    /// A process requests to join from any reachable node, follows redirects, and repeats this until it knows that it
    /// has joined.
    pub(crate) fn enter(&mut self, number: usize) {
        let node = &self.nodes[number];
        let mut join_request = join_request(node.name, node.process_id, Some(node.number));
        join_request.keeps_data = node.keeps_data;
        let restarts = node.restarts;
        if !self.retry(number, &TopologyChange::Join(join_request)) {
            self.plan(self.now_ns + ASK_PAUSE_NS, Event::Join { node: number, restarts });
        }
    }

    /// A node that has recovered its data requests to become active.
    pub(crate) fn report(&mut self, number: usize, receiving: Option<Epoch>) {
        let node = &self.nodes[number];
        let reported = |recovery: &&Recovery| node.receiving == receiving && !recovery.is_open();
        let Some(recovery) = node.recovery.as_ref().filter(reported) else {
            // The ring has changed since then, and the transfer has started again.
            return;
        };
        let latest = recovery.latest().max(node.fence);
        let (restarts, epoch) = (node.restarts, node.view().epoch);
        if node.adopted() < epoch {
            // A worker that is still in an earlier epoch may accept writes that belong to other nodes.
            return self.plan(self.now_ns + MS, Event::Report { node: number, restarts, receiving });
        }
        let complete = recovery.is_complete(node.view());
        let (node, topology) = (node.number, node.log.topology());
        let own =
            topology.nodes.get(&node).filter(|own| own.process_id.0.get() == self.nodes[number].process_id);
        let command = own.map(|own| own.incarnation).map(|incarnation| match receiving {
            Some(since) => TopologyChange::Transferred { node, incarnation, since, epoch, latest },
            None => TopologyChange::Recovered { node, incarnation, epoch, latest, complete },
        });
        if command.is_none_or(|command| !self.retry(number, &command)) {
            self.plan(self.now_ns + ASK_PAUSE_NS, Event::Report { node: number, restarts, receiving });
        }
    }

    /// Requests a command from a node, and follows its redirects. Returns whether the node knows that it was applied.
    pub(crate) fn retry(&mut self, number: usize, command: &TopologyChange) -> bool {
        if self.nodes[number].log.topology().has(command) {
            return true;
        }
        let mut place = self.random.usize(..self.nodes.len());
        for _ in 0..2 {
            let asked = &self.nodes[place];
            let reached = number == place || self.network.is_connected(number, place);
            if !reached || !asked.up || asked.paused + asked.disk_stalled > 0 {
                break;
            }
            let ask = if self.bias.confirms_flushes { TopologyLog::ask_in_time } else { TopologyLog::ask };
            let result = self.consult(place, |log, now, out| ask(log, now, command, out));
            self.trace.note(self.now_ns, &[11, number as u64, place as u64], || {
                format!("node {number} asks node {place} for {command:?}: {result:?}")
            });
            match result {
                ChangeStatus::NotLeader(Some(leader)) => {
                    place = self.index_of(leader).expect("nobody has gone");
                }
                // The report is repeated later with its current state; or the leader does not consider a node dead yet,
                // or too many are; or the node was removed from the ring while it recovered, or was revoked.
                ChangeStatus::Denied(
                    Denial::ReportOutdated(_)
                    | Denial::NodesMissing { .. }
                    | Denial::KeysMove(_)
                    | Denial::RingChanged(_)
                    | Denial::CannotRebalance
                    | Denial::NothingToRecover(_)
                    | Denial::StillRecovering(_)
                    | Denial::Alive(_)
                    | Denial::HolderAlive(_)
                    | Denial::IsNeeded(_),
                ) => break,
                // Too many are dead for their removal.
                ChangeStatus::Denied(Denial::OutOfBounds(why))
                    if why.contains("most replicas of some keys") =>
                {
                    break;
                }
                // The node has left, and does not know it yet.
                ChangeStatus::Denied(Denial::StaleIncarnation(_))
                    if matches!(command, TopologyChange::Flush { .. }) =>
                {
                    break;
                }
                ChangeStatus::Denied(denial) => {
                    self.report_violation(format!("node {number} is denied: {denial}"));
                    return true;
                }
                ChangeStatus::Done | ChangeStatus::InProgress | ChangeStatus::NotLeader(None) => break,
            }
        }
        false
    }

    /// A worker adopts the state of its node's log.
    pub(crate) fn adopt(&mut self, number: usize, worker: usize) {
        let node = &mut self.nodes[number];
        let stepped = node.clock.follow(Timestamp(self.now_ns), node.log.clocks_at_least());
        self.count.clock_steps += u64::from(stepped);
        let topology = node.log.topology();
        let own = topology.nodes.get(&node.number).filter(|own| own.process_id.0.get() == node.process_id);
        let Some(own) = own else { return };
        let Worker { coordinator, view, replica, entered, .. } = &mut node.workers[worker];
        view.set_streamed(topology.streamed());
        let flushes = topology.flush.pending.contains(&node.number);
        seeded_bug!(ServedBeforeFlushed => let flushes = false);
        if view.epoch == topology.epoch && *entered && flushes == (replica.role == ReplicaRole::Flushing) {
            coordinator.adopt(Arc::new(view.clone()), &mut self.sink);
            return self.carry_out(number, worker);
        }
        let epoch = topology.epoch;
        self.trace.note(self.now_ns, &[7, number as u64, worker as u64, epoch.0], || {
            format!("worker {worker} of node {number} adopts {}", described(topology))
        });
        self.count.epochs += 1;
        let (incarnation, index) = (own.incarnation.0, worker as u32);
        seeded_bug!(ClockReused => let incarnation = u32::from(node.number.0));
        seeded_bug!(WorkersShareAWriter => let index = 0);
        coordinator.become_writer(WriterId::new(incarnation, index).expect("few are started"));
        let timeout_ms = topology.settings.operation_timeout_ms;
        coordinator.set_times(Duration::from_millis(u64::from(timeout_ms)), replica.drift_max);
        *entered = true;
        (view.epoch, view.flushed) = (epoch, topology.flush.epoch);
        (view.protocol, view.receiving) = (self.bias.protocol(), topology.receiving(node.number));
        let moved = view.next_ring.is_some() && topology.rebalance.is_none();
        (view.ring, view.next_ring) = self.rings.of(topology);
        replica.epoch = epoch;
        let recovers = |node: &&NodeNumber| topology.nodes[*node].state == NodeState::Recovering;
        let recovering: Vec<NodeNumber> = topology.nodes.keys().filter(recovers).copied().collect();
        let own_recovers = recovering.contains(&node.number);
        view.set_recovering(recovering);
        view.set_revoked(revoked(topology));
        seeded_bug!(RevokedCounted => view.set_revoked([]));
        let state = own.state;
        seeded_bug!(RevokedCounted => let state = if state == NodeState::Revoked { NodeState::Active } else { state });
        replica.role = match state {
            _ if flushes => ReplicaRole::Flushing,
            NodeState::Unassigned | NodeState::Revoked => ReplicaRole::Absent,
            _ if own_recovers => ReplicaRole::Recovering,
            _ => ReplicaRole::Active,
        };
        if own.state == NodeState::Active && node.fence.0 > 0 {
            node.store.raise_fence(Stamp::last_of(node.fence));
        }
        if own.state == NodeState::Active {
            (node.knows_values, node.keeps_values) = (true, false);
            NodeDisk::mark_whole(&mut node.disk, node.process_id);
        }
        coordinator.adopt(Arc::new(view.clone()), &mut self.sink);
        if topology.rebalance.is_none() && node.adopted() >= epoch && self.random.bool() {
            // At some time, a node drops the keys that it does not own any more.
            let (ring, number) = (Arc::clone(&node.view().ring), node.number);
            node.store.drop_unowned(0, usize::MAX / 2, |token| ring.preference_list(token).contains(&number));
        }
        if moved {
            self.note_moved();
        }
        if worker == 0 {
            self.begin_recovery(number, own_recovers);
        }
        self.carry_out(number, worker);
        if worker == 0 {
            self.recover(number);
            self.plan_comparison(number, self.now_ns);
        }
    }

    /// Starts the transfer of missing data in a new epoch, if there is any.
    fn begin_recovery(&mut self, number: usize, own_recovers: bool) {
        let node = &mut self.nodes[number];
        let keeps_values = own_recovers && node.keep_values();
        let topology = node.log.topology();
        if topology.flush.pending.contains(&node.number) {
            node.recovery = None;
            let restarts = node.restarts;
            return self.plan(self.now_ns, Event::Empty { node: number, restarts });
        }
        let (receiving, bounds) =
            (topology.receiving(node.number), topology.is_to_bound_streamed(node.number));
        if receiving != node.receiving || !own_recovers && receiving.is_none() {
            node.recovery = None;
        }
        node.receiving = receiving;
        if (own_recovers || receiving.is_some()) && node.recovery.is_none() {
            node.store.forget_floors();
            let (ring, number) = (Arc::clone(&node.view().ring), node.number);
            let keeps =
                |token| (!own_recovers || keeps_values) && ring.preference_list(token).contains(&number);
            let keeps = |token| {
                seeded_bug!(LeftoversKept => return true);
                keeps(token)
            };
            node.store.drop_unowned(0, usize::MAX / 2, keeps);
            node.cleaned = receiving.unwrap_or(node.cleaned);
            let salvages = node.disk.is_some();
            node.recovery = Some(Recovery::new(Duration::from_millis(100)).salvaging(salvages));
        }
        let restarts = node.restarts;
        if topology.nodes.get(&node.number).is_some_and(|own| own.state == NodeState::Revoked) {
            self.plan(self.now_ns, Event::AskToRecover { node: number, restarts });
        }
        if bounds {
            self.plan(self.now_ns, Event::BoundStreamed { node: number, restarts });
        }
    }

    /// A node reports to the log up to which time it may hold streamed cells, after a rebalance was cancelled.
    pub(crate) fn bound_streamed(&mut self, number: usize) {
        let node = &self.nodes[number];
        let (restarts, node, until, topology) =
            (node.restarts, node.number, node.clock_bound, node.log.topology());
        if !topology.is_to_bound_streamed(node) {
            return;
        }
        if self.nodes[number].adopted() < topology.epoch {
            return self.plan(self.now_ns + MS, Event::BoundStreamed { node: number, restarts });
        }
        let incarnation = topology.nodes[&node].incarnation;
        if !self.retry(number, &TopologyChange::BoundStreamed { node, incarnation, until }) {
            self.plan(self.now_ns + ASK_PAUSE_NS, Event::BoundStreamed { node: number, restarts });
        }
    }

    /// A recovering node requests missing data, and reports when it is complete.
    pub(crate) fn recover(&mut self, number: usize) {
        let now = Timestamp(self.now_ns);
        let node = &mut self.nodes[number];
        node.observe(self.now_ns);
        let Some(mut recovery) = node.recovery.take() else { return };
        let mut asked = Vec::new();
        recovery.resume(now, &node.workers[0].view, |to, fetch| asked.push((to, fetch)));
        let (whole, restarts) = (recovery.is_recovered(&node.workers[0].view), node.restarts);
        let fence = node.fence.max(recovery.latest());
        // What was received must survive a loss of power, too.
        let early = node.wall <= fence || whole && recovery.is_open() && !node.is_synced();
        if whole && !early {
            // It is also bound by the promises of its sources, from the time before it becomes active.
            node.fence = fence;
            node.store.raise_fence(Stamp::last_of(fence));
        }
        let again_ns = match recovery.next_timeout() {
            _ if whole && early => self.now_ns + 10 * MS,
            Some(Timestamp(at_ns)) if !whole => at_ns.max(self.now_ns + MS),
            _ => u64::MAX,
        };
        if node.recover_ns <= self.now_ns {
            node.recover_ns = u64::MAX;
        }
        let reports = whole && !early && recovery.is_open();
        if reports {
            // It may end before it learns that the log has its report.
            NodeDisk::mark_whole(&mut node.disk, node.process_id);
        }
        recovery.report(reports, |_| true);
        node.recovery = Some(recovery);
        let (receiving, planned_ns) = (node.receiving, node.recover_ns);
        node.recover_ns = planned_ns.min(again_ns);
        if again_ns < planned_ns {
            self.plan(again_ns, Event::Recover { node: number, restarts });
        }
        if reports {
            self.plan(self.now_ns, Event::Report { node: number, restarts, receiving });
        }
        if !self.nodes[number].store.journal().is_saved() {
            self.write_soon(number);
        }
        asked.iter().for_each(|(source, fetch)| self.fetch(number, *source, fetch));
    }
}
