//! Finds the replicas that keep rounds from finishing.
//!
//! Invariant: a replica is named only if it has failed several times over some seconds, in one part or in all of its
//! parts, without a success in between; or if a comparison has spent some seconds on repairs of mostly that replica.
//! A single late answer names no node.

use std::collections::{BTreeMap, BTreeSet};

use crate::anti_entropy::parts::RingPart;
use crate::config::PATIENCE;
use annulus_core::types::{NodeNumber, Timestamp, Token};

/// A replica hinders the rounds if it has failed so many times in a row, for at least `PATIENCE`.
const FAILURES_MIN: u32 = 3;

/// A replica also hinders the rounds if it has lacked so many keys in a comparison that has taken `PATIENCE`.
const LACKING_MIN: u64 = 256;

/// Failures without a success in between.
#[derive(Debug)]
struct Streak {
    since: Timestamp,
    last_at: Timestamp,
    failures: u32,
}

/// The failures of replicas in one epoch.
#[derive(Default, Debug)]
pub(super) struct Blame {
    /// Those in the part that begins with a token, and under `None` those in any part. A replica that is silent fails
    /// in one part after another; one whose memory is full fails in the same parts of each comparison.
    streaks: BTreeMap<(NodeNumber, Option<Token>), Streak>,
    /// When the present comparison began and ended its last part, and the keys that each replica has lacked in it.
    pass: (Timestamp, Timestamp),
    lacking: BTreeMap<NodeNumber, u64>,
}

impl Blame {
    /// Records that a comparison of all parts begins.
    pub(super) fn record_begun(&mut self, now: Timestamp) {
        self.pass = (now, now);
        self.lacking.clear();
    }

    /// Records how many keys each replica has lacked in a part.
    pub(super) fn record_lacking(&mut self, now: Timestamp, lacking: &BTreeMap<NodeNumber, u64>) {
        self.pass.1 = now;
        lacking.iter().for_each(|(node, keys)| *self.lacking.entry(*node).or_default() += keys);
    }

    /// Records that a part could not be compared because of `culprits`. If those are most of its replicas, the fault
    /// is taken to be that of the node `own`, which drives the round: its links or its clock.
    pub(super) fn record_failed(
        &mut self,
        now: Timestamp,
        part: &RingPart,
        own: NodeNumber,
        culprits: &BTreeSet<NodeNumber>,
    ) {
        let is_alone = 2 * culprits.len() > part.members.len();
        for node in
            part.members.iter().filter(|node| if is_alone { **node == own } else { culprits.contains(node) })
        {
            for place in [None, Some(part.span.first)] {
                let new = Streak { since: now, last_at: now, failures: 0 };
                let streak = self.streaks.entry((*node, place)).or_insert(new);
                streak.last_at = now;
                streak.failures = streak.failures.saturating_add(1);
            }
        }
    }

    /// Records that all replicas of a part have the same cells.
    pub(super) fn record_agreed(&mut self, part: &RingPart) {
        for node in &part.members {
            self.streaks.remove(&(*node, None));
            self.streaks.remove(&(*node, Some(part.span.first)));
        }
    }

    /// The replicas that have failed, or have needed repairs, for long enough.
    pub(super) fn hindering(&self) -> BTreeSet<NodeNumber> {
        let is_long = |streak: &Streak| {
            streak.failures >= FAILURES_MIN && streak.last_at >= streak.since.after(PATIENCE)
        };
        let failing = self.streaks.iter().filter(|(_, streak)| is_long(streak)).map(|((node, _), _)| *node);
        // A replica that refuses clients' writes and takes repairs fails no step, but its repairs never end.
        let all: u64 = self.lacking.values().sum();
        let is_slow = self.pass.1 >= self.pass.0.after(PATIENCE);
        let behind =
            self.lacking.iter().filter(|(_, keys)| is_slow && **keys >= LACKING_MIN.max(all / 4 * 3));
        failing.chain(behind.map(|(node, _)| *node)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use annulus_core::types::TokenSpan;

    fn part(first: u64) -> RingPart {
        let span = TokenSpan { first: Token(first), last: Token(first) };
        RingPart { span, members: [1, 2, 3].map(NodeNumber).into() }
    }

    /// The nodes that are named after one failure a second in the parts `failed`, each followed by a success in another
    /// part if `others_agree`.
    fn named(failed: &[u64], culprits: &[u16], others_agree: bool) -> Vec<u16> {
        let mut blame = Blame::default();
        let culprits = culprits.iter().copied().map(NodeNumber).collect();
        for (second, first) in (0..).zip(failed) {
            blame.record_failed(Timestamp(second * 1_000_000_000), &part(*first), NodeNumber(1), &culprits);
            if others_agree {
                blame.record_agreed(&part(99));
            }
        }
        blame.hindering().into_iter().map(|node| node.0).collect()
    }

    #[test]
    fn a_replica_is_named_if_its_repairs_hold_up_a_comparison() {
        let named = |seconds: u64, lacking: [u64; 2]| {
            let mut blame = Blame::default();
            let lacking = [2, 3].map(NodeNumber).into_iter().zip(lacking).collect();
            blame.record_lacking(Timestamp(seconds * 1_000_000_000), &lacking);
            blame.hindering().into_iter().map(|node| node.0).collect::<Vec<_>>()
        };
        assert_eq!(named(3, [10, 900]), [3]);
        assert!([named(2, [10, 900]), named(3, [900, 900]), named(3, [0, 9])].iter().all(Vec::is_empty));
    }

    #[test]
    fn a_replica_is_named_if_it_fails_everywhere_or_in_one_part_for_long() {
        assert_eq!(named(&[1, 2, 3, 4], &[3], false), [3]);
        assert_eq!(named(&[1, 1, 1, 1], &[3], true), [3]);
        assert_eq!(named(&[1, 2], &[3], false), [0; 0]);
        assert_eq!(named(&[1, 2, 3, 4], &[3], true), [0; 0]);
        assert_eq!(named(&[1, 2, 3, 4], &[2, 3], false), [1]);
    }
}
