//! Keeps a proposer from building on the unfinished attempt of another one, which stands still or has just gone on. The
//! attempt would take effect, and the higher version would hide that from its proposer: a pop would lose its element.
//!
//! Invariant: this only prevents unknown outcomes; safety never depends on it. A cell is left to its proposer only
//! while every replica is reachable, and only as long as that proposer may work on it.

use super::Proposer;
use crate::config::{OUTCOME_WAIT, ROUNDS_AT_ONCE};
use crate::coordinator::effects::Effects;
use crate::coordinator::env::Env;
use annulus_core::seeded_bug::seeded_bug;

impl Proposer {
    /// Whether another node may propose for the key too. The node that has forwarded a change may have noticed a silent
    /// proposer before this one has.
    pub(super) fn expects_rival<O>(&self, env: &Env<'_, O>) -> bool {
        env.handover.expects_rivals(env.view, env.now)
            || self.queue.front().is_some_and(|front| front.requester.is_some())
                && self.replicas.proposer(env.view) != Some(env.view.own)
    }

    /// Holds up a round whose newest cell may be the unfinished attempt of a rival; returns whether it does. The round
    /// waits for the answers that can show a majority with that cell, or else rests while the rival completes it.
    pub(super) fn yields_to_rival<O: Effects>(&mut self, env: &mut Env<'_, O>) -> bool {
        seeded_bug!(RivalAttemptHidden => return false);
        let holders = self.promises.newest.holders;
        if self.quorum.is_met(holders) || !self.may_hide_attempt(env) {
            return false;
        }
        if !self.quorum.is_met(holders.union(self.round.pending).union(self.round.parked)) {
            // Another round at once would pass the ballot of the rival again.
            self.failures = self.failures.max(ROUNDS_AT_ONCE);
            self.lose(env);
        }
        true
    }

    /// Whether the newest cell is a ballot on which another proposer may still work. A lock of unknown outcome loses
    /// nothing.
    fn may_hide_attempt<O>(&self, env: &Env<'_, O>) -> bool {
        let Some(cell) = self.promises.newest.cell else { return false };
        let version = cell.rank.version;
        version.is_ballot()
            && !cell.kind.has_lock()
            && self.expects_rival(env)
            && self.round.opening.only_asked().is_none()
            && self.attempts.iter().all(|attempt| attempt.version != version)
            && self.chosen.is_none_or(|chosen| chosen.rank.version != version)
            && env.clock.wall() < version.stamp.wall().after(env.config.timeout + OUTCOME_WAIT)
            && env.view.next_ring.is_none()
            && self.replicas.reachable(env.view) == self.replicas.all()
    }
}
