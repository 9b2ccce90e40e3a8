//! The keys of an attempt: what is known of each, and what its programs have written.
//!
//! Invariant: a key that has not been read is answered with a guess from the local replica. An evaluation that has used
//! a guess only tells which keys to read and to lock. A long value is not sent to the attempt: it is borrowed from the
//! local replica for each evaluation, if that has the very cell that was read or locked, and is fetched otherwise.

use bytes::Bytes;
use hashbrown::HashTable;

use crate::config::SENT_VALUE_BYTES_MAX;
use crate::source::{Found, Source};
use crate::transaction::interface::{LocalCells, LocalValue};
use crate::transaction::room::Room;
use crate::transaction::step::{Blob, Value};
use crate::watch::Seen;
use annulus_core::cell_size::cell_bytes;
use annulus_core::cells::lock::AttemptId;
use annulus_core::config::LONG_VALUE_BYTES_MIN;
use annulus_core::patch;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{KeyHash, ValueType, Version, WallTime};
use annulus_value::mutation::{Current, Edited};

/// What a key holds.
pub(super) struct Present {
    /// `None` while they are not at hand.
    bytes: Option<Bytes>,
    /// Whether the bytes are those of the local replica, which are kept only during an evaluation.
    is_local: bool,
    length: usize,
    expires_at: Option<WallTime>,
    value_type: ValueType,
}

impl Present {
    /// What an answer says of a key; `None` if that is absent.
    pub(super) fn of(value: Value<'_>) -> Option<Self> {
        let (Blob(bytes), expires_at, value_type) = match value {
            Value::Absent | Value::Patched(..) => return None,
            Value::String(bytes, expires_at) => (bytes, expires_at, ValueType::String),
            Value::Collection(bytes, expires_at, value_type) => (bytes, expires_at, value_type),
            Value::Withheld(length, expires_at, value_type) => {
                return Some(Self { bytes: None, is_local: true, length, expires_at, value_type });
            }
        };
        let length = bytes.len();
        let bytes = Some(Bytes::copy_from_slice(bytes));
        Some(Self { bytes, is_local: false, length, expires_at, value_type })
    }

    fn local(LocalValue { bytes, expires_at, value_type, .. }: LocalValue) -> Self {
        Self { length: bytes.len(), bytes: Some(bytes), is_local: true, expires_at, value_type }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Locking {
    No,
    /// The lock was sent, and may be there.
    Sent,
    Held,
}

/// Why the local replica lacks a value that was withheld.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Miss {
    /// It has an older one, and may soon have this one.
    Behind,
    /// The key has changed since it was read.
    Overtaken,
    /// It has no value of the key.
    Absent,
}

pub(super) struct Key {
    pub(super) key: Box<[u8]>,
    pub(super) hash: KeyHash,
    /// What a linearizable read or the lock has found; `None` while the value is a guess.
    pub(super) seen: Option<Seen>,
    pub(super) value: Option<Present>,
    pub(super) locking: Locking,
    /// What its replicas had room for when it was locked.
    pub(super) room: Room,
    /// What the programs have made of it in the last evaluation, if they have written it; `None` inside for a removal.
    pub(super) new: Option<Option<Edited>>,
    /// The new value as a patch, if that is much shorter.
    patch: Option<Vec<u8>>,
    /// Whether the attempt has waited for the local replica to get its value.
    pub(super) has_waited: bool,
    /// Whether the last evaluation has used it.
    pub(super) is_used: bool,
    /// The version that a majority holds while it is unchanged, until that was checked.
    pub(super) version: Option<Version>,
    /// Whether another transaction or a write was in the way, and whether it has changed after it was only read.
    pub(super) is_contended: bool,
    pub(super) is_restless: bool,
    /// The programs that watch it, each with the index of its watch.
    pub(super) watchers: Vec<(usize, usize)>,
}

impl Key {
    /// Whether the outcome of the attempt depends on it. Any other key was only guessed by an earlier evaluation.
    pub(super) fn counts(&self) -> bool {
        self.is_used || !self.watchers.is_empty()
    }

    /// The length of its value, if that was too long to be sent along with an answer.
    pub(super) fn long_bytes(&self) -> Option<usize> {
        self.value.as_ref().map(|value| value.length).filter(|bytes| *bytes > SENT_VALUE_BYTES_MAX)
    }

    /// Bytes of its cell before and after the programs.
    pub(super) fn sizes(&self) -> (usize, usize) {
        let size = |bytes, expiry: Option<WallTime>| cell_bytes(self.key.len(), bytes, expiry.is_some());
        let before = self.value.as_ref().map_or(0, |value| size(value.length, value.expires_at));
        let after = |new: &Option<Edited>| {
            new.as_ref().map_or(0, |new| size(new.edits.value_bytes(), new.expires_at))
        };
        (before, self.new.as_ref().map_or(before, after))
    }

    /// Bytes that are sent for it, if the local replica has the long values.
    pub(super) fn sent_bytes(&self) -> usize {
        let before = self.value.as_ref().filter(|value| !value.is_local).map_or(0, |value| value.length);
        let whole = || self.new.iter().flatten().map(|new| new.edits.value_bytes()).sum();
        before + self.patch.as_ref().map_or_else(whole, Vec::len)
    }

    /// What the programs have made of it, if they have written it.
    pub(super) fn new_value(&self) -> Option<Value<'_>> {
        let Some(new) = self.new.as_ref()? else { return Some(Value::Absent) };
        Some(match &self.patch {
            Some(patch) => Value::Patched(Blob(patch), new.expires_at),
            None => Value::whole(new.edits.whole().expect("it was settled"), new.expires_at, new.value_type),
        })
    }

    /// Has its value at hand for an evaluation at the time `now`, by the attempt with this `id`.
    pub(super) fn borrow(
        &mut self,
        local: &dyn LocalCells,
        id: Option<AttemptId>,
        now: WallTime,
    ) -> Result<(), Miss> {
        let Some(seen) = self.seen else {
            let is_live = |value: &LocalValue| value.expires_at.is_none_or(|at| at > now);
            self.value = local.value(self.hash, &self.key).filter(is_live).map(Present::local);
            return Ok(());
        };
        let Some(present) = self.value.as_mut().filter(|present| present.is_local) else { return Ok(()) };
        let found = local.value(self.hash, &self.key).ok_or(Miss::Absent)?;
        let is_same =
            if found.locked_by.is_some() { found.locked_by == id } else { found.version == seen.version };
        seeded_bug!(OtherVersionBorrowed => let is_same = true);
        match is_same {
            true => present.bytes = Some(found.bytes),
            // Under a lock the value stays, whatever the replica has.
            false if found.version > seen.version && self.locking == Locking::No => {
                return Err(Miss::Overtaken);
            }
            false => return Err(Miss::Behind),
        }
        Ok(())
    }

    /// Ends an evaluation: turns the edits into a patch or a whole value, and returns what was borrowed.
    pub(super) fn settle(&mut self) {
        self.patch = None;
        if let Some(Some(new)) = &mut self.new {
            let base = self.value.as_ref().filter(|value| value.value_type == new.value_type);
            let base = base.and_then(|value| value.bytes.as_deref()).unwrap_or_default();
            let mut bytes = Vec::new();
            if patch::View::new(base, Some(&new.edits)).as_patch(&mut bytes).is_some() {
                self.patch = Some(bytes);
            } else {
                patch::Draft::new(base, &mut new.edits).contiguous_mut();
            }
        }
        self.value.iter_mut().filter(|value| value.is_local).for_each(|value| value.bytes = None);
    }

    /// The key as a program at the time `now` sees it.
    fn found(&self, now: WallTime) -> Option<Found<'_>> {
        let base = self.value.as_ref().and_then(|value| value.bytes.as_deref()).unwrap_or_default();
        // The read or the lock has decided whether a stored value has expired. What an earlier program has written is
        // live: the attempt stores it, and a proposer whose clock is behind would return it after it was found expired.
        match &self.new {
            Some(new) => new.as_ref().map(|new| Found::written(new, base, now)),
            None => self.value.as_ref().map(|&Present { expires_at, value_type, .. }| {
                let version: Version = self.seen.map(|seen| seen.version).unwrap_or_default();
                Current { version, expires_at, value: base, value_type }.into()
            }),
        }
    }
}

#[derive(Default)]
pub(super) struct Keys {
    pub(super) all: Vec<Key>,
    places: HashTable<usize>,
}

impl Keys {
    fn find(&self, hash: KeyHash, key: &[u8]) -> Option<usize> {
        self.places.find(hash.0, |place| *self.all[*place].key == *key).copied()
    }

    /// The index of a key, which is added if it is new.
    pub(super) fn place(&mut self, hash: KeyHash, key: &[u8]) -> usize {
        if let Some(place) = self.find(hash, key) {
            return place;
        }
        let Self { all, places } = self;
        all.push(Key {
            key: key.into(),
            hash,
            seen: None,
            value: None,
            locking: Locking::No,
            room: Room::Ample,
            new: None,
            patch: None,
            has_waited: false,
            is_used: false,
            version: None,
            is_contended: false,
            is_restless: false,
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
    pub(super) keys_max: usize,
    /// Whether the attempt has no other program.
    pub(super) is_alone: bool,
}

impl Source for View<'_> {
    fn is_shared(&self) -> bool {
        !self.is_alone
    }

    fn get(&mut self, hash: KeyHash, key: &[u8]) -> Option<Found<'_>> {
        let known = self.keys.all.len();
        // The attempt ends anyway.
        if known > self.keys_max {
            return self.get_again(hash, key);
        }
        let place = self.keys.place(hash, key);
        if place == known {
            // A guess cannot miss.
            _ = self.keys.all[place].borrow(self.local, None, self.now);
        }
        if self.used.len() > 2 * self.keys_max {
            self.used.sort_unstable();
            self.used.dedup();
        }
        self.used.push(place);
        self.keys.all[place].is_used = true;
        self.keys.all[place].found(self.now)
    }

    fn get_again(&self, hash: KeyHash, key: &[u8]) -> Option<Found<'_>> {
        self.keys.all[self.keys.find(hash, key)?].found(self.now)
    }

    /// The record would hold all of a compacted collection, and a full node has no room for that.
    fn compacted_bytes_max(&self) -> usize {
        LONG_VALUE_BYTES_MIN
    }
}
