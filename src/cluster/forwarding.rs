//! Messages between the workers of a node: a proposal goes to the worker that proposes for its key, and its outcome
//! comes back.
//!
//! Invariant: each forwarded proposal has one outcome. If a mailbox is full, messages are kept in order and sent later;
//! their number is bounded, because forwarded proposals are bounded as operations are. No proposal is made after its
//! deadline, however long its message waited.

use std::collections::VecDeque;

use bytes::Bytes;
use slab::Slab;

use annulus_core::invariant::{assert_invariants, first_violation};
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{NodeNumber, Timestamp, WORKERS_MAX};
use annulus_protocol::message::peer::{
    OperationId, Proposal, ProposalOutcome, ReplicaResponse, ReplicaResult,
};

/// A message from one worker to another.
#[derive(Debug)]
pub enum Forwarded {
    /// Something to propose.
    Proposal(Box<ForwardedProposal>),
    /// The outcome of a proposal.
    Outcome {
        /// The ticket of the forwarded proposal.
        ticket: usize,
        /// The answer, or the last acceptance that precedes it, encoded as on a link.
        answer: Box<[u8]>,
        /// Its value, if that is long and therefore not encoded; otherwise empty.
        value: Bytes,
    },
    /// The node that has forwarded a proposal has made its last acceptance, and needs no outcome.
    Reported {
        /// The ticket of the forwarded proposal.
        ticket: usize,
    },
    /// The answer of that node to the last acceptance, which has come on the link of its proposal.
    Accepted(NodeNumber, Box<ReplicaResponse<'static>>),
}

/// The slot of a proposer has fewer bits than this.
const SLOT_BITS: u32 = 20;

/// The id of a proposer's round, marked with its `worker`, because the answer will come to another one.
#[must_use]
pub const fn with_worker(round: OperationId, worker: usize) -> OperationId {
    let OperationId::Proposal { slot, round } = round else { return round };
    OperationId::Proposal { slot: slot | (worker as u32 + 1) << SLOT_BITS, round }
}

/// The worker and the id that [`with_worker`] has joined; `None` for any other id.
#[must_use]
pub fn split_worker(round: OperationId) -> Option<(usize, OperationId)> {
    let OperationId::Proposal { slot, round } = round else { return None };
    let worker = (slot >> SLOT_BITS).checked_sub(1)?;
    Some((worker as usize, OperationId::Proposal { slot: slot % (1 << SLOT_BITS), round }))
}

/// A proposal that one worker forwards to another, because the other proposes for the key.
#[derive(Debug)]
pub struct ForwardedProposal {
    /// The worker that forwarded it.
    pub from: usize,
    /// Identifies the proposal at that worker.
    pub ticket: usize,
    /// The other node from which it has come, if any.
    pub requester: Option<NodeNumber>,
    /// When it was forwarded.
    sent_at: Timestamp,
    proposal: OwnedProposal,
}

impl ForwardedProposal {
    /// Returns the proposal with its remaining time; `None` if its deadline has passed.
    #[must_use]
    pub fn at(&self, now: Timestamp) -> Option<Proposal<'_>> {
        seeded_bug!(ForwardedTooLate => let now = self.sent_at);
        let proposal = self.proposal.lend();
        let waited_ms = u16::try_from(now.nanos_since(self.sent_at) / 1_000_000).ok();
        let remaining_ms = waited_ms.and_then(|waited_ms| proposal.remaining_ms.checked_sub(waited_ms));
        remaining_ms.map(|remaining_ms| Proposal { remaining_ms, ..proposal })
    }

    /// The operation id of the outcome.
    #[must_use]
    pub const fn operation(&self) -> OperationId {
        self.proposal.head.operation
    }
}

/// The proposals that one worker has forwarded, and its unsent messages. A `W` identifies who waits for an outcome.
pub struct Forwarding<W> {
    own: usize,
    waiting: Slab<W>,
    /// Messages that are not in a mailbox yet, each with the index of its worker, oldest first.
    unsent: VecDeque<(usize, Forwarded)>,
}

impl<W: Copy> Forwarding<W> {
    /// The state of the worker `own`.
    #[must_use]
    pub const fn new(own: usize) -> Self {
        Self { own, waiting: Slab::new(), unsent: VecDeque::new() }
    }

    /// Number of proposals without an outcome.
    #[must_use]
    pub fn under_way(&self) -> usize {
        self.waiting.len()
    }

    /// Whether messages wait for room.
    #[must_use]
    pub fn has_unsent(&self) -> bool {
        !self.unsent.is_empty()
    }

    /// Forwards a proposal to the worker `to`; `waiting` gets its outcome.
    pub fn propose(&mut self, now: Timestamp, to: usize, waiting: W, proposal: &Proposal<'_>) {
        self.propose_for(None, now, to, waiting, proposal);
    }

    /// The same for a proposal that another node may have sent.
    pub fn propose_for(
        &mut self,
        requester: Option<NodeNumber>,
        now: Timestamp,
        to: usize,
        waiting: W,
        proposal: &Proposal<'_>,
    ) {
        let from = self.own;
        let ticket = self.waiting.insert(waiting);
        let proposal = OwnedProposal::of(proposal);
        let forwarded = ForwardedProposal { from, ticket, requester, sent_at: now, proposal };
        self.push(to, Forwarded::Proposal(Box::new(forwarded)));
    }

    /// Sends the outcome of a proposal to the worker `to`, which identifies it by `ticket`.
    pub fn send_answer(&mut self, to: usize, ticket: usize, answer: Box<[u8]>, value: Bytes) {
        self.push(to, Forwarded::Outcome { ticket, answer, value });
    }

    /// Sends any message to the worker `to`.
    pub fn push(&mut self, to: usize, message: Forwarded) {
        assert_invariants(self.first_violation(to, &message));
        self.unsent.push_back((to, message));
    }

    /// Returns the first invariant that a message to be sent violates.
    fn first_violation(&self, to: usize, message: &Forwarded) -> Option<&'static str> {
        let (from, waited_for, says) = match message {
            Forwarded::Proposal(it) => (it.from, self.waiting.contains(it.ticket), true),
            Forwarded::Outcome { answer, .. } => (self.own, true, !answer.is_empty()),
            Forwarded::Reported { .. } | Forwarded::Accepted(..) => (self.own, true, true),
        };
        first_violation!([
            (to != self.own, "a worker sends no message to itself"),
            (to < WORKERS_MAX as usize, "the receiver is a worker of this node"),
            (from == self.own, "a proposal names the worker that forwards it"),
            (waited_for, "the outcome of a forwarded proposal is awaited"),
            (says, "an outcome contains a result"),
        ])
    }

    /// Handles the outcome of a proposal; returns who waits for it.
    pub fn handle_answer(&mut self, ticket: usize, result: &ReplicaResult<'_>) -> Option<W> {
        match result {
            ReplicaResult::Proposal(ProposalOutcome::Extended { .. }) => self.waiting.get(ticket).copied(),
            _ => self.waiting.try_remove(ticket),
        }
    }

    /// Who waits for the outcome of a proposal.
    #[must_use]
    pub fn waiting(&self, ticket: usize) -> Option<W> {
        self.waiting.get(ticket).copied()
    }

    /// Forgets a proposal that needs no outcome.
    pub fn forget(&mut self, ticket: usize) {
        self.waiting.try_remove(ticket);
    }

    /// Passes unsent messages to `send`, and keeps those that it returns because a mailbox is full.
    pub fn send(&mut self, mut send: impl FnMut(usize, Forwarded) -> Result<(), Forwarded>) {
        let mut full = Vec::new();
        for _ in 0..self.unsent.len() {
            let Some((to, message)) = self.unsent.pop_front() else { return };
            let sent = if full.contains(&to) { Err(message) } else { send(to, message) };
            if let Err(message) = sent {
                seeded_bug!(FullMailboxForgets => continue);
                full.push(to);
                self.unsent.push_back((to, message));
            }
        }
    }
}

/// A proposal that is kept beyond the turn in which it arrived.
#[derive(Debug)]
pub struct OwnedProposal {
    /// The proposal without its key and value.
    head: Proposal<'static>,
    key: Box<[u8]>,
    value: Box<[u8]>,
}

impl OwnedProposal {
    /// Copies a proposal.
    #[must_use]
    pub fn of(proposal: &Proposal<'_>) -> Self {
        let head = Proposal { key: &[], proposed: proposal.proposed.with_value(&[]), ..*proposal };
        Self { head, key: proposal.key.into(), value: proposal.proposed.value().into() }
    }

    /// Borrows it.
    #[must_use]
    pub fn lend(&self) -> Proposal<'_> {
        Proposal { key: &self.key, proposed: self.head.proposed.with_value(&self.value), ..self.head }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use annulus_protocol::message::peer::Proposed;

    const SENT_AT: Timestamp = Timestamp(5_000_000);

    fn proposal(slot: u32) -> Proposal<'static> {
        Proposal { remaining_ms: 100, ..Proposal::example(slot, Proposed::Change(b"c")) }
    }

    fn slot_of(message: &Forwarded) -> OperationId {
        match message {
            Forwarded::Proposal(forwarded) => forwarded.operation(),
            _ => panic!("it is a proposal"),
        }
    }

    #[test]
    fn a_full_mailbox_keeps_its_own_messages_back_and_no_others_in_their_order() {
        let mut forwarding = Forwarding::new(0);
        for (slot, to) in [(1, 1), (2, 2), (3, 1), (4, 2)] {
            forwarding.propose(SENT_AT, to, slot, &proposal(slot));
        }
        let mut sent = Vec::new();
        forwarding.send(|to, message| {
            if to == 1 {
                return Err(message);
            }
            sent.push(slot_of(&message));
            Ok(())
        });
        assert!(forwarding.has_unsent() && forwarding.under_way() == 4);
        forwarding.send(|_, message| {
            sent.push(slot_of(&message));
            Ok(())
        });
        assert_eq!(sent, [2, 4, 1, 3].map(|slot| OperationId::Operation { slot, round: 0 }));
        assert!(!forwarding.has_unsent());
    }

    #[test]
    fn who_waits_is_told_of_an_extension_and_of_one_outcome() {
        let mut forwarding = Forwarding::new(0);
        forwarding.propose(SENT_AT, 1, 'w', &proposal(1));
        let extended = ReplicaResult::Proposal(ProposalOutcome::Extended { remaining_ms: 5 });
        assert_eq!(forwarding.handle_answer(0, &extended), Some('w'));
        assert_eq!(
            forwarding.handle_answer(0, &ReplicaResult::Proposal(ProposalOutcome::Unknown)),
            Some('w')
        );
        assert_eq!(forwarding.handle_answer(0, &ReplicaResult::Proposal(ProposalOutcome::Unknown)), None);
        assert_eq!(forwarding.handle_answer(0, &extended), None);
    }

    #[test]
    fn each_invariant_of_forwarded_messages_is_checked() {
        let mut forwarding = Forwarding::new(0);
        forwarding.propose(SENT_AT, 1, (), &proposal(1));
        let of = |from, ticket| {
            let proposal = OwnedProposal::of(&proposal(1));
            Forwarded::Proposal(Box::new(ForwardedProposal {
                from,
                ticket,
                requester: None,
                sent_at: SENT_AT,
                proposal,
            }))
        };
        let outcome =
            |answer: &[u8]| Forwarded::Outcome { ticket: 0, answer: answer.into(), value: Bytes::new() };
        let reported = [
            (1, of(0, 0)),
            (1, outcome(b"done")),
            (0, of(0, 0)),
            (WORKERS_MAX as usize, outcome(b"done")),
            (1, of(1, 0)),
            (1, of(0, 1)),
            (1, outcome(b"")),
        ]
        .map(|(to, message)| forwarding.first_violation(to, &message));
        assert_eq!(
            reported,
            [
                None,
                None,
                Some("a worker sends no message to itself"),
                Some("the receiver is a worker of this node"),
                Some("a proposal names the worker that forwards it"),
                Some("the outcome of a forwarded proposal is awaited"),
                Some("an outcome contains a result"),
            ]
        );
    }

    #[test]
    fn what_a_proposal_waited_is_taken_off_its_time() {
        let mut forwarding = Forwarding::new(0);
        forwarding.propose(SENT_AT, 1, (), &proposal(1));
        forwarding.send(|_, message| {
            let Forwarded::Proposal(forwarded) = message else { panic!("it is a proposal") };
            let left =
                |ms: u64| forwarded.at(Timestamp(SENT_AT.0 + ms * 1_000_000)).map(|it| it.remaining_ms);
            assert_eq!([0, 40, 100, 101, 1 << 40].map(left), [Some(100), Some(60), Some(0), None, None]);
            Ok(())
        });
    }
}
