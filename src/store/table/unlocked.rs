//! Reads the table without locks.
//!
//! Invariant: the thread is pinned while it has any address from a shard, and its result is its own copy of a cell, or
//! a reference that it has added to one. The journal is asked after the read, and so knows of the change that was seen.
#![allow(unsafe_code)]

use std::sync::atomic::{AtomicU64, Ordering, fence};

use super::Table;
use crate::cell::CellRef;
use crate::cell::copying::{CellCopy, CopySpace, Need, has_key, keep, narrow_words};
use crate::lock_free::grace::pin;
use crate::lock_free::processor::{CACHE_LINE_BYTES, prefetch};
use crate::lock_free::reader::{self, Met};
use crate::lock_free::undo::Sequence;
use crate::observe::flags::Observers;
use crate::table::shard::Found;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::KeyHash;

/// The cells of so many recent keys of a batch are prefetched.
const RECENT_KEYS_MAX: usize = 4;

/// A cell, or else the number of removals in the shard of an absent key.
pub(crate) type Seen<'c> = Result<CellRef<'c>, u32>;

/// Returns the word of a cell, whose second cache line is then fetched together with its first.
#[inline(always)]
fn fetching_rest(word: u64) -> u64 {
    // SAFETY: the cell is not read.
    prefetch(unsafe { CellRef::of_word(word) }.address() + CACHE_LINE_BYTES);
    word
}

impl Table {
    /// The second step of a batch, when the slots are in the cache: prefetches so many cache lines of each cell, and
    /// what the journal knows of its key.
    #[inline(always)]
    pub(crate) fn prefetch_cells<const LINES: usize>(&self, hashes: impl Iterator<Item = KeyHash> + Clone) {
        if let Some(keys) = self.journal.unsaved_keys() {
            for hash in hashes.clone() {
                prefetch(keys.address_of(hash));
            }
        }
        let pinned = pin();
        // The caller's iterator could end an earlier pin, on which this one relies.
        let is_pinned = pinned.check();
        let fetch = |word| {
            // SAFETY: the cell is not read.
            let address = unsafe { CellRef::of_word(word) }.address();
            (0..LINES).for_each(|line| prefetch(address + line * CACHE_LINE_BYTES));
        };
        // The slots of recent keys are not in the cache yet, so these come last.
        let mut recent = [None; RECENT_KEYS_MAX];
        let mut count = 0;
        for hash in hashes {
            if !is_pinned() {
                return;
            }
            let published = &self.parts_of(hash).2.published;
            // SAFETY: the thread is pinned.
            if let Some((_, word)) = unsafe { published.guess(hash.0) } {
                fetch(word);
                continue;
            }
            // SAFETY: as above.
            if let Some(view) = unsafe { published.view() } {
                prefetch(std::ptr::from_ref(view.first_recent(hash.0)).addr());
                recent[count % RECENT_KEYS_MAX] = Some(hash);
                count += 1;
            }
        }
        for hash in recent.into_iter().map_while(|key| key).take_while(|_| is_pinned()) {
            // SAFETY: the thread is pinned.
            let view = unsafe { self.parts_of(hash).2.published.view() };
            if let Some((_, word)) = view.and_then(|view| view.find_recent(hash.0, |_| true)) {
                fetch(word);
            }
        }
    }

    /// Reads a key for a client, which a cache counts as a use. Returns `None` unless its cell is narrow, and is the
    /// first with its fingerprint in a shard that nobody writes. The caller then reads patiently.
    #[inline(always)]
    pub(crate) fn read_unlocked<'c>(
        &self,
        hash: KeyHash,
        key: &[u8],
        space: &'c mut CopySpace,
    ) -> Option<(Seen<'c>, Sequence)> {
        let (index, seq_lock, head, _) = self.parts_of(hash);
        let pinned = pin();
        // SAFETY: the thread is pinned, and the reader passes only words of this shard.
        let copied = unsafe {
            reader::read_quiet(
                (seq_lock, &head.published),
                hash.0,
                #[inline(always)]
                |slot| {
                    let Some((_, word)) = slot else {
                        return self.admits_read(hash, None).then(|| Err(self.notes.removals(index)));
                    };
                    let words = narrow_words(fetching_rest(word))?;
                    self.admits_read(hash, slot).then(|| Ok(keep(space, word, words)))
                },
            )
        };
        drop(pinned);
        let (seen, sequence) = copied?;
        // SAFETY: it is the copy of a cell that no writer has changed meanwhile.
        let seen = seen.map(|word| unsafe { CellRef::of_word(word) });
        if seen.is_ok_and(|cell| !cell.has_key(key)) {
            return None;
        }
        self.record_read(hash);
        Some((seen, sequence))
    }

    /// Does the same for any key, also beside a writer. Returns `None` if the caller must take the lock.
    #[inline(never)]
    pub(crate) fn read_patiently<'c>(
        &self,
        (hash, key): (KeyHash, &[u8]),
        copy: &'c mut CellCopy<'_>,
        need: Need,
    ) -> Option<(Seen<'c>, Sequence)> {
        let (index, seq_lock, head, _) = self.parts_of(hash);
        let _pinned = pin();
        // SAFETY: the thread is pinned, and the reader passes only words of this shard, with the words that were saved.
        // The result is the copy of a cell that no writer has changed meanwhile, or a reference to a wide one.
        let (seen, sequence) = unsafe {
            let take = |met: Option<Met<'_, _>>| {
                self.admits_read(hash, met.and_then(|it| Some((it.slot?, it.word)))).then_some(())?;
                let Some(Met { word, saved, .. }) = met else { return Some(Err(self.notes.removals(index))) };
                copy.take(word, saved, need).map(Ok)
            };
            let (seen, sequence) =
                reader::read((seq_lock, &head.published), (hash.0, |word| has_key(word, key)), take)?;
            (seen?.map(|word| CellRef::of_word(word)), sequence)
        };
        self.record_read(hash);
        Some((seen, sequence))
    }

    #[inline(always)]
    fn record_read(&self, hash: KeyHash) {
        self.journal.record_seen(hash);
        seeded_bug!(UnsavedCellReturned => self.journal.take_awaited());
    }

    /// Whether the observers let a read go on without the lock. A cache counts the use of its slot.
    ///
    /// # Safety
    /// The thread is pinned, and has found the word in the slot.
    #[inline(always)]
    unsafe fn admits_read(&self, hash: KeyHash, slot: Option<(&AtomicU64, u64)>) -> bool {
        if self.has(Observers::OF_UNLOCKED_READS) {
            if self.has(Observers::NEEDING_LOCKS) && self.needs_lock(hash) {
                return false;
            }
            if let Some(slot) = slot.filter(|_| self.has(Observers::USES)) {
                // SAFETY: the caller's promises are passed on, and only the word is read.
                let found = unsafe { Found::of(slot) };
                if self.uses.count(hash, found) && found.cell.age() > 0 {
                    self.confirm_use(hash);
                }
            }
        }
        true
    }

    /// A writer may have copied the slot before a reader has cleared its age, and the key would then be removed as
    /// idle. If that cannot be ruled out, the next pass learns of the use.
    #[cold]
    #[inline(never)]
    fn confirm_use(&self, hash: KeyHash) {
        let (_, _, head, lock) = self.parts_of(hash);
        let _pinned = pin();
        fence(Ordering::SeqCst);
        let is_written = lock.is_locked_exclusive();
        fence(Ordering::Acquire);
        // SAFETY: the thread is pinned, and only the word is read.
        let age = unsafe { head.published.find(hash.0, |_| true).map(|slot| Found::of(slot).cell.age()) };
        if is_written || age > Some(0) {
            self.uses.unconfirmed.push(hash);
        }
    }

    /// Whether an observer must learn of a read under the lock.
    #[inline(never)]
    fn needs_lock(&self, hash: KeyHash) -> bool {
        let is_covered =
            self.has(Observers::READ_SETS) && self.read_sets.exclusive.load(Ordering::SeqCst) > 0;
        if is_covered && self.read_sets.filter.may_have(hash) || self.has(Observers::NEW_LISTENER) {
            return true;
        }
        seeded_bug!(ReadPassesKeyLock => return false);
        self.has(Observers::KEY_LOCKS) && self.key_locks().is_woken(hash)
    }

    /// Whether a shard surely is as it was at a sequence.
    #[inline]
    pub(crate) fn is_as_at(&self, hash: KeyHash, sequence: Sequence) -> bool {
        self.parts_of(hash).1.is_as_at(sequence)
    }
}
