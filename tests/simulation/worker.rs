//! A worker of a simulated node: its coordinator, its view of the cluster, and messages between workers.
//!
//! Invariant: the workers of a node share only its store and clock. Each adopts epochs and detects reachable nodes
//! after its own delay. Messages between workers go through mailboxes, which are sometimes full.

use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use annulus::cluster::coordinator::{ClientTag, Coordinator, Share};
use annulus::cluster::forwarding::{Forwarded, Forwarding};
use annulus::cluster::replica::{Replica, ReplicaRole};
use annulus::cluster::ring::Ring;
use annulus::cluster::view::RoutingView;
use annulus::config::CoordinatorConfig;
use annulus::hybrid_clock::HybridClock;
use annulus::message::Refusal;
use annulus::message::peer::{
    OperationId, Proposal, ProposalOutcome as Outcome, ReplicaResponse, ReplicaResult,
};
use annulus::protocol::peer::{PeerMessage, encode_answer};
use annulus::types::{Epoch, NodeNumber, Timestamp, WallTime, WriterId};

use crate::agenda::Event;
use crate::changes;
use crate::links::{Origin, next_message};
use crate::node::OperationResult;
use crate::world::{MS, World};

/// Capacity of a mailbox; small, so that it is sometimes full.
const MAILBOX_MESSAGES: usize = 2;

/// Client tags from here on are indexes in the list of forwarded requests.
pub(crate) const REQUESTED: u64 = 1 << 63;

/// The origin of a proposal.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Requester {
    pub(crate) destination: Destination,
    pub(crate) operation: OperationId,
}

/// The destination of a result.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Destination {
    /// Another node, on the connection of its request.
    Link(Origin),
    /// Another worker, which identifies the proposal by this ticket.
    Worker { worker: usize, ticket: usize },
    /// The worker's own coordinator.
    Own,
    /// A client of the worker.
    Client(ClientTag),
}

/// A worker.
pub(crate) struct Worker {
    pub(crate) coordinator: Coordinator,
    pub(crate) replica: Replica,
    pub(crate) view: RoutingView,
    pub(crate) forwarding: Forwarding<Requester>,
    /// Whether the log contains the node's current process, as far as this worker knows.
    pub(crate) entered: bool,
    /// Number of messages in its mailbox.
    mail: usize,
    /// Its next timeout.
    pub(crate) timer_ns: Option<u64>,
}

impl Worker {
    /// Creates one of `workers`, which knows only the possible nodes of the cluster.
    pub(crate) fn new(
        worker: usize,
        workers: usize,
        own: NodeNumber,
        numbers: impl Iterator<Item = NodeNumber>,
        seed: u64,
    ) -> Self {
        let empty = Ring::new(&[], NonZeroUsize::MIN, 0);
        let view = RoutingView::new(Epoch(0), Arc::new(empty), own, numbers);
        let share = Share { worker: worker as u32, workers: workers as u32 };
        Self {
            coordinator: new_coordinator(&view, share, seed),
            replica: Replica {
                epoch: Epoch(0),
                role: ReplicaRole::Absent,
                drift_max: Duration::from_millis(500),
                clock_bound: WallTime(u64::MAX),
                suspended_ms: 0,
            },
            view,
            forwarding: Forwarding::new(worker),
            entered: false,
            mail: 0,
            timer_ns: None,
        }
    }

    /// Restarts in a new process, with the links of the former one.
    pub(crate) fn restart(&mut self, seed: u64) {
        let share = self.coordinator.share();
        self.view.epoch = Epoch(0);
        self.view.ring = Arc::new(Ring::new(&[], NonZeroUsize::MIN, 0));
        self.view.next_ring = None;
        (self.replica.epoch, self.replica.role) = (Epoch(0), ReplicaRole::Absent);
        self.coordinator = new_coordinator(&self.view, share, seed);
        self.forwarding = Forwarding::new(share.worker as usize);
        (self.entered, self.mail, self.timer_ns) = (false, 0, None);
    }

    /// Number of outstanding operations, including forwarded ones.
    pub(crate) fn under_way(&self) -> usize {
        self.coordinator.under_way() + self.forwarding.under_way()
    }
}

fn new_coordinator(view: &RoutingView, share: Share, seed: u64) -> Coordinator {
    let config = CoordinatorConfig { proposers_max: 6, ..CoordinatorConfig::default() };
    // In some runs, every value is too long to keep in a buffer, and changes are sent without the rest of the value.
    let spare_bytes_max = if seed.is_multiple_of(4) { 0 } else { config.spare_bytes_max };
    let config = CoordinatorConfig { spare_bytes_max, ..config };
    let (clock, seed) = (HybridClock::new(WriterId::default()), seed.wrapping_add(u64::from(share.worker)));
    let mut coordinator = Coordinator::new(Arc::new(view.clone()), clock, config, seed);
    coordinator.set_share(share);
    coordinator
}

impl World {
    /// Proposes a change, or forwards it to the worker that is the proposer of the key.
    pub(crate) fn propose(
        &mut self,
        number: usize,
        worker: usize,
        requester: Requester,
        proposal: &Proposal<'_>,
    ) {
        let node = &mut self.nodes[number];
        let hash = node.store.hash(proposal.key);
        let own = &mut node.workers[worker];
        let owner = own.coordinator.share().owner(hash) as usize;
        if owner != worker {
            own.forwarding.propose(Timestamp(self.now_ns), owner, requester, proposal);
            return self.forward(number, worker);
        }
        let origin = match requester.destination {
            Destination::Link(origin) => Some(self.nodes[origin.node].number),
            _ => None,
        };
        let own = &mut self.nodes[number].workers[worker];
        let tag = match requester.destination {
            Destination::Client(tag) => tag,
            _ => {
                self.sink.requesters.push(requester);
                ClientTag(REQUESTED + self.sink.requesters.len() as u64 - 1)
            }
        };
        own.coordinator.propose(tag, origin, hash, proposal, &mut self.sink);
        self.carry_out(number, worker);
    }

    /// Moves a worker's messages into the mailboxes of others, as far as there is room.
    pub(crate) fn forward(&mut self, number: usize, worker: usize) {
        let node = &mut self.nodes[number];
        if !node.workers[worker].forwarding.has_unsent() {
            return;
        }
        let (mut mail, mut sent) = (node.workers.iter().map(|it| it.mail).collect::<Vec<_>>(), Vec::new());
        node.workers[worker].forwarding.send(|to, message| {
            if mail[to] >= MAILBOX_MESSAGES {
                return Err(message);
            }
            mail[to] += 1;
            sent.push((to, message));
            Ok(())
        });
        node.workers.iter_mut().zip(mail).for_each(|(worker, mail)| worker.mail = mail);
        let (restarts, waits) = (node.restarts, node.workers[worker].forwarding.has_unsent());
        if waits {
            self.count.mailboxes_full += 1;
            self.look_at(number, worker, self.now_ns + MS / 20);
        }
        for (to, message) in sent {
            self.count.forwarded += 1;
            // The receiver may be busy with a long task.
            let longest_ns = if self.random.u8(..8) == 0 { 20 * MS } else { MS / 20 };
            let at_ns = self.now_ns + self.random.u64(..longest_ns);
            let sent_ns = self.now_ns;
            self.plan(at_ns, Event::Forwarded { node: number, worker: to, restarts, sent_ns, message });
        }
    }

    /// A worker receives a message from its mailbox.
    pub(crate) fn handle_forwarded(
        &mut self,
        number: usize,
        worker: usize,
        sent_ns: u64,
        message: &Forwarded,
    ) {
        let node = &mut self.nodes[number];
        node.observe(self.now_ns);
        node.workers[worker].mail -= 1;
        match message {
            Forwarded::Proposal(forwarded) => {
                let destination = Destination::Worker { worker: forwarded.from, ticket: forwarded.ticket };
                let requester = Requester { destination, operation: forwarded.operation() };
                let had_ms = forwarded.at(Timestamp(0)).map_or(0, |sent| u64::from(sent.remaining_ms));
                match forwarded.at(Timestamp(self.now_ns)) {
                    Some(proposal) => {
                        let waited_ms = (self.now_ns - sent_ns) / MS;
                        if waited_ms > had_ms {
                            let why = format!("{proposal:?} is made after {waited_ms} ms in a mailbox");
                            self.overdue.get_or_insert(why);
                        }
                        self.propose(number, worker, requester, &proposal);
                    }
                    None => {
                        let refused = ReplicaResult::Proposal(Outcome::Refused(Refusal::Unavailable));
                        self.reply_to_requester(number, worker, requester, &refused);
                    }
                }
            }
            Forwarded::Outcome { ticket, answer } => {
                let Some((PeerMessage::ReplicaResponse(answer), _)) = next_message(answer) else {
                    panic!("it was told of a proposal")
                };
                let waiting =
                    self.nodes[number].workers[worker].forwarding.handle_answer(*ticket, &answer.result);
                let requester = waiting.expect("each proposal is told of once");
                self.reply_to_requester(number, worker, requester, &answer.result);
            }
        }
    }

    /// Returns the result of a proposal to its origin.
    pub(crate) fn reply_to_requester(
        &mut self,
        number: usize,
        worker: usize,
        requester: Requester,
        result: &ReplicaResult<'_>,
    ) {
        let Requester { destination, operation } = requester;
        let answer = ReplicaResponse { operation, result: *result };
        let encoded = || {
            let mut bytes = Vec::new();
            encode_answer(&answer, &mut bytes);
            bytes
        };
        match destination {
            Destination::Link(origin) => self.send_answer(number, origin, &encoded()),
            Destination::Worker { worker: to, ticket } => {
                self.nodes[number].workers[worker].forwarding.send_answer(to, ticket, encoded().into());
                self.forward(number, worker);
            }
            Destination::Own => {
                let node = &mut self.nodes[number];
                node.workers[worker].coordinator.answer(node.number, &answer, &mut self.sink);
                self.carry_out(number, worker);
            }
            Destination::Client(tag) => {
                let told = match *result {
                    ReplicaResult::Proposal(Outcome::Done(reply)) => {
                        let (changed, version) = changes::read(reply);
                        OperationResult::Changed(changed, version)
                    }
                    ReplicaResult::Proposal(Outcome::Refused(_)) => OperationResult::Refused,
                    _ => OperationResult::Unknown,
                };
                self.reply_to_client(tag, told);
            }
        }
    }
}
