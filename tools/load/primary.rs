//! Finds the primary of a mirror, or the one that Sentinels name, and notices when it changes.
//!
//! Invariant: a node's answer may be outdated, so a server is the primary only once it has confirmed that itself.
//! Connections to a primary are good for one *generation*. Nothing here is measured.

mod mirror;
mod sentinel;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::readable::printable;
use crate::targets::Target;
pub(crate) use mirror::Mirror;
pub(crate) use sentinel::Sentinels;

/// How long a node may take before the next one is asked. Before a run, they all get a second and longer chance.
const PATIENCE: Duration = Duration::from_millis(500);
const LAST_PATIENCE: Duration = Duration::from_secs(3);
/// The pause before the nodes are asked again, and for how long their answers may be outdated before a run.
const PAUSE: Duration = Duration::from_millis(200);
const OUTDATED_MAX: Duration = Duration::from_secs(5);
/// Maximum number of the nodes that are known.
const NODES_MAX: usize = 64;

/// A way to ask nodes for the primary.
pub(crate) trait Discovery: Send + Sync {
    /// The primary that `node` names. If it `lists`, also the other nodes that can be asked.
    fn ask(&self, node: &Target, lists: bool, patience: Duration)
    -> Result<(Target, Vec<Target>), NoPrimary>;

    /// Asks a server whether it is the primary.
    fn confirm(&self, primary: &Target, patience: Duration) -> Result<(), String>;

    /// Waits until `node` may name another one than `primary`, or for some seconds.
    fn wait_for_change(&self, node: &Target, primary: &Target);

    /// What it means that no node has given a better answer than this.
    fn verdict(&self, best: Failure) -> String;
}

/// How far a question for the primary has come, from the worst to the best.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Failure {
    Unreachable,
    Silent,
    Refused,
    Unknown,
    Outdated,
}

/// Why a node has not led to the primary.
pub(crate) struct NoPrimary(Failure, String);

/// A server, and the generation of the connections to it.
#[derive(Clone)]
pub(crate) struct Found {
    pub(crate) server: Target,
    pub(crate) generation: u64,
}

/// The nodes of a mirror or the Sentinels, and what they have said.
pub(crate) struct PrimaryFinder {
    discovery: Arc<dyn Discovery>,
    search: Mutex<Search>,
    /// The last primary that was confirmed.
    current: Mutex<Target>,
    generation: AtomicU64,
}

struct Search {
    /// The one whose answer was last right comes first.
    nodes: Vec<Target>,
    /// When they were last asked, whether a known primary was trusted, and the result.
    last: Option<(Instant, bool, Result<Found, String>)>,
}

impl PrimaryFinder {
    /// Asks the `nodes` for the primary. If it `watches`, a thread looks for changes as long as the finder exists.
    pub(crate) fn start(
        discovery: Arc<dyn Discovery>,
        nodes: &[Target],
        watches: bool,
    ) -> Result<(Arc<Self>, Target), String> {
        let mut search = Search { nodes: nodes.to_vec(), last: None };
        let began = Instant::now();
        let mut patience = PATIENCE;
        let primary = loop {
            match search.round(&*discovery, None, patience) {
                Ok(primary) => break primary,
                Err(NoPrimary(Failure::Silent, _)) if patience == PATIENCE => {}
                Err(NoPrimary(Failure::Outdated, _)) if began.elapsed() < OUTDATED_MAX => {
                    thread::sleep(PAUSE); // No reply tells when the nodes agree again.
                }
                Err(NoPrimary(_, why)) => return Err(why),
            }
            patience = LAST_PATIENCE;
        };
        let current = primary.clone().into();
        let finder = Arc::new(Self { discovery, search: search.into(), current, generation: 0.into() });
        if watches {
            let watched = Arc::downgrade(&finder);
            let watcher = thread::Builder::new().name("primary".into()).spawn(move || watch(&watched));
            watcher.map_err(|error| error.to_string())?;
        }
        Ok((finder, primary))
    }

    /// The present primary, if there is one.
    pub(crate) fn find(&self) -> Option<Target> {
        self.resolve(false).ok().map(|found| found.server)
    }

    /// Asks for the present primary. If it `trusts`, the last one need not confirm its role again, which would cost it
    /// a connection. Threads that want it together share one question.
    pub(crate) fn resolve(&self, trusts: bool) -> Result<Found, String> {
        let wanted_at = Instant::now();
        let mut search = self.search.lock();
        if let Some((asked_at, has_trusted, found)) = &search.last
            && *asked_at >= wanted_at
            && (trusts || !has_trusted)
        {
            return found.clone();
        }
        let asked_at = Instant::now();
        let before = self.current();
        let is_trusted = trusts && search.last.as_ref().is_none_or(|(.., found)| found.is_ok());
        let found = search.round(&*self.discovery, is_trusted.then_some(&before), PATIENCE).map(|server| {
            *self.current.lock() = server.clone();
            let change = u64::from(server.address != before.address);
            Found { server, generation: self.generation.fetch_add(change, Ordering::Relaxed) + change }
        });
        search.last.insert((asked_at, trusts, found.map_err(|NoPrimary(_, why)| why))).2.clone()
    }

    /// The last primary that was found.
    pub(crate) fn current(&self) -> Target {
        self.current.lock().clone()
    }

    pub(crate) fn generation(&self) -> u64 {
        self.generation.load(Ordering::Relaxed)
    }

    /// Ends a generation whose server has turned out to be a replica.
    pub(crate) fn end_generation(&self, generation: u64) {
        // It fails if another connection has found that out first.
        let _ = self.generation.compare_exchange(
            generation,
            generation + 1,
            Ordering::Relaxed,
            Ordering::Relaxed,
        );
    }
}

impl Search {
    /// Asks the nodes in turn, until one names a server that is `trusted` or confirms its role.
    fn round(
        &mut self,
        discovery: &dyn Discovery,
        trusted: Option<&Target>,
        patience: Duration,
    ) -> Result<Target, NoPrimary> {
        let mut failures = Vec::new();
        let mut refuted = Vec::new();
        let mut place = 0;
        while let Some(node) = self.nodes.get(place).map(Target::resolved_anew) {
            place += 1;
            let (primary, others) = match discovery.ask(&node, trusted.is_none(), patience) {
                Ok(answer) => answer,
                Err(NoPrimary(failure, why)) => {
                    failures.push(NoPrimary(failure, format!("{}: {why}", node.name)));
                    continue;
                }
            };
            for other in others {
                if self.nodes.len() < NODES_MAX && self.nodes.iter().all(|it| it.address != other.address) {
                    self.nodes.push(other);
                }
            }
            if refuted.contains(&primary.address) {
                continue;
            }
            let is_trusted = trusted.is_some_and(|trusted| trusted.address == primary.address);
            if !is_trusted && let Err(why) = discovery.confirm(&primary, 2 * patience) {
                let why = format!("{} names {}, but {why}", node.name, primary.name);
                failures.push(NoPrimary(Failure::Outdated, why));
                refuted.push(primary.address);
                continue;
            }
            self.nodes[..place].rotate_right(1);
            return Ok(primary);
        }
        let best = failures.iter().map(|it| it.0).max().unwrap_or(Failure::Unreachable);
        let reasons: Vec<_> = failures.iter().map(|it| printable(&it.1)).collect();
        Err(NoPrimary(best, format!("{} ({})", discovery.verdict(best), reasons.join("; "))))
    }
}

/// Asks again whenever the primary may have changed, because a former one need not close its connections.
fn watch(watched: &Weak<PrimaryFinder>) {
    while let Some(finder) = watched.upgrade() {
        let discovery = Arc::clone(&finder.discovery);
        let node = finder.search.lock().nodes[0].clone();
        let primary = finder.current();
        drop(finder);
        let began = Instant::now();
        discovery.wait_for_change(&node.resolved_anew(), &primary);
        thread::sleep(PAUSE.saturating_sub(began.elapsed())); // A node that is down is not asked all the time.
        // A failure matters only to a connection that is opened, which asks again.
        let _ = watched.upgrade().map(|finder| finder.resolve(true));
    }
}
