//! Replaces connections: lost ones with `--keep-going`, and spent ones with `--reconnect-every`.
//!
//! Invariant: workers do not wait for connections, and connections do not wait for each other. Separate threads open
//! them, including the greeting, and then hand them over. Failed attempts are repeated after a pause until the stage
//! ends, and in the next stage. Without `--keep-going` they are given up after the reply timeout.

use std::io;
use std::ops::Range;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread::{self, Scope};
use std::time::{Duration, Instant};

use mio::{Registry, Token, Waker};

use crate::load::connection::Connection;
use crate::load::dialect::Dialect;
use crate::load::distribution::Stream;
use crate::load::explain::Explainer;
use crate::load::greeting::{Unwelcome, connect};
use crate::load::locked;
use crate::load::settings::Settings;
use crate::targets::Target;

/// Pause between two attempts.
const PAUSE: Duration = Duration::from_millis(50);
/// Maximum number of connections that are being opened at a time, each by a thread.
const OPENERS_MAX: usize = 1024;
/// The event that tells a worker of a new connection. No connection has this number.
const MADE: Token = Token(usize::MAX);

/// A connection that has left its place, and the state that its replacement continues with.
pub(crate) struct Missing {
    pub(crate) worker: usize,
    /// Its number among the worker's connections.
    pub(crate) number: usize,
    pub(crate) target: usize,
    pub(crate) stream: Stream,
    pub(crate) to_preload: Range<u64>,
    /// Whether it was closed on purpose.
    pub(crate) is_spent: bool,
    pub(crate) since: Instant,
}

/// The replacement of a connection, or the reason why there will be none.
pub(crate) type Made<D> = Result<(Missing, Connection<D>), Unwelcome>;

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
            primary: Mutex::new(None),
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
    /// When the primary was last asked for, and the answer.
    primary: Mutex<Option<(Instant, Option<Target>)>>,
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
            self.replace(missing);
            self.idle.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Waits for a missing connection; `None` once the stage is over.
    fn next(&self) -> Option<Missing> {
        let missing = locked(&self.reconnector.missing);
        while !self.over.load(Ordering::Relaxed) {
            if let Ok(next) = missing.recv_timeout(PAUSE) {
                return Some(next);
            }
        }
        None
    }

    fn replace(&self, missing: Missing) {
        let Self { reconnector, settings, .. } = self;
        let successor = settings.shards.as_ref().map(|it| it.successors.primary_of(missing.target));
        if let Some(None) = successor {
            return self.postpone(missing);
        }
        let primary = successor.unwrap_or_else(|| self.primary());
        let server = primary.as_ref().unwrap_or(&settings.targets[missing.target]);
        let follower = self.explainer.of(missing.target);
        let open = || {
            connect(
                settings,
                missing.target,
                server,
                reconnector.dialect.clone(),
                missing.stream.clone(),
                follower,
            )
        };
        let (give, waker) = &reconnector.workers[missing.worker];
        let made = match follower.map_or_else(open, |follower| follower.traced(open)) {
            Ok(connection) => Ok((missing, connection)),
            Err(error) if !settings.keep_going && missing.since.elapsed() >= settings.reply_timeout => {
                Err(error)
            }
            Err(_) => return self.postpone(missing),
        };
        // The receiver exists as long as the run. A worker that is not woken finds the connection after its wait.
        let _ = give.send(made);
        let _ = waker.wake();
    }

    fn postpone(&self, missing: Missing) {
        thread::sleep(PAUSE); // A server that is down is not asked all the time.
        // The receiver exists as long as the run.
        let _ = self.reconnector.tell_missing.send(missing);
    }

    /// The present primary, if the run follows one. Threads that want it together share one question.
    fn primary(&self) -> Option<Target> {
        let finder = self.settings.primary.as_ref()?;
        let wanted_at = Instant::now();
        let mut known = locked(&self.primary);
        if known.as_ref().is_none_or(|(asked_at, _)| *asked_at < wanted_at)
            && !self.over.load(Ordering::Relaxed)
        {
            *known = Some((Instant::now(), finder.find()));
        }
        known.as_ref()?.1.clone()
    }
}
