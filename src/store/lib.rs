//! The store: versioned cells in memory.
//!
//! Invariants: every cell has a version, and the versions of a key only rise. A write locks one shard, once (or
//! all shards of its keys, in order), and decides by a pure function (`command`) while it holds the lock. Most reads
//! take no lock. No operation raises the charged memory above the limit.
//!
//! `get` and `update` never see an expired value; `inspect`, for
//! replicas, does. The store opens no socket, starts no thread and reads no clock: `now` is an argument.
//! `get` and `update` take the store's own [time](Store::time) instead if that is later.
//!
//! The requests of a turn (one iteration of a worker's event loop) run in three steps, so that their cache misses
//! overlap: [`Store::prefetch_slot`] for each key, then [`Store::prefetch_cells`], then the operations in
//! order.
//!
//! [`Store`] itself has what a command needs. Each other subject has a small interface of its own, which a method of
//! the store returns. Each folder uses only those that stand before it here:
//!
//! | folder | subject | interface |
//! |---|---|---|
//! | `lock_free` | what lets a thread read a shard without its lock | |
//! | `shard_lock` | how a thread waits for that lock, and what it does first | [`LockMode`], [`Keeper`] |
//! | `allocation` | slabs, mappings, and the allocator of a node | |
//! | `cell` | one key with its value, in one allocation | [`LiveCell`] |
//! | `memory` | the accounts and the limits of memory, and the counts of cells | [`Store::memory`] |
//! | `observe` | whoever must learn of changes: the journal, captures, read sets and watches | [`Store::journal`] |
//! | `key_locks` | the keys that are kept for a woken client or a large command | [`Store::key_locks`] |
//! | `table` | the shards, and the changes of their slots | [`Store::listeners`] |
//! | `cache` | eviction | [`Store::cache`] |
//! | `access` | the ways to keys | [`Store::accessor`], [`Store::read_sets`], [`Store::captures`] |
//! | `expiry` | the removal of expired cells and fields | [`Store::expiry`] |
//! | `replica` | the store as a replica of a ring | [`Store::replica`] |
//! | `bulk` | reading many cells for snapshots, copies and comparisons | [`Store::bulk`] |
//! | `load` | filling a store from records | [`Loader`], [`Store::loading`] |

pub mod access;
mod allocation;
mod bulk;
mod cache;
mod cell;
mod chores;
pub mod config;
pub mod defragmentation;
pub mod expiry;
pub mod key_locks;
mod load;
#[doc(hidden)]
pub mod lock_free;
mod memory;
mod observe;
pub mod replica;
pub mod shard_lock;
#[doc(hidden)]
mod table;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Poll;

use bytes::Bytes;
use crossbeam::utils::CachePadded;

pub use crate::access::locked_shards::{Entitlement, LockedShards};
pub use crate::access::scan::{Around, ScannedPage, Scanner};
#[cfg(feature = "allocator")]
pub use crate::allocation::allocator::Allocator;
pub use crate::allocation::guest::{GuestMemory, LongCopy};
#[cfg(feature = "allocator")]
pub use crate::allocation::mappings::{MAPPINGS, Mappings};
pub use crate::allocation::slabs::{Frontier, SlabUsage, collapse_next_span, touch_next_slab};
pub use crate::cache::evict::{Evictor, Pressure, Victim};
pub use crate::cell::segments::UnreadValue;
pub use crate::cell::sharing::{Shareable, is_long};
pub use crate::expiry::cursor::Sweeper;
pub use crate::expiry::sweep::Garbage;
pub use crate::lock_free::grace::{Pinned, allow_light_pins, barriers};
pub use crate::memory::space_counts::CellCounts;
pub use crate::observe::absences::Absence;
pub use crate::observe::capture::{Capture, CaptureKind, Overrun};
pub use crate::observe::cell_page::CellPage;
pub use crate::observe::changes::{Changes, KeyChange};
#[cfg(all(feature = "simulation", debug_assertions))]
pub use crate::observe::journal::swap_thread_state;
pub use crate::observe::journal::{Journal, Records};
pub use crate::observe::read_sets::{ReadSet, ReadSetId};
pub use crate::shard_lock::congestion::Chore;
pub use crate::shard_lock::keeper::Keeper;
pub use cell::SharedCell;
pub use cell::copying::Need;
pub use load::{ExpiredValues, Followed, KeyFilter, Loader, Wanted};
pub use memory::OutOfMemory;
pub use table::defragmenting::{Defragmented, Defragmenter};
pub use table::settling::Settler;
pub use table::sweeping::Swept;
pub use table::{Access, LockMode, ShardWouldBlock};

use crate::cache::evict::Unstored;
use crate::cell::unresolved::Unresolved;
use crate::expiry::cursor::Reclaimer;
use crate::replica::floors::Floors;
use crate::replica::promises::Promises;
use crate::table::entry::{Entry, Freed};
use crate::table::locked_slot::LockedSlot;
use crate::table::writer::Exclusive;
use annulus_core::cell_size::cell_bytes;
use annulus_core::cells::Source;
use annulus_core::config::{PROMISES_MAX, StoreConfig};
use annulus_core::hybrid_clock::HybridClock;
use annulus_core::patch::PATCHED_BYTES_ABOVE;
use annulus_core::space::Spaces;
use annulus_core::types::{KeyHash, Stamp, ValueType, Version, WallTime};
use annulus_value::demand::Portion;
use annulus_value::mutation::{Current, Mutation, NewValue};
use cell::{Cell, CellRef};
use memory::{Exchange, Memory};
use table::Table;

/// A store of cells, shared by all workers.
pub struct Store {
    table: Table,
    memory: Arc<Memory>,
    /// For consensus: the highest round (ballot) that this replica has promised for a key. It refuses lower ones.
    promises: Promises,
    /// Up to which versions replicas have agreed on the cells of each part of the ring.
    floors: Floors,
    seed: u64,
    evictor: Evictor,
    reclaimer: Box<CachePadded<Reclaimer>>,
    unresolved: Unresolved,
    time_ms: CachePadded<AtomicU64>,
}

/// A live cell, borrowed under its shard's lock or from a reader's copy.
#[derive(Clone, Copy)]
pub struct LiveCell<'a>(CellRef<'a>);

impl<'a> LiveCell<'a> {
    /// Its version.
    #[inline]
    #[must_use]
    pub fn version(self) -> Version {
        self.0.version()
    }

    /// Its expiry time, if any.
    #[inline]
    #[must_use]
    pub fn expires_at(self) -> Option<WallTime> {
        self.0.expires_at()
    }

    /// Its key.
    #[inline]
    #[must_use]
    pub fn key(self) -> &'a [u8] {
        self.0.key()
    }

    /// Its value.
    #[inline]
    #[must_use]
    pub fn value(self) -> &'a [u8] {
        self.0.value()
    }

    /// A handle of a value that is too long to copy; `None` if it should be copied.
    #[inline]
    #[must_use]
    pub fn share_cell(self) -> Option<SharedCell> {
        self.0.share()
    }

    /// A reader of a very long value that is being edited, beside which a write copies only what it touches.
    #[inline]
    #[must_use]
    pub fn unread_value(self) -> Option<UnreadValue> {
        UnreadValue::of(self.0.external_value()?)
    }

    /// Whether the change of its value that the caller is about to make must copy that, because another key, a reply
    /// or a message shares it.
    #[must_use]
    pub fn is_shared(self) -> bool {
        self.0.is_shared()
    }

    /// Returns `part` of its value for use after the lock is released; a large part of a long value is not copied.
    #[must_use]
    pub fn share_value(self, part: &[u8]) -> Bytes {
        self.0.share_value(part)
    }

    /// The type of its value.
    #[inline]
    #[must_use]
    pub fn value_type(self) -> ValueType {
        self.0.value_type()
    }

    /// Returns its value for use after the lock is released; only a short one is copied.
    #[must_use]
    pub fn share_whole(self) -> Bytes {
        match self.share_cell() {
            Some(cell) if !is_long(cell.value()) => Bytes::from_owner(cell),
            _ => self.share_value(self.value()),
        }
    }

    /// The cell as an argument for a command.
    #[inline(always)]
    #[must_use]
    pub fn current(self) -> Current<'a> {
        let version = self.version();
        let value_type = self.value_type();
        Current { version, expires_at: self.expires_at(), value: self.value(), value_type }
    }
}

/// The result of an update.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Updated<R> {
    /// The answer of the decision.
    pub answer: R,
    /// The new version, or the version of the cell that was kept; `None` if the key did not exist and was not created.
    pub version: Option<Version>,
    /// Bytes of the value that were copied within the store; the caller charges them to the work budget of its turn.
    pub copied_bytes: usize,
}

/// A change that leaves the short path. As separate arguments, its parts would be kept in memory on that path too.
struct SlotChange<'a> {
    slot: LockedSlot<'a>,
    key: &'a [u8],
    mutation: Mutation<'a>,
}

impl Updated<()> {
    #[inline(always)]
    fn with<R>(self, answer: R) -> Updated<R> {
        Updated { answer, version: self.version, copied_bytes: self.copied_bytes }
    }
}

impl Store {
    /// An empty store.
    #[must_use]
    pub fn new(config: &StoreConfig) -> Self {
        let store = Self {
            table: Table::new(config.shards.get(), config.hash_seed),
            memory: Arc::new(Memory::new(config.memory_bytes_max, config.dead_bytes_max)),
            promises: Promises::new(PROMISES_MAX),
            floors: Floors::default(),
            seed: config.hash_seed,
            evictor: Evictor::default(),
            reclaimer: Box::default(),
            unresolved: Unresolved::default(),
            time_ms: CachePadded::default(),
        };
        store.cache().set_eviction(config.eviction);
        store.table.outlets.retired.follow_limit(config.memory_bytes_max);
        store
    }

    /// Returns the store with room for `promises_max` promised ballots.
    #[must_use]
    pub fn with_promises_max(self, promises_max: usize) -> Self {
        Self { promises: Promises::new(promises_max), ..self }
    }

    /// The latest time that any thread has used. Whoever reads it under the lock of a key finds the key expired if an
    /// earlier command has. It stays 0 in a replica, whose keys expire by agreement.
    #[inline]
    #[must_use]
    pub fn time(&self) -> WallTime {
        WallTime(self.time_ms.load(Ordering::Acquire))
    }

    /// Advances that time to `now` unless it is later, and returns it.
    pub fn advance_time(&self, now: WallTime) -> WallTime {
        WallTime(self.time_ms.fetch_max(now.0, Ordering::AcqRel)).max(now)
    }

    /// The hash of `key` in this store.
    #[inline]
    #[must_use]
    pub fn hash(&self, key: &[u8]) -> KeyHash {
        KeyHash::of(key, self.seed)
    }

    /// The seed of its key hashes.
    #[inline]
    #[must_use]
    pub fn seed(&self) -> u64 {
        self.seed
    }

    /// Prefetches the cache lines of the key's slot, and of its shard's lock.
    #[inline]
    pub fn prefetch_slot(&self, hash: KeyHash) {
        self.table.prefetch_slot(hash, true);
    }

    /// The same for a read that takes no lock, and so leaves that line to the writers.
    #[inline]
    pub fn prefetch_slot_to_read(&self, hash: KeyHash) {
        self.table.prefetch_slot(hash, false);
    }

    /// Prefetches the cache lines of the cells of these keys; waits for those of their slots. Cells are not aligned to
    /// lines, so one of about 100 bytes often lies in three.
    #[inline(always)]
    pub fn prefetch_cells(&self, hashes: impl Iterator<Item = KeyHash> + Clone) {
        self.table.prefetch_cells::<3>(hashes);
    }

    /// Prefetches as many cache lines of each cell as a collection of about ten short elements takes.
    #[inline(always)]
    pub fn prefetch_small_collections(&self, hashes: impl Iterator<Item = KeyHash> + Clone) {
        self.table.prefetch_cells::<5>(hashes);
    }

    #[inline(always)]
    fn update_entry<'v, R, G: Exclusive>(
        &self,
        entry: Entry<'_, G>,
        key: &[u8],
        clock: &mut HybridClock,
        decide: impl FnOnce(Option<LiveCell<'_>>) -> (Mutation<'v>, R),
    ) -> Result<Updated<R>, Unstored> {
        let (mutation, answer) = decide(live(entry.cell().map(Cell::lend), clock.wall()));
        Ok(self.apply(entry, key, clock, mutation)?.with(answer))
    }

    /// Does the same for a key that is locked alone, and unlocks it. Most writes overwrite a short value, and take no
    /// other path than this one.
    #[inline(always)]
    fn update_slot<'v, R>(
        &self,
        mut slot: LockedSlot<'_>,
        key: &[u8],
        clock: &mut HybridClock,
        decide: impl FnOnce(Option<LiveCell<'_>>) -> (Mutation<'v>, R),
    ) -> Result<Updated<R>, Unstored> {
        let present = live(slot.cell(), clock.wall());
        let (mutation, answer) = decide(present);
        if let Mutation::Keep = mutation {
            return Ok(Updated { answer, version: present.map(LiveCell::version), copied_bytes: 0 });
        }
        let mut digits = itoa::Buffer::new();
        if let (Mutation::Store { value, expires_at, value_type }, Some(cell)) = (mutation, slot.cell())
            && let Some(parts) = parts_of(value, || cell.value().len(), &mut digits)
            && self.journal().check_space().is_ok()
        {
            let version = clock.issue_above(cell.version().stamp);
            self.table.record_issued(version.stamp);
            if slot.overwrite((version, expires_at), value_type, parts) {
                return Ok(Updated { answer, version: Some(version), copied_bytes: parts.1.len() });
            }
        }
        Ok(self.apply_to_slot(SlotChange { slot, key, mutation }, clock)?.with(answer))
    }

    #[inline(never)]
    fn apply_to_slot(
        &self,
        change: SlotChange<'_>,
        clock: &mut HybridClock,
    ) -> Result<Updated<()>, Unstored> {
        let SlotChange { slot, key, mutation } = change;
        slot.with_entry(|entry| self.apply(entry, key, clock, mutation))
    }

    #[inline(always)]
    fn apply<G: Exclusive>(
        &self,
        entry: Entry<'_, G>,
        key: &[u8],
        clock: &mut HybridClock,
        mutation: Mutation<'_>,
    ) -> Result<Updated<()>, Unstored> {
        let mut copied_bytes = 0;
        let version = match mutation {
            Mutation::Keep => live(entry.cell().map(Cell::lend), clock.wall()).map(LiveCell::version),
            Mutation::Remove => {
                let version = clock.issue_above(entry.last_stamp());
                self.remove(entry, version.stamp);
                Some(version)
            }
            Mutation::Store { value, expires_at, value_type } => {
                let version = clock.issue_above(entry.last_stamp());
                self.table.record_issued(version.stamp);
                copied_bytes = self.store(entry, key, version, expires_at, value_type, value)?;
                Some(version)
            }
        };
        Ok(Updated { answer: (), version, copied_bytes })
    }

    /// The changes that were not written to the commit log yet.
    #[inline]
    #[must_use]
    pub fn journal(&self) -> &Journal {
        &self.table.journal
    }

    /// Takes the next step of a pass that empties sparse slabs. It never waits for a shard.
    pub fn defragment(&self, pass: &mut Defragmenter) -> Defragmented {
        self.table.defragment(pass)
    }

    /// Takes a short step that moves the recent keys of quiet shards into their tables. Returns whether more are due.
    pub fn settle(&self, settler: &mut Settler) -> bool {
        loop {
            if let Poll::Ready(has_more) = self.settle_next(settler) {
                return has_more;
            }
        }
    }

    /// Takes the next piece of such a step, which settles at most one shard.
    pub fn settle_next(&self, settler: &mut Settler) -> Poll<bool> {
        settler.advance(&self.table)
    }

    /// Number of cells, including expired ones that were not swept yet.
    #[must_use]
    pub fn len(&self) -> usize {
        self.counts(Spaces::ALL).cells
    }

    /// The shard of the keys with this hash.
    #[must_use]
    pub fn shard_of(&self, hash: KeyHash) -> usize {
        self.table.shard_of(hash.token())
    }

    /// The shard with the most cells, their number, and the number of shards.
    #[must_use]
    pub fn greatest_shard(&self) -> (usize, usize, usize) {
        let (shard, cells) = self.table.greatest();
        (shard, cells, self.table.shards())
    }

    /// A shard with at least so many cells, and their number. The search reads only tables that are large enough.
    #[must_use]
    pub fn shard_with_cells(&self, cells_min: usize) -> Option<(usize, usize)> {
        self.table.shard_with_cells(cells_min)
    }

    /// The numbers of cells of these spaces.
    #[must_use]
    pub fn counts(&self, spaces: impl Into<Spaces>) -> CellCounts {
        self.table.notes.spaces.total(spaces.into())
    }

    /// Number of dead cells.
    #[must_use]
    pub fn dead_len(&self) -> usize {
        self.counts(Spaces::ALL).dead
    }

    /// Number of keys in all databases, including expired ones that were not swept yet.
    #[must_use]
    pub fn live_len(&self) -> usize {
        self.counts(Spaces::DATABASES).keys()
    }

    /// Number of those keys that have an expiry time.
    #[must_use]
    pub fn expiring_len(&self) -> usize {
        self.counts(Spaces::DATABASES).expiring
    }

    /// Whether there are no cells.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Charges the change of a client's write. Expired keys may be removed for it, and in cache mode others too.
    #[inline]
    fn charge(&self, key: &[u8], exchange: &Exchange) -> Result<(), Unstored> {
        let charged = self.memory.exchange(exchange, Source::Client);
        charged.or_else(|error| self.cache().charge_evicting(key, exchange, error))
    }

    fn remove<G: Exclusive>(&self, entry: Entry<'_, G>, stamp: Stamp) {
        let Freed { values, dead } = entry.remove(stamp);
        self.memory.release(values);
        self.memory.release_dead(dead);
    }

    /// Stores a value; returns how many of its bytes were copied.
    #[inline(always)]
    fn store<G: Exclusive>(
        &self,
        mut entry: Entry<'_, G>,
        key: &[u8],
        version: Version,
        expires_at: Option<WallTime>,
        value_type: ValueType,
        value: NewValue<'_>,
    ) -> Result<usize, Unstored> {
        // A new expiry time is no new data.
        let keeps_value = || matches!(value, NewValue::Unchanged);
        self.journal().check_space().or_else(|full| match keeps_value() {
            true => self.memory().charge_reserve(0, Portion::Whole, full),
            false => Err(full),
        })?;
        let mut digits = itoa::Buffer::new();
        let present_bytes = || entry.cell().map_or(0, |cell| cell.value().len());
        let Some((kept_bytes, added)) = parts_of(value, present_bytes, &mut digits) else {
            return self.store_changed(entry, key, version, expires_at, value);
        };
        if entry.overwrite((version, expires_at), value_type, (kept_bytes, added)) {
            entry.record_change();
            entry.unlock();
            return Ok(added.len());
        }
        self.store_anew(entry, key, (version, expires_at, value_type), value, kept_bytes, added)
    }

    /// Stores a value in a new cell: so many bytes of the present one, and then those that are `added`.
    #[inline(never)]
    fn store_anew<G: Exclusive>(
        &self,
        entry: Entry<'_, G>,
        key: &[u8],
        (version, expires_at, value_type): (Version, Option<WallTime>, ValueType),
        value: NewValue<'_>,
        kept_bytes: usize,
        added: &[u8],
    ) -> Result<usize, Unstored> {
        let keeps_value = || matches!(value, NewValue::Unchanged);
        let bytes = cell_bytes(key.len(), kept_bytes + added.len(), expires_at.is_some());
        let growth = entry.growth_bytes();
        let exchange = Exchange::new(entry.cell(), bytes, false, growth);
        if keeps_value() {
            self.memory().charge_kept_value(&exchange)?;
        } else {
            self.charge(key, &exchange)?;
        }
        let kept = entry.cell().map_or(&[][..], |cell| &cell.value()[..kept_bytes]);
        let make = || Cell::new(version, expires_at, key, kept, added);
        let length = kept.len() + added.len();
        let (cell, copied_bytes) = match value {
            NewValue::Shared(bytes) if is_long(bytes) => {
                (Cell::holding(version, expires_at, key, bytes.clone()), length)
            }
            // The request was already charged for copying a new value.
            NewValue::Bytes(_) => (make(), 0),
            _ => (make(), length),
        };
        self.put_cell(entry, cell.of_type(value_type), growth);
        Ok(copied_bytes)
    }

    /// Puts a cell into its slot, and releases what was charged beyond the actual growth of the table.
    #[inline]
    fn put_cell<G: Exclusive>(&self, entry: Entry<'_, G>, cell: Cell, charged_growth: i64) {
        self.memory.release(charged_growth - entry.put(cell));
    }
}

/// How many bytes of the present value a new one keeps, and those that follow them. Returns `None` if the new value is
/// stored as a patch.
#[inline(always)]
fn parts_of<'v>(
    value: NewValue<'v>,
    present_bytes: impl Fn() -> usize,
    digits: &'v mut itoa::Buffer,
) -> Option<(usize, &'v [u8])> {
    Some(match value {
        NewValue::Bytes(bytes) => (0, bytes),
        NewValue::Shared(bytes) => (0, &bytes[..]),
        NewValue::Integer(number) => (0, digits.format(number).as_bytes()),
        NewValue::Appended(suffix) if present_bytes() <= PATCHED_BYTES_ABOVE => (present_bytes(), suffix),
        NewValue::Unchanged if present_bytes() <= PATCHED_BYTES_ABOVE => (present_bytes(), &[][..]),
        NewValue::Appended(_) | NewValue::Unchanged | NewValue::Spliced { .. } | NewValue::Patched(_) => {
            return None;
        }
    })
}

#[inline]
fn charged(cell: &Cell) -> i64 {
    cell.charged_bytes() as i64
}

#[inline(always)]
fn live(cell: Option<CellRef<'_>>, now: WallTime) -> Option<LiveCell<'_>> {
    let cell = cell?;
    is_live(&cell, now).then_some(LiveCell(cell))
}

/// Whether the cell has a value that has not expired.
#[inline(always)]
fn is_live(cell: &Cell, now: WallTime) -> bool {
    // `never_expires` is false for dead cells.
    cell.never_expires() || (cell.dead_kind().is_none() && !expired(cell, now))
}

#[inline]
fn expired(cell: &Cell, now: WallTime) -> bool {
    cell.expires_at().is_some_and(|at| at <= now)
}

#[cfg(test)]
mod tests;
