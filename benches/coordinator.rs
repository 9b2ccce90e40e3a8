//! A coordinator's put and get at quorum with three replicas, every message of them, beside a DashMap get; and what
//! messages take to become bytes and come back. Machines only: no socket, no store. Times are per operation; only
//! ratios of one run mean anything.
#![allow(clippy::disallowed_methods, missing_docs)]

mod arguments;

use std::cell::LazyCell;
use std::hint::black_box;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use annulus::cluster::coordinator::{
    Action, Ask, CellAction, ChangeInput, ClientTag, Coordinator, Effect, Effects, Evaluated,
};
use annulus::cluster::ring::{Member, Ring};
use annulus::cluster::view::RoutingView;
use annulus::config::CoordinatorConfig;
use annulus::hybrid_clock::HybridClock;
use annulus::message::peer::{
    Cell, Content, Kind, OperationId, Promise, ReplicaRequest, ReplicaResponse, ReplicaResult, ReplicaTask,
    Room, Supersession,
};
use annulus::protocol::FrameLimits;
use annulus::protocol::frame::{Split, split_frame};
use annulus::protocol::peer::{decode_peer, encode_answer, encode_replica_request};
use annulus::types::{
    Epoch, KeyHash, Level, NodeNumber, RequestContext, Timestamp, Version, WallTime, WriterId, Zone,
};
use criterion::{Criterion, Throughput, criterion_group, criterion_main};
use dashmap::DashMap;

const SEED: u64 = 3;
const ENTRIES: u64 = 1_000_000;
const VALUE: [u8; 64] = [b'v'; 64];

fn key(number: u64) -> [u8; 16] {
    let mut key = *b"key:000000000000";
    key[4..12].copy_from_slice(&number.to_le_bytes());
    key
}

/// What is to be answered: the requesting side, the operation, and whether with a cell or a version.
#[derive(Default)]
struct Replicas {
    asked: Vec<(NodeNumber, OperationId, Asked)>,
    replies: u64,
}

#[derive(Clone, Copy)]
enum Asked {
    Cell,
    Version,
    Write,
    Promise,
    Acceptance,
}

impl Effects for Replicas {
    fn emit(&mut self, effect: Effect<'_>) {
        match effect {
            Effect::Send { to, request, .. } => {
                let asked = match request.task {
                    ReplicaTask::Read | ReplicaTask::ReadWhole => Asked::Cell,
                    ReplicaTask::ReadVersion => Asked::Version,
                    ReplicaTask::Write(_) | ReplicaTask::Repair(_) => Asked::Write,
                    ReplicaTask::Prepare { .. } | ReplicaTask::Offer { .. } => Asked::Promise,
                    ReplicaTask::Accept { .. } | ReplicaTask::AcceptOver { .. } => Asked::Acceptance,
                    ReplicaTask::Patch { .. } | ReplicaTask::CatchUp { .. } => {
                        unreachable!("values are short")
                    }
                };
                self.asked.push((to, request.operation, asked));
            }
            Effect::Reply { outcome, .. } => {
                _ = black_box(outcome);
                self.replies += 1;
            }
            Effect::ChangeDone { reply, .. } => {
                black_box(reply);
                self.replies += 1;
            }
            // Such a change gets no reply.
            Effect::Propose { .. } => {}
            Effect::Respond { .. } | Effect::Leave { .. } | Effect::Forget { .. } => {
                unreachable!("no other node asks")
            }
        }
    }

    fn decide(&mut self, input: &ChangeInput<'_>, decision: &mut Evaluated) -> CellAction {
        decision.value.extend_from_slice(input.change);
        CellAction::Store(Kind::string(None))
    }
}

fn coordinator() -> Coordinator {
    let nodes = || (0..3).map(NodeNumber);
    let member = |node| Member { node, token_owner: node, zone: Zone(0), virtual_nodes: 256 };
    let members: Vec<Member> = nodes().map(member).collect();
    let ring = Arc::new(Ring::new(&members, NonZeroUsize::new(3).expect("not zero"), SEED));
    let view = RoutingView::new(Epoch(1), ring, NodeNumber(0), nodes());
    let mut coordinator =
        Coordinator::new(Arc::new(view), HybridClock::new(WriterId(1)), CoordinatorConfig::default(), SEED);
    coordinator.observe(Timestamp::default(), WallTime(1_700_000_000_000));
    coordinator
}

/// Begins an operation and answers everything that is asked, until nothing is.
fn carry_out(
    coordinator: &mut Coordinator,
    replicas: &mut Replicas,
    now: u64,
    number: u64,
    action: Action<'_>,
) {
    let cell = Cell { version: Version::default(), content: Content::string(&VALUE, None) };
    let key = key(number);
    let hash = KeyHash::of(&key, SEED);
    let ask =
        Ask { client: ClientTag(now), key: &key, hash, context: RequestContext::at(Level::Quorum), action };
    coordinator.begin(Timestamp(now * 1000), &ask, replicas);
    while !replicas.asked.is_empty() {
        for (node, operation, asked) in std::mem::take(&mut replicas.asked) {
            let result = match asked {
                Asked::Cell => ReplicaResult::Cell(Some(cell)),
                Asked::Version => ReplicaResult::Summary(Some(cell.summary())),
                Asked::Write => ReplicaResult::Applied { existed: true },
                Asked::Promise => ReplicaResult::Promised(Promise {
                    summary: None,
                    value: None,
                    room: Room::Bytes(1 << 20),
                }),
                Asked::Acceptance => ReplicaResult::Accepted { promises_next: true },
            };
            coordinator.answer(node, &ReplicaResponse { operation, result }, replicas);
        }
    }
    coordinator.handle_timeout(Timestamp(now * 1000), replicas);
}

/// The number of a key that this node proposes for, so that it carries out a change itself.
fn own_key(change: Action<'_>) -> u64 {
    let is_own = |number: &u64| {
        let mut replicas = Replicas::default();
        carry_out(&mut coordinator(), &mut replicas, 1, *number, change);
        replicas.replies == 1
    };
    (0..100).find(is_own).expect("a third of the keys are")
}

fn operations(criterion: &mut Criterion) {
    let map: LazyCell<DashMap<Box<[u8]>, [u8; 64]>> =
        LazyCell::new(|| (0..arguments::size(ENTRIES)).map(|number| (key(number).into(), VALUE)).collect());
    let mut group = criterion.benchmark_group("coordinator");
    group.throughput(Throughput::Elements(1));
    group.bench_function("DashMap get among a million", |bencher| {
        let map = &*map;
        let mut random = fastrand::Rng::with_seed(1);
        bencher.iter(|| map.get(&key(random.u64(..ENTRIES))[..]).map(|found| found[0]));
    });
    for (name, action) in [
        ("get at quorum", Action::Get),
        ("put at quorum", Action::Put { value: &VALUE, expires_at: None }),
        ("change by agreement of an undisturbed key", Action::Change { change: &VALUE }),
    ] {
        group.bench_function(format!("{name}, three replicas"), |bencher| {
            let mut coordinator = coordinator();
            let mut replicas = Replicas::default();
            let mut now = 0;
            let only_key = matches!(action, Action::Change { .. }).then(|| own_key(action));
            bencher.iter(|| {
                now += 1;
                carry_out(&mut coordinator, &mut replicas, now, only_key.unwrap_or(now % ENTRIES), action);
            });
            assert_eq!(replicas.replies, now);
        });
    }
    group.finish();
}

fn codec(criterion: &mut Criterion) {
    let operation = OperationId::Operation { slot: 7, round: 11 };
    let cell = Cell { version: Version::default(), content: Content::string(&VALUE, None) };
    let key = key(7);
    let limits = FrameLimits::default();
    let mut group = criterion.benchmark_group("messages between nodes");
    group.throughput(Throughput::Elements(1));
    let tasks = [
        ("read", ReplicaTask::Read),
        ("read version", ReplicaTask::ReadVersion),
        ("write of 64 bytes", ReplicaTask::Write(cell)),
        ("repair of 64 bytes", ReplicaTask::Repair(cell)),
        ("prepare", ReplicaTask::Prepare { ballot: Version::default(), whole: true }),
        ("accept of 64 bytes", ReplicaTask::Accept { cell, next: None }),
    ];
    let verdicts = [
        ("cell of 64 bytes", ReplicaResult::Cell(Some(cell))),
        ("summary", ReplicaResult::Summary(Some(cell.summary()))),
        ("applied", ReplicaResult::Applied { existed: true }),
        ("accepted", ReplicaResult::Accepted { promises_next: true }),
        ("superseded", ReplicaResult::Superseded { by: Version::default(), what: Supersession::Plain }),
    ];
    let mut bytes = Vec::new();
    let mut there_and_back = |name: &str, encode: &dyn Fn(&mut Vec<u8>)| {
        group.bench_function(name, |bencher| {
            bencher.iter(|| {
                bytes.clear();
                encode(&mut bytes);
                let Ok(Split::Frame(frame)) = split_frame(black_box(&bytes), &limits) else { unreachable!() };
                black_box(decode_peer(frame, &limits).is_ok())
            });
        });
    };
    for (name, task) in tasks {
        let request = ReplicaRequest {
            operation,
            epoch: Epoch(1),
            remaining_ms: 1000,
            key: &key,
            task,
            durable: false,
        };
        there_and_back(name, &|bytes| encode_replica_request(&request, bytes));
    }
    for (name, result) in verdicts {
        there_and_back(name, &|bytes| encode_answer(&ReplicaResponse { operation, result }, bytes));
    }
    group.finish();
}

criterion_group! {
    name = benches;
    config = arguments::sampling(20, Duration::from_secs(2));
    targets = operations, codec
}
criterion_main!(benches);

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
