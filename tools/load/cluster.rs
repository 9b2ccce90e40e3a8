//! Keeps track of the primaries of a Redis Cluster and of their slots, for `--cluster`.
//!
//! Invariant: a node gets a number when it is first named as a primary, and keeps it for the run; the first numbers are
//! those of the run's targets. Workers only read what was learnt, and never wait for a server here.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender};
use std::sync::{Arc, Weak};
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use annulus_protocol::codec::resp::slot::SLOTS;

use crate::load::dialect::Redirection;
use crate::load::shards::{Shards, node_name};
use crate::resp::{Connection, Reply};
use crate::targets::{Login, Target};

/// How long a node may take to answer during a run, and before it.
const PATIENCE: Duration = Duration::from_secs(1);
const FIRST_PATIENCE: Duration = Duration::from_secs(3);
/// The pause between two questions for the slots, if a worker has doubts about them and otherwise.
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// Maximum number of the primaries of a run, each of which has its histograms.
const PRIMARIES_MAX: usize = 2048;

/// The slots at one moment, with the numbers that the nodes have in the run.
#[derive(Clone)]
pub(crate) struct SlotMap {
    pub(crate) owners: Vec<usize>,
    /// The nodes that have slots.
    pub(crate) primaries: Vec<usize>,
    /// Whether every slot has a primary.
    pub(crate) is_whole: bool,
    /// When the cluster was last asked, even if it has not answered.
    pub(crate) asked_at: Instant,
}

/// What is known about the cluster.
pub(crate) struct Cluster {
    login: Login,
    /// The nodes of the command line.
    given: Vec<Target>,
    /// The names of all primaries so far, by their numbers.
    names: Mutex<Vec<String>>,
    asking: Mutex<Asking>,
    map: Mutex<SlotMap>,
    /// Counts the times that `map` was written.
    version: AtomicU64,
    doubts: SyncSender<()>,
}

/// Which node is asked for the slots.
#[derive(Default)]
struct Asking {
    /// The nodes of the last reply, and the place of the next one to ask.
    nodes: Vec<String>,
    turn: usize,
    /// The connection to the node that has answered last.
    open: Option<(Target, Connection)>,
}

impl Cluster {
    /// Asks the first of the `given` nodes that answers, and returns the primaries too. A thread then asks again from
    /// time to time, as long as the result exists.
    pub(crate) fn start(given: &[Target], login: &Login) -> Result<(Arc<Self>, Vec<Target>), String> {
        let (doubts, doubted) = mpsc::sync_channel(1);
        let map =
            SlotMap { owners: Vec::new(), primaries: Vec::new(), is_whole: false, asked_at: Instant::now() };
        let cluster = Arc::new(Self {
            login: login.clone(),
            given: given.to_vec(),
            names: Mutex::default(),
            asking: Mutex::default(),
            map: map.into(),
            version: 0.into(),
            doubts,
        });
        let failed = |why: String| format!("--cluster: {why}");
        let shards = cluster.shards(FIRST_PATIENCE).map_err(failed)?;
        *cluster.map.lock() =
            cluster.numbered(&shards).ok_or_else(|| failed("it has too many primaries".to_owned()))?;
        let primaries = cluster.resolve_all(&shards).map_err(failed)?;
        let tracked = Arc::downgrade(&cluster);
        let tracker = thread::Builder::new().name("slots".into()).spawn(move || track(&tracked, &doubted));
        tracker.map_err(|error| failed(error.to_string()))?;
        Ok((cluster, primaries))
    }

    /// The slots and the primaries of this moment.
    pub(crate) fn ask(&self) -> Result<(Shards, Vec<Target>), String> {
        let shards = self.shards(FIRST_PATIENCE)?;
        let primaries = self.resolve_all(&shards)?;
        Ok((shards, primaries))
    }

    pub(crate) fn map(&self) -> SlotMap {
        self.map.lock().clone()
    }

    /// A number that changes whenever the cluster was asked.
    pub(crate) fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    /// Has the slots asked for soon.
    pub(crate) fn doubt(&self) {
        // A full channel says the same.
        let _ = self.doubts.try_send(());
    }

    pub(crate) fn names(&self) -> Vec<String> {
        self.names.lock().clone()
    }

    /// The number of the node to which the node `asked` has redirected.
    pub(crate) fn number_of(&self, host: &str, port: &str, asked: usize) -> Option<usize> {
        let mut names = self.names.lock();
        let name = node_name(host, port, &names[asked])?;
        number(&mut names, &name)
    }

    /// The present address of the node with this number.
    pub(crate) fn node(&self, number: usize) -> Result<Target, String> {
        let name = self.names.lock()[number].clone();
        self.resolve(&name)
    }

    /// The reply to a `command` for which the node `asked` has sent this one, after following an ASK.
    pub(crate) fn after_ask(
        &self,
        reply: Reply,
        asked: &Target,
        command: &[&[u8]],
        open: impl FnOnce(&Target) -> io::Result<Connection>,
    ) -> io::Result<Reply> {
        let Reply::Error(error) = &reply else { return Ok(reply) };
        let Some(Redirection::Ask { host, port, .. }) = Redirection::of(error) else { return Ok(reply) };
        let Some(name) = node_name(host, port, &asked.name) else { return Ok(reply) };
        let mut importer = open(&self.resolve(&name).map_err(io::Error::other)?)?;
        Ok(importer.call(&[vec![&b"ASKING"[..]], command.to_vec()])?.remove(1))
    }

    fn resolve(&self, name: &str) -> Result<Target, String> {
        let (host, port) = name.rsplit_once(':').unwrap_or_default();
        self.given[0].beside(host, port.parse().unwrap_or_default()).map_err(|why| format!("{name}: {why}"))
    }

    fn resolve_all(&self, shards: &Shards) -> Result<Vec<Target>, String> {
        shards.primaries.iter().map(|name| self.resolve(name)).collect()
    }

    /// The reply of the node that has answered last, or else of the next one that answers.
    fn shards(&self, patience: Duration) -> Result<Shards, String> {
        let mut asking = self.asking.lock();
        let mut nodes = asking.nodes.clone();
        let turn = asking.turn % nodes.len().max(1);
        nodes.rotate_left(turn);
        let open = |node: Result<Target, String>| -> Result<_, String> {
            let node = node?;
            let opened = Connection::with_patience(node.address, &self.login.to(&node), patience);
            let connection = opened.map_err(|error| format!("{}: {error}", node.name))?;
            Ok((node, connection))
        };
        let others = nodes.iter().map(|name| self.resolve(name)).chain(self.given.iter().cloned().map(Ok));
        let mut reason = String::new();
        for opened in asking.open.take().map(Ok).into_iter().chain(others.map(open)) {
            match opened.and_then(|(node, mut it)| Ok((slots_at(&node, &mut it)?, (node, it)))) {
                Ok((shards, open)) => {
                    asking.nodes = [&shards.primaries[..], &shards.replicas].concat();
                    asking.open = Some(open);
                    return Ok(shards);
                }
                Err(why) => reason = why,
            }
        }
        Err(reason)
    }

    fn numbered(&self, shards: &Shards) -> Option<SlotMap> {
        let mut names = self.names.lock();
        let primaries: Vec<usize> =
            shards.primaries.iter().map(|name| number(&mut names, name)).collect::<Option<_>>()?;
        drop(names);
        let owners = (0..SLOTS as u16).map(|slot| primaries[shards.owner(slot)]).collect();
        Some(SlotMap { owners, primaries, is_whole: shards.is_whole(), asked_at: Instant::now() })
    }

    fn refresh(&self, is_doubted: bool) {
        if is_doubted {
            // The node that was asked may be cut off from the others.
            let mut asking = self.asking.lock();
            asking.open = None;
            asking.turn += 1;
        }
        let asked_at = Instant::now();
        let map = self.shards(PATIENCE).ok().and_then(|shards| self.numbered(&shards));
        *self.map.lock() = SlotMap { asked_at, ..map.unwrap_or_else(|| self.map()) };
        self.version.fetch_add(1, Ordering::Release);
    }
}

fn slots_at(node: &Target, connection: &mut Connection) -> Result<Shards, String> {
    let replies = connection.call(&[vec!["CLUSTER", "SLOTS"]]).map_err(|error| error.to_string());
    let shards = replies.and_then(|replies| Shards::read(&replies[0], &node.address.to_string()));
    shards.map_err(|why| format!("{}: {why}", node.name))
}

/// The place of `name` among `names`, where it is added if it is new and there is room.
fn number(names: &mut Vec<String>, name: &str) -> Option<usize> {
    names.iter().position(|known| known == name).or_else(|| {
        (names.len() < PRIMARIES_MAX).then(|| {
            names.push(name.to_owned());
            names.len() - 1
        })
    })
}

fn track(cluster: &Weak<Cluster>, doubted: &Receiver<()>) {
    loop {
        let is_doubted = doubted.recv_timeout(PAUSE_MAX) != Err(RecvTimeoutError::Timeout);
        let Some(cluster) = cluster.upgrade() else { return };
        cluster.refresh(is_doubted);
        drop(cluster);
        thread::sleep(PAUSE_MIN); // Each of many redirections raises a doubt.
    }
}
