//! Sends clients' operations to nodes, and returns the results.
//!
//! Invariant: each operation gets one result, of the right kind. A client always gets a result from a node that is up
//! and was not paused.

use annulus::cluster::coordinator::{Action, Ask as Request, ClientTag};
use annulus::history::{Invocation, Key};
use annulus::message::peer::{OperationId, Proposal, Proposed};
use annulus::types::{Level, Timestamp, WallTime};

use crate::agenda::Event;
use crate::changes;
use crate::clients::{CLIENTS, Clients, PlannedOperation};
use crate::node::OperationResult;
use crate::worker::{Destination, Requester};
use crate::world::{HEALED_NS, MS, REPLY_NS_MAX, World};

impl World {
    /// Starts the next operation of a client.
    pub(crate) fn resume(&mut self, client: usize) {
        let state = &self.clients.clients[client];
        // Or it has already started one together with others.
        if self.healing || state.waiting.is_some() || state.next_ns != self.now_ns {
            return;
        }
        // Most operations of a client go to the same node.
        let home = client % self.nodes.len();
        let node = if self.random.u8(..4) > 0 { home } else { self.random.usize(..self.nodes.len()) };
        if !self.nodes[node].up {
            let later_ns = self.now_ns + self.random.u64(MS..20 * MS);
            return self.plan_client(client, later_ns);
        }
        let planned = self.clients.planned(&mut self.random);
        self.ask(client, node, planned);
        if self.random.u8(..24) == 0 {
            self.ask_together(client, node);
        }
    }

    /// Schedules a client's next operation, unless there is an earlier one.
    pub(crate) fn plan_client(&mut self, client: usize, at_ns: u64) {
        self.clients.clients[client].next_ns = at_ns;
        self.plan(at_ns, Event::Client { client });
    }

    /// Other clients send operations to the same node at the same time, as the parts of a batch or multi-key command.
    fn ask_together(&mut self, first: usize, node: usize) {
        let workers = self.nodes[node].workers.len();
        let same =
            |client: &usize| *client != first && worker_of(*client, workers) == worker_of(first, workers);
        for client in (0..CLIENTS).filter(same) {
            if self.clients.clients[client].waiting.is_none() && self.nodes[node].up {
                let planned = self.clients.planned(&mut self.random);
                self.ask(client, node, planned);
            }
        }
    }

    pub(crate) fn ask(&mut self, client: usize, number: usize, planned: PlannedOperation) {
        let begun = self.clients.begin(client, number, planned, self.now_ns);
        let judged = Clients::mixed().any(|key| key == planned.key) && planned.level != Level::One;
        self.clients.clients[client].mixes = judged.then(|| (planned.key, self.mixed.latest(planned.key)));
        self.trace.note(self.now_ns, &[4, client as u64, number as u64], || {
            format!("client {client} asks node {number}: {planned:?}")
        });
        self.plan(self.now_ns + REPLY_NS_MAX, Event::Impatient { client, begun });
        let node = &self.nodes[number];
        let worker = worker_of(client, node.workers.len());
        self.clients.clients[client].epoch = node.workers[worker].view.epoch;
        self.order(number, worker, ClientTag((client as u64) << 32 | begun), planned);
    }

    /// Starts an operation at a worker; `tag` identifies the client.
    pub(crate) fn order(&mut self, number: usize, worker: usize, tag: ClientTag, planned: PlannedOperation) {
        let node = &mut self.nodes[number];
        let wall = node.observe(self.now_ns);
        let expires_at = (planned.lives_ms > 0).then_some(WallTime(wall.0 + planned.lives_ms));
        let key = name_of(planned.key);
        let value;
        let change;
        let action = match planned.ask {
            Invocation::Read => Action::Get,
            ask if planned.level == Level::Linearizable => {
                change = changes::bytes_of(ask, expires_at, self.clients.holds_digits(planned.key));
                Action::Change { change: &change, holds: None }
            }
            Invocation::Write { value: number, .. } => {
                value = number.to_le_bytes();
                Action::Put { value: &value, expires_at }
            }
            Invocation::Remove { .. } => Action::Remove,
            _ => Action::Get,
        };
        let hash = node.store.hash(&key);
        if let Action::Change { change, .. } = action {
            return self.change(number, worker, tag, &key, change);
        }
        let request = Request {
            client: tag,
            key: &key,
            hash,
            level: planned.level,
            action,
            durable: self.bias.durable_requests,
        };
        node.workers[worker].coordinator.begin(Timestamp(self.now_ns), &request, &mut self.sink);
        self.carry_out(number, worker);
    }

    /// Starts a change by consensus at a worker.
    pub(crate) fn change(
        &mut self,
        number: usize,
        worker: usize,
        client: ClientTag,
        key: &[u8],
        change: &[u8],
    ) {
        let node = &mut self.nodes[number];
        let (hash, own) = (node.store.hash(key), &mut node.workers[worker]);
        if own.coordinator.proposer_of(hash) == Some(node.number) {
            let operation = OperationId::Operation { slot: 0, round: 0 };
            let (epoch, remaining_ms) = (own.view.epoch, own.coordinator.timeout_ms());
            let proposed = Proposed::Change(change);
            let proposal = Proposal {
                operation,
                epoch,
                remaining_ms,
                key,
                holds: None,
                proposed,
                durable: self.bias.durable_requests,
            };
            let requester = Requester { destination: Destination::Client(client), operation };
            return self.propose(number, worker, requester, &proposal);
        }
        let holds = node.store.inspect(hash, key, |cell| cell.map(|cell| cell.version));
        let (level, action) = (Level::Linearizable, Action::Change { change, holds });
        let request = Request { client, key, hash, level, action, durable: self.bias.durable_requests };
        own.coordinator.begin(Timestamp(self.now_ns), &request, &mut self.sink);
        self.carry_out(number, worker);
    }

    /// Returns a result to a client, if it still waits for that operation.
    pub(crate) fn reply(&mut self, client: usize, begun: u64, told: OperationResult) {
        let state = &self.clients.clients[client];
        if state.begun != begun || state.waiting.is_none() {
            return self.report_violation(format!("client {client} is told twice, or what it did not ask"));
        }
        self.trace.note(self.now_ns, &[5, client as u64], || format!("client {client} is told {told:?}"));
        if let (OperationResult::Written(version), Some((_, node, _))) = (&told, state.waiting)
            // The ballot was issued by the key's proposer.
            && !version.is_ballot()
            && version.stamp.wall() > self.nodes[node].clock_bound
        {
            let why = format!("node {node} issued {version:?}");
            self.beyond_clock_bound.get_or_insert(why);
        }
        if let Some((_, node, _)) = state.waiting
            && self.nodes[node].view().epoch.0 > state.epoch.0 + 1
        {
            self.count.outlived_epochs += 1;
        }
        match &told {
            OperationResult::Refused => self.count.refused += 1,
            OperationResult::Unknown => self.count.unknown += 1,
            OperationResult::Written(_)
            | OperationResult::Changed(..)
            | OperationResult::Value(..)
            | OperationResult::Nothing => self.count.done += 1,
        }
        let version = match told {
            OperationResult::Written(version)
            | OperationResult::Value(_, version)
            | OperationResult::Changed(_, Some(version)) => Some(version),
            _ => None,
        };
        if let (Some((key, before)), Some(version)) = (self.clients.clients[client].mixes, version)
            && self.loss.is_none()
            && (!version.is_ballot() || self.mixed.was_given(key, version))
        {
            self.mixed.note(key, version, before);
        }
        if !self.clients.finish(client, told, self.now_ns) {
            self.report_violation(format!("client {client} is told what it did not ask"));
        }
        let next_ns = self.now_ns + self.random.u64(..self.think_ns_max);
        self.plan_client(client, next_ns);
    }

    /// A client has waited long. Unless its node was paused meanwhile, this is a violation.
    pub(crate) fn doubt(&mut self, client: usize, begun: u64) {
        let state = &self.clients.clients[client];
        if state.begun == begun
            && let Some((_, node, _)) = state.waiting
        {
            self.report_violation(format!("client {client} hears nothing from node {node}, which is up"));
        }
    }

    /// Performs an operation after the end of all faults; it must succeed, at another node if the first one leaves the
    /// cluster meanwhile.
    pub(crate) fn serve_healed(&mut self, client: usize, planned: PlannedOperation) {
        let up = |node: &usize| self.nodes[*node].up && !self.is_gone(*node);
        let up: Vec<usize> = (0..self.nodes.len()).filter(up).collect();
        let node = up[self.random.usize(..up.len())];
        let (done_before, deadline_ns) = (self.count.done, self.now_ns + HEALED_NS);
        self.ask(client, node, planned);
        while self.clients.clients[client].waiting.is_some() && self.now_ns < deadline_ns {
            self.step();
        }
        if self.count.done == done_before && self.is_gone(node) {
            return self.serve_healed(client, planned);
        }
        if self.count.done == done_before {
            self.report_violation(format!(
                "{planned:?} at node {node} is not done though nothing is wrong any more"
            ));
        }
    }
}

/// The worker that handles a client's connection.
fn worker_of(client: usize, workers: usize) -> usize {
    (client / 2) % workers
}

/// The bytes of a key.
pub(crate) fn name_of(key: Key) -> [u8; 8] {
    key.0.to_le_bytes()
}
