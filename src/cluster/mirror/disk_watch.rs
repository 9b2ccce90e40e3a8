//! Decides whether a member's disk hangs.
//!
//! Invariant: a disk that saves anything in time is healthy, however far it is behind. A long write gets more time, and
//! so does the next one, which may have to sync it.

use std::time::Duration;

use super::{Contact, Signs};
use crate::config::{DISK_SILENCE_MAX, DRAIN_MAX, GATHER_SILENCE};
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::Timestamp;

/// The rate from which the time that a write needs is estimated.
const DISK_BYTES_PER_SECOND_MIN: u64 = 8 << 20;

/// A disk whose write holds a worker hangs after this time. That worker takes no part in the hand-over, which therefore
/// lasts as long as it may.
const HOLDING_DISK_SILENCE_MAX: Duration =
    DISK_SILENCE_MAX.saturating_sub(DRAIN_MAX).saturating_sub(GATHER_SILENCE);

/// The progress of one disk.
pub struct DiskWatch {
    contact: Contact,
    saved: u64,
    /// The bytes of the present write, and of the one before.
    bytes: [u64; 2],
}

impl DiskWatch {
    /// A disk for which nothing waits.
    #[must_use]
    pub const fn new(now: Timestamp) -> Self {
        Self { contact: Contact::new(now), saved: 0, bytes: [0; 2] }
    }

    /// Returns whether the disk hangs. It has `saved` that group. If later ones wait, it is `writing` so many bytes,
    /// and that write may hold a worker.
    pub fn judge(&mut self, saved: u64, writing: Option<u64>, holds_worker: bool, now: Timestamp) -> bool {
        seeded_bug!(HangingDiskIgnored => return false);
        self.contact.poll(Signs::default(), now);
        let has_advanced = std::mem::replace(&mut self.saved, saved) != saved;
        if has_advanced || writing.is_none() {
            self.contact.record_advance(now);
        }
        self.bytes = [writing.unwrap_or(0), self.bytes[usize::from(!has_advanced)]];
        let allowance = Duration::from_secs((self.bytes[0] + self.bytes[1]) / DISK_BYTES_PER_SECOND_MIN);
        seeded_bug!(HeldWorkerIgnored => let holds_worker = false);
        now >= self.contact.silent_at(if holds_worker {
            HOLDING_DISK_SILENCE_MAX
        } else {
            DISK_SILENCE_MAX + allowance
        })
    }
}

#[test]
fn a_disk_hangs_if_it_saves_nothing_in_the_time_that_its_writes_may_take() {
    let hangs_at = |disk: fn(u64) -> (u64, Option<u64>)| {
        let mut watch = DiskWatch::new(super::at(0));
        (0..60_000).step_by(50).find(|ms| watch.judge(disk(*ms).0, disk(*ms).1, false, super::at(*ms)))
    };
    assert_eq!(hangs_at(|_| (0, None)), None);
    assert_eq!(hangs_at(|ms| (ms / 4_000, Some(1))), None);
    assert_eq!(hangs_at(|_| (0, Some(1))), Some(5_000));
    assert_eq!(hangs_at(|_| (0, Some(80 << 20))), Some(15_000));
    assert_eq!(hangs_at(|ms| if ms < 1_000 { (0, Some(80 << 20)) } else { (1, Some(1)) }), Some(16_000));
}
