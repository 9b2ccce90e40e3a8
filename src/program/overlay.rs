//! The cells as a program sees them: its own writes, over the cells that are at hand.
//!
//! Invariant: nothing below the overlay changes. The keys and bytes in the overlay are bounded, and its buffers serve
//! the next program too.

use hashbrown::HashTable;

use crate::LookupCounter;
use crate::config::program::{ASSEMBLED_BYTES_MIN, ASSEMBLED_SHARE, WRITTEN_BYTES_BOUND};
use crate::estimates::Estimates;
use crate::source::{Found, Source};
use crate::written::{FIRST_KEPT_BYTES_MAX, Written};
use annulus_command::CommandError;
use annulus_command::cells::Cells;
use annulus_command::collections::{Change, CollectionCells, Derive};
use annulus_command::config::program::KEPT_BYTES_MAX;
use annulus_command::config::work::UNMETERED_BYTES_MAX;
use annulus_command::events::Events;
use annulus_command::program_error::ProgramError;
use annulus_core::config::link::LONG_VALUE_BYTES_MIN;
use annulus_core::patch::{Draft, View};
use annulus_core::types::{KeyHash, ValueType, Version, WallTime};
use annulus_value::collection::{Compaction, Meter};
use annulus_value::demand::{Demand, Portion, Purpose};
use annulus_value::mutation::{Current, Edited, Mutation};

/// Number of entries whose buffers are kept.
const KEPT_KEYS_MAX: usize = 64;

/// The keys that a program has written.
#[derive(Default)]
pub struct Writes {
    /// The first `count` of them are in use.
    entries: Vec<Written>,
    count: usize,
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
            self.places.clear();
        }
        self.count = 0;
        self.bytes = 0;
        self.demand = Demand::default();
    }

    #[inline]
    fn place(&self, hash: KeyHash, key: &[u8]) -> Option<usize> {
        if self.places.is_empty() { None } else { self.search(hash, key) }
    }

    fn search(&self, hash: KeyHash, key: &[u8]) -> Option<usize> {
        self.places.find(hash.0, |place| self.entries[*place].key == key).copied()
    }

    /// Prepares the first unused entry for a key that is as it was `found`, and returns its place.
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

    /// The bytes that are counted for the entry at `place`.
    fn counted_bytes(&self, place: usize) -> usize {
        self.as_slice()
            .get(place)
            .map_or(0, |written| written.key.len() + written.new.edits.allocated_bytes())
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
    pub protocol: u8,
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
        self.writes.place(KeyHash::of(key, self.hash_seed), key).map(|place| &self.writes.entries[place])
    }

    #[inline]
    fn found(&mut self, key: &[u8]) -> Option<Found<'_>> {
        let hash = KeyHash::of(key, self.hash_seed);
        let Some(place) = self.writes.place(hash, key) else {
            let found = self.source.get(hash, key);
            self.lookups.last = Some(found.is_some());
            return found;
        };
        self.lookups.last = Some(self.writes.entries[place].exists);
        self.found_at(place)
    }

    fn found_at(&self, place: usize) -> Option<Found<'_>> {
        let written = &self.writes.entries[place];
        let new = written.new_value()?;
        let below = written.below(self.source);
        Some(Found::written(new, new.base.as_deref().unwrap_or(below), self.now))
    }

    /// Passes the key's entry and the base of its edits to `write`, which returns whether it has changed the entry.
    #[inline]
    fn write(
        &mut self,
        key: &[u8],
        write: impl FnOnce(&mut Written, &[u8]) -> Result<bool, CommandError>,
    ) -> Result<(), CommandError> {
        let hash = KeyHash::of(key, self.hash_seed);
        let writes = &mut *self.writes;
        let own_base;
        let (place, base) = match writes.place(hash, key) {
            Some(place) => {
                own_base = writes.entries[place].new.base.clone();
                (place, own_base.as_deref().unwrap_or(writes.entries[place].below(self.source)))
            }
            None => {
                let found = self.source.get(hash, key);
                (writes.prepare(hash, key, found), found.map_or(&[][..], |found| found.cell.value))
            }
        };
        let counted_bytes = writes.counted_bytes(place);
        let existed = writes.entries[place].exists;
        let edited_copy = writes.entries[place].edits_copy();
        let is_first_edit = base.len() > UNMETERED_BYTES_MAX && counted_bytes <= key.len();
        let is_changed = write(&mut writes.entries[place], base);
        // A buffer that once held a long value would be neither counted nor freed.
        writes.entries[place].new.edits.shrink_to(if place == 0 {
            FIRST_KEPT_BYTES_MAX
        } else {
            4 * KEPT_BYTES_MAX
        });
        if !is_changed? {
            return Ok(());
        }
        writes.demand.record(self.purpose);
        self.events.on_change(existed, writes.entries[place].exists);
        if place == writes.count {
            writes.places.insert_unique(hash.0, place, |place| writes.entries[*place].hash);
            writes.count += 1;
        }
        // A collection may be far longer than any request.
        if let WriteLimit::Record { bytes_max, .. } = &mut self.limit
            && writes.entries[place].new.value_type.is_collection()
        {
            *bytes_max = WRITTEN_BYTES_BOUND;
        }
        let written = &writes.entries[place];
        let edits_shared = is_first_edit && written.edits_below() && self.source.copies_to_change(hash, key);
        if edits_shared || !edited_copy && written.edits_copy() {
            // The commit will copy it. A spent meter ends the program after this command.
            let _ = self.meter.charge_copy(0, writes.entries[place].new.edits.value_bytes());
        }
        if !writes.entries[place].exists {
            self.source.forget(hash, key);
        }
        let bytes = writes.counted_bytes(place);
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
        self.write(key, |written, _| {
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

    fn protocol(&self) -> u8 {
        self.protocol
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
            _ => self.write(key, |written, base| Ok(written.put(base, mutation))),
        }
    }
}

impl CollectionCells for Overlay<'_> {
    fn compaction(&self) -> Compaction {
        self.compaction
    }

    fn speaks(&self, version: u8) -> bool {
        self.protocol >= version
    }

    fn check_memory(&mut self) -> Result<(), CommandError> {
        self.check_limit(self.source.allocated_bytes());
        self.exceeded.clone().map_or(Ok(()), |error| Err(error.into()))
    }

    fn estimated(&mut self, key: &[u8], estimate: Derive) -> Result<i64, CommandError> {
        let hash = KeyHash::of(key, self.hash_seed);
        if !self.source.has_final_versions() || self.writes.place(hash, key).is_some() {
            return estimate(self.open(key));
        }
        let Some(found) = self.source.get(hash, key) else { return estimate(None) };
        self.estimates.of(hash, found, estimate)
    }

    fn open(&mut self, key: &[u8]) -> Option<(ValueType, View<'_>)> {
        self.found(key).map(|found| (found.cell.value_type, found.view()))
    }

    fn view(&self, key: &[u8]) -> Option<(ValueType, View<'_>)> {
        let hash = KeyHash::of(key, self.hash_seed);
        let found = match self.writes.place(hash, key) {
            Some(place) => self.found_at(place),
            None => self.source.get_again(hash, key),
        };
        found.map(|found| (found.cell.value_type, found.view()))
    }

    fn change(&mut self, key: &[u8], value_type: ValueType, change: Change<'_>) -> Result<(), CommandError> {
        let bytes_max = self.collection_bytes_max;
        let result = self.write(key, |written, base| written.change(base, value_type, bytes_max, change));
        // The edits cannot be undone, so the program ends.
        match &result {
            Err(CommandError::Damaged) => self.exceeded = Some(ProgramError::Damaged),
            Err(CommandError::Program(error)) => self.exceeded = Some(error.clone()),
            _ => {}
        }
        result
    }

    fn remove(&mut self, key: &[u8]) -> Result<(), CommandError> {
        self.write(key, |written, _| Ok(written.remove()))
    }
}
