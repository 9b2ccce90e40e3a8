//! Follows the trace of one target on a thread of its own, so that a node that stalls delays no other.
//!
//! Invariant: the workers only append to a bounded inbox, and never wait for the network or for the joiner.

use std::io::{self, BufReader, Write};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};

use super::inference::{CAUSE_NS_MIN, Cause, INTERVAL, Observer};
use super::joiner::Joiner;
use super::kernel::Kernel;
use super::nanos;
use super::reader::{NoTrace, Reader, Source, line};
use super::statistics::{Sight, Statistics};
use super::tap::{Client, Sample, Tap};
use crate::Protocol;
use crate::load::primary::PrimaryFinder;
use crate::load::settings::Settings;
use crate::resp::Connection;
use crate::socket::BlockingSocket;
use crate::targets::Target;

/// The pause between two requests for the trace.
const PAUSE: Duration = Duration::from_millis(10);
/// How long a new connection waits for the trace of a node that is back.
const RESUME_TIMEOUT: Duration = Duration::from_millis(50);
/// Maximum number of requests that wait for the joiner.
const INBOX_MAX: usize = 1 << 20;

/// What the workers have reported.
#[derive(Default)]
struct Inbox {
    samples: Vec<Sample>,
    closed: Vec<Client>,
    dropped: u64,
}

/// The state of one target.
pub(crate) struct Follower {
    pub(super) name: String,
    /// Number of the slowest requests to keep.
    pub(super) slowest: usize,
    /// Whether connections are known by their ids, because the node sees other addresses.
    asks_for_ids: bool,
    /// Whether the target gave a trace at first.
    had_trace: bool,
    /// What is seen of a server without a trace, and whether its main thread is observed too.
    sight: Mutex<Sight>,
    has_kernel: AtomicBool,
    /// Why the target has not told a connection its id.
    id_refusal: OnceLock<String>,
    /// What finds the target's successors, if the load follows them, and the generation that is traced.
    finder: Option<Arc<PrimaryFinder>>,
    generation: AtomicU64,
    inbox: Mutex<Inbox>,
    joiner: Mutex<Joiner>,
    /// The follower of the primary to which the target proxies its clients. Its joiner is locked after this one's.
    primary: OnceLock<Arc<Self>>,
    has_ended: AtomicBool,
}

impl Follower {
    /// Follows the trace of a target, or that `of_primary` behind it.
    pub(super) fn start(settings: &Settings, target: usize, slowest: usize, of_primary: bool) -> Arc<Self> {
        let source = Source::of(settings, target, of_primary);
        let mut joiner = Joiner::new(target, slowest);
        let opened = match (settings.protocol != Protocol::Memcached).then(|| source.open()) {
            None => Err(NoTrace::Memcached),
            // No permission gives another server a trace.
            Some(Err(NoTrace::Forbidden(said) | NoTrace::Refused(said)))
                if is_other_software(settings, target) =>
            {
                Err(NoTrace::Unknown(said))
            }
            Some(opened) => opened,
        };
        let is_foreign = matches!(opened, Err(NoTrace::Unknown(_) | NoTrace::Memcached)) && !of_primary;
        let mut reader = None;
        let mut is_translated = false;
        match opened {
            Ok((opened, first)) => {
                let seen = first.head.peer.map(Client::at);
                is_translated = seen.is_none() || seen != opened.address().ok().map(Client::at);
                joiner.add_trace(first);
                reader = Some(opened);
            }
            Err(error) => joiner.obstacle = Some(error.to_string()),
        }
        let asks_for_ids = is_translated && settings.protocol == Protocol::Resp;
        if is_translated && !asks_for_ids && !of_primary {
            let why = match settings.targets[target].address.is_unix() {
                true => "the connections of a Unix socket have no addresses; use --protocol resp, or a port",
                false => {
                    "a proxy or NAT hides the addresses of the connections; use --protocol resp, or connect directly"
                }
            };
            reader = None;
            joiner = Joiner::new(target, slowest);
            joiner.obstacle = Some(why.to_owned());
        }
        let name = if of_primary { "the primary".into() } else { settings.targets[target].name.clone() };
        let (inbox, has_ended) = Default::default();
        let had_trace = reader.is_some();
        let follower = Arc::new(Self {
            name,
            slowest,
            asks_for_ids,
            had_trace,
            sight: Mutex::default(),
            has_kernel: false.into(),
            id_refusal: OnceLock::new(),
            finder: settings.primary.clone().filter(|_| settings.keep_going),
            generation: 0.into(),
            inbox,
            joiner: joiner.into(),
            primary: OnceLock::new(),
            has_ended,
        });
        if is_foreign {
            follower.start_observers(settings, target);
        }
        let own = Arc::clone(&follower);
        // It is not joined: it may wait for a node that has stopped.
        thread::spawn(move || own.follow(had_trace.then_some(source), reader));
        follower
    }

    /// Begins to observe a server that has no trace, as far as it and the kernel allow.
    fn start_observers(self: &Arc<Self>, settings: &Settings, target: usize) {
        let server = settings.targets[target].clone();
        let login = settings.login.clone();
        let finder = self.finder.clone();
        // It must outlast any stall that the load does.
        let patience = 2 * settings.reply_timeout;
        let open = move || {
            let server = finder.as_ref().map_or_else(|| server.clone(), |finder| finder.current());
            Statistics::open(&server, &login.to(&server), patience)
        };
        let opened = (settings.protocol == Protocol::Resp).then(&open).transpose();
        let mut statistics = opened.unwrap_or_else(|error| {
            self.sight
                .lock()
                .gaps
                .push(format!("could not be asked for SLOWLOG, LATENCY and INFO ({error})"));
            None
        });
        let pid = match (&settings.server_pids[..], &settings.targets[..]) {
            ([only], [_]) => Some(*only),
            ([], _) => None,
            (pids, _) => {
                statistics.as_mut().and_then(Statistics::process_id).filter(|pid| pids.contains(pid))
            }
        };
        if let Some(first) = &statistics {
            *self.sight.lock() = first.sight();
            let own = Arc::clone(self);
            self.observe(Observer::Statistics, move || {
                let kept = statistics.take().filter(|_| own.take_successor().is_none());
                let refusals = kept.as_ref().map(Statistics::refusals);
                let mut opened = kept.map_or_else(&open, Ok)?;
                let seen = opened.look()?;
                if refusals != Some(opened.refusals()) {
                    *own.sight.lock() = opened.sight();
                }
                statistics = Some(opened);
                Ok(seen)
            });
        }
        if let Some(mut kernel) = pid.map(Kernel::new) {
            self.has_kernel.store(true, Ordering::Relaxed);
            self.observe(Observer::Kernel, move || kernel.look().map_err(io::Error::other));
        }
    }

    /// Whether the load has gone on to another primary than the one that is observed.
    fn is_behind(&self) -> bool {
        self.finder.as_ref().is_some_and(|it| it.generation() != self.generation.load(Ordering::Relaxed))
    }

    /// The primary that is to be observed from now on, if there is a new one.
    fn take_successor(&self) -> Option<Target> {
        let finder = self.finder.as_ref().filter(|_| self.is_behind())?;
        self.generation.store(finder.generation(), Ordering::Relaxed);
        Some(finder.current())
    }

    /// Starts a thread that repeats `look` until the run ends. Nothing joins the thread, because it may wait for a
    /// stopped server.
    fn observe(
        self: &Arc<Self>,
        observer: Observer,
        mut look: impl FnMut() -> io::Result<(Vec<Cause>, i64)> + Send + 'static,
    ) {
        self.joiner.lock().inference.advance(observer, Some(nanos(Instant::now())));
        let own = Arc::clone(self);
        thread::spawn(move || {
            while !own.has_ended.load(Ordering::Relaxed) {
                let (causes, until) =
                    look().map_or((Vec::new(), None), |(causes, until)| (causes, Some(until)));
                let mut joiner = own.joiner.lock();
                for cause in causes.into_iter().filter(|cause| cause.length_ns >= CAUSE_NS_MIN) {
                    joiner.events.add_inferred(&cause);
                    joiner.inference.add(cause);
                }
                joiner.inference.advance(observer, until);
                drop(joiner);
                // A server that is down is not asked all the time.
                thread::sleep(if until.is_some() { INTERVAL } else { RESUME_TIMEOUT });
            }
        });
    }

    /// Whether the target proxies its clients to the primary of a mirror.
    pub(super) fn has_primary(&self) -> bool {
        self.joiner.lock().follows
    }

    /// Has its requests looked up in the trace of that primary too.
    pub(super) fn set_primary(&self, primary: &Arc<Self>) {
        self.primary.get_or_init(|| Arc::clone(primary));
    }

    fn joiner_of_primary(&self) -> Option<MutexGuard<'_, Joiner>> {
        self.primary.get().map(|primary| primary.joiner.lock())
    }

    /// Reads the trace until the run ends. It is opened again at `source` if the node restarts or has a successor.
    fn follow(&self, mut source: Option<Source>, mut reader: Option<Reader>) {
        while !self.has_ended.load(Ordering::Relaxed) {
            if let Some(source) = source.as_mut().filter(|_| self.is_behind()) {
                let mut joiner = self.joiner.lock();
                self.empty_inbox(&mut joiner);
                joiner.end_trace("its primary has changed".to_owned());
                self.take_successor().iter().for_each(|successor| source.move_to(successor));
                reader = None;
            }
            let fetched = match (&mut reader, &source) {
                (Some(reader), _) => Some(reader.fetch()),
                (None, Some(source)) => source.open().ok().map(|(opened, first)| {
                    reader = Some(opened);
                    Ok(first)
                }),
                (None, None) => None,
            };
            let mut joiner = self.joiner.lock();
            match fetched {
                Some(Ok(fetched)) => joiner.add_trace(fetched),
                Some(Err(error)) => {
                    reader = None;
                    self.empty_inbox(&mut joiner);
                    joiner.end_trace(error.to_string());
                }
                None => {}
            }
            self.empty_inbox(&mut joiner);
            drop(joiner);
            // Records are fetched in batches.
            thread::sleep(PAUSE);
        }
    }

    fn empty_inbox(&self, joiner: &mut Joiner) {
        let mut inbox = self.inbox.lock();
        let samples = std::mem::take(&mut inbox.samples);
        let closed = std::mem::take(&mut inbox.closed);
        drop(inbox);
        joiner.join(samples, &closed, self.joiner_of_primary().as_deref_mut());
    }

    /// Opens a connection with `open`. If the node has restarted, and its trace begins only after that, the connection
    /// is opened once more.
    pub(crate) fn traced<C, E>(&self, mut open: impl FnMut() -> Result<C, E>) -> Result<C, E> {
        let is_missed = || self.had_trace && (self.is_behind() || !self.joiner.lock().has_trace());
        let was_missed = is_missed();
        let connection = open()?;
        let deadline = Instant::now() + RESUME_TIMEOUT;
        while was_missed && is_missed() && Instant::now() < deadline {
            // The other thread opens the trace.
            thread::sleep(PAUSE / 2);
        }
        if was_missed && !is_missed() { open() } else { Ok(connection) }
    }

    /// The tap for a connection whose greeting took `sent` bytes, and the replies to it `received`.
    pub(crate) fn tap(
        self: &Arc<Self>,
        socket: &mut BlockingSocket,
        sent: usize,
        received: usize,
    ) -> io::Result<Box<Tap>> {
        const ASK_ID: &[u8] = b"*2\r\n$6\r\nCLIENT\r\n$2\r\nID\r\n";
        // A Unix socket has no address, and no connection has the id 0.
        let client = socket.stream().local_addr().map_or(Client::Id(0), Client::at);
        let mut client = client;
        let mut sent = sent;
        let mut received = received;
        if self.asks_for_ids {
            socket.write_all(ASK_ID)?;
            let reply = line(&mut BufReader::new(socket))?;
            client = reply.strip_prefix(':').and_then(|id| id.parse().ok()).map_or(client, Client::Id);
            if let Some(error) = reply.strip_prefix('-') {
                self.id_refusal.get_or_init(|| error.to_owned());
            }
            sent += ASK_ID.len();
            received = received + reply.len() + 2;
        }
        let mut joiner = self.joiner.lock();
        // An earlier connection may have had the same name.
        self.empty_inbox(&mut joiner);
        joiner.open(client);
        Ok(Box::new(Tap::new(Arc::clone(self), client, sent as u64, received as u64)))
    }

    pub(super) fn add(&self, sample: Sample) {
        let mut inbox = self.inbox.lock();
        if inbox.samples.len() < INBOX_MAX {
            inbox.samples.push(sample);
        } else {
            inbox.dropped += u64::from(sample.counts);
        }
    }

    pub(super) fn close(&self, client: Client) {
        self.inbox.lock().closed.push(client);
    }

    /// Waits until the trace has what happened before `ended`, or for the deadline. Then no request is left to join.
    pub(super) fn settled(&self, ended: Instant, deadline: Instant) -> MutexGuard<'_, Joiner> {
        loop {
            let mut joiner = self.joiner.lock();
            self.empty_inbox(&mut joiner);
            if joiner.is_settled(nanos(ended)) || Instant::now() >= deadline {
                joiner.give_up(self.joiner_of_primary().as_deref_mut());
                return joiner;
            }
            drop(joiner);
            // The other thread fetches the rest.
            thread::sleep(PAUSE / 2);
        }
    }

    /// Why the stage that has ended, in which so many requests were `unexplained`, is not explained in full.
    pub(super) fn obstacles(&self, joiner: &mut Joiner, unexplained: u64) -> Vec<String> {
        let name = &self.name;
        let dropped = std::mem::take(&mut self.inbox.lock().dropped);
        let sight = self.sight.lock();
        let kernel = self.has_kernel.load(Ordering::Relaxed).then_some("the kernel's counters");
        let inferred = match &Vec::from_iter(sight.sources.iter().copied().chain(kernel))[..] {
            [] => String::new(),
            sources => {
                format!("; the causes of its stalls are inferred from the times of {}", sources.join(", "))
            }
        };
        let why = match (&joiner.obstacle, self.id_refusal.get()) {
            (Some(why), _) => format!("{why}{inferred}"),
            (_, Some(error)) => {
                format!("it refused CLIENT ID, which finds a connection in its trace ({error})")
            }
            _ => "they are not in its trace".to_owned(),
        };
        let main = if dropped > 0 {
            Some(format!("{dropped} requests to {name} are left out: they came too fast to explain"))
        } else {
            (unexplained > 0).then(|| format!("{name} cannot explain {unexplained} requests: {why}"))
        };
        main.into_iter().chain(sight.gaps.iter().map(|gap| format!("{name} {gap}"))).collect()
    }

    pub(super) fn end(&self) {
        self.has_ended.store(true, Ordering::Relaxed);
    }
}

/// Whether a target says that it is not Annulus.
fn is_other_software(settings: &Settings, target: usize) -> bool {
    let server = &settings.targets[target];
    let info = Connection::open(server.address, &settings.login.to(server))
        .and_then(|mut it| it.ask(&["INFO", "server"]));
    info.is_ok_and(|info| !info.contains("annulus_version:"))
}
