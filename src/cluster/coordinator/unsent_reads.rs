//! The reads that have asked no replica yet, so that later reads of the same keys can share them.
//!
//! Invariant: a read is shared only until its requests may have left. Every answer then describes a replica at a time
//! after all readers had arrived. A reader that joined later could miss a write that was acknowledged before it began.

use crate::cluster::coordinator::Coordinator;
use crate::cluster::coordinator::ask::ClientTag;
use crate::seeded_bug::seeded_bug;
use crate::types::{KeyHash, RequestContext};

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
}

impl Coordinator {
    /// The client of a read of this key, in this context, that has begun since [`close_reads`](Self::close_reads). Its
    /// reply is right for a read that arrives now.
    #[inline]
    #[must_use]
    pub fn unsent_read(&self, key: &[u8], hash: KeyHash, context: RequestContext) -> Option<ClientTag> {
        let entry = self.unsent_reads.entries[hash.0 as usize % PLACES];
        let is_unsent = entry.generation.wrapping_sub(self.unsent_reads.sent).cast_signed() > 0;
        seeded_bug!(SentReadShared => let is_unsent = true);
        if entry.hash != hash.0 || !is_unsent {
            return None;
        }
        let read = self.operations.get(entry.slot as usize)?;
        let is_same = read.generation == entry.generation && read.request() == context && read.of().2 == key;
        read.client().filter(|_| is_same)
    }

    /// Ends the sharing of the reads that have begun. It must be called before a replica gets their requests.
    #[inline]
    pub const fn close_reads(&mut self) {
        self.unsent_reads.sent = self.common.rounds;
    }
}
