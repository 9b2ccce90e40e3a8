//! The proposer of one key: prepares at a majority, has the same replicas accept, and recovers if that fails.
//!
//! Invariants: an acceptance counts only if the replica's promise was counted in the same epoch, and if what it held
//! then was no higher than the base of the decision; a replica that promises and accepts in one step checks that
//! itself. So no value that a majority holds is overlooked. If acceptances were requested but no majority accepted,
//! the proposer prepares again and looks at the highest cell. If that is its own, it completes that round. If all cells
//! are below its first attempt, a majority now refuses that attempt, and it evaluates the change again. Otherwise the
//! outcome is unknown, except for plain writes (`writes`). An attempt that every replica has refused for good does not
//! count: versions and promises only rise, so it will never be accepted.
//!
//! ```text
//!           the next ballot was promised with the last acceptance, or the local replica's promise is the
//!         ┌── only one that is missing or needed (`opening`) ────────┐
//!  idle ──┴─► preparing ── most promised ──► decided ─► accepting ───┴─ most accepted ──► told, idle
//!                 ▲                                        │
//!                 └──── resting a while ◄── too few left ──┘
//! ```

mod acceptances;
mod catch_up;
mod copies;
mod decide;
mod former;
mod history;
mod invariants;
mod lag;
mod late;
mod made;
mod offloaded;
mod opening;
mod parked;
mod promises;
mod rivals;
mod succession;
mod timeout;
mod transfers;
mod values;
mod writes;

use std::collections::VecDeque;

use bytes::Bytes;

use super::Change;
use super::promised_ballots::PromisedBallot;
use crate::config::{PROMISE_IS_FRESH_FOR, ROUNDS_AT_ONCE};
use crate::coordinator::ask::ClientTag;
use crate::coordinator::effects::{Effect, Effects, Evaluated};
use crate::coordinator::env::Env;
use crate::coordinator::replicas::{Quorum, Replicas, Set};
use crate::coordinator::value::Value;
use acceptances::{Acceptances, FormerAcceptance};
use annulus_core::config::LONG_VALUE_BYTES_MIN;
use annulus_core::notification::KeyEvent;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{Epoch, KeyHash, Level, NodeNumber, Stamp, Timestamp, Version};
use annulus_protocol::message::peer::{
    OperationId, Rank, ReplicaRefusal, ReplicaRequest, ReplicaResponse, ReplicaResult, ReplicaTask, Summary,
};
use history::PatchHistory;
use lag::{Lag, Succession};
use opening::Opening;
use promises::Promises;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Phase {
    Idle,
    Preparing,
    Accepting,
    /// Waiting before the next attempt.
    Resting,
    /// Waiting for a helper that evaluates the present change.
    Evaluating,
}

/// The replies to the changes decided in one round, sent if a majority accepts it.
#[derive(Clone, Default)]
struct RoundReplies {
    first: Vec<u8>,
    others: Vec<Vec<u8>>,
    /// The plain write on which they are based, if any.
    built_on: Option<Version>,
    /// The version that they have got, if that is not the ballot of the round that ends them.
    version: Option<Version>,
    /// The events of the key, which are announced with the replies.
    events: Vec<KeyEvent>,
}

impl RoundReplies {
    /// Number of changes, counted from the front of the queue.
    fn count(&self) -> usize {
        1 + self.others.len()
    }
}

/// A version that replicas were asked to accept.
struct AcceptAttempt {
    version: Version,
    replies: RoundReplies,
    /// Whether a majority has reported nothing above that version after all its changes had arrived.
    is_prepared: bool,
    /// `None` once the epoch has changed twice.
    shown: Option<Shown>,
}

/// The replicas that have shown nothing above an attempt.
struct Shown {
    /// Their places among the present replicas.
    by: Set,
    /// The round that asked for the attempt, and its epoch.
    asked_in: u32,
    epoch: Epoch,
    /// The replicas of that epoch, whose quorum they must meet beside the present one.
    replicas: Replicas,
}

impl AcceptAttempt {
    /// Its replies, for a later round that does not store its value.
    fn own_replies(&self) -> RoundReplies {
        RoundReplies { version: self.replies.version.or(Some(self.version)), ..self.replies.clone() }
    }
}

/// The requests of the present round.
#[derive(Clone, Copy, Default)]
struct Round {
    /// Identifies its answers; `before` is the previous round, whose late answers are still useful.
    number: u32,
    before: u32,
    ballot: Version,
    asked_at: Timestamp,
    /// Replicas that have not answered, and those that will be asked again because of another epoch.
    pending: Set,
    parked: Set,
    /// How often silent replicas were asked again.
    hedges: u32,
    opening: Opening,
}

/// The ballot that replicas promised with their last acceptance.
#[derive(Default)]
struct NextBallot {
    ballot: Option<Version>,
    given: Set,
    /// Replicas that were sent that acceptance and have not answered: unless the message was lost, they will have
    /// promised the ballot when they receive the next acceptance.
    expected: Set,
    /// Until this time the ballot is used without checking the local replica.
    until: Timestamp,
    /// The rank of the accepted cell.
    over: Option<Rank>,
}

pub(super) struct Proposer {
    pub(super) key: Vec<u8>,
    pub(super) hash: KeyHash,
    epoch: Epoch,
    replicas: Replicas,
    quorum: Quorum,
    queue: VecDeque<Change>,
    /// Requests that wait for a lock.
    parked: Vec<Change>,
    /// Number of requests at the front of the queue that arrived before the replicas were last asked to promise.
    prepared_for: usize,
    /// The same for the last request to accept.
    accepted_for: usize,
    /// Bytes of the queue and of the parked requests.
    queue_bytes: usize,
    /// Number of durable ones. While there is one, all requests are durable: a round may decide many.
    durable: usize,
    /// Number of the present or last busy period, unique in this slot.
    pub(super) busy: u32,
    /// The highest stamp that replicas reported as being in the way.
    highest: Stamp,
    /// The highest stamp that the replica of a forwarding node has promised. That replica would refuse a lower ballot,
    /// and would miss the round.
    offered: Stamp,
    phase: Phase,
    round: Round,
    promises: Promises,
    acceptances: Acceptances,
    next: NextBallot,
    /// The cell on which the decision is based; after acceptance, the cell that a majority holds.
    base: Option<Summary>,
    /// The value of `held`, and whether it came from the local replica.
    value: Value,
    held: Option<Rank>,
    is_value_local: bool,
    /// The last value or tombstone that a majority was known to hold in this epoch.
    chosen: Option<Summary>,
    /// The latest patches, and by their places the replicas that get them. Both are empty for most keys.
    history: PatchHistory,
    lags: Vec<Lag>,
    succession: Succession,
    /// What is to go to the next proposer.
    pub(super) passed_on: Vec<super::PassedOn>,
    /// All versions that replicas were asked to accept for the present change.
    attempts: Vec<AcceptAttempt>,
    former: Option<Box<FormerAcceptance>>,
    /// Number of failed rounds for it.
    failures: u32,
    /// Until when another proposer of the key is expected, because a round has failed.
    competes_until: Timestamp,
    /// The latest plain writes on which rounds were based.
    built_on: VecDeque<Version>,
    /// Whether the last round has stored a plain write.
    follows_write: bool,
    evaluated: Evaluated,
}

impl Proposer {
    /// Returns a proposer without a key.
    pub(super) fn new(replicas: Replicas) -> Self {
        Self {
            key: Vec::new(),
            hash: KeyHash(0),
            epoch: Epoch::default(),
            replicas,
            quorum: replicas.quorum(Level::Linearizable),
            queue: VecDeque::new(),
            parked: Vec::new(),
            prepared_for: 0,
            accepted_for: 0,
            queue_bytes: 0,
            durable: 0,
            busy: 0,
            highest: Stamp::default(),
            offered: Stamp::default(),
            phase: Phase::Idle,
            round: Round::default(),
            promises: Promises::default(),
            acceptances: Acceptances::default(),
            next: NextBallot::default(),
            base: None,
            value: Value::default(),
            held: None,
            is_value_local: false,
            chosen: None,
            history: PatchHistory::default(),
            lags: Vec::new(),
            succession: Succession::default(),
            passed_on: Vec::new(),
            attempts: Vec::new(),
            former: None,
            failures: 0,
            competes_until: Timestamp::default(),
            built_on: VecDeque::new(),
            follows_write: false,
            evaluated: Evaluated::default(),
        }
    }

    /// Takes on another key. It must be idle; only its buffers are kept.
    pub(super) fn become_that_of(&mut self, key: &[u8], hash: KeyHash, replicas: Replicas, bytes_max: usize) {
        self.key.clear();
        self.key.extend_from_slice(key);
        self.hash = hash;
        self.replicas = replicas;
        self.quorum = replicas.quorum(Level::Linearizable);
        self.epoch = Epoch::default();
        self.highest = Stamp::default();
        self.failures = 0;
        self.busy = 0;
        self.offered = Stamp::default();
        self.competes_until = Timestamp::default();
        self.round = Round::default();
        self.next = NextBallot::default();
        self.promises = Promises::default();
        self.acceptances = Acceptances::default();
        self.base = None;
        self.held = None;
        self.chosen = None;
        self.follows_write = false;
        self.forget_patches();
        self.succession.sent.clear();
        self.value.clear(bytes_max);
        self.attempts.clear();
        self.former = None;
        self.built_on.clear();
    }

    /// The client of the present change, if any.
    pub(super) fn client(&self) -> Option<ClientTag> {
        self.queue.front().map(|front| front.client)
    }

    /// Whether no round is in progress.
    fn is_idle(&self) -> bool {
        self.phase == Phase::Idle
    }

    /// Whether the present round has asked for acceptances, and cannot get a majority of them.
    fn is_lost(&self) -> bool {
        self.phase == Phase::Accepting && self.acceptances.lost_at.is_some()
    }

    /// Whether the present round waits for a node, or relies on its promise.
    pub(super) fn has_round_with(&self, node: NodeNumber) -> bool {
        let involved = match self.phase {
            Phase::Idle | Phase::Resting => return false,
            Phase::Preparing | Phase::Evaluating => {
                self.promises.given.union(self.round.pending).union(self.round.opening.promised_before())
            }
            Phase::Accepting => {
                self.promises.given.union(self.acceptances.asked).without(self.acceptances.given)
            }
        };
        self.replicas.place_of(node).is_some_and(|place| involved.contains(place))
    }

    /// Whether it is idle, and no request waits for a lock either.
    pub(super) fn is_unused(&self) -> bool {
        self.is_idle() && self.parked.is_empty()
    }

    /// The last busy period, if the proposer is unused.
    pub(super) fn unused_after(&self) -> Option<u32> {
        self.is_unused().then_some(self.busy)
    }

    /// Number of changes that wait or are being agreed on.
    pub(super) fn waiting(&self) -> usize {
        self.queue.len() + self.parked.len()
    }

    pub(super) fn waiting_bytes(&self) -> usize {
        self.queue_bytes
    }

    /// Takes the change at this place of the queue; the present one is at 0.
    fn take(&mut self, place: usize) -> Option<Change> {
        let change = self.queue.remove(place)?;
        self.prepared_for -= usize::from(place < self.prepared_for);
        self.accepted_for -= usize::from(place < self.accepted_for);
        self.queue_bytes -= change.bytes.len();
        self.durable -= usize::from(change.durable);
        Some(change)
    }

    /// Remaining time of the present change.
    pub(super) fn remaining_ms(&self, now: Timestamp) -> u16 {
        self.queue.front().map_or(0, |front| front.remaining_ms(now))
    }

    pub(super) fn enqueue<O: Effects>(&mut self, mut change: Change, env: &mut Env<'_, O>) {
        if env.handover.is_recent(env.now) {
            self.make_up_for_handover(&mut change, env);
        }
        if self.is_unused() {
            self.busy = env.next_round();
            if self.epoch != env.view.epoch {
                self.move_to_epoch(env);
            }
        }
        if let Some((ballot, _)) = change.report.and_then(|report| report.promise) {
            self.offered = self.offered.max(ballot.stamp);
        }
        self.queue_bytes += change.bytes.len();
        self.durable += usize::from(change.durable);
        self.queue.push_back(change);
        self.resume(env);
    }

    /// Number of changes that are being agreed on, and so may have had an effect.
    fn under_way(&self) -> usize {
        let attempted = self.attempts.iter().map(|attempt| attempt.replies.count()).max();
        if self.is_idle() { 0 } else { attempted.unwrap_or(1).min(self.queue.len()) }
    }

    /// Begins the next changes, as long as it is idle.
    fn resume<O: Effects>(&mut self, env: &mut Env<'_, O>) {
        let mut queued_before = usize::MAX;
        while self.is_idle() {
            self.clean_up(env);
            let hands_over = env.handover.is_recent(env.now);
            if hands_over {
                self.pass_on(env);
            }
            self.gather(env);
            if self.queue.is_empty() {
                return;
            }
            debug_assert!(self.queue.len() < queued_before, "a round that ends at once shortens the queue");
            queued_before = self.queue.len();
            self.attempts.clear();
            self.failures = 0;
            env.remaining_ms = self.remaining_ms(env.now);
            if hands_over && env.handover.is_awaited(self.hash, env.view, env.now) {
                return self.phase = Phase::Resting;
            }
            let opening = self.choose_opening(env);
            self.open(opening, env);
        }
    }

    /// Sends replicas what they have missed, and lets go of the bytes of the last round.
    #[inline]
    fn clean_up<O: Effects>(&mut self, env: &mut Env<'_, O>) {
        if !self.lags.is_empty() {
            self.send_chosen(env);
        }
        self.send_owed(env);
        if self.acceptances.is_patched {
            self.acceptances.patch = Bytes::new();
        }
        self.evaluated.offloaded = None;
        self.release_value(env);
    }

    fn new_round<O>(&mut self, env: &mut Env<'_, O>) {
        let before = self.round.number;
        let ballot = self.round.ballot;
        self.round =
            Round { number: env.next_round(), before, ballot, asked_at: env.now, ..Round::default() };
    }

    fn send<O: Effects>(&mut self, place: usize, task: ReplicaTask<'_>, env: &mut Env<'_, O>) {
        self.round.parked.remove(place);
        self.round.pending.insert(place);
        if self.phase == Phase::Accepting {
            self.acceptances.copies.record_sent(place);
        }
        let operation = OperationId::Proposal { slot: env.slot, round: self.round.number };
        let remaining_ms = env.remaining_ms;
        let durable = self.durable > 0;
        seeded_bug!(AcceptedBeforeSynced => let durable = false);
        let request =
            ReplicaRequest { operation, epoch: self.epoch, remaining_ms, key: &self.key, task, durable };
        let to = self.replicas.node(place);
        // Messages of an idle proposer are not urgent: they only help the next change.
        let may_wait = (self.is_idle() || self.acceptances.spare.contains(place)) && to != env.view.own;
        env.out.emit(Effect::Send { to, request, may_wait });
    }

    pub(super) fn answer<O: Effects>(
        &mut self,
        from: NodeNumber,
        answer: &ReplicaResponse<'_>,
        env: &mut Env<'_, O>,
    ) {
        let result = &answer.result;
        let place = self.replicas.place_of(from);
        let OperationId::Proposal { round, .. } = answer.operation else { return };
        if let ReplicaResult::Refused(ReplicaRefusal::Epoch(_)) | ReplicaResult::Superseded { .. } = result
            && place.is_some()
        {
            self.record_refusal(from, round);
        }
        if !self.succession.sent.is_empty() {
            self.record_owed_answer(from, round, result);
        }
        if let Some(place) = place.filter(|_| self.queue.front().is_some_and(Change::is_write)) {
            self.record_nothing_above(place, round, result);
        }
        if self.former.is_some() && self.handle_former(from, round, result, env) {
            return self.resume(env);
        }
        let Some(place) = place else { return };
        self.record_lag(place, round, result, env.now);
        if round == self.round.number {
            if self.precedes_value(place, result) {
                return;
            }
            if self.phase == Phase::Accepting {
                self.acceptances.copies.record_answer(place, result);
            }
            if !self.round.pending.remove(place) {
                if self.is_lost() {
                    self.judge_acceptances(env);
                }
                // An epoch may have changed the places since, and the replica may be owed this patch.
                seeded_bug!(OwedPatchAwaitsNextChange => if self.is_idle() && self.queue.is_empty() { return });
                return self.resume(env);
            }
            self.promises.whole.remove(place);
            if !self.is_idle() && from != env.view.own && self.value_bytes() < LONG_VALUE_BYTES_MIN {
                env.patience.record_answer(self.round.asked_at, env.now);
            }
            match self.phase {
                Phase::Preparing => self.handle_promise(place, result, env),
                Phase::Accepting => self.handle_acceptance(place, result, env),
                Phase::Idle => self.handle_late(place, result, env),
                Phase::Resting | Phase::Evaluating => {}
            }
        } else if self.phase == Phase::Accepting && self.acceptances.unsupplied().contains(place) {
            // The round may have waited for this end of a transfer.
            self.judge_acceptances(env);
        } else if round == self.round.before {
            self.handle_late(place, result, env);
        }
        self.resume(env);
    }

    /// Remembers the ballot that replicas have promised for the next change.
    fn ride<O>(&mut self, next: Option<Version>, promised_by: Set, env: &Env<'_, O>) {
        let until = env.now.after(env.config.timeout.min(PROMISE_IS_FRESH_FOR));
        let over = self.base.map(|base| base.rank);
        let Acceptances { asked, given: accepted, refused, .. } = self.acceptances;
        let expected = next.map_or(Set::default(), |_| asked.without(accepted).without(refused));
        self.next = NextBallot { ballot: next, given: promised_by, expected, until, over };
    }

    /// The ballot promised for the next change, if a majority has promised it.
    pub(super) fn promised_ballot(&self) -> Option<PromisedBallot> {
        let NextBallot { ballot, given, over, .. } = self.next;
        ballot.filter(|_| self.quorum.is_met(given)).map(|ballot| PromisedBallot { ballot, given, over })
    }

    /// Continues with the ballot of an earlier proposer of this key, promised in this epoch.
    pub(super) fn remember<O>(&mut self, promised_ballot: PromisedBallot, env: &Env<'_, O>) {
        let PromisedBallot { ballot, given, over } = promised_ballot;
        self.epoch = env.view.epoch;
        self.next = NextBallot { ballot: Some(ballot), given, over, ..NextBallot::default() };
    }

    /// Has the local replica confirm the promised ballot before it is used. If another proposer has passed the ballot,
    /// a replica that knows nothing of that could accept it, and the outcome would be unknown.
    pub(super) fn doubt_promises(&mut self) {
        self.next.until = Timestamp::default();
    }

    fn forget_promises(&mut self) {
        self.next.ballot = None;
        self.next.given = Set::default();
        self.next.expected = Set::default();
    }

    /// Handles a failed round: tries again, at once or after a pause.
    fn lose<O: Effects>(&mut self, env: &mut Env<'_, O>) {
        env.counts.rounds_lost += 1;
        self.failures += 1;
        self.competes_until = env.now.after(env.config.timeout);
        if self.failures <= ROUNDS_AT_ONCE {
            self.prepare(env);
        } else {
            self.phase = Phase::Resting;
        }
    }

    pub(super) fn link_lost<O: Effects>(&mut self, node: NodeNumber, env: &mut Env<'_, O>) {
        let Some(place) = self.replicas.place_of(node) else { return };
        self.round.parked.remove(place);
        self.promises.whole.remove(place);
        if let Some(lag) = self.lags.get_mut(place) {
            lag.link_lost(env.now);
        }
        self.acceptances.copies.record_link_lost(place);
        if self.round.pending.remove(place) || self.is_lost() {
            match self.phase {
                Phase::Preparing => self.judge_promises(env),
                Phase::Accepting => self.judge_acceptances(env),
                Phase::Idle | Phase::Resting | Phase::Evaluating => {}
            }
        }
        self.resume(env);
    }

    /// Ends changes that replicas may have accepted: the empty replicas would suggest that they had no effect. Late
    /// answers must not lead to the last value being sent again.
    pub(super) fn end_before_flush<O: Effects>(&mut self, env: &mut Env<'_, O>) {
        self.chosen = None;
        self.forget_patches();
        if !self.is_idle() && !self.attempts.is_empty() {
            self.give_up(env);
        }
        if self.is_idle() {
            self.round = Round::default();
            self.resume(env);
        }
    }

    /// Starts over: the replicas may have changed, so earlier promises and acceptances no longer count.
    pub(super) fn start_over<O: Effects>(&mut self, env: &mut Env<'_, O>) {
        self.keep_former_acceptance();
        // A round that an epoch has ended says nothing of other proposers.
        self.failures = self.failures.min(ROUNDS_AT_ONCE - 1);
        self.move_to_epoch(env);
        self.end_if_former_is_chosen(env);
        if !self.is_idle() {
            self.prepare(env);
        }
        self.resume(env);
    }

    fn move_to_epoch<O: Effects>(&mut self, env: &Env<'_, O>) {
        self.epoch = env.view.epoch;
        let before = std::mem::replace(&mut self.replicas, Replicas::of(env.view, self.hash.token()));
        self.quorum = self.replicas.quorum(Level::Linearizable);
        self.forget_promises();
        self.queue.iter_mut().chain(&mut self.parked).for_each(|change| change.report = None);
        self.record_lags_left(&before, env);
        // The history stays: a node that returns begins a new epoch, and may lack just these patches.
        self.lags.clear();
        for attempt in &mut self.attempts {
            seeded_bug!(ShownEndsWithTheEpoch => attempt.shown = None);
            attempt.shown.take_if(|shown| shown.epoch.0 + 1 != self.epoch.0);
            attempt.shown.iter_mut().for_each(|shown| shown.by = self.replicas.places_of(shown.by, &before));
        }
        self.chosen = None;
    }
}
