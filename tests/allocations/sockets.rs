//! What the workers of a node allocate while clients pipeline requests over sockets.
//!
//! Cells of these lengths lie in the store's own slabs. A table is known by what it asks for: of n buckets it is
//! 9n + 16 bytes aligned to 16. A new table comes with its view and its recent slots. Anything else that a worker
//! allocates fails the test. Only a request that is deferred, because another worker holds its shard, may allocate. So
//! each connection has shards of its own, except in the last part, which shows that this is rare.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use annulus::config::{Config, ShardCount, WorkerCount};
use annulus::message::{Condition, Envelope, ExpiryChange, Request, RequestId};
use annulus::protocol::client::{encode_request, encode_value, encode_written};
use annulus::protocol::preamble::{PREAMBLE_BYTES, Preamble, encode_preamble};
use annulus::server::RunningNode;
use annulus::types::{KeyHash, Version};
use support::harness::{Client, Reply, wait_until};

use crate::counting_allocator::{Counts, SIZES};

const CONNECTIONS: usize = 4;
/// Requests that one connection has on their way.
const PIPELINE: u64 = 250;
const ROUND: u64 = CONNECTIONS as u64 * PIPELINE;

const GETS: u64 = 1_000_000;
const SETS: u64 = 200_000;
/// Keys that are there before anything is counted.
const KEYS: u64 = 200_000;

const KEY_BYTES: usize = 16;
const VALUE: [u8; 64] = [b'v'; 64];
const SHARDS: u64 = 1024;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Dialect {
    Resp,
    Native,
}

#[derive(Clone, Copy)]
enum Kind {
    Get,
    Set,
}

const HASH_SEED: u64 = 1;

/// A key in the part of the shards that belongs to the connection which sends this number in an unshuffled round.
fn key(number: u64) -> [u8; KEY_BYTES] {
    let mut key: [u8; KEY_BYTES] =
        format!("key:{number:012}").as_bytes().try_into().expect("as long as it says");
    let (connection, part_bits) = (number % ROUND / PIPELINE, CONNECTIONS.ilog2());
    while KeyHash::of(&key, HASH_SEED).token().0 >> (u64::BITS - part_bits) != connection {
        key[0] = key[0].wrapping_add(1);
    }
    key
}

impl Dialect {
    fn encode(self, kind: Kind, number: u64, out: &mut Vec<u8>) {
        let key = key(number);
        match (self, kind) {
            (Self::Resp, Kind::Get) => {
                out.extend_from_slice(b"*2\r\n$3\r\nGET\r\n$16\r\n");
                out.extend_from_slice(&key);
            }
            (Self::Resp, Kind::Set) => {
                out.extend_from_slice(b"*3\r\n$3\r\nSET\r\n$16\r\n");
                out.extend_from_slice(&key);
                out.extend_from_slice(b"\r\n$64\r\n");
                out.extend_from_slice(&VALUE);
            }
            (Self::Native, kind) => {
                let request = match kind {
                    Kind::Get => Request::Get { key: &key },
                    Kind::Set => Request::Put {
                        key: &key,
                        value: &VALUE,
                        condition: Condition::Always,
                        expiry: ExpiryChange::Clear,
                    },
                };
                encode_request(
                    &Envelope { id: RequestId(number as u32), level: None, request, durable: false },
                    out,
                );
                return;
            }
        }
        out.extend_from_slice(b"\r\n");
    }

    /// How long the answer of a request is that found its key, and was not refused.
    fn answer_bytes(self, kind: Kind) -> usize {
        let mut out = Vec::new();
        match (self, kind) {
            (Self::Resp, Kind::Get) => return b"$64\r\n\r\n".len() + VALUE.len(),
            (Self::Resp, Kind::Set) => return b"+OK\r\n".len(),
            (Self::Native, Kind::Get) => {
                encode_value(RequestId(0), Version::default(), None, &VALUE, &mut out);
            }
            (Self::Native, Kind::Set) => encode_written(RequestId(0), Version::default(), &mut out),
        }
        out.len()
    }
}

struct Clients {
    dialect: Dialect,
    streams: Vec<TcpStream>,
    requests: Vec<Vec<u8>>,
    answers: Vec<u8>,
    /// The factor of the keys' numbers. Any other than 1 shuffles the keys among the connections.
    stride: u64,
}

impl Clients {
    fn connect(address: SocketAddr, dialect: Dialect) -> Self {
        let connect = |_| {
            let mut stream = TcpStream::connect(address).expect("the node listens");
            stream.set_nodelay(true).expect("a socket");
            stream.set_read_timeout(Some(Duration::from_secs(20))).expect("a socket");
            if dialect == Dialect::Native {
                stream.write_all(&encode_preamble(Preamble::default())).expect("connected");
                stream.read_exact(&mut [0; PREAMBLE_BYTES]).expect("greeted");
            }
            stream
        };
        let streams = (0..CONNECTIONS).map(connect).collect();
        Self { dialect, streams, requests: vec![Vec::new(); CONNECTIONS], answers: Vec::new(), stride: 1 }
    }

    /// Sends `count` requests for the keys from `first` on, modulo `keys`: all connections send, then all receive.
    ///
    /// Every other batch goes in two parts that cut a request in half, so that halves are kept and taken up.
    fn run(&mut self, kind: Kind, first: u64, count: u64, keys: u64) {
        assert_eq!(count % ROUND, 0);
        let answer_bytes = self.dialect.answer_bytes(kind);
        for round in 0..count / ROUND {
            for (index, requests) in self.requests.iter_mut().enumerate() {
                requests.clear();
                let start = first + round * ROUND + index as u64 * PIPELINE;
                for number in start..start + PIPELINE {
                    self.dialect.encode(kind, number * self.stride % keys, requests);
                }
            }
            // All halves are on the nodes' side, unfinished, before any is completed.
            let halves = if round % 2 == 0 { 0 } else { PIPELINE as usize / 2 };
            let cut = |requests: &[u8]| {
                if halves == 0 { 0 } else { requests.len() / PIPELINE as usize * halves + 5 }
            };
            for part in 0..2 {
                let answers = if part == 0 { halves } else { PIPELINE as usize - halves };
                for (stream, requests) in self.streams.iter_mut().zip(&self.requests) {
                    let (head, tail) = requests.split_at(cut(requests));
                    stream.write_all(if part == 0 { head } else { tail }).expect("sent");
                }
                self.answers.resize(answers * answer_bytes, 0);
                for stream in &mut self.streams {
                    stream.read_exact(&mut self.answers).expect("answered");
                    assert!(
                        is_done(self.dialect, kind, &self.answers),
                        "the answers are as long as expected"
                    );
                }
            }
        }
    }
}

/// Whether the last answer is what it should be.
fn is_done(dialect: Dialect, kind: Kind, answers: &[u8]) -> bool {
    match (dialect, kind) {
        _ if answers.is_empty() => true,
        (Dialect::Resp, Kind::Get) => answers.ends_with(b"vvvv\r\n"),
        (Dialect::Resp, Kind::Set) => answers.ends_with(b"+OK\r\n"),
        (Dialect::Native, Kind::Get) => answers.ends_with(b"vvvv"),
        // The writer of the version, which a worker's number and incarnation make up.
        (Dialect::Native, Kind::Set) => !answers.ends_with(&[0; 4]),
    }
}

/// A shard that settles allocates a view of this size, and its recent slots. Its table comes from the slabs.
const VIEW_BYTES: usize = 64;

/// While any shard has recent keys, the periodic work settles one within this time.
const SETTLING_PAUSE_MAX: Duration = Duration::from_secs(1);

/// Waits until the periodic work has settled the last shard. A request that met that work would be deferred.
#[expect(clippy::disallowed_methods, reason = "a node does not report that it has settled")]
fn await_settling(admin: &mut Client) {
    let mut before = Counts::now();
    let mut settled_at = Instant::now();
    wait_until("all shards have settled", || {
        if before.since().aligned[VIEW_BYTES] > 0 {
            before = Counts::now();
            settled_at = Instant::now();
        }
        settled_at.elapsed() > SETTLING_PAUSE_MAX
    });
    wait_until("former tables are freed", || admin.info("used_memory_retired") == 0);
}

/// Takes what settling has allocated out of the counts, and returns how often a shard has settled. Each worker may be
/// in the middle of that when they are read.
fn take_settled(counts: &mut Counts, workers: usize) -> u64 {
    let views = std::mem::take(&mut counts.aligned[VIEW_BYTES]);
    let mut left = views + workers as u64;
    for bytes in (7..).map(|power| 1 << power).take_while(|bytes| *bytes < SIZES - 1) {
        let recent = counts.narrow[bytes].min(left);
        counts.narrow[bytes] -= recent;
        left -= recent;
    }
    views
}

/// What was counted since `before`, but for the table of waiting threads that the locks' library makes when a thread
/// first has to wait for another: once a process, whenever that happens, or twice if two threads make it at a time.
fn since(before: &Counts) -> Counts {
    const QUEUES_BYTES: usize = 1024;
    const TABLE_BYTES: usize = 32;
    let mut counts = before.since();
    if let (1, 1) | (2, 2) = (counts.aligned[QUEUES_BYTES], counts.narrow[TABLE_BYTES]) {
        (counts.aligned[QUEUES_BYTES], counts.narrow[TABLE_BYTES]) = (0, 0);
    }
    // A buffer of a worker doubles when more connections than ever before have a turn together, whenever that is.
    if counts.narrow[SIZES - 1] <= 2 {
        counts.narrow[SIZES - 1] = 0;
    }
    counts
}

pub(crate) fn workers_allocate_only_tables(workers: usize, dialect: Dialect) {
    let mut config = Config { listen: ([127, 0, 0, 1], 0).into(), ..Config::default() };
    config.workers = WorkerCount::new(workers).expect("a number of workers");
    config.store.shards = ShardCount::new(SHARDS as usize).expect("a power of two");
    config.store.hash_seed = HASH_SEED;
    let node = RunningNode::start(&config).expect("a node");
    let mut admin = Client::connect(node.address());
    // The record of a stall allocates, and a busy machine interrupts a worker for longer than the default.
    assert_eq!(admin.call(&["CONFIG", "SET", "latency-monitor-threshold", "500"]), Reply::ok());
    let mut clients = Clients::connect(node.address(), dialect);
    clients.run(Kind::Set, 0, KEYS, KEYS);
    clients.run(Kind::Get, 0, 50 * ROUND, KEYS);
    await_settling(&mut admin);
    let what = |counts: &Counts| format!("{workers} workers, {dialect:?}: {}", counts.describe());

    let before = Counts::now();
    clients.run(Kind::Get, 0, GETS, KEYS);
    let gets = since(&before);
    println!("{GETS} GETs, {}", what(&gets));
    assert_eq!(gets.total(), 0, "{}", what(&gets));

    let before = Counts::now();
    clients.run(Kind::Set, 0, SETS, KEYS);
    let sets = since(&before);
    println!("{SETS} SETs of keys that are there, {}", what(&sets));
    assert_eq!(sets.total(), 0, "values of the same length lie where they lay: {}", what(&sets));

    let before = Counts::now();
    clients.run(Kind::Set, KEYS, SETS, u64::MAX);
    let mut news = since(&before);
    println!("{SETS} SETs of new keys, {}", what(&news));
    // A shard settles when 3/32 as many keys are new as it has buckets, which is about six times while its keys double.
    let tables = take_settled(&mut news, workers);
    assert!((1..=8 * SHARDS).contains(&tables), "{tables} tables of {SHARDS} shards");
    // Each batch of former tables has a list.
    assert!(news.total() <= tables / 8, "beside {tables} tables: {}", what(&news));
    await_settling(&mut admin);

    let before = Counts::now();
    clients.stride = 7919;
    clients.run(Kind::Set, 0, SETS, KEYS);
    let shared = since(&before);
    println!("{SETS} SETs in the same shards, {}", what(&shared));
    assert!(shared.total() <= if workers == 1 { 0 } else { SETS / 20 }, "{}", what(&shared));
    drop(clients);
    node.stop().expect("a clean stop");
}
