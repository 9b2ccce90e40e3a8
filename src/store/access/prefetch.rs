//! Prefetches a window of keys ahead of their use, so that their cache misses overlap.
//!
//! A key costs two dependent misses: its slot, and then its cell. So slots are fetched one window before cells. More
//! than a few windows would leave the cache again before they are used.

use crate::config::KEYS_AHEAD;
use crate::{Access, Store};
use annulus_core::types::KeyHash;

impl Store {
    /// Prefetches the slots of a few keys, and then their cells. For exclusive access it fetches their locks too.
    #[inline(always)]
    pub fn prefetch_window(&self, hashes: &[KeyHash], access: Access) {
        for hash in hashes {
            self.table.prefetch_slot(*hash, access == Access::Exclusive);
        }
        self.prefetch_cells(hashes.iter().copied());
    }

    /// Prefetches the keys with which [`prefetching`](Self::prefetching) begins, before their shards are locked. The
    /// first key of a request was prefetched with those of the other requests of its turn.
    #[inline(always)]
    pub(crate) fn prefetch_first(&self, hashes: &[KeyHash]) {
        for window in hashes.get(1..).unwrap_or_default().chunks(KEYS_AHEAD).take(2) {
            self.prefetch_window(window, Access::Exclusive);
        }
    }

    /// Yields the hashes, and keeps prefetching the keys that follow them.
    #[inline]
    pub(crate) fn prefetching(&self, hashes: &[KeyHash]) -> impl Iterator<Item = KeyHash> {
        hashes.iter().enumerate().map(move |(index, hash)| {
            if index.is_multiple_of(KEYS_AHEAD) && hashes.len() > 2 * KEYS_AHEAD {
                self.prefetch_behind(&hashes[index..]);
            }
            *hash
        })
    }

    /// Prefetches the cells of the second window of these keys, and the slots of the third.
    #[inline(never)]
    fn prefetch_behind(&self, hashes: &[KeyHash]) {
        let mut windows = hashes.chunks(KEYS_AHEAD).skip(1);
        self.prefetch_cells(windows.next().unwrap_or_default().iter().copied());
        for hash in windows.next().unwrap_or_default() {
            self.prefetch_slot_to_read(*hash);
        }
    }
}
