//! The members whose answers have completed the last commits of a primary.
//!
//! Invariant: only the holder of the member's lock writes, and does so before it lets the replies of a commit leave. A
//! reader that comes too late learns nothing, and never a wrong member.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use annulus_core::types::NodeNumber;

/// Number of the last commits of which a primary remembers whose answer has completed them.
const COMMITS_REMEMBERED: usize = 64;

const MEMBER_BITS: u32 = u16::BITS;

/// A ring buffer of commits. Each entry has the last group of a commit, above the bits of its member.
pub struct AwaitedMembers {
    commits: [AtomicU64; COMMITS_REMEMBERED],
    newest: AtomicUsize,
}

impl Default for AwaitedMembers {
    fn default() -> Self {
        Self { commits: [const { AtomicU64::new(0) }; COMMITS_REMEMBERED], newest: AtomicUsize::new(0) }
    }
}

impl AwaitedMembers {
    /// Records who has completed the groups of the journal up to this one, unless they were complete before.
    #[inline]
    pub fn record(&self, group: u64, member: impl FnOnce() -> NodeNumber) {
        let newest = self.newest.load(Ordering::Relaxed) % COMMITS_REMEMBERED;
        if group > self.commits[newest].load(Ordering::Relaxed) >> MEMBER_BITS {
            let next = (newest + 1) % COMMITS_REMEMBERED;
            self.commits[next].store(group << MEMBER_BITS | u64::from(member().0), Ordering::Relaxed);
            self.newest.store(next, Ordering::Release);
        }
    }

    /// The member that has completed this group, if that is remembered.
    pub fn of(&self, group: u64) -> Option<NodeNumber> {
        let newest = self.newest.load(Ordering::Acquire);
        let mut member = None;
        for age in 0..COMMITS_REMEMBERED {
            let index = (newest + COMMITS_REMEMBERED - age) % COMMITS_REMEMBERED;
            let commit = self.commits[index].load(Ordering::Relaxed);
            if commit >> MEMBER_BITS < group {
                return member;
            }
            member = Some(NodeNumber(commit as u16));
        }
        None
    }
}

#[test]
fn a_group_belongs_to_the_first_commit_that_has_it_until_that_is_forgotten() {
    let awaited = AwaitedMembers::default();
    for (group, member) in [(3, 1), (3, 2), (7, 3)] {
        awaited.record(group, || NodeNumber(member));
    }
    let members = [1, 3, 4, 7, 8].map(|group| awaited.of(group).map(|member| member.0));
    assert_eq!(members, [Some(1), Some(1), Some(3), Some(3), None]);
    for group in (8..).take(COMMITS_REMEMBERED) {
        awaited.record(group, || NodeNumber(2));
    }
    assert_eq!([awaited.of(7), awaited.of(9)], [None, Some(NodeNumber(2))]);
}
