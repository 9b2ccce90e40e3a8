//! Replaces lost connections, with `--keep-going`.
//!
//! Invariant: workers do not wait for connections. A separate thread opens them, including the greeting, and then hands
//! them over. Failed attempts are repeated after a pause until the stage ends, and in the next stage.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Receiver, Sender};
use std::time::Duration;

use crate::load::connection::Connection;
use crate::load::dialect::Dialect;
use crate::load::distribution::Stream;
use crate::load::explain::Explainer;
use crate::load::greeting::connect;
use crate::load::primary::PrimaryFinder;
use crate::load::settings::Settings;

/// Pause between two attempts.
const PAUSE: Duration = Duration::from_millis(50);

/// A lost connection, and the state that its replacement continues with.
pub(crate) struct Missing {
    pub(crate) worker: usize,
    /// Its number among the worker's connections.
    pub(crate) number: usize,
    pub(crate) target: usize,
    pub(crate) stream: Stream,
    pub(crate) to_preload: Range<u64>,
}

/// A worker's side of the channels.
pub(crate) struct Replacements<D> {
    pub(crate) missing: Sender<Missing>,
    /// New connections with their numbers.
    pub(crate) made: Receiver<(usize, Connection<D>)>,
}

/// The reconnecting thread's state.
pub(crate) struct Reconnector<D> {
    dialect: D,
    missing: Receiver<Missing>,
    tell_missing: Sender<Missing>,
    waiting: Vec<Missing>,
    /// Channels that return connections to the workers.
    workers: Vec<Sender<(usize, Connection<D>)>>,
}

impl<D: Dialect> Reconnector<D> {
    pub(crate) fn new(dialect: D) -> Self {
        let (tell_missing, missing) = mpsc::channel();
        Self { dialect, missing, tell_missing, waiting: Vec::new(), workers: Vec::new() }
    }

    /// Creates the next worker's side.
    pub(crate) fn worker(&mut self) -> Replacements<D> {
        let (give, made) = mpsc::channel();
        self.workers.push(give);
        Replacements { missing: self.tell_missing.clone(), made }
    }

    /// Replaces connections until the stage is `over`.
    pub(crate) fn run(&mut self, settings: &Settings, explainer: &Explainer, over: &AtomicBool) {
        while !over.load(Ordering::Relaxed) {
            self.waiting.extend(self.missing.recv_timeout(PAUSE));
            self.waiting.extend(self.missing.try_iter());
            let finder = settings.primary.as_ref().filter(|_| !self.waiting.is_empty());
            let primary = finder.and_then(PrimaryFinder::find);
            for missing in std::mem::take(&mut self.waiting) {
                let Missing { worker, number, target, ref stream, .. } = missing;
                let address = primary.unwrap_or(settings.targets[target].address);
                let follower = explainer.of(target);
                let open =
                    || connect(settings, target, address, self.dialect.clone(), stream.clone(), follower);
                let made = match follower {
                    _ if over.load(Ordering::Relaxed) => None,
                    Some(follower) => follower.traced(open).ok(),
                    None => open().ok(),
                };
                let Some(mut connection) = made else {
                    self.waiting.push(missing);
                    continue;
                };
                connection.to_preload = missing.to_preload;
                // The receiver exists as long as the run.
                let _ = self.workers[worker].send((number, connection));
            }
            if !self.waiting.is_empty() {
                std::thread::sleep(PAUSE); // A server that is down is not asked all the time.
            }
        }
    }
}
