//! Plain writes that were handed to the proposer, and how they share rounds with each other and with reads.
//!
//! Invariant: a write is not stored again if a round that a majority has accepted or confirmed was based on its
//! version, because a client may have seen it and replaced it. The requests in the queue are concurrent, so any order
//! of them is right: a connection sends no request before its earlier ones about that key have ended.

use super::super::Change;
use super::{AcceptAttempt, Phase, Proposer, RoundReplies};
use crate::config::{EXTENSION_MAX, GATHERED_MAX};
use crate::coordinator::effects::{CellAction, Effect, Effects, KeyReply};
use crate::coordinator::env::Env;
use annulus_core::config::LONG_VALUE_BYTES_MIN;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{Level, Version, WORKERS_MAX, WriterId};
use annulus_protocol::config::CHANGES_PER_ROUND_MAX;
use annulus_protocol::message::peer::{Content, Promise, Proposed, ReplicaResult};

/// How many plain writes a key's proposer remembers to have built on, in case they are handed to it.
const BUILT_ON_MAX: usize = 256;

const _: () = assert!(CHANGES_PER_ROUND_MAX < WORKERS_MAX as usize);

impl Change {
    pub(super) const fn is_write(&self) -> bool {
        matches!(self.proposed, Proposed::Write { .. })
    }

    /// The reply to a write that has got this version, when the key `existed`.
    pub(super) fn written(&self, version: Version, existed: bool) -> Effect<'static> {
        let reply = match self.proposed {
            Proposed::Write { content: Content::Tombstone, .. } => {
                KeyReply::Removed { existed: existed || self.traces.existed }
            }
            _ => KeyReply::Written { version },
        };
        Effect::Reply { client: self.client, outcome: Ok(reply) }
    }
}

/// The version of the write at this `place` in its round, which `version` has replaced at once. It is just below that
/// one, because no node has so low a writer.
const fn replaced_by(version: Version, place: usize) -> Version {
    Version { writer: WriterId(place as u32 + 1), ..version }
}

/// Moves the requests forward that can share a round with the first one, unless that would overtake a request for the
/// second time. A steady stream of one kind, such as the locks of transactions, would otherwise starve the others.
fn sort_by_kind(requests: &mut [Change]) {
    let begins_with_change = requests.first().is_some_and(|it| matches!(it.proposed, Proposed::Change(_)));
    // Reads need no place in a round: they get the cell that it stores.
    let waits = |request: &Change| match request.proposed {
        Proposed::Change(_) => !begins_with_change,
        Proposed::Write { .. } => begins_with_change,
        Proposed::Confirm => true,
    };
    let Some(last) = requests.iter().rposition(|it| !waits(it)) else { return };
    let would_starve = requests[..last].iter().any(|it| waits(it) && it.is_overtaken);
    seeded_bug!(OvertakenWithoutBound => let would_starve = false);
    if !would_starve {
        requests[..last].iter_mut().filter(|it| waits(it)).for_each(|it| it.is_overtaken = true);
        requests.sort_by_key(waits);
    }
}

impl Proposer {
    /// Remembers the plain write on which a successful round was based, as long as that may be handed over.
    pub(super) fn record_built_on<O>(&mut self, version: Version, env: &Env<'_, O>) {
        let kept_for = env.config.timeout + EXTENSION_MAX + env.config.drift_max;
        seeded_bug!(ExtendedWriteForgotten => let kept_for = kept_for - EXTENSION_MAX);
        let is_over = |version: &Version| version.stamp.wall().after(kept_for) < env.clock.wall();
        while self.built_on.len() >= BUILT_ON_MAX || self.built_on.front().is_some_and(is_over) {
            self.built_on.pop_front();
        }
        if !is_over(&version) && self.built_on.back() != Some(&version) {
            self.built_on.push_back(version);
        }
    }

    /// The version of a write that has taken effect already.
    pub(super) fn made_version(&self, change: &Change) -> Option<Version> {
        seeded_bug!(BuiltOnWriteStoredAgain => return None);
        let Proposed::Write { above, .. } = change.proposed else { return None };
        self.built_on.contains(&above).then_some(above)
    }

    /// Prepares the queue for the next round: answers the writes that have taken effect, and moves the requests forward
    /// that can share a round with the first one.
    #[inline]
    pub(super) fn gather<O: Effects>(&mut self, env: &mut Env<'_, O>) {
        if self.queue.iter().take(GATHERED_MAX).any(|it| !matches!(it.proposed, Proposed::Change(_))) {
            self.gather_kinds(env);
        }
    }

    fn gather_kinds<O: Effects>(&mut self, env: &mut Env<'_, O>) {
        let mut place = 0;
        while let Some(change) = self.queue.get(place).filter(|_| place < GATHERED_MAX) {
            // A durable one needs a round, which waits for the disks.
            match self.made_version(change).filter(|_| !change.durable) {
                Some(version) => {
                    if let Some(it) = self.take(place) {
                        env.out.emit(it.written(version, false));
                    }
                }
                None => place += 1,
            }
        }
        seeded_bug!(EachWriteHasItsRound => return);
        sort_by_kind(&mut self.queue.make_contiguous()[..place]);
        self.prepared_for = 0;
        let writes = self.queue.iter().take(place).take_while(|it| it.is_write());
        self.highest = writes.map(|it| it.proposed.above()).fold(self.highest, Ord::max);
    }

    /// Decides at most `most` of the writes at the front of the queue, of which the last one is stored. The key has a
    /// value before them if it `exists`.
    pub(super) fn decide_writes<O: Effects>(
        &mut self,
        most: usize,
        mut exists: bool,
        env: &mut Env<'_, O>,
    ) -> (CellAction, RoundReplies) {
        let mut replies = RoundReplies { first: vec![exists.into()], ..RoundReplies::default() };
        let is_short = |write: &Change| write.bytes.len() < LONG_VALUE_BYTES_MIN;
        // The ballot must be above the copies of each.
        let fits = |write: &&Change| {
            write.is_write()
                && is_short(write)
                && write.proposed.above() < self.round.ballot.stamp
                && self.made_version(write).is_none()
        };
        seeded_bug!(EachWriteHasItsRound => let most = 1);
        // The versions of those that are replaced have the stamp of the ballot, and must be above the present one.
        let has_versions = self.base.is_none_or(|base| base.rank.version.stamp < self.round.ballot.stamp);
        let others =
            self.queue.iter().take(if has_versions && is_short(&self.queue[0]) { most } else { 1 }).skip(1);
        let mut action = CellAction::Keep;
        let count = 1 + others.take_while(fits).count();
        for (place, write) in self.queue.iter().take(count).enumerate() {
            let Proposed::Write { content, .. } = write.proposed else { break };
            replies.others.extend((place > 0).then(|| vec![exists.into()]));
            exists = content.kind().is_live(env.clock.wall());
            action = CellAction::Store(content.kind());
        }
        env.counts.changes_combined += count as u64 - 1;
        self.evaluated.clear();
        self.evaluated.value.extend_from_slice(&self.queue[count - 1].bytes);
        (action, replies)
    }

    /// Makes the last attempt count as prepared once a majority has accepted it, or has reported nothing above it to a
    /// later round. Both show what a replica held after its writes had arrived.
    pub(super) fn record_nothing_above(&mut self, place: usize, round: u32, result: &ReplicaResult<'_>) {
        seeded_bug!(LaterAnswersPrepareNothing => return);
        let Some(AcceptAttempt { version, is_prepared, shown: Some(shown), .. }) = self.attempts.last_mut()
        else {
            return;
        };
        let has_nothing_above = match result {
            ReplicaResult::Accepted { .. } => round == shown.asked_in,
            ReplicaResult::Promised(Promise { summary, .. }) => {
                let is_later = round == self.round.number && self.phase == Phase::Preparing;
                is_later && summary.is_none_or(|held| held.rank.version <= *version)
            }
            _ => false,
        };
        if has_nothing_above {
            shown.by.insert(place);
            let former = shown.replicas.places_of(shown.by, &self.replicas);
            let were_enough = shown.replicas.quorum(Level::Linearizable).is_met(former);
            seeded_bug!(PresentReplicasShowAlone => let were_enough = true);
            let are_enough = self.quorum.is_met(shown.by);
            seeded_bug!(FormerReplicasShowAlone => let are_enough = true);
            *is_prepared |= were_enough && are_enough;
            seeded_bug!(OneAnswerPrepares => *is_prepared = true);
        }
    }

    /// The replies to the writes of the last attempt, if a plain write with the version `top` has come after it. If the
    /// attempt was prepared, that write had not ended when they began. So they count as made just before it, whether or
    /// not a majority has held them. Their versions say so too: above the attempt's ballot, another proposer may have
    /// made a change without them.
    pub(super) fn overtaken_writes(&self, top: Option<Version>) -> Option<RoundReplies> {
        seeded_bug!(OvertakenWritesRepeated => return None);
        let last = self.attempts.last().filter(|last| last.is_prepared)?;
        let top = top?;
        let is_plain = !top.is_ballot();
        seeded_bug!(ChangeOvertakesWrites => let is_plain = true);
        let version = Some(replaced_by(top, last.replies.others.len()));
        seeded_bug!(OvertakenWriteKeepsItsBallot => let version = last.own_replies().version);
        (is_plain && top > last.version && self.queue.front()?.is_write()).then(|| RoundReplies {
            built_on: Some(top),
            version,
            ..last.replies.clone()
        })
    }

    /// Whether the writes of the attempts are made again, because the plain write with the version `top` may have ended
    /// before they began. Their coordinators would do the same. A later proposer may have built on them, though.
    pub(super) fn repeats_writes<O>(&self, top: Option<Version>, env: &Env<'_, O>) -> bool {
        seeded_bug!(ReplacedWritesUnknown => return false);
        let still_proposes = self.replicas.proposer(env.view) == Some(env.view.own);
        seeded_bug!(FormerProposerRepeatsWrites => let still_proposes = true);
        still_proposes
            && top.is_some_and(|top| !top.is_ballot())
            && self.queue.front().is_some_and(Change::is_write)
    }

    /// Replies to the writes of a round that a majority has accepted.
    pub(super) fn reply_to_writes<O: Effects>(&mut self, replies: &RoundReplies, env: &mut Env<'_, O>) {
        let version = replies.version.unwrap_or(self.round.ballot);
        for (place, existed) in [&replies.first].into_iter().chain(&replies.others).enumerate() {
            let Some(write) = self.take(0) else { return };
            let stored = if place == replies.others.len() { version } else { replaced_by(version, place) };
            env.out.emit(write.written(self.made_version(&write).unwrap_or(stored), *existed == [1]));
        }
    }
}
