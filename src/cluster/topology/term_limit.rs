//! Limits how often messages of other nodes may raise this node's term or start an immediate election.
//!
//! Invariant: the term rises by a bounded amount in a bounded time, whatever messages arrive, so it never overflows. A
//! leader that most voters can reach is not deposed more often than an election takes. Repeated requests for votes do
//! not block those of other candidates. The content of messages is not checked here.
//!
//! A voter that grants a pre-vote sends a random ticket to the candidate. A request for a vote that returns the ticket
//! does not count toward the limit.

use std::collections::BTreeMap;

use raft::{CAMPAIGN_TRANSFER, INVALID_ID, Raft, StateRole};

use super::convert;
use super::log::Log;
use super::plausible::RejectReason;
use crate::config::{TERM_RAISE_INTERVAL, TERM_RAISES_MAX, TRANSFER_INTERVAL};
use crate::rate_limit::RateLimit;
use annulus_core::invariant::first_violation;
use annulus_core::types::{NodeNumber, Timestamp};
use annulus_protocol::message::consensus::{Message, MessageKind, Term};

/// Bytes of a ticket.
pub(super) const TICKET_BYTES: usize = 8;

/// The limits and tickets of one node.
#[derive(Debug)]
pub(super) struct TermLimit {
    /// Limits how often a request for a vote may raise the term.
    votes: RateLimit,
    /// Limits how often any other message may.
    others: RateLimit,
    /// Limits how often this node votes in a leadership transfer while it has a leader, and how often it starts such an
    /// election.
    transfers: RateLimit,
    campaigns: RateLimit,
    /// Tickets that this node sent with its pre-votes, and their terms.
    drawn: BTreeMap<NodeNumber, (Term, [u8; TICKET_BYTES])>,
    /// Tickets that this node received.
    held: BTreeMap<NodeNumber, (Term, Vec<u8>)>,
}

impl TermLimit {
    pub(super) fn new(now: Timestamp) -> Self {
        let raises = RateLimit::new(TERM_RAISES_MAX, TERM_RAISE_INTERVAL, now);
        let transfers = RateLimit::new(1, TRANSFER_INTERVAL, now);
        let drawn = BTreeMap::new();
        let held = BTreeMap::new();
        Self { votes: raises, others: raises, transfers, campaigns: transfers, drawn, held }
    }

    /// Returns an error if a valid message comes too soon after others that raise the term or replace a healthy leader.
    pub(super) fn admit(
        &mut self,
        now: Timestamp,
        message: &Message,
        raft: &Raft<Log>,
    ) -> Result<(), RejectReason> {
        let higher = message.term > raft.term;
        let leads = raft.state == StateRole::Leader;
        let hears_leader = raft.leader_id != INVALID_ID && raft.election_elapsed < raft.election_timeout();
        let admitted = match message.kind {
            MessageKind::RequestVote if higher && hears_leader => {
                // The target of a leadership transfer requests votes at once, for the next term.
                let offered = message.context == CAMPAIGN_TRANSFER && message.term == raft.term + 1;
                let taker = raft.lead_transferee == Some(convert::id(message.from));
                offered && if leads { taker } else { self.transfers.admit(now) }
            }
            MessageKind::RequestVote if higher => {
                let drawn = self.drawn.get(&message.from);
                let brings =
                    drawn.is_some_and(|(term, ticket)| *term == message.term && message.context == ticket);
                brings || self.votes.admit(now)
            }
            MessageKind::CampaignNow => self.campaigns.admit(now),
            MessageKind::PreVote if !message.reject => {
                if message.context.len() == TICKET_BYTES {
                    self.held.insert(message.from, (message.term, message.context.clone()));
                }
                true
            }
            // This does not raise the term.
            MessageKind::RequestPreVote => true,
            _ => !higher || self.others.admit(now),
        };
        if admitted { Ok(()) } else { Err(RejectReason::TooSoon) }
    }

    /// Returns the first invariant that the limits of the node `own` violate.
    pub(super) fn first_violation(&self, own: NodeNumber) -> Option<&'static str> {
        let Self { votes, others, transfers, campaigns, drawn, held } = self;
        let limits = [votes, others, transfers, campaigns];
        limits.into_iter().find_map(RateLimit::first_violation).or_else(|| {
            first_violation!([
                (!drawn.contains_key(&own), "this node issues no ticket to itself"),
                (!held.contains_key(&own), "this node holds no ticket of its own"),
                (
                    held.values().all(|(_, ticket)| ticket.len() == TICKET_BYTES),
                    "a ticket has the fixed length"
                ),
                (drawn.values().all(|(term, _)| *term > 0), "a ticket is issued for a term above 0"),
                (held.values().all(|(term, _)| *term > 0), "a held ticket is for a term above 0"),
            ])
        })
    }

    /// Adds a ticket to a granted pre-vote, or returns the received one with a request for a vote.
    pub(super) fn stamp(&mut self, message: &mut Message, random: &mut fastrand::Rng) {
        match message.kind {
            MessageKind::PreVote if !message.reject => {
                // A candidate that asks again for the same term gets the same ticket, so that the first one stays
                // valid.
                let drawn = self.drawn.get(&message.to).filter(|(term, _)| *term == message.term);
                let ticket = drawn.map_or_else(|| random.u64(..).to_le_bytes(), |(_, ticket)| *ticket);
                self.drawn.insert(message.to, (message.term, ticket));
                message.context = ticket.to_vec();
            }
            MessageKind::RequestVote if message.context.is_empty() => {
                let held = self.held.get(&message.to).filter(|(term, _)| *term == message.term);
                message.context = held.map_or_else(Vec::new, |(_, ticket)| ticket.clone());
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_term_limit_invariant_is_checked() {
        let own = NodeNumber(1);
        let other = NodeNumber(2);
        let reported = |change: &dyn Fn(&mut TermLimit)| {
            let mut limit = TermLimit::new(Timestamp(1));
            limit.drawn.insert(other, (3, [0; TICKET_BYTES]));
            limit.held.insert(other, (3, vec![0; TICKET_BYTES]));
            change(&mut limit);
            limit.first_violation(own).unwrap_or("nothing")
        };
        let reported = [
            reported(&|_| {}),
            reported(&|limit| _ = limit.drawn.insert(own, (3, [0; TICKET_BYTES]))),
            reported(&|limit| _ = limit.held.insert(own, (3, vec![0; TICKET_BYTES]))),
            reported(&|limit| _ = limit.held.insert(other, (3, Vec::new()))),
            reported(&|limit| _ = limit.drawn.insert(other, (0, [0; TICKET_BYTES]))),
            reported(&|limit| _ = limit.held.insert(other, (0, vec![0; TICKET_BYTES]))),
        ];
        assert_eq!(
            reported,
            [
                "nothing",
                "this node issues no ticket to itself",
                "this node holds no ticket of its own",
                "a ticket has the fixed length",
                "a ticket is issued for a term above 0",
                "a held ticket is for a term above 0",
            ]
        );
    }
}
