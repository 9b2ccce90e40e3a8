//! Handles answers that arrive after a round was decided, and brings the other replicas up to date.
//!
//! Invariant: a replica is added to those that promised only if it has promised this very ballot and held nothing above
//! the base of the decision.

use super::promises::ample_bytes;
use super::{Phase, Proposer};
use crate::coordinator::effects::Effects;
use crate::coordinator::env::Env;
use crate::coordinator::replicas::Set;
use annulus_core::seeded_bug::seeded_bug;
use annulus_protocol::message::peer::{Promise, ReplicaRefusal, ReplicaResult, ReplicaTask, Summary};

impl Proposer {
    /// Sends the accepted cell to the replicas that were not asked; those that hold it promise the next ballot too.
    pub(super) fn catch_up<O: Effects>(&mut self, asked: Set, env: &mut Env<'_, O>) {
        for place in self.replicas.reachable(env.view).without(asked).iter() {
            self.repair(place, env);
        }
    }

    fn repair<O: Effects>(&mut self, place: usize, env: &mut Env<'_, O>) {
        // A round that only the local replica has promised, and that was given up, may have had an outdated base.
        let is_backed = self.quorum.is_met(self.promises.given);
        seeded_bug!(UnbackedCellRepaired => let is_backed = true);
        let Some(base) = self.base.filter(|base| is_backed && self.hold(*base, env)) else { return };
        let value = std::mem::take(&mut self.value);
        value.announce_shareable(env.out);
        self.send(place, ReplicaTask::Repair(base.with(value.bytes())), env);
        self.value = value;
    }

    /// Handles an answer to the previous round.
    pub(super) fn handle_late<O: Effects>(
        &mut self,
        place: usize,
        result: &ReplicaResult<'_>,
        env: &mut Env<'_, O>,
    ) {
        if self.phase == Phase::Idle && !matches!(result, ReplicaResult::Accepted { promises_next: true }) {
            self.next.expected.remove(place);
        }
        let promised = match *result {
            // The replica has promised the ballot, and held nothing above the base of the decision.
            ReplicaResult::Promised(Promise { summary, .. }) if self.phase == Phase::Accepting => {
                summary.map(|summary| summary.rank) <= self.acceptances.decided_on
            }
            // The replica has accepted the previous cell, and promised the present ballot with it.
            ReplicaResult::Accepted { promises_next: true } if self.phase == Phase::Accepting => true,
            ReplicaResult::Accepted { promises_next: true } if self.phase == Phase::Idle => {
                self.next.given.insert(place);
                false
            }
            // The replica is up to date, and is asked now to promise the next ballot.
            ReplicaResult::Applied { .. } if self.phase == Phase::Idle => {
                if let Some(ballot) = self.next.ballot {
                    self.send(place, ReplicaTask::Prepare { ballot, whole: false }, env);
                }
                false
            }
            // Catching up has the limits of a repair, too.
            ReplicaResult::Refused(refusal) if self.phase == Phase::Idle && self.acceptances.is_patched => {
                if matches!(refusal, ReplicaRefusal::OutOfMemory | ReplicaRefusal::Drift) {
                    let before = self.acceptances.decided_on.zip(self.base);
                    self.fall_behind(place, before.map(|(rank, base)| Summary { rank, ..base }));
                }
                false
            }
            // The replica refuses the acceptance but may accept a repair: that needs no promise, has its own memory
            // limit, and may be further ahead of the clock.
            ReplicaResult::Refused(
                ReplicaRefusal::NotPromised | ReplicaRefusal::OutOfMemory | ReplicaRefusal::Drift,
            ) if self.phase == Phase::Idle && !self.acceptances.lacking.contains(place) => {
                seeded_bug!(LateRefusalForgotten => return);
                self.acceptances.lacking.insert(place);
                self.repair(place, env);
                false
            }
            // It has refused the cell because of its base, and has promised the ballot.
            ReplicaResult::Summary(_)
                if self.phase == Phase::Idle
                    && !self.acceptances.is_patched
                    && self.acceptances.asked.contains(place) =>
            {
                self.repair(place, env);
                false
            }
            // The replica has promised the next ballot. Near a memory limit it is left out, so that the next change
            // asks for memory first.
            ReplicaResult::Promised(Promise { summary, room, .. }) if self.phase == Phase::Idle => {
                let has = summary.map(|summary| summary.rank);
                if has < self.chosen.map(|chosen| chosen.rank) {
                    self.record_overtaken(Set::default().with(place), env);
                }
                if room.takes(ample_bytes(self.value.bytes().len()))
                    && self.next.ballot.is_some()
                    && has <= self.base.map(|base| base.rank)
                {
                    self.next.given.insert(place);
                }
                false
            }
            _ => false,
        };
        if promised
            && !self.promises.given.contains(place)
            && env.view.is_reachable(self.replicas.node(place))
        {
            self.promises.given.insert(place);
            if !self.acceptances.asked.contains(place) {
                self.send_accept(place, env);
            }
        }
    }
}
