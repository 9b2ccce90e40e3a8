//! Decides the new cell of a key and the replies to its clients.
//!
//! Invariant: a decision is based on what a majority reported, or on what the proposer itself wrote last. A reply is
//! sent once, after a majority holds the cell that it describes.

use bytes::Bytes;

use super::super::Change;
use super::acceptances::Acceptances;
use super::made::Made;
use super::promises::ample_bytes;
use super::values::Sent;
use super::{AcceptAttempt, NextBallot, Opening, Phase, Proposer, RoundReplies, Shown};
use crate::coordinator::effects::{CellAction, ChangeInput, Effect, Effects};
use crate::coordinator::env::Env;
use crate::coordinator::replicas::Set;
use annulus_core::cell_size::cell_bytes;
use annulus_core::cells::change::Known;
use annulus_core::config::{AMPLE_BYTES, LONG_VALUE_BYTES_MIN};
use annulus_core::notification::KeyEvent;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::Version;
use annulus_protocol::message::failure::{Cause, Doubt, Failure};
use annulus_protocol::message::peer::{Kind, OperationId, Proposed, Rank, Room, Summary};

impl Proposer {
    /// Completes an earlier attempt if the key has its version `top`, or gives up if that hides what became of the
    /// attempts. Returns `false` if the changes are to be evaluated.
    fn concludes_attempts<O: Effects>(&mut self, top: Option<Version>, env: &mut Env<'_, O>) -> bool {
        let first = self.attempts.first().filter(|_| self.queue.front().is_some_and(Change::changes));
        seeded_bug!(LostRoundsForgotten => let first = None);
        let Some(first) = first else { return false };
        if let Some(own) = self.attempts.iter().find(|attempt| Some(attempt.version) == top) {
            self.accept(None, own.replies.clone(), env);
        } else if let Some(replies) = self.overtaken_writes(top) {
            self.accept(None, replies, env);
        } else if is_undecidable(first.version, top, env) && !self.repeats_writes(top, env) {
            self.give_up(env);
        } else {
            return false;
        }
        true
    }

    /// Decides the new cell for at most `most` of the waiting changes, once the round has the promises of its opening.
    pub(super) fn decide<O: Effects>(&mut self, most: usize, env: &mut Env<'_, O>) {
        let top = self.base.map(|base| base.rank.version);
        if self.concludes_attempts(top, env) {
            return;
        }
        let Some(front) = self.queue.front() else { return };
        let live = self.base.filter(|base| base.kind.is_live(env.clock.wall()));
        let is_locked = self.is_locked();
        seeded_bug!(ReadsPassLocks => let is_locked = false);
        let reported = self.round.opening.only_asked().map_or(0, |_| self.count_reported(env));
        let (decided, mut replies) = match &front.proposed {
            Proposed::Confirm | Proposed::Write { .. } if is_locked => {
                (CellAction::Wait { locks: false }, RoundReplies::default())
            }
            Proposed::Confirm => (CellAction::Keep, RoundReplies::default()),
            Proposed::Write { .. } if self.made_version(front).is_some() => {
                (CellAction::Keep, RoundReplies::default())
            }
            Proposed::Write { above, .. } => {
                // A copy of the write itself may have reached a replica before the value that it replaces.
                let is_own_copy = top.is_some_and(|top| top.stamp == above.stamp && !top.is_ballot());
                let existed = live.is_some() || is_own_copy && self.promises.has_live;
                self.decide_writes(most_in_round(most, env), existed, env)
            }
            Proposed::Change(_) => {
                let in_time = match self.round.opening {
                    Opening::Promised => most,
                    Opening::Prepared => self.prepared_for,
                    Opening::Recalled { .. } | Opening::Reported { .. } | Opening::Alone { .. } => reported,
                };
                self.evaluate(most, live, self.known(reported, env), in_time, env)
            }
        };
        replies.built_on = top.filter(|top| !top.is_ballot());
        if !matches!(self.round.opening, Opening::Promised) && reported == 0 {
            env.record_decision(decided == CellAction::Keep);
        }
        match decided {
            // Only the local replica has the lock for sure, and it may have missed its removal.
            CellAction::Wait { .. } if self.is_alone() => self.prepare(env),
            CellAction::Wait { locks } => self.park(locks, env),
            CellAction::Large => self.await_evaluation(env),
            CellAction::Keep => self.keep(replies, reported, env),
            CellAction::Store(kind) => self.store(kind, replies, env),
        }
    }

    /// Replies to changes that keep the cell if a majority is known to hold it, and otherwise makes sure of that. The
    /// first `reported` changes came with another replica's report of the cell.
    fn keep<O: Effects>(&mut self, mut replies: RoundReplies, reported: usize, env: &mut Env<'_, O>) {
        let is_change = self.queue.front().is_some_and(|front| matches!(front.proposed, Proposed::Change(_)));
        // A replica may have accepted an earlier attempt, which a later round would find unless this ballot is above
        // it.
        let attempted = !self.attempts.is_empty();
        seeded_bug!(AttemptLeftBehind => let attempted = false);
        // A version that a client has received must be the key's, even if the value expired before it was stored.
        // Otherwise a later round could find a lower version and report it as newer.
        let told = is_change && self.evaluated.must_store_version;
        seeded_bug!(SeenVersionReused => let told = false);
        let opening = self.round.opening;
        seeded_bug!(RecalledWordSuffices => let opening = opening.only_asked().map_or(opening, |_| Opening::Prepared));
        match opening {
            // The reply to a program that has exceeded a limit says nothing of the cell, and a second run would keep
            // this node silent for as long again.
            _ if is_change && self.evaluated.is_stopped && replies.count() == 1 && !attempted => {
                self.forget_promises();
                self.reply(&mut RoundReplies { built_on: None, ..replies }, env);
            }
            _ if reported > 0 && !told => {
                self.record_chosen();
                self.reply(&mut replies, env);
                if let Opening::Recalled { given, over, .. } = opening {
                    self.next =
                        NextBallot { ballot: Some(self.round.ballot), given, over, ..NextBallot::default() };
                }
            }
            // The cell that the proposer has written last may no longer be the newest one.
            Opening::Promised if self.queue.front().is_some_and(|front| self.is_reported(front, env)) => {
                self.open(self.recalled_opening(env.view), env);
            }
            Opening::Prepared if attempted || told || !self.is_settled(env) || self.replicas_differ(env) => {
                self.accept(None, replies, env);
            }
            Opening::Prepared => {
                let ballot = self.round.ballot;
                let promised = self.with_ample_room();
                self.record_chosen();
                self.record_if_fetched(env);
                self.record_overtaken(self.promises.given.without(self.promises.newest.holders), env);
                self.reply(&mut replies, env);
                // The promised ballot can be used for the next change.
                self.ride(Some(ballot), promised, env);
            }
            // The other replicas have not reported their cells.
            _ => self.prepare(env),
        }
    }

    /// Whether a reader, which has found replicas that differ, needs all of them to get the same cell in a new version.
    /// They may have it by now, or lack only a write that was on its way.
    fn replicas_differ<O>(&self, env: &Env<'_, O>) -> bool {
        let agree = self.round.pending.is_empty()
            && self.replicas.reachable(env.view).is_within(self.promises.newest.holders);
        let is_read = self.queue.front().is_some_and(|front| !front.changes());
        is_read && !agree && self.base.is_some_and(|base| !self.is_fresh(base, env))
    }

    /// Has the replicas accept a new cell, if enough of them are known to have memory for it.
    fn store<O: Effects>(&mut self, kind: Kind, replies: RoundReplies, env: &mut Env<'_, O>) {
        let fits = match self.round.opening {
            // The other replicas have promised no more memory than is ample for small changes.
            Opening::Promised => !self.grows_much(),
            Opening::Alone { .. } => self.is_ample_for(kind),
            Opening::Prepared | Opening::Recalled { .. } | Opening::Reported { .. } => !self.lacks_room(kind),
        };
        match self.round.opening {
            _ if fits => self.accept(Some(kind), replies, env),
            // A single change may fit where all of them do not.
            Opening::Prepared | Opening::Recalled { .. } if replies.count() > 1 => self.decide(1, env),
            Opening::Prepared => self.refuse_for_room(env),
            // At most one replica has reported how much memory it has.
            _ => self.prepare(env),
        }
    }

    /// Whether the local replica, which alone has promised, has so much memory beyond the decision that the others
    /// probably have enough.
    fn is_ample_for(&self, kind: Kind) -> bool {
        let bytes = if let Kind::Value { .. } = kind { self.evaluated.value_bytes() } else { 0 };
        self.promises.given.is_within(self.with_room_for(ample_bytes(bytes)))
    }

    /// What the replicas have reported beyond the present cell. See [`keep`](Self::keep) for `reported`.
    fn known<O>(&self, reported: usize, env: &Env<'_, O>) -> Known {
        let stored = self.base.map(|base| base.rank.version);
        // A change that keeps the cell is evaluated again after a prepare.
        if matches!(self.round.opening, Opening::Promised | Opening::Alone { .. }) {
            return Known { stored, ..Known::default() };
        }
        let room = |place: usize| match self.promises.rooms[place] {
            Some(Room::Bytes(bytes)) => bytes,
            Some(Room::NoNewKeys) | None => 0,
        };
        let rooms = self.promises.given.iter().map(room);
        let room_bytes = rooms.filter(|bytes| self.quorum.is_met(self.with_room_for(*bytes))).max();
        let is_stored_anew = reported == 0 && (!self.attempts.is_empty() || !self.is_settled(env));
        Known { stored, is_stored_anew, room_bytes: Some(room_bytes.unwrap_or(0)) }
    }

    /// Evaluates up to `most` of the waiting changes, each on the result of the one before, beginning with the `live`
    /// value. One round decides them all; `evaluated` has the final value. The replicas were asked after the first
    /// `in_time` of them had arrived.
    fn evaluate<O: Effects>(
        &mut self,
        most: usize,
        live: Option<Summary>,
        mut known: Known,
        in_time: usize,
        env: &mut Env<'_, O>,
    ) -> (CellAction, RoundReplies) {
        let wall = env.clock.wall();
        let version = self.round.ballot;
        let most = most_in_round(most, env);
        let mut made = Made::default();
        let mut replies = RoundReplies::default();
        let mut reply_bytes = 0;
        let mut must_store_version = false;
        let mut uses_reserve = true;
        for (place, change) in self.queue.iter().take(most).enumerate() {
            let Change { proposed: Proposed::Change(_), bytes: change, .. } = change else { break };
            let (current, edits) = made.input(live, self.value.bytes(), version, wall);
            let input = ChangeInput { key: &self.key, change, current, edits, version, wall, known };
            self.evaluated.clear();
            let decided = env.out.decide(&input, &mut self.evaluated);
            self.evaluated.is_edited &= matches!(decided, CellAction::Store(Kind::Value { .. }));
            // Only edits of the stored value can become a patch.
            if !(self.is_large() && current.is_some() && (made.kind.is_none() || edits.is_some())) {
                self.evaluated.make_contiguous(input.view().parts().0);
            }
            let waits = matches!(decided, CellAction::Wait { .. } | CellAction::Large);
            if place == 0 && decided == CellAction::Large {
                self.value.announce_shareable(env.out);
                env.out.evaluate_offloaded(
                    OperationId::Proposal { slot: env.slot, round: self.round.number },
                    &input,
                );
            }
            if place == 0 && waits {
                return (decided, replies);
            }
            // A round that stores nothing ends with the promises. They may be older than this change, and another
            // proposer may have changed the key in between.
            let is_late = place >= in_time && made.kind.is_none() && decided == CellAction::Keep;
            seeded_bug!(LateReadCombined => let is_late = false);
            // A long value takes time, and gets a round of its own. So does a cell that may take the reserve: it must
            // not be refused with others, nor bring theirs in.
            let is_other = made.kind.is_some() && self.evaluated.uses_reserve != uses_reserve;
            if place > 0 && (waits || is_late || is_other || self.evaluated.long.is_some()) {
                self.evaluated.clear();
                break;
            }
            let reply = std::mem::take(&mut self.evaluated.reply);
            reply_bytes += reply.len();
            if place == 0 {
                replies.first = reply;
            } else {
                replies.others.push(reply);
                env.counts.changes_combined += 1;
            }
            replies.events.append(&mut self.evaluated.events);
            must_store_version |= self.evaluated.must_store_version;
            if let CellAction::Store(kind) = decided {
                known.stored = Some(version);
                uses_reserve = self.evaluated.uses_reserve;
                made.take(kind, &mut self.evaluated);
            }
            // Each further change would copy what was made so far.
            let is_long = self.evaluated.long.is_some() || made.is_long(env.config.spare_bytes_max);
            if self.evaluated.ends_round
                || self.evaluated.has_read_all
                || is_long
                || made.has_expired(wall)
                || reply_bytes >= LONG_VALUE_BYTES_MIN
            {
                break;
            }
        }
        self.evaluated.must_store_version = must_store_version;
        self.evaluated.uses_reserve = uses_reserve;
        (made.give(&mut self.evaluated), replies)
    }

    /// Whether the decision adds much to a large value.
    fn grows_much(&self) -> bool {
        self.is_large() && self.evaluated.value_bytes() > self.value.bytes().len() + AMPLE_BYTES as usize / 2
    }

    /// Whether too few replicas have promised memory for the decision. Always `false` once any was asked to accept it.
    fn lacks_room(&self, kind: Kind) -> bool {
        let bytes = match kind {
            Kind::Value { expires_at, .. } => {
                cell_bytes(self.key.len(), self.evaluated.value_bytes(), expires_at.is_some())
            }
            // A key that is created and removed in one round is new to its replicas.
            _ if self.base.is_none() => 0,
            _ => return false,
        };
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        self.attempts.is_empty()
            && !self.evaluated.uses_reserve
            && !self.quorum.is_met(self.with_room_for(bytes))
    }

    /// The replicas that have promised and have memory for a cell of `bytes` bytes.
    pub(super) fn with_room_for(&self, bytes: u32) -> Set {
        let takes = |place: &usize| self.promises.rooms[*place].is_some_and(|room| room.takes(bytes));
        self.promises.given.iter().filter(takes).fold(Set::default(), Set::with)
    }

    /// The replicas that have promised and have ample memory. A fast-path round does not ask for memory, so the others
    /// do not take part in the next one.
    pub(super) fn with_ample_room(&self) -> Set {
        self.with_room_for(ample_bytes(self.held.map_or(0, |_| self.value.bytes().len())))
    }

    /// Refuses the present change for lack of memory. No replica was asked to accept anything. In a cache, a plain
    /// write waits for evictions instead: a replica may have applied it before, so a refusal would leave it in doubt.
    fn refuse_for_room<O: Effects>(&mut self, env: &mut Env<'_, O>) {
        let no_new_keys =
            self.promises.given.iter().any(|place| self.promises.rooms[place] == Some(Room::NoNewKeys));
        let cause = if no_new_keys { Cause::DeadCells } else { Cause::OutOfMemory };
        self.forget_promises();
        let write = self.queue.front().filter(|front| matches!(front.proposed, Proposed::Write { .. }));
        if let Some(value_bytes) = write.map(|write| write.bytes.len())
            && !no_new_keys
            && env.may_wait_for_room(self.key.len() + value_bytes)
        {
            env.out.want_room(self.key.len(), value_bytes);
            self.phase = Phase::Resting;
            return;
        }
        self.phase = Phase::Idle;
        let Some(front) = self.take(0) else { return };
        let outcome = Err(Failure::of(cause, front.traces.touched));
        env.out.emit(Effect::Reply { client: front.client, outcome });
    }

    /// Whether a majority is known to hold the present cell, and that has not expired without a mark.
    pub(super) fn is_settled<O>(&self, env: &Env<'_, O>) -> bool {
        let Some(base) = self.base else { return true };
        let expired = base.kind.is_unmarked(env.clock.wall());
        seeded_bug!(ExpiryByTwoClocks => let expired = false);
        let holders = self.promises.newest.holders;
        let counting = self.replicas.counting(holders, base.rank.version, env.view);
        seeded_bug!(StreamedCountsAsConfirmed => let counting = holders);
        seeded_bug!(ConfirmationSkipped => return !expired);
        !expired && self.quorum.is_met(counting)
    }

    /// Asks the replicas that promised to accept the new cell, or the present one, under the ballot.
    pub(super) fn accept<O: Effects>(
        &mut self,
        new: Option<Kind>,
        mut replies: RoundReplies,
        env: &mut Env<'_, O>,
    ) {
        let live = self.base.map(|base| base.kind).filter(|kind| kind.is_live(env.clock.wall()));
        let kind = new.or(live).unwrap_or(Kind::Tombstone);
        let decided_on = self.base.map(|base| base.rank);
        if live.is_none() {
            self.add_expiry(&mut replies);
        }
        self.record_if_fetched(env);
        let sent = self.advance_value(live, new, env);
        self.base = Some(Summary { rank: Rank { version: self.round.ballot, expired: false }, kind });
        seeded_bug!(LastRoundRemembered => self.attempts.clear());
        let is_prepared =
            matches!(self.round.opening, Opening::Prepared) && replies.count() <= self.prepared_for;
        let stale = self.round.opening.only_asked();
        seeded_bug!(AcceptedAlone => let stale = stale.filter(|_| !self.is_alone()));
        self.new_round(env);
        let shown = Some(Shown {
            by: Set::default(),
            asked_in: self.round.number,
            epoch: self.epoch,
            replicas: self.replicas,
        });
        self.attempts.push(AcceptAttempt { version: self.round.ballot, replies, is_prepared, shown });
        self.phase = Phase::Accepting;
        self.accepted_for = self.queue.len();
        self.acceptances = Acceptances { decided_on, ..Acceptances::default() };
        let bytes = match sent {
            Sent::Patch(patch, value_bytes) => {
                env.counts.rounds_patched += 1;
                let base = decided_on.expect("a patch has a base").version;
                self.keep_patch(base, patch.clone(), value_bytes);
                self.acceptances.is_patched = true;
                self.acceptances.patch = patch;
                self.acceptances.patch.len()
            }
            Sent::Whole => {
                self.forget_patches();
                self.value.bytes().len()
            }
        };
        let next = env.clock.issue_ballot_above(self.round.ballot.stamp);
        self.extend(bytes, env);
        let small = self.acceptances.is_patched || bytes <= env.config.spare_bytes_max;
        let is_wanted = self.expects_change(decided_on, env);
        let ballot = (small && is_wanted && next.stamp.wall() <= env.clock_bound).then_some(next);
        self.next = NextBallot { ballot, ..NextBallot::default() };
        self.ask_to_accept(stale, env);
        self.judge_acceptances(env);
    }

    /// Has a round that replaces an expired cell announce the expiry. No later round finds that cell.
    fn add_expiry(&self, replies: &mut RoundReplies) {
        seeded_bug!(ExpiryUnannounced => return);
        let Some(base) = self.base.filter(|base| base.kind != Kind::Tombstone) else { return };
        // If the round completes an earlier attempt, the expired value is the result of its events.
        let is_own = self.attempts.iter().any(|attempt| attempt.version == base.rank.version);
        replies.events.insert(if is_own { replies.events.len() } else { 0 }, KeyEvent::Expired);
    }

    /// Announces the events of changes that have taken effect.
    fn announce<O: Effects>(&self, replies: &RoundReplies, env: &mut Env<'_, O>) {
        if !replies.events.is_empty() {
            env.out.announce_events(&self.key, self.base.map(|base| base.rank.version), &replies.events);
        }
    }

    /// Whether the next ballot is worth promising with the round that replaces the cell of rank `over`. A promise sends
    /// plain writes to the proposer, so it would keep a key that is mostly written plainly there for good.
    fn expects_change<O>(&mut self, over: Option<Rank>, env: &Env<'_, O>) -> bool {
        let is_write = self.queue.front().is_some_and(Change::is_write);
        let was_written = std::mem::replace(&mut self.follows_write, is_write)
            || over.is_some_and(|over| !over.version.is_ballot());
        let opens_slowly = !is_write && !self.has_pairs();
        // The return of a replica or the end of a rebalance may interrupt the round, and a plain write must not hide
        // what has become of it.
        let rebalances = env.view.next_ring.is_some();
        seeded_bug!(EndOfRebalanceUnexpected => let rebalances = false);
        let may_be_interrupted =
            !is_write && (rebalances || self.replicas.reachable(env.view) != self.replicas.all());
        opens_slowly || may_be_interrupted || self.waiting() > self.under_way() || !is_write && !was_written
    }

    /// Becomes idle: the forwarding node has replied to its client.
    pub(super) fn drop_replied<O: Effects>(&mut self, replies: &RoundReplies, env: &mut Env<'_, O>) {
        self.announce(replies, env);
        if let Some(version) = replies.built_on {
            self.record_built_on(version, env);
        }
        self.phase = Phase::Idle;
        let Some(front) = self.take(0) else { return };
        env.out.emit(Effect::Forget { client: front.client });
    }

    /// Replies to the clients of the decided changes, and becomes idle.
    pub(super) fn reply<O: Effects>(&mut self, replies: &mut RoundReplies, env: &mut Env<'_, O>) {
        self.announce(replies, env);
        let attempted = self.under_way();
        self.phase = Phase::Idle;
        // An earlier attempt may have contained more changes, which some replica may have accepted.
        for left in self.queue.iter_mut().take(attempted).skip(replies.count()) {
            left.traces.touched = true;
        }
        if self.queue.front().is_some_and(Change::is_write) {
            self.reply_to_writes(replies, env);
        } else {
            self.reply_to_others(replies, env);
        }
        if let Some(version) = replies.built_on {
            self.record_built_on(version, env);
        }
    }

    /// Replies to a read, or to the changes of a round.
    fn reply_to_others<O: Effects>(&mut self, replies: &mut RoundReplies, env: &mut Env<'_, O>) {
        let Some(front) = self.take(0) else { return };
        let long = (replies.first.len() >= LONG_VALUE_BYTES_MIN)
            .then(|| Bytes::from(std::mem::take(&mut replies.first)));
        long.iter().for_each(|long| env.out.announce_shareable(long));
        let client = front.client;
        let reply = long.as_deref().unwrap_or(&replies.first);
        if front.changes() {
            env.out.emit(Effect::ChangeDone { client, reply });
        } else {
            let outcome = Ok(self.confirmed(env));
            env.out.emit(Effect::Reply { client, outcome });
            self.reply_to_reads(self.prepared_for, env);
        }
        for reply in &replies.others {
            let Some(Change { client, .. }) = self.take(0) else { return };
            env.out.emit(Effect::ChangeDone { client, reply });
        }
    }

    /// Reports an unknown outcome to the clients of the present changes, and becomes idle.
    pub(super) fn give_up<O: Effects>(&mut self, env: &mut Env<'_, O>) {
        let under_way = self.under_way();
        self.forget_promises();
        self.phase = Phase::Idle;
        for _ in 0..under_way {
            let Some(front) = self.take(0) else { return };
            let failure = if !front.changes() || self.attempts.is_empty() {
                Failure::of(Cause::TooFewAgreed, front.traces.touched)
            } else {
                Failure::Unknown(Doubt::ChangeUnconfirmed)
            };
            env.out.emit(Effect::Reply { client: front.client, outcome: Err(failure) });
        }
    }
}

/// Changes in one round share its outcome, so a change with little time left gets a round of its own.
fn most_in_round<O>(most: usize, env: &Env<'_, O>) -> usize {
    if u128::from(env.remaining_ms) >= env.config.timeout.as_millis() / 4 { most } else { 1 }
}

/// Whether it can no longer be told if the attempt with version `first` took effect. The key has version `top`.
fn is_undecidable<O: Effects>(first: Version, top: Option<Version>, env: &mut Env<'_, O>) -> bool {
    // The ballot may have been promised long before the change, and what was accepted under it, a removal, may
    // have been collected since.
    let collected = top.is_none() && first.stamp.wall().after(env.config.timeout) <= env.clock.wall();
    seeded_bug!(CollectedAttemptRepeated => let collected = false);
    collected || top.is_some_and(|top| top > first)
}
