//! The coordinator: carries out clients' operations at the replicas of their keys, at the requested consistency level.
//!
//! Invariants: an operation gets exactly one reply, at its deadline at the latest, and the reply never claims more than
//! is known: done (the level was met), refused (nothing was applied) or unknown. An answer counts only for the round in
//! which it was requested, and a round belongs to one epoch. The local replica gets the same messages as any other,
//! except in `paired_reads`; for a write it is asked last.
//!
//! The coordinator touches no store and no socket, and allocates nothing for an operation but the copy of its key and
//! value.
//!
//! ```text
//!            write: send to the others, then to the local replica ── a quorum applied ─► done
//! begin ──►         └─ superseded ─► send again with a higher version
//!            read:  one for the cell, others for the version ── they agree ────────────► done
//!                   └─ they differ: fetch the newest ─► write it back ─────────────────► done
//! ```
//! Sources: DeCandia et al., "Dynamo" (2007); write-back before the answer: Attiya, Bar-Noy, Dolev, "Sharing Memory
//! Robustly in Message-Passing Systems" (1995), in its multi-writer variant.

mod agreement;
mod ask;
mod changed;
mod check;
mod contended;
mod context;
mod counts;
mod effects;
mod env;
mod forward;
mod handover;
mod invariants;
mod newest;
mod operation;
mod paired_reads;
mod patience;
mod proposer;
mod read;
mod read_repair;
mod replicas;
mod reported_versions;
mod share;
mod shortcuts;
mod timers;
mod unsent_reads;
mod value;
mod write;
mod write_back;

use std::sync::Arc;
use std::time::Duration;

use slab::Slab;

use crate::config::UNANSWERED_TENTHS;
use crate::view::RoutingView;
use annulus_core::hybrid_clock::HybridClock;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{KeyHash, Level, NodeNumber, Timestamp, Version, WallTime, WriterId};
use annulus_protocol::config::CoordinatorConfig;
use annulus_protocol::message::failure::{Cause, Failure};
use annulus_protocol::message::peer::{
    LastAcceptance, OperationId, Proposed, ReplicaRefusal, ReplicaResponse, ReplicaResult,
};

pub use ask::{Action, Ask, ClientTag};
pub use counts::Counts;
pub use effects::{CellAction, ChangeInput, Effect, Effects, Evaluated, KeyReply, OffloadedEvaluation};
pub use share::Share;

use context::{Check, State};
use env::{Common, Env};
use operation::{Ended, Operation, Progress};
use paired_reads::PairedRead;
use proposer::{Proposers, Traces, Wanted};
use read::Read;
use read_repair::ReadRepairSampler;
use replicas::Replicas;
use reported_versions::is_credible;
use timers::Timers;
use unsent_reads::UnsentReads;

/// For so many of those waits, the plain requests about a contended key go to its proposer at once.
const CONTENDED_FOR_HEDGES: u32 = 4;

/// The operations of one worker.
pub struct Coordinator {
    common: Common,
    operations: Slab<Operation>,
    paired: Slab<PairedRead>,
    /// A buffer for the value of a paired read.
    value: Vec<u8>,
    proposers: Proposers,
    timers: Timers,
    unsent_reads: UnsentReads,
    contended: contended::ContendedKeys,
    changed: changed::ChangedKeys,
    /// Reusable buffers.
    spare: Vec<Vec<u8>>,
    /// The keys that this worker proposes for.
    share: Share,
    repair_sampler: ReadRepairSampler,
    /// The next read asks every replica.
    next_read_repairs: bool,
}

impl Coordinator {
    /// Returns a coordinator without operations. No other may share its `clock`. `seed` determines its random choices.
    #[must_use]
    pub fn new(view: Arc<RoutingView>, clock: HybridClock, config: CoordinatorConfig, seed: u64) -> Self {
        Self {
            common: Common::new(view, clock, config, seed),
            operations: Slab::new(),
            paired: Slab::new(),
            value: Vec::new(),
            proposers: Proposers::default(),
            timers: Timers::default(),
            unsent_reads: UnsentReads::default(),
            contended: Default::default(),
            changed: Default::default(),
            spare: Vec::new(),
            share: Share::default(),
            repair_sampler: ReadRepairSampler::default(),
            next_read_repairs: false,
        }
    }

    /// Restricts its proposals to one worker's share of the keys; other workers propose for the rest.
    pub const fn set_share(&mut self, share: Share) {
        self.share = share;
    }

    /// The keys that it proposes for.
    #[must_use]
    pub const fn share(&self) -> Share {
        self.share
    }

    /// Issues versions as `writer` from now on: the topology log has given this process its incarnation.
    pub fn become_writer(&mut self, writer: WriterId) {
        self.common.clock.become_writer(writer);
    }

    /// The latest time of any version that was issued or received, or the wall time if that is later.
    #[inline]
    #[must_use]
    pub fn latest(&self) -> WallTime {
        self.common.clock.latest()
    }

    /// Returns whether, since the last call, an operation has begun to wait for a higher clock bound.
    #[inline]
    pub const fn take_waits_for_clock_bound(&mut self) -> bool {
        std::mem::replace(&mut self.common.awaits_clock_bound, false)
    }

    /// Has every round until this time begin with the promises of all replicas, as after a refusal for memory.
    #[cfg(all(feature = "simulation", debug_assertions))]
    pub const fn prepare_until(&mut self, until: Timestamp) {
        self.common.prepares_until = until;
    }

    /// Sets the persisted clock bound: no version beyond it is issued.
    #[inline]
    pub const fn set_clock_bound(&mut self, clock_bound: WallTime) {
        self.common.clock_bound = clock_bound;
    }

    /// Sets the size of the largest write for which replicas evict keys; `None` if they evict nothing.
    #[inline]
    pub const fn set_evicted_bytes_max(&mut self, bytes: Option<usize>) {
        self.common.evicted_bytes_max = bytes;
    }

    /// Sets the timeout of new operations and the allowed clock drift.
    pub fn set_times(&mut self, timeout: Duration, drift_max: Duration) {
        self.common.config.timeout = timeout;
        self.common.config.drift_max = drift_max;
    }

    /// The timeout of an operation, in milliseconds.
    #[must_use]
    pub fn timeout_ms(&self) -> u16 {
        u16::try_from(self.common.config.timeout.as_millis()).unwrap_or(u16::MAX)
    }

    /// The time for a request that waits for the rounds of others: the timeout, or more if replicas answer slowly.
    #[must_use]
    pub fn timeout_of_waiting(&self) -> Duration {
        self.common.config.timeout_of_waiting()
    }

    /// Records that a client of this worker changes a key by consensus.
    #[inline]
    pub fn on_change(&mut self, hash: KeyHash) {
        self.changed.record(hash, self.common.now);
    }

    /// The present view of the ring.
    #[must_use]
    pub fn view(&self) -> &RoutingView {
        &self.common.view
    }

    /// Sets the monotonic time, and the wall time that versions and expiry use.
    #[inline]
    pub fn observe(&mut self, now: Timestamp, wall: WallTime) {
        self.common.now = now;
        self.common.config.hedge_after = self.common.patience.at(now, self.common.config.timeout);
        self.common.favourite = self.common.random.u32(..);
        self.common.clock.observe(wall);
    }

    /// Operations in progress, including repairs after a reply.
    pub fn under_way(&self) -> usize {
        self.occupied() + self.proposers.under_way()
    }

    /// Bytes of the changes that wait for consensus or are being agreed on.
    pub fn proposed_bytes(&self) -> usize {
        self.proposers.bytes()
    }

    /// Maximum number of operations in progress.
    #[must_use]
    pub const fn operations_max(&self) -> usize {
        self.common.config.operations_max
    }

    /// Events since the coordinator was created or [`forget_counts`](Self::forget_counts) was called.
    #[must_use]
    pub const fn counts(&self) -> &Counts {
        &self.common.counts
    }

    /// Resets the counters.
    pub fn forget_counts(&mut self) {
        self.common.counts = Counts::default();
    }

    /// The client that waits for this operation. If a round decides changes of several clients, the first of them.
    #[inline]
    #[must_use]
    pub fn client_of(&self, id: OperationId) -> Option<ClientTag> {
        match id {
            OperationId::Operation { slot, round } => {
                let operation = self.operations.get(slot as usize);
                operation.filter(|operation| operation.round == round).and_then(Operation::client)
            }
            OperationId::Proposal { slot, .. } => self.proposers.client_of(slot),
            OperationId::Page { .. } | OperationId::Keys { .. } => None,
        }
    }

    /// Draws whether read repair is due after a read that a single replica answered. If so, the next read that begins
    /// asks all replicas. It is also due if it `is_wanted` for another reason.
    #[inline]
    pub fn draw_repair_for_next_read(&mut self, is_wanted: impl FnOnce(&mut fastrand::Rng) -> bool) -> bool {
        // Read repairs wait for silent replicas, so they leave room for clients' operations.
        let has_room = self.occupied() < self.common.config.operations_max / 4;
        self.next_read_repairs = has_room && (self.draw_repair() || is_wanted(&mut self.common.random));
        self.next_read_repairs
    }

    /// Whether the next read asks all replicas, to find those that are behind.
    #[inline]
    fn draw_repair(&mut self) -> bool {
        let signs = self.common.counts.reads_divergent + self.common.counts.operations_hedged;
        self.repair_sampler.draw(self.common.config.repair_share, signs, &mut self.common.random)
    }

    /// Begins an operation.
    pub fn begin<O: Effects>(&mut self, now: Timestamp, ask: &Ask<'_>, out: &mut O) {
        self.common.now = now;
        if let Some(proposed) = self.proposal_for(ask, out) {
            let Ask { client, key, hash, context, .. } = *ask;
            let deadline = now.after(self.common.config.timeout_for(proposed.value().len()));
            let requester = None;
            let traces = Traces::default();
            let wanted =
                Wanted { client, requester, key, hash, report: None, proposed, traces, deadline, context };
            return self.agree(&wanted, out);
        }
        if ask.action != Action::Get {
            self.begin_operation(now, ask, None, out);
            return;
        }
        let repairs = std::mem::take(&mut self.next_read_repairs) || self.draw_repair();
        if (repairs || !self.begin_paired(ask, out))
            && let Some((slot, generation)) =
                self.begin_operation(now, ask, Some(State::Read(Read::new(repairs))), out)
        {
            self.unsent_reads.add(ask.hash, slot, generation);
        }
    }

    /// Begins a read whose reply is [`KeyReply::Same`] if the key has this version, and a refusal otherwise.
    pub fn check<O: Effects>(&mut self, now: Timestamp, ask: &Ask<'_>, version: Version, out: &mut O) {
        self.common.now = now;
        self.begin_operation(now, ask, Some(State::Check(Check::new(version))), out);
    }

    /// Makes an operation whose time counts from `begun` on, in the state `read` if that is given. Returns its slot and
    /// generation, unless it has ended at once.
    fn begin_operation<O: Effects>(
        &mut self,
        begun: Timestamp,
        ask: &Ask<'_>,
        read: Option<State>,
        out: &mut O,
    ) -> Option<(u32, u32)> {
        let mut replicas = Replicas::of(&self.common.view, ask.hash.token());
        if ask.action == Action::Repair {
            // In another epoch the round has ended, and it does not matter that all replicas are needed then.
            replicas.leave_out_revoked(&self.common.view);
        }
        let cause = if self.occupied() >= self.common.config.operations_max {
            Some(Cause::TooManyOperations)
        } else if ask.context.level == Level::Linearizable && ask.action != Action::Get {
            Some(Cause::NotAChange)
        } else if self.common.view.ring.replicas() == 0 {
            Some(Cause::NotOpen)
        } else if !replicas.quorum(ask.context.level).is_met(replicas.reachable(&self.common.view)) {
            Some(Cause::TooFewReachable)
        } else {
            None
        };
        if let Some(cause) = cause {
            out.emit(Effect::Reply { client: ask.client, outcome: Err(Failure::Refused(cause)) });
            return None;
        }
        let buffer = self.spare.pop().unwrap_or_default();
        let bytes = if let Action::Put { value, .. } = ask.action { value.len() } else { 0 };
        let deadline = begun.after(self.common.config.timeout_for(bytes));
        let slot = self.operations.insert(Operation::new(ask, replicas, buffer, deadline, read, out));
        self.with(slot, out, Operation::start);
        let operation = self.operations.get_mut(slot)?;
        operation.count_from(begun);
        let hedge_after = self.common.config.hedge_after_for(operation.value_bytes());
        let generation = operation.generation;
        self.timers.push((begun.after(hedge_after), slot as u32, generation));
        self.check_invariants();
        Some((slot as u32, generation))
    }

    /// Handles a replica's answer.
    #[inline]
    pub fn answer<O: Effects>(&mut self, from: NodeNumber, answer: &ReplicaResponse<'_>, out: &mut O) {
        match answer.operation {
            OperationId::Operation { slot, round } if slot as usize >= paired_reads::FIRST_SLOT => {
                self.answer_paired(slot as usize, round, from, &answer.result, out);
            }
            _ => self.answer_operation(from, answer, out),
        }
    }

    fn answer_operation<O: Effects>(&mut self, from: NodeNumber, answer: &ReplicaResponse<'_>, out: &mut O) {
        let incredible;
        let answer = if is_credible(&answer.result, self.common.clock.wall(), self.common.config.drift_max) {
            answer
        } else {
            incredible = ReplicaResponse { result: ReplicaResult::Refused(ReplicaRefusal::Drift), ..*answer };
            &incredible
        };
        let (slot, round) = match answer.operation {
            OperationId::Operation { slot, round } => (slot as usize, round),
            OperationId::Proposal { slot, .. } => {
                return self.with_proposers(out, |proposers, env| proposers.answer(from, slot, answer, env));
            }
            // These do not belong to a coordinator.
            OperationId::Page { .. } | OperationId::Keys { .. } => return,
        };
        let Some(operation) = self.operations.get(slot) else { return };
        let current = operation.round == round;
        seeded_bug!(OldRoundsCounted => let current = true);
        if !current {
            return;
        }
        if let ReplicaResult::Superseded { by, .. } = answer.result {
            self.common.clock.witness(by.stamp);
        }
        self.with(slot, out, |operation, env| operation.answer(from, &answer.result, env));
    }

    /// Handles the result of [`Effects::evaluate_offloaded`].
    pub fn evaluated<O: Effects>(
        &mut self,
        operation: OperationId,
        result: Box<OffloadedEvaluation>,
        out: &mut O,
    ) {
        if let OperationId::Proposal { slot, round } = operation {
            self.with_proposers(out, |proposers, env| proposers.evaluated(slot, round, result, env));
        }
    }

    /// Handles a [`LastAcceptance`]: the proposer lacks one acceptance for a majority and leaves it to this node, which
    /// received the client's request. The local replica accepts the value, then the client gets its reply.
    pub fn accept_last<O: Effects>(
        &mut self,
        from: NodeNumber,
        operation: OperationId,
        acceptance: &LastAcceptance<'_>,
        out: &mut O,
    ) {
        let OperationId::Operation { slot, round } = operation else { return };
        if self.operations.get(slot as usize).is_some_and(|operation| operation.round == round) {
            self.with(slot as usize, out, |operation, env| operation.accept_last(from, acceptance, env));
        }
    }

    /// Stops waiting for a node whose link broke. It may or may not have applied what was sent to it.
    pub fn link_lost(&mut self, node: NodeNumber, out: &mut impl Effects) {
        for slot in self.slots() {
            self.with(slot, out, |operation, env| operation.link_lost(node, env));
        }
        self.with_proposers(out, |proposers, env| proposers.link_lost(node, env));
        self.unpair_all(Some(node), out);
    }

    /// Stops waiting for a silent node to propose what can be tried again. Such changes have no known outcome, because
    /// it may still propose them.
    pub fn node_silent(&mut self, node: NodeNumber, out: &mut impl Effects) {
        seeded_bug!(PartitionIgnored => return);
        for slot in self.slots() {
            self.with(slot, out, |operation, env| operation.node_silent(node, env));
        }
    }

    /// Takes back the proposals that a stopping node has not answered, and will not act on. The following proposer
    /// gets them when that node is no longer reachable.
    pub fn node_stops(&mut self, node: NodeNumber) {
        seeded_bug!(GoodbyeIgnored => return);
        self.operations.iter_mut().for_each(|(_, operation)| operation.take_back(node));
    }

    /// Whether a round in progress waits for a node, or relies on its promise.
    #[must_use]
    pub fn has_round_with(&self, node: NodeNumber) -> bool {
        self.proposers.has_round_with(node)
    }

    /// Has the requests that wait here for locks ask another proposer, because this node stops.
    pub fn turn_away_parked(&mut self, out: &mut impl Effects) {
        self.with_proposers(out, Proposers::turn_away_parked);
    }

    /// How long a node may leave messages unanswered before others propose in its place.
    #[must_use]
    pub fn unanswered_max(&self) -> Duration {
        self.common.config.timeout * UNANSWERED_TENTHS / 10
    }

    /// Handles a time in which this worker has not run. Other nodes may have begun to propose in its place.
    #[cold]
    pub fn record_pause(&mut self, pause: Duration, out: &mut impl Effects) {
        if pause >= self.unanswered_max() {
            self.common.handover.expect_rivals(self.common.now);
            self.with_proposers(out, Proposers::expect_deputies);
        }
    }

    /// Adopts a new view. If the epoch has changed, every operation in progress starts over.
    pub fn adopt<O: Effects>(&mut self, view: Arc<RoutingView>, out: &mut O) {
        self.check_next_view(&view);
        // A node that was unreachable may have missed writes.
        self.repair_sampler = ReadRepairSampler::default();
        let same_epoch = view.epoch == self.common.view.epoch;
        let was_flushed = view.flushed != self.common.view.flushed;
        seeded_bug!(WritesOutliveFlush => let was_flushed = false);
        if was_flushed {
            for slot in self.slots() {
                self.with(slot, out, |operation, env| operation.end_before_flush(&view, env));
            }
            self.with_proposers(out, |proposers, env| proposers.end_before_flush(&view, env));
        }
        if !self.common.view.is_connected() {
            self.common.handover.expect_rivals(self.common.now);
        }
        self.common.view = view;
        if same_epoch {
            self.with_proposers(out, Proposers::expect_deputies);
        } else {
            for slot in self.slots() {
                self.with(slot, out, Operation::start_over);
            }
            self.with_proposers(out, Proposers::start_over);
            seeded_bug!(PairedAcrossEpochs => return);
            self.unpair_all(None, out);
        }
    }

    /// Handles the timers that are due.
    pub fn handle_timeout<O: Effects>(&mut self, now: Timestamp, out: &mut O) {
        self.common.now = now;
        while let Some((_, slot, generation)) = self.timers.pop_due(now) {
            let Some(operation) = self.operations.get_mut(slot as usize) else {
                self.hedge_paired(slot as usize, generation, out);
                continue;
            };
            if operation.generation != generation {
                continue;
            }
            let in_transfer = operation.is_in_transfer(slot, out);
            if now >= operation.deadline && !in_transfer {
                operation.prolong(now, out);
            }
            let deadline = operation.deadline_if(in_transfer);
            let overdue = now >= deadline;
            // Its present round may have begun after the timer was set.
            let late_at = operation.late_at(&self.common.config).min(deadline);
            if now < late_at {
                self.timers.push((late_at, slot, generation));
                continue;
            }
            self.with(slot as usize, out, |operation, env| {
                if overdue { operation.expire(env) } else { operation.hedge(in_transfer, env) }
            });
            if let Some(operation) = self.operations.get(slot as usize).filter(|_| !overdue) {
                let again =
                    now.after(self.common.config.hedge_after_for(operation.value_bytes())).min(deadline);
                self.timers.push((again, slot, generation));
            }
        }
        if self.proposers.next_timeout().is_some_and(|at| at <= now) {
            self.with_proposers(out, Proposers::handle_timeout);
        }
        self.check_invariants();
    }

    /// When [`handle_timeout`](Self::handle_timeout) must be called next.
    #[must_use]
    pub fn next_timeout(&self) -> Option<Timestamp> {
        self.timers.next().into_iter().chain(self.proposers.next_timeout()).min()
    }

    /// How much of `operations_max` is taken. A paired read counts, so that it can always become an operation.
    #[inline]
    fn occupied(&self) -> usize {
        self.operations.len() + self.paired.len()
    }

    fn slots(&self) -> Vec<usize> {
        self.operations.iter().map(|(slot, _)| slot).collect()
    }

    /// Runs `act` on an operation, and removes the operation if it has ended.
    #[inline]
    fn with<O: Effects>(
        &mut self,
        slot: usize,
        out: &mut O,
        act: impl FnOnce(&mut Operation, &mut Env<'_, O>) -> Progress,
    ) {
        let Self { common, operations, share, .. } = self;
        let Some(operation) = operations.get_mut(slot) else { return };
        let proposes = share.has(operation.hash());
        let left_ms = operation.deadline.nanos_since(common.now) / 1_000_000;
        let remaining_ms = left_ms.min(u64::from(u16::MAX)) as u16;
        let mut env = common.env(slot as u32, proposes, remaining_ms, out);
        let progress = act(operation, &mut env);
        if progress.is_ok() {
            operation.check_invariants(common.config.retries_max);
        }
        if let Err(ended) = progress {
            let operation = self.operations.remove(slot);
            if ended != Ended::Replied {
                let (client, hash, key) = operation.of();
                let (proposed, traces) = operation.proposed();
                let deadline = operation.deadline;
                let context = operation.request();
                self.common.counts.reads_confirmed += u64::from(ended == Ended::NeedsConsensus);
                if !matches!(proposed, Proposed::Change(_)) {
                    let period = self.common.config.hedge_after * CONTENDED_FOR_HEDGES;
                    self.contended.record(hash, self.common.now, period);
                }
                operation.announce_shareable(out);
                let requester = None;
                let wanted = Wanted {
                    client,
                    requester,
                    key,
                    hash,
                    report: None,
                    proposed,
                    traces,
                    deadline,
                    context,
                };
                self.agree(&wanted, out);
            }
            self.keep_buffer(operation.into_buffer());
        }
    }

    #[inline]
    fn keep_buffer(&mut self, buffer: Vec<u8>) {
        let config = &self.common.config;
        if self.spare.len() < config.spare_buffers_max && buffer.capacity() <= config.spare_bytes_max {
            self.spare.push(buffer);
        }
    }
}

#[cfg(test)]
mod tests;
