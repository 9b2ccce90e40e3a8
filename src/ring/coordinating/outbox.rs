//! Receives the effects of a worker's coordinator, and passes the outcome of each operation to the party that waits.
//!
//! Invariant: an effect is encoded while the values that it borrows are valid, and each outcome is passed on once.
//! [`Messages`] keeps what goes to nodes and [`Replies`] what goes to clients; nothing is sent here.

use bytes::Bytes;
use slab::Slab;

use crate::coordinating::evaluation::Evaluation;
use crate::coordinating::messages::Messages;
use crate::coordinating::replies::Replies;
use crate::coordinating::turn::Turn;
use crate::operation::reply_to::ReplyTo;
use crate::operation::waiting::{Destination, OwnOperation, ProposalRequester, Waiting};
use annulus_cluster::coordinator::{
    CellAction, ChangeInput, ClientTag, Effect, Effects, Evaluated, KeyReply,
};
use annulus_cluster::forwarding::{OwnedProposal, with_worker};
use annulus_cluster::link::Long;
use annulus_command::codec::{ChangeReply, Unknown, replies, updates};
use annulus_command::config::BYTES_PER_STEP;
use annulus_command::decide::decide;
use annulus_command::{CommandError, Reply, Update};
use annulus_core::config::LONG_VALUE_BYTES_MIN;
use annulus_core::notification::{EventList, KeyEvent};
use annulus_core::types::{KeyHash, NodeNumber, Version};
use annulus_execute::config::STEPS_ON_WORKER_MAX;
use annulus_program::transaction::step::Step;
use annulus_program::transaction::{self, Ticket};
use annulus_protocol::codec::peer::{encode_answer, encode_last_acceptance};
use annulus_protocol::message::failure::{Doubt, Failure};
use annulus_protocol::message::peer::{
    LastAcceptance, OperationId, ProposalOutcome, ReplicaResponse, ReplicaResult, Summary,
};
use annulus_store::Store;

/// Room for the frame of a usual answer to a proposal, so that it need not grow.
const FRAME_BYTES: usize = 128;

/// The receiver of the effects.
#[derive(Default)]
pub(crate) struct Outbox {
    pub(crate) messages: Messages,
    pub(crate) replies: Replies,
    pub(crate) turn: Turn,
    pub(crate) waiting: Slab<Waiting>,
    /// The clients that share an operation: the first one, and the others.
    pub(crate) combined: Slab<(ReplyTo, Vec<ReplyTo>)>,
    /// Answers to proposals of other nodes and workers. Only one with a long value has that outside its frame.
    pub(crate) answers: Vec<(Destination, Long)>,
    /// The workers and tickets of proposals that need no answer.
    pub(crate) reported: Vec<(usize, usize)>,
    /// Maximum length of a value.
    value_bytes_max: usize,
    /// Ended operations of the worker itself, and whether each has removed its key; `None` if it has failed.
    pub(crate) ended: Vec<(OwnOperation, Option<bool>)>,
    /// The outcomes of the steps that programs of this worker have made.
    pub(crate) step_answers: Vec<(Ticket, Result<Bytes, Failure>)>,
    /// The programs that have come to this worker as their home.
    pub(crate) visits: Vec<(Waiting, OwnedProposal)>,
    /// The outcomes of comparisons: the session, the place in its command batch, and whether the replicas agree.
    pub(crate) compared: Vec<(u64, usize, bool)>,
    pub(crate) evaluation: Evaluation,
    /// The events of the rounds that have succeeded, until the worker publishes them.
    pub(crate) events: EventList,
    /// Operations for which the local replica was asked in this batch.
    pub(crate) served: Vec<ClientTag>,
    /// Whether the local replica serves reads.
    pub(crate) is_local_active: bool,
    /// The time of the first such read in this turn. It stands for all, because the clock costs as much as a read.
    pub(crate) local_read_ns: u64,
}

impl Outbox {
    pub(crate) fn new(own: NodeNumber, value_bytes_max: usize) -> Self {
        Self { messages: Messages::new(own, value_bytes_max), value_bytes_max, ..Self::default() }
    }

    /// Sets the maximum length of values.
    pub(crate) fn set_value_bytes_max(&mut self, value_bytes_max: usize) {
        self.messages.set_value_bytes_max(value_bytes_max);
        self.value_bytes_max = value_bytes_max;
    }

    /// Whether there is something to send.
    pub(crate) fn has_more(&self) -> bool {
        !self.answers.is_empty()
            || !self.reported.is_empty()
            || !self.replies.finished.is_empty()
            || !self.ended.is_empty()
            || !self.step_answers.is_empty()
            || !self.visits.is_empty()
            || !self.compared.is_empty()
            || !self.events.is_empty()
            || self.messages.has_more()
    }

    /// Records who waits for a reply; returns the tag of the reply.
    pub(crate) fn expect(&mut self, waiting: Waiting) -> ClientTag {
        ClientTag(self.waiting.insert(waiting) as u64)
    }

    /// The last client that waits for an operation, and how many do.
    #[inline]
    pub(crate) fn last_waiter(&self, ClientTag(tag): ClientTag) -> Option<(&ReplyTo, usize)> {
        match self.waiting.get(tag as usize)? {
            Waiting::Client(only) => Some((only, 1)),
            Waiting::Clients { place, .. } => {
                let others = &self.combined[*place].1;
                Some((others.last()?, 1 + others.len()))
            }
            _ => None,
        }
    }

    /// Lets another client wait for an operation of clients.
    pub(crate) fn add_waiter(&mut self, ClientTag(tag): ClientTag, reply_to: ReplyTo) {
        let waiting = &mut self.waiting[tag as usize];
        match *waiting {
            Waiting::Client(first) => {
                let place = self.combined.insert((first, vec![reply_to]));
                *waiting = Waiting::Clients { place, begun: first.begun };
            }
            Waiting::Clients { place, .. } => self.combined[place].1.push(reply_to),
            _ => unreachable!("clients wait for it"),
        }
    }

    /// Reports the outcome of a forwarded proposal to the client or node that waits for it.
    pub(crate) fn conclude(&mut self, waiting: Waiting, result: &ReplicaResult<'_>) {
        match waiting {
            Waiting::Requester(requester) => {
                self.answers.push((requester.destination, answer_to(&requester, *result, &self.turn)));
            }
            Waiting::Own { operation, .. } => match *result {
                ReplicaResult::Proposal(ProposalOutcome::Done(reply)) => {
                    self.ended.push((operation, Some(has_removed(reply))));
                }
                _ => self.ended.push((operation, None)),
            },
            Waiting::Nobody | Waiting::LocalRead { .. } => {}
            Waiting::Step(ticket) => {
                let outcome = match *result {
                    ReplicaResult::Proposal(ProposalOutcome::Done(reply)) => Ok(self.turn.share(reply)),
                    ReplicaResult::Proposal(ProposalOutcome::Refused(reason)) => {
                        Err(Failure::Refused(reason.into()))
                    }
                    _ => Err(Failure::Unknown(Doubt::Untold)),
                };
                self.step_answers.push((ticket, outcome));
            }
            Waiting::Client(_) | Waiting::Clients { .. } => match *result {
                ReplicaResult::Proposal(ProposalOutcome::Done(reply)) => self.reply_to_all(waiting, reply),
                ReplicaResult::Proposal(ProposalOutcome::Refused(reason)) => {
                    self.fail(waiting, Failure::Refused(reason.into()));
                }
                _ => self.fail(waiting, Failure::Unknown(Doubt::Untold)),
            },
        }
    }

    /// Leaves the last acceptance of a change to the node that has forwarded it.
    fn leave(&mut self, client: ClientTag, mut acceptance: LastAcceptance<'_>) {
        let Some(Waiting::Requester(requester)) = self.waiting.get(client.0 as usize) else { return };
        if let Destination::Worker { .. } = requester.destination {
            acceptance.round = with_worker(acceptance.round, self.evaluation.worker);
        }
        let operation = requester.operation;
        let mut frame = Vec::with_capacity(FRAME_BYTES);
        encode_last_acceptance(operation, &acceptance, &mut frame);
        self.answers.push((requester.destination, Long { operation, frame, value: Bytes::new() }));
    }

    /// The waiting requests.
    fn take_waiters(&mut self, waiting: Waiting) -> impl Iterator<Item = ReplyTo> + use<> {
        let (first, others) = match waiting {
            Waiting::Client(reply_to) => (Some(reply_to), Vec::new()),
            Waiting::Clients { place, .. } => {
                let (first, others) = self.combined.remove(place);
                (Some(first), others)
            }
            _ => (None, Vec::new()),
        };
        first.into_iter().chain(others)
    }

    /// Replies to clients that their operation failed or has an unknown outcome.
    pub(super) fn fail(&mut self, waiting: Waiting, failure: Failure) {
        for reply_to in self.take_waiters(waiting) {
            self.replies.finish(reply_to, CommandError::Replicas(failure).into(), &self.turn);
        }
    }

    /// Replies to the clients of a change.
    fn reply_to_all(&mut self, waiting: Waiting, reply: &[u8]) {
        let mut replies = replies(reply);
        for reply_to in self.take_waiters(waiting) {
            self.replies.reply_to_change(reply_to, replies.next().unwrap_or(Err(Unknown)), &self.turn);
        }
    }

    /// Records the time that the local replica took for the operations since reply number `before`.
    pub(crate) fn on_local(&mut self, before: usize, local_ns: u64) {
        for finished in &mut self.replies.finished[before..] {
            finished.reply_to.local_ns += local_ns;
            finished.decided = self.turn.now;
        }
        while let Some(client) = self.served.pop() {
            self.for_each_part(client, |reply_to| reply_to.local_ns += local_ns);
        }
    }

    /// Visits the parts of clients' requests that wait for an operation.
    #[inline]
    pub(crate) fn for_each_part(&mut self, ClientTag(tag): ClientTag, mut visit: impl FnMut(&mut ReplyTo)) {
        match self.waiting.get_mut(tag as usize) {
            Some(Waiting::Client(reply_to)) => visit(reply_to),
            Some(Waiting::Clients { place, .. }) => {
                let (first, others) = &mut self.combined[*place];
                [first].into_iter().chain(others).for_each(visit);
            }
            _ => {}
        }
    }
}

impl Effects for Outbox {
    #[inline]
    fn emit(&mut self, effect: Effect<'_>) {
        let client = match effect {
            Effect::Send { to, request, may_wait } => {
                return self.messages.stage_request(to, &request, may_wait, &self.turn);
            }
            Effect::Propose { to, proposal } => {
                return self.messages.stage_proposal(to, &proposal, &self.turn);
            }
            Effect::Respond { to, answer } => {
                return encode_answer(
                    &answer,
                    self.messages.staged[usize::from(to.0)].patient(self.turn.now),
                );
            }
            Effect::Leave { client, acceptance } => return self.leave(client, acceptance),
            Effect::Forget { client } => {
                if let Waiting::Requester(requester) = self.waiting.remove(client.0 as usize)
                    && let Destination::Worker { index, ticket, .. } = requester.destination
                {
                    self.reported.push((index, ticket));
                }
                return;
            }
            Effect::ChangeDone { client, .. } | Effect::Reply { client, .. } => client,
        };
        match (self.waiting.remove(client.0 as usize), &effect) {
            (Waiting::Client(to), Effect::Reply { outcome: Ok(reply), .. }) => {
                self.replies.reply(to, reply, &mut self.turn);
            }
            (waiting @ Waiting::Clients { .. }, Effect::Reply { outcome: Ok(reply), .. }) => {
                self.take_waiters(waiting).for_each(|to| self.replies.reply(to, reply, &mut self.turn));
            }
            (
                waiting @ (Waiting::Client(_) | Waiting::Clients { .. }),
                Effect::Reply { outcome: Err(failure), .. },
            ) => self.fail(waiting, *failure),
            (waiting @ (Waiting::Client(_) | Waiting::Clients { .. }), Effect::ChangeDone { reply, .. }) => {
                self.reply_to_all(waiting, reply);
            }
            (Waiting::Requester(requester), effect) => {
                let answer = effect.as_answer().map(|(_, result)| answer_to(&requester, result, &self.turn));
                self.answers.extend(answer.map(|answer| (requester.destination, answer)));
            }
            (Waiting::LocalRead { session, place }, effect) => {
                self.compared.push((session, place, matches!(effect, Effect::Reply { outcome: Ok(_), .. })));
            }
            (Waiting::Step(ticket), effect) => {
                let outcome = match effect {
                    Effect::ChangeDone { reply, .. } => Ok(self.turn.share(reply)),
                    Effect::Reply { outcome: Ok(KeyReply::Same), .. } => Ok(Bytes::new()),
                    Effect::Reply { outcome: Err(failure), .. } => Err(*failure),
                    _ => Err(Failure::Unknown(Doubt::Untold)),
                };
                self.step_answers.push((ticket, outcome));
            }
            (Waiting::Own { operation, .. }, effect) => {
                let removed = match effect {
                    Effect::ChangeDone { reply, .. } => Some(has_removed(reply)),
                    Effect::Reply { outcome: Ok(_), .. } => Some(false),
                    _ => None,
                };
                self.ended.push((operation, removed));
            }
            (Waiting::Client(_) | Waiting::Clients { .. } | Waiting::Nobody, _) => {}
        }
    }

    fn announce_shareable(&mut self, bytes: &Bytes) {
        self.turn.announce_shareable(bytes);
    }

    fn share_or_copy(&mut self, value: &[u8]) -> Bytes {
        self.turn.share(value)
    }

    fn extend(&mut self, client: ClientTag, remaining_ms: u16) {
        if let Some(Waiting::Requester(requester)) = self.waiting.get(client.0 as usize) {
            let answer = answer_to(
                requester,
                ReplicaResult::Proposal(ProposalOutcome::Extended { remaining_ms }),
                &self.turn,
            );
            self.answers.push((requester.destination, answer));
        }
    }

    fn needs_outcome(&self, client: ClientTag) -> bool {
        match self.waiting.get(client.0 as usize) {
            Some(Waiting::Client(_) | Waiting::Clients { .. } | Waiting::Requester(_)) => true,
            Some(Waiting::Step(ticket)) => ticket.is_final,
            Some(Waiting::Nobody | Waiting::LocalRead { .. } | Waiting::Own { .. }) | None => false,
        }
    }

    fn on_late(&mut self, client: ClientTag, node: NodeNumber) {
        self.for_each_part(client, |reply_to| _ = reply_to.awaited.get_or_insert(node));
    }

    fn announce_events(&mut self, key: &[u8], version: Option<Version>, events: &[KeyEvent]) {
        let classes = self
            .evaluation
            .store()
            .map(|store| store.listeners().announcements().classes())
            .unwrap_or_default();
        let published = events.iter().filter(|event| classes.include(**event));
        published.for_each(|event| self.events.push(key, *event, version));
    }

    fn want_room(&mut self, key_bytes: usize, value_bytes: usize) {
        if let Some(store) = self.evaluation.store() {
            store.cache().on_refused(key_bytes, value_bytes);
        }
    }

    fn is_in_transfer(&self, node: NodeNumber, operation: OperationId) -> bool {
        self.messages.is_in_transfer(node, operation)
    }

    fn local_value(&mut self, hash: KeyHash, key: &[u8], version: Version) -> Option<Bytes> {
        self.evaluation.store()?.replica().value_of_version(hash, key, version)
    }

    fn local_bytes(&self, hash: KeyHash, key: &[u8]) -> usize {
        let bytes_of = |store: &Store| store.replica().inspect(hash, key, |cell| Some(cell?.value().len()));
        self.evaluation.store().and_then(bytes_of).unwrap_or(0)
    }

    fn is_promised(&self, hash: KeyHash, key: &[u8]) -> bool {
        self.evaluation.store().is_some_and(|store| store.replica().is_promised(hash, key))
    }

    fn stores(&self, change: &[u8]) -> bool {
        let adds = |update| matches!(update, Ok((_, Update::Add { .. } | Update::Append { .. })));
        if Step::is_one(change) { Step::stores(change) } else { updates(change).next().is_some_and(adds) }
    }

    #[inline]
    fn can_read_local(&self) -> bool {
        self.is_local_active && self.evaluation.store().is_some()
    }

    #[inline]
    fn read_local(
        &mut self,
        client: ClientTag,
        hash: KeyHash,
        key: &[u8],
        value: &mut Vec<u8>,
    ) -> Option<Option<Summary>> {
        let store = self.evaluation.store().filter(|_| self.is_local_active)?;
        let timed = self.evaluation.clock().filter(|_| self.local_read_ns == 0).map(|it| (it, it.now()));
        let found = store.replica().read_short(hash, key, value);
        if let Some((clock, begun)) = timed {
            self.local_read_ns = clock.now().nanos_since(begun).max(1);
        }
        let local_ns = self.local_read_ns;
        self.for_each_part(client, |reply_to| reply_to.local_ns += local_ns);
        found
    }

    fn decide(&mut self, input: &ChangeInput<'_>, evaluated: &mut Evaluated) -> CellAction {
        let action = if Step::is_one(input.change) {
            let (evaluator, mut node) = self.evaluation.parts();
            let action = transaction::decide::decide(input, evaluator, &mut node, evaluated);
            let mut notices = node.notices;
            self.evaluation.notices.append(&mut notices);
            action
        } else if transaction::decide::lock_of(input).is_some() {
            CellAction::Wait { locks: false }
        } else {
            evaluated.announces =
                self.evaluation.store().is_some_and(|store| store.listeners().announcements().are_on());
            let action = decide(input, self.value_bytes_max, |value| self.turn.share(value), evaluated);
            evaluated.uses_reserve = evaluated.uses_reserve && has_reserve(self.evaluation.store());
            action
        };
        let read_bytes = if evaluated.has_read_all { input.view().len() } else { 0 };
        let bytes = read_bytes + evaluated.made_bytes() + evaluated.reply.len();
        self.turn.record_work(if bytes >= LONG_VALUE_BYTES_MIN { bytes } else { 0 });
        action
    }

    fn has_disk_space(&self) -> bool {
        self.evaluation.store().is_none_or(|store| store.replica().takes_writes())
    }

    fn evaluate_offloaded(&mut self, operation: OperationId, input: &ChangeInput<'_>) {
        // The abandoned evaluation has taken as long as a copy of so many bytes.
        self.turn.record_work(STEPS_ON_WORKER_MAX as usize * BYTES_PER_STEP);
        self.evaluation.offload_change(operation, input, self.turn.share(input.view().parts().0));
    }
}

/// Whether a new expiry time may take the reserve of the replicas. The last eighth is left alone, so that the change is
/// refused here, and not by only some of the replicas.
fn has_reserve(store: Option<&Store>) -> bool {
    store.map(|store| store.memory().reserve_in_use()).is_some_and(|(spent, bytes)| spent < bytes - bytes / 8)
}

/// Whether the reply to a change says that it has removed its key.
fn has_removed(reply: &[u8]) -> bool {
    matches!(replies(reply).next(), Some(Ok(ChangeReply { reply: Ok(Reply::Removed(true)), .. })))
}

/// Encodes an answer to `requester`.
fn answer_to(requester: &ProposalRequester, result: ReplicaResult<'_>, turn: &Turn) -> Long {
    let operation = requester.operation;
    let mut frame = Vec::with_capacity(FRAME_BYTES);
    let (result, value) = match result.value() {
        long if long.len() >= LONG_VALUE_BYTES_MIN => (result.with_value(&[]), turn.share(long)),
        _ => (result, Bytes::new()),
    };
    encode_answer(&ReplicaResponse { operation, result }, &mut frame);
    Long { operation, frame, value }
}
