//! The preload of a replay: the keys that a recording expects to be there before it has written them.
//!
//! Invariant: a key is written only if it is absent, so that data which the target already has stays as it is. The
//! recording is read once more for this, and the keys are kept in memory until they are sent.

use std::collections::HashMap;
use std::collections::hash_map::Entry as Slot;
use std::time::Duration;

use fastrand::Rng;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{Entry, twitter};
use crate::Protocol;
use crate::load::dialect::{Expected, Recorded};
use crate::load::values::Values;

/// What a request of a recording tells about a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Use {
    /// It finds a string of this length, or of an unknown one.
    Finds(Option<usize>),
    /// It finds nothing, or does not depend on what it finds.
    Other,
    /// It fails unless the key holds a number, so the key gets a single digit.
    Counts,
    /// It might fail on a string, as HSET does, so the key is not preloaded.
    Particular,
}

struct Key {
    database: u32,
    name: Box<[u8]>,
    value_bytes: usize,
}

/// The keys of the requests so far.
pub(super) struct Survey<'a> {
    /// The place among `wanted` of each key that was seen, by its hash.
    seen: HashMap<u64, Option<usize>>,
    wanted: Vec<Option<Key>>,
    /// For the lengths that the recording does not tell.
    values: &'a Values,
    rng: Rng,
}

impl<'a> Survey<'a> {
    pub(super) fn new(values: &'a Values, seed: u64) -> Self {
        Self { seen: HashMap::new(), wanted: Vec::new(), values, rng: Rng::with_seed(seed) }
    }

    /// Notes the next use of a key.
    pub(super) fn note(&mut self, database: u32, name: &[u8], used: Use) {
        match (self.seen.entry(xxh3_64_with_seed(name, database.into())), used) {
            (Slot::Vacant(slot), Use::Finds(length)) => {
                slot.insert(Some(self.wanted.len()));
                let value_bytes = length.unwrap_or_else(|| self.values.draw(&mut self.rng).len());
                self.wanted.push(Some(Key { database, name: name.into(), value_bytes }));
            }
            (Slot::Vacant(slot), _) => _ = slot.insert(None),
            (Slot::Occupied(mut slot), Use::Particular) => {
                if let Some(place) = slot.insert(None) {
                    self.wanted[place] = None;
                }
            }
            (Slot::Occupied(slot), Use::Counts) => {
                let key = slot.get().and_then(|place| self.wanted[place].as_mut());
                if let Some(key) = key {
                    key.value_bytes = 1;
                }
            }
            (Slot::Occupied(_), _) => {}
        }
    }

    /// The writes of the keys to each of `targets`, over so many `connections`.
    pub(super) fn writes(self, protocol: Protocol, targets: usize, connections: usize) -> Writes {
        let keys = self.wanted.into_iter().flatten().collect();
        Writes { keys, protocol, targets, clients: connections / targets * targets, sent: 0 }
    }
}

/// The requests of a preload.
pub(super) struct Writes {
    keys: Vec<Key>,
    protocol: Protocol,
    targets: usize,
    /// A multiple of `targets`. Clients get the connections in their order, and those go to the targets in turn.
    clients: usize,
    sent: usize,
}

impl Writes {
    pub(super) const fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    pub(super) fn next(&mut self) -> Option<Entry> {
        let key = self.keys.get(self.sent / self.targets)?;
        let client = (self.sent % self.clients) as u64;
        self.sent += 1;
        let bytes = twitter::addition(&key.name, key.value_bytes, self.protocol);
        let expected = Expected::of(&["SET"]);
        let request = Recorded { bytes, expected, database: Some(key.database), ..Recorded::default() };
        Some(Entry { at: Duration::ZERO, client, place: 0, request })
    }
}
