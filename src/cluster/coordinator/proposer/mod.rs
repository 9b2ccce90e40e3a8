//! The proposers of one worker: one per key that is changed by consensus. Each runs one round at a time, which decides
//! all changes that wait.
//!
//! Invariants: changes of a key are decided in the order of their arrival, and each gets exactly one outcome. An idle
//! proposer is kept for a while, because its state saves the next change a round trip. If there are too many, the one
//! that has been idle for longest is dropped; only its promised ballot is kept, where a new one would cost a round
//! trip.
//!
//! Source: Rystsov, "CASPaxos: Replicated State Machines without logs" (2018); here the ballot is the cell's version.

mod invariants;
mod promised_ballots;
mod round;

use std::collections::VecDeque;

use crate::config::EXTENSION_MAX;
use crate::coordinator::ask::ClientTag;
use crate::coordinator::effects::{Effect, Effects, OffloadedEvaluation};
use crate::coordinator::env::Env;
use crate::coordinator::replicas::Replicas;
use crate::coordinator::timers::Timers;
use crate::view::RoutingView;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{KeyHash, Level, NodeNumber, RequestContext, Timestamp};
use annulus_protocol::message::failure::{Cause, Failure};
use annulus_protocol::message::peer::{Proposed, ReplicaResponse, Report};

use promised_ballots::{ByHash, PromisedBallots};
use round::Proposer;

/// Maximum bytes of the patches that one worker keeps for replicas that have missed them.
const HISTORY_BYTES_MAX: usize = 32 << 20;

/// A change to be agreed on.
pub(super) struct Wanted<'a> {
    pub(super) client: ClientTag,
    /// The node that forwarded the change, if its replica can make the last acceptance.
    pub(super) requester: Option<NodeNumber>,
    pub(super) key: &'a [u8],
    pub(super) hash: KeyHash,
    /// What the replica of the forwarding node has answered in the present epoch.
    pub(super) report: Option<Report>,
    pub(super) proposed: Proposed<'a>,
    pub(super) traces: Traces,
    pub(super) deadline: Timestamp,
    pub(super) context: RequestContext,
}

/// Effects that a plain write may have had before it was proposed.
#[derive(Clone, Copy, Default)]
pub(super) struct Traces {
    /// A replica may have applied it: even if it is refused from here on, it may take effect.
    pub(super) touched: bool,
    /// It removed an existing value.
    pub(super) existed: bool,
}

/// A change that waits or is being agreed on.
struct Change {
    client: ClientTag,
    /// See [`Wanted`].
    requester: Option<NodeNumber>,
    report: Option<Report>,
    /// What is proposed, without its change or value, and these bytes.
    proposed: Proposed<'static>,
    bytes: Box<[u8]>,
    traces: Traces,
    durable: bool,
    deadline: Timestamp,
    /// The deadline is never extended beyond this time.
    latest: Timestamp,
    /// Whether the deadline was put off to wait for the outcome.
    is_prolonged: bool,
    /// Whether it has met a lock, and whether it then asked for the next one.
    has_waited: bool,
    locks: bool,
    /// Whether later requests were moved ahead of it, to share a round.
    is_overtaken: bool,
}

impl Change {
    fn changes(&self) -> bool {
        !matches!(self.proposed, Proposed::Confirm)
    }

    /// Remaining time.
    fn remaining_ms(&self, now: Timestamp) -> u16 {
        (self.deadline.nanos_since(now) / 1_000_000).min(u64::from(u16::MAX)) as u16
    }
}

/// A change that has had no effect here, and goes to the new proposer of its key.
pub(super) struct PassedOn {
    key: Box<[u8]>,
    hash: KeyHash,
    change: Change,
}

impl PassedOn {
    pub(super) fn wanted(&self) -> Wanted<'_> {
        let Self { key, hash, change: Change { client, proposed, bytes, traces, durable, deadline, .. } } =
            self;
        Wanted {
            client: *client,
            requester: None,
            key,
            hash: *hash,
            report: None,
            proposed: proposed.with_value(bytes),
            traces: *traces,
            deadline: *deadline,
            context: RequestContext { level: Level::Linearizable, durable: *durable },
        }
    }
}

/// The proposers of a worker.
#[derive(Default)]
pub(super) struct Proposers {
    proposers: slab::Slab<Proposer>,
    places: ByHash<u32>,
    /// Promised ballots of proposers that were dropped.
    promised_ballots: PromisedBallots,
    /// Idle proposers, the longest idle first, each with the busy period after which it became idle.
    idle: VecDeque<(u32, u32)>,
    timers: Timers,
    /// Number of changes that wait or are being agreed on.
    count: usize,
    /// Their bytes.
    bytes: usize,
    /// Bytes of the patches that are kept for replicas that have missed them.
    history_bytes: usize,
    pub(super) passed_on: Vec<PassedOn>,
}

impl Proposers {
    /// Bytes of the changes that wait or are being agreed on.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Number of changes that wait or are being agreed on.
    pub(super) fn under_way(&self) -> usize {
        self.count
    }

    /// The client whose change is being agreed on.
    pub(super) fn client_of(&self, slot: u32) -> Option<ClientTag> {
        self.proposers.get(slot as usize).and_then(Proposer::client)
    }

    pub(super) fn has_round_with(&self, node: NodeNumber) -> bool {
        self.proposers.iter().any(|(_, proposer)| proposer.has_round_with(node))
    }

    pub(super) fn next_timeout(&self) -> Option<Timestamp> {
        self.timers.next()
    }

    /// Queues a change, and begins a round if the proposer is idle.
    pub(super) fn propose<O: Effects>(&mut self, wanted: &Wanted<'_>, env: &mut Env<'_, O>) {
        let place = self.places.get(&wanted.hash).copied();
        let known = place.and_then(|slot| self.proposers.get(slot as usize));
        let stranger = known.is_some_and(|proposer| proposer.key != wanted.key);
        // A value of any allowed length is accepted if no other waits.
        let bytes = self.bytes + wanted.proposed.value().len();
        let too_long = self.bytes > 0 && bytes > env.config.proposed_bytes_max;
        if self.count >= env.config.operations_max || too_long || stranger {
            // Two keys with the same 64-bit hash are changed at the same time: too rare for anything better than a
            // refusal.
            let outcome = Err(Failure::of(Cause::TooManyOperations, wanted.traces.touched));
            return env.out.emit(Effect::Reply { client: wanted.client, outcome });
        }
        let slot = place.unwrap_or_else(|| {
            let replicas = Replicas::of(env.view, wanted.hash.token());
            let is_full = self.proposers.len() >= env.config.proposers_max;
            let vacated = if is_full { self.vacate(env) } else { None };
            let slot = vacated.unwrap_or_else(|| self.proposers.insert(Proposer::new(replicas)) as u32);
            let proposer = &mut self.proposers[slot as usize];
            let bytes_max = env.config.spare_bytes_max;
            proposer.become_that_of(wanted.key, wanted.hash, replicas, bytes_max);
            if let Some(promised_ballot) = self.promised_ballots.take(wanted.hash) {
                proposer.remember(promised_ballot, env);
            }
            self.places.insert(wanted.hash, slot);
            slot
        });
        let change = Change {
            client: wanted.client,
            requester: wanted.requester,
            report: wanted.report,
            proposed: wanted.proposed.with_value(&[]),
            bytes: wanted.proposed.value().into(),
            traces: wanted.traces,
            durable: wanted.context.durable,
            deadline: wanted.deadline,
            latest: wanted.deadline.after(EXTENSION_MAX),
            is_prolonged: false,
            has_waited: false,
            is_overtaken: false,
            locks: false,
        };
        let was_unused = self.with(slot, env, |proposer, env| {
            let was_unused = proposer.is_unused();
            proposer.enqueue(change, env);
            was_unused
        });
        if was_unused == Some(true)
            && let Some(proposer) = self.proposers.get(slot as usize)
            && !proposer.is_unused()
        {
            let at = env.now.after(env.config.hedge_after_for(proposer.value_bytes()));
            self.timers.push((at, slot, proposer.busy));
        }
    }

    /// Handles a replica's answer.
    pub(super) fn answer<O: Effects>(
        &mut self,
        from: NodeNumber,
        slot: u32,
        answer: &ReplicaResponse<'_>,
        env: &mut Env<'_, O>,
    ) {
        self.with(slot, env, |proposer, env| proposer.answer(from, answer, env));
    }

    /// Handles the result of a large change.
    pub(super) fn evaluated<O: Effects>(
        &mut self,
        slot: u32,
        round: u32,
        result: Box<OffloadedEvaluation>,
        env: &mut Env<'_, O>,
    ) {
        self.with(slot, env, |proposer, env| proposer.take_evaluated(round, result, env));
    }

    /// Stops waiting for a node.
    pub(super) fn link_lost<O: Effects>(&mut self, node: NodeNumber, env: &mut Env<'_, O>) {
        self.with_each(env, |proposer, env| proposer.link_lost(node, env));
    }

    /// Ends what must not continue after the flushes of the `next` view.
    pub(super) fn end_before_flush<O: Effects>(&mut self, next: &RoutingView, env: &mut Env<'_, O>) {
        self.with_each(env, |proposer, env| {
            if next.flush_of(&proposer.key) != env.view.flush_of(&proposer.key) {
                proposer.end_before_flush(env);
            }
        });
    }

    pub(super) fn turn_away_parked<O: Effects>(&mut self, env: &mut Env<'_, O>) {
        self.with_each(env, |proposer, env| {
            proposer.refuse_parked(Timestamp(u64::MAX), Cause::NoProposer, env);
        });
    }

    /// Handles another view of the same epoch, with which other nodes may propose for a while.
    pub(super) fn expect_deputies<O: Effects>(&mut self, env: &mut Env<'_, O>) {
        seeded_bug!(BallotOutlastsDeputy => return);
        self.with_each(env, |proposer, _| proposer.doubt_promises());
    }

    /// Starts over in a new epoch.
    pub(super) fn start_over<O: Effects>(&mut self, env: &mut Env<'_, O>) {
        self.promised_ballots.clear();
        self.with_each(env, Proposer::start_over);
    }

    /// Handles the timers that are due.
    pub(super) fn handle_timeout<O: Effects>(&mut self, env: &mut Env<'_, O>) {
        while let Some((_, slot, busy)) = self.timers.pop_due(env.now) {
            let due = self.proposers.get(slot as usize).is_some_and(|proposer| proposer.busy == busy);
            if !due {
                continue;
            }
            self.with(slot, env, Proposer::hedge);
            let proposer = self.proposers.get(slot as usize);
            if let Some(proposer) = proposer.filter(|one| one.busy == busy && !one.is_unused()) {
                let at = env.now.after(env.config.hedge_after_for(proposer.value_bytes()));
                self.timers.push((at, slot, busy));
            }
        }
    }

    fn with_each<O: Effects>(&mut self, env: &mut Env<'_, O>, act: impl Fn(&mut Proposer, &mut Env<'_, O>)) {
        let slots: Vec<u32> = self.proposers.iter().map(|(slot, _)| slot as u32).collect();
        slots.into_iter().for_each(|slot| _ = self.with(slot, env, &act));
    }

    /// Runs `act` on a proposer, then drops the one that has been idle for longest if there are too many.
    fn with<O: Effects, R>(
        &mut self,
        slot: u32,
        env: &mut Env<'_, O>,
        act: impl FnOnce(&mut Proposer, &mut Env<'_, O>) -> R,
    ) -> Option<R> {
        let proposer = self.proposers.get_mut(slot as usize)?;
        let waiting = proposer.waiting();
        let waiting_bytes = proposer.waiting_bytes();
        let history_bytes = proposer.history_bytes();
        let unused_after = proposer.unused_after();
        env.slot = slot;
        env.remaining_ms = proposer.remaining_ms(env.now);
        let result = act(proposer, env);
        if !proposer.passed_on.is_empty() {
            self.passed_on.append(&mut proposer.passed_on);
        }
        self.count = self.count + proposer.waiting() - waiting;
        self.bytes = self.bytes + proposer.waiting_bytes() - waiting_bytes;
        self.history_bytes = self.history_bytes + proposer.history_bytes() - history_bytes;
        if proposer.is_unused() && unused_after != Some(proposer.busy) {
            self.idle.push_back((slot, proposer.busy));
            self.forget(env);
        }
        while self.history_bytes > HISTORY_BYTES_MAX {
            self.shorten_longest_history();
        }
        self.check_invariants(slot, env.config);
        Some(result)
    }

    #[cold]
    fn shorten_longest_history(&mut self) {
        let longest = self.proposers.iter_mut().map(|(_, one)| one).max_by_key(|one| one.history_bytes());
        let longest = longest.expect("the bytes belong to a proposer");
        self.history_bytes -= longest.shorten_history(longest.history_bytes() / 4 * 3);
    }

    fn forget<O>(&mut self, env: &Env<'_, O>) {
        let proposers_max = env.config.proposers_max;
        if self.idle.len() > 2 * proposers_max + 16 {
            let unused_after = |slot: u32| self.proposers.get(slot as usize)?.unused_after();
            self.idle.retain(|&(slot, busy)| unused_after(slot) == Some(busy));
        }
        while self.proposers.len() > proposers_max
            && let Some(slot) = self.vacate(env)
        {
            self.proposers.remove(slot as usize);
        }
    }

    /// Takes the proposer that has been idle for longest from its key, and keeps only its promised ballot. Returns its
    /// slot.
    fn vacate<O>(&mut self, env: &Env<'_, O>) -> Option<u32> {
        while let Some((slot, busy)) = self.idle.pop_front() {
            let idle = self.proposers.get_mut(slot as usize);
            let Some(idle) = idle.filter(|one| one.unused_after() == Some(busy)) else { continue };
            self.places.remove(&idle.hash);
            self.history_bytes -= idle.shorten_history(0);
            if let Some(promised_ballot) = idle.promised_ballot().filter(|_| !idle.has_pairs()) {
                self.promised_ballots.keep(idle.hash, promised_ballot, env.config.promised_ballots_max);
            }
            return Some(slot);
        }
        None
    }
}
