//! FLUSHALL: its client, and the nodes that empty their stores.
//!
//! Invariant: in the history, a flush removes every key once, at some time between its start and its reply.

use annulus::history::{Answer, ClientId, Invocation, InvocationId};
use annulus::message::topology::TopologyChange;
use annulus::types::{Incarnation, Level, Timestamp};

use crate::agenda::Event;
use crate::clients::Clients;
use crate::node::Node;
use crate::service::name_of;
use crate::world::{MS, World};

/// Interval at which the client and the nodes continue, and how long the client waits.
const LOOK_NS: u64 = 10 * MS;
const TIMEOUT_NS: u64 = 2000 * MS;

/// The client.
pub(crate) struct Flusher {
    random: fastrand::Rng,
    /// Number of flushes that it may still request.
    left: u8,
    running: Option<Running>,
}

/// A flush without a reply.
struct Running {
    node: usize,
    restarts: u32,
    since_ns: u64,
    command: TopologyChange,
    /// The removal of each key in the history.
    removals: Vec<InvocationId>,
}

impl Flusher {
    pub(crate) fn new(seed: u64, flushes: bool) -> Self {
        Self { random: fastrand::Rng::with_seed(!seed), left: if flushes { 2 } else { 0 }, running: None }
    }
}

/// The incarnation of a process that runs, and knows that the log has it.
fn incarnation(node: &Node) -> Option<Incarnation> {
    let own = node.log.topology().nodes.get(&node.number)?;
    let runs = node.up && node.paused == 0 && own.process_id.0.get() == node.process_id;
    runs.then_some(own.incarnation)
}

impl World {
    /// The client begins a flush now and then, or looks at the one that runs.
    pub(crate) fn flush_on(&mut self) {
        let may_begin = self.flusher.left > 0 && !self.healing;
        self.flusher.running = match self.flusher.running.take() {
            Some(running) => self.resume_flush(running),
            None if may_begin && self.flusher.random.u8(..64) == 0 => self.begin_flush(),
            None => None,
        };
        if may_begin || self.flusher.running.is_some() {
            self.plan(self.now_ns + LOOK_NS, Event::Flush);
        }
    }

    fn begin_flush(&mut self) -> Option<Running> {
        let (node, since_ns) = (self.flusher.random.usize(..self.nodes.len()), self.now_ns);
        let asked = &self.nodes[node];
        let (incarnation, requested_at) = (incarnation(asked)?, Timestamp(since_ns));
        let command = TopologyChange::Flush { node: asked.number, incarnation, requested_at };
        self.flusher.left -= 1;
        let history = &mut self.clients.history;
        let remove = |key| {
            history.invoke(ClientId(u32::MAX), key, Level::Linearizable, Invocation::remove(), since_ns)
        };
        let removals = Clients::keys().map(remove).collect();
        Some(Running { node, restarts: asked.restarts, since_ns, command, removals })
    }

    /// Returns the flush unless it has ended.
    fn resume_flush(&mut self, running: Running) -> Option<Running> {
        let (asked, now_ns) = (&self.nodes[running.node], self.now_ns);
        let is_gone = incarnation(asked).is_none() || asked.restarts != running.restarts || asked.replaced;
        if is_gone || now_ns > running.since_ns + TIMEOUT_NS {
            running.removals.into_iter().for_each(|id| self.clients.history.unknown(id, now_ns));
            return None;
        }
        // Any node may be taken for dead.
        let is_flushed = asked.log.topology().is_flushed(|_| true);
        if !self.retry(running.node, &running.command) || !is_flushed {
            return Some(running);
        }
        running
            .removals
            .into_iter()
            .for_each(|id| self.clients.history.done(id, Answer::Applied, None, now_ns));
        self.count.flushes += 1;
        None
    }

    /// A node that is pending empties its store once no worker serves it, and reports that once it is saved.
    pub(crate) fn empty_store(&mut self, number: usize) {
        let node = &mut self.nodes[number];
        let flush = &node.log.topology().flush;
        let Some(incarnation) = incarnation(node).filter(|_| flush.pending.contains(&node.number)) else {
            return;
        };
        let (epoch, restarts) = (flush.epoch, node.restarts);
        if node.emptied != epoch && node.adopted() >= epoch {
            node.emptied = epoch;
            // As after a collection, a change that finds no cell has not passed over these.
            let version = |key| {
                node.store.inspect(node.store.hash(&name_of(key)), &name_of(key), |cell| Some(cell?.version))
            };
            self.collected = Clients::mixed().filter_map(version).fold(self.collected, Ord::max);
            drop(node.store.clear_replica(node.wanted));
        }
        if !node.store.journal().is_saved() {
            self.write_soon(number);
        } else if node.emptied == epoch && !node.replaced {
            let report = TopologyChange::Flushed { node: node.number, incarnation, epoch };
            self.retry(number, &report);
        }
        self.plan(self.now_ns + LOOK_NS, Event::Empty { node: number, restarts });
    }
}
