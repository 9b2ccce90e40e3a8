//! Brings replicas up to date that have refused a patch because they lack its base, or a whole value because a
//! promise has overtaken it.
//!
//! Invariant: a replica gets the patches that it has missed if the history has them, and otherwise the whole cell. It
//! stores them whatever it has promised, so only a cell that a majority holds is sent in this way. If a round cannot
//! do without the replica, it gets the same as a request to accept, which its promise binds.

use bytes::Bytes;

use super::Proposer;
use super::lag::{Lag, Transfer};
use crate::coordinator::effects::{Effect, Effects};
use crate::coordinator::env::Env;
use crate::coordinator::replicas::Set;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{Timestamp, Version};
use annulus_protocol::message::peer::{
    Kind, OperationId, ReplicaRequest, ReplicaResult, ReplicaTask, Summary,
};

/// By how many bytes the patches that are kept of a key may exceed its value.
const HISTORY_SLACK_BYTES: usize = 64 << 10;

impl Proposer {
    /// Bytes of the patches that it keeps.
    pub(in crate::coordinator::proposer) const fn history_bytes(&self) -> usize {
        self.history.bytes()
    }

    /// Drops the oldest patches, until at most `bytes_max` bytes are left. Returns the bytes that were freed.
    pub(in crate::coordinator::proposer) fn shorten_history(&mut self, bytes_max: usize) -> usize {
        let before = self.history.bytes();
        self.history.shorten_to(bytes_max);
        before - self.history.bytes()
    }

    /// Keeps the patch of the present round, which makes a value of `value_bytes` bytes. More patches than that are not
    /// kept, because the whole value would be shorter.
    pub(super) fn keep_patch(&mut self, base: Version, patch: Bytes, value_bytes: usize) {
        self.lags.resize(self.replicas.all().len(), Lag::new(self.round.number));
        self.lags.iter_mut().for_each(|lag| lag.renew_if_old(self.round.number));
        self.history.shorten_to(value_bytes + HISTORY_SLACK_BYTES);
        seeded_bug!(PatchesNotKept => return);
        self.history.push(base, self.round.ballot, self.round.number, patch);
    }

    /// Forgets the patches, and which replicas lack them.
    pub(super) fn forget_patches(&mut self) {
        if !self.lags.is_empty() || self.history.bytes() > 0 {
            self.lags.clear();
            self.history.shorten_to(0);
        }
    }

    /// Records what an answer to any round says about the cell of a replica.
    pub(super) fn record_lag(
        &mut self,
        place: usize,
        round: u32,
        result: &ReplicaResult<'_>,
        now: Timestamp,
    ) {
        let Some(lag) = self.lags.get_mut(place) else { return };
        lag.record(round, result, now);
        let lags = &self.lags;
        self.history.drop_unneeded(|round| lags.iter().any(|lag| lag.needs(round)));
    }

    /// Records that a replica is behind, and probably holds this cell.
    pub(super) fn fall_behind(&mut self, place: usize, holds: Option<Summary>) {
        self.lags.resize(self.replicas.all().len(), Lag::new(self.round.number));
        self.lags[place].fall_behind(holds);
    }

    /// Whether a value or a removal was just sent whole, so that a promise may have overtaken one of its copies.
    pub(super) fn is_fresh<O>(&self, cell: Summary, env: &Env<'_, O>) -> bool {
        seeded_bug!(OvertakenWriteStoredAnew => return false);
        let version = cell.rank.version;
        let wall = env.clock.wall();
        (cell.kind.is_live(wall) || cell.kind == Kind::Tombstone)
            && (!version.is_ballot() || self.history.bytes() == 0)
            && wall < version.stamp.wall().after(env.config.timeout)
    }

    /// Records that these replicas have promised a ballot without holding the chosen cell. If that is a fresh write,
    /// they will refuse its copy. They get it in the same version, because a new one would fail the watches of the key.
    pub(super) fn record_overtaken<O>(&mut self, behind: Set, env: &Env<'_, O>) {
        if !behind.is_empty() && self.chosen.is_some_and(|chosen| self.is_fresh(chosen, env)) {
            behind.iter().for_each(|place| self.fall_behind(place, None));
        }
    }

    /// Records that a majority holds the present cell.
    pub(super) fn record_chosen(&mut self) {
        self.chosen = self.base.filter(|base| matches!(base.kind, Kind::Value { .. } | Kind::Tombstone));
        self.succession.chosen = self.chosen;
    }

    /// Sends the cell that a majority holds to the replicas that are behind. No round may be in progress: the patch of
    /// the next one follows on the same links.
    pub(super) fn send_chosen<O: Effects>(&mut self, env: &mut Env<'_, O>) {
        let chosen = self.chosen;
        seeded_bug!(UnchosenCellCopied => let chosen = self.base);
        let Some(cell) = chosen else { return };
        for place in 0..self.lags.len() {
            let to = self.replicas.node(place);
            self.wait_for_transfer(place, env);
            if !self.lags[place].is_due(cell, env.now) || !self.replicas.reachable(env.view).contains(place) {
                continue;
            }
            let missed = self.missed(place, cell);
            // A future owner gets the whole cell in a page, and then the patches that it has missed.
            let gets_page = self.replicas.is_future_owner(place);
            seeded_bug!(FutureOwnersGetWholeCells => let gets_page = false);
            if missed.is_none() && (gets_page || !self.hold(cell, env)) {
                continue;
            }
            let round = env.next_round();
            self.begin_transfer(
                place,
                round,
                cell,
                missed.as_ref().map(|(_, patch_chain)| patch_chain.len()),
                env,
            );
            let task = match &missed {
                Some((base, patch_chain)) => {
                    ReplicaTask::CatchUp { base: Some(*base), cell: cell.with(patch_chain) }
                }
                None => {
                    self.value.announce_shareable(env.out);
                    ReplicaTask::CatchUp { base: None, cell: cell.with(self.value.bytes()) }
                }
            };
            // No client waits for it, so it has no deadline.
            let operation = OperationId::Proposal { slot: env.slot, round };
            let remaining_ms = u16::MAX;
            let epoch = self.epoch;
            let key = &self.key;
            let request = ReplicaRequest { operation, epoch, remaining_ms, key, task, durable: false };
            env.out.emit(Effect::Send { to, request, may_wait: false });
        }
    }

    /// Gives a transfer to a replica more time if its message is still on its way.
    pub(super) fn wait_for_transfer<O: Effects>(&mut self, place: usize, env: &Env<'_, O>) {
        let is_under_way = |round| {
            env.out.is_in_transfer(self.replicas.node(place), OperationId::Proposal { slot: env.slot, round })
        };
        seeded_bug!(SlowTransferRepeated => return);
        self.lags[place].prolong(env.now.after(env.config.timeout), is_under_way);
    }

    /// The version that a replica holds and the chain of patches that makes `cell` of it, if the history has them.
    fn missed(&self, place: usize, cell: Summary) -> Option<(Version, Vec<u8>)> {
        let base = self.lags.get(place)?.base()?;
        Some((base, self.history.patch_chain(base, cell.rank.version)?))
    }

    /// Records a transfer of a chain of so many bytes, or of the present value.
    fn begin_transfer<O>(
        &mut self,
        place: usize,
        round: u32,
        cell: Summary,
        patch_chain_bytes: Option<usize>,
        env: &mut Env<'_, O>,
    ) {
        let is_whole = patch_chain_bytes.is_none();
        let is_acceptance = round == self.round.number;
        env.counts.catch_ups_whole += u64::from(is_whole);
        env.counts.catch_ups_by_patches += u64::from(!is_whole);
        let until =
            env.now.after(env.config.timeout_for(patch_chain_bytes.unwrap_or(self.value.bytes().len())));
        self.lags[place].begin(Transfer { round, cell, is_whole, is_acceptance, until });
    }

    /// The replicas that lack the base of the present patch and have an earlier transfer under way, with its round.
    pub(super) fn receiving(&self, now: Timestamp) -> impl Iterator<Item = (usize, u32)> {
        let waiting = self.acceptances.unsupplied().iter();
        waiting.filter_map(move |place| Some((place, self.lags.get(place)?.transfer(now)?)))
    }

    /// Asks the replicas that lack the base of the present patch to accept, with all that they need for it. Returns
    /// those that will be asked when an earlier transfer to them has ended.
    pub(super) fn supply<O: Effects>(&mut self, env: &mut Env<'_, O>) -> Set {
        (0..self.lags.len()).for_each(|place| self.wait_for_transfer(place, env));
        let receiving = self.receiving(env.now).map(|(place, _)| place).fold(Set::default(), Set::with);
        let Some(cell) = self.base else { return Set::default() };
        let lacking = self.acceptances.unsupplied().without(receiving);
        let near = lacking
            .iter()
            .filter(|place| self.missed(*place, cell).is_some())
            .fold(Set::default(), Set::with);
        let expected = self.expected_to_accept().union(near);
        // Those that need the whole value are left out if the others suffice.
        let suffice = (self.round.hedges == 0 || self.spares_transfer(env)) && self.quorum.is_met(expected);
        for place in if suffice { near } else { lacking }.iter() {
            let missed = self.missed(place, cell);
            if missed.is_none() && !self.hold_patched(env) {
                continue;
            }
            let patch_chain_bytes = missed.as_ref().map(|(_, patch_chain)| patch_chain.len());
            self.begin_transfer(place, self.round.number, cell, patch_chain_bytes, env);
            self.extend(patch_chain_bytes.unwrap_or(self.value.bytes().len()), env);
            self.acceptances.supplied.insert(place);
            self.acceptances.never.remove(place);
            self.acceptances.refused.remove(place);
            match missed {
                Some((base, patch_chain)) => {
                    let task =
                        ReplicaTask::Patch { base, cell: cell.with(&patch_chain), next: self.next.ballot };
                    self.send(place, task, env);
                }
                None => self.send_whole(place, env),
            }
        }
        receiving
    }
}
