//! Forwards an operation to the node that proposes for its key, and waits for the outcome.
//!
//! Invariant: a change is sent again only if its proposer has said that it has done nothing. If the link to that node
//! breaks, or no answer has come `OUTCOME_WAIT` after the deadline, the outcome is unknown. A request that changes
//! nothing may be sent to another node. The answer of the local replica that travels with a change is of the present
//! epoch, and its ballot is sent only once.

use crate::coordinator::context::{NoAnswer, OperationContext, Owed, State, Step};
use crate::coordinator::effects::{Effect, Effects};
use crate::coordinator::env::Env;
use crate::coordinator::proposer::{Traces, Wanted};
use crate::coordinator::read::{self, Confirmed, Read};
use annulus_core::invariant::first_violation;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{Epoch, Level, NodeNumber, Stamp, Version};
use annulus_protocol::message::failure::{Cause, Doubt, Failure};
use annulus_protocol::message::peer::{
    Cell, Kind, LastAcceptance, OperationId, Promise, Proposal, ProposalOutcome, Proposed, ReplicaRequest,
    ReplicaResponse, ReplicaResult, ReplicaTask, Report, Summary,
};

/// How often the deadline of an operation that another node carries out can be extended.
const EXTENSIONS_MAX: u8 = 4;

#[derive(Default)]
pub(super) struct Forward {
    proposed_kind: ProposedKind,
    traces: Traces,
    /// The node that was asked and has not answered.
    asked: Option<NodeNumber>,
    /// How often that node has extended the deadline.
    extensions: u8,
    /// Whether the deadline was put off to wait for the outcome.
    is_prolonged: bool,
    /// The ballot that the local replica was asked to promise before the change was sent.
    offered: Option<Version>,
    /// The proposer's round and epoch, once it has left the last acceptance to the local replica. From then on the
    /// present value is the reply. The flag says whether that replica has yet to answer.
    left: Option<(OperationId, Epoch)>,
    accepting: bool,
    /// The proposer has reported meanwhile that the change is done.
    done: bool,
    /// The value is read again once it is confirmed, instead of returned.
    reads_again: bool,
}

/// The request to the proposer; its bytes are the operation's present value.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum ProposedKind {
    #[default]
    Confirm,
    Change,
    Write {
        kind: Kind,
        above: Version,
    },
}

impl Forward {
    /// Returns the state of an operation whose present value is to be proposed.
    pub(super) fn new(wanted: &Wanted<'_>) -> Self {
        let proposed_kind = match wanted.proposed {
            Proposed::Confirm => ProposedKind::Confirm,
            Proposed::Change(_) => ProposedKind::Change,
            Proposed::Write { content, above } => ProposedKind::Write { kind: content.kind(), above },
        };
        Self { proposed_kind, traces: wanted.traces, ..Self::default() }
    }

    /// Returns the state of a read that goes on after its value is confirmed.
    pub(super) fn before_read() -> Self {
        Self { reads_again: true, ..Self::default() }
    }

    /// Returns what is to be proposed, with the bytes `value`, and the effects that the operation may already have had.
    pub(super) fn proposed<'v>(&self, value: &'v [u8]) -> (Proposed<'v>, Traces) {
        let proposed = match self.proposed_kind {
            ProposedKind::Confirm => Proposed::Confirm,
            ProposedKind::Change => Proposed::Change(value),
            ProposedKind::Write { kind, above } => Proposed::Write { content: kind.with(value), above },
        };
        (proposed, self.traces)
    }

    /// Returns the first invariant that is violated.
    pub(super) fn first_violation(&self, context: &OperationContext) -> Option<&'static str> {
        let Traces { touched, existed } = self.traces;
        let outranked =
            matches!(self.proposed_kind, ProposedKind::Write { above, .. } if above > Version::default());
        let asks = !context.pending.union(context.parked).is_empty();
        first_violation!([
            (!asks, "a forwarded operation asks no replica itself"),
            (touched || !existed, "a write that replaced a value has been applied"),
            (!touched || outranked, "a write that may have been applied is proposed above its version"),
            (self.extensions <= EXTENSIONS_MAX, "the number of deadline extensions is bounded"),
        ])
    }

    /// The node that was asked and has not answered.
    pub(super) fn asked(&self) -> Option<NodeNumber> {
        self.asked
    }

    /// Whether the operation waits beyond its deadline, because the proposer can still tell what it has done. It does
    /// so once.
    pub(super) fn prolong(&mut self, context: &OperationContext, out: &impl Effects) -> bool {
        seeded_bug!(ForwardedOutcomeAbandoned => return false);
        // This wait would hide the lack of any extension that is shorter than it.
        seeded_bug!(ExtensionNotPassedBack => return false);
        self.asked.is_some()
            && !self.done
            && self.needs_outcome(context, out)
            && !std::mem::replace(&mut self.is_prolonged, true)
    }

    /// Whether the request fails if its outcome is unknown.
    fn needs_outcome(&self, context: &OperationContext, out: &impl Effects) -> bool {
        self.proposed_kind != ProposedKind::Confirm && out.needs_outcome(context.client())
    }

    pub(super) fn start<O: Effects>(&mut self, context: &mut OperationContext, env: &mut Env<'_, O>) -> Step {
        self.send(None, context, env)
    }

    /// Sends the proposal with a `report`, unless the local replica is asked for one first.
    fn send<O: Effects>(
        &mut self,
        report: Option<Report>,
        context: &mut OperationContext,
        env: &mut Env<'_, O>,
    ) -> Step {
        if self.asked.is_some() {
            return Step::Wait;
        }
        let Some(to) = context.replicas.proposer(env.view) else { return self.ended(context, env) };
        if to == env.view.own && env.proposes && context.level() != Level::All {
            return Step::Propose;
        }
        context.new_round(env);
        let operation = OperationId::Operation { slot: env.slot, round: context.round() };
        let remaining_ms = env.remaining_ms;
        let epoch = env.view.epoch;
        let durable = context.request.durable;
        if let Some(ballot) = self.ballot_to_offer(to, context, env) {
            self.offered = Some(ballot);
            let task = ReplicaTask::Offer { ballot };
            let request =
                ReplicaRequest { operation, epoch, remaining_ms, key: context.key(), task, durable };
            env.out.emit(Effect::Send { to: env.view.own, request, may_wait: false });
            return Step::Wait;
        }
        self.asked = Some(to);
        context.announce_shareable(env);
        let (proposed, _) = self.proposed(context.value());
        let proposal =
            Proposal { operation, epoch, remaining_ms, key: context.key(), report, proposed, durable };
        env.out.emit(Effect::Propose { to, proposal });
        Step::Wait
    }

    /// A new ballot, if the local replica is to be asked before a change goes to the proposer `to`. That happens
    /// once, if the two replicas are a majority. The answer to a durable request would wait for the disk.
    fn ballot_to_offer<O>(
        &self,
        to: NodeNumber,
        context: &OperationContext,
        env: &mut Env<'_, O>,
    ) -> Option<Version> {
        let is_wanted = self.proposed_kind == ProposedKind::Change
            && self.offered.is_none()
            && !context.request.durable
            && to != env.view.own
            && context.replicas.pair(to, env.view).is_some();
        is_wanted
            .then(|| env.clock.issue_ballot_above(Stamp::default()))
            .filter(|it| it.stamp.wall() <= env.clock_bound)
    }

    /// The report of the local replica's answer to the offer, unless it has refused.
    fn report(&self, node: NodeNumber, result: &ReplicaResult<'_>) -> Option<Report> {
        let (summary, room) = match *result {
            ReplicaResult::Promised(Promise { summary, room, .. }) => (summary, Some(room)),
            ReplicaResult::Summary(summary) => (summary, None),
            _ => return None,
        };
        Some(Report { node, rank: summary.map(|summary| summary.rank), promise: self.offered.zip(room) })
    }

    /// Has the local replica accept the result.
    pub(super) fn accept_last<O: Effects>(
        &mut self,
        from: NodeNumber,
        acceptance: &LastAcceptance<'_>,
        context: &mut OperationContext,
        env: &mut Env<'_, O>,
    ) {
        if self.asked != Some(from) || self.proposed_kind != ProposedKind::Change || self.left.is_some() {
            return;
        }
        let LastAcceptance { round, epoch, cell, next, reply } = *acceptance;
        self.left = Some((round, epoch));
        self.accepting = true;
        let operation = OperationId::Operation { slot: env.slot, round: context.round() };
        let remaining_ms = env.remaining_ms;
        let key = context.key();
        let task = ReplicaTask::Accept { cell, next };
        let request =
            ReplicaRequest { operation, epoch, remaining_ms, key, task, durable: context.request.durable };
        env.out.emit(Effect::Send { to: env.view.own, request, may_wait: false });
        context.set_value(reply, env);
    }

    /// Handles the local replica's answer to the last acceptance. If it has accepted, the client gets the reply;
    /// otherwise the proposer will send the outcome.
    fn accepted<O: Effects>(
        &mut self,
        result: &ReplicaResult<'_>,
        context: &OperationContext,
        env: &mut Env<'_, O>,
    ) -> Step {
        self.accepting = false;
        let (Some((round, epoch)), Some(to)) = (self.left, self.asked) else { return Step::Wait };
        // Acceptances of one epoch do not count in another: the proposer asks again.
        let counts = epoch == env.view.epoch;
        if counts {
            let answer = ReplicaResponse { operation: round, result: result.with_value(&[]) };
            env.out.emit(Effect::Respond { to, answer });
        }
        let accepted = counts && matches!(result, ReplicaResult::Accepted { .. });
        if !self.done && !accepted {
            return Step::Wait;
        }
        env.out.emit(Effect::ChangeDone { client: context.client(), reply: context.value() });
        Step::End
    }

    pub(super) fn answer<O: Effects>(
        &mut self,
        from: NodeNumber,
        result: &ReplicaResult<'_>,
        context: &mut OperationContext,
        env: &mut Env<'_, O>,
    ) -> Step {
        if self.accepting && from == env.view.own {
            return self.accepted(result, context, env);
        }
        if self.asked.is_none() && self.offered.is_some() && from == env.view.own {
            return self.send(self.report(from, result), context, env);
        }
        if self.asked != Some(from) {
            return Step::Wait;
        }
        match *result {
            // The proposer still needs the local replica's answer to the acceptance.
            ReplicaResult::Proposal(ProposalOutcome::Done(reply)) if self.accepting => {
                self.done = true;
                context.set_value(reply, env);
                Step::Wait
            }
            ReplicaResult::Proposal(ProposalOutcome::Done(reply))
                if self.proposed_kind == ProposedKind::Change =>
            {
                env.out.emit(Effect::ChangeDone { client: context.client(), reply });
                Step::End
            }
            ReplicaResult::Cell(cell) if self.proposed_kind == ProposedKind::Confirm => {
                self.confirmed(cell.as_ref().map(Cell::summary), result.value(), context, env)
            }
            ReplicaResult::Summary(Some(found))
                if self.proposed_kind == ProposedKind::Confirm && found.kind.is_collection() =>
            {
                self.confirmed(Some(found), &[], context, env)
            }
            ReplicaResult::Proposal(ProposalOutcome::Extended { .. })
                if self.extensions >= EXTENSIONS_MAX =>
            {
                Step::Wait
            }
            ReplicaResult::Proposal(ProposalOutcome::Extended { remaining_ms }) => {
                self.extensions += 1;
                context.extended_ms = Some(remaining_ms);
                // A former proposer has passed the request on, and the node that sent it there waits too.
                seeded_bug!(ExtensionNotPassedBack => return Step::Wait);
                env.out.extend(context.client(), remaining_ms);
                Step::Wait
            }
            ReplicaResult::Summary(Some(written))
                if matches!(self.proposed_kind, ProposedKind::Write { .. }) =>
            {
                Self::written(Owed::Written(written.rank.version), context, env)
            }
            ReplicaResult::Applied { existed }
                if matches!(self.proposed_kind, ProposedKind::Write { kind: Kind::Tombstone, .. }) =>
            {
                Self::written(Owed::Removed { existed: existed || self.traces.existed }, context, env)
            }
            ReplicaResult::Proposal(ProposalOutcome::Refused(_)) if self.traces.touched => {
                self.unknown(context, env)
            }
            ReplicaResult::Proposal(ProposalOutcome::Refused(reason)) => context.refuse(env, reason.into()),
            // The node is in another epoch, or stops, and has done nothing: it, or another one, is asked again.
            ReplicaResult::Refused(_) if self.left.is_none() => {
                self.asked = None;
                Step::Wait
            }
            _ => self.unknown(context, env),
        }
    }

    /// Goes on with a write that a majority has accepted. The proposer does not wait for the other replicas, so at
    /// level `all` a read at `one` could still miss the write.
    fn written<O: Effects>(reply: Owed, context: &mut OperationContext, env: &mut Env<'_, O>) -> Step {
        if context.level() != Level::All {
            context.reply(env, Ok(reply.into()));
            return Step::End;
        }
        context.owed = Some(reply);
        context.forget_value();
        Step::Become(State::Read(Read::new(false)))
    }

    /// Goes on with the cell that the proposer has confirmed, and the `value` that it has sent.
    fn confirmed<O: Effects>(
        &self,
        found: Option<Summary>,
        value: &[u8],
        context: &mut OperationContext,
        env: &mut Env<'_, O>,
    ) -> Step {
        if !self.reads_again {
            context.set_value(value, env);
            read::reply(found, context, env);
            return Step::End;
        }
        if context.read_again(env) {
            let confirmed = found.map_or(Confirmed::Absence, |found| Confirmed::Value(found.rank.version));
            return Step::Become(State::Read(Read::after(confirmed)));
        }
        context.refuse(env, Cause::ReadUnconfirmed)
    }

    /// Forgets that this node was asked, because it has done nothing.
    pub(super) fn take_back(&mut self, node: NodeNumber) {
        self.asked.take_if(|asked| *asked == node && self.left.is_none() && !self.done);
    }

    /// Stops waiting for a silent node, unless the request would fail then: the answer may only be late.
    pub(super) fn silent<O: Effects>(
        &mut self,
        node: NodeNumber,
        context: &mut OperationContext,
        env: &mut Env<'_, O>,
    ) -> Step {
        let waits = self.needs_outcome(context, env.out);
        seeded_bug!(LateProposerAbandoned => let waits = false);
        if !waits {
            return self.lost(node, context, env);
        }
        if self.asked == Some(node) {
            env.out.on_late(context.client(), node);
        }
        Step::Wait
    }

    pub(super) fn lost<O: Effects>(
        &mut self,
        node: NodeNumber,
        context: &mut OperationContext,
        env: &mut Env<'_, O>,
    ) -> Step {
        if self.asked != Some(node) {
            return Step::Wait;
        }
        env.out.on_late(context.client(), node);
        if self.done {
            return self.ended(context, env);
        }
        let may_repeat = self.proposed_kind == ProposedKind::Confirm;
        seeded_bug!(ChangesRepeated => let may_repeat = true);
        if !may_repeat {
            return self.unknown(context, env);
        }
        self.asked = None;
        self.start(context, env)
    }

    pub(super) fn no_answer<O: Effects>(
        &mut self,
        cause: NoAnswer,
        context: &mut OperationContext,
        env: &mut Env<'_, O>,
    ) -> Step {
        match cause {
            NoAnswer::Expired => self.ended(context, env),
            NoAnswer::Late | NoAnswer::Lost => self.start(context, env),
        }
    }

    fn ended<O: Effects>(&self, context: &mut OperationContext, env: &mut Env<'_, O>) -> Step {
        if self.done {
            env.out.emit(Effect::ChangeDone { client: context.client(), reply: context.value() });
            return Step::End;
        }
        if self.traces.touched || self.proposed_kind != ProposedKind::Confirm && self.asked.is_some() {
            return self.unknown(context, env);
        }
        context.refuse(env, Cause::ProposerUnreachable)
    }

    fn unknown<O: Effects>(&self, context: &OperationContext, env: &mut Env<'_, O>) -> Step {
        context.reply(env, Err(Failure::Unknown(Doubt::ProposerSilent)));
        Step::End
    }
}

#[test]
fn the_bound_of_deadline_extensions_is_checked() {
    let reported = [EXTENSIONS_MAX, EXTENSIONS_MAX + 1].map(|extensions| {
        Forward { extensions, ..Forward::default() }.first_violation(&OperationContext::of_three())
    });
    assert_eq!(reported, [None, Some("the number of deadline extensions is bounded")]);
}
