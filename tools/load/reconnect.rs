//! Opens connections during a run: in the place of lost or spent ones, and to the new primaries of a Redis Cluster.
//!
//! Invariant: workers do not wait for connections, and connections do not wait for each other. Separate threads open
//! them, including the greeting, and then hand them over. Each request is one attempt, and its worker decides whether
//! to ask again.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread::{self, Scope};
use std::time::Duration;

use mio::{Registry, Token, Waker};
use parking_lot::Mutex;

use crate::Protocol;
use crate::load::connection::Connection;
use crate::load::dialect::Dialect;
use crate::load::distribution::Stream;
use crate::load::explain::Explainer;
use crate::load::greeting::{Unwelcome, connect};
use crate::load::locator::Locator;
use crate::load::primary::Found;
use crate::load::settings::Settings;
use crate::resp::{self, Reply};
use crate::targets::Target;

/// Pause between two attempts.
pub(crate) const PAUSE: Duration = Duration::from_millis(50);
/// How long a server may take to show that it serves.
const PATIENCE: Duration = Duration::from_secs(1);
/// Maximum number of connections that are being opened at a time, each by a thread.
const OPENERS_MAX: usize = 1024;
/// The event that tells a worker of a new connection. No connection has this number.
const MADE: Token = Token(usize::MAX);

/// A connection that a worker asks for.
pub(crate) struct Missing {
    pub(crate) worker: usize,
    /// Its number among the worker's connections.
    pub(crate) number: usize,
    pub(crate) target: usize,
    pub(crate) stream: Stream,
    pub(crate) was_lost: bool,
    pub(crate) is_preloading: bool,
    /// Whether the attempt before this one has failed.
    pub(crate) has_failed: bool,
}

/// The result of an attempt to open the connection with this number.
pub(crate) struct Made<D> {
    pub(crate) number: usize,
    pub(crate) connection: Result<Connection<D>, Unwelcome>,
}

/// A worker's side of the channels.
pub(crate) struct Replacements<D> {
    pub(crate) missing: Sender<Missing>,
    pub(crate) made: Receiver<Made<D>>,
}

/// The state that outlasts a stage.
pub(crate) struct Reconnector<D> {
    dialect: D,
    missing: Mutex<Receiver<Missing>>,
    tell_missing: Sender<Missing>,
    /// Channels that return connections to the workers.
    workers: Vec<(Sender<Made<D>>, Waker)>,
}

impl<D: Dialect> Reconnector<D> {
    pub(crate) fn new(dialect: D) -> Self {
        let (tell_missing, missing) = mpsc::channel();
        Self { dialect, missing: missing.into(), tell_missing, workers: Vec::new() }
    }

    /// Creates the side of the next worker, whose event loop has this `registry`.
    pub(crate) fn worker(&mut self, registry: &Registry) -> io::Result<Replacements<D>> {
        let (give, made) = mpsc::channel();
        self.workers.push((give, Waker::new(registry, MADE)?));
        Ok(Replacements { missing: self.tell_missing.clone(), made })
    }

    /// Replaces connections until the stage is `over`.
    pub(crate) fn run(&self, settings: &Settings, explainer: &Explainer, over: &AtomicBool) {
        let openers = Openers {
            reconnector: self,
            settings,
            explainer,
            over,
            started: 1.into(),
            idle: 1.into(),
            locator: Locator::of(settings),
        };
        thread::scope(|scope| openers.serve(scope));
    }
}

/// The threads that open connections during a stage. The last idle one starts another before it takes a connection.
struct Openers<'a, D> {
    reconnector: &'a Reconnector<D>,
    settings: &'a Settings,
    explainer: &'a Explainer,
    over: &'a AtomicBool,
    started: AtomicUsize,
    idle: AtomicUsize,
    locator: Locator,
}

impl<D: Dialect> Openers<'_, D> {
    fn serve<'s>(&'s self, scope: &'s Scope<'s, '_>) {
        while let Some(missing) = self.next() {
            if self.idle.fetch_sub(1, Ordering::Relaxed) == 1
                && self.started.fetch_add(1, Ordering::Relaxed) < OPENERS_MAX
            {
                self.idle.fetch_add(1, Ordering::Relaxed);
                if thread::Builder::new()
                    .name("opener".into())
                    .spawn_scoped(scope, || self.serve(scope))
                    .is_err()
                {
                    self.idle.fetch_sub(1, Ordering::Relaxed);
                }
            }
            self.answer(&missing);
            self.idle.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Waits for a missing connection; `None` once the stage is over.
    fn next(&self) -> Option<Missing> {
        let missing = self.reconnector.missing.lock();
        while !self.over.load(Ordering::Relaxed) {
            if let Ok(next) = missing.recv_timeout(PAUSE) {
                return Some(next);
            }
        }
        None
    }

    fn answer(&self, missing: &Missing) {
        if missing.has_failed {
            thread::sleep(PAUSE); // A server that is down is not asked all the time.
        }
        let (give, waker) = &self.reconnector.workers[missing.worker];
        // The receiver exists as long as the run. A worker that is not woken finds the connection after its wait.
        let _ = give.send(Made { number: missing.number, connection: self.open(missing) });
        let _ = waker.wake();
    }

    fn open(&self, missing: &Missing) -> Result<Connection<D>, Unwelcome> {
        let Missing { target, ref stream, was_lost, .. } = *missing;
        let Found { server, generation } =
            self.locator.find(target, was_lost).map_err(Unwelcome::NotFound)?;
        if let Some(why) = was_lost.then(|| self.obstacle(&server, missing.is_preloading)).flatten() {
            return Err(Unwelcome::NotServing { target: server.name, why });
        }
        let follower = self.explainer.of(target);
        let dialect = &self.reconnector.dialect;
        let open = || connect(self.settings, target, &server, dialect.clone(), stream.clone(), follower);
        let mut connection = follower.map_or_else(open, |follower| follower.traced(open))?;
        connection.generation = generation;
        Ok(connection)
    }

    /// Why a server that may accept connections is not back yet. The outage of a shard ends only when it serves, and a
    /// preload allows no error replies.
    fn obstacle(&self, server: &Target, is_preloading: bool) -> Option<String> {
        let question = match self.settings.cluster {
            Some(_) => vec!["CLUSTER", "INFO"],
            None if is_preloading && self.settings.protocol == Protocol::Resp => vec!["PING"],
            None => return None,
        };
        let asked =
            resp::Connection::with_patience(server.address, &self.settings.login.to(server), PATIENCE)
                .and_then(|mut connection| connection.call(&[question]));
        match asked.as_deref() {
            Ok([Reply::Error(error)]) if error.starts_with("LOADING") => {
                Some("it is loading its data".into())
            }
            Ok([info]) if info.text().contains("cluster_state:fail") => Some("its cluster is down".into()),
            Ok(_) => None,
            Err(error) => Some(error.to_string()),
        }
    }
}
