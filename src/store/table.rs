//! The hash table: cells in the shards of a DashMap, with hashes that are computed once per request.
//!
//! Invariant: an operation locks one shard, once; one on several keys locks their shards in ascending order. A shard is
//! an arc of the ring (`arcs`). `prefetch_slot` takes no lock and so only
//! guesses addresses, which are never dereferenced. This file does not know expiry, conditions or memory limits.
#![allow(unsafe_code)]

pub(crate) mod defragmenting;
mod fields;
mod locks;
mod sampling;
mod several;
pub(crate) mod spaces;

use std::hash::{BuildHasherDefault, Hasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crossbeam::utils::CachePadded;
use dashmap::{DashMap, RwLock, SharedValue};
use hashbrown::raw::RawTable;

pub(crate) use self::locks::slept;
pub use self::locks::{Access, Patience, RecentShards, ShardTaken};
pub(crate) use self::sampling::Evictable;
pub(crate) use self::several::{HeldShards, Locked};
use crate::absences::Absences;
use crate::announcements::Announcements;
use crate::arcs::Arcs;
use crate::capture::Captures;
use crate::cell::Cell;
use crate::changes::PendingChanges;
use crate::claims::Claims;
use crate::entry::Entry;
use crate::journal::Journal;
use crate::leases::Leases;
use crate::observers::{Fate, Observers};
use crate::shard_notes::ShardNotes;
use crate::uses::Uses;
use annulus_core::cell_size::SLOT_BYTES;
use annulus_core::config::store::{LEASE_READERS, SHRINK_BUCKETS_MIN};
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::space::Spaces;
use annulus_core::types::{KeyHash, STAMP_COUNTER_BITS, Stamp, TAG_BITS, Token, WallTime};

pub(crate) type Element = (Cell, SharedValue<()>);
pub(crate) type Shard = RawTable<Element>;

// The size of a slot and its control byte.
const _: () = assert!(SLOT_BYTES == size_of::<Element>() + 1);
const _: () = assert!(size_of::<Element>() == 8);

const CACHE_LINE_BYTES: usize = 64;

/// Number of cells that a walk over a shard prefetches.
const WALKED_AHEAD: usize = 8;

/// A hasher that is never called, because every access passes its hash. DashMap requires the type.
#[derive(Default)]
pub(crate) struct NoHasher(u64);

impl Hasher for NoHasher {
    fn write(&mut self, bytes: &[u8]) {
        self.0 = KeyHash::of(bytes, self.0).0;
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

pub(crate) struct Table {
    map: DashMap<Cell, (), BuildHasherDefault<NoHasher>>,
    pub(crate) leases: Leases,
    pub(crate) notes: ShardNotes,
    pub(crate) journal: Journal,
    pub(crate) changes: PendingChanges,
    pub(crate) announcements: Announcements,
    pub(crate) claims: Claims,
    pub(crate) captures: Captures,
    pub(crate) uses: CachePadded<Uses>,
    pub(crate) absences: Arc<Absences>,
    /// An upper bound of all stamps issued for cells. It is up to a millisecond ahead, so that it is rarely written.
    issued: CachePadded<AtomicU64>,
    /// How often each space was flushed.
    pub(crate) flushes: [AtomicU64; Spaces::PLACES],
    pub(crate) seed: u64,
    arcs: Arcs,
}

impl Table {
    /// Creates a table with `shards` shards, a power of two above 1.
    pub(crate) fn new(shards: usize, seed: u64) -> Self {
        assert!(shards.is_power_of_two() && shards > 1, "the number of shards is a power of two above 1");
        let hasher = BuildHasherDefault::default();
        Self {
            map: DashMap::with_capacity_and_hasher_and_shard_amount(0, hasher, shards),
            leases: Leases::new(LEASE_READERS),
            notes: ShardNotes::new(shards),
            journal: Journal::default(),
            changes: PendingChanges::default(),
            announcements: Announcements::default(),
            claims: Claims::default(),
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
        self.notes.hints.len()
    }

    /// The shard of a token. DashMap itself would choose another one, and is never asked.
    #[inline(always)]
    pub(crate) fn shard_of(&self, token: Token) -> usize {
        let shard = self.arcs.shard_of(token);
        // SAFETY: there are as many arcs as shards and hints. This saves each request four checks of bounds.
        unsafe {
            std::hint::assert_unchecked(shard < self.map.shards().len() && shard < self.notes.hints.len());
        }
        shard
    }

    /// Whether a shard has no slots, and so no cells. Takes no lock; cells that were stored before this call are taken
    /// into account.
    #[inline]
    pub(crate) fn is_vacant(&self, shard: usize) -> bool {
        self.notes.hints[shard].guess().1 == 0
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
    fn lock(&self, shard: usize) -> &RwLock<Shard> {
        &self.map.shards()[shard]
    }

    /// The first step of a batch: prefetches the shard and the probable slot. Takes no lock.
    #[inline]
    pub(crate) fn prefetch_slot(&self, hash: KeyHash) {
        let shard = self.shard_of(hash.token());
        prefetch(std::ptr::from_ref(self.lock(shard)).addr());
        let (control, mask) = self.notes.hints[shard].guess();
        let bucket = hash.0 as usize & mask;
        prefetch(control.wrapping_add(bucket));
        prefetch(control.wrapping_sub((bucket + 1) * size_of::<Element>()));
        prefetch(control.wrapping_sub((bucket + 8) * size_of::<Element>()));
    }

    /// The second step, when the slots are in the cache: prefetches so many cache lines of the cell, unless its shard
    /// is taken.
    #[inline(always)]
    pub(crate) fn prefetch_cell<const LINES: usize>(&self, hash: KeyHash) {
        let index = self.shard_of(hash.token());
        // What is read so often is in the cache.
        if self.leases.has(index) {
            return;
        }
        let Some(shard) = self.lock(index).try_read() else { return };
        if let Some((cell, _)) = shard.get(hash.0, |_| true) {
            let address = cell.address();
            drop(shard);
            (0..LINES).for_each(|line| prefetch(address + line * CACHE_LINE_BYTES));
        }
    }

    /// Passes the key's cell to `read` under the shard's shared lock.
    #[inline]
    pub(crate) fn read<R>(&self, hash: KeyHash, key: &[u8], read: impl FnOnce(Option<&Cell>) -> R) -> R {
        slept(self.try_read((hash, key), Patience::Sleeps, read))
    }

    /// Does what [`read`](Self::read) does, with any patience.
    #[inline]
    pub(crate) fn try_read<R>(
        &self,
        (hash, key): (KeyHash, &[u8]),
        patience: Patience,
        read: impl FnOnce(Option<&Cell>) -> R,
    ) -> Result<R, ShardTaken> {
        self.before_lock(patience)?;
        let shard = self.shared(self.shard_of(hash.token()), patience)?;
        self.journal.note_seen(hash);
        seeded_bug!(UnsavedCellTold => self.journal.take_awaited());
        Ok(read(shard.get(hash.0, |(cell, _)| cell.has_key(key)).map(|(cell, _)| cell)))
    }

    /// Reads a cell for a client, which a cache counts as a use. `read` must not lock a shard.
    #[inline(always)]
    pub(crate) fn read_counted<R>(
        &self,
        (hash, key): (KeyHash, &[u8]),
        patience: Patience,
        read: impl FnOnce(Option<&Cell>) -> R,
    ) -> Result<R, ShardTaken> {
        let mut shard = self.reading(self.shard_of(hash.token()), patience)?;
        if self.has(Observers::OF_LOOKUPS) {
            if self.has(Observers::USES) {
                shard = self.count_read(shard, hash, key, patience)?;
            }
            self.tell_of_read(hash, key);
        }
        seeded_bug!(UnsavedCellTold => self.journal.take_awaited());
        Ok(read(shard.get(hash.0, |(cell, _)| cell.has_key(key)).map(|(cell, _)| cell)))
    }

    /// Tells the journal and the claims that a command looks at a key, under the lock of its shard.
    #[inline(never)]
    fn tell_of_read(&self, hash: KeyHash, key: &[u8]) {
        self.journal.note_seen(hash);
        self.tell_claims_of_read(hash, key, None);
    }

    /// Tells of a lookup by a command that may change the key, whose cell the captures may need first.
    #[inline(never)]
    pub(crate) fn tell_of_entry(&self, shard: &Shard, hash: KeyHash, key: &[u8]) {
        self.journal.note_seen(hash);
        self.tell_claims_of_read(hash, key, None);
        if self.has(Observers::CAPTURES) {
            let cell = shard.get(hash.0, |(cell, _)| cell.has_key(key)).map(|(cell, _)| cell);
            self.keep_for_captures(self.shard_of(hash.token()), key, cell);
        }
    }

    /// The slot of the key. The shard is locked exclusively until the entry is dropped.
    #[inline]
    pub(crate) fn entry(&self, hash: KeyHash, key: &[u8]) -> Entry<'_> {
        slept(self.try_entry((hash, key), Patience::Sleeps))
    }

    /// Does what [`entry`](Self::entry) does, with any patience.
    #[inline]
    pub(crate) fn try_entry(
        &self,
        (hash, key): (KeyHash, &[u8]),
        patience: Patience,
    ) -> Result<Entry<'_>, ShardTaken> {
        self.prefetch_slot(hash);
        let index = self.shard_of(hash.token());
        Ok(Entry::find(self, self.writing(index, patience)?, index, hash, key))
    }

    /// A hash of each shard.
    pub(crate) fn every_shard(&self) -> impl Iterator<Item = KeyHash> + Clone {
        (0..self.shards()).map(|shard| self.first_token(shard).hash())
    }

    /// Passes each cell of a shard, with its token, to `visit` under the shared lock.
    pub(crate) fn for_each<'t>(
        &'t self,
        index: usize,
        visit: impl FnOnce(&mut dyn Iterator<Item = (Token, &Cell)>) + 't,
    ) {
        self.let_others_run();
        self.visit_locked(&self.lock(index).read(), visit);
    }

    /// Visits the cells of a shard unless it is being written; returns whether it was visited.
    pub(crate) fn try_for_each(
        &self,
        index: usize,
        visit: impl FnOnce(&mut dyn Iterator<Item = (Token, &Cell)>),
    ) -> bool {
        self.let_others_run();
        self.lock(index).try_read().map(|shard| self.visit_locked(&shard, visit)).is_some()
    }

    fn visit_locked(&self, shard: &Shard, visit: impl FnOnce(&mut dyn Iterator<Item = (Token, &Cell)>)) {
        self.journal.note_all_seen();
        // SAFETY: the table is neither changed nor dropped while the shared lock is held, which outlives `visit`.
        let cells = unsafe { shard.iter().map(|bucket| &bucket.as_ref().0) };
        visit(&mut cells.map(|cell| (KeyHash::of(cell.key(), self.seed).token(), cell)));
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
        let shard = self.lock(index).read();
        self.journal.note_all_seen();
        if self.notes.is_quiet(index, above) {
            return 0;
        }
        self.journal.note_all_relied_on();
        // SAFETY: the table is neither changed nor dropped while the shared lock is held, which outlives the iterators.
        let (cells, mut ahead) = unsafe {
            let cells = || shard.iter().map(|bucket| &bucket.as_ref().0);
            (cells(), cells())
        };
        let mut prefetch_next = || ahead.next().into_iter().for_each(|cell| prefetch(cell.address()));
        (0..WALKED_AHEAD).for_each(|_| prefetch_next());
        let mut highest = Stamp::default();
        for cell in cells {
            prefetch_next();
            let stamp = cell.version().stamp;
            highest = highest.max(stamp);
            if stamp > above {
                visit(KeyHash::of(cell.key(), self.seed), cell);
            }
        }
        self.notes.note_walked(index, highest);
        shard.len()
    }

    /// Removes the dead cells of a shard for which `gone` returns `true`. Also returns the change of the table in
    /// bytes.
    pub(crate) fn collect(&self, index: usize, gone: impl Fn(Token, &Cell) -> bool) -> (Swept, i64) {
        if self.notes.dead(index) == 0 {
            return (Swept { slots: 0, cells: 0, bytes: 0 }, 0);
        }
        let mut shard = self.write(index);
        let mut swept = Swept { slots: shard.buckets(), cells: 0, bytes: 0 };
        // SAFETY: as in `sweep`.
        unsafe {
            for bucket in shard.iter() {
                let cell = &bucket.as_ref().0;
                if cell.is_dead() && gone(KeyHash::of(cell.key(), self.seed).token(), cell) {
                    swept.cells += 1;
                    self.notes.note_removed(index, cell.version().stamp);
                    swept.bytes -= signed(cell.charged_bytes());
                    self.notes.spaces.subtract(index, cell);
                    shard.erase(bucket);
                }
            }
        }
        self.notes.count(index, 0, -(swept.cells as i32));
        (swept, self.shrink_if_sparse(index, &mut shard))
    }

    /// Removes the cells of a shard that have expired `by` this time, and shows each to `gone`. Returns the number of
    /// visited slots, the removed cells and the change in bytes. A shard that is taken is left for the next round.
    pub(crate) fn sweep(&self, index: usize, by: WallTime, gone: impl Fn(&Cell)) -> Swept {
        let is_due = self.notes.may_have_expired(index, by);
        let Some(Ok(mut shard)) = is_due.then(|| self.writing(index, Patience::Spins)) else {
            return Swept { slots: 0, cells: 0, bytes: 0 };
        };
        let mut swept = Swept { slots: shard.buckets(), cells: 0, bytes: 0 };
        let mut soonest = WallTime(u64::MAX);
        // SAFETY: the exclusive lock is held; erasing the bucket just yielded is allowed while iterating, and an
        // erased element is dropped once, here.
        unsafe {
            for bucket in shard.iter() {
                let cell = &bucket.as_ref().0;
                let Some(at) = cell.expires_at() else { continue };
                if at > by || self.is_claimed(cell.key()) {
                    soonest = soonest.min(at);
                } else {
                    gone(cell);
                    self.tell_observers(cell, Fate::Lost);
                    swept.cells += 1;
                    self.notes.note_removed(index, cell.version().stamp);
                    self.notes.spaces.subtract(index, cell);
                    swept.bytes -= signed(cell.charged_bytes());
                    shard.erase(bucket);
                }
            }
        }
        self.notes.set_soonest(index, soonest);
        self.notes.count(index, -(swept.cells as i32), 0);
        swept.bytes += self.shrink_if_sparse(index, &mut shard);
        swept
    }

    /// Replaces the cells of a shard that have expired `by` this time, at most `cells_max` of them. `replace` gets each
    /// with its expiry time. The result says whether it stopped at that number.
    pub(crate) fn replace_expired(
        &self,
        index: usize,
        by: WallTime,
        cells_max: u32,
        replace: impl Fn(&Cell, WallTime) -> Cell,
    ) -> (Replaced, bool) {
        let (mut swept, mut soonest) = (Replaced::default(), WallTime(u64::MAX));
        if !self.notes.may_have_expired(index, by) {
            return (swept, false);
        }
        let shard = self.write(index);
        swept.slots = shard.buckets();
        // SAFETY: the exclusive lock is held, no slot is added or erased meanwhile, and each cell is borrowed once.
        let cells = unsafe { shard.iter().map(|bucket| &mut bucket.as_mut().0) };
        for cell in cells {
            let Some(at) = cell.expires_at() else { continue };
            if at > by {
                soonest = soonest.min(at);
                continue;
            }
            if swept.cells == cells_max {
                self.notes.count(index, -(swept.cells as i32), swept.cells as i32);
                return (swept, true);
            }
            let new = replace(cell, at);
            assert!(new.dead_kind().is_some(), "what takes the place of such a cell is not swept again");
            swept.cells += 1;
            swept.bytes_before += signed(cell.charged_bytes());
            swept.bytes_after += signed(new.charged_bytes());
            self.notes.spaces.exchange(index, Some(cell), &new);
            self.tell_observers(cell, Fate::Lost);
            *cell = new;
        }
        self.notes.set_soonest(index, soonest);
        self.notes.count(index, -(swept.cells as i32), swept.cells as i32);
        (swept, false)
    }

    /// Bytes of the slots of all shards.
    pub(crate) fn bytes(&self) -> usize {
        self.notes.hints.iter().map(|hint| bytes_of_buckets(hint.guess().1 + 1)).sum()
    }

    /// The shard with the most cells, and their number. Shards that are being written are left out.
    pub(crate) fn greatest(&self) -> (usize, usize) {
        let lengths = self.map.shards().iter().map(|shard| shard.try_read().map_or(0, |shard| shard.len()));
        lengths.enumerate().max_by_key(|(_, length)| *length).unwrap_or((0, 0))
    }

    /// Records a stamp that was issued for a cell, before the cell is stored.
    #[inline]
    pub(crate) fn note_issued(&self, stamp: Stamp) {
        if stamp.0 > self.issued.load(Ordering::Relaxed) {
            self.issued.fetch_max(stamp.0.saturating_add(1 << STAMP_COUNTER_BITS), Ordering::Relaxed);
        }
    }

    /// Has new cells get versions above `latest`, whatever the clock says: the store had such ones before.
    pub(crate) fn note_latest(&self, latest: Stamp) {
        self.note_issued(latest);
        self.notes.note_all_removed(latest);
    }

    pub(crate) fn publish(&self, index: usize, shard: &Shard) {
        self.notes.hints[index].publish(shard.data_end().addr().get() as u64, shard.buckets());
    }

    pub(crate) fn shrink_if_sparse(&self, index: usize, shard: &mut Shard) -> i64 {
        let before = shard.buckets();
        if before <= SHRINK_BUCKETS_MIN || shard.len() * 16 > before {
            return 0;
        }
        let bytes = table_bytes(shard);
        shard.shrink_to(shard.len() * 2, |(cell, _)| KeyHash::of(cell.key(), self.seed).0);
        self.publish(index, shard);
        signed(table_bytes(shard)) - signed(bytes)
    }
}

/// The cells of a table.
pub(crate) fn cells_of(table: &Shard) -> impl Iterator<Item = &Cell> {
    // SAFETY: the table is borrowed, and so neither changed nor dropped, as long as the iterator and its cells are.
    unsafe { table.iter().map(|bucket| &bucket.as_ref().0) }
}

/// Removes the `count` cells that `fit` from a table.
fn extract(table: &mut Shard, count: usize, fit: impl Fn(&Cell) -> bool) -> Vec<Cell> {
    let mut cells = Vec::with_capacity(count);
    // SAFETY: the table is borrowed exclusively, and removing the bucket just yielded is allowed while iterating.
    unsafe {
        let mut buckets = table.iter();
        while cells.len() < count
            && let Some(bucket) = buckets.next()
        {
            if fit(&bucket.as_ref().0) {
                let ((cell, _), _) = table.remove(bucket);
                cells.push(cell);
            }
        }
    }
    cells
}

/// All cells of a table with the numbers of their slots, from any slot on.
fn cells_from(table: &mut Shard, from: usize) -> impl Iterator<Item = (usize, &mut Cell)> {
    let (table, buckets) = (&*table, table.buckets());
    let slots = (from..).take(buckets).map(move |slot| slot & (buckets - 1));
    // SAFETY: these slots exist, only full ones are read, and each only once. The table is borrowed exclusively as long
    // as its cells are.
    slots.filter_map(|slot| unsafe {
        table.is_bucket_full(slot).then(|| (slot, &mut table.bucket(slot).as_mut().0))
    })
}

/// The cell in the slot with this number.
fn cell_at(table: &Shard, slot: usize) -> Option<&Cell> {
    // SAFETY: the slot exists and is full, and the table is borrowed as long as the cell is.
    unsafe { (slot < table.buckets() && table.is_bucket_full(slot)).then(|| &table.bucket(slot).as_ref().0) }
}

/// Removes the cell in the slot with this number.
fn take_at(table: &mut Shard, slot: usize) -> Option<Cell> {
    cell_at(table, slot)?;
    // SAFETY: the slot exists and is full.
    let ((cell, _), _) = unsafe { table.remove(table.bucket(slot)) };
    Some(cell)
}

/// The result of sweeping one shard.
pub(crate) struct Swept {
    pub(crate) slots: usize,
    pub(crate) cells: u32,
    pub(crate) bytes: i64,
}

/// The result of replacing cells of one shard.
#[derive(Default)]
pub(crate) struct Replaced {
    pub(crate) slots: usize,
    pub(crate) cells: u32,
    pub(crate) bytes_before: i64,
    pub(crate) bytes_after: i64,
}

/// Bytes of a shard's slots and control bytes.
#[inline]
pub(crate) fn table_bytes(shard: &Shard) -> usize {
    bytes_of_buckets(shard.buckets())
}

/// A shard that never held a cell has one static bucket.
#[inline]
const fn bytes_of_buckets(buckets: usize) -> usize {
    if buckets == 1 { 0 } else { buckets * SLOT_BYTES }
}

#[inline]
pub(crate) fn signed(bytes: usize) -> i64 {
    i64::try_from(bytes).expect("less than the address space")
}

/// Prefetches the cache line at `address`, which need not be valid.
#[inline]
pub(crate) fn prefetch(address: usize) {
    #[cfg(all(target_arch = "x86_64", not(miri)))]
    // SAFETY: a prefetch of any address, mapped or not, has no effect that a program can see.
    unsafe {
        use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
        _mm_prefetch::<_MM_HINT_T0>(std::ptr::without_provenance(address));
    }
    #[cfg(all(target_arch = "aarch64", not(miri)))]
    // SAFETY: as above.
    unsafe {
        std::arch::asm!("prfm pldl1keep, [{}]", in(reg) address, options(nostack, preserves_flags, readonly));
    }
    #[cfg(any(miri, not(any(target_arch = "x86_64", target_arch = "aarch64"))))]
    let _ = address;
}

// Between the low bits, which a table of up to 2^57 buckets uses, and the tag there is space for the shard's bits.
const _: () = assert!(TAG_BITS == 7);
