//! Clients with multi-key requests: MSET, DEL and MGET, and native batches.
//!
//! Invariant: in the history, each key is a separate operation that lasts from the request to the reply, and the client
//! gets the reply when all are done. Initially some of the keys are started, and one more whenever one is done, as in
//! production when a connection has reached its limit. These clients have a random generator of their own.

use annulus::cluster::coordinator::ClientTag;
use annulus::history::{ClientId, Invocation, InvocationId, Precondition};
use annulus::types::Level;

use crate::agenda::Event;
use crate::clients::{CLIENTS, Clients, PlannedOperation};
use crate::node::OperationResult;
use crate::world::{MS, World};

/// Number of such clients in a run. Their tags follow those of other clients and of removals.
const BATCHERS: usize = 2;
pub(crate) const FIRST_BATCHER: usize = CLIENTS + 1;

/// Maximum number of keys per request.
const PARTS_MAX: usize = 5;

/// Maximum pause between two requests.
const THINK_NS_MAX: u64 = 60 * MS;

/// The operation on one key of a request.
struct Part {
    id: InvocationId,
    planned: PlannedOperation,
    told: Option<OperationResult>,
}

/// A client with multi-key requests.
pub(crate) struct Batcher {
    random: fastrand::Rng,
    /// The node that received the request.
    node: usize,
    /// Number of requests.
    requests: u64,
    /// The keys of the current request, and how many have been started.
    parts: Vec<Part>,
    begun: usize,
}

/// Creates all such clients of a run.
pub(crate) fn batchers(seed: u64) -> Vec<Batcher> {
    let batcher = |number| {
        let random = fastrand::Rng::with_seed(seed.wrapping_mul(31).wrapping_add(number as u64));
        Batcher { random, node: 0, requests: 0, parts: Vec::new(), begun: 0 }
    };
    (0..BATCHERS).map(batcher).collect()
}

impl World {
    /// Starts all such clients, if `any` is set.
    pub(crate) fn plan_batches(&mut self, any: bool) {
        let batchers = (0..BATCHERS).filter(|_| any);
        batchers.for_each(|batcher| self.plan(self.now_ns, Event::Batch { batcher }));
    }

    /// Sends a request with several keys, unless the client is waiting or there is no node.
    pub(crate) fn ask_for_several(&mut self, batcher: usize) {
        let up: Vec<usize> = (0..self.nodes.len()).filter(|&node| self.nodes[node].up).collect();
        let state = &mut self.batchers[batcher];
        if self.healing || !state.parts.is_empty() {
            return;
        }
        if up.is_empty() {
            return self.plan(self.now_ns + THINK_NS_MAX, Event::Batch { batcher });
        }
        (state.node, state.requests, state.begun) =
            (up[state.random.usize(..up.len())], state.requests + 1, 0);
        let wishes = self.clients.wish_several(PARTS_MAX, &mut state.random);
        let (now_ns, history) = (self.now_ns, &mut self.clients.history);
        let part = |(place, planned): (usize, PlannedOperation)| {
            // In a history, each client has at most one operation at a time.
            let client = ClientId(u32::MAX / 2 + (batcher * PARTS_MAX + place) as u32);
            Part {
                id: history.invoke(client, planned.key, planned.level, planned.ask, now_ns),
                planned,
                told: None,
            }
        };
        state.parts = wishes.into_iter().enumerate().map(part).collect();
        let at_once = state.random.usize(1..=state.parts.len());
        self.count.batches += 1;
        self.begin_parts(batcher, at_once);
    }

    /// Starts up to `many` further keys of a request.
    fn begin_parts(&mut self, batcher: usize, many: usize) {
        let request = self.batchers[batcher].requests;
        for _ in 0..many {
            let state = &mut self.batchers[batcher];
            let Some(part) = state.parts.get(state.begun).filter(|_| state.requests == request) else {
                return;
            };
            let low = request << 8 | state.begun as u64;
            let (tag, planned, node) =
                (ClientTag(((FIRST_BATCHER + batcher) as u64) << 32 | low), part.planned, state.node);
            state.begun += 1;
            let worker = batcher % self.nodes[node].workers.len();
            self.trace.note(self.now_ns, &[15, batcher as u64, node as u64], || {
                format!("batch {request} of {batcher} asks node {node}: {planned:?}")
            });
            self.order(node, worker, tag, planned);
        }
    }

    /// The result of one key of a request.
    pub(crate) fn handle_part(&mut self, batcher: usize, tag: u64, told: OperationResult) {
        let state = &mut self.batchers[batcher];
        let part = state.parts.get_mut(tag as usize & 0xFF).filter(|_| state.requests == tag >> 8);
        match part {
            Some(part) if part.told.is_none() => part.told = Some(told),
            _ => {
                return self
                    .report_violation(format!("batch {} of {batcher} is told of a key twice", tag >> 8));
            }
        }
        self.begin_parts(batcher, 1);
        let parts = &self.batchers[batcher].parts;
        if !parts.is_empty() && parts.iter().all(|part| part.told.is_some()) {
            self.finish_request(batcher);
        }
    }

    /// Finishes the request. Operations without a result have an unknown outcome.
    fn finish_request(&mut self, batcher: usize) {
        for Part { id, planned, told } in std::mem::take(&mut self.batchers[batcher].parts) {
            if !self.clients.record(id, planned.ask, told.unwrap_or(OperationResult::Unknown), self.now_ns) {
                self.report_violation(format!("a client is told what it did not ask: {planned:?}"));
            }
        }
        let pause_ns = self.batchers[batcher].random.u64(..THINK_NS_MAX);
        self.plan(self.now_ns + pause_ns, Event::Batch { batcher });
    }

    /// A process has ended: the outcome of its requests remains unknown.
    pub(crate) fn lose_batches(&mut self, node: usize) {
        for batcher in 0..self.batchers.len() {
            let state = &mut self.batchers[batcher];
            if state.node == node && !state.parts.is_empty() {
                state.parts.iter_mut().for_each(|part| part.told = None);
                self.finish_request(batcher);
            }
        }
    }

    /// Requests that are unanswered at the end remain so.
    pub(crate) fn doubt_batches(&mut self) {
        if let Some(waiting) = self.batchers.iter().find(|state| !state.parts.is_empty()) {
            let (request, node) = (waiting.requests, waiting.node);
            self.report_violation(format!("batch {request} is never answered by node {node}"));
        }
    }
}

impl Clients {
    /// The operations of a request: the same for each key, as with MSET, DEL and MGET, or a different one for each.
    fn wish_several(&mut self, parts_max: usize, random: &mut fastrand::Rng) -> Vec<PlannedOperation> {
        let mut wishes: Vec<PlannedOperation> = Vec::new();
        let kind = random.u8(..4);
        for _ in 0..random.usize(2..=parts_max) {
            let planned = self.planned(random);
            let plain = Self::contended().chain(Self::wide()).any(|key| key == planned.key);
            // Numbers and lists keep their type.
            let agreed = Self::agreed().any(|key| key == planned.key);
            let ask = match kind {
                0 if plain => self.write(),
                1 if plain => Invocation::Remove { when: Precondition::Always },
                2 if plain || agreed => Invocation::Read,
                3 if plain || agreed => planned.ask,
                _ => continue,
            };
            if wishes.iter().all(|other| other.key != planned.key) {
                wishes.push(PlannedOperation { ask, ..planned });
            }
        }
        if wishes.is_empty() {
            let key = Self::contended().next().expect("there are some");
            wishes.push(PlannedOperation { key, level: Level::Quorum, ask: Invocation::Read, lives_ms: 0 });
        }
        wishes
    }
}
