//! The cells as a program sees them: its own writes, over the cells that are at hand.
//!
//! Invariant: nothing below the overlay changes. The keys and bytes in the overlay are bounded, and its buffers serve
//! the next program too.

use hashbrown::HashTable;

use crate::LookupCounter;
use crate::config::WRITTEN_BYTES_BOUND;
use crate::estimates::Estimates;
use crate::source::{Found, Source};
use crate::written::{FIRST_KEPT_BYTES_MAX, Written};
use annulus_command::CommandError;
use annulus_command::cells::Cells;
use annulus_command::collections::{Change, CollectionCells, Derive};
use annulus_command::config::{KEPT_BYTES_MAX, UNMETERED_BYTES_MAX};
use annulus_command::events::Events;
use annulus_command::program_error::ProgramError;
use annulus_core::config::LONG_VALUE_BYTES_MIN;
use annulus_core::patch::{Draft, View};
use annulus_core::types::{KeyHash, ValueType, Version, WallTime};
use annulus_value::collection::{Compaction, Meter};
use annulus_value::demand::{Demand, Portion, Purpose};
use annulus_value::mutation::{Current, Edited, Mutation};

/// If a large program has edited so many bytes of a value, and at least this share of it, the helper of a standalone
/// node assembles the new value. Smaller edits are stored, logged and mirrored as a patch.
const ASSEMBLED_BYTES_MIN: usize = 512 << 10;

/// See [`ASSEMBLED_BYTES_MIN`].
const ASSEMBLED_SHARE: usize = 2;

/// Number of entries whose buffers are kept.
const KEPT_KEYS_MAX: usize = 64;

/// So many written keys are found without hashing, by comparing each of them.
const COMPARED_KEYS_MAX: usize = 4;

/// The keys that a program has written.
#[derive(Default)]
pub struct Writes {
    /// The first `count` of them are in use.
    entries: Vec<Written>,
    count: usize,
    /// Their places, if they are more than [`COMPARED_KEYS_MAX`].
    places: HashTable<usize>,
    bytes: usize,
    demand: Demand,
}

impl Writes {
    /// Their share of the reserve of a full node.
    #[inline]
    pub const fn share(&self) -> Portion {
        self.demand.share()
    }

    /// Records that the next writes belong to another request of a command batch.
    pub(crate) fn end_request(&mut self) {
        self.demand.end_request();
    }

    #[inline]
    pub fn as_slice(&self) -> &[Written] {
        &self.entries[..self.count]
    }

    pub const fn bytes(&self) -> usize {
        self.bytes
    }

    /// The same with the entries.
    #[inline]
    pub(crate) const fn allocated_bytes(&self) -> usize {
        self.bytes + self.count * size_of::<Written>()
    }

    /// Makes the whole new value of a key its base, so that storing it copies nothing. It does that only where the copy
    /// costs no more than the edits, or where the commit would have to make it.
    pub fn assemble(&mut self, source: &dyn Source) {
        for written in self.entries[..self.count].iter_mut().filter(|written| written.exists) {
            let edits_copy = written.edits_copy();
            let below = written.below(source);
            let new = &mut written.new;
            let bytes = new.edits.value_bytes();
            let edited_bytes = new.edits.allocated_bytes();
            let copied_bytes = if edits_copy { bytes } else { edited_bytes.min(bytes) };
            if copied_bytes >= ASSEMBLED_BYTES_MIN.max(bytes / ASSEMBLED_SHARE) {
                let base = new.base.as_deref().unwrap_or(below);
                let mut value = std::mem::take(Draft::new(base, &mut new.edits).contiguous_mut());
                value.shrink_to_fit();
                new.share(value.into());
            }
        }
    }

    /// Forgets all writes, and frees large buffers.
    #[inline]
    pub fn clear(&mut self) {
        if self.count > KEPT_KEYS_MAX || self.bytes > FIRST_KEPT_BYTES_MAX {
            *self = Self::default();
        } else if self.count > 0 {
            for written in &mut self.entries[..self.count] {
                written.new.base = None;
            }
            if self.count > COMPARED_KEYS_MAX {
                self.places.clear();
            }
        }
        self.count = 0;
        self.bytes = 0;
        self.demand = Demand::default();
    }

    /// The place of a key that was written, or else its hash.
    #[inline]
    fn place(&self, key: &[u8], hash_seed: u64) -> Result<usize, KeyHash> {
        if self.count > COMPARED_KEYS_MAX {
            return self.search(key, hash_seed);
        }
        let place = self.as_slice().iter().position(|written| written.key == key);
        place.ok_or_else(|| KeyHash::of(key, hash_seed))
    }

    #[inline(never)]
    fn search(&self, key: &[u8], hash_seed: u64) -> Result<usize, KeyHash> {
        let hash = KeyHash::of(key, hash_seed);
        self.places.find(hash.0, |place| self.entries[*place].key == key).copied().ok_or(hash)
    }

    /// Begins to use the entry that was [prepared](Self::prepare).
    #[inline]
    fn add_prepared(&mut self) {
        self.count += 1;
        if self.count > COMPARED_KEYS_MAX {
            self.index_new();
        }
    }

    #[inline(never)]
    fn index_new(&mut self) {
        let hash_at = |place: &usize| self.entries[*place].hash;
        for place in self.places.len()..self.count {
            self.places.insert_unique(hash_at(&place), place, hash_at);
        }
    }

    /// Prepares the first unused entry for a key that is as it was `found`, and returns its place.
    #[inline]
    fn prepare(&mut self, hash: KeyHash, key: &[u8], found: Option<Found<'_>>) -> usize {
        if self.entries.len() == self.count {
            self.entries.push(Written::default());
        }
        let written = &mut self.entries[self.count];
        key.clone_into(&mut written.key);
        written.hash = hash.0;
        written.begin(found);
        self.count
    }
}

/// What limits the writes and messages of a program.
#[derive(Clone, Copy)]
pub enum WriteLimit {
    /// On a standalone node: the bytes of memory that they take.
    Memory(usize),
    /// In a cluster: what the record of a transaction can hold.
    Record { bytes_max: usize, keys_max: usize },
}

impl WriteLimit {
    /// The error of so many bytes in so many keys, if they exceed it.
    #[inline]
    pub(crate) const fn exceeded_by(self, bytes: usize, keys: usize) -> Option<ProgramError> {
        match self {
            Self::Memory(bytes_max) if bytes + keys * size_of::<Written>() > bytes_max => {
                Some(ProgramError::TooMuchMemory(bytes_max))
            }
            Self::Record { bytes_max, .. } if bytes > bytes_max => {
                Some(ProgramError::WritesTooMuch(bytes_max))
            }
            Self::Record { keys_max, .. } if keys > keys_max => Some(ProgramError::TooManyKeys(keys_max)),
            Self::Memory(_) | Self::Record { .. } => None,
        }
    }
}

/// The cells of a running program.
pub struct Overlay<'a> {
    pub source: &'a mut dyn Source,
    pub writes: &'a mut Writes,
    pub(crate) estimates: &'a mut Estimates,
    pub hash_seed: u64,
    pub now: WallTime,
    pub limit: WriteLimit,
    pub collection_bytes_max: usize,
    pub(crate) meter: &'a Meter,
    pub events: &'a Events,
    pub compaction: Compaction,
    /// What the present command is for.
    pub purpose: Purpose,
    /// The limit that was exceeded, which ends the program.
    pub(crate) exceeded: Option<ProgramError>,
    pub(crate) lookups: LookupCounter,
    pub(crate) is_head_only: bool,
}

impl Overlay<'_> {
    /// Counts bytes that the program holds beside its writes.
    pub fn charge(&mut self, bytes: usize) {
        self.writes.bytes += bytes;
        self.check_limit(0);
    }

    /// Ends the program if its writes exceed their limit, together with so many bytes that its source holds.
    #[inline]
    pub(crate) fn check_limit(&mut self, allocated_bytes: usize) {
        if let Some(error) = self.limit.exceeded_by(self.writes.bytes + allocated_bytes, self.writes.count) {
            self.exceeded = Some(error);
        }
    }

    /// Lets the program take a part of the reserve of a full node, although it consumes nothing.
    pub(crate) fn allow_when_full(&mut self) {
        self.writes.demand.record(Purpose::Consumes);
    }

    /// What the program has written to this key, if anything.
    pub fn written(&self, key: &[u8]) -> Option<&Written> {
        self.writes.place(key, self.hash_seed).ok().map(|place| &self.writes.entries[place])
    }

    #[inline]
    fn found(&mut self, key: &[u8]) -> Option<Found<'_>> {
        match self.writes.place(key, self.hash_seed) {
            Ok(place) => {
                self.lookups.last = Some(self.writes.entries[place].exists);
                self.found_at(place)
            }
            Err(hash) => {
                let found = self.source.get(hash, key);
                self.lookups.last = Some(found.is_some());
                found
            }
        }
    }

    fn found_at(&self, place: usize) -> Option<Found<'_>> {
        let written = &self.writes.entries[place];
        let new = written.new_value()?;
        let below = written.below(self.source);
        Some(Found::written(new, new.base.as_deref().unwrap_or(below), self.now))
    }

    /// Passes the key's entry and the base of its edits to `write`, which returns whether it has changed the entry.
    /// Unless the program has changed the key before, `write` also gets what the source has found.
    #[inline]
    fn write(
        &mut self,
        key: &[u8],
        write: impl FnOnce(&mut Written, &[u8], Option<Found<'_>>) -> Result<bool, CommandError>,
    ) -> Result<(), CommandError> {
        let writes = &mut *self.writes;
        let own_base;
        let (place, base, found) = match writes.place(key, self.hash_seed) {
            Ok(place) => {
                let written = &writes.entries[place];
                own_base = written.new.base.clone();
                (place, own_base.as_deref().unwrap_or(written.below(self.source)), None)
            }
            Err(hash) => {
                let found = self.source.get(hash, key);
                (writes.prepare(hash, key, found), found.map_or(&[][..], |found| found.cell.value), found)
            }
        };
        let is_new = place == writes.count;
        let written = &mut writes.entries[place];
        let counted_bytes = if is_new { 0 } else { written.counted_bytes() };
        let existed = written.exists;
        let edited_copy = written.edits_copy();
        let is_first_edit = base.len() > UNMETERED_BYTES_MAX && counted_bytes <= key.len();
        let is_changed = write(written, base, found);
        // A buffer that once held a long value would be neither counted nor freed.
        written.new.edits.shrink_to(if place == 0 { FIRST_KEPT_BYTES_MAX } else { 4 * KEPT_BYTES_MAX });
        if !is_changed? {
            return Ok(());
        }
        self.events.on_change(existed, written.exists);
        // A collection may be far longer than any request.
        if let WriteLimit::Record { bytes_max, .. } = &mut self.limit
            && written.new.value_type.is_collection()
        {
            *bytes_max = WRITTEN_BYTES_BOUND;
        }
        let hash = written.hash();
        let edits_shared = is_first_edit && written.edits_below() && self.source.copies_to_change(hash, key);
        if edits_shared || !edited_copy && written.edits_copy() {
            // The commit will copy it. A spent meter ends the program after this command.
            let _ = self.meter.charge_copy(0, written.new.edits.value_bytes());
        }
        if !written.exists {
            self.source.forget(hash, key);
        }
        let bytes = written.counted_bytes();
        writes.demand.record(self.purpose);
        if is_new {
            writes.add_prepared();
        }
        writes.bytes = writes.bytes.saturating_sub(counted_bytes);
        self.charge(bytes);
        self.exceeded.clone().map_or(Ok(()), |error| Err(error.into()))
    }

    /// The value of a key for another key, if it exists. A long value without edits is shared, if the source can.
    pub(crate) fn duplicate(&mut self, key: &[u8]) -> Result<Option<Edited>, CommandError> {
        let meter = self.meter;
        let hash = KeyHash::of(key, self.hash_seed);
        let Some(found) = self.found(key) else { return Ok(None) };
        let Current { expires_at, value_type, value, .. } = found.cell;
        let bytes = found.view().len();
        let is_base = bytes == value.len() && found.edits.is_none_or(|edits| edits.allocated_bytes() == 0);
        let shared = match self.written(key).and_then(|written| written.new.base.as_ref()) {
            _ if bytes < LONG_VALUE_BYTES_MIN || !is_base => None,
            Some(base) => Some(base.clone()),
            None => self.source.share(hash, key),
        };
        let mut duplicate = Edited { expires_at, value_type, ..Edited::default() };
        if let Some(value) = shared {
            duplicate.share(value);
        } else {
            // The copy is copied again when it is stored.
            meter.charge_copy(0, 2 * bytes)?;
            let copy = self.found(key).map(|found| found.view().whole().into_owned());
            *duplicate.edits.replace() = copy.unwrap_or_default();
        }
        Ok(Some(duplicate))
    }

    /// Gives a key the [duplicate](Self::duplicate) of a value.
    pub(crate) fn put_duplicate(&mut self, key: &[u8], duplicate: Edited) -> Result<(), CommandError> {
        self.write(key, |written, _, _| {
            written.new = duplicate;
            written.exists = true;
            Ok(true)
        })
    }
}

impl Cells for Overlay<'_> {
    fn copy(&mut self, from: &[u8], to: &[u8]) -> Result<(), CommandError> {
        self.duplicate(from)?.map_or(Ok(()), |duplicate| self.put_duplicate(to, duplicate))
    }

    fn read_view<R>(&mut self, key: &[u8], read: impl FnOnce(Option<(Current<'_>, View<'_>)>) -> R) -> R {
        read(self.found(key).map(|found| (found.cell, found.view())))
    }

    fn expect_head(&mut self) {
        self.is_head_only = true;
        self.source.set_head_only(true);
    }

    #[inline]
    fn count_lookup(&mut self) {
        self.lookups.count_last();
        if std::mem::take(&mut self.is_head_only) {
            self.source.set_head_only(false);
        }
    }

    fn events(&self) -> &Events {
        self.events
    }

    fn collection_bytes_max(&self) -> usize {
        self.collection_bytes_max
    }

    fn spend(&mut self, steps: usize) -> Result<(), CommandError> {
        Ok(self.meter.charge(steps)?)
    }

    fn version(&mut self, key: &[u8]) -> Option<Version> {
        self.found(key).map(|found| found.cell.version)
    }

    fn put(&mut self, key: &[u8], mutation: Mutation<'_>) -> Result<(), CommandError> {
        match mutation {
            Mutation::Keep => Ok(()),
            _ => self.write(key, |written, base, _| Ok(written.put(base, mutation))),
        }
    }

    #[inline]
    fn update<'v>(
        &mut self,
        key: &[u8],
        decide: impl FnOnce(Option<(Current<'_>, View<'_>)>) -> Result<Mutation<'v>, CommandError>,
    ) -> Result<(), CommandError> {
        let now = self.now;
        let mut existed = false;
        let result = self.write(key, |written, base, found| {
            existed = written.exists;
            let found = found.or_else(|| Some(Found::written(written.new_value()?, base, now)));
            let mutation = decide(found.map(|found| (found.cell, found.view())))?;
            Ok(written.put(base, mutation))
        });
        self.lookups.last = Some(existed);
        result
    }
}

impl CollectionCells for Overlay<'_> {
    fn compaction(&self) -> Compaction {
        self.compaction
    }

    fn check_memory(&mut self) -> Result<(), CommandError> {
        self.check_limit(self.source.allocated_bytes());
        self.exceeded.clone().map_or(Ok(()), |error| Err(error.into()))
    }

    fn estimated(&mut self, key: &[u8], estimate: Derive) -> Result<i64, CommandError> {
        let (Err(hash), true) = (self.writes.place(key, self.hash_seed), self.source.has_final_versions())
        else {
            return estimate(self.open(key));
        };
        let Some(found) = self.source.get(hash, key) else { return estimate(None) };
        self.estimates.of(hash, found, estimate)
    }

    fn open(&mut self, key: &[u8]) -> Option<(ValueType, View<'_>)> {
        self.found(key).map(|found| (found.cell.value_type, found.view()))
    }

    fn view(&self, key: &[u8]) -> Option<(ValueType, View<'_>)> {
        let found = match self.writes.place(key, self.hash_seed) {
            Ok(place) => self.found_at(place),
            Err(hash) => self.source.get_again(hash, key),
        };
        found.map(|found| (found.cell.value_type, found.view()))
    }

    fn change(&mut self, key: &[u8], value_type: ValueType, change: Change<'_>) -> Result<(), CommandError> {
        let bytes_max = self.collection_bytes_max;
        let result = self.write(key, |written, base, _| written.change(base, value_type, bytes_max, change));
        // The edits cannot be undone, so the program ends.
        match &result {
            Err(CommandError::Damaged) => self.exceeded = Some(ProgramError::Damaged),
            Err(CommandError::Program(error)) => self.exceeded = Some(error.clone()),
            _ => {}
        }
        result
    }

    fn remove(&mut self, key: &[u8]) -> Result<(), CommandError> {
        self.write(key, |written, _, _| Ok(written.remove()))
    }
}
