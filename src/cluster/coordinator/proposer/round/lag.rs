//! What a proposer knows about a replica that gets its patches: whether it has missed one, and what is on its way.
//!
//! Invariant: at most one transfer to a replica is under way, and one that has failed is repeated only after a pause.
//! All of this only decides what is sent; no quorum depends on it.

use std::time::Duration;

use annulus_core::types::{NodeNumber, Timestamp, Version};
use annulus_protocol::message::peer::{Kind, ReplicaRefusal, ReplicaResult, Summary};

/// Pause after a replica could not be brought up to date, and how often it doubles with further failures.
const CATCH_UP_PAUSE: Duration = Duration::from_secs(1);

/// See [`CATCH_UP_PAUSE`].
const CATCH_UP_PAUSE_DOUBLINGS_MAX: u32 = 6;

/// A message that brings a replica up to date.
#[derive(Clone, Copy)]
pub(super) struct Transfer {
    pub(super) round: u32,
    /// The cell that the replica will hold.
    pub(super) cell: Summary,
    /// Whether it has the whole value, and whether it asks for an acceptance.
    pub(super) is_whole: bool,
    pub(super) is_acceptance: bool,
    /// When it counts as lost.
    pub(super) until: Timestamp,
}

#[derive(Clone, Default)]
pub(super) struct Lag {
    /// Whether the replica has refused a patch since the last transfer began, and the cell that it reported last.
    is_behind: bool,
    holds: Option<Summary>,
    /// Answers to rounds before this one are out of date.
    since: u32,
    transfer: Option<Transfer>,
    failures: u32,
    paused_until: Timestamp,
    /// The last round whose cell it has accepted.
    accepted: Option<u32>,
}

/// Whether a round began before another one. Their numbers wrap around.
const fn is_before(round: u32, other: u32) -> bool {
    round.wrapping_sub(other).cast_signed() < 0
}

/// What the replicas must get even if another node proposes next.
#[derive(Default)]
pub(super) struct Succession {
    /// The last cell that a majority was known to hold, in any epoch. It counts only with the patches in the history.
    pub(super) chosen: Option<Summary>,
    /// The replicas that lack patches, each with the version that it probably holds.
    pub(super) owed: Vec<(NodeNumber, Version)>,
    /// The last such patches that were sent to each replica, until it answers.
    pub(super) sent: Vec<OwedPatches>,
}

/// A chain of patches that leads from `base` to `version`.
pub(super) struct OwedPatches {
    pub(super) to: NodeNumber,
    pub(super) round: u32,
    pub(super) base: Version,
    pub(super) version: Version,
}

impl Succession {
    /// Records that a replica lacks the patches after `base`, unless it is owed earlier ones.
    pub(super) fn owe(&mut self, node: NodeNumber, base: Version) {
        if self.owed.iter().all(|(other, _)| *other != node) {
            self.owed.push((node, base));
        }
    }
}

impl Lag {
    /// A replica that is assumed to hold the base of this round.
    pub(super) fn new(round: u32) -> Self {
        Self { since: round, ..Self::default() }
    }

    /// Forgets what it knows before the numbers of rounds have wrapped around since.
    pub(super) fn renew_if_old(&mut self, round: u32) {
        if round.wrapping_sub(self.since) > u32::MAX / 4 {
            *self = Self::new(round);
        }
    }

    /// The version of the value that it holds, if that can be patched.
    pub(super) fn base(&self) -> Option<Version> {
        self.holds.filter(|holds| matches!(holds.kind, Kind::Value { .. })).map(|holds| holds.rank.version)
    }

    /// Whether it may still lack the patch of a round.
    pub(super) fn needs(&self, round: u32) -> bool {
        self.accepted.is_none_or(|accepted| is_before(accepted, round))
    }

    /// The round of the transfer that is under way.
    pub(super) fn transfer(&self, now: Timestamp) -> Option<u32> {
        self.transfer.filter(|transfer| now < transfer.until).map(|transfer| transfer.round)
    }

    /// The version that it will hold after the transfer that is under way.
    pub(super) fn awaited(&self, now: Timestamp) -> Option<Version> {
        self.transfer.filter(|transfer| now < transfer.until).map(|transfer| transfer.cell.rank.version)
    }

    /// Whether it has refused a patch since the last transfer began.
    pub(super) const fn is_behind(&self) -> bool {
        self.is_behind
    }

    /// Has a transfer last at least `until` this time, if the message of its round `is_under_way`.
    pub(super) fn prolong(&mut self, until: Timestamp, is_under_way: impl Fn(u32) -> bool) {
        if let Some(transfer) = self.transfer.as_mut().filter(|it| it.until < until && is_under_way(it.round))
        {
            transfer.until = until;
        }
    }

    /// Whether it is to be sent `cell` now.
    pub(super) fn is_due(&self, cell: Summary, now: Timestamp) -> bool {
        let lacks = self.holds.is_none_or(|holds| holds.rank < cell.rank);
        self.is_behind && lacks && self.transfer(now).is_none() && now >= self.paused_until
    }

    /// Records that it is behind, and probably holds this cell.
    pub(super) const fn fall_behind(&mut self, holds: Option<Summary>) {
        self.is_behind = true;
        self.holds = holds;
    }

    pub(super) const fn begin(&mut self, transfer: Transfer) {
        self.is_behind = false;
        self.since = transfer.round;
        self.transfer = Some(transfer);
    }

    /// Uses its answer to any round. Short messages overtake a long transfer, so the replica refuses the patches that
    /// are sent meanwhile. It stays behind then, and gets those in the next transfer, which is shorter.
    pub(super) fn record(&mut self, round: u32, result: &ReplicaResult<'_>, now: Timestamp) {
        if is_before(round, self.since) {
            return;
        }
        let Some(transfer) = self.transfer.take_if(|transfer| transfer.round == round) else {
            match *result {
                ReplicaResult::Accepted { .. } => {
                    self.is_behind = false;
                    self.accepted = Some(round);
                    self.failures = 0;
                }
                ReplicaResult::Summary(holds) => self.fall_behind(holds),
                ReplicaResult::Refused(ReplicaRefusal::NeedsWhole) => self.fall_behind(None),
                _ => {}
            }
            return;
        };
        match *result {
            ReplicaResult::Accepted { .. } => {
                self.holds = Some(transfer.cell);
                self.accepted = Some(round);
            }
            // This answers a repeated patch of the same round.
            ReplicaResult::Summary(_) if transfer.is_acceptance => self.transfer = Some(transfer),
            ReplicaResult::Refused(ReplicaRefusal::NeedsWhole) if transfer.is_whole => {
                self.transfer = Some(transfer);
            }
            ReplicaResult::Summary(Some(holds)) if holds.rank >= transfer.cell.rank => {
                self.holds = Some(holds);
            }
            ReplicaResult::Summary(holds) if !transfer.is_whole && holds != self.holds => {
                self.fall_behind(holds);
            }
            ReplicaResult::Refused(ReplicaRefusal::NeedsWhole) => self.fall_behind(None),
            _ => self.pause(now),
        }
    }

    /// Handles the loss of the link to it.
    pub(super) fn link_lost(&mut self, now: Timestamp) {
        if self.transfer.take().is_some() {
            self.pause(now);
        }
    }

    fn pause(&mut self, now: Timestamp) {
        let pause: Duration = CATCH_UP_PAUSE * (1 << self.failures.min(CATCH_UP_PAUSE_DOUBLINGS_MAX));
        self.is_behind = true;
        self.failures = self.failures.saturating_add(1);
        self.paused_until = now.after(pause);
    }
}
