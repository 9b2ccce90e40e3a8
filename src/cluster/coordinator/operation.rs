//! An operation in progress: its shared state and its present kind.
//!
//! Invariant: every message belongs to the current round, and a replica is in `pending` until it answers or its link
//! breaks. The kinds of operations decide what comes next; this file only dispatches.

use std::time::Duration;

use crate::config::{EXTENSION_MAX, OUTCOME_WAIT};
use crate::coordinator::ask::{Action, Ask, ClientTag};
use crate::coordinator::context::{NoAnswer, OperationContext, State, Step};
use crate::coordinator::effects::Effects;
use crate::coordinator::env::Env;
use crate::coordinator::forward::Forward;
use crate::coordinator::proposer::{Traces, Wanted};
use crate::coordinator::read::Read;
use crate::coordinator::replicas::{Replicas, Set};
use crate::coordinator::value::long;
use crate::coordinator::write::Write;
use crate::view::RoutingView;
use annulus_core::config::LONG_VALUE_BYTES_MIN;
use annulus_core::invariant::{assert_invariants, first_violation};
use annulus_core::types::{KeyHash, Level, NodeNumber, RequestContext, Timestamp};
use annulus_protocol::config::CoordinatorConfig;
use annulus_protocol::message::peer::{Kind, LastAcceptance, OperationId, Proposed, ReplicaResult};

/// Why an operation has ended here.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Ended {
    /// The client has its reply.
    Replied,
    /// The replicas must first confirm the value by consensus.
    NeedsConsensus,
    /// It must be proposed, by this node or another: a forwarded change has come back, or a write met a ballot.
    Proposed,
}

/// Whether an operation continues.
pub(super) type Progress = Result<(), Ended>;

pub(super) struct Operation {
    /// Distinguishes its timers from those of earlier operations in the same slot.
    pub(super) generation: u32,
    pub(super) round: u32,
    pub(super) deadline: Timestamp,
    context: OperationContext,
    state: State,
}

impl Operation {
    pub(super) fn new<O: Effects>(
        ask: &Ask<'_>,
        replicas: Replicas,
        mut buffer: Vec<u8>,
        deadline: Timestamp,
        read: Option<State>,
        out: &mut O,
    ) -> Self {
        buffer.clear();
        buffer.extend_from_slice(ask.key);
        let carried = match ask.action {
            Action::Put { value, .. } | Action::Change { change: value, .. } => value,
            Action::Get | Action::Repair | Action::Remove | Action::Confirm => &[],
        };
        let long = long(carried, out);
        if long.is_none() {
            buffer.extend_from_slice(carried);
        }
        let state = match ask.action {
            Action::Get => read.unwrap_or(State::Read(Read::new(false))),
            Action::Repair => State::Read(Read::for_repair()),
            Action::Put { expires_at, .. } => State::Write(Write::new(Kind::string(expires_at))),
            Action::Remove => State::Write(Write::new(Kind::Tombstone)),
            // These are proposed: see `forward`.
            Action::Change { .. } | Action::Confirm => State::Forward(Forward::default()),
        };
        let context = OperationContext {
            client: ask.client,
            hash: ask.hash,
            request: ask.context,
            replicas,
            quorum: replicas.quorum(ask.context.level),
            round: 0,
            pending: Set::default(),
            parked: Set::default(),
            spare: Set::default(),
            hedged: false,
            asked_at: Timestamp::default(),
            sent_at: Timestamp::default(),
            late: None,
            reads_again: 0,
            key_bytes: ask.key.len(),
            buffer,
            long,
            extended_ms: None,
            owed: None,
        };
        Self { generation: 0, round: 0, deadline, context, state }
    }

    /// Returns an operation that forwards a proposal to the node that proposes for the key.
    pub(super) fn forward<O: Effects>(
        wanted: &Wanted<'_>,
        replicas: Replicas,
        buffer: Vec<u8>,
        out: &mut O,
    ) -> Self {
        let Wanted { client, key, hash, deadline, context, ref proposed, .. } = *wanted;
        // The bytes of any proposal are stored like those of a change.
        let action = Action::Change { change: proposed.value() };
        let level = if wanted.is_write_at_all() { Level::All } else { Level::Linearizable };
        let ask = Ask { client, key, hash, context: context.with(Some(level), false), action };
        let mut operation = Self::new(&ask, replicas, buffer, deadline, None, out);
        operation.state = State::Forward(Forward::new(wanted));
        operation
    }

    /// Offers a long value to the receiver of effects, to be shared instead of copied.
    pub(super) fn announce_shareable(&self, out: &mut impl Effects) {
        self.context.long.iter().for_each(|long| out.announce_shareable(long));
    }

    /// The hash of its key.
    #[inline]
    pub(super) fn hash(&self) -> KeyHash {
        self.context.hash
    }

    /// The context of the client's request.
    pub(super) fn request(&self) -> RequestContext {
        self.context.request
    }

    /// The client, the hash of the key, and the key.
    pub(super) fn of(&self) -> (ClientTag, KeyHash, &[u8]) {
        (self.context.client, self.context.hash, self.context.key())
    }

    /// The client, if it still waits for a reply.
    #[inline]
    pub(super) fn client(&self) -> Option<ClientTag> {
        (!matches!(self.state, State::BackgroundRepair(_))).then_some(self.context.client)
    }

    /// Returns what is to be proposed, and the effects that the operation may already have had.
    pub(super) fn proposed(&self) -> (Proposed<'_>, Traces) {
        match &self.state {
            State::Forward(forward) => forward.proposed(self.context.value()),
            State::Write(write) => write.handed_over(self.context.value()),
            State::Read(_) | State::WriteBack(_) | State::BackgroundRepair(_) | State::Check(_) => {
                (Proposed::Confirm, Traces::default())
            }
        }
    }

    /// Bytes of the present value.
    pub(super) fn value_bytes(&self) -> usize {
        self.context.value().len()
    }

    /// Whether a long message of this operation is still in transfer.
    pub(super) fn is_in_transfer(&self, slot: u32, out: &impl Effects) -> bool {
        let operation = OperationId::Operation { slot, round: self.round };
        let in_transfer = |node| out.is_in_transfer(node, operation);
        match &self.state {
            State::Forward(forward) => forward.asked().is_some_and(in_transfer),
            _ => self.context.pending.iter().any(|place| in_transfer(self.context.replicas.node(place))),
        }
    }

    /// Has the time of its first round count from `begun`. A paired read has waited for its answer since then.
    pub(super) const fn count_from(&mut self, begun: Timestamp) {
        self.context.asked_at = begun;
    }

    /// When the answers to its present round are late. That is at once if it waits for something else too.
    pub(super) fn late_at(&self, config: &CoordinatorConfig) -> Timestamp {
        let OperationContext { pending, parked, asked_at, .. } = self.context;
        let awaits_answers = !pending.is_empty() && parked.is_empty();
        if awaits_answers { asked_at.after(config.hedge_after) } else { Timestamp::default() }
    }

    /// The deadline; it is extended, within a bound, while a long message is in transfer.
    pub(super) fn deadline_if(&self, in_transfer: bool) -> Timestamp {
        if in_transfer { self.deadline.after(EXTENSION_MAX) } else { self.deadline }
    }

    /// Puts off the deadline of a forwarded change whose outcome can still become known.
    #[cold]
    pub(super) fn prolong(&mut self, now: Timestamp, out: &impl Effects) {
        if let State::Forward(forward) = &mut self.state
            && forward.prolong(&self.context, out)
        {
            self.deadline = now.after(OUTCOME_WAIT);
        }
    }

    /// Its buffer, for another operation.
    pub(super) fn into_buffer(self) -> Vec<u8> {
        self.context.buffer
    }

    /// Checks the invariants. Called whenever the operation has acted and continues.
    #[inline]
    pub(super) fn check_invariants(&self, retries_max: u8) {
        assert_invariants(self.first_violation(retries_max));
    }

    /// Returns the first invariant that is violated.
    #[inline]
    fn first_violation(&self, retries_max: u8) -> Option<&'static str> {
        let heard = self.round == self.context.round;
        let own = first_violation!([(heard, "answers are awaited only for the present round")]);
        let forward = match &self.state {
            State::Forward(forward) => forward.first_violation(&self.context),
            _ => None,
        };
        own.or(forward).or_else(|| self.context.first_violation(retries_max))
    }

    pub(super) fn start<O: Effects>(&mut self, env: &mut Env<'_, O>) -> Progress {
        self.generation = env.next_round();
        self.enter(env)
    }

    /// Ends a write that a replica may have applied, if the `next` view has a flush of its key: it could be read, be
    /// removed by the flush, and be read again.
    pub(super) fn end_before_flush<O: Effects>(
        &mut self,
        next: &RoutingView,
        env: &mut Env<'_, O>,
    ) -> Progress {
        let is_flushed = next.flush_of(self.context.key()) != env.view.flush_of(self.context.key());
        match &self.state {
            State::Write(write) if is_flushed && write.may_be_applied(&self.context) => self.expire(env),
            _ => Ok(()),
        }
    }

    /// Starts over, because the replicas of the key may have changed.
    pub(super) fn start_over<O: Effects>(&mut self, env: &mut Env<'_, O>) -> Progress {
        let context = &mut self.context;
        context.replicas = Replicas::of(env.view, context.hash.token());
        context.quorum = context.replicas.quorum(context.level());
        match &mut self.state {
            State::Write(write) => write.forget(context),
            State::Read(_) | State::WriteBack(_) => {
                context.forget_value();
                self.state = State::Read(Read::new(false));
            }
            State::BackgroundRepair(_) => return Err(Ended::Replied),
            State::Forward(_) | State::Check(_) => {}
        }
        self.enter(env)
    }

    pub(super) fn answer<O: Effects>(
        &mut self,
        from: NodeNumber,
        result: &ReplicaResult<'_>,
        env: &mut Env<'_, O>,
    ) -> Progress {
        if let State::Forward(forward) = &mut self.state {
            let step = forward.answer(from, result, &mut self.context, env);
            if let Some(ms) = self.context.extended_ms.take() {
                let extended = env.now.after(Duration::from_millis(u64::from(ms)).min(EXTENSION_MAX));
                self.deadline = self.deadline.max(extended);
            }
            return self.take(step, env);
        }
        let Some(place) = self.context.replicas.place_of(from) else { return Ok(()) };
        if !self.context.pending.remove(place) {
            return Ok(());
        }
        if self.context.late.is_some_and(|late| late.contains(place)) && self.client().is_some() {
            env.patience.record_answer(self.context.sent_at, env.now);
        }
        let step = match &mut self.state {
            State::Write(write) => write.answer(place, result, &mut self.context, env),
            State::Read(read) => read.answer(place, result, &mut self.context, env),
            State::WriteBack(write_back) => write_back.answer(place, result, &mut self.context, env),
            State::BackgroundRepair(repair_later) => {
                repair_later.answer(place, result, &mut self.context, env)
            }
            State::Check(check) => check.answer(place, result, &self.context, env),
            State::Forward(_) => Step::Wait,
        };
        self.take(step, env)
    }

    /// Has the local replica accept the result of a forwarded change.
    pub(super) fn accept_last<O: Effects>(
        &mut self,
        from: NodeNumber,
        acceptance: &LastAcceptance<'_>,
        env: &mut Env<'_, O>,
    ) -> Progress {
        if let State::Forward(forward) = &mut self.state {
            forward.accept_last(from, acceptance, &mut self.context, env);
        }
        Ok(())
    }

    pub(super) fn link_lost<O: Effects>(&mut self, node: NodeNumber, env: &mut Env<'_, O>) -> Progress {
        if let State::Forward(forward) = &mut self.state {
            let step = forward.lost(node, &mut self.context, env);
            return self.take(step, env);
        }
        let Some(place) = self.context.replicas.place_of(node) else { return Ok(()) };
        self.context.parked.remove(place);
        if self.context.pending.remove(place) { self.no_answer(NoAnswer::Lost, env) } else { Ok(()) }
    }

    pub(super) fn take_back(&mut self, node: NodeNumber) {
        if let State::Forward(forward) = &mut self.state {
            forward.take_back(node);
        }
    }

    /// Handles a node that does not answer, and may have been asked to propose. A long value may take its time.
    pub(super) fn node_silent<O: Effects>(&mut self, node: NodeNumber, env: &mut Env<'_, O>) -> Progress {
        let is_long = self.context.value().len() >= LONG_VALUE_BYTES_MIN;
        match &mut self.state {
            State::Forward(forward) if !is_long => {
                let step = forward.silent(node, &mut self.context, env);
                self.take(step, env)
            }
            _ => Ok(()),
        }
    }

    /// Asks silent replicas again, and others in addition. Messages of which a copy is `in_transfer` are not repeated.
    pub(super) fn hedge<O: Effects>(&mut self, in_transfer: bool, env: &mut Env<'_, O>) -> Progress {
        if in_transfer && !matches!(self.state, State::Read(_)) {
            return Ok(());
        }
        if !matches!(self.state, State::BackgroundRepair(_) | State::Forward(_)) {
            env.counts.operations_hedged += u64::from(!std::mem::replace(&mut self.context.hedged, true));
        }
        // A long value takes its own time.
        if self.value_bytes() < LONG_VALUE_BYTES_MIN {
            self.context.late.get_or_insert(self.context.pending);
        }
        // A write has asked all replicas, so it waits for the one that answers.
        if let (State::Read(_), Some(late)) = (&self.state, self.context.pending.iter().next()) {
            env.out.on_late(self.context.client, self.context.replicas.node(late));
        }
        self.no_answer(NoAnswer::Late, env)
    }

    /// Replies at the deadline with what is known.
    pub(super) fn expire<O: Effects>(&mut self, env: &mut Env<'_, O>) -> Progress {
        self.no_answer(NoAnswer::Expired, env)
    }

    fn no_answer<O: Effects>(&mut self, cause: NoAnswer, env: &mut Env<'_, O>) -> Progress {
        let step = match &mut self.state {
            State::Write(write) => write.no_answer(cause, &mut self.context, env),
            State::Read(read) => read.no_answer(cause, &mut self.context, env),
            State::WriteBack(write_back) => write_back.no_answer(cause, &mut self.context, env),
            State::BackgroundRepair(_) if cause == NoAnswer::Expired => Step::End,
            State::BackgroundRepair(_) => Step::Wait,
            State::Forward(forward) => forward.no_answer(cause, &mut self.context, env),
            State::Check(check) => check.no_answer(cause, &self.context, env),
        };
        self.take(step, env)
    }

    fn enter<O: Effects>(&mut self, env: &mut Env<'_, O>) -> Progress {
        let step = match &mut self.state {
            State::Write(write) => write.start(&mut self.context, env),
            State::Read(read) => read.start(&mut self.context, env),
            State::WriteBack(write_back) => write_back.start(&mut self.context, env),
            State::BackgroundRepair(_) if self.context.pending.is_empty() => Step::End,
            State::BackgroundRepair(_) => Step::Wait,
            State::Forward(forward) => forward.start(&mut self.context, env),
            State::Check(check) => check.start(&mut self.context, env),
        };
        self.take(step, env)
    }

    #[inline]
    fn take<O: Effects>(&mut self, step: Step, env: &mut Env<'_, O>) -> Progress {
        let progress = match step {
            Step::Wait => Ok(()),
            Step::End => Err(Ended::Replied),
            // Consensus needs only a majority: the others get its result from another read.
            Step::Agree if self.context.level() == Level::All => {
                env.counts.reads_confirmed += 1;
                self.state = State::Forward(Forward::before_read());
                self.enter(env)
            }
            Step::Agree => Err(Ended::NeedsConsensus),
            Step::Propose => Err(Ended::Proposed),
            Step::Become(state) => {
                env.counts.reads_written_back += u64::from(matches!(state, State::WriteBack(_)));
                self.state = state;
                self.enter(env)
            }
        };
        self.round = self.context.round;
        progress
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use annulus_core::types::{Stamp, Timestamp, Version};

    /// An operation that has asked the first of three replicas.
    fn under_way(state: State) -> Operation {
        let mut context = OperationContext::of_three();
        context.pending.insert(0);
        Operation { generation: 1, round: 0, deadline: Timestamp(1), context, state }
    }

    #[test]
    fn each_operation_invariant_is_checked() {
        let reported = |change: fn(&mut Operation)| {
            let mut operation = under_way(State::Write(Write::new(Kind::Tombstone)));
            operation.check_invariants(3);
            change(&mut operation);
            operation.first_violation(3).unwrap_or("nothing")
        };
        let reported = [
            reported(|operation| operation.round = 1),
            reported(|operation| operation.context.parked.insert(0)),
            reported(|operation| operation.context.parked.insert(3)),
            reported(|operation| operation.context.key_bytes = 1),
            reported(|operation| {
                operation.context.buffer.push(1);
                operation.context.long = Some(bytes::Bytes::new());
            }),
            reported(|operation| operation.context.reads_again = 5),
        ];
        assert_eq!(
            reported,
            [
                "answers are awaited only for the present round",
                "a replica that will be asked again is not awaited",
                "only replicas of the key are awaited",
                "the buffer begins with the key",
                "a value is stored in the buffer or shared, not both",
                "the number of repeated reads is bounded",
            ]
        );
    }

    #[test]
    fn each_invariant_of_a_forwarded_operation_is_checked() {
        let reported = |traces, asks: bool, above| {
            let above = Version { stamp: Stamp(above), ..Version::default() };
            let proposed = Proposed::Write { content: Kind::Tombstone.with(b""), above };
            let client = ClientTag(0);
            let hash = KeyHash(0);
            let deadline = Timestamp(1);
            let requester = None;
            let key = &[][..];
            let context = RequestContext::default();
            let wanted =
                Wanted { client, requester, key, hash, report: None, proposed, traces, deadline, context };
            let mut operation = under_way(State::Forward(Forward::new(&wanted)));
            operation.context.pending = if asks { Set::first(1) } else { Set::default() };
            operation.first_violation(3).unwrap_or("nothing")
        };
        let traces = |touched, existed| Traces { touched, existed };
        let reported = [
            reported(traces(true, true), false, 1),
            reported(traces(false, false), true, 0),
            reported(traces(false, true), false, 0),
            reported(traces(true, false), false, 0),
        ];
        assert_eq!(
            reported,
            [
                "nothing",
                "a forwarded operation asks no replica itself",
                "a write that replaced a value has been applied",
                "a write that may have been applied is proposed above its version",
            ]
        );
    }
}
