//! Locks: a transaction holds a key by a few bytes at the end of its cell.
//!
//! Invariant: a locked cell is a value whose expiry time is [`WallTime::LOCKED`] or [`WallTime::LOCKED_ABSENCE`]. So it
//! never expires, and messages, files and repairs carry it like any other value. The key's own value, or its absence,
//! and its expiry time stay under the lock.

use std::cmp::Reverse;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::patch::Draft;
use crate::types::{Epoch, Stamp, VERSION_BYTES, Version, WallTime, WriterId};

/// Bytes by which a locked cell is longer than the value under it.
pub const LOCK_BYTES: usize = ATTEMPT_BYTES + 8;

/// Bytes of an encoded [`AttemptId`].
pub const ATTEMPT_BYTES: usize = VERSION_BYTES + 8 + 8 + 1;

/// One attempt to carry out a transaction. No other attempt ever has the same id.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct AttemptId {
    /// The worker that makes it, and a number that this worker uses once.
    pub number: Version,
    /// It cannot commit under a later ballot. From then on, anybody may resolve its locks.
    pub deadline: WallTime,
    /// The epoch of the last flush before it; it cannot commit after another one.
    pub flushed: Epoch,
    /// Whether all its steps wait until a loss of power cannot undo them, whoever makes them.
    pub durable: bool,
}

impl AttemptId {
    /// The time from its first lock to its deadline.
    pub fn time(&self) -> Duration {
        Duration::from_millis(self.deadline.0.saturating_sub(self.number.stamp.wall().0))
    }

    /// Whether it may wait for a lock of the `other` while it has locks itself. The attempt with more time ranks
    /// higher, and among equals the older one. That is one order of all attempts, so none wait in a circle.
    #[must_use]
    pub fn outranks(&self, other: &Self) -> bool {
        let rank = |it: &Self| (it.time(), Reverse(it.number));
        rank(self) > rank(other)
    }

    /// Appends its [`ATTEMPT_BYTES`] bytes.
    pub fn put(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.number.stamp.0.to_le_bytes());
        out.extend_from_slice(&self.number.writer.0.to_le_bytes());
        out.extend_from_slice(&self.deadline.0.to_le_bytes());
        out.extend_from_slice(&self.flushed.0.to_le_bytes());
        out.push(self.durable.into());
    }

    /// Decodes the id at the beginning of `bytes`, and returns the bytes after it too.
    #[must_use]
    pub fn take(bytes: &[u8]) -> Option<(Self, &[u8])> {
        let (stamp, rest) = bytes.split_first_chunk()?;
        let (writer, rest) = rest.split_first_chunk()?;
        let (deadline, rest) = rest.split_first_chunk()?;
        let (flushed, rest) = rest.split_first_chunk()?;
        let (durable, rest) = rest.split_first()?;
        let stamp = Stamp(u64::from_le_bytes(*stamp));
        let writer = WriterId(u32::from_le_bytes(*writer));
        let deadline = WallTime(u64::from_le_bytes(*deadline));
        let flushed = Epoch(u64::from_le_bytes(*flushed));
        Some((Self { number: Version { stamp, writer }, deadline, flushed, durable: *durable != 0 }, rest))
    }
}

/// A value and its expiry time.
pub type Expiring<'a> = (&'a [u8], Option<WallTime>);

/// The content of a locked cell.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Lock<'a> {
    /// The attempt that holds the key.
    pub attempt: AttemptId,
    /// What the key had when it was locked; `None` if it was absent.
    pub under: Option<Expiring<'a>>,
}

impl<'a> Lock<'a> {
    /// The lock in a cell with this value and expiry time, if there is one.
    #[inline]
    #[must_use]
    pub fn of(value: &'a [u8], expires_at: Option<WallTime>) -> Option<Self> {
        let marker = expires_at.filter(|at| at.marks_lock())?;
        let (value, lock) = value.split_at_checked(value.len().checked_sub(LOCK_BYTES)?)?;
        let (attempt, expiry) = AttemptId::take(lock)?;
        let expires_at = Some(WallTime(u64::from_le_bytes(*expiry.first_chunk()?))).filter(|at| at.0 > 0);
        Some(Self { attempt, under: (marker == WallTime::LOCKED).then_some((value, expires_at)) })
    }

    /// Appends the lock of `attempt` to a value, and returns the expiry time of the locked cell. `expiry` is that of
    /// the key, or `None` if the key is absent.
    pub fn put(attempt: AttemptId, expiry: Option<Option<WallTime>>, value: &mut Draft<'_>) -> WallTime {
        let mut lock = Vec::with_capacity(LOCK_BYTES);
        attempt.put(&mut lock);
        // A value that was live when it was locked does not expire at 0.
        lock.extend_from_slice(&expiry.flatten().unwrap_or_default().0.to_le_bytes());
        value.write(value.view().len(), &lock);
        if expiry.is_some() { WallTime::LOCKED } else { WallTime::LOCKED_ABSENCE }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::condition::ExpiryChange;

    #[test]
    fn a_lock_keeps_the_value_or_its_absence() {
        let number = Version { stamp: Stamp(7), writer: WriterId(513) };
        let attempt = AttemptId { number, deadline: WallTime(9), flushed: Epoch(3), durable: true };
        for under in [None, Some((&b""[..], None)), Some((&b"value"[..], Some(WallTime(77))))] {
            let lock = Lock { attempt, under };
            let mut edits = crate::patch::Edits::default();
            edits.replace().extend_from_slice(under.unwrap_or_default().0);
            let marker =
                Lock::put(attempt, under.map(|(_, expiry)| expiry), &mut Draft::new(&[], &mut edits));
            let value = edits.whole().unwrap().to_vec();
            assert_eq!(Lock::of(&value, Some(marker)), Some(lock));
            assert_eq!(Lock::of(&value, Some(WallTime(u64::MAX))), None);
            assert_eq!(Lock::of(&value[..LOCK_BYTES - 1], Some(marker)), None);
        }
    }

    #[test]
    fn no_client_can_give_a_key_the_expiry_time_of_a_lock() {
        for marker in [WallTime::LOCKED, WallTime::LOCKED_ABSENCE] {
            assert_eq!(ExpiryChange::until(marker, WallTime(1)), ExpiryChange::At(WallTime(u64::MAX)));
        }
    }
}
