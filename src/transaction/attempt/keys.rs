//! The keys of an attempt: what is known of each, and what its programs have written.
//!
//! Invariant: a key that has not been read is answered with a guess from the local replica. An evaluation that has used
//! a guess only tells which keys to read and to lock.

use hashbrown::HashTable;

use crate::cell_size::cell_bytes;
use crate::cells::lock::Expiring;
use crate::command::mutation::Current;
use crate::config::program::KEYS_MAX;
use crate::program::overlay::Source;
use crate::program::watch::Seen;
use crate::transaction::interface::LocalCells;
use crate::transaction::step::Value;
use crate::types::{KeyHash, Stamp, Version, WallTime};

/// A value and its expiry time; `None` for an absent key.
pub(super) type Owned = Option<(Vec<u8>, Option<WallTime>)>;

pub(super) fn owned(value: Value<'_>) -> Owned {
    value.map(|(value, expires_at)| (value.0.to_vec(), expires_at))
}

pub(super) fn lent(value: &Owned) -> Option<Expiring<'_>> {
    value.as_ref().map(|(value, expires_at)| (&value[..], *expires_at))
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Locking {
    No,
    /// The lock was sent, and may be there.
    Sent,
    Held,
}

pub(super) struct Key {
    pub(super) key: Box<[u8]>,
    hash: KeyHash,
    /// What a linearizable read or the lock has found; `None` while the value is a guess.
    pub(super) seen: Option<Seen>,
    pub(super) value: Owned,
    pub(super) locking: Locking,
    /// The largest cell that its replicas take, unless their memory is ample.
    pub(super) room_bytes: Option<u32>,
    /// What the programs have made of it in the last evaluation, if they have written it.
    pub(super) new: Option<Owned>,
    /// Whether another transaction or a write was in the way.
    pub(super) is_contended: bool,
    /// The programs that watch it, each with the index of its watch.
    pub(super) watchers: Vec<(usize, usize)>,
}

impl Key {
    /// Bytes of its cell before and after the programs.
    pub(super) fn sizes(&self) -> (usize, usize) {
        let size = |value: &Owned| {
            value
                .as_ref()
                .map_or(0, |(value, expiry)| cell_bytes(self.key.len(), value.len(), expiry.is_some()))
        };
        (size(&self.value), size(self.new.as_ref().unwrap_or(&self.value)))
    }
}

#[derive(Default)]
pub(super) struct Keys {
    pub(super) all: Vec<Key>,
    places: HashTable<usize>,
}

impl Keys {
    /// The index of a key, which is added if it is new. `guess` returns its value then.
    pub(super) fn place(&mut self, hash: KeyHash, key: &[u8], guess: impl FnOnce() -> Owned) -> usize {
        let Self { all, places } = self;
        if let Some(place) = places.find(hash.0, |place| *all[*place].key == *key) {
            return *place;
        }
        all.push(Key {
            key: key.into(),
            hash,
            seen: None,
            value: guess(),
            locking: Locking::No,
            room_bytes: None,
            new: None,
            is_contended: false,
            watchers: Vec::new(),
        });
        places.insert_unique(hash.0, all.len() - 1, |place| all[*place].hash.0);
        all.len() - 1
    }
}

/// The keys as one program sees them, after the earlier programs of the attempt.
pub(super) struct View<'a> {
    pub(super) keys: &'a mut Keys,
    pub(super) local: &'a dyn LocalCells,
    /// The time of the program.
    pub(super) now: WallTime,
    /// The indexes of the keys that the program has used; one may be there several times.
    pub(super) used: &'a mut Vec<usize>,
}

impl Source for View<'_> {
    fn get(&mut self, hash: KeyHash, key: &[u8]) -> Option<Current<'_>> {
        // The attempt ends anyway.
        if self.keys.all.len() > KEYS_MAX {
            return None;
        }
        let place = self.keys.place(hash, key, || {
            let mut guess = None;
            self.local.guess(key, &mut |current| guess = Some((current.value.to_vec(), current.expires_at)));
            guess
        });
        if self.used.len() > 2 * KEYS_MAX {
            self.used.sort_unstable();
            self.used.dedup();
        }
        self.used.push(place);
        let key = &self.keys.all[place];
        // The read or the lock has decided whether a stored value has expired. What an earlier program has written is
        // live: the attempt stores it, and a proposer whose clock is behind would return it after it was found expired.
        let (version, found) = match &key.new {
            None => (key.seen.map(|seen| seen.version).unwrap_or_default(), lent(&key.value)),
            Some(new) => (Version::last_of(Stamp::at(self.now)), lent(new)),
        };
        found.map(|(value, expires_at)| Current { version, expires_at, value })
    }
}
