//! How long requests have waited, by reason and by the member that they have waited for.
//!
//! Invariant: counting a wait takes a few instructions and never allocates, so the buckets are a plain array whose
//! bounds double. Only the first wait for a member allocates.

use std::collections::BTreeMap;

use crate::message::trace::WaitReason;
use annulus_core::types::NodeNumber;

/// The upper bound of the first bucket.
const FIRST_BOUND_NS: u64 = 15_625;
/// The last bound is 8.192 s, and one more bucket has the rest.
const BUCKETS: usize = 21;

/// The lengths of some waits.
#[derive(Clone, Copy, Debug, Default)]
pub struct WaitHistogram {
    counts: [u64; BUCKETS],
    sum_ns: u64,
}

impl WaitHistogram {
    /// Counts waits of the same length, which is not 0.
    #[inline]
    fn add(&mut self, waited_ns: u64, count: u64) {
        let bits = u64::BITS - ((waited_ns - 1) / FIRST_BOUND_NS).leading_zeros();
        self.counts[(bits as usize).min(BUCKETS - 1)] += count;
        // Thousands of blocked clients reach the limit within weeks. A counter that wraps looks like a restart.
        self.sum_ns = self.sum_ns.wrapping_add(waited_ns.wrapping_mul(count));
    }

    fn merge(&mut self, other: &Self) {
        for (ours, theirs) in self.counts.iter_mut().zip(other.counts) {
            *ours += theirs;
        }
        self.sum_ns = self.sum_ns.wrapping_add(other.sum_ns);
    }

    /// The number of waits.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.counts.iter().sum()
    }

    /// The sum of their lengths.
    #[must_use]
    pub const fn sum_ns(&self) -> u64 {
        self.sum_ns
    }

    /// For each bucket, its upper bound in nanoseconds and the number of its waits. The last bound is `u64::MAX`.
    pub fn buckets(&self) -> impl Iterator<Item = (u64, u64)> {
        (0..BUCKETS - 1).map(|index| FIRST_BOUND_NS << index).chain([u64::MAX]).zip(self.counts)
    }
}

/// The waits of one worker, or of several that were merged.
#[derive(Clone, Debug, Default)]
pub struct WaitTimes {
    by_reason: [WaitHistogram; WaitReason::ALL.len()],
    by_member: BTreeMap<NodeNumber, WaitHistogram>,
}

impl WaitTimes {
    /// Counts waits of the same length, unless they took no time.
    #[inline]
    pub fn add(&mut self, reason: WaitReason, waited_ns: u64, count: u64) {
        if waited_ns > 0 {
            self.by_reason[reason as usize].add(waited_ns, count);
        }
    }

    /// Counts them for the follower or replica that they have waited for.
    pub fn add_for_member(&mut self, member: NodeNumber, waited_ns: u64, count: u64) {
        if waited_ns > 0 {
            self.by_member.entry(member).or_default().add(waited_ns, count);
        }
    }

    pub(super) fn merge(&mut self, other: &Self) {
        for (ours, theirs) in self.by_reason.iter_mut().zip(&other.by_reason) {
            ours.merge(theirs);
        }
        for (member, theirs) in &other.by_member {
            self.by_member.entry(*member).or_default().merge(theirs);
        }
    }

    /// The reasons for which requests have waited.
    pub fn by_reason(&self) -> impl Iterator<Item = (WaitReason, &WaitHistogram)> {
        WaitReason::ALL.into_iter().zip(&self.by_reason).filter(|(_, waits)| waits.count() > 0)
    }

    /// The members for which requests have waited.
    pub fn by_member(&self) -> impl Iterator<Item = (NodeNumber, &WaitHistogram)> {
        self.by_member.iter().map(|(member, waits)| (*member, waits))
    }
}

#[test]
fn a_wait_counts_in_the_bucket_that_it_does_not_exceed() {
    let mut ours = WaitTimes::default();
    let mut theirs = WaitTimes::default();
    for waited_ns in [0, 1, 15_625, 15_626, 1_000_000, 9_000_000_000] {
        ours.add(WaitReason::Key, waited_ns, 1);
    }
    theirs.add(WaitReason::Key, 1_000_001, 3);
    theirs.add(WaitReason::Turn, 0, 1);
    ours.merge(&theirs);
    let [(WaitReason::Key, waits)] = ours.by_reason().collect::<Vec<_>>()[..] else { panic!("{ours:?}") };
    let filled: Vec<_> = waits.buckets().filter(|(_, count)| *count > 0).collect();
    assert_eq!(filled, [(15_625, 2), (31_250, 1), (1_000_000, 1), (2_000_000, 3), (u64::MAX, 1)]);
    assert_eq!(waits.sum_ns(), 9_004_031_255);
}
