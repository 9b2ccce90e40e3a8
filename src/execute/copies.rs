//! The values that a program has read without locks.
//!
//! Invariant: a key is read once, and keeps that value for the rest of the evaluation. The result counts only if all
//! keys are [unchanged](Copies::are_unchanged) in the end, because they were then as they were read at one moment.

use std::ops::Range;

use bytes::Bytes;

use crate::config::UNLOCKED_KEYS_MAX;
use annulus_command::config::KEPT_BYTES_MAX;
use annulus_core::cell_size::INLINE_VALUE_BYTES_MAX;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{KeyHash, WallTime};
use annulus_store::access::unlocked::ReadStamps;
use annulus_store::{LiveCell, Need, Store};
use annulus_value::hash::times;
use annulus_value::mutation::Current;

struct Copied {
    hash: KeyHash,
    /// Where its key is among the bytes, and where the value behind that ends.
    key: Range<usize>,
    end: usize,
    /// Its cell without the value; `None` if it is absent.
    cell: Option<Current<'static>>,
    /// Its value, if that is a long string, which is shared with the store.
    shared: Option<Bytes>,
    /// What was read of it.
    need: Need,
}

/// Whether a command may use a value that was read without a lock. A long collection is edited in place, and a writer
/// with an earlier time may be about to prolong the life of an expired field.
#[inline(always)]
pub(crate) fn needs_no_lock(cell: Current<'_>, now: WallTime) -> bool {
    let Current { value, value_type, .. } = cell;
    let has_expired_field = || times::are_in(value_type, value) && times::soonest(value) <= Some(now);
    !value_type.is_collection() || value.len() <= INLINE_VALUE_BYTES_MAX && !has_expired_field()
}

/// The keys of one evaluation.
#[derive(Default)]
pub(super) struct Copies {
    keys: Vec<Copied>,
    bytes: Vec<u8>,
    read_stamps: ReadStamps,
}

impl Copies {
    #[inline]
    pub(super) fn cleared(&mut self) -> &mut Self {
        self.keys.clear();
        self.read_stamps.clear();
        self.bytes.clear();
        self.bytes.shrink_to(16 * KEPT_BYTES_MAX);
        self
    }

    #[inline]
    pub(super) const fn len(&self) -> usize {
        self.keys.len()
    }

    /// The place of a key that was read.
    #[inline]
    pub(super) fn find(&self, hash: KeyHash, key: &[u8]) -> Option<usize> {
        self.keys.iter().rposition(|it| it.hash == hash && self.bytes[it.key.clone()] == *key)
    }

    /// Whether more than the head of the key at a place was read.
    #[inline]
    pub(super) fn has_value(&self, place: usize) -> bool {
        self.keys[place].need == Need::Value
    }

    /// The cell of the key at a place.
    #[inline]
    pub(super) fn cell(&self, place: usize) -> Option<Current<'_>> {
        let Copied { key, end, cell, shared, .. } = &self.keys[place];
        cell.map(|cell| Current { value: shared.as_deref().unwrap_or(&self.bytes[key.end..*end]), ..cell })
    }

    /// Reads a further key, and returns its place; `None` if that needs its lock. A later command may need more of the
    /// key than this one, so it reads the value too if it can.
    #[inline]
    pub(super) fn add(
        &mut self,
        store: &Store,
        key: (KeyHash, &[u8]),
        (now, need): (WallTime, Need),
    ) -> Option<usize> {
        let place = Some(self.keys.len()).filter(|count| *count < UNLOCKED_KEYS_MAX)?;
        let is_read =
            self.read(store, key, now, Need::Value) || need == Need::Head && self.read_head(store, key, now);
        is_read.then_some(place)
    }

    #[cold]
    fn read_head(&mut self, store: &Store, key: (KeyHash, &[u8]), now: WallTime) -> bool {
        self.read(store, key, now, Need::Head)
    }

    #[inline(always)]
    fn read(&mut self, store: &Store, (hash, key): (KeyHash, &[u8]), now: WallTime, need: Need) -> bool {
        let Self { keys, bytes, read_stamps } = self;
        let copy = |live: Option<LiveCell<'_>>| {
            let cell = live.map(LiveCell::current);
            let mut value = cell.filter(|_| need == Need::Value).map_or(&[][..], |cell| cell.value);
            let mut shared = None;
            if need == Need::Value && cell.is_some_and(|cell| !needs_no_lock(cell, now)) {
                return None;
            }
            if value.len() > INLINE_VALUE_BYTES_MAX {
                shared = live.map(LiveCell::share_whole);
                value = &[];
            }
            let start = bytes.len();
            bytes.extend_from_slice(key);
            bytes.extend_from_slice(value);
            let cell = cell.map(|Current { version, expires_at, value_type, .. }| Current {
                version,
                expires_at,
                value: &[],
                value_type,
            });
            keys.push(Copied { hash, key: start..start + key.len(), end: bytes.len(), cell, shared, need });
            Some(())
        };
        match read_stamps.read(store, (hash, key), (now, need), copy) {
            Some(None) => read_stamps.pop(),
            copied => return copied.is_some(),
        }
        false
    }

    /// Lets go of the long values, which their next change would otherwise copy.
    #[inline]
    pub(super) fn release(&mut self) {
        self.keys.clear();
    }

    /// Whether all keys are still as they were read.
    pub(super) fn are_unchanged(&self, store: &Store) -> bool {
        seeded_bug!(ProgramReadsOnce => return true);
        self.read_stamps
            .are_unchanged(store, self.keys.iter().map(|it| (it.hash, &self.bytes[it.key.clone()])))
    }
}

#[test]
fn long_strings_and_the_heads_of_long_values_are_read_while_a_writer_has_their_shards() {
    use annulus_core::config::StoreConfig;
    use annulus_core::hybrid_clock::HybridClock;
    use annulus_core::types::{ValueType, WriterId};
    use annulus_store::{Access, LockMode};
    use annulus_value::mutation::{Mutation, NewValue};
    let store = Store::new(&StoreConfig::default());
    let long = vec![b'v'; 100_000];
    let mut clock = HybridClock::new(WriterId::default());
    let [string, set] = [&b"string"[..], b"set"].map(|key| (store.hash(key), key));
    for ((hash, key), value_type) in [(string, ValueType::String), (set, ValueType::Set)] {
        let mutation = Mutation::Store { value: NewValue::Bytes(&long), expires_at: None, value_type };
        store.update(hash, key, &mut clock, |_| (mutation, ())).expect("there is no limit");
    }
    let _writer = store.lock_all_shards(Access::Exclusive, LockMode::Spins).expect("they are free");
    let mut copies = Copies::default();
    assert_eq!(copies.add(&store, string, (WallTime(0), Need::Value)), Some(0));
    assert_eq!(copies.cell(0).map(|cell| cell.value), Some(&long[..]));
    assert_eq!(
        copies.add(&store, set, (WallTime(0), Need::Value)),
        None,
        "a long collection is edited in place"
    );
    assert_eq!(copies.add(&store, set, (WallTime(0), Need::Head)), Some(1));
    assert!(!copies.has_value(1) && copies.cell(1).is_some_and(|cell| cell.value_type == ValueType::Set));
    assert!(copies.are_unchanged(&store));
}
