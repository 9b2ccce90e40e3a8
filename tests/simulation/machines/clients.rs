//! Clients that use a simulated cluster through both protocols, and record what they are told.
//!
//! Invariant: every value is written once, and an operation without a clear reply is recorded as unknown.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::io;
use std::rc::Rc;
use std::time::Duration;

use annulus::config::Eviction;
use annulus::history::{
    Answer, ClientId, History, Invocation, Key, ObservedOutcome, Precondition, VersionRank,
};
use annulus::message::{Condition, ExpiryChange, Outcome, Reply, Request};
use annulus::server::simulated::{Handle, Kernel};
use annulus::types::Level;
use support::harness::Reply as RespReply;

use super::cluster::{Cluster, Verdict};
use super::collections::{self, Collections};
use super::connection::Connection;
use super::invariants::{self, AGREED, CHAIN, CONTENDED, EXPIRING, KEYS, LIST, MIXED, Scan, WIDE};
use super::queue::Queue;
use super::system::OUTSIDE;
use super::transactions::{self, Transactions};

/// The clients with even numbers speak the native protocol, and the others RESP, whose replies have no versions.
const CLIENTS: u32 = 8;

/// The clients that pop from the queue.
const CONSUMERS: u32 = 2;

/// The length of a token in a list, which soon makes the list so long that only its changed part is sent.
const TOKEN_BYTES: usize = 700;

/// The clients of a run.
pub(crate) struct Clients {
    cluster: Rc<Cluster>,
    /// Whether every request is durable.
    pub(crate) are_durable: bool,
    history: RefCell<History>,
    pub(crate) scans: RefCell<Vec<Scan>>,
    pub(crate) transactions: Transactions,
    pub(crate) queue: Queue,
    pub(crate) collections: Collections,
    last_value: Cell<u64>,
    stops: Cell<bool>,
    threads: RefCell<Vec<Handle>>,
    /// The number of operations that were done, refused, and of unknown outcome.
    pub(crate) outcomes: Cell<[u64; 3]>,
}

impl Clients {
    /// Starts the clients, one more that scans the keys, and those of transactions, the queue and collections.
    pub(crate) fn start(cluster: &Rc<Cluster>, are_durable: bool) -> Rc<Self> {
        let clients = Rc::new(Self {
            cluster: Rc::clone(cluster),
            are_durable,
            history: RefCell::default(),
            scans: RefCell::default(),
            transactions: Transactions::new(cluster, are_durable),
            queue: Queue::new(cluster, are_durable),
            collections: Collections::new(cluster, are_durable),
            last_value: Cell::new(0),
            stops: Cell::new(false),
            threads: RefCell::default(),
            outcomes: Cell::default(),
        });
        const PRODUCER: u32 = CLIENTS + transactions::CLIENTS + 1;
        const LAST_CONSUMER: u32 = PRODUCER + CONSUMERS;
        for client in 0..=LAST_CONSUMER + collections::CLIENTS {
            let own = Rc::clone(&clients);
            let work = move || match client {
                ..CLIENTS => own.work(client),
                CLIENTS => own.scan(),
                PRODUCER => own.repeat(|open| own.queue.push(open)),
                _ if client > LAST_CONSUMER => own.repeat(|open| own.collections.send_any(client, open)),
                _ if client > PRODUCER => own.repeat(|open| own.queue.pop(open)),
                _ => own.repeat(|open| own.transactions.send_any(ClientId(client), open)),
            };
            clients.threads.borrow_mut().push(cluster.system.start(OUTSIDE, work));
        }
        clients
    }

    /// Waits until each client has the outcome of its last operation.
    pub(crate) fn stop(&self) {
        self.stops.set(true);
        self.threads.take().into_iter().for_each(|thread| self.cluster.system.join(thread));
    }

    /// Reads every key from all its replicas, which must succeed, and judges the history. Returns the number of keys
    /// whose histories are too long to judge.
    pub(crate) fn judge(&self) -> Verdict<u64> {
        for key in KEYS.map(Key) {
            let level = if invariants::is_agreed(key) { Level::Linearizable } else { Level::All };
            let read = || {
                let mut open = Connection::native(&self.cluster.system, self.cluster.any_member())?;
                self.record(0, level, &[(key, Invocation::Read)], || {
                    Ok(vec![self.ask(&mut open, key, level, Invocation::Read)?])
                })
            };
            self.cluster.wait_until("a healthy cluster serves every key", || matches!(read(), Ok(true)))?;
        }
        self.queue.judge()?;
        let undecided = self.transactions.judge()? + self.collections.judge()?;
        Ok(undecided + invariants::judge(&self.history.borrow(), &self.scans.borrow())?)
    }

    /// Sends `FLUSHALL` or `FLUSHDB`, which the history has as a removal of each key. Returns whether it was done.
    pub(crate) fn flush(&self, node: usize) -> bool {
        let Ok(mut open) = Connection::resp(&self.cluster.system, node) else { return false };
        let removals: Vec<_> = KEYS.map(|key| (Key(key), Invocation::remove())).collect();
        let command = if fastrand::bool() { "FLUSHALL" } else { "FLUSHDB" };
        let send = || {
            let (began, reply) = (self.now(), self.collections.flush(|| open.call(&[command])));
            self.transactions.on_flush(began, reply.as_ref().ok());
            self.queue.on_flush(reply.as_ref().ok());
            Ok(self.outcomes_of(reply?, &removals))
        };
        matches!(self.record(CLIENTS, Level::Linearizable, &removals, send), Ok(true))
    }

    fn now(&self) -> u64 {
        self.cluster.system.elapsed().as_nanos() as u64
    }

    /// Sleeps until the next of the moments at which all clients wake, so that their operations overlap.
    fn rest(&self) {
        self.sleep_into_work(800);
    }

    /// Sleeps until at most so many microseconds after the clients next wake.
    pub(crate) fn sleep_into_work(&self, within_us: u64) {
        let period_us = 200_000;
        let pause_us = period_us - self.now() / 1_000 % period_us + fastrand::u64(..within_us);
        self.cluster.system.sleep(Duration::from_micros(pause_us));
    }

    /// Sends requests in RESP, and changes the node when `send` says that one was not served.
    fn repeat(&self, send: impl Fn(&mut Connection) -> bool) {
        let mut connection = None;
        while !self.stops.get() {
            self.rest();
            connection =
                connection.or_else(|| Connection::resp(&self.cluster.system, self.cluster.any_member()).ok());
            let Some(open) = &mut connection else { continue };
            if !(0..fastrand::u8(1..=2)).all(|_| send(open)) {
                connection = None;
            }
        }
    }

    fn work(&self, client: u32) {
        let connect = if client % 2 == 1 { Connection::resp } else { Connection::native };
        let mut connection = None;
        while !self.stops.get() {
            self.rest();
            for _ in 0..fastrand::u8(1..=3) {
                connection =
                    connection.or_else(|| connect(&self.cluster.system, self.cluster.any_member()).ok());
                let Some(open) = &mut connection else { break };
                let (level, asks) = self.plan(client);
                let result = self.record(client, level, &asks, || match (client % 2, &asks[..]) {
                    (0, &[(key, ask)]) => Ok(vec![self.ask(open, key, level, ask)?]),
                    _ => self.call(open, level, &asks),
                });
                // A client that is not served tries another node.
                connection = connection.filter(|_| matches!(result, Ok(true)));
            }
        }
    }

    /// Scans the keys again and again, each page through another node.
    fn scan(&self) {
        let (mut cursor, mut began_at, mut seen) = (String::from("0"), self.now(), BTreeSet::new());
        while !self.stops.get() {
            self.rest();
            let command = ["SCAN", &cursor, "MATCH", "key:*", "COUNT", "8"];
            let Some(page @ RespReply::List(_)) = self.cluster.call(self.cluster.any_member(), &command)
            else {
                continue;
            };
            let (next, names) = page_of(&page);
            seen.extend(names.iter().map(|name| Key(name["key:".len()..].parse().expect("it is a number"))));
            cursor = next;
            if cursor == "0" {
                let (began_at, seen) =
                    (std::mem::replace(&mut began_at, self.now()), std::mem::take(&mut seen));
                self.scans.borrow_mut().push(Scan { began_at, ended_at: self.now(), seen });
            }
        }
    }

    /// The level of a client's next request, and what it does to each of its keys.
    fn plan(&self, client: u32) -> (Level, Vec<(Key, Invocation)>) {
        let value = self.last_value.replace(self.last_value.get() + 2 * CHAIN) + CHAIN;
        let (removal, write) = (Invocation::Remove { when: Precondition::Present }, Invocation::write(value));
        let (reads, evicts) = (fastrand::u8(..5) < 2, self.cluster.layout.eviction != Eviction::Never);
        let (keys, level, change) = match (client % 2, fastrand::u8(..16)) {
            (1, 0..7) | (_, 0) => (AGREED, Level::Linearizable, Invocation::Increment(1)),
            (1, 7) => (AGREED, Level::Linearizable, removal),
            (1, 8..10) => (AGREED, Level::Linearizable, Invocation::put_if_absent(value)),
            (1, 10..13) if fastrand::u8(..16) == 0 => (LIST, Level::Linearizable, removal),
            (1, 10..13) => (LIST, Level::Linearizable, Invocation::Append(value)),
            (1, _) => {
                let first = fastrand::u64(WIDE.start..WIDE.end - 1);
                let ask =
                    |place| if reads { Invocation::Read } else { Invocation::write(value + place * CHAIN) };
                return (Level::Quorum, (0..2).map(|place| (Key(first + place), ask(place))).collect());
            }
            (_, 1..3) => (MIXED, Level::Quorum, write),
            (_, 3..6) => (MIXED, Level::Linearizable, Invocation::Increment(1)),
            // A cache may evict a value at some replicas and keep it at others.
            (0, 6..8) if !evicts => (EXPIRING, Level::Quorum, write),
            (0, 6..11) => (CONTENDED, Level::Quorum, write),
            (_, 11) => (CONTENDED, if fastrand::bool() { Level::One } else { Level::All }, write),
            (_, 12 | 13) => (WIDE, Level::Quorum, write),
            // Without consensus, a removal does not promise to tell whether the key existed.
            _ => (WIDE, Level::Quorum, Invocation::remove()),
        };
        (level, vec![(Key(fastrand::u64(keys)), if reads { Invocation::Read } else { change })])
    }

    /// Records a request, which `send` performs. Returns whether it was done.
    fn record(
        &self,
        client: u32,
        level: Level,
        asks: &[(Key, Invocation)],
        send: impl FnOnce() -> io::Result<Vec<ObservedOutcome>>,
    ) -> io::Result<bool> {
        let invoke = |&(key, ask): &(Key, Invocation)| {
            self.history.borrow_mut().invoke(ClientId(client), key, level, ask, self.now())
        };
        let ids: Vec<_> = asks.iter().map(invoke).collect();
        let result = send();
        tracing::debug!(
            "client {client} at {level:?}: {:?}: {:?}",
            &asks[..asks.len().min(2)],
            result.as_ref().map(|all| &all[..all.len().min(2)])
        );
        let (mut history, mut outcomes) = (self.history.borrow_mut(), self.outcomes.get());
        for (place, id) in ids.into_iter().enumerate() {
            match result.as_ref().map(|outcomes| outcomes[place]) {
                Ok(ObservedOutcome::Done { answer, version }) => {
                    history.done(id, answer, version, self.now());
                    outcomes[0] += 1;
                }
                Ok(ObservedOutcome::Refused) => {
                    history.refused(id, self.now());
                    outcomes[1] += 1;
                }
                Ok(ObservedOutcome::Unknown | ObservedOutcome::Pending) | Err(_) => {
                    history.unknown(id, self.now());
                    outcomes[2] += 1;
                }
            }
        }
        self.outcomes.set(outcomes);
        result.map(|outcomes| matches!(outcomes[0], ObservedOutcome::Done { .. }))
    }

    /// The answer that a key holds the numbers in this text.
    fn holds(&self, text: &[u8]) -> Answer {
        let numbers = String::from_utf8_lossy(text);
        let numbers =
            numbers.split_ascii_whitespace().map(|word| word.parse().expect("all values are numbers"));
        Answer::Holds(self.history.borrow_mut().list(&numbers.collect::<Vec<u64>>()))
    }

    fn ask(
        &self,
        open: &mut Connection,
        number: Key,
        level: Level,
        ask: Invocation,
    ) -> io::Result<ObservedOutcome> {
        let (name, text, condition) = (name_of(number), value_of(ask), Condition::Always);
        let (key, expires) = (name.as_bytes(), EXPIRING.contains(&number.0));
        let expiry =
            if expires { ExpiryChange::AfterMs(fastrand::u64(100..900)) } else { ExpiryChange::Clear };
        let request = match ask {
            Invocation::Read => Request::Get { key },
            Invocation::Write { .. } => Request::Put { key, value: text.as_bytes(), condition, expiry },
            Invocation::Remove { .. } => Request::Remove { key, condition },
            Invocation::Increment(delta) => Request::Increment { key, delta },
            Invocation::Append(_) => unreachable!("it is not planned"),
        };
        open.is_durable = self.are_durable;
        open.ask(level, request, |outcome| {
            let (answer, version) = match outcome {
                Outcome::Refused { .. } => return ObservedOutcome::Refused,
                Outcome::Unknown { .. } => return ObservedOutcome::Unknown,
                Outcome::Done(Reply::Absent) => (self.holds(b""), None),
                Outcome::Done(Reply::Value { version, value, .. }) => (self.holds(value), Some(version)),
                Outcome::Done(Reply::Written { version }) => (Answer::Applied, Some(version)),
                Outcome::Done(Reply::Removed { .. }) => (Answer::Applied, None),
                Outcome::Done(Reply::Integer { value, version }) => {
                    (self.holds(value.to_string().as_bytes()), Some(version))
                }
                Outcome::Done(reply) => panic!("{reply:?} is no reply to {request:?}"),
            };
            // Consensus may give a value a new version, and RESP tells none.
            let version = version.filter(|_| !invariants::is_agreed(number));
            ObservedOutcome::Done { answer, version: version.map(|version| VersionRank::of(version, false)) }
        })
    }

    fn call(
        &self,
        open: &mut Connection,
        level: Level,
        asks: &[(Key, Invocation)],
    ) -> io::Result<Vec<ObservedOutcome>> {
        let command = match asks {
            [(_, Invocation::Read)] => "GET",
            [(_, Invocation::Write { .. })] => "SETNX",
            [(_, Invocation::Remove { .. })] => "DEL",
            [(_, Invocation::Increment(_))] => "INCR",
            [(_, Invocation::Append(_))] => "APPEND",
            [(_, Invocation::Read), ..] => "MGET",
            _ => "MSET",
        };
        let (level, durable) = (format!("{level:?}"), if self.are_durable { "DURABLE" } else { "" });
        let arguments: Vec<String> =
            asks.iter().flat_map(|&(key, ask)| [name_of(key), value_of(ask)]).collect();
        let words = ["AT", &level, durable, command].into_iter().chain(arguments.iter().map(String::as_str));
        Ok(self.outcomes_of(open.call(&words.filter(|word| !word.is_empty()).collect::<Vec<_>>())?, asks))
    }

    /// What a RESP reply says about each key of its request.
    fn outcomes_of(&self, reply: RespReply, asks: &[(Key, Invocation)]) -> Vec<ObservedOutcome> {
        let replies = if let RespReply::List(replies) = reply { replies } else { vec![reply; asks.len()] };
        let outcome = |(reply, &(_, ask)): (RespReply, &(Key, Invocation))| {
            let answer = match (reply, ask) {
                (RespReply::Error(text), _) if text.starts_with("TIMEOUT") => {
                    return ObservedOutcome::Unknown;
                }
                (RespReply::Error(text), _) if is_refusal(&text) => return ObservedOutcome::Refused,
                (RespReply::Null, Invocation::Read) => self.holds(b""),
                (RespReply::Bulk(text), Invocation::Read) => self.holds(&text),
                (RespReply::Integer(sum), Invocation::Increment(_)) => self.holds(sum.to_string().as_bytes()),
                (RespReply::Integer(bytes), Invocation::Append(_)) => {
                    Answer::Length((bytes as usize / TOKEN_BYTES) as u32)
                }
                (RespReply::Integer(1) | RespReply::Simple(_), _) => Answer::Applied,
                (RespReply::Integer(0), _) => Answer::NotMet,
                (reply, _) => panic!("{reply:?} is no reply to {ask:?}"),
            };
            ObservedOutcome::Done { answer, version: None }
        };
        replies.into_iter().zip(asks).map(outcome).collect()
    }
}

/// Whether an error says that nothing was changed.
pub(crate) fn is_refusal(text: &str) -> bool {
    // The last one answers a flush through a node that has just left.
    ["UNAVAILABLE", "OVERLOADED", "OOM", "LOADING", "ERR stale incarnation"]
        .iter()
        .any(|it| text.starts_with(it))
}

fn name_of(key: Key) -> String {
    format!("key:{}", key.0)
}

/// The value that an operation writes; empty if it writes none.
fn value_of(ask: Invocation) -> String {
    match ask {
        Invocation::Write { value, .. } => value.to_string(),
        Invocation::Append(token) => format!("{token:<TOKEN_BYTES$}"),
        Invocation::Read | Invocation::Remove { .. } | Invocation::Increment(_) => String::new(),
    }
}

/// The cursor and the keys in a reply to `SCAN`.
pub(crate) fn page_of(reply: &RespReply) -> (String, Vec<String>) {
    let RespReply::List(page) = reply else { panic!("{reply:?} is no page") };
    let [next, RespReply::List(keys)] = &page[..] else { panic!("{reply:?} is no page") };
    (text_of(next), keys.iter().map(text_of).collect())
}

fn text_of(reply: &RespReply) -> String {
    let RespReply::Bulk(bytes) = reply else { panic!("{reply:?} is no text") };
    String::from_utf8_lossy(bytes).into_owned()
}
