//! Chooses how a round gets its promises. Most rounds ask no other node, so that the first phase costs no message.
//!
//! Invariant: no replica accepts a cell before a majority has promised its ballot and has held nothing above its base.
//! The other promises of that majority have come with the last acceptance, or with the change. Or two replicas are a
//! majority: then each other replica completes it with its own promise, in the step in which it accepts, and the local
//! replica accepts after one of them.
//!
//! The cell of the local replica may be outdated. A change that keeps it is therefore answered only if another replica
//! has reported the same cell after the change had begun.

use std::time::Duration;

use super::super::Change;
use super::Proposer;
use super::promises::ample_bytes;
use crate::config::PROMISE_IS_FRESH_FOR;
use crate::coordinator::effects::Effects;
use crate::coordinator::env::Env;
use crate::coordinator::replicas::Set;
use crate::view::RoutingView;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{Stamp, Version};
use annulus_protocol::config::CHANGES_PER_ROUND_MAX;
use annulus_protocol::message::peer::{Proposed, Rank, Room, Summary};

/// Maximum age of a promised ballot that is still used. A value accepted under it has the ballot's age: a plain write
/// of unknown outcome that was made since then would rank above it.
const PROMISED_BALLOT_AGE_MAX: Duration = Duration::from_secs(10);

/// Where the promises of a round come from. `own` is the place of the local replica, if no other is asked.
#[derive(Clone, Copy, Default)]
pub(super) enum Opening {
    /// A majority reports its cells for this round.
    #[default]
    Prepared,
    /// A majority promised when it accepted the last cell, and no replica is asked. Only the next acceptance shows
    /// that the promises still hold.
    Promised,
    /// The same, but the local replica must confirm that it still holds that cell, whose rank is `over`.
    Recalled { own: usize, given: Set, over: Option<Rank> },
    /// The replica of the forwarding node has just promised. The local promise makes the round `Prepared`.
    Reported { own: usize, place: usize, rank: Option<Rank>, room: Room },
    /// Each other replica promises when it accepts.
    Alone { own: usize },
}

impl Opening {
    /// The replicas whose promises count when the local one has answered.
    pub(super) fn promised_before(self) -> Set {
        seeded_bug!(GoodbyeCutsOffPromises => return Set::default());
        match self {
            Self::Recalled { given, .. } => given,
            Self::Reported { place, .. } => Set::default().with(place),
            Self::Prepared | Self::Promised | Self::Alone { .. } => Set::default(),
        }
    }

    /// The place of the local replica, if the round relies on its answer alone.
    pub(super) const fn only_asked(self) -> Option<usize> {
        match self {
            Self::Prepared | Self::Promised => None,
            Self::Recalled { own, .. } | Self::Reported { own, .. } | Self::Alone { own } => Some(own),
        }
    }
}

impl Proposer {
    /// Whether any two replicas are a majority.
    pub(in crate::coordinator::proposer) const fn has_pairs(&self) -> bool {
        self.quorum.is_met_by_pairs()
    }

    fn own_place(&self, view: &RoutingView) -> Option<usize> {
        self.replicas.place_of(view.own).filter(|_| view.is_reachable(view.own) && view.in_quorum(view.own))
    }

    /// Chooses the cheapest opening for the present change, and sets the ballot unless it is `Prepared`.
    pub(super) fn choose_opening<O: Effects>(&mut self, env: &mut Env<'_, O>) -> Opening {
        let above = self.queue.front().map_or(Stamp::default(), |front| front.proposed.above());
        self.highest = self.highest.max(above);
        let reachable = self.replicas.reachable(env.view);
        self.next.given = self.next.given.common(reachable);
        if let Some(reported) = self.reported_opening(env) {
            return reported;
        }
        // With earlier promises the local replica stands for all in how much room they have, which a full disk cannot.
        let is_typical = || {
            seeded_bug!(FullDiskStandsForAll => return true);
            env.out.has_disk_space()
        };
        let is_promised = self.queue.front().is_some_and(Change::changes)
            && self.quorum.is_met(self.next.given)
            && is_typical();
        seeded_bug!(BallotBelowTheCopies => let above = Stamp::default());
        match self
            .next
            .ballot
            .take()
            .filter(|next| is_promised && next.stamp > above && next.stamp >= self.offered)
        {
            Some(ballot) if env.now < self.next.until => {
                // The local replica may not have applied the last patch yet. It will before it promises.
                if self.base.is_some_and(|base| !self.hold(base, env)) {
                    return Opening::Prepared;
                }
                self.round.ballot = ballot;
                self.promises.given = self.next.given.union(self.next.expected.common(reachable));
                Opening::Promised
            }
            Some(ballot)
                if env.clock.wall() <= ballot.stamp.wall().after(self.recalls_for(env.config.timeout)) =>
            {
                self.round.ballot = ballot;
                self.recalled_opening(env.view)
            }
            _ => self.new_opening(env),
        }
    }

    /// How old a promised ballot may be. An old one holds off no plain write, so a new one is better where it is free.
    fn recalls_for(&self, timeout: Duration) -> Duration {
        seeded_bug!(OldPromiseForAbsence => return PROMISED_BALLOT_AGE_MAX);
        match self.next.over {
            _ if self.has_pairs() => PROMISE_IS_FRESH_FOR,
            // If a round for an absent key fails, a version older than the timeout may have been collected.
            None => PROMISED_BALLOT_AGE_MAX.min(timeout * 3 / 4),
            Some(_) => PROMISED_BALLOT_AGE_MAX,
        }
    }

    /// Begins a round.
    pub(super) fn open<O: Effects>(&mut self, opening: Opening, env: &mut Env<'_, O>) {
        match opening {
            Opening::Prepared => return self.prepare(env),
            Opening::Promised => {
                self.round.opening = opening;
                self.decide(CHANGES_PER_ROUND_MAX, env);
            }
            Opening::Recalled { own, .. } | Opening::Reported { own, .. } | Opening::Alone { own } => {
                self.begin_preparing(env);
                self.round.opening = opening;
                self.send_prepare(own, false, env);
            }
        }
        env.counts.rounds_fast_path += 1;
    }

    /// The opening for a ballot that a majority has promised earlier.
    pub(super) fn recalled_opening(&self, view: &RoutingView) -> Opening {
        let given = self.next.given;
        let over = self.next.over;
        let own = self.replicas.place_of(view.own).filter(|&own| given.contains(own));
        own.map_or(Opening::Prepared, |own| Opening::Recalled { own, given, over })
    }

    /// Takes the ballot that came with the present change, and uses it if it is the highest one known.
    fn reported_opening<O: Effects>(&mut self, env: &mut Env<'_, O>) -> Option<Opening> {
        let report = self.queue.front_mut()?.report.as_mut()?;
        let node = report.node;
        let rank = report.rank;
        let (ballot, room) = report.promise.take()?;
        if !room.takes(ample_bytes(0)) {
            env.expect_refusals();
        }
        let own = self.own_place(env.view)?;
        let place = self.replicas.place_of(node)?;
        let is_usable = ballot > self.round.ballot.max(self.next.ballot.unwrap_or_default())
            && ballot.stamp > self.highest
            && ballot.stamp >= self.offered
            && env.clock.wall() <= ballot.stamp.wall().after(PROMISED_BALLOT_AGE_MAX)
            && ballot.stamp.wall() <= env.clock_bound
            && self.replicas.reachable(env.view).contains(place)
            && self.quorum.is_met(Set::default().with(own).with(place));
        is_usable.then(|| {
            self.round.ballot = ballot;
            Opening::Reported { own, place, rank, room }
        })
    }

    /// The opening for a new ballot. The other replicas are asked at once if the change would need their answers
    /// anyway: if it is likely to keep the cell, if they are likely to refuse, if the local cell may be the attempt of
    /// a rival, or if the local replica would have to wait for their disks before its own.
    fn new_opening<O: Effects>(&mut self, env: &mut Env<'_, O>) -> Opening {
        let is_promising = self.queue.front().is_some_and(|front| match front.proposed {
            Proposed::Change(_) => {
                front.report.is_some() || env.mostly_stores() || env.out.stores(&front.bytes)
            }
            // A write with copies at the replicas would meet those.
            Proposed::Write { above, .. } => above == Version::default(),
            Proposed::Confirm => false,
        });
        let has_partner = self.has_pairs() && self.replicas.reachable(env.view).len() > 1;
        let is_cheap = self.durable == 0 && env.now >= *env.prepares_until && !self.expects_rival(env);
        let own = self.own_place(env.view).filter(|_| is_promising && has_partner && is_cheap);
        let Some(own) = own else { return Opening::Prepared };
        self.round.ballot = env.clock.issue_ballot_above(self.highest);
        if self.round.ballot.stamp.wall() > env.clock_bound {
            Opening::Prepared
        } else {
            Opening::Alone { own }
        }
    }

    /// Adds the promises of the others to that of the local replica, which holds `cell`. Returns `false` if the round
    /// cannot go on without asking them.
    pub(super) fn complete_opening(&mut self, cell: Option<Summary>, own_room: Room) -> bool {
        let own_rank = cell.map(|cell| cell.rank);
        match self.round.opening {
            Opening::Prepared | Opening::Promised => true,
            Opening::Recalled { given, over, .. } => {
                self.promises.given = self.promises.given.union(given);
                // The replicas accepted the same cells, so the others have about as much memory as this one.
                given.iter().for_each(|other| self.promises.rooms[other] = Some(own_room));
                own_rank == over
            }
            Opening::Reported { place, rank, room, .. } => {
                seeded_bug!(ReportedCellIgnored => let rank = own_rank);
                self.promises.given.insert(place);
                self.promises.newest.add(place, cell);
                self.promises.rooms[place] = Some(room);
                self.round.opening = Opening::Prepared;
                // If only one of the two has room, the third replica decides whether the change fits.
                let agree = [1, self.wanted_bytes()].iter().all(|it| room.takes(*it) == own_room.takes(*it));
                seeded_bug!(FullPairRefuses => let agree = true);
                rank == own_rank && agree
            }
            Opening::Alone { .. } => own_room.takes(ample_bytes(0)),
        }
    }

    /// Whether only the local replica has promised, and the others will when they accept.
    pub(super) const fn is_alone(&self) -> bool {
        matches!(self.round.opening, Opening::Alone { .. })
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
}
