//! What a proposer leaves to the next one: the requests that wait, and the last patches of a long value. Replicas
//! refuse patches of other epochs, and those below the fence with which they take over keys, so the next proposer
//! would otherwise fetch the whole value.
//!
//! Invariant: only patches that lead to a cell which a majority has held are sent across epochs. A replica that holds
//! exactly their base can store that cell in any epoch.

use super::super::{Change, PassedOn};
use super::lag::OwedPatches;
use super::{Phase, Proposer};
use crate::coordinator::effects::{Effect, Effects};
use crate::coordinator::env::Env;
use crate::coordinator::replicas::Replicas;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{NodeNumber, Stamp};
use annulus_protocol::message::peer::{OperationId, ReplicaRequest, ReplicaResult, ReplicaTask};

/// How often a proposer rests for the patches that its replica lacks, before it fetches a long value.
const RESTS_FOR_PATCHES_MAX: u32 = 2;

impl Proposer {
    /// Passes on all that waits, if another node has become the proposer. No round may be in progress.
    #[cold]
    pub(super) fn pass_on<O>(&mut self, env: &Env<'_, O>) {
        seeded_bug!(FormerProposerCompetes => return);
        if self.replicas.proposer(env.view).is_none_or(|node| node == env.view.own) {
            return;
        }
        // A parked request that stays must go on waiting, or it would be parked and taken back without end.
        let (kept, leaving) = std::mem::take(&mut self.parked).into_iter().partition(|it| self.must_keep(it));
        self.parked = leaving;
        self.unpark();
        self.parked = kept;
        seeded_bug!(KeptRequestUnparked => self.unpark());
        let mut place = 0;
        while let Some(change) = self.queue.get(place) {
            if self.must_keep(change) {
                place += 1;
            } else if let Some(change) = self.take(place) {
                self.passed_on.push(PassedOn { key: self.key[..].into(), hash: self.hash, change });
            }
        }
    }

    /// Whether only this proposer knows what has become of a request: it has built on a copy of the write, or has asked
    /// replicas to accept the request although its sender knows of no effect.
    fn must_keep(&self, change: &Change) -> bool {
        let has_copies = change.proposed.above() > Stamp::default();
        seeded_bug!(FormerProposerKeepsWrites => return has_copies || change.traces.touched);
        if has_copies { self.made_version(change).is_some() } else { change.traces.touched }
    }

    /// Records that a replica has refused the request of a round for its epoch or its ballot.
    pub(super) fn record_refusal(&mut self, node: NodeNumber, round: u32) {
        seeded_bug!(PatchesEndWithTheEpoch => return);
        if let Some(base) = self.history.base_of(round) {
            self.succession.owe(node, base);
        }
    }

    /// Records which of the replicas `before` this epoch are behind, if another node proposes from now on. That node
    /// has no patches for them, and may be one of them. A replica whose version is unknown is sent the last patch, and
    /// names its version in the answer.
    pub(super) fn record_lags_left<O>(&mut self, before: &Replicas, env: &Env<'_, O>) {
        seeded_bug!(LagsEndWithTheEpoch => return);
        let last = self.succession.chosen.and_then(|cell| self.history.patch_of(cell.rank.version));
        let Some((last_base, _)) = last else { return };
        if self.replicas.proposer(env.view) == Some(env.view.own) {
            return;
        }
        for (place, lag) in self.lags.iter().enumerate() {
            let node = before.node(place);
            let awaited = lag.awaited(env.now);
            if (lag.is_behind() || awaited.is_some()) && self.replicas.place_of(node).is_some() {
                self.succession.owe(node, awaited.or(lag.base()).unwrap_or(last_base));
            }
        }
    }

    /// Handles an answer if it belongs to owed patches. A replica that holds an older version than their base is owed
    /// the patches from that version on.
    #[cold]
    pub(super) fn record_owed_answer(&mut self, from: NodeNumber, round: u32, result: &ReplicaResult<'_>) {
        let is_answered = |sent: &OwedPatches| sent.to == from && sent.round == round;
        let Some(place) = self.succession.sent.iter().position(is_answered) else { return };
        let sent = self.succession.sent.swap_remove(place);
        if let ReplicaResult::Summary(Some(holds)) = result
            && holds.rank.version != sent.base
            && holds.rank.version < sent.version
        {
            self.succession.owe(from, holds.rank.version);
        }
    }

    /// Sends replicas the patches that they are owed. No round may be in progress.
    #[inline]
    pub(super) fn send_owed<O: Effects>(&mut self, env: &mut Env<'_, O>) {
        while let Some((to, base)) = self.succession.owed.pop() {
            let Some(cell) = self.succession.chosen.filter(|_| env.view.is_reachable(to)) else { continue };
            let lag = self.replicas.place_of(to).and_then(|place| self.lags.get(place));
            let base = lag.and_then(|lag| lag.awaited(env.now)).map_or(base, |awaited| awaited.max(base));
            let Some(patch_chain) = self.history.patch_chain(base, cell.rank.version) else { continue };
            let round = env.next_round();
            self.succession.sent.retain(|sent| sent.to != to);
            self.succession.sent.push(OwedPatches { to, round, base, version: cell.rank.version });
            let operation = OperationId::Proposal { slot: env.slot, round };
            let epoch = self.epoch;
            let task = ReplicaTask::CatchUp { base: Some(base), cell: cell.with(&patch_chain) };
            let request = ReplicaRequest {
                operation,
                epoch,
                remaining_ms: u16::MAX,
                key: &self.key,
                task,
                durable: false,
            };
            env.out.emit(Effect::Send { to, request, may_wait: false });
        }
    }

    /// Whether a round with a higher ballot is cheaper than sending the whole value to a replica that lacks it.
    pub(super) fn prefers_another_round<O: Effects>(&self, env: &Env<'_, O>) -> bool {
        self.failures < RESTS_FOR_PATCHES_MAX
            && !self.acceptances.never.without(self.acceptances.lacking).is_empty()
            && self.long_bytes(env).is_some()
    }

    /// Rests before it fetches a value of which the local replica has a long and older one; returns whether it does.
    pub(super) fn rests_for_patches<O: Effects>(&mut self, env: &Env<'_, O>) -> bool {
        let rests = self.failures < RESTS_FOR_PATCHES_MAX
            && self.promises.asked_whole.is_empty()
            && self.long_bytes(env).is_some();
        if rests {
            self.failures += 1;
            self.phase = Phase::Resting;
        }
        rests
    }
}
