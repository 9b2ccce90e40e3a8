//! The last large writes, so that a request whose commit has waited behind one can name it.
//!
//! Invariant: groups are committed in their order, so a reply waits for each write of its own group or an earlier one.
//! A write is blamed only until its own commit, and for no longer than its size explains, because a slow follower or
//! disk delays it too. No thread waits for the list, so a busy one names nobody.

use std::collections::VecDeque;
use std::ops::Range;

use parking_lot::Mutex;

use crate::config::LARGE_WRITES_KEPT;
use annulus_core::types::Timestamp;
use annulus_protocol::message::trace::Culprit;

/// The longest time that a byte of such a write explains, which is that of a link of a gigabit.
const LARGE_WRITE_NS_PER_BYTE: u64 = 8;

struct LargeWrite {
    group: u64,
    session: u64,
    /// The time in which it can have delayed others.
    time: Range<Timestamp>,
    culprit: Culprit,
}

/// The list of a node.
#[derive(Default)]
pub struct LargeWrites(Mutex<VecDeque<LargeWrite>>);

impl LargeWrites {
    /// Records that a session has written so many bytes, which now wait for the commit of a group.
    pub fn add(&self, session: u64, bytes: usize, group: u64, now: Timestamp, culprit: Culprit) {
        let Some(mut writes) = self.0.try_lock() else { return };
        if writes.len() == LARGE_WRITES_KEPT {
            writes.pop_front();
        }
        let time = now..Timestamp(now.0 + bytes as u64 * LARGE_WRITE_NS_PER_BYTE);
        writes.push_back(LargeWrite { group, session, time, culprit });
    }

    /// Records that a session's wait for a group has ended. Returns the write of another one that has taken most of it.
    pub fn end_wait(&self, session: u64, group: u64, wait: &Range<Timestamp>) -> Option<Culprit> {
        let mut writes = self.0.try_lock()?;
        let ahead = writes.iter_mut().filter(|write| write.group <= group).map(|write| {
            write.time.end = write.time.end.min(wait.end);
            (write.time.end.nanos_since(write.time.start.max(wait.start)), &*write)
        });
        let (ns, write) = ahead.max_by_key(|(ns, _)| *ns)?;
        (write.session != session && 2 * ns > wait.end.nanos_since(wait.start)).then(|| write.culprit.clone())
    }
}

#[test]
fn a_write_is_blamed_by_later_groups_until_its_commit_and_as_far_as_its_size_explains() {
    let at = |ms: u64| Timestamp(ms * 1_000_000);
    let is_blamed = |waits: &[(u64, u64, Range<u64>)]| {
        let writes = LargeWrites::default();
        let bytes = at(100).0 / LARGE_WRITE_NS_PER_BYTE;
        writes.add(1, bytes as usize, 7, at(0), annulus_protocol::message::trace::Work::Command.into());
        let ended = waits
            .iter()
            .map(|(session, group, ms)| writes.end_wait(*session, *group, &(at(ms.start)..at(ms.end))));
        ended.map(|culprit| culprit.is_some()).collect::<Vec<_>>()
    };
    assert_eq!(
        is_blamed(&[(2, 6, 0..20), (1, 7, 0..50), (2, 8, 10..52), (3, 9, 45..90)]),
        [false, false, true, false]
    );
    assert_eq!(is_blamed(&[(2, 8, 10..500)]), [false], "a follower that stands still");
}
