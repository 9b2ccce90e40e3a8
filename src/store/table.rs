//! The hash table: cells in shards under the locks of a DashMap, with hashes that are computed once per request.
//!
//! Invariant: a write locks one shard, once; one on several keys locks their shards in ascending order. A shard is an
//! arc of the ring (`arcs`). This file does not know expiry, conditions or memory limits.

#![allow(unsafe_code)]

pub(crate) mod arcs;
pub(crate) mod commit;
pub(crate) mod defragmenting;
pub(crate) mod entry;
mod fields;
pub(crate) mod found_keys;
pub(crate) mod locked_slot;
mod locks;
pub(crate) mod on_change;
mod sampling;
pub(crate) mod settling;
mod several;
pub(crate) mod shard;
pub(crate) mod shard_notes;
pub(crate) mod spaces;
pub(crate) mod sweeping;
pub(crate) mod unlocked;
pub(crate) mod uses;
pub(crate) mod writer;

use std::hash::RandomState;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};

use crossbeam::utils::CachePadded;
use dashmap::{DashMap, RwLock};

pub use self::locks::Access;
pub(crate) use self::locks::{Writing, slept};
pub(crate) use self::sampling::{Evictable, Search, sample_number};
pub(crate) use self::several::{Locked, ShardGuards};
use crate::cell::{Cell, CellRef};
use crate::key_locks::table::KeyLocks;
use crate::lock_free::processor::prefetch;
use crate::lock_free::slots::{Slot, keys_max};
use crate::lock_free::undo::SeqLock;
use crate::observe::absences::Absences;
use crate::observe::announcements::Announcements;
use crate::observe::capture::Captures;
use crate::observe::flags::Observers;
use crate::observe::journal::Journal;
use crate::observe::read_sets::ReadSets;
use crate::shard_lock::keeper::Keeper;
pub use crate::shard_lock::mode::{LockMode, ShardWouldBlock};
use crate::shard_lock::shard_queue::{ShardQueue, Standard};
use crate::table::arcs::Arcs;
use crate::table::commit::Outlets;
use crate::table::entry::Entry;
use crate::table::locks::Guarded;
use crate::table::shard::{Detached, Head, Shard};
use crate::table::shard_notes::ShardNotes;
use crate::table::uses::Uses;
use annulus_core::cell_size::SLOT_BYTES;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::space::Spaces;
use annulus_core::types::{KeyHash, STAMP_COUNTER_BITS, Stamp, TAG_BITS, Token};

/// So many tries may pass the queue of a shard while its next sleeper wakes up. As many short commands take about
/// as long as that.
const QUEUE_PASSES_MAX: u32 = 1024;

// The size of a slot and its control byte.
const _: () = assert!(SLOT_BYTES == size_of::<Slot<AtomicU64>>() + 1);

pub(crate) struct Table {
    /// The map supplies a lock for each shard, and holds no keys.
    locks: DashMap<(), (), RandomState>,
    heads: Box<[Head]>,
    pub(crate) queues: Box<[ShardQueue<Standard, QUEUE_PASSES_MAX>]>,
    pub(crate) outlets: Outlets,
    /// The shards whose locks have yet to be passed for a new listener.
    pub(crate) unpassed: Mutex<Range<usize>>,
    pub(crate) notes: ShardNotes,
    pub(crate) journal: Journal,
    pub(crate) announcements: Announcements,
    pub(crate) read_sets: ReadSets,
    key_locks: OnceLock<Arc<KeyLocks>>,
    pub(crate) captures: Captures,
    pub(crate) uses: CachePadded<Uses>,
    pub(crate) absences: Arc<Absences>,
    /// An upper bound of all stamps issued for cells. It is up to a millisecond ahead, so that it is rarely written.
    issued: CachePadded<AtomicU64>,
    /// How often each space was flushed.
    pub(crate) flushes: [AtomicU64; Spaces::PLACES],
    pub(crate) seed: u64,
    arcs: Arcs,
    pub(crate) keeper: OnceLock<Box<dyn Keeper>>,
}

impl Table {
    /// Creates a table with `shards` shards, a power of two above 1.
    pub(crate) fn new(shards: usize, seed: u64) -> Self {
        assert!(shards.is_power_of_two() && shards > 1, "the number of shards is a power of two above 1");
        Self {
            locks: DashMap::with_capacity_and_hasher_and_shard_amount(0, RandomState::new(), shards),
            heads: (0..shards).map(|_| Head::default()).collect(),
            queues: (0..shards).map(|_| ShardQueue::default()).collect(),
            outlets: Outlets::new(shards),
            unpassed: Mutex::default(),
            notes: ShardNotes::new(shards),
            journal: Journal::default(),
            announcements: Announcements::default(),
            read_sets: ReadSets::default(),
            key_locks: OnceLock::new(),
            keeper: OnceLock::new(),
            captures: Captures::default(),
            uses: CachePadded::default(),
            absences: Arc::default(),
            issued: CachePadded::default(),
            flushes: Default::default(),
            seed,
            arcs: Arcs::new(shards),
        }
    }

    #[inline]
    pub(crate) fn shards(&self) -> usize {
        self.heads.len()
    }

    /// The shard of a token.
    #[inline(always)]
    pub(crate) fn shard_of(&self, token: Token) -> usize {
        self.arcs.shard_of(token)
    }

    /// The shard of a hash, with its seqlock, its head and its lock.
    #[inline(always)]
    fn parts_of(&self, hash: KeyHash) -> (usize, &SeqLock<AtomicU64>, &Head, &RwLock<Guarded>) {
        let index = self.shard_of(hash.token());
        let locks = self.locks.shards();
        // SAFETY: there are as many arcs as seqlocks, heads and locks. This saves each request several checks of
        // bounds.
        unsafe {
            (
                index,
                self.outlets.seq_locks.get_unchecked(index),
                self.heads.get_unchecked(index),
                locks.get_unchecked(index),
            )
        }
    }

    /// Whether a shard has no slots, and so no cells. Takes no lock; cells that were stored before this call are taken
    /// into account.
    #[inline]
    pub(crate) fn is_vacant(&self, shard: usize) -> bool {
        self.heads[shard].is_vacant()
    }

    /// The first token of a shard's arc.
    pub(crate) fn first_token(&self, shard: usize) -> Token {
        self.arcs.first_token(shard)
    }

    /// The last token of a shard's arc.
    pub(crate) fn last_token(&self, shard: usize) -> Token {
        self.arcs.last_token(shard)
    }

    #[inline]
    fn lock(&self, shard: usize) -> &RwLock<Guarded> {
        &self.locks.shards()[shard]
    }

    /// The first step of a batch: prefetches the probable slot, and what an operation needs of its shard. That is also
    /// the lock if it `locks`.
    #[inline(always)]
    pub(crate) fn prefetch_slot(&self, hash: KeyHash, locks: bool) {
        let (_, seq_lock, head, lock) = self.parts_of(hash);
        head.prefetch(hash);
        if locks {
            prefetch(std::ptr::from_ref(lock).addr());
        }
        prefetch(std::ptr::from_ref(seq_lock).addr());
        head.prefetch_view();
    }

    /// Passes the key's cell to `read` under the shard's shared lock.
    #[inline]
    pub(crate) fn read<R>(&self, hash: KeyHash, key: &[u8], read: impl FnOnce(Option<&Cell>) -> R) -> R {
        slept(self.try_read((hash, key), LockMode::Sleeps, read))
    }

    /// Does what [`read`](Self::read) does, with any lock mode.
    #[inline]
    pub(crate) fn try_read<R>(
        &self,
        (hash, key): (KeyHash, &[u8]),
        lock_mode: LockMode,
        read: impl FnOnce(Option<&Cell>) -> R,
    ) -> Result<R, ShardWouldBlock> {
        self.simulate_contention(lock_mode)?;
        let shard = self.shared(self.shard_of(hash.token()), lock_mode)?;
        self.journal.record_seen(hash);
        seeded_bug!(UnsavedCellReturned => self.journal.take_awaited());
        Ok(read(shard.get(hash, key).as_deref()))
    }

    /// Reads a cell under the shared lock for a client, which a cache counts as a use. `read` must not lock a shard.
    #[inline(always)]
    pub(crate) fn read_counted<R>(
        &self,
        (hash, key): (KeyHash, &[u8]),
        lock_mode: LockMode,
        read: impl FnOnce(Option<&Cell>) -> R,
    ) -> Result<R, ShardWouldBlock> {
        self.simulate_contention(lock_mode)?;
        let shard = self.shared(self.shard_of(hash.token()), lock_mode)?;
        let found = shard.find(hash, key);
        if self.has(Observers::OF_LOOKUPS) {
            if let Some(it) = found.filter(|_| self.has(Observers::USES)) {
                self.uses.count(hash, it);
            }
            self.notify_of_read(hash, key);
        }
        seeded_bug!(UnsavedCellReturned => self.journal.take_awaited());
        Ok(read(found.map(|found| found.cell).as_deref()))
    }

    /// Notifies the journal and the read sets that a command looks at a key, under the lock of its shard.
    #[inline(never)]
    fn notify_of_read(&self, hash: KeyHash, key: &[u8]) {
        self.journal.record_seen(hash);
        self.notify_read_sets_of_read(hash, key, None);
    }

    /// Tells of a lookup by a command that may change the key, whose cell the captures may need first.
    #[inline(never)]
    pub(crate) fn notify_of_entry(&self, shard: &Shard, hash: KeyHash, key: &[u8]) {
        self.journal.record_seen(hash);
        self.notify_read_sets_of_read(hash, key, None);
        if self.has(Observers::CAPTURES) {
            self.keep_for_captures(self.shard_of(hash.token()), key, shard.get(hash, key).as_deref());
        }
    }

    /// The slot of the key. The shard is locked exclusively until the entry is dropped.
    #[inline]
    pub(crate) fn entry(&self, hash: KeyHash, key: &[u8]) -> Entry<'_> {
        slept(self.try_entry((hash, key), LockMode::Sleeps))
    }

    /// Does what [`entry`](Self::entry) does, with any lock mode.
    #[inline(always)]
    pub(crate) fn try_entry(
        &self,
        (hash, key): (KeyHash, &[u8]),
        lock_mode: LockMode,
    ) -> Result<Entry<'_>, ShardWouldBlock> {
        Ok(Entry::find(self, self.writing(self.shard_of(hash.token()), lock_mode)?, hash, key))
    }

    #[inline]
    pub(crate) fn key_locks(&self) -> &Arc<KeyLocks> {
        self.key_locks.get_or_init(Arc::default)
    }

    /// A hash of each shard.
    pub(crate) fn every_shard(&self) -> impl Iterator<Item = KeyHash> + Clone {
        (0..self.shards()).map(|shard| self.first_token(shard).hash())
    }

    /// Passes each cell of a shard, with its token, to `visit` under the shared lock.
    pub(crate) fn for_each<'t>(
        &'t self,
        index: usize,
        visit: impl FnOnce(&mut dyn Iterator<Item = (Token, CellRef<'_>)>) + 't,
    ) {
        self.let_others_run();
        self.visit_locked(&self.reading(index), visit);
    }

    /// Visits the cells of a shard unless it is being written; returns whether it was visited.
    pub(crate) fn try_for_each(
        &self,
        index: usize,
        visit: impl FnOnce(&mut dyn Iterator<Item = (Token, CellRef<'_>)>),
    ) -> bool {
        self.let_others_run();
        self.try_reading(index).map(|shard| self.visit_locked(&shard, visit)).is_some()
    }

    fn visit_locked(
        &self,
        shard: &Shard,
        visit: impl FnOnce(&mut dyn Iterator<Item = (Token, CellRef<'_>)>),
    ) {
        self.journal.record_all_seen();
        visit(&mut shard.cells().map(|cell| (KeyHash::of(cell.key(), self.seed).token(), cell)));
    }

    /// Passes each cell of a shard with a stamp above `above`, and the hash of its key, to `visit` under the shared
    /// lock. Returns the number of cells that were examined: 0 if there is no such cell for sure.
    pub(crate) fn for_each_above(
        &self,
        index: usize,
        above: Stamp,
        mut visit: impl FnMut(KeyHash, &Cell),
    ) -> usize {
        // A worker that holds the lock may be about to store a cell, and has not noted it yet.
        let shard = self.reading(index);
        self.journal.record_all_seen();
        if self.notes.is_quiet(index, above) {
            return 0;
        }
        self.journal.record_all_relied_on();
        let mut highest = Stamp::default();
        for cell in shard.prefetched_cells() {
            let stamp = cell.version().stamp;
            highest = highest.max(stamp);
            if stamp > above {
                visit(KeyHash::of(cell.key(), self.seed), &cell);
            }
        }
        self.notes.record_walked(index, highest);
        shard.len()
    }

    /// Bytes of the slots of all shards.
    pub(crate) fn bytes(&self) -> usize {
        self.heads.iter().map(Head::bytes).sum()
    }

    /// The shard with the most cells, and their number. Shards that are being written are left out.
    pub(crate) fn greatest(&self) -> (usize, usize) {
        let lengths = (0..self.shards()).map(|index| self.try_reading(index).map_or(0, |shard| shard.len()));
        lengths.enumerate().max_by_key(|(_, length)| *length).unwrap_or((0, 0))
    }

    /// The greatest shard with at least so many cells, and their number. Shards that are being written are left out.
    pub(crate) fn shard_with_cells(&self, cells_min: usize) -> Option<(usize, usize)> {
        let may_hold = |buckets| keys_max(buckets) >= cells_min;
        let large =
            (0..self.shards()).filter(|index| self.heads[*index].published.buckets().is_some_and(may_hold));
        let lengths = large.filter_map(|index| Some((index, self.try_reading(index)?.len())));
        lengths.filter(|(_, cells)| *cells >= cells_min).max_by_key(|(_, cells)| *cells)
    }

    /// Records a stamp that was issued for a cell, before the cell is stored.
    #[inline]
    pub(crate) fn record_issued(&self, stamp: Stamp) {
        if stamp.0 > self.issued.load(Ordering::Relaxed) {
            self.issued.fetch_max(stamp.0.saturating_add(1 << STAMP_COUNTER_BITS), Ordering::Relaxed);
        }
    }

    /// Has new cells get versions above `latest`, whatever the clock says: the store had such ones before.
    pub(crate) fn record_latest(&self, latest: Stamp) {
        self.record_issued(latest);
        self.notes.record_all_removed(latest);
    }
}

impl Drop for Table {
    fn drop(&mut self) {
        for head in &self.heads {
            // SAFETY: `&mut self` excludes readers and writers.
            drop(unsafe { head.published.publish(None).map(|view| Detached::new(view, None)) });
        }
    }
}

// Between the low bits, which a table of up to 2^57 buckets uses, and the tag there is space for the shard's bits.
const _: () = assert!(TAG_BITS == 7);
