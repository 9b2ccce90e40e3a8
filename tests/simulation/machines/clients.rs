//! Clients that use a simulated cluster through both protocols, and the judgement of what they were told.
//!
//! Invariant: every value is written once, and an operation without a clear reply is recorded as unknown.

use std::cell::{Cell, RefCell};
use std::io;
use std::rc::Rc;
use std::time::Duration;

use annulus::history::linearizability::{self, SearchLimits};
use annulus::history::{
    self, Answer, ClientId, History, Invocation, Key, ObservedOutcome, Precondition, VersionRank, regularity,
};
use annulus::message::{Condition, ExpiryChange, Outcome, Reply, Request};
use annulus::server::simulated::{Handle, Kernel};
use annulus::types::Level;
use support::harness::Reply as RespReply;

use super::cluster::{Cluster, Verdict};
use super::connection::Connection;
use super::system::OUTSIDE;

const CLIENTS: u32 = 8;

/// Keys that all clients change by consensus, keys that all write at `quorum`, and keys that are written seldom.
const AGREED: std::ops::Range<u64> = 0..2;
const CONTENDED: std::ops::Range<u64> = 2..4;
const WIDE: std::ops::Range<u64> = 4..28;

/// The clients of a run.
pub(crate) struct Clients {
    cluster: Rc<Cluster>,
    history: RefCell<History>,
    last_value: Cell<u64>,
    stops: Cell<bool>,
    threads: RefCell<Vec<Handle>>,
    /// The number of operations that were done, refused, and of unknown outcome.
    pub(crate) outcomes: Cell<[u64; 3]>,
}

impl Clients {
    /// Starts the clients. Those with odd numbers speak RESP, whose replies have no versions.
    pub(crate) fn start(cluster: &Rc<Cluster>) -> Rc<Self> {
        let clients = Rc::new(Self {
            cluster: Rc::clone(cluster),
            history: RefCell::default(),
            last_value: Cell::new(0),
            stops: Cell::new(false),
            threads: RefCell::default(),
            outcomes: Cell::default(),
        });
        for client in 0..CLIENTS {
            let own = Rc::clone(&clients);
            clients.threads.borrow_mut().push(cluster.system.start(OUTSIDE, move || own.work(client)));
        }
        clients
    }

    /// Waits until each client has the outcome of its last operation.
    pub(crate) fn stop(&self) {
        self.stops.set(true);
        self.threads.take().into_iter().for_each(|thread| self.cluster.system.join(thread));
    }

    /// Reads every key from all its replicas, which must succeed, and judges the history of each. Returns the number of
    /// histories that are too long to judge.
    pub(crate) fn judge(&self) -> Verdict<u64> {
        for key in AGREED.start..WIDE.end {
            let level = if AGREED.contains(&key) { Level::Linearizable } else { Level::All };
            let read = || {
                let connection = Connection::native(&self.cluster.system, key as usize % self.cluster.len());
                connection.and_then(|mut open| self.perform(0, &mut open, Key(key), level, Invocation::Read))
            };
            self.cluster.wait_until("a healthy cluster serves every key", || matches!(read(), Ok(true)))?;
        }
        let mut undecided = 0;
        for key in self.history.borrow().keys() {
            match match AGREED.contains(&key.key.0) {
                true => linearizability::check(&key, &SearchLimits::default()),
                false => regularity::check(&key),
            } {
                history::Verdict::Holds => {}
                history::Verdict::Undecided(_) => undecided += 1,
                history::Verdict::Violation(violation) => return Err(violation.to_string()),
            }
        }
        Ok(undecided)
    }

    fn work(&self, client: u32) {
        let system = &self.cluster.system;
        let connect = if client % 2 == 1 { Connection::resp } else { Connection::native };
        let mut connection = None;
        while !self.stops.get() {
            // All clients wake at the same moments, so that their operations overlap.
            let period_us = 200_000;
            let pause_us = period_us - system.elapsed().as_micros() as u64 % period_us + fastrand::u64(..800);
            system.sleep(Duration::from_micros(pause_us));
            connection = connection.or_else(|| connect(system, fastrand::usize(..self.cluster.len())).ok());
            let Some(open) = &mut connection else { continue };
            let (key, level, ask) = self.plan(client);
            let result = self.perform(client, open, key, level, ask);
            // A client that is not served tries another node.
            connection = connection.filter(|_| matches!(result, Ok(true)));
        }
    }

    fn plan(&self, client: u32) -> (Key, Level, Invocation) {
        let value = self.last_value.replace(self.last_value.get() + 1_000) + 1_000;
        let removal = Invocation::Remove { when: Precondition::Present };
        let (keys, level, change) = match (client % 2, fastrand::u8(..8)) {
            (1, 0..5) | (_, 0) => (AGREED, Level::Linearizable, Invocation::Increment(1)),
            (1, 5) => (AGREED, Level::Linearizable, removal),
            (1, _) => (AGREED, Level::Linearizable, Invocation::put_if_absent(value)),
            (_, 1..=3) => (CONTENDED, Level::Quorum, Invocation::write(value)),
            (_, 4 | 5) => (WIDE, Level::Quorum, Invocation::write(value)),
            // Without consensus, a removal does not promise to tell whether the key existed.
            _ => (WIDE, Level::Quorum, Invocation::remove()),
        };
        (Key(fastrand::u64(keys)), level, if fastrand::u8(..5) < 2 { Invocation::Read } else { change })
    }

    /// Performs and records an operation; returns whether it was done.
    fn perform(
        &self,
        client: u32,
        open: &mut Connection,
        key: Key,
        level: Level,
        ask: Invocation,
    ) -> io::Result<bool> {
        let now = || self.cluster.system.elapsed().as_nanos() as u64;
        let id = self.history.borrow_mut().invoke(ClientId(client), key, level, ask, now());
        let name = format!("key:{}", key.0);
        let result = match client % 2 {
            1 => self.call(open, &name, ask),
            _ => self.ask(open, name.as_bytes(), level, ask),
        };
        tracing::debug!("client {client}: {ask:?} of {name}: {result:?}");
        let (mut history, mut outcomes) = (self.history.borrow_mut(), self.outcomes.get());
        match result {
            Ok(ObservedOutcome::Done { answer, version }) => {
                history.done(id, answer, version, now());
                outcomes[0] += 1;
            }
            Ok(ObservedOutcome::Refused) => {
                history.refused(id, now());
                outcomes[1] += 1;
            }
            Ok(ObservedOutcome::Unknown | ObservedOutcome::Pending) | Err(_) => {
                history.unknown(id, now());
                outcomes[2] += 1;
            }
        }
        self.outcomes.set(outcomes);
        result.map(|outcome| matches!(outcome, ObservedOutcome::Done { .. }))
    }

    /// The answer that a key holds this number, as text, or nothing.
    fn holds(&self, text: Option<&[u8]>) -> Answer {
        let number = text.map(|text| String::from_utf8_lossy(text).parse().expect("all values are numbers"));
        Answer::Holds(self.history.borrow_mut().list(number.as_slice()))
    }

    fn ask(
        &self,
        open: &mut Connection,
        key: &[u8],
        level: Level,
        ask: Invocation,
    ) -> io::Result<ObservedOutcome> {
        let (text, condition) = (value_of(ask), Condition::Always);
        let request = match ask {
            Invocation::Read => Request::Get { key },
            Invocation::Write { .. } => {
                Request::Put { key, value: text.as_bytes(), condition, expiry: ExpiryChange::Clear }
            }
            Invocation::Remove { .. } => Request::Remove { key, condition },
            Invocation::Increment(delta) => Request::Increment { key, delta },
            Invocation::Append(_) => unreachable!("it is not planned"),
        };
        open.ask(level, request, |outcome| {
            let (answer, version) = match outcome {
                Outcome::Refused { .. } => return ObservedOutcome::Refused,
                Outcome::Unknown { .. } => return ObservedOutcome::Unknown,
                Outcome::Done(Reply::Absent) => (self.holds(None), None),
                Outcome::Done(Reply::Value { version, value, .. }) => {
                    (self.holds(Some(value)), Some(version))
                }
                Outcome::Done(Reply::Written { version }) => (Answer::Applied, Some(version)),
                Outcome::Done(Reply::Removed { .. }) => (Answer::Applied, None),
                Outcome::Done(Reply::Integer { value, .. }) => {
                    (self.holds(Some(value.to_string().as_bytes())), None)
                }
                Outcome::Done(reply) => panic!("{reply:?} is no reply to {request:?}"),
            };
            // Consensus may give a value a new version, and RESP tells none.
            let version = version.filter(|_| level != Level::Linearizable);
            ObservedOutcome::Done { answer, version: version.map(|version| VersionRank::of(version, false)) }
        })
    }

    fn call(&self, open: &mut Connection, key: &str, ask: Invocation) -> io::Result<ObservedOutcome> {
        let reply = match ask {
            Invocation::Read => open.call(&["AT", "LINEARIZABLE", "GET", key]),
            Invocation::Write { .. } => open.call(&["SETNX", key, &value_of(ask)]),
            Invocation::Remove { .. } => open.call(&["DEL", key]),
            Invocation::Increment(_) => open.call(&["INCR", key]),
            Invocation::Append(_) => unreachable!("it is not planned"),
        };
        let is_refusal = |text: &str| {
            ["UNAVAILABLE", "OVERLOADED", "OOM", "LOADING"].iter().any(|it| text.starts_with(it))
        };
        let answer = match (reply?, ask) {
            (RespReply::Error(text), _) if text.starts_with("TIMEOUT") => {
                return Ok(ObservedOutcome::Unknown);
            }
            (RespReply::Error(text), _) if is_refusal(&text) => return Ok(ObservedOutcome::Refused),
            (RespReply::Null, Invocation::Read) => self.holds(None),
            (RespReply::Bulk(text), Invocation::Read) => self.holds(Some(&text)),
            (RespReply::Integer(sum), Invocation::Increment(_)) => {
                self.holds(Some(sum.to_string().as_bytes()))
            }
            (RespReply::Integer(1), _) => Answer::Applied,
            (RespReply::Integer(0), _) => Answer::NotMet,
            (reply, _) => panic!("{reply:?} is no reply to {ask:?}"),
        };
        Ok(ObservedOutcome::Done { answer, version: None })
    }
}

/// The value that an operation writes; empty if it writes none.
fn value_of(ask: Invocation) -> String {
    if let Invocation::Write { value, .. } = ask { value.to_string() } else { String::new() }
}
