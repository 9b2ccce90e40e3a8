//! The hybrid logical clock of one worker.
//!
//! Invariant: no version is issued twice, and each is above all that the clock has issued or received before, whatever
//! the wall clock does. It reads no clock: the wall time is passed in once per turn.

use crate::types::{Stamp, Version, WallTime, WriterId};

/// Issues versions for one writer.
#[derive(Debug)]
pub struct HybridClock {
    writer: WriterId,
    last: Stamp,
    wall: WallTime,
    /// The first stamp of the present wall time.
    present: Stamp,
}

impl HybridClock {
    /// Returns a clock for `writer`. No other clock may have the same writer.
    #[must_use]
    pub const fn new(writer: WriterId) -> Self {
        Self { writer, last: Stamp(0), wall: WallTime(0), present: Stamp(0) }
    }

    /// Issues versions for another writer from now on, still above all earlier ones.
    pub const fn become_writer(&mut self, writer: WriterId) {
        self.writer = writer;
    }

    /// A clock for a thread that works for this writer. Until it is [joined](Self::join), both may issue the same
    /// version, so they must issue those of a key under its lock, and above its last one.
    #[must_use]
    pub const fn fork(&self) -> Self {
        Self { ..*self }
    }

    /// Advances beyond all that a [fork](Self::fork) has issued.
    pub fn join(&mut self, fork: &Self) {
        self.witness(fork.last);
        self.catch_up(fork.wall);
    }

    /// The later of the wall time and the latest stamp.
    #[inline]
    #[must_use]
    pub fn latest(&self) -> WallTime {
        self.wall.max(self.last.wall())
    }

    /// Sets the wall time. If it goes back, stamps still rise.
    #[inline]
    pub fn observe(&mut self, now: WallTime) {
        self.wall = now;
        self.present = Stamp::at(now);
    }

    /// Sets the wall time if it is later than the present one, and returns the later one.
    #[inline]
    pub fn catch_up(&mut self, now: WallTime) -> WallTime {
        if now > self.wall {
            self.observe(now);
        }
        self.wall
    }

    /// The present wall time.
    #[inline]
    #[must_use]
    pub const fn wall(&self) -> WallTime {
        self.wall
    }

    /// Advances beyond a stamp that another clock has issued.
    #[inline]
    pub fn witness(&mut self, seen: Stamp) {
        self.last = self.last.max(seen);
    }

    /// Returns a new version, above all that were issued before and above all versions with the stamp `seen`.
    #[inline]
    pub fn issue_above(&mut self, seen: Stamp) -> Version {
        let after = self.last.max(seen).0.saturating_add(1);
        self.last = Stamp(after).max(self.present);
        Version { stamp: self.last, writer: self.writer }
    }

    /// The same for a ballot.
    #[inline]
    pub fn issue_ballot_above(&mut self, seen: Stamp) -> Version {
        let Version { stamp, writer } = self.issue_above(seen);
        Version { stamp, writer: writer.of_ballots() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_only_rise() {
        let mut clock = HybridClock::new(WriterId(3));
        clock.observe(WallTime(1_000));
        let first = clock.issue_above(Stamp::default());
        assert_eq!(first.stamp.wall(), WallTime(1_000));
        clock.observe(WallTime(10));
        let second = clock.issue_above(Stamp::default());
        assert!(second > first, "a wall clock that steps back does not");
        let foreign = Version { stamp: Stamp::at(WallTime(5_000)), writer: WriterId(9) };
        assert!(clock.issue_above(foreign.stamp) > foreign);
        assert!(clock.issue_above(Stamp::default()) > foreign, "what was seen is remembered");
    }

    #[test]
    fn more_than_65536_in_a_millisecond_borrow_from_the_next() {
        let mut clock = HybridClock::new(WriterId(0));
        clock.observe(WallTime(7));
        let mut before = clock.issue_above(Stamp::default());
        for _ in 0..70_000 {
            let after = clock.issue_above(Stamp::default());
            assert!(after > before);
            before = after;
        }
        assert_eq!(before.stamp.wall(), WallTime(8));
    }
}
