//! The cells as a program sees them: its own writes, over the cells that are at hand.
//!
//! Invariant: nothing below the overlay changes. A key is copied into it when it is first written, and the keys and
//! bytes in it are bounded. Its buffers serve the next program too.

use hashbrown::HashTable;

use crate::cells::lock::Expiring;
use crate::command::CommandError;
use crate::command::cells::Cells;
use crate::command::mutation::{Current, Mutation};
use crate::command::program_error::ProgramError;
use crate::config::program::{KEPT_BYTES_MAX, KEYS_MAX};
use crate::types::{KeyHash, Stamp, Version, WallTime};

/// Number of entries whose buffers are kept.
const KEPT_KEYS_MAX: usize = 64;

/// The cells under an overlay.
pub(crate) trait Source {
    /// The live cell of a key. If the key is not at hand, the source notes that and may answer anything: its owner then
    /// drops the result of the evaluation, fetches the key, and evaluates again.
    fn get(&mut self, hash: KeyHash, key: &[u8]) -> Option<Current<'_>>;
}

/// A key that a program has written.
#[derive(Default)]
pub(crate) struct Written {
    hash: u64,
    pub(crate) key: Vec<u8>,
    value: Vec<u8>,
    expires_at: Option<WallTime>,
    exists: bool,
    /// Whether the key existed before the program.
    pub(crate) existed: bool,
}

impl Written {
    pub(crate) const fn hash(&self) -> KeyHash {
        KeyHash(self.hash)
    }

    /// The new value; `None` if the key is removed.
    pub(crate) fn new_value(&self) -> Option<Expiring<'_>> {
        self.exists.then_some((&self.value, self.expires_at))
    }
}

/// The keys that a program has written.
#[derive(Default)]
pub(crate) struct Writes {
    /// The first `count` of them are in use.
    entries: Vec<Written>,
    count: usize,
    places: HashTable<usize>,
    bytes: usize,
}

impl Writes {
    pub(crate) fn as_slice(&self) -> &[Written] {
        &self.entries[..self.count]
    }

    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Forgets all writes, and frees large buffers.
    pub(crate) fn clear(&mut self) {
        if self.count > KEPT_KEYS_MAX || self.bytes > KEPT_BYTES_MAX {
            *self = Self::default();
        }
        self.places.clear();
        (self.count, self.bytes) = (0, 0);
    }

    fn place(&self, hash: KeyHash, key: &[u8]) -> Option<usize> {
        self.places.find(hash.0, |place| self.entries[*place].key == key).copied()
    }

    /// Adds a key that has this value so far.
    fn add(&mut self, hash: KeyHash, key: &[u8], value: &[u8], existed: bool) -> usize {
        let Self { entries, count, places, bytes } = self;
        if entries.len() == *count {
            entries.push(Written::default());
        }
        let written = &mut entries[*count];
        key.clone_into(&mut written.key);
        value.clone_into(&mut written.value);
        (written.hash, written.existed) = (hash.0, existed);
        places.insert_unique(hash.0, *count, |place| entries[*place].hash);
        (*count, *bytes) = (*count + 1, *bytes + key.len() + value.len());
        *count - 1
    }
}

/// The cells of a running program.
pub(crate) struct Overlay<'a> {
    pub(super) source: &'a mut dyn Source,
    pub(super) writes: &'a mut Writes,
    pub(super) hash_seed: u64,
    pub(super) now: WallTime,
    pub(super) bytes_max: usize,
    /// The limit that was exceeded, which ends the program.
    pub(super) exceeded: Option<ProgramError>,
}

impl Overlay<'_> {
    /// Counts bytes that the program holds beside its writes.
    pub(super) fn charge(&mut self, bytes: usize) {
        self.writes.bytes += bytes;
        if self.writes.bytes > self.bytes_max {
            self.exceeded = Some(ProgramError::WritesTooMuch(self.bytes_max));
        }
    }

    /// Whether the program has written this key.
    pub(super) fn has_written(&self, key: &[u8]) -> bool {
        self.writes.place(KeyHash::of(key, self.hash_seed), key).is_some()
    }
}

impl Cells for Overlay<'_> {
    type Error = CommandError;

    fn read<R>(&mut self, key: &[u8], read: impl FnOnce(Option<Current<'_>>) -> R) -> R {
        let hash = KeyHash::of(key, self.hash_seed);
        let Some(place) = self.writes.place(hash, key) else { return read(self.source.get(hash, key)) };
        // No client can know this version: no writer has its number.
        let version = Version::last_of(Stamp::at(self.now));
        let written = self.writes.entries[place].new_value();
        read(written.map(|(value, expires_at)| Current { version, expires_at, value }))
    }

    fn put(&mut self, key: &[u8], mutation: Mutation<'_>) -> Result<(), CommandError> {
        let new = match mutation {
            Mutation::Keep => return Ok(()),
            Mutation::Remove => None,
            Mutation::Store { value, expires_at } => Some((value, expires_at)),
        };
        let hash = KeyHash::of(key, self.hash_seed);
        let place = match self.writes.place(hash, key) {
            Some(place) => place,
            None => {
                let before = self.source.get(hash, key).map(|current| current.value);
                if before.is_none() && new.is_none() {
                    return Ok(());
                }
                let is_kept = new.is_some_and(|(value, _)| value.length_from(0).is_some());
                self.writes.add(hash, key, before.filter(|_| is_kept).unwrap_or_default(), before.is_some())
            }
        };
        let written = &mut self.writes.entries[place];
        self.writes.bytes -= written.value.len();
        match new {
            Some((value, _)) => value.apply_to(&mut written.value),
            None => written.value.clear(),
        }
        // A buffer that once held a long value would be neither counted nor freed.
        written.value.shrink_to(KEPT_BYTES_MAX.max(2 * written.value.len()));
        (written.exists, written.expires_at) = (new.is_some(), new.and_then(|(_, expires_at)| expires_at));
        let bytes = written.value.len();
        self.charge(bytes);
        if self.writes.count > KEYS_MAX {
            self.exceeded = Some(ProgramError::TooManyKeys);
        }
        self.exceeded.clone().map_or(Ok(()), |error| Err(error.into()))
    }
}
