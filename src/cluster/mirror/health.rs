//! Decides whether a primary can go on: whether a majority answers it, and whether its disk keeps up with theirs.
//!
//! Invariant: every verdict is withdrawn when its cause ends. A primary without a majority *resigns*, so that its
//! remaining followers doubt it, and never seals the term itself: it may be the only member in sync, and then no other
//! term could open while a member is missing.

use std::collections::{BTreeMap, BTreeSet};

use super::{Contact, Signs, Timeouts};
use crate::config::DRAIN_MAX;
use annulus_core::invariant::{assert_invariants, first_violation};
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{NodeNumber, Timestamp};
use annulus_protocol::codec::mirror::FollowerState;
use annulus_protocol::message::topology::Standing;

/// What a primary has last heard of a follower.
#[derive(Clone, Copy, Default, Debug)]
pub struct FollowerNews {
    /// If it has a stream, its state, and when that stream last advanced.
    pub stream: Option<(FollowerState, Timestamp)>,
    /// Its answers on the link for heartbeats.
    pub signs: Signs,
}

/// The health of the primary of one term.
pub struct PrimaryHealth {
    own: NodeNumber,
    contacts: BTreeMap<NodeNumber, Contact>,
    unfit: BTreeSet<NodeNumber>,
    /// Since when a majority has saved what the hanging disk of the primary has not.
    overtaken_at: Option<Timestamp>,
    /// Whether no majority has answered for so long that clients should look elsewhere.
    pub is_isolated: bool,
    /// Whether it should hand over because of its disk.
    pub is_overtaken: bool,
    /// Whether it asks its followers to replace it.
    pub resigns: bool,
    /// Whether the streams of a majority stand still, so that its followers may doubt it before it resigns.
    pub is_unheard: bool,
}

impl PrimaryHealth {
    /// The health of the primary `own`, which was just chosen.
    #[must_use]
    pub fn new(own: NodeNumber) -> Self {
        let contacts = BTreeMap::new();
        let unfit = BTreeSet::new();
        Self {
            own,
            contacts,
            unfit,
            overtaken_at: None,
            is_isolated: false,
            is_overtaken: false,
            resigns: false,
            is_unheard: false,
        }
    }

    /// Whether a member says that its disk hangs, or that a worker is stuck.
    #[must_use]
    pub fn is_unfit(&self, node: NodeNumber) -> bool {
        self.unfit.contains(&node)
    }

    /// Whether the stream and the disk of a member advance, however far it is behind.
    #[must_use]
    pub fn advances(&self, node: NodeNumber, timeouts: Timeouts, now: Timestamp) -> bool {
        seeded_bug!(SlowMemberIsMissing => return false);
        !self.is_unfit(node) && self.contacts.get(&node).is_some_and(|it| now < it.silent_at(timeouts.doubt))
    }

    /// Renews the verdicts, at least once for each heartbeat. If the primary's disk hangs, `hangs_after` is the last
    /// group that it has saved.
    pub fn judge(
        &mut self,
        members: &BTreeSet<NodeNumber>,
        news_of: impl Fn(NodeNumber) -> FollowerNews,
        hangs_after: Option<u64>,
        timeouts: Timeouts,
        now: Timestamp,
    ) {
        let mut alive = 1;
        let mut heard = 1;
        let mut useful = 1;
        let mut ahead = 0;
        self.unfit.clear();
        for &node in members.iter().filter(|node| **node != self.own) {
            let FollowerNews { stream, signs } = news_of(node);
            let contact = self.contacts.entry(node).or_insert(Contact::new(now));
            contact.poll(signs, now);
            let is_unfit = signs.is_unfit(timeouts, now);
            let is_whole = stream.is_some_and(|(it, _)| it.standing == Standing::InSync);
            // A copy that cannot be saved leads to no commit.
            let stream = stream.filter(|(state, _)| is_whole || !state.is_full && !is_unfit);
            seeded_bug!(CopyIsSilence => let stream = stream.filter(|_| is_whole));
            if let Some((_, at)) = stream {
                contact.record_advance(at);
            }
            let is_useful = !is_unfit && now < contact.silent_at(timeouts.resignation);
            let is_ahead = stream.zip(hangs_after).is_some_and(|((it, _), own)| it.saves && it.held > own);
            alive += usize::from(now < contact.silent_at(timeouts.isolation));
            heard += usize::from(now < contact.silent_at(timeouts.doubt / 2));
            useful += usize::from(is_useful);
            ahead += usize::from(is_useful && is_whole && is_ahead);
            self.unfit.extend(is_unfit.then_some(node));
        }
        let majority = members.len() / 2 + 1;
        self.overtaken_at = (ahead >= majority).then(|| self.overtaken_at.unwrap_or(now));
        let has_lasted = |time| self.overtaken_at.is_some_and(|at| now >= at.after(time));
        // If all disks have stopped together, the followers say so in a moment.
        self.is_overtaken = has_lasted(timeouts.doubt);
        self.is_isolated = alive < majority;
        self.is_unheard = heard < majority;
        seeded_bug!(UnheardPrimaryReportsFirst => self.is_unheard = false);
        // A hand-over needs the primary's topology log, which may be on the same disk.
        self.resigns = useful < majority || has_lasted(timeouts.doubt + DRAIN_MAX);
        assert_invariants(first_violation!([
            (self.resigns || !self.is_isolated, "a primary that gives up its clients has resigned"),
            (members.len() > 1 || !self.resigns, "the only member never resigns"),
        ]));
    }
}

#[cfg(test)]
mod tests {
    use super::super::at;
    use super::*;
    use annulus_protocol::codec::heartbeat::MirrorHeartbeat;
    use annulus_protocol::codec::mirror::Beat;

    const WHOLE: FollowerState = FollowerState {
        standing: Standing::InSync,
        held: 9,
        beat: Beat { sent: at(0), time: annulus_core::types::WallTime(0) },
        saves: true,
        is_full: false,
        memory_bytes_max: None,
    };

    /// When a primary of five that hears so many followers resigns, is isolated, and is overtaken.
    fn verdicts(
        heard: u16,
        state: FollowerState,
        is_unfit: bool,
        hangs_after: Option<u64>,
    ) -> [Option<u64>; 3] {
        let mut health = PrimaryHealth::new(NodeNumber(5));
        let members = (1..=5).map(NodeNumber).collect();
        let mut signs = Signs::default();
        let mut first = [None; 3];
        for ms in (0..9_000).step_by(50) {
            signs.record(&MirrorHeartbeat { is_unfit, ..MirrorHeartbeat::default() }, at(ms));
            let news = |node: NodeNumber| FollowerNews {
                stream: (node.0 <= heard).then_some((state, at(ms))),
                signs,
            };
            health.judge(&members, news, hangs_after, Timeouts::new(500), at(ms));
            for (first, holds) in
                first.iter_mut().zip([health.resigns, health.is_isolated, health.is_overtaken])
            {
                *first = first.or(holds.then_some(ms));
            }
        }
        let news = |_| FollowerNews { stream: Some((WHOLE, at(9_000))), signs: Signs::default() };
        health.judge(&members, news, None, Timeouts::new(500), at(9_000));
        assert!(!health.resigns && !health.is_isolated && !health.is_overtaken, "it recovers at once");
        first
    }

    #[test]
    fn a_primary_needs_a_majority_whose_streams_and_disks_advance() {
        let copies = FollowerState { standing: Standing::Recovering, ..WHOLE };
        let cut_off = [Some(1_000), Some(3_000), None];
        assert_eq!(verdicts(2, WHOLE, false, None), [None; 3]);
        assert_eq!(verdicts(2, copies, false, None), [None; 3]);
        assert_eq!(verdicts(1, WHOLE, false, None), cut_off);
        assert_eq!(verdicts(2, FollowerState { is_full: true, ..copies }, false, None), cut_off);
        assert_eq!(verdicts(2, WHOLE, true, None), [Some(0), None, None]);
    }

    #[test]
    fn a_primary_whose_disk_hangs_goes_only_if_a_majority_saves_without_it() {
        assert_eq!(verdicts(3, WHOLE, false, Some(8)), [Some(2_500), None, Some(500)]);
        assert_eq!(verdicts(2, WHOLE, false, Some(8)), [None; 3]);
        assert_eq!(verdicts(4, WHOLE, false, Some(9)), [None; 3]);
    }
}
