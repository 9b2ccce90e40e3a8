//! Fills a store from its snapshot and its commit log, or from the groups of a mirror's primary.
//!
//! Invariant: of two cells of a key the one with the higher rank stays, as in a replica, so a snapshot may have later
//! cells than the beginning of the log that follows it. A cell that was stored again after its removal stays, even if
//! its version is the same. A patch applies only to the very value that it was made from; one without that base is
//! damage, unless a later record replaces or removes its key. Nothing is refused for memory, and no client
//! changes the store meanwhile.

mod defragmenting;
mod expired_values;
mod expiry;
mod follow;
mod lower;
mod replace;
mod select;

use std::collections::HashMap;

use hashbrown::HashTable;

use crate::cell::peer_cell::rank;
use crate::cell::unresolved::is_unresolved;
use crate::cell::{Cell, DeadCellKind};
use crate::config::{CELLS_AHEAD, SLOTS_AHEAD};
use crate::memory::{Exchange, hollow_bytes};
use crate::table::entry::Entry;
use crate::{Garbage, Store};
use annulus_core::cell_size::cell_bytes;
use annulus_core::cells::Source;
use annulus_core::cells::cell::{Cell as PeerCell, Content};
use annulus_core::encoding::record::Record;
use annulus_core::patch::Difference;
use annulus_core::position::GroupPosition;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::space::{Space, Spaces};
use annulus_core::types::{KeyHash, Stamp, Token, TokenSpan, Version};
use defragmenting::Passes;
pub use expired_values::ExpiredValues;
use expired_values::Sweeps;
pub use select::{KeyFilter, Wanted};

/// What a follower's loader remembers from one batch of groups to the next.
#[derive(Default)]
pub struct Followed {
    latest: Stamp,
    unpatched: HashMap<Box<[u8]>, Version>,
}

/// About the length of a short record.
const RECORD_BYTES_USUAL: usize = 48;

/// The removal of a key's cells up to a stamp.
struct Removal<'g> {
    /// Its place among the removals and flushes of the store that has made it.
    number: u64,
    key: &'g [u8],
    /// The hash of the key, unless another loader has its shard.
    hash: Option<KeyHash>,
    until: Stamp,
}

/// Why a store is loaded.
enum Purpose<'s> {
    /// Its node starts. The memory limit is lifted until all is loaded.
    Starting { memory_bytes_max: Option<u64> },
    /// It follows a primary. The keys from this token on are still to come, and flushes leave this garbage.
    Following { missing_from: Option<Token>, garbage: Vec<Garbage> },
    /// It applies the groups that have passed a page of a copy, to the keys of that page only.
    CompletingPage(TokenSpan),
    /// A tool reads some of its keys.
    Selecting(KeyFilter<'s>),
}

/// A store that is being loaded.
pub struct Loader<'s> {
    store: &'s Store,
    /// Whether memory is reserved for the dead cells that values leave when they expire, as in a cluster.
    reserves: bool,
    /// It loads the shards whose numbers leave the first as the remainder of a division by the second.
    part: (usize, usize),
    purpose: Purpose<'s>,
    /// The position that the last group has named.
    position: GroupPosition,
    /// The highest stamp of all.
    latest: Stamp,
    /// The keys that have a patch without its base, each with the highest version of such a patch.
    unpatched: HashMap<Box<[u8]>, Version>,
    /// Only a loader that [frees](Self::freeing) expired values has these …
    sweeps: Option<Sweeps>,
    /// … and only one that [empties](Self::defragmenting) sparse slabs has these.
    passes: Option<Passes>,
}

impl<'s> Loader<'s> {
    /// Begins to load an empty store.
    #[must_use]
    pub fn new(store: &'s Store, reserves: bool) -> Self {
        let memory_bytes_max = store.memory().bytes_max();
        store.memory().set_bytes_max(None);
        Self { reserves, ..Self::for_purpose(store, Purpose::Starting { memory_bytes_max }) }
    }

    /// Has it empty sparse slabs.
    #[must_use]
    pub fn defragmenting(self) -> Self {
        Self { passes: Some(Passes::default()), ..self }
    }

    /// Begins to load some keys into an empty store that no node will use.
    #[must_use]
    pub fn selecting(store: &'s Store, filter: KeyFilter<'s>) -> Self {
        store.memory().set_bytes_max(None);
        Self::for_purpose(store, Purpose::Selecting(filter))
    }

    /// What is to be applied of the record of a key.
    #[inline]
    fn selected<'r>(&self, key: &'r [u8], record: Record<'r>) -> Option<Record<'r>> {
        let Purpose::Selecting(filter) = self.purpose else { return Some(record) };
        match filter(key) {
            Wanted::Nothing => None,
            Wanted::Name => Some(select::without_value(key, record)),
            Wanted::Value => Some(record),
        }
    }

    fn for_purpose(store: &'s Store, purpose: Purpose<'s>) -> Self {
        Self {
            store,
            reserves: false,
            part: (0, 1),
            purpose,
            position: GroupPosition::default(),
            latest: Stamp(0),
            unpatched: HashMap::new(),
            sweeps: None,
            passes: None,
        }
    }

    /// The store that it fills.
    #[must_use]
    pub const fn store(&self) -> &'s Store {
        self.store
    }

    /// The position of a mirror's member after the groups so far. It is the default unless the last group names one.
    #[must_use]
    pub const fn position(&self) -> GroupPosition {
        self.position
    }

    /// The highest stamp that it has met.
    #[must_use]
    pub const fn latest(&self) -> Stamp {
        self.latest
    }

    /// Divides the shards among `count` loaders. Each must get all groups, and all must be finished after the last.
    pub fn divide(self, count: usize) -> impl Iterator<Item = Self> {
        let memory_bytes_max = self.limit_afterwards();
        let purpose = move || Purpose::Starting { memory_bytes_max };
        (0..count).map(move |index| Self {
            part: (index, count),
            unpatched: HashMap::new(),
            purpose: purpose(),
            sweeps: self.sweeps.clone(),
            passes: self.passes.filter(|_| index == 0),
            ..self
        })
    }

    /// The hash of a key in one of its shards.
    fn own_hash(&self, key: &[u8]) -> Option<KeyHash> {
        let hash = self.store.hash(key);
        let is_own = match self.purpose {
            Purpose::Starting { .. } => self.store.table.shard_of(hash.token()) % self.part.1 == self.part.0,
            Purpose::Following { missing_from, .. } => {
                seeded_bug!(MissingKeysApplied => return Some(hash));
                missing_from.is_none_or(|missing| hash.token() < missing)
            }
            Purpose::CompletingPage(span) => (span.first..=span.last).contains(&hash.token()),
            Purpose::Selecting(_) => true,
        };
        is_own.then_some(hash)
    }

    fn limit_afterwards(&self) -> Option<u64> {
        match self.purpose {
            Purpose::Starting { memory_bytes_max } => memory_bytes_max,
            _ => self.store.memory().bytes_max(),
        }
    }

    /// Applies a page of a snapshot, to whichever shards; `None` if it is malformed.
    pub fn apply_page(&mut self, page: &[u8]) -> Option<()> {
        Record::all(page).try_for_each(|record| {
            let record @ Record::Stored { key, cell } = record? else { return None };
            match self.selected(key, record) {
                Some(Record::Stored { cell, .. }) => self.put(self.store.hash(key), key, &cell),
                _ => self.latest = self.latest.max(cell.version.stamp),
            }
            Some(())
        })?;
        if let Some(sweeps) = &mut self.sweeps {
            sweeps.share_count();
        }
        Some(())
    }

    /// Ends the snapshot, when all loaders have applied their pages. Cells up to `floor` were removed before it.
    pub fn end_snapshot(&mut self, floor: Stamp) {
        self.latest = self.latest.max(floor);
        self.store.bulk().take_changed(drop);
    }

    /// Applies the records of a group; `None` if one is malformed.
    pub fn apply(&mut self, group: &[u8]) -> Option<()> {
        self.sweep_before(group);
        if let Some(passes) = &mut self.passes {
            passes.run_before(&self.store.table, group.len());
        }
        self.apply_records(Record::all(group), group.len() / RECORD_BYTES_USUAL)
    }

    /// The same for about `count` records.
    fn apply_records<'g>(
        &mut self,
        records: impl Iterator<Item = Option<Record<'g>>>,
        count: usize,
    ) -> Option<()> {
        let mut removals = 0;
        let mut drops = Vec::new();
        let mut flushes = Vec::new();
        let mut changes = Vec::with_capacity(count.min(1 << 12));
        self.position = GroupPosition::default();
        for record in records {
            match record? {
                Record::Dropped { key, until, number } => {
                    let hash = self.own_hash(key);
                    if let Some(hash) = hash.filter(|_| drops.len() < SLOTS_AHEAD) {
                        self.store.prefetch_slot(hash);
                    }
                    drops.push(Removal { number, key, hash, until });
                }
                Record::Cleared { until, number, spaces } => flushes.push((number, until, spaces)),
                record @ (Record::Stored { key, .. } | Record::Patched { key, .. }) => {
                    let Some(record) = self.selected(key, record) else { continue };
                    let Some(hash) = self.own_hash(key) else { continue };
                    if changes.len() < SLOTS_AHEAD {
                        self.store.prefetch_slot(hash);
                    }
                    changes.push((hash, key, removals, record));
                }
                Record::Removals(number) => removals = number,
                Record::Position { position, .. } => self.position = position,
            }
        }
        // A follower logs what it applies. So that a flush can be undone, exactly the earlier changes precede it there.
        let keeps_order = !flushes.is_empty() && matches!(self.purpose, Purpose::Following { .. });
        if keeps_order {
            flushes.sort_by_key(|flush| flush.0);
            drops.sort_by_key(|drop| drop.number);
            changes.sort_by_key(|change| change.2);
        }
        let mut drops = &drops[..];
        let mut changes = &changes[..];
        let mut cleared = [0; Spaces::PLACES];
        for (number, until, spaces) in flushes {
            if keeps_order {
                let earlier_drops = drops.split_off(..drops.partition_point(|drop| drop.number < number))?;
                let earlier = changes.split_off(..changes.partition_point(|change| change.2 < number))?;
                self.apply_to_keys(earlier_drops, earlier, &cleared);
            }
            self.clear(until, spaces);
            spaces.iter().map(Space::place).for_each(|at| cleared[at] = number.max(cleared[at]));
        }
        self.apply_to_keys(drops, changes, &cleared);
        Some(())
    }

    /// Applies numbered removals, and the changes that outlast them. Each change has the number of the last removal
    /// before it, and `cleared` that of each space's last flush.
    fn apply_to_keys(
        &mut self,
        drops: &[Removal<'_>],
        changes: &[(KeyHash, &[u8], u64, Record<'_>)],
        cleared: &[u64; Spaces::PLACES],
    ) {
        // The last removal of each key. Only changes need it.
        let mut dropped: HashTable<(KeyHash, &Removal<'_>)> = HashTable::new();
        for (index, removal) in drops.iter().enumerate() {
            self.prefetch_ahead(drops, index, |removal| removal.hash);
            self.remove_hashed(removal.hash, removal.key, removal.until);
            let Some(hash) = removal.hash.filter(|_| !changes.is_empty()) else { continue };
            let entry = dropped.entry(hash.0, |(_, last)| last.key == removal.key, |(hash, _)| hash.0);
            let (_, last) = entry.or_insert((hash, removal)).into_mut();
            if removal.number > last.number {
                *last = removal;
            }
        }
        let mut patches = Vec::new();
        for (index, &(hash, key, removals, ref record)) in changes.iter().enumerate() {
            self.prefetch_ahead(changes, index, |change| Some(change.0));
            let cleared = cleared[Space::of(key).0.place()];
            let last = dropped.find(hash.0, |(_, last)| last.key == key);
            if removals < last.map_or(cleared, |(_, last)| cleared.max(last.number)) {
                continue;
            }
            self.store.table.notes.record_changed(self.store.table.shard_of(hash.token()));
            match record {
                Record::Stored { cell, .. } => self.put(hash, key, cell),
                Record::Patched { version, .. } => patches.push((*version, hash, *record)),
                _ => {}
            }
        }
        // Different threads may have recorded the patches of one key.
        let order = |(version, ..): &(Version, _, _)| {
            seeded_bug!(PatchesReplayedAsWritten => return Version::default());
            *version
        };
        patches.sort_by_key(order);
        patches.into_iter().for_each(|(_, hash, patched)| self.patch(hash, patched));
    }

    /// Keeps prefetching the keys of the records that follow the one with this index.
    #[inline(always)]
    fn prefetch_ahead<T>(&self, records: &[T], index: usize, hash_of: impl Fn(&T) -> Option<KeyHash> + Copy) {
        if index.is_multiple_of(CELLS_AHEAD) {
            let ahead = |by| records.iter().skip(index + by).take(CELLS_AHEAD).filter_map(hash_of);
            ahead(SLOTS_AHEAD).for_each(|hash| self.store.prefetch_slot(hash));
            self.store.prefetch_cells(ahead(CELLS_AHEAD));
        }
    }

    /// Applies a [patch](Record::Patched), unless the key is already as new. That is so if the snapshot has read the
    /// key later, or if the group has a whole cell that is newer.
    fn patch(&mut self, hash: KeyHash, patched: Record<'_>) {
        let Record::Patched { key, base, version, expires_at, patch } = patched else { return };
        self.latest = self.latest.max(version.stamp);
        let store = self.store;
        let entry = store.table.entry(hash, key);
        if let Some(sweeps) = &mut self.sweeps {
            let present_bytes = entry.cell().map_or(usize::MAX, |present| present.value().len());
            sweeps.on_patch(patch.new_bytes().saturating_sub(present_bytes));
        }
        match entry.cell() {
            Some(present) if present.version() >= version => return,
            Some(present)
                if present.version() == base && !present.is_dead() && patch.fits(present.value()) => {}
            _ => {
                self.unpatched.insert(key.into(), version);
                return;
            }
        }
        entry.record_written();
        if is_unresolved(key, expires_at) {
            store.unresolved.on_stored(key);
        }
        let bytes = cell_bytes(key.len(), patch.new_bytes(), expires_at.is_some());
        if let Some(sweeps) = &mut self.sweeps {
            sweeps.on_stored(entry.cell(), bytes, expires_at);
        }
        let mut exchange = Exchange::new(entry.cell(), bytes, false, 0);
        if self.reserves {
            exchange = exchange.reserving(entry.cell(), key.len(), expires_at.is_some());
        }
        store.charge_beyond_limit(&exchange);
        Store::patch(entry, version, expires_at, Difference::Patch(patch));
    }

    /// Number of keys whose last changes could not be applied, because the files lack the values that they were made
    /// from. Such a key has an earlier value, or none.
    #[must_use]
    pub fn unpatched_keys(&self) -> usize {
        self.unpatched().count()
    }

    fn unpatched(&self) -> impl Iterator<Item = &[u8]> {
        let lacking = self.unpatched.iter().filter(|(key, version)| self.store.lacks_version(key, **version));
        lacking.map(|(key, _)| &key[..])
    }

    fn clear(&mut self, until: Stamp, spaces: Spaces) {
        self.latest = self.latest.max(until);
        self.unpatched.retain(|key, version| version.stamp > until || !spaces.contains(Space::of(key).0));
        if let Purpose::Following { garbage, .. } = &mut self.purpose {
            // Any later cell that the store has already is also in this group or a later one.
            self.store.table.record_issued(self.latest);
            return garbage.push(self.store.flush(spaces));
        }
        let table = &self.store.table;
        let shards = match self.purpose {
            Purpose::CompletingPage(span) => table.shard_of(span.first)..table.shard_of(span.last) + 1,
            _ => self.part.0..table.shards(),
        };
        for shard in shards.step_by(self.part.1) {
            if self.store.table.lacks(shard, None, spaces) {
                continue;
            }
            let mut keys: Vec<Box<[u8]>> = Vec::new();
            self.store.table.for_each_in(shard, None, spaces, |cells| {
                let old = cells.filter(|(_, cell)| cell.version().stamp <= until);
                keys.extend(old.map(|(_, cell)| cell.key().into()));
            });
            keys.iter().for_each(|key| self.remove(key, until));
        }
    }

    /// Ends loading. New versions will be above all that were loaded or removed.
    pub fn finish(mut self) {
        self.free_expired();
        self.store.memory().set_bytes_max(self.limit_afterwards());
        self.store.table.record_latest(self.latest);
    }

    fn put(&mut self, hash: KeyHash, key: &[u8], cell: &PeerCell<'_>) {
        self.latest = self.latest.max(cell.version.stamp);
        let store = self.store;
        let mut entry = store.table.entry(hash, key);
        if entry.cell().is_some_and(|present| rank(present) >= cell.rank()) {
            return;
        }
        if let Some(sweeps) = &mut self.sweeps {
            match cell.content {
                Content::Value { value, expires_at: at @ Some(_), .. } => {
                    sweeps.on_stored(entry.cell(), cell_bytes(key.len(), value.len(), true), at);
                }
                _ => sweeps.record_removed(entry.cell()),
            }
        }
        entry.record_written();
        if let Content::Value { value, value_type, .. } = cell.content {
            entry.record_fields(value_type, value);
        }
        if let Content::Value { value, expires_at, value_type } = cell.content
            && !is_unresolved(key, expires_at)
            && entry.overwrite((cell.version, expires_at), value_type, (0, value))
        {
            return entry.record_change();
        }
        let new = cell_of(key, cell);
        if !new.is_dead() && is_unresolved(key, new.expires_at()) {
            store.unresolved.on_stored(key);
        }
        let (exchange, growth) = exchange_for(&entry, &new, self.reserves);
        store.charge_beyond_limit(&exchange);
        store.put_cell(entry, new, growth);
    }

    /// Removes the cell of a key if it is not newer than `until`.
    fn remove(&mut self, key: &[u8], until: Stamp) {
        self.remove_hashed(self.own_hash(key), key, until);
    }

    /// The same with the key's [own hash](Self::own_hash).
    fn remove_hashed(&mut self, hash: Option<KeyHash>, key: &[u8], until: Stamp) {
        self.latest = self.latest.max(until);
        let Some(hash) = hash else { return };
        if self.unpatched.get(key).is_some_and(|version| version.stamp <= until) {
            self.unpatched.remove(key);
        }
        let entry = self.store.table.entry(hash, key);
        let Some(cell) = entry.cell().filter(|cell| cell.version().stamp <= until) else { return };
        if let Some(sweeps) = &mut self.sweeps {
            sweeps.record_removed(Some(cell));
        }
        let reserved = self.reserves && cell.expires();
        self.store.remove(entry, until);
        if reserved {
            self.store.memory.release_reserved(hollow_bytes(key.len()));
        }
    }
}

fn cell_of(key: &[u8], cell: &PeerCell<'_>) -> Cell {
    let dead = |kind| Cell::dead(cell.version, kind, key);
    match cell.content {
        Content::Value { value, expires_at, value_type } => {
            Cell::new(cell.version, expires_at, key, &[], value).of_type(value_type)
        }
        Content::Tombstone => dead(DeadCellKind::Tombstone),
        Content::Expired => dead(DeadCellKind::Expired),
        Content::Hollow { expires_at } => dead(DeadCellKind::Hollow { expires_at }),
    }
}

/// The memory for a cell that is about to be put into `entry`, and the growth of the table in it.
fn exchange_for(entry: &Entry<'_>, new: &Cell, reserves: bool) -> (Exchange, i64) {
    let growth = entry.growth_bytes();
    let exchange = Exchange::new(entry.cell(), new.charged_bytes(), new.is_dead(), growth);
    (
        if reserves { exchange.reserving(entry.cell(), new.key().len(), new.expires()) } else { exchange },
        growth,
    )
}

impl Store {
    /// Whether a key has no cell, or one below this version.
    fn lacks_version(&self, key: &[u8], version: Version) -> bool {
        self.replica().inspect(self.hash(key), key, |cell| cell.is_none_or(|cell| cell.version < version))
    }

    /// Charges a change. Only a follower's store has a limit meanwhile, and that has no dead cells.
    fn charge_beyond_limit(&self, exchange: &Exchange) {
        if self.memory.exchange(exchange, Source::Repair).is_err() {
            self.memory.charge_anyway(exchange.values_bytes());
        }
    }
}

/// The changes of a store that belong to loading it, from its files or from a primary.
#[derive(Clone, Copy)]
pub struct Loading<'s> {
    pub(crate) store: &'s Store,
}

impl Store {
    /// The changes of this store that belong to loading it, from its files or from a primary.
    #[inline(always)]
    #[must_use]
    pub const fn loading(&self) -> Loading<'_> {
        Loading { store: self }
    }
}
