//! Three replicas, clients, and a network that loses, delays, duplicates and reorders messages.
//!
//! The replicas are maps here; everything else is what a node runs. A run is a function of its seed, which every
//! failure names.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::sync::Arc;

use crate::coordinator::effects::KeyReply;
use crate::coordinator::*;
use crate::replica::{Accepted, Cells, Full, Merged, Replica, ReplicaRole, Source, Superseded};
use annulus_core::types::{Epoch, KeyHash, RequestContext, Version, WriterId, Zone};
use annulus_protocol::message::peer::{
    Cell, Content, OperationId, Rank, ReplicaRequest, ReplicaTask, Room, Supersession,
};
use annulus_protocol::ring::{Member, Ring};

/// A cell that owns its value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Kept {
    rank: Rank,
    /// `None` if the key was removed.
    value: Option<u64>,
}

#[derive(Default)]
struct Map(RefCell<BTreeMap<Vec<u8>, Kept>>);

/// Values are numbers, so that a map can own them.
fn number(value: &[u8]) -> u64 {
    u64::from_le_bytes(value.try_into().unwrap())
}

impl Cells for Map {
    fn inspect<R>(&self, key: &[u8], read: impl FnOnce(Option<Cell<'_>>) -> R) -> R {
        let kept = self.0.borrow().get(key).copied();
        let bytes = kept.and_then(|kept| kept.value).map(u64::to_le_bytes);
        read(kept.map(|kept| Cell {
            version: kept.rank.version,
            content: match &bytes {
                Some(value) => Content::string(value, None),
                None => Content::Tombstone,
            },
        }))
    }

    fn merge(&self, key: &[u8], cell: Cell<'_>, _: Source, _now: WallTime) -> Result<Merged, Full> {
        let mut map = self.0.borrow_mut();
        let existed = match map.get(key) {
            Some(kept) if kept.rank > cell.rank() => {
                let by = kept.rank.version;
                return Ok(Merged::Newer(Superseded { by, what: Supersession::Plain }));
            }
            Some(kept) => kept.value.is_some(),
            None => false,
        };
        let value = match cell.content {
            Content::Value { value, .. } => Some(number(value)),
            Content::Expired | Content::Hollow { .. } | Content::Tombstone => None,
        };
        map.insert(key.to_vec(), Kept { rank: cell.rank(), value });
        Ok(Merged::Stored { existed })
    }

    fn prepare<R>(
        &self,
        _key: &[u8],
        _ballot: Version,
        _read: impl FnOnce(Result<(Option<Cell<'_>>, Room), Superseded>) -> R,
    ) -> R {
        unreachable!("nothing is agreed on here")
    }

    fn accept(
        &self,
        _key: &[u8],
        _cell: Cell<'_>,
        _next: Option<Version>,
        _now: WallTime,
    ) -> Result<Accepted, Full> {
        unreachable!("nothing is agreed on here")
    }

    fn accept_over(
        &self,
        _: &[u8],
        _: Option<Rank>,
        _: Cell<'_>,
        _: Option<Version>,
        _: WallTime,
    ) -> Result<Accepted, Full> {
        unreachable!("nothing is agreed on here")
    }

    fn accept_patch(&self, _: &[u8], _: Version, _: Cell<'_>, _: Option<Version>) -> Result<Accepted, Full> {
        unreachable!("nothing is agreed on here")
    }

    fn catch_up(&self, _: &[u8], _: Option<Version>, _: Cell<'_>) -> Result<Accepted, Full> {
        unreachable!("nothing is agreed on here")
    }
}

/// A message in transit.
#[derive(Clone)]
enum Packet {
    /// To a replica, from a coordinator.
    ReplicaRequest { to: usize, from: usize, operation: OperationId, key: Vec<u8>, task: OwnedTask },
    /// To a coordinator.
    ReplicaResponse { to: usize, from: usize, operation: OperationId, result: OwnedResult },
}

#[derive(Clone)]
enum OwnedTask {
    Read,
    ReadVersion,
    Write(Kept),
    Repair(Kept),
}

#[derive(Clone)]
enum OwnedResult {
    Cell(Option<Kept>),
    Other(ReplicaResult<'static>),
}

fn own(cell: &Cell<'_>) -> Kept {
    let value = match cell.content {
        Content::Value { value, .. } => Some(number(value)),
        Content::Expired | Content::Hollow { .. } | Content::Tombstone => None,
    };
    Kept { rank: cell.rank(), value }
}

fn lend(kept: Kept, bytes: &mut [u8; 8]) -> Cell<'_> {
    let content = match kept.value {
        Some(value) => {
            *bytes = value.to_le_bytes();
            Content::string(bytes, None)
        }
        None => Content::Tombstone,
    };
    Cell { version: kept.rank.version, content }
}

/// A client's reply, and the steps between which the client waited for it.
#[derive(Clone, Debug)]
pub(super) struct Finished {
    key: u8,
    wrote: Option<u64>,
    begun: u64,
    ended: u64,
    /// The version written or read, and the value read; `None` if the outcome was not `Done`.
    pub(super) done: Option<(Version, Option<u64>)>,
}

pub(super) struct World {
    random: fastrand::Rng,
    pub(super) step: u64,
    pub(super) coordinators: Vec<Coordinator>,
    maps: Vec<Map>,
    packets: Vec<Packet>,
    waiting: BTreeMap<u64, Finished>,
    pub(super) reported: Vec<Finished>,
    /// One packet in `faults` is lost, and as many are duplicated; 0: none.
    faults: u32,
}

pub(super) const NODES: usize = 3;

impl World {
    /// Whether no message is under way.
    pub(super) fn is_quiet(&self) -> bool {
        self.packets.is_empty()
    }

    pub(super) fn new(seed: u64, faults: u32) -> Self {
        let members: Vec<Member> = (0..NODES as u16)
            .map(|node| Member {
                node: NodeNumber(node),
                token_owner: NodeNumber(node),
                zone: Zone(0),
                virtual_nodes: 8,
            })
            .collect();
        let ring = Arc::new(Ring::new(&members, NonZeroUsize::new(3).unwrap(), 1));
        let coordinator = |node: u16| {
            let nodes = (0..NODES as u16).map(NodeNumber);
            let view = RoutingView::new(Epoch(1), Arc::clone(&ring), NodeNumber(node), nodes);
            let clock = HybridClock::new(WriterId(u32::from(node)));
            Coordinator::new(Arc::new(view), clock, CoordinatorConfig::default(), seed ^ u64::from(node))
        };
        Self {
            random: fastrand::Rng::with_seed(seed),
            step: 0,
            coordinators: (0..NODES as u16).map(coordinator).collect(),
            maps: (0..NODES).map(|_| Map::default()).collect(),
            packets: Vec::new(),
            waiting: BTreeMap::new(),
            reported: Vec::new(),
            faults,
        }
    }

    pub(super) fn now(&self) -> Timestamp {
        // A step is 100 microseconds.
        Timestamp(self.step * 100_000)
    }

    /// Runs `act` on a coordinator and carries out its effects.
    pub(super) fn with(
        &mut self,
        node: usize,
        act: impl FnOnce(&mut Coordinator, &mut dyn FnMut(Effect<'_>)),
    ) {
        let mut sent = Vec::new();
        let mut replies = Vec::new();
        act(&mut self.coordinators[node], &mut |effect| match effect {
            Effect::Send { to, request, .. } => {
                let task = match request.task {
                    ReplicaTask::Read => OwnedTask::Read,
                    ReplicaTask::ReadVersion => OwnedTask::ReadVersion,
                    ReplicaTask::Write(cell) => OwnedTask::Write(own(&cell)),
                    ReplicaTask::Repair(cell) => OwnedTask::Repair(own(&cell)),
                    _ => unreachable!("nothing is agreed on here"),
                };
                let operation = request.operation;
                let key = request.key.to_vec();
                sent.push(Packet::ReplicaRequest { to: usize::from(to.0), from: node, operation, key, task });
            }
            Effect::Reply { client, outcome } => {
                let done = match outcome {
                    Ok(KeyReply::Written { version }) => Some((version, None)),
                    Ok(KeyReply::Value { version, value, .. }) => Some((version, Some(number(value)))),
                    Ok(_) => Some((Version::default(), None)),
                    Err(_) => None,
                };
                replies.push((client.0, done));
            }
            _ => unreachable!("nothing is agreed on here"),
        });
        for packet in sent {
            self.send(packet);
        }
        for (client, done) in replies {
            let reported = self.waiting.remove(&client).expect("one reply to each operation");
            self.reported.push(Finished { ended: self.step, done, ..reported });
        }
    }

    fn send(&mut self, packet: Packet) {
        let unlucky = |random: &mut fastrand::Rng, faults: u32| faults > 0 && random.u32(..faults) == 0;
        if unlucky(&mut self.random, self.faults) {
            return;
        }
        if unlucky(&mut self.random, self.faults) {
            self.packets.push(packet.clone());
        }
        self.packets.push(packet);
    }

    pub(super) fn begin(&mut self, client: u64, level: Level) {
        let node = self.random.usize(..NODES);
        let key = self.random.u8(..2);
        let wrote = self.random.bool().then_some(client);
        let value = client.to_le_bytes();
        let action = match wrote {
            Some(_) => Action::Put { value: &value, expires_at: None },
            None => Action::Get,
        };
        self.waiting.insert(client, Finished { key, wrote, begun: self.step, ended: 0, done: None });
        let now = self.now();
        let client = ClientTag(client);
        let ask = Ask {
            client,
            key: &[key],
            hash: KeyHash(u64::from(key)),
            context: RequestContext::at(level),
            action,
        };
        self.with(node, |coordinator, out| {
            coordinator.begin(now, &ask, &mut |effect: Effect<'_>| out(effect));
        });
    }

    /// Delivers a random packet.
    pub(super) fn deliver(&mut self) {
        if self.packets.is_empty() {
            return;
        }
        let index = self.random.usize(..self.packets.len());
        match self.packets.swap_remove(index) {
            Packet::ReplicaRequest { to, from, operation, key, task } => {
                let mut bytes = [0; 8];
                let task = match task {
                    OwnedTask::Read => ReplicaTask::Read,
                    OwnedTask::ReadVersion => ReplicaTask::ReadVersion,
                    OwnedTask::Write(kept) => ReplicaTask::Write(lend(kept, &mut bytes)),
                    OwnedTask::Repair(kept) => ReplicaTask::Repair(lend(kept, &mut bytes)),
                };
                let request = ReplicaRequest { key: &key, ..ReplicaRequest::example(operation, task) };
                let replica = Replica {
                    epoch: Epoch(1),
                    role: ReplicaRole::Active,
                    drift_max: Duration::from_secs(1),
                    clock_bound: WallTime(u64::MAX),
                    suspended_ms: 0,
                };
                let result =
                    replica.serve(&request, &self.maps[to], WallTime(0), |answer| match answer.result {
                        ReplicaResult::Cell(cell) => OwnedResult::Cell(cell.as_ref().map(own)),
                        ReplicaResult::Summary(summary) => {
                            OwnedResult::Other(ReplicaResult::Summary(summary))
                        }
                        ReplicaResult::Applied { existed } => {
                            OwnedResult::Other(ReplicaResult::Applied { existed })
                        }
                        ReplicaResult::Superseded { by, what } => {
                            OwnedResult::Other(ReplicaResult::Superseded { by, what })
                        }
                        ReplicaResult::Refused(refusal) => {
                            OwnedResult::Other(ReplicaResult::Refused(refusal))
                        }
                        ReplicaResult::Promised(_)
                        | ReplicaResult::Accepted { .. }
                        | ReplicaResult::Proposal(_) => {
                            unreachable!("nothing is agreed on here")
                        }
                    });
                self.send(Packet::ReplicaResponse { to: from, from: to, operation, result });
            }
            Packet::ReplicaResponse { to, from, operation, result } => {
                let mut bytes = [0; 8];
                let result = match result {
                    OwnedResult::Cell(kept) => ReplicaResult::Cell(kept.map(|kept| lend(kept, &mut bytes))),
                    OwnedResult::Other(result) => result,
                };
                let answer = ReplicaResponse { operation, result };
                let from = NodeNumber(from as u16);
                self.with(to, |coordinator, out| {
                    coordinator.answer(from, &answer, &mut |effect: Effect<'_>| out(effect));
                });
            }
        }
    }

    /// Runs until every operation has a reply.
    pub(super) fn run(&mut self, operations: u64, level: Level) {
        let mut begun = 0;
        while begun < operations || !self.waiting.is_empty() {
            self.step += 1;
            if begun < operations && self.random.u8(..4) == 0 {
                self.begin(begun, level);
                begun += 1;
            }
            // Delivers as many packets as operations produce, so that the backlog stays bounded.
            (0..3).for_each(|_| self.deliver());
            let now = self.now();
            for node in 0..NODES {
                self.with(node, |coordinator, out| {
                    coordinator.handle_timeout(now, &mut |effect: Effect<'_>| out(effect));
                });
            }
            assert!(self.step < 10_000_000, "an operation is never replied to: {:?}", self.waiting);
        }
    }
}

/// Checks the guarantees of quorums. A read that begins after another operation on its key was done returns that
/// version or a higher one. A write that does so gets a higher version. Every value that is read was written by an
/// operation that had begun.
pub(super) fn check(reported: &[Finished], seed: u64) {
    let writer = |value: u64| reported.iter().find(|other| other.wrote == Some(value));
    for later in reported {
        let Some((version, value)) = later.done else { continue };
        if let Some(value) = value {
            let writer = writer(value).unwrap_or_else(|| panic!("seed {seed}: {value} was never written"));
            assert!(
                writer.begun <= later.ended && writer.key == later.key,
                "seed {seed}: {later:?} {writer:?}"
            );
        }
        for before in reported.iter().filter(|before| before.key == later.key && before.ended < later.begun) {
            let Some((earlier, _)) = before.done else { continue };
            let in_order = if later.wrote.is_some() { version > earlier } else { version >= earlier };
            assert!(in_order, "seed {seed}: {later:?} does not come after {before:?}");
        }
    }
}
