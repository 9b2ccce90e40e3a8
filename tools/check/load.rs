//! Clients at work, and what they were told.
//!
//! Invariant: every value is written once; an operation whose outcome its client does not know is recorded so, and what
//! expires as a removal that may take effect from then on. Keys are contended for two seconds, then others are: a judge
//! needs many short histories rather than a few long ones. All of them are read once more at the end, so that what was
//! lost later is missed.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use crate::expiry::{Expiring, STEP, add_removals};
use crate::kinds::{CheckedOperation, DRAWS, KINDS, Kind, kind};
use crate::options::LoadOptions;
use crate::values::{LONG_BYTES_MIN, bytes_of, number_of};
use annulus_client::{Client, ClientOptions, ConditionalWrite, Error, Operations};
use annulus_core::types::{Level, Version};
use annulus_history::{Answer, ClientId, History, Invocation, Key, VersionRank};
use annulus_protocol::message::address::Address;
use annulus_protocol::message::{Condition, ExpiryChange, Reply, Request};
use annulus_tools::frame_limits;
use annulus_tools::servers::Servers;
use annulus_tools::targets::{Login, Target};

/// How long the same keys are contended for.
const KEYS_LAST: Duration = Duration::from_secs(2);

/// How long a client waits for an answer.
const PATIENCE: Duration = Duration::from_secs(3);

/// How long after it is due a value may be read, for nodes' clocks may differ so much.
const OUTLIVES_MAX: Duration = Duration::from_millis(600);

/// How long values last that do not stay.
const LASTING_MS: std::ops::Range<u64> = 200..1500;

/// How long a client that cannot connect waits before it tries another node.
const PAUSE: Duration = Duration::from_millis(10);

/// Who is asked, and for what.
#[derive(Clone)]
pub(crate) struct Load {
    pub(crate) targets: Vec<Target>,
    pub(crate) login: Login,
    pub(crate) prefix: String,
    pub(crate) options: LoadOptions,
}

/// What clients were told.
#[derive(Debug, Default)]
pub(crate) struct Told {
    pub(crate) history: History,
    pub(crate) done: u64,
    /// Those of them at linearizable.
    pub(crate) agreed: u64,
    pub(crate) refused: u64,
    pub(crate) unknown: u64,
    /// Those that were refused or unknown: through which target, and at which level.
    pub(crate) failures: Vec<(usize, Level)>,
    /// The longest time in which no client had an operation done.
    pub(crate) longest_gap: Duration,
    /// Long values that were read.
    pub(crate) long_read: u64,
    /// Values that were read long after they were to expire.
    pub(crate) outlived: Vec<String>,
}

impl Told {
    /// Adds what another client was told.
    fn absorb(&mut self, other: Self) {
        self.history.absorb(&other.history);
        self.done += other.done;
        self.agreed += other.agreed;
        self.refused += other.refused;
        self.unknown += other.unknown;
        self.failures.extend(other.failures);
        self.long_read += other.long_read;
        self.outlived.extend(other.outlived);
    }
}

impl Load {
    /// A load on all of `nodes`, which need no login.
    pub(crate) fn on(nodes: &Servers, prefix: &str, options: LoadOptions) -> Self {
        let targets =
            (0..nodes.count()).map(|node| Target::learnt(Address::Tcp(nodes.address(node)).into())).collect();
        Self { targets, login: Login::default(), prefix: prefix.to_owned(), options }
    }

    /// Lets clients work for the time that is set, or until `stop`.
    pub(crate) fn run(&self, stop: &AtomicBool) -> Told {
        let gap = Gap::new();
        let histories: Vec<Worker<'_>> = thread::scope(|scope| {
            let work = |number| {
                let mut worker = Worker::new(self, number, &gap);
                scope.spawn(move || {
                    worker.work(stop);
                    worker
                })
            };
            let workers: Vec<_> = (0..self.options.clients).map(work).collect();
            workers.into_iter().map(|worker| worker.join().expect("a client does not panic")).collect()
        });
        // An outage that lasts until the end is a gap too.
        gap.note_done();
        let longest_gap = Duration::from_nanos(gap.longest_ns.load(Ordering::Relaxed));
        let mut told = Told { longest_gap, ..Told::default() };
        let mut expiring = Vec::new();
        for worker in histories {
            told.absorb(worker.told);
            expiring.extend(worker.expiring);
        }
        add_removals(&mut told.history, &expiring, self.options.clients + 1);
        told
    }

    /// Reads every key once more, when the cluster has been let alone.
    pub(crate) fn read_all(&self, told: &mut Told, started_before: Duration) {
        let gap = Gap::new();
        let mut worker = Worker::new(self, self.options.clients, &gap);
        // What is read now begins after everything before has ended.
        worker.ahead_ns = started_before.as_nanos() as u64;
        let keys: Vec<Key> = told.history.keys().map(|key| key.key).collect();
        for key in keys {
            let deadline = Instant::now() + PATIENCE;
            while !worker.read(key) && Instant::now() < deadline {}
        }
        told.history.absorb(&worker.told.history);
        told.done += worker.told.done;
        told.outlived.extend(worker.told.outlived);
    }

    /// Removes every key; returns how many were not.
    pub(crate) fn clean(&self, history: &History) -> usize {
        let gap = Gap::new();
        let mut worker = Worker::new(self, self.options.clients, &gap);
        let left = history.keys().filter(|key| {
            let name = self.name(key.key);
            let removed = worker.connection().map(|client| client.remove(name.as_bytes()));
            if !matches!(removed, Some(Ok(_))) {
                worker.connection = None;
                return true;
            }
            false
        });
        left.count()
    }

    fn name(&self, key: Key) -> String {
        format!("{}{:?}:{}", self.prefix, kind(key), key.0).to_lowercase()
    }
}

/// The longest time without anything done.
struct Gap {
    started: Instant,
    last_ns: AtomicU64,
    longest_ns: AtomicU64,
}

impl Gap {
    fn new() -> Self {
        Self { started: Instant::now(), last_ns: AtomicU64::new(0), longest_ns: AtomicU64::new(0) }
    }

    fn note_done(&self) {
        let now_ns = self.started.elapsed().as_nanos() as u64;
        let before_ns = self.last_ns.fetch_max(now_ns, Ordering::Relaxed);
        self.longest_ns.fetch_max(now_ns.saturating_sub(before_ns), Ordering::Relaxed);
    }
}

/// One client.
struct Worker<'l> {
    load: &'l Load,
    number: u32,
    /// How much later than `gap.started` its times count.
    ahead_ns: u64,
    gap: &'l Gap,
    told: Told,
    random: fastrand::Rng,
    connection: Option<Client>,
    /// The next target to connect to: each connection goes to the next node.
    tried: usize,
    next_value: u64,
    /// The version that this client last saw, by key.
    seen: Option<(Key, Version)>,
    expiring: Vec<Expiring>,
}

impl<'l> Worker<'l> {
    fn new(load: &'l Load, number: u32, gap: &'l Gap) -> Self {
        Self {
            load,
            number,
            ahead_ns: 0,
            gap,
            told: Told::default(),
            random: fastrand::Rng::with_seed(u64::from(number)),
            connection: None,
            tried: number as usize,
            next_value: u64::from(number) * (STEP << 32),
            seen: None,
            expiring: Vec::new(),
        }
    }

    fn work(&mut self, stop: &AtomicBool) {
        let LoadOptions { seconds, clients, rate, keys, .. } = self.load.options;
        let period = Duration::from_secs(1) * clients / rate;
        let mut due = self.gap.started + period * self.number / clients;
        let ends = Duration::from_secs(seconds);
        while self.gap.started.elapsed() < ends && !stop.load(Ordering::Relaxed) {
            thread::sleep(due.saturating_duration_since(Instant::now())); // Until its turn.
            // Who is late does not catch up: a history of bursts tells no more.
            due = (due + period).max(Instant::now());
            let generation = self.gap.started.elapsed().as_nanos() / KEYS_LAST.as_nanos();
            let kinds = KINDS.len() as u64;
            let key = Key(generation as u64 * keys * kinds + self.random.u64(..keys * kinds));
            self.use_key(key);
        }
    }

    /// Asks one thing of a key.
    fn use_key(&mut self, key: Key) {
        match kind(key).request(self.random.u8(..DRAWS)) {
            CheckedOperation::Put => self.put(key, Condition::Always),
            CheckedOperation::PutToExpire => self.put_to_expire(key),
            CheckedOperation::Compare => self.compare(key),
            CheckedOperation::Remove => self.remove(key),
            CheckedOperation::Increment => self.increment(key),
            CheckedOperation::Read => _ = self.read(key),
        }
    }

    fn now(&self) -> u64 {
        self.ahead_ns + self.gap.started.elapsed().as_nanos() as u64
    }

    /// The connection, made anew to the next node if the last one broke.
    fn connection(&mut self) -> Option<&mut Client> {
        if self.connection.is_none() {
            let address = self.load.targets[self.tried % self.load.targets.len()].named_address();
            self.tried += 1;
            let Login { user, password, tls } = self.load.login.clone();
            let tls = tls.map(|tls| tls.options);
            let usual = ClientOptions::default();
            let options = ClientOptions {
                connect_timeout: PATIENCE,
                read_timeout: Some(PATIENCE),
                user: user.unwrap_or_else(|| usual.user.clone()),
                password,
                tls,
                limits: frame_limits(),
                durable: self.load.options.durable,
                ..usual
            };
            self.connection = Client::connect_to_named(&[address], options).ok();
            if self.connection.is_none() {
                thread::sleep(PAUSE); // A node that is down is not asked all the time.
            }
        }
        self.connection.as_mut()
    }

    /// Asks, and records what is told; returns whether it was done. `answer` tells what is recorded of a reply.
    fn ask<T>(
        &mut self,
        key: Key,
        level: Level,
        ask: Invocation,
        call: impl FnOnce(&mut Client, &[u8]) -> Result<T, Error>,
        answer: impl FnOnce(&mut History, T) -> (Answer, Option<VersionRank>),
    ) -> bool {
        let name = self.load.name(key);
        if self.connection().is_none() {
            return false;
        }
        let asked = self.told.history.invoke(ClientId(self.number), key, level, ask, self.now());
        let Some(client) = &mut self.connection else { return false };
        client.set_level(Some(level));
        let result = call(client, name.as_bytes());
        let now = self.now();
        if result.is_err() {
            self.told.failures.push(((self.tried - 1) % self.load.targets.len(), level));
        }
        match result {
            Ok(reply) => {
                let (answer, version) = answer(&mut self.told.history, reply);
                self.told.history.done(asked, answer, version, now);
                self.told.done += 1;
                self.told.agreed += u64::from(level == Level::Linearizable);
                self.gap.note_done();
                return true;
            }
            Err(error) if !error.may_have_applied() || ask == Invocation::Read => {
                self.told.history.refused(asked, now);
                self.told.refused += 1;
                if !matches!(error, Error::Refused { .. } | Error::Unknown { .. }) {
                    self.connection = None;
                }
            }
            Err(error) => {
                self.told.history.unknown(asked, now);
                self.told.unknown += 1;
                if !matches!(error, Error::Unknown { .. }) {
                    self.connection = None;
                }
            }
        }
        false
    }

    fn read(&mut self, key: Key) -> bool {
        let mut seen = None;
        let mut outlived = None;
        let mut long = false;
        let bare = kind(key).is_bare();
        let bytes_max = self.load.options.value_max;
        let asked_at = SystemTime::now();
        let call = |client: &mut Client, name: &[u8]| client.get(name);
        let done = self.ask(key, kind(key).level(), Invocation::Read, call, |history, entry| match entry {
            Some(entry) => {
                seen = Some((key, entry.version));
                long = entry.value.len() >= LONG_BYTES_MIN;
                let number = if bare { digits(&entry.value) } else { number_of(&entry.value, bytes_max) };
                // Foreign bytes become a number that no client wrote.
                let value = history.number(number.unwrap_or(u64::MAX));
                outlived = entry
                    .expires_at
                    .filter(|at| asked_at > UNIX_EPOCH + Duration::from_millis(at.0) + OUTLIVES_MAX);
                (Answer::Holds(value), rank(entry.version))
            }
            None => (Answer::Holds(history.list(&[])), None),
        });
        if let Some(at) = outlived {
            let name = self.load.name(key);
            let ms = at.0;
            self.told
                .outlived
                .push(format!("{name} was read though it expired at {ms} ms, longer ago than clocks differ"));
        }
        self.seen = seen.or(self.seen);
        self.told.long_read += u64::from(long);
        done
    }

    fn put(&mut self, key: Key, condition: Condition) {
        self.put_with(key, condition, ExpiryChange::Clear);
    }

    fn put_to_expire(&mut self, key: Key) {
        let lasts_ms = self.random.u64(LASTING_MS);
        // A moment less, because a wall clock may be slewed.
        let at_ns = self.now() + (lasts_ms - 5) * 1_000_000;
        let number = self.put_with(key, Condition::Always, ExpiryChange::AfterMs(lasts_ms));
        self.expiring.push(Expiring { key, level: kind(key).level(), number, at_ns });
    }

    /// Stores a number that was never written; returns it.
    fn put_with(&mut self, key: Key, condition: Condition, expiry: ExpiryChange) -> u64 {
        self.next_value += STEP;
        let value = self.next_value;
        let kind = kind(key);
        let (when, level) = match condition {
            Condition::VersionIs(version) => (
                annulus_history::Precondition::VersionIs(VersionRank::of(version, false)),
                Level::Linearizable,
            ),
            _ => (annulus_history::Precondition::Always, kind.level()),
        };
        let bytes_max = if kind.is_bare() { 0 } else { self.load.options.value_max };
        let bytes = bytes_of(value, bytes_max);
        let call = |client: &mut Client, name: &[u8]| client.put_with(name, &bytes, condition, expiry);
        self.ask(key, level, Invocation::Write { value, when }, call, |_, conditional| match conditional {
            ConditionalWrite::Written(version) => (Answer::Applied, rank(version)),
            ConditionalWrite::NotWritten { current } => (Answer::NotMet, current.and_then(rank)),
        });
        value
    }

    /// Stores a value if the key holds the version that this client saw last.
    fn compare(&mut self, key: Key) {
        match self.seen {
            Some((seen, version)) if seen == key => self.put(key, Condition::VersionIs(version)),
            _ => _ = self.read(key),
        }
    }

    fn remove(&mut self, key: Key) {
        let call = |client: &mut Client, name: &[u8]| match client
            .call(Request::Remove { key: name, condition: Condition::Always })?
        {
            Reply::Removed { .. } => Ok(()),
            _ => Err(Error::UnexpectedAnswer),
        };
        let level = if kind(key) == Kind::Mixed { Level::Linearizable } else { kind(key).level() };
        self.ask(key, level, Invocation::remove(), call, |_, ()| (Answer::Applied, None));
    }

    fn increment(&mut self, key: Key) {
        let call = |client: &mut Client, name: &[u8]| client.increment(name, 1);
        self.ask(key, Level::Linearizable, Invocation::Increment(1), call, |history, sum| {
            (Answer::Holds(history.number(sum.cast_unsigned())), None)
        });
    }
}

/// The number that these digits are.
fn digits(bytes: &[u8]) -> Option<u64> {
    std::str::from_utf8(bytes).ok()?.parse().ok()
}

/// A version as judges know it.
fn rank(version: Version) -> Option<VersionRank> {
    Some(VersionRank::of(version, false))
}
