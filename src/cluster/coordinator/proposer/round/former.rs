//! The last acceptance of the epoch before, whose answers may still arrive while the proposer prepares again.
//!
//! Invariant: these answers count only with each other, by the quorum of their own epoch. So they prove what they would
//! have proved if the proposer had learned of the new epoch later. Without them, a plain write that follows the
//! acceptance would hide its outcome.

use super::super::Change;
use super::acceptances::FormerAcceptance;
use super::{Phase, Proposer};
use crate::coordinator::effects::Effects;
use crate::coordinator::env::Env;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::NodeNumber;
use annulus_protocol::message::peer::ReplicaResult;

impl Proposer {
    /// Keeps what is known of the present round, before it starts over in another epoch.
    pub(super) fn keep_former_acceptance(&mut self) {
        seeded_bug!(AcceptancesEndWithTheEpoch => return);
        if self.phase != Phase::Accepting || !self.queue.front().is_some_and(Change::changes) {
            return;
        }
        let round = &self.round;
        let acceptances = &self.acceptances;
        let former = FormerAcceptance {
            round: round.number,
            version: round.ballot,
            patched: self.base.filter(|_| acceptances.is_patched),
            replicas: self.replicas,
            quorum: self.quorum,
            given: acceptances.given,
            copies: acceptances.copies,
        };
        if former.copies.are_all_declined() {
            self.attempts.pop();
        } else {
            self.former = Some(Box::new(former));
        }
    }

    /// Handles an answer if it belongs to that round, and no later one has asked for acceptances. Returns whether so.
    pub(super) fn handle_former<O: Effects>(
        &mut self,
        from: NodeNumber,
        round: u32,
        result: &ReplicaResult<'_>,
        env: &mut Env<'_, O>,
    ) -> bool {
        let last = self.attempts.last().map(|attempt| attempt.version);
        let is_open = matches!(self.phase, Phase::Preparing | Phase::Resting);
        self.former.take_if(|former| !is_open || last != Some(former.version));
        let Some(former) = self.former.as_mut().filter(|former| former.round == round) else { return false };
        let Some(place) = former.replicas.place_of(from) else { return false };
        former.copies.record_answer(place, result);
        if let ReplicaResult::Accepted { .. } = result {
            former.given.insert(place);
        }
        let is_chosen = former.quorum.is_met(former.given);
        seeded_bug!(FormerMinorityCounts => let is_chosen = !former.given.is_empty());
        if is_chosen {
            self.reply_to_former(env);
        } else if former.copies.are_all_declined() {
            self.attempts.pop();
        }
        true
    }

    /// Replies at once if a majority had accepted, and the round was only waiting for the node that was to reply.
    pub(super) fn end_if_former_is_chosen<O: Effects>(&mut self, env: &mut Env<'_, O>) {
        seeded_bug!(ChosenRoundStartsOver => return);
        let is_last =
            |former: &FormerAcceptance| self.attempts.last().is_some_and(|it| it.version == former.version);
        let is_chosen = self.former.as_deref().is_some_and(|it| is_last(it) && it.quorum.is_met(it.given));
        if is_chosen && self.phase == Phase::Accepting {
            self.reply_to_former(env);
            self.former = None;
        }
    }

    /// Replies to the changes of the last attempt, and abandons the round that was to find out about it.
    fn reply_to_former<O: Effects>(&mut self, env: &mut Env<'_, O>) {
        let Some(attempt) = self.attempts.last() else { return };
        let mut replies = attempt.own_replies();
        let patched = self.former.as_ref().and_then(|former| former.patched);
        seeded_bug!(FormerPatchNotOwed => let patched = None);
        self.succession.chosen = patched.or(self.succession.chosen);
        self.begin_preparing(env);
        // No late answer belongs to the next round.
        self.round.before = self.round.number;
        self.reply(&mut replies, env);
    }
}
