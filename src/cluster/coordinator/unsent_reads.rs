//! The reads that have asked no replica yet, so that later reads of the same keys can share them.
//!
//! Invariant: a read is shared only until its requests may have left. Every answer then describes a replica at a time
//! after all readers had arrived. A reader that joined later could miss a write that was acknowledged before it began.

use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::KeyHash;

/// Number of reads that are remembered. One that is forgotten is only not shared.
const PLACES: usize = 128;

#[derive(Clone, Copy, Default)]
struct Entry {
    hash: u64,
    slot: u32,
    generation: u32,
}

pub(super) struct UnsentReads {
    /// The latest reads, by the low bits of their hashes.
    entries: Box<[Entry; PLACES]>,
    /// The number of the last round that may have been sent. Generations are numbered like rounds.
    sent: u32,
}

impl Default for UnsentReads {
    fn default() -> Self {
        Self { entries: Box::new([Entry::default(); PLACES]), sent: 0 }
    }
}

impl UnsentReads {
    /// Records a read that has just begun.
    #[inline]
    pub(super) fn add(&mut self, KeyHash(hash): KeyHash, slot: u32, generation: u32) {
        self.entries[hash as usize % PLACES] = Entry { hash, slot, generation };
    }

    /// The slot and the generation of the latest read of this hash, unless its requests may have left.
    #[inline]
    pub(super) fn find(&self, KeyHash(hash): KeyHash) -> Option<(usize, u32)> {
        let entry = self.entries[hash as usize % PLACES];
        let is_unsent = entry.generation.wrapping_sub(self.sent).cast_signed() > 0;
        seeded_bug!(SentReadShared => let is_unsent = true);
        (entry.hash == hash && is_unsent).then_some((entry.slot as usize, entry.generation))
    }

    /// Records that the requests of all rounds up to this number may leave.
    #[inline]
    pub(super) const fn close(&mut self, round: u32) {
        self.sent = round;
    }
}
