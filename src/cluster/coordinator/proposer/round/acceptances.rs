//! Has replicas accept a decision, and counts their answers.
//!
//! Invariant: a majority has promised the ballot before a replica accepts, counting that replica's own promise. A
//! replica that has not promised yet does so when it is asked, and accepts only if it holds nothing above the base; a
//! patch needs exactly that base.

use bytes::Bytes;

use super::super::Change;
use super::copies::Copies;
use super::{Proposer, RoundReplies};
use crate::coordinator::effects::{Effect, Effects};
use crate::coordinator::env::Env;
use crate::coordinator::replicas::{Quorum, Replicas, Set};
use crate::view::RoutingView;
use annulus_core::config::LONG_VALUE_BYTES_MIN;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{Timestamp, Version};
use annulus_protocol::message::peer::{
    LastAcceptance, OperationId, Proposed, Rank, ReplicaRefusal, ReplicaResult, ReplicaTask, Summary,
    Supersession,
};

/// The state of the last acceptance.
#[derive(Default)]
pub(super) struct Acceptances {
    pub(super) given: Set,
    /// Replicas that were asked, and those that will not accept it: they hold or have promised something higher, or
    /// have no memory.
    pub(super) asked: Set,
    pub(super) never: Set,
    /// Replicas that refused, for good or for now; and those that had not promised the ballot, because they lack the
    /// previous cell.
    pub(super) refused: Set,
    pub(super) lagging: Set,
    /// Replicas whose answers are not needed if the others accept.
    pub(super) spare: Set,
    /// The replica that is asked last, until it is asked: the local one, so that nothing is accepted if all others
    /// refuse, or that of the forwarding node.
    pub(super) held_back: Option<usize>,
    /// The replica of the forwarding node, if that node replies to the client when it has accepted.
    pub(super) tells: Option<usize>,
    /// The rank of the cell on which the decision was based.
    pub(super) decided_on: Option<Rank>,
    /// Replicas that lack that cell.
    pub(super) lacking: Set,
    /// Whether the round sends a patch, and until the round ends the chain with that patch.
    pub(super) is_patched: bool,
    pub(super) patch: Bytes,
    /// Replicas that lack the base of the patch, and were asked again with all that they need.
    pub(super) supplied: Set,
    pub(super) copies: Copies,
    /// Since when no majority can accept. The round then only waits for answers that may show that it had no effect.
    pub(super) lost_at: Option<Timestamp>,
}

/// What is known of the last acceptance of the epoch before.
pub(super) struct FormerAcceptance {
    pub(super) round: u32,
    pub(super) version: Version,
    /// The cell, if it was sent as a patch.
    pub(super) patched: Option<Summary>,
    pub(super) replicas: Replicas,
    pub(super) quorum: Quorum,
    pub(super) given: Set,
    pub(super) copies: Copies,
}

impl Acceptances {
    /// Replicas that lack the base of the patch, and were not asked again.
    pub(super) fn unsupplied(&self) -> Set {
        if self.is_patched { self.lacking.without(self.supplied) } else { Set::default() }
    }
}

/// Whether a replica has refused a cell because it holds a plain write.
fn names_plain_write(refusal: &ReplicaResult<'_>) -> bool {
    match *refusal {
        ReplicaResult::Superseded { what, .. } => what == Supersession::Plain,
        ReplicaResult::Summary(Some(holds)) => !holds.rank.version.is_ballot(),
        _ => false,
    }
}

impl Proposer {
    /// The replicas that may be asked to accept. One that alone has promised must wait for another.
    pub(super) fn askable(&self, view: &RoutingView) -> Set {
        let promised = self.promises.given;
        let others = self.replicas.reachable(view);
        let has_majority = self.quorum.is_met(promised);
        seeded_bug!(AcceptedAlone => let has_majority = true);
        if has_majority { promised.union(others) } else { others.without(promised) }
    }

    /// Asks all replicas that may be asked. If the local replica may be `stale`, it is asked after another one has
    /// accepted; and so it is while another node proposes for the key too: if that one's ballot is in the way, nothing
    /// was accepted here, and the change can be tried again. The replica of the forwarding node comes last too, if it
    /// can complete the majority: then that node replies to its client.
    pub(super) fn ask_to_accept<O: Effects>(&mut self, stale: Option<usize>, env: &mut Env<'_, O>) {
        let competes = env.now < self.competes_until;
        let askable = self.askable(env.view);
        let is_patched = self.acceptances.is_patched;
        self.acceptances.tells = if competes || is_patched { None } else { self.teller(stale, env) };
        let own = || self.replicas.place_of(env.view.own).filter(|&own| self.promises.given.contains(own));
        let last = self.acceptances.tells.or(stale).or_else(|| if competes { own() } else { None });
        let others = last.map_or(askable, |last| askable.without(Set::default().with(last)));
        self.acceptances.held_back = last.filter(|_| !others.is_empty());
        self.acceptances.spare = self.spare(env);
        for place in if others.is_empty() { askable } else { others }.iter() {
            self.send_accept(place, env);
        }
        seeded_bug!(RepliedBeforeTheOthers => if let Some(last) = self.acceptances.tells {
            self.send_accept(last, env);
        });
    }

    /// The replica of the forwarding node, if it and the local one make a majority and this is the only change of the
    /// round. If the local replica may be `stale`, the other one must hold the base of the decision, which proves that
    /// nothing newer exists.
    fn teller<O>(&self, stale: Option<usize>, env: &Env<'_, O>) -> Option<usize> {
        let ([attempt], Some(front)) = (&self.attempts[..], self.queue.front()) else { return None };
        let own = self.replicas.place_of(env.view.own)?;
        let teller = self.replicas.place_of(front.requester?)?;
        let both = Set::default().with(own).with(teller);
        let over = self.acceptances.decided_on.filter(|over| !over.expired).map(|over| over.version);
        let reported = front.report.and_then(|report| Some(report.rank?.version));
        let is_fresh = stale.is_none() || over.is_some() && reported == over;
        let bytes = self.value.bytes().len().max(attempt.replies.first.len());
        let is_one = attempt.replies.count() == 1 && matches!(front.proposed, Proposed::Change(_));
        let suffice = own != teller && both.is_within(self.promises.given) && self.quorum.is_met(both);
        (is_one && suffice && is_fresh && bytes <= env.config.spare_bytes_max).then_some(teller)
    }

    /// The replicas whose copies may be delayed until the next message. None if the round confirms a value: its reader
    /// has found a difference, which the next read would find again. None for a patch either: a
    /// transaction is evaluated on the replica of its client's node, which should be up to date.
    fn spare<O>(&self, env: &Env<'_, O>) -> Set {
        if self.acceptances.is_patched || !self.queue.front().is_some_and(Change::changes) {
            return Set::default();
        }
        let own = self.replicas.place_of(env.view.own).map_or(Set::default(), |own| Set::default().with(own));
        let (own, others) = (self.promises.given.common(own), self.askable(env.view).without(own));
        let have = self.acceptances.tells.map_or(own, |tells| own.with(tells));
        others.without(have).without(self.quorum.needed(have, self.replicas.by_use(others, env.favourite)))
    }

    /// Leaves the last acceptance to the forwarding node, which then replies to its client.
    fn leave<O: Effects>(&mut self, env: &mut Env<'_, O>) {
        let (Some(base), Some(front), Some(attempt)) = (self.base, self.queue.front(), self.attempts.last())
        else {
            return;
        };
        let round = OperationId::Proposal { slot: env.slot, round: self.round.number };
        let cell = base.with(self.value.bytes());
        let reply = &attempt.replies.first[..];
        let acceptance = LastAcceptance { round, epoch: self.epoch, cell, next: self.next.ballot, reply };
        env.out.emit(Effect::Leave { client: front.client, acceptance });
    }

    pub(super) fn send_accept<O: Effects>(&mut self, place: usize, env: &mut Env<'_, O>) {
        let Some(base) = self.base else { return };
        self.acceptances.asked.insert(place);
        self.acceptances.held_back = self.acceptances.held_back.filter(|&last| last != place);
        if self.acceptances.tells == Some(place) {
            self.round.pending.insert(place);
            self.acceptances.copies.record_sent(place);
            return self.leave(env);
        }
        let Some(decided_on) = self.acceptances.decided_on.filter(|_| self.acceptances.is_patched) else {
            return self.send_whole(place, env);
        };
        let patch = std::mem::take(&mut self.acceptances.patch);
        let next = self.next.ballot;
        if patch.len() >= LONG_VALUE_BYTES_MIN {
            env.out.announce_shareable(&patch);
        }
        self.send(place, ReplicaTask::Patch { base: decided_on.version, cell: base.with(&patch), next }, env);
        self.acceptances.patch = patch;
    }

    /// Asks a replica to accept the cell with the present value.
    pub(super) fn send_whole<O: Effects>(&mut self, place: usize, env: &mut Env<'_, O>) {
        let Some(base) = self.base else { return };
        let value = std::mem::take(&mut self.value);
        value.announce_shareable(env.out);
        let cell = base.with(value.bytes());
        let next = self.next.ballot;
        let task = if self.promises.given.contains(place) {
            ReplicaTask::Accept { cell, next }
        } else {
            ReplicaTask::AcceptOver { base: self.acceptances.decided_on, cell, next }
        };
        self.send(place, task, env);
        self.value = value;
    }

    pub(super) fn handle_acceptance<O: Effects>(
        &mut self,
        place: usize,
        result: &ReplicaResult<'_>,
        env: &mut Env<'_, O>,
    ) {
        if !matches!(result, ReplicaResult::Accepted { .. }) {
            self.acceptances.refused.insert(place);
            seeded_bug!(RacesUnnoticed => let result = &ReplicaResult::Summary(None));
            if names_plain_write(result) {
                env.expect_refusals();
            }
        }
        match *result {
            ReplicaResult::Accepted { promises_next } => {
                self.promises.given.insert(place);
                self.acceptances.given.insert(place);
                if promises_next {
                    self.next.given.insert(place);
                }
                if let Some(last) = self.acceptances.held_back
                    && (self.acceptances.tells.is_none()
                        || self.quorum.is_met(self.acceptances.given.with(last)))
                {
                    self.send_accept(last, env);
                }
            }
            ReplicaResult::Superseded { by, what } => {
                self.highest = self.highest.max(by.stamp);
                // A replica that holds the version below a promise proves nothing, but it has not refused the version
                // for good.
                if what != Supersession::Held {
                    self.acceptances.never.insert(place);
                }
            }
            ReplicaResult::Summary(holds) if self.acceptances.is_patched => {
                self.handle_other_base(place, holds.map(|holds| holds.rank));
            }
            // It holds a cell above the base, and versions only rise. If the others accept, it gets a repair.
            ReplicaResult::Summary(_) => {
                self.acceptances.never.insert(place);
                self.acceptances.lagging.insert(place);
            }
            ReplicaResult::Refused(ReplicaRefusal::NeedsWhole) if self.acceptances.is_patched => {
                // If the patches that it had missed do not fit, it gets the whole cell.
                if self.lags.get(place).is_some_and(|lag| lag.transfer(env.now).is_none()) {
                    self.acceptances.supplied.remove(place);
                }
                self.handle_other_base(place, None);
            }
            ReplicaResult::Refused(refusal)
                if refusal.passes() && self.acceptances.supplied.remove(place) =>
            {
                self.acceptances.lacking.remove(place);
                self.round.parked.insert(place);
            }
            ReplicaResult::Refused(refusal) if refusal.passes() => self.round.parked.insert(place),
            ReplicaResult::Refused(ReplicaRefusal::NotPromised) => self.acceptances.lagging.insert(place),
            ReplicaResult::Refused(ReplicaRefusal::OutOfMemory | ReplicaRefusal::DeadCells) => {
                env.expect_refusals();
                self.acceptances.never.insert(place);
            }
            _ => {}
        }
        self.judge_acceptances(env);
    }

    /// Handles a replica that has promised the ballot, and could not apply the patch to the cell that it `holds`.
    fn handle_other_base(&mut self, place: usize, holds: Option<Rank>) {
        // It answers a repeated patch: the answer to what it was sent afterwards is still to come.
        if self.acceptances.supplied.contains(place) {
            return self.round.pending.insert(place);
        }
        self.acceptances.never.insert(place);
        if holds <= self.acceptances.decided_on {
            self.promises.given.insert(place);
            self.acceptances.lacking.insert(place);
        }
    }

    /// The replicas that have accepted, or still may.
    pub(super) fn expected_to_accept(&self) -> Set {
        let last = self.acceptances.held_back.map_or(Set::default(), |last| Set::default().with(last));
        self.acceptances.given.union(self.round.pending).union(self.round.parked).union(last)
    }

    /// Whether a majority can still accept. Replicas that lack the base of a patch are sent it only if that needs them.
    fn may_win<O: Effects>(&mut self, env: &mut Env<'_, O>) -> bool {
        let expected = self.expected_to_accept();
        if self.quorum.is_met(expected) {
            return true;
        }
        if !self.quorum.is_met(expected.union(self.acceptances.unsupplied()))
            || self.prefers_another_round(env)
        {
            return false;
        }
        let receiving = self.supply(env);
        self.quorum.is_met(expected.union(receiving).union(self.round.pending))
    }

    pub(super) fn judge_acceptances<O: Effects>(&mut self, env: &mut Env<'_, O>) {
        self.check_invariants();
        if !self.quorum.is_met(self.acceptances.given) {
            if self.may_win(env) {
                self.acceptances.lost_at = None;
                return;
            }
            let is_refused = self.acceptances.copies.are_all_declined();
            seeded_bug!(RefusalOfOneSuffices => let is_refused = is_refused || !self.acceptances.never.is_empty());
            if is_refused {
                // No replica has accepted it or ever will, so it does not count as an attempt.
                self.attempts.pop();
            } else if self.acceptances.copies.may_all_be_declined() {
                self.acceptances.lost_at.get_or_insert(env.now);
                return;
            }
            return self.lose(env);
        }
        // The forwarding node is about to reply to its client, so the outcome can wait unless other changes are queued.
        if self.queue.len() == 1
            && self.acceptances.tells.is_some_and(|tells| self.round.pending.contains(tells))
        {
            return;
        }
        let mut replies = self.attempts.pop().map_or_else(RoundReplies::default, |attempt| attempt.replies);
        let next = self.next.ballot;
        let promised_by = self.next.given;
        let asked = self.promises.given.union(self.acceptances.asked).without(self.acceptances.lagging);
        let told = self.acceptances.tells.is_some_and(|tells| self.acceptances.given.contains(tells));
        if told {
            self.drop_replied(&replies, env);
        } else {
            self.reply(&mut replies, env);
        }
        // The next change's reply goes there.
        self.evaluated.reply = replies.first;
        self.round.before = self.round.number;
        self.ride(next, promised_by, env);
        self.record_chosen();
        if !self.acceptances.is_patched {
            self.catch_up(asked, env);
        }
        self.share_with_reads(env);
    }
}
