//! The environment of scripted scenarios: production stores and coordinators, and messages that are delivered
//! explicitly.
//!
//! Invariant: nothing happens by itself. Messages wait in the coordinator's sink until they are delivered, copied or
//! dropped, and results are collected as text. Nothing is checked here.

use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use annulus::cluster::coordinator::KeyReply;
use annulus::cluster::coordinator::{
    Action, Ask, CellAction, ChangeInput, ClientTag, Coordinator, Effect, Effects, Evaluated,
};
use annulus::cluster::replica::{Cells, Replica, ReplicaRole, Source};
use annulus::cluster::ring::{Member, Ring};
use annulus::cluster::view::RoutingView;
use annulus::config::{CoordinatorConfig, ShardCount, StoreConfig};
use annulus::hybrid_clock::HybridClock;
use annulus::message::failure::Failure;
use annulus::message::peer::{
    Cell, Content, Kind, OperationId, Proposal, Proposed, ReplicaRequest, ReplicaResponse, ReplicaTask,
};
use annulus::protocol::FrameLimits;
use annulus::protocol::frame::{Split, split_frame};
use annulus::protocol::peer::{
    PeerMessage, decode_peer, encode_answer, encode_proposal, encode_replica_request,
};
use annulus::store::{Store, Sweeper};
use annulus::types::{
    Epoch, KeyHash, Level, NodeNumber, RequestContext, Stamp, Timestamp, Token, Version, WallTime, WriterId,
    Zone,
};
use bytes::Bytes;
use support::seeded_bug::{SeededBug, with_bug};

pub(crate) const WALL: WallTime = WallTime(1_700_000_000_000);

/// The tokens of a part of an anti-entropy round have this many bits in common: few, because there are few keys.
pub(crate) const PART_BITS: u32 = 1;

/// How far a version may be ahead of the clock of a replica that serves requests.
pub(crate) const DRIFT_MAX: Duration = Duration::from_millis(500);

/// The key of most scenarios.
pub(crate) const KEY: &[u8] = b"key";

/// A node that is not a replica.
pub(crate) const FAR: NodeNumber = NodeNumber(100);

/// The clock of a reader that writes back the cells of rounds, because those must have ended by then.
pub(crate) const LATER_MS: u32 = 600;

/// Clients with numbers from here are other nodes, which forward operations.
const INBOUND: u64 = 1 << 32;

/// Effects of a coordinator that may have an injected bug.
#[derive(Default)]
pub(crate) struct Sink {
    /// The length of the last value for which the local replica was to evict.
    pub(crate) wanted_bytes: usize,
    pub(crate) sent: Vec<(NodeNumber, Vec<u8>)>,
    pub(crate) reported: Vec<String>,
    /// The versions that writes were told.
    pub(crate) versions: Vec<Version>,
    /// Changes that are forwarded to the key's proposer.
    pub(crate) proposed: Vec<Vec<u8>>,
    /// Operations that were forwarded to this coordinator, and their results.
    inbound_links: Vec<OperationId>,
    answers: Vec<Vec<u8>>,
    /// Whether long messages are being transferred.
    pub(crate) moving: bool,
    /// The coordinator's node, and the cell that it had of the key of the last request that was delivered.
    own: Option<NodeNumber>,
    local: Option<(Version, Bytes)>,
}

impl Sink {
    /// Whether a request for an acceptance waits to be delivered.
    pub(crate) fn asks_to_accept(&self) -> bool {
        self.sent.iter().any(|(_, bytes)| is_acceptance(bytes))
    }
}

pub(crate) fn is_acceptance(message: &[u8]) -> bool {
    let Some((PeerMessage::ReplicaRequest(request), _)) = next_message(message) else { return false };
    matches!(request.task, ReplicaTask::Accept { .. })
}

impl Effects for Sink {
    fn want_room(&mut self, _: usize, value_bytes: usize) {
        self.wanted_bytes = value_bytes;
    }

    fn is_in_transfer(&self, _: NodeNumber, _: OperationId) -> bool {
        self.moving
    }

    fn local_value(&mut self, _: KeyHash, _: &[u8], version: Version) -> Option<Bytes> {
        self.local.clone().filter(|(held, _)| *held == version).map(|(_, value)| value)
    }

    fn emit(&mut self, effect: Effect<'_>) {
        if let Some((ClientTag(tag), result)) = effect.as_answer()
            && tag >= INBOUND
        {
            let operation = self.inbound_links[(tag - INBOUND) as usize];
            let mut bytes = Vec::new();
            encode_answer(&ReplicaResponse { operation, result }, &mut bytes);
            return self.answers.push(bytes);
        }
        match effect {
            Effect::Send { to, request, .. } => {
                let mut bytes = Vec::new();
                encode_replica_request(&request, &mut bytes);
                self.sent.push((to, bytes));
            }
            Effect::Respond { .. } | Effect::Leave { .. } | Effect::Forget { .. } => {}
            Effect::ChangeDone { reply, .. } => {
                self.reported.push(format!("told {}", String::from_utf8_lossy(reply)));
            }
            Effect::Reply { outcome: Ok(KeyReply::Value { value, .. }), .. } => {
                self.reported.push(format!("reads {}", String::from_utf8_lossy(value)));
            }
            Effect::Reply { outcome: Ok(KeyReply::Written { version }), .. } => {
                self.versions.push(version);
                self.reported.push("written".into());
            }
            Effect::Reply { outcome: Ok(KeyReply::Absent), .. } => self.reported.push("absent".into()),
            Effect::Reply { outcome: Err(Failure::Unknown(_)), .. } => self.reported.push("unknown".into()),
            Effect::Reply { outcome: Err(Failure::Refused(_)), .. } => self.reported.push("refused".into()),
            Effect::Reply { outcome, .. } => self.reported.push(format!("{outcome:?}")),
            Effect::Propose { proposal, .. } => {
                let mut bytes = Vec::new();
                encode_proposal(&proposal, &mut bytes);
                self.proposed.push(bytes);
            }
        }
    }

    /// Evaluates a change: `+` adds 1 to a number, `*` adds 10, `?` keeps it, and `!` sets it to 100 if it is absent;
    /// an absent key counts as 0. Returns the new number. `e` stores a value that has already expired, and returns its
    /// version. `l` stores a long value. `x` replaces the last byte of a value. `brief` stores 7, which expires 20 ms
    /// after [`WALL`].
    fn decide(&mut self, input: &ChangeInput<'_>, decision: &mut Evaluated) -> CellAction {
        if input.change == b"x" && input.current.is_some() {
            decision.edit(input.view()).write(input.view().len() - 1, b"x");
            return CellAction::Store(Kind::string(None));
        }
        if input.change == b"l" {
            decision.reply.extend_from_slice(b"long");
            decision.long = Some(vec![b'1'; 64 << 10].into());
            return CellAction::Store(Kind::string(None));
        }
        if input.change == b"e" {
            decision.reply.extend_from_slice(input.version.to_string().as_bytes());
            (decision.must_store_version, decision.ends_round) = (true, true);
            return CellAction::Keep;
        }
        if input.change == b"brief" {
            decision.reply.push(b'7');
            decision.value.push(b'7');
            return CellAction::Store(Kind::string(Some(WallTime(WALL.0 + 20))));
        }
        let number = match input.current {
            Some(Cell { content: Content::Value { value, .. }, .. }) => {
                String::from_utf8_lossy(value).parse::<u64>().expect("a number")
            }
            _ => 0,
        };
        let after = match input.change {
            b"*" => number + 10,
            b"+" => number + 1,
            b"!" if input.current.is_none() => 100,
            _ => number,
        };
        decision.reply.extend_from_slice(after.to_string().as_bytes());
        if input.change == b"?" || input.change == b"!" && input.current.is_some() {
            return CellAction::Keep;
        }
        decision.value.extend_from_slice(after.to_string().as_bytes());
        CellAction::Store(Kind::string(None))
    }
}

pub(crate) fn version(milliseconds_ago: u64) -> Version {
    let stamp = Stamp::at(WallTime(WALL.0 - milliseconds_ago));
    Version { stamp, writer: WriterId::new(1, 0).expect("few") }
}

pub(crate) fn cell(milliseconds_ago: u64, value: &[u8]) -> Cell<'_> {
    Cell { version: version(milliseconds_ago), content: Content::string(value, None) }
}

/// The version that another node issues at this time.
pub(crate) fn rival_version(wall: WallTime) -> Version {
    Version { stamp: Stamp::at(wall), writer: WriterId::new(9, 0).expect("few") }
}

/// A cell that another node has written plainly at this time.
pub(crate) fn plain_cell(wall: WallTime, value: &[u8]) -> Cell<'_> {
    Cell { version: rival_version(wall), ..cell(0, value) }
}

/// A cell that a change has stored. Its next change has the replicas promise a further ballot with their acceptance.
pub(crate) fn changed_cell(milliseconds_ago: u64, value: &[u8]) -> Cell<'_> {
    let plain = cell(milliseconds_ago, value);
    Cell { version: Version { writer: plain.version.writer.of_ballots(), ..plain.version }, ..plain }
}

pub(crate) fn store() -> Store {
    let shards = ShardCount::new(2).expect("a power of two");
    Store::new(&StoreConfig { shards, hash_seed: 7, ..StoreConfig::default() })
}

pub(crate) fn ring(nodes: u16, replication_factor: usize) -> Arc<Ring> {
    let member = |node| Member { node, token_owner: node, zone: Zone(0), virtual_nodes: 16 };
    let members: Vec<Member> = (1..=nodes).map(NodeNumber).map(member).collect();
    Arc::new(Ring::new(&members, NonZeroUsize::new(replication_factor).expect("not zero"), 7))
}

/// The three replicas of [`KEY`].
pub(crate) fn replicas() -> [NodeNumber; 3] {
    ring(3, 3).preference_list(store().hash(KEY).token()).try_into().expect("three")
}

/// The view of a node in the first epoch that can reach these replicas.
pub(crate) fn view(own: NodeNumber, reached: &[NodeNumber]) -> RoutingView {
    RoutingView::new(Epoch(1), ring(3, 3), own, reached.iter().copied())
}

/// A key that `node` owns in this ring.
pub(crate) fn moving_key(ring: &Ring, node: NodeNumber) -> String {
    let moves = |key: &String| ring.preference_list(store().hash(key.as_bytes()).token()).contains(&node);
    (0..1000).map(|number| format!("key {number}")).find(moves).expect("a part of the ring is its")
}

/// The owners of a key that moves when a fourth node joins: the one that goes, and the two that stay.
pub(crate) fn former_owners(key: &[u8]) -> [NodeNumber; 3] {
    let owners = |nodes| ring(nodes, 3).preference_list(store().hash(key).token()).to_vec();
    let (mut before, after) = (owners(3), owners(4));
    before.sort_by_key(|node| after.contains(node));
    assert!(!after.contains(&before[0]) && after.contains(&before[1]), "one goes, and two stay");
    before.try_into().expect("three")
}

/// Nodes by number, each with an epoch.
pub(crate) struct Stage {
    pub(crate) stores: Vec<Store>,
    pub(crate) epoch: Epoch,
    pub(crate) role: ReplicaRole,
    pub(crate) wall: WallTime,
    /// Whether durable requests are served like others. The stores have no disks, and refuse them otherwise.
    pub(crate) syncs_at_once: bool,
}

impl Stage {
    pub(crate) fn new(nodes: usize) -> Self {
        Self {
            stores: (0..=nodes).map(|_| store()).collect(),
            epoch: Epoch(1),
            role: ReplicaRole::Active,
            wall: WALL,
            syncs_at_once: false,
        }
    }

    /// Three replicas that all hold this cell of [`KEY`].
    pub(crate) fn holding(cell: Cell<'_>) -> Self {
        let stage = Self::new(3);
        stage.put(&replicas(), KEY, cell);
        stage
    }

    pub(crate) fn store(&self, node: NodeNumber) -> &Store {
        &self.stores[usize::from(node.0)]
    }

    /// Stores a cell on these nodes.
    pub(crate) fn put(&self, nodes: &[NodeNumber], key: &[u8], cell: Cell<'_>) {
        for &node in nodes {
            Cells::merge(self.store(node), key, cell, Source::Repair, self.wall).expect("there is room");
        }
    }

    /// Another proposer, whose clock is ahead by so much, gets a promise for [`KEY`] from these replicas, and ends.
    pub(crate) fn promise(&self, nodes: &[NodeNumber], ahead_ms: u64) {
        let ballot = rival_version(WallTime(WALL.0 + ahead_ms));
        for &node in nodes {
            assert!(Cells::prepare(self.store(node), KEY, ballot, |found| found.is_ok()));
        }
    }

    /// Delivers the messages of `coordinator` to these nodes in this order, and their responses. Returns the other
    /// messages.
    pub(crate) fn deliver(&self, coordinator: &mut Coordinator, sink: &mut Sink, to: &[NodeNumber]) {
        for &node in to {
            let mut rest = Vec::new();
            for (target, bytes) in std::mem::take(&mut sink.sent) {
                if target != node {
                    rest.push((target, bytes));
                    continue;
                }
                let answer = self.serve(node, &bytes);
                sink.local = sink.own.and_then(|own| self.value_at(own, &bytes));
                let before = std::mem::take(&mut sink.sent);
                rest.extend(before);
                coordinator.answer(node, &decode_answer(&answer), sink);
            }
            sink.sent.splice(0..0, rest);
        }
    }

    /// The value that a node has of the key of a request, with its version.
    fn value_at(&self, node: NodeNumber, request: &[u8]) -> Option<(Version, Bytes)> {
        let (PeerMessage::ReplicaRequest(request), _) = next_message(request)? else { return None };
        Cells::inspect(self.stores.get(usize::from(node.0))?, request.key, |cell| {
            let Cell { version, content: Content::Value { value, .. } } = cell? else { return None };
            Some((version, Bytes::copy_from_slice(value)))
        })
    }

    /// Delivers a request to a node. Returns the encoded response.
    pub(crate) fn serve(&self, node: NodeNumber, bytes: &[u8]) -> Vec<u8> {
        self.serve_in(self.epoch, node, bytes)
    }

    /// The same for a node that has adopted this epoch.
    pub(crate) fn serve_in(&self, epoch: Epoch, node: NodeNumber, bytes: &[u8]) -> Vec<u8> {
        let mut request = decode_request(bytes);
        request.durable &= !self.syncs_at_once;
        let mut answer = Vec::new();
        let replica = Replica { role: self.role, drift_max: DRIFT_MAX, ..active_replica(epoch) };
        let what = match request.task {
            ReplicaTask::Accept { cell, .. } => format!("Accept {}", cell.version),
            ReplicaTask::Write(cell) => format!("Write {}", cell.version),
            ReplicaTask::Repair(cell) => format!("Repair {}", cell.version),
            ReplicaTask::Prepare { ballot, .. } => format!("Prepare {ballot}"),
            other => format!("{:?}", other.with_value(&[])),
        };
        replica.serve(&request, self.store(node), self.wall, |said| encode_answer(&said, &mut answer));
        println!("   node {} {what}: {:?}", node.0, decode_answer(&answer).result.with_value(&[]));
        answer
    }

    /// Proposes forwarded changes at `node`, and delivers immediate responses.
    pub(crate) fn hand_on(
        &self,
        (from, proposed): (&mut Coordinator, &mut Sink),
        node: NodeNumber,
        (proposer, sink): (&mut Coordinator, &mut Sink),
    ) {
        for bytes in std::mem::take(&mut proposed.proposed) {
            let Some((PeerMessage::Proposal(proposal), _)) = next_message(&bytes) else {
                panic!("no proposal")
            };
            println!("   node {} proposes {:?}", node.0, proposal.proposed);
            let client = ClientTag(INBOUND + sink.inbound_links.len() as u64);
            sink.inbound_links.push(proposal.operation);
            proposer.propose(client, None, self.store(node).hash(proposal.key), &proposal, sink);
        }
        for bytes in std::mem::take(&mut sink.answers) {
            from.answer(node, &decode_answer(&bytes), proposed);
        }
    }

    /// Streams the key's cell from `from` to `to`.
    pub(crate) fn hand_over(&self, from: NodeNumber, to: NodeNumber) {
        let target = self.store(to);
        let next = self.store(from).bulk().stream(
            Token(0),
            |_| true,
            |key, cell| {
                target
                    .replica()
                    .merge_streamed(target.hash(key), key, cell, self.wall)
                    .expect("there is room");
                true
            },
        );
        assert!(next.is_none());
        println!("   node {} is handed what node {} has", to.0, from.0);
    }

    /// The result of a quorum read at a node with this view, whose clock is ahead by `ahead_ms`.
    pub(crate) fn read(&self, view: RoutingView, key: &[u8], ahead_ms: u32) -> Vec<String> {
        let list = view.ring.preference_list(store().hash(key).token());
        let reached: Vec<NodeNumber> = list.iter().copied().filter(|node| view.is_reachable(*node)).collect();
        println!("a read at {reached:?}");
        let (mut reader, mut read) = coordinator(view, 100 + ahead_ms, u64::from(ahead_ms));
        begin((&mut reader, &mut read), key, Level::Quorum, Action::Get);
        self.deliver(&mut reader, &mut read, &reached.repeat(4));
        read.reported
    }

    /// Applies the recovery fence to a node that has received its data.
    pub(crate) fn raise_fence(&self, node: NodeNumber, until: WallTime) {
        self.store(node).replica().raise_fence(Stamp::last_of(until));
    }

    /// Gives a replica an empty table with room for this many promises.
    pub(crate) fn limit_promises(&mut self, node: NodeNumber, promises_max: usize) {
        let place = &mut self.stores[usize::from(node.0)];
        *place = std::mem::replace(place, store()).with_promises_max(promises_max);
    }

    /// A replica frees its only value, which has expired by its clock.
    pub(crate) fn free_expired(&self, node: NodeNumber) {
        let freed = self.store(node).expiry().free_expired(&mut Sweeper::new(0, 1), self.wall, usize::MAX);
        assert_eq!(freed, 1);
    }
}

pub(crate) fn decode_request(bytes: &[u8]) -> ReplicaRequest<'_> {
    let Some((PeerMessage::ReplicaRequest(request), _)) = next_message(bytes) else { panic!("no request") };
    request
}

pub(crate) fn decode_answer(bytes: &[u8]) -> ReplicaResponse<'_> {
    let Some((PeerMessage::ReplicaResponse(answer), _)) = next_message(bytes) else { panic!("no answer") };
    answer
}

/// A coordinator whose rounds have both phases, so that a scenario can come between them.
pub(crate) fn coordinator(view: RoutingView, writer: u32, ahead_ms: u64) -> (Coordinator, Sink) {
    let (mut coordinator, sink) = quick_coordinator(view, writer, ahead_ms);
    coordinator.prepare_until(Timestamp(u64::MAX));
    (coordinator, sink)
}

/// A coordinator that opens a round with its own replica alone where it can.
pub(crate) fn quick_coordinator(view: RoutingView, writer: u32, ahead_ms: u64) -> (Coordinator, Sink) {
    let sink = Sink { own: Some(view.own), ..Sink::default() };
    let clock = HybridClock::new(WriterId::new(writer, 0).expect("few"));
    let mut coordinator = Coordinator::new(Arc::new(view), clock, CoordinatorConfig::default(), 1);
    coordinator.set_clock_bound(WallTime(u64::MAX));
    coordinator.observe(Timestamp(1), WallTime(WALL.0 + ahead_ms));
    (coordinator, sink)
}

pub(crate) fn increment(coordinator: &mut Coordinator, sink: &mut Sink, key: &[u8]) {
    change(coordinator, sink, key, b"+");
}

pub(crate) fn change(coordinator: &mut Coordinator, sink: &mut Sink, key: &[u8], change: &[u8]) {
    propose(coordinator, sink, key, Proposed::Change(change));
}

pub(crate) fn propose(coordinator: &mut Coordinator, sink: &mut Sink, key: &[u8], proposed: Proposed<'_>) {
    coordinator.propose(ClientTag(0), None, store().hash(key), &proposal_of(key, proposed), sink);
}

/// A proposal of the first epoch that has a second left, and is not durable.
pub(crate) fn proposal_of<'a>(key: &'a [u8], proposed: Proposed<'a>) -> Proposal<'a> {
    let operation = OperationId::Operation { slot: 0, round: 0 };
    Proposal { operation, epoch: Epoch(1), remaining_ms: 1000, key, report: None, proposed, durable: false }
}

/// A plain write that is handed to a proposer, which must store it above this version.
pub(crate) fn write_above(above: Version, value: &[u8]) -> Proposed<'_> {
    Proposed::Write { content: Content::string(value, None), above }
}

/// Starts a plain operation with this level.
pub(crate) fn begin(
    (coordinator, sink): (&mut Coordinator, &mut Sink),
    key: &[u8],
    level: Level,
    action: Action<'_>,
) {
    let hash = store().hash(key);
    coordinator.begin(
        Timestamp(1),
        &Ask { client: ClientTag(0), key, hash, context: RequestContext::at(level), action },
        sink,
    );
}

/// A put of a value that does not expire.
pub(crate) fn put(value: &[u8]) -> Action<'_> {
    Action::Put { value, expires_at: None }
}

/// The first message in `bytes` and its length; `None` if it is incomplete.
pub(crate) fn next_message(bytes: &[u8]) -> Option<(PeerMessage<'_>, usize)> {
    let limits = FrameLimits::default();
    let Ok(Split::Frame(frame)) = split_frame(bytes, &limits) else { return None };
    Some((decode_peer(frame, &limits).expect("it was encoded"), frame.bytes_total()))
}

/// A replica that serves this epoch.
pub(crate) fn active_replica(epoch: Epoch) -> Replica {
    let clock_bound = WallTime(u64::MAX);
    Replica { epoch, role: ReplicaRole::Active, drift_max: Duration::ZERO, clock_bound, suspended_ms: 0 }
}

/// Asserts what clients are told in a scenario: `right` by the rules, and `wrong` with a seeded bug.
pub(crate) fn differs(scenario: impl Fn() -> Vec<String>, right: &[&str], bug: SeededBug, wrong: &[&str]) {
    assert_eq!(scenario(), right);
    assert_eq!(with_bug(bug, scenario), wrong, "{bug:?} is found");
}
