//! Begins a round by asking only the local replica, so that the first phase costs no message.
//!
//! Invariant: no replica accepts a cell before a majority has promised its ballot and has held nothing above its base.
//! The other promises of that majority have come with the last acceptance, or with the change. Or two replicas are a
//! majority: then each other replica completes it with its own promise, in the step in which it accepts, and the local
//! replica accepts after one of them.
//!
//! The cell of the local replica may be outdated. A change that keeps it is therefore answered only if another replica
//! has reported the same cell after the change had begun.

use super::super::Change;
use super::super::promised_ballots::PromisedBallot;
use super::promises::is_ample;
use super::{Next, Opening, Others, Proposer};
use crate::cluster::coordinator::effects::Effects;
use crate::cluster::coordinator::env::Env;
use crate::cluster::coordinator::replicas::Set;
use crate::cluster::view::RoutingView;
use crate::config::coordinator::PROMISED_BALLOT_AGE_MAX;
use crate::message::peer::{Proposed, Room, Summary};
use crate::seeded_bug::seeded_bug;
use crate::types::{Timestamp, Version};

impl Proposer {
    /// Whether any two replicas are a majority.
    pub(in crate::cluster::coordinator::proposer) const fn has_pairs(&self) -> bool {
        self.quorum.is_met_by_pairs()
    }

    fn own_place(&self, view: &RoutingView) -> Option<usize> {
        self.replicas.place_of(view.own).filter(|_| view.is_reachable(view.own) && view.in_quorum(view.own))
    }

    fn ask_own<O: Effects>(&mut self, ballot: Version, opening: Opening, env: &mut Env<'_, O>) {
        env.counts.rounds_fast_path += 1;
        self.begin_preparing(env);
        (self.round.ballot, self.round.opening) = (ballot, Some(opening));
        self.send_prepare(opening.own, false, env);
    }

    /// Continues with a ballot that a majority has promised earlier.
    pub(super) fn recall<O: Effects>(&mut self, promised_ballot: PromisedBallot, env: &mut Env<'_, O>) {
        let PromisedBallot { ballot, given, over } = promised_ballot;
        match self.replicas.place_of(env.view.own).filter(|&own| given.contains(own)) {
            Some(own) => self.ask_own(ballot, Opening { own, others: Others::Earlier { given, over } }, env),
            None => self.prepare(env),
        }
    }

    /// Begins with the ballot that came with the present change, if that is the highest one known; returns whether it
    /// has. The ballot is never used again.
    pub(super) fn open_with_report<O: Effects>(&mut self, env: &mut Env<'_, O>) -> bool {
        let Some(report) = self.queue.front_mut().and_then(|front| front.report.as_mut()) else {
            return false;
        };
        let (node, rank, Some((ballot, room))) = (report.node, report.rank, report.promise.take()) else {
            return false;
        };
        if !is_ample(room, 0) {
            env.expect_refusals();
        }
        let (Some(own), Some(place)) = (self.own_place(env.view), self.replicas.place_of(node)) else {
            return false;
        };
        let is_usable = ballot > self.round.ballot.max(self.next.ballot.unwrap_or_default())
            && ballot.stamp > self.highest
            && ballot.stamp >= self.offered
            && env.clock.wall() <= ballot.stamp.wall().after(PROMISED_BALLOT_AGE_MAX)
            && ballot.stamp.wall() <= env.clock_bound
            && self.replicas.reachable(env.view).contains(place)
            && self.quorum.is_met(Set::default().with(own).with(place));
        if is_usable {
            self.ask_own(ballot, Opening { own, others: Others::Reported { place, rank, room } }, env);
        }
        is_usable
    }

    /// Begins with a new ballot. The other replicas are asked at once if the change would need their answers anyway:
    /// if it is likely to keep the cell, if they are likely to refuse, or if the local replica would have to wait for
    /// their disks before its own.
    pub(super) fn open<O: Effects>(&mut self, env: &mut Env<'_, O>) {
        let is_promising = self.queue.front().is_some_and(|front| {
            matches!(front.proposed, Proposed::Change(_)) && (front.report.is_some() || env.mostly_stores())
        });
        let has_partner = self.has_pairs() && self.replicas.reachable(env.view).len() > 1;
        let is_cheap = self.durable == 0 && env.now >= *env.prepares_until;
        let own = self.own_place(env.view).filter(|_| is_promising && has_partner && is_cheap);
        let Some(own) = own else { return self.prepare(env) };
        let ballot = env.clock.issue_ballot_above(self.highest);
        if ballot.stamp.wall() > env.clock_bound {
            return self.prepare(env);
        }
        self.ask_own(ballot, Opening { own, others: Others::Later }, env);
    }

    /// Adds the promises of the others to that of the local replica, which holds `cell`. Returns `false` if the round
    /// cannot go on without asking them.
    pub(super) fn complete_opening(
        &mut self,
        opening: Opening,
        cell: Option<Summary>,
        own_room: Room,
    ) -> bool {
        let own_rank = cell.map(|cell| cell.rank);
        match opening.others {
            Others::Earlier { given, over } => {
                self.promises.given = self.promises.given.union(given);
                // The replicas accepted the same cells, so the others have about as much memory as this one.
                given.iter().for_each(|other| self.promises.rooms[other] = Some(own_room));
                own_rank == over
            }
            Others::Reported { place, rank, room } => {
                seeded_bug!(ReportedCellIgnored => let rank = own_rank);
                self.promises.given.insert(place);
                self.promises.newest.add(place, cell);
                (self.promises.rooms[place], self.round.opening) = (Some(room), None);
                rank == own_rank
            }
            Others::Later => is_ample(own_room, 0),
        }
    }

    /// Whether only the local replica has promised, and the others will when they accept.
    pub(super) const fn is_alone(&self) -> bool {
        matches!(self.round.opening, Some(Opening { others: Others::Later, .. }))
    }

    /// Whether a change has come with a report of the present value that makes a majority with the local replica.
    /// Absence needs promises: a watch relies on later writes being above the ballot of its read.
    pub(super) fn is_reported<O>(&self, change: &Change, env: &Env<'_, O>) -> bool {
        let (Some(report), Some(base)) = (change.report, self.base) else { return false };
        let places = self.own_place(env.view).zip(self.replicas.place_of(report.node));
        let holders = places.map_or(Set::default(), |(own, other)| Set::default().with(own).with(other));
        let rank = report.rank;
        seeded_bug!(ReportedCellIgnored => let rank = Some(base.rank));
        rank == Some(base.rank)
            && base.kind.is_live(env.clock.wall())
            && self.quorum.is_met(self.replicas.counting(holders, base.rank.version, env.view))
    }

    /// Number of changes at the front of the queue that need no further answer if they keep the cell.
    pub(super) fn count_reported<O>(&self, env: &Env<'_, O>) -> usize {
        self.queue.iter().take(self.prepared_for).take_while(|change| self.is_reported(change, env)).count()
    }

    /// Keeps the ballot that was recalled for a round that has stored nothing.
    pub(super) fn keep_recalled(&mut self, opening: Opening) {
        if let Others::Earlier { given, over } = opening.others {
            let (expected, until) = (Set::default(), Timestamp::default());
            self.next = Next { ballot: Some(self.round.ballot), given, expected, until, over };
        }
    }
}
