//! A simulated node: the production store and clocks, and the workers that share them.

use annulus::cluster::anti_entropy::AntiEntropy;
use annulus::cluster::background::Background;
use annulus::cluster::clock::ClusterClock;
use annulus::cluster::coordinator::{CellAction, ChangeInput, ClientTag, Effect, Effects, Evaluated};
use annulus::cluster::kept_values::KeptValues;
use annulus::cluster::membership::connectivity::{Apart, Connectivity};
use annulus::cluster::recovery::Recovery;
use annulus::cluster::replica::ReplicaRole;
use annulus::cluster::topology::TopologyLog;
use annulus::cluster::view::RoutingView;
use annulus::config::{ShardCount, StoreConfig};
use annulus::message::Reply;
use annulus::message::consensus::PersistentState;
use annulus::message::failure::Failure;
use annulus::message::peer::{OperationId, ReplicaResponse};
use annulus::protocol::peer::{
    encode_answer, encode_last_acceptance, encode_proposal, encode_replica_request,
};
use annulus::seeded_bug::seeded_bug;
use annulus::store::{Store, Sweeper};
use annulus::types::{Epoch, NodeNumber, Timestamp, Version, WallTime};

use crate::agenda::Event;
use crate::changes::{self, Changed};
use crate::clocks::AGREED_FOR;
use crate::comparisons::PART_BITS;
use crate::disks::NodeDisk;
use crate::gossip::Gossip;
use crate::worker::{REQUESTED, Requester, Worker};

/// The hash seed of all stores and rings.
pub(crate) const HASH_SEED: u64 = 7;

/// How far ahead of the latest version the clock bound is written, and at which distance it is raised. Less than in
/// production, so that short delays of the disk have an effect.
const CLOCK_BOUND_AHEAD_MS: u64 = 150;
const CLOCK_BOUND_NEAR_MS: u64 = 100;
const CLOCK_BOUND_INTERVAL_NS: u64 = 5_000_000;

/// Wall time at the start of the simulation.
const START_MS: u64 = 1_700_000_000_000;

/// The result of an operation.
#[derive(Clone, Debug)]
pub(crate) enum OperationResult {
    Written(Version),
    Changed(Changed, Option<Version>),
    Value(Vec<u64>, Version),
    Nothing,
    Refused,
    Unknown,
}

/// Collects the effects of a coordinator until the call has returned.
#[derive(Default)]
pub(crate) struct Sink {
    pub(crate) sent: Vec<Sent>,
    pub(crate) replies: Vec<(ClientTag, OperationResult)>,
    /// Origins of proposals, for the responses.
    pub(crate) requesters: Vec<Requester>,
    /// Their encoded responses.
    pub(crate) answers: Vec<(Requester, Vec<u8>)>,
    /// Versions of keys, and the versions that they are based on.
    pub(crate) built: Vec<(Vec<u8>, Option<Version>, Version)>,
}

/// A message to a node.
pub(crate) struct Sent {
    pub(crate) to: NodeNumber,
    pub(crate) operation: OperationId,
    pub(crate) bytes: Vec<u8>,
    /// Whether it contains a proposal, which must not be duplicated.
    pub(crate) proposes: bool,
    /// Whether it may be delayed.
    pub(crate) may_wait: bool,
}

impl Effects for Sink {
    fn decide(&mut self, input: &ChangeInput<'_>, decision: &mut Evaluated) -> CellAction {
        changes::decide(input, decision)
    }

    fn note_built(&mut self, key: &[u8], base: Option<Version>, version: Version) {
        self.built.push((key.to_vec(), base, version));
    }

    fn emit(&mut self, effect: Effect<'_>) {
        if let Some((ClientTag(tag), result)) = effect.as_answer()
            && tag >= REQUESTED
        {
            let requester = self.requesters[(tag - REQUESTED) as usize];
            let mut bytes = Vec::new();
            encode_answer(&ReplicaResponse { operation: requester.operation, result }, &mut bytes);
            return self.answers.push((requester, bytes));
        }
        match effect {
            Effect::Respond { to, answer } => {
                let mut bytes = Vec::new();
                encode_answer(&answer, &mut bytes);
                let (operation, proposes, may_wait) = (answer.operation, false, true);
                self.sent.push(Sent { to, operation, bytes, proposes, may_wait });
            }
            Effect::Leave { client: ClientTag(tag), acceptance } => {
                let requester = self.requesters[(tag - REQUESTED) as usize];
                let mut bytes = Vec::new();
                encode_last_acceptance(requester.operation, &acceptance, &mut bytes);
                self.answers.push((requester, bytes));
            }
            Effect::Forget { .. } => {}
            Effect::Send { to, request, may_wait } => {
                let mut bytes = Vec::new();
                encode_replica_request(&request, &mut bytes);
                self.sent.push(Sent { to, operation: request.operation, bytes, proposes: false, may_wait });
            }
            Effect::Propose { to, proposal } => {
                let mut bytes = Vec::new();
                encode_proposal(&proposal, &mut bytes);
                self.sent.push(Sent {
                    to,
                    operation: proposal.operation,
                    bytes,
                    proposes: true,
                    may_wait: false,
                });
            }
            Effect::ChangeDone { client, reply } => {
                let (changed, version) = changes::read(reply);
                self.replies.push((client, OperationResult::Changed(changed, version)));
            }
            Effect::Reply { client, outcome } => {
                let told = match outcome {
                    Ok(Reply::Written { version }) => OperationResult::Written(version),
                    Ok(Reply::Value { version, value, .. }) => {
                        OperationResult::Value(changes::tokens(value), version)
                    }
                    Ok(_) => OperationResult::Nothing,
                    Err(Failure::Refused(_)) => OperationResult::Refused,
                    Err(Failure::Unknown(_)) => OperationResult::Unknown,
                };
                self.replies.push((client, told));
            }
        }
    }
}

/// A node.
pub(crate) struct Node {
    pub(crate) number: NodeNumber,
    /// Its name: the index of the first node with that name.
    pub(crate) name: usize,
    /// Whether another process has replaced it, or is about to.
    pub(crate) replaced: bool,
    /// Number of starts, which identifies its process.
    pub(crate) restarts: u32,
    /// The process id in the topology log.
    pub(crate) process_id: u64,
    pub(crate) log: TopologyLog,
    /// The persistent state of its log.
    pub(crate) persistent_state: PersistentState,
    /// Its wall time at the last event.
    pub(crate) wall: WallTime,
    /// Upper bound of forgotten promises.
    pub(crate) fence: WallTime,
    /// The rebalance for which it lacks data.
    pub(crate) receiving: Option<Epoch>,
    /// The last flush for which its process has emptied the store.
    pub(crate) emptied: Epoch,
    /// The last rebalance for which it has dropped its leftovers.
    pub(crate) cleaned: Epoch,
    /// Whether it ends during its next write of metadata.
    pub(crate) ends_writing: bool,
    /// The transfer of missing data.
    pub(crate) recovery: Option<Recovery>,
    /// Its budget for background work.
    pub(crate) background: Background,
    /// The next timeout of that transfer.
    pub(crate) recover_ns: u64,
    /// Its anti-entropy rounds, and when they continue.
    pub(crate) rounds: AntiEntropy,
    pub(crate) compare_ns: u64,
    /// Its failure detector.
    pub(crate) gossip: Gossip,
    /// Which live nodes do not reach each other, and whether it checks that at present.
    pub(crate) connectivity: Connectivity,
    pub(crate) looks: bool,
    /// What its workers know of that.
    pub(crate) apart: Apart,
    /// The next timeout of its log.
    pub(crate) look_ns: Option<u64>,
    pub(crate) up: bool,
    /// Since when it is down.
    pub(crate) down_since_ns: u64,
    /// Number of faults that pause it.
    pub(crate) paused: u32,
    /// When it was last paused.
    pub(crate) paused_ns: u64,
    /// When it resumed.
    pub(crate) resumed_ns: u64,
    /// Events that happened while it was paused.
    pub(crate) deferred: Vec<Event>,
    pub(crate) store: Store,
    /// Where its changes are saved, and whether its process has started with them.
    pub(crate) disk: Option<NodeDisk>,
    pub(crate) keeps_data: bool,
    /// What it has loaded, whether it was decided what becomes of that, and whether it keeps that while it recovers.
    pub(crate) kept: KeptValues,
    pub(crate) knows_values: bool,
    pub(crate) keeps_values: bool,
    /// Whether its disk survives the end of the present process.
    pub(crate) disk_survives: bool,
    /// Its workers; the first one handles recovery for all.
    pub(crate) workers: Vec<Worker>,
    pub(crate) clock: ClusterClock,
    /// The persisted clock bound: no version beyond it may be issued or stored.
    pub(crate) clock_bound: WallTime,
    /// When it is read again: not between two copies of one message, which no connection delivers.
    clock_bound_at_ns: u64,
    /// The latest version that was requested.
    pub(crate) wanted: WallTime,
    /// Number of faults that block its disk.
    pub(crate) disk_stalled: u32,
    /// The error of the machine's clock.
    pub(crate) clock_error_ms: i64,
    pub(crate) clock_drift_ppm: i64,
}

impl Node {
    pub(crate) fn new(
        name: usize,
        number: NodeNumber,
        persistent_state: &PersistentState,
        workers: usize,
        seed: u64,
        now: Timestamp,
    ) -> Self {
        let numbers = || persistent_state.snapshot.topology.nodes.keys().copied();
        let worker = |worker| Worker::new(worker, workers, number, numbers(), seed);
        Self {
            number,
            name,
            replaced: false,
            restarts: 0,
            process_id: name as u64 + 1,
            log: TopologyLog::new(persistent_state, number, seed.wrapping_add(name as u64), now),
            persistent_state: persistent_state.clone(),
            gossip: Gossip::default(),
            connectivity: Connectivity::new(number),
            looks: false,
            apart: Apart::new(),
            look_ns: None,
            wall: WallTime(0),
            fence: WallTime(0),
            receiving: None,
            emptied: Epoch(0),
            cleaned: Epoch(0),
            ends_writing: false,
            recovery: None,
            background: Background::new(1),
            recover_ns: u64::MAX,
            rounds: AntiEntropy::new(PART_BITS),
            compare_ns: u64::MAX,
            up: true,
            down_since_ns: 0,
            paused: 0,
            paused_ns: 0,
            resumed_ns: 0,
            deferred: Vec::new(),
            store: new_store(),
            disk: None,
            keeps_data: false,
            kept: KeptValues::Nothing,
            knows_values: false,
            keeps_values: false,
            disk_survives: false,
            workers: (0..workers).map(worker).collect(),
            clock: ClusterClock::new(AGREED_FOR),
            clock_bound: WallTime(0),
            clock_bound_at_ns: 0,
            wanted: WallTime(0),
            disk_stalled: 0,
            clock_error_ms: 0,
            clock_drift_ppm: 0,
        }
    }

    /// Saves its changes from now on, to a disk that may be synced later.
    pub(crate) fn get_disk(&mut self, syncs_later: bool, seed: u64) {
        let disk = NodeDisk::new(syncs_later, seed.rotate_left(8) ^ u64::from(self.number.0));
        self.disk.insert(disk).load(&self.store, self.process_id);
    }

    /// Restarts it as a new process, which the log does not contain yet. It has the data that were saved, unless it has
    /// lost its disk.
    pub(crate) fn restart(&mut self, process_id: u64, seed: u64, now: Timestamp, loses_disk: bool) {
        self.restarts += 1;
        self.up = true;
        self.process_id = process_id;
        self.log = TopologyLog::new(&self.persistent_state, self.number, seed, now);
        (self.look_ns, self.gossip) = (None, Gossip::default());
        (self.connectivity, self.looks) = (Connectivity::new(self.number), false);
        (self.recovery, self.receiving) = (None, None);
        self.background = Background::new(1);
        self.recover_ns = u64::MAX;
        (self.rounds, self.compare_ns) = (AntiEntropy::new(PART_BITS), u64::MAX);
        (self.emptied, self.cleaned) = (Epoch(0), Epoch(0));
        self.fence = self.clock_bound;
        self.store = new_store();
        let disk = self.disk.as_ref().filter(|_| !loses_disk);
        self.kept = disk.map_or(KeptValues::Nothing, |disk| disk.kept);
        self.keeps_data = matches!(self.kept, KeptValues::All(_));
        (self.knows_values, self.keeps_values) = (false, false);
        if loses_disk && self.disk.is_some() {
            self.get_disk(false, seed);
        } else if let Some(disk) = &mut self.disk {
            disk.load(&self.store, process_id);
            seeded_bug!(ExpiredDroppedAtLoad => self.store.sweep(&mut Sweeper::new(0, 1), self.wall, usize::MAX));
        }
        self.clock = ClusterClock::new(AGREED_FOR);
        self.workers.iter_mut().for_each(|worker| worker.restart(seed));
    }

    /// The view of the worker that handles recovery.
    pub(crate) fn view(&self) -> &RoutingView {
        &self.workers[0].view
    }

    /// The latest epoch that all workers have adopted.
    pub(crate) fn adopted(&self) -> Epoch {
        self.workers.iter().map(|worker| worker.replica.epoch).min().expect("there is a worker")
    }

    /// Whether the node is active in the view of all its workers.
    pub(crate) fn is_active(&self) -> bool {
        self.up && self.workers.iter().all(|it| it.entered && it.replica.role == ReplicaRole::Active)
    }

    /// The machine's clock at `now_ns`.
    pub(crate) fn machine(&self, now_ns: u64) -> WallTime {
        let drift_ms = (now_ns as i64 / 1_000_000) * self.clock_drift_ppm / 1_000_000;
        WallTime((START_MS + now_ns / 1_000_000).saturating_add_signed(self.clock_error_ms + drift_ms))
    }

    /// The node's wall time at `now_ns`; also passes it to its coordinators.
    pub(crate) fn observe(&mut self, now_ns: u64) -> WallTime {
        let wall = self.clock.show(Timestamp(now_ns), self.machine(now_ns));
        self.wall = wall;
        // A message that arrives at the moment of resuming may have arrived during the pause.
        let stopped_ns = if now_ns == self.resumed_ns { now_ns - self.paused_ns } else { 0 };
        for worker in &mut self.workers {
            worker.coordinator.observe(Timestamp(now_ns), wall);
            worker.replica.suspended_ms = stopped_ns / 1_000_000;
            self.wanted = self.wanted.max(worker.coordinator.latest());
        }
        if now_ns >= self.clock_bound_at_ns {
            self.clock_bound_at_ns = now_ns + CLOCK_BOUND_INTERVAL_NS;
            if self.disk_stalled == 0 && self.clock_bound.0 < self.wanted.0 + CLOCK_BOUND_NEAR_MS {
                self.clock_bound = WallTime(self.wanted.0 + CLOCK_BOUND_AHEAD_MS);
            }
        }
        for worker in &mut self.workers {
            worker.replica.clock_bound = self.clock_bound;
            worker.coordinator.set_clock_bound(self.clock_bound);
        }
        wall
    }
}

pub(crate) fn new_store() -> Store {
    let shards = ShardCount::new(2).expect("a power of two");
    let config = StoreConfig { shards, hash_seed: HASH_SEED, ..StoreConfig::default() };
    // A small limit, so that some promises are evicted.
    Store::new(&config).with_promises_max(8)
}
