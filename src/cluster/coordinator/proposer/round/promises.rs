//! Asks replicas to promise a ballot, and collects the cells that they report.
//!
//! Invariant: a replica that has promised held nothing above the ballot, and accepts nothing below it any more. The
//! newest cell that a majority reports is at least as new as any that a majority held.

use super::super::Change;
use super::acceptances::Acceptances;
use super::{Phase, Proposer};
use crate::config::{PLACES_MAX, UNANSWERED_TENTHS};
use crate::coordinator::effects::Effects;
use crate::coordinator::env::Env;
use crate::coordinator::newest::Newest;
use crate::coordinator::replicas::Set;
use annulus_core::config::AMPLE_BYTES;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::Version;
use annulus_protocol::config::CHANGES_PER_ROUND_MAX;
use annulus_protocol::message::peer::{Promise, ReplicaResult, ReplicaTask, Room};

/// So much free memory that the next change need not ask for it. A replica's room includes that of the present value.
pub(super) fn ample_bytes(value_bytes: usize) -> u32 {
    u32::try_from(AMPLE_BYTES as usize + value_bytes).unwrap_or(u32::MAX)
}

/// What the replicas reported with their promises.
#[derive(Default)]
pub(super) struct Promises {
    pub(super) given: Set,
    /// Replicas whose promises were ignored once.
    ignored: Set,
    /// The newest cell among them.
    pub(super) newest: Newest,
    /// Whether any of them has a value that has not expired.
    pub(super) has_live: bool,
    /// The memory that each replica has for the new cell.
    pub(super) rooms: [Option<Room>; PLACES_MAX],
    /// Replicas that were asked for the value too since all were last asked, and those of them that have not answered.
    pub(super) asked_whole: Set,
    pub(super) whole: Set,
}

impl Proposer {
    /// Forgets what is known of the replicas, for a round that asks them anew.
    pub(super) fn begin_preparing<O: Effects>(&mut self, env: &mut Env<'_, O>) {
        self.prepared_for = self.queue.len();
        self.release_value(env);
        self.forget_promises();
        self.promises = Promises::default();
        self.acceptances = Acceptances::default();
        self.base = None;
        self.held = None;
        self.new_round(env);
        self.phase = Phase::Preparing;
    }

    pub(super) fn prepare<O: Effects>(&mut self, env: &mut Env<'_, O>) {
        env.counts.rounds_prepared += 1;
        self.begin_preparing(env);
        self.round.ballot = env.clock.issue_ballot_above(self.highest);
        if env.is_early(self.round.ballot.stamp.wall()) {
            self.phase = Phase::Resting;
            return;
        }
        let reachable = self.replicas.reachable(env.view);
        let own = self.replicas.place_of(env.view.own).filter(|&own| reachable.contains(own));
        // The value of the local replica is borrowed when it is needed, if it is the newest one.
        let first = reachable.iter().next().filter(|_| own.is_none());
        for place in reachable.iter() {
            self.send_prepare(place, Some(place) == first, env);
        }
        self.judge_promises(env);
    }

    pub(super) fn send_prepare<O: Effects>(&mut self, place: usize, whole: bool, env: &mut Env<'_, O>) {
        if whole {
            self.promises.asked_whole.insert(place);
            self.promises.whole.insert(place);
        }
        self.send(place, ReplicaTask::Prepare { ballot: self.round.ballot, whole }, env);
    }

    pub(super) fn handle_promise<O: Effects>(
        &mut self,
        place: usize,
        result: &ReplicaResult<'_>,
        env: &mut Env<'_, O>,
    ) {
        match *result {
            // A correct replica never promises a ballot below its own cell, so such an answer is ignored.
            ReplicaResult::Promised(Promise { summary: Some(summary), .. })
                if summary.rank.version >= self.round.ballot => {}
            ReplicaResult::Promised(Promise { summary: Some(summary), .. })
                if self.does_without(place, summary.rank.version, env) =>
            {
                self.promises.ignored.insert(place);
            }
            ReplicaResult::Promised(Promise { summary, value, room }) => {
                self.promises.given.insert(place);
                self.promises.newest.add(place, summary);
                self.promises.has_live |= summary.is_some_and(|it| it.kind.is_live(env.clock.wall()));
                self.promises.rooms[place] = Some(room);
                if !room.takes(ample_bytes(0)) {
                    env.expect_refusals();
                }
                let rank = summary.map(|summary| summary.rank);
                if !self.complete_opening(summary, room) {
                    return self.prepare(env);
                }
                if let Some(value) = value
                    && self.held < rank
                {
                    self.value.set(value, env.out);
                    self.held = rank;
                    self.is_value_local = self.replicas.node(place) == env.view.own;
                    self.extend(value.len(), env);
                }
            }
            ReplicaResult::Superseded { by, .. } => {
                self.promises.given.remove(place);
                self.highest = self.highest.max(by.stamp);
                // The cells of the other replicas that promised are not known any more.
                let newest = &mut self.promises.newest.holders;
                if newest.remove(place) && newest.is_empty() {
                    return self.lose(env);
                }
            }
            ReplicaResult::Refused(refusal) if refusal.passes() => self.round.parked.insert(place),
            _ => {}
        }
        self.judge_promises(env);
    }

    /// Whether the promise of a replica with this version is ignored, as if it were lost. The version would hide what
    /// has become of an earlier attempt, and the other replicas may still make a majority that shows it.
    fn does_without<O>(&self, place: usize, version: Version, env: &Env<'_, O>) -> bool {
        seeded_bug!(OneReplicaHidesAttempt => return false);
        let others = self.promises.given.union(self.round.pending).union(self.round.parked);
        self.attempts.first().is_some_and(|first| first.version < version)
            && self.attempts.iter().all(|attempt| attempt.version != version)
            && self.queue.front().is_some_and(Change::changes)
            && self.quorum.is_met(others.without(self.promises.ignored.with(place)))
            && u128::from(env.remaining_ms) >= env.config.timeout.as_millis() / 4
    }

    /// So much room that the present change probably fits.
    pub(super) fn wanted_bytes(&self) -> u32 {
        ample_bytes(self.queue.front().map_or(0, |front| front.bytes.len()))
    }

    /// Whether the missing answers may still make a majority with room. One full replica must not refuse a change that
    /// the others can take, so beside one without any room they are awaited until they count as silent.
    fn awaits_room<O>(&self, env: &Env<'_, O>) -> bool {
        let depends_on_pending = |bytes| {
            let with_room = self.with_room_for(bytes);
            !self.quorum.is_met(with_room) && self.quorum.is_met(with_room.union(self.round.pending))
        };
        if self.round.hedges == 0 {
            return depends_on_pending(self.wanted_bytes()) || depends_on_pending(1);
        }
        seeded_bug!(FullReplicaOutrunsOthers => return false);
        depends_on_pending(1)
            && env.now < self.round.asked_at.after(env.config.timeout * UNANSWERED_TENTHS / 10)
            && u128::from(env.remaining_ms) >= env.config.timeout.as_millis() / 2
    }

    pub(super) fn judge_promises<O: Effects>(&mut self, env: &mut Env<'_, O>) {
        self.check_invariants();
        let has_enough =
            self.quorum.is_met(self.promises.given) || self.is_alone() && !self.promises.given.is_empty();
        if !has_enough {
            if !self.quorum.is_met(self.promises.given.union(self.round.pending).union(self.round.parked)) {
                self.lose(env);
            }
            return;
        }
        // The reader has found a difference, perhaps outside this majority, so all answers that arrive in time count.
        let settles = self.queue.front().is_some_and(|front| !front.changes());
        // The others may show that a majority holds a fresh write, which then keeps its version.
        let Newest { cell: newest, holders, .. } = self.promises.newest;
        let is_in_doubt = || !self.quorum.is_met(holders) && newest.is_some_and(|it| self.is_fresh(it, env));
        // A change with an attempt cannot wait for a lock. The others may show the attempt, which is then completed.
        let meets_lock = !self.attempts.is_empty() && newest.is_some_and(|cell| cell.kind.has_lock());
        seeded_bug!(LockHidesAttempt => let meets_lock = false);
        if !self.round.pending.is_empty()
            && (self.round.hedges == 0 && (settles || meets_lock || is_in_doubt())
                || !settles && self.awaits_room(env))
        {
            return;
        }
        if !self.attempts.is_empty() && self.awaits_attempt(env) || self.yields_to_rival(env) {
            return;
        }
        if let Some(newest) = newest
            && !self.hold(newest, env)
            && !self.hold_own_patch(newest, env)
        {
            if self.promises.newest.is_out_of_reach(self.replicas.reachable(env.view)) {
                return self.lose(env);
            }
            if self.rests_for_patches(env) {
                return;
            }
            // A replica that reported its version but then returned no value is not asked again for a while.
            let holders = self.promises.newest.holders.without(self.promises.asked_whole);
            if self.promises.whole.is_empty()
                && let Some(holder) = holders.iter().next()
            {
                self.send_prepare(holder, true, env);
            }
            return;
        }
        self.base = newest;
        self.keep_fetched(env);
        self.decide(CHANGES_PER_ROUND_MAX, env);
    }
}
