//! What the large programs of a standalone node have read, while they are evaluated without locks.
//!
//! Invariant: a program adds a key or a pattern to its *read set* before it reads under the shard's lock, and every
//! change looks at the read sets under that lock. So a read set learns of each change that the evaluation has missed,
//! and no key need be read again at the commit. An *exclusive* read set also learns of reads. The sweep leaves covered
//! keys alone.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};

use hashbrown::HashTable;

use annulus_core::config::KEY_BYTES_MAX;
use annulus_core::space::{Space, Spaces};
use annulus_core::types::KeyHash;
use annulus_core::unpoisoned::Unpoisoned;
use annulus_value::budget::Budget;
use annulus_value::glob::{Pattern, Search};

/// Number of parts of a read set's set of keys.
const READ_SET_PARTS: usize = 64;

/// Maximum number of patterns in a read set. A further scan covers its whole database.
const READ_SET_PATTERNS_MAX: usize = 16;

/// Maximum work to compare a key with such a pattern, in steps.
const READ_SET_PATTERN_STEPS_MAX: u64 = 10_000;

/// Names a read set, also after it has ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReadSetId(pub(crate) u64);

/// The keys that scans have asked for.
#[derive(Default)]
struct Scanned {
    whole: Spaces,
    patterns: Vec<(Space, Box<[u8]>, Pattern)>,
}

/// The words of a [`Filter`].
const FILTER_WORDS: usize = 1 << 10;

/// Tells by atomics alone that no read set covers a key. It forgets keys only when no read set is left.
pub(crate) struct Filter {
    bits: [AtomicU64; FILTER_WORDS],
    has_scans: AtomicBool,
}

impl Default for Filter {
    fn default() -> Self {
        Self { bits: [const { AtomicU64::new(0) }; FILTER_WORDS], has_scans: AtomicBool::new(false) }
    }
}

impl Filter {
    fn place(&self, hash: KeyHash) -> (&AtomicU64, u64) {
        (&self.bits[(hash.0 >> 6) as usize % FILTER_WORDS], 1 << (hash.0 % 64))
    }

    pub(crate) fn may_have(&self, hash: KeyHash) -> bool {
        let (word, bit) = self.place(hash);
        word.load(Ordering::SeqCst) & bit != 0 || self.has_scans.load(Ordering::SeqCst)
    }

    pub(crate) fn clear(&self) {
        self.bits.iter().for_each(|word| word.store(0, Ordering::Relaxed));
        self.has_scans.store(false, Ordering::Relaxed);
    }
}

/// The keys on which one program depends.
pub struct ReadSet {
    /// The name by which other commands wait for its end.
    pub id: ReadSetId,
    /// In parts, so that no writer waits long while one of them grows.
    hashes: [Mutex<HashTable<u64>>; READ_SET_PARTS],
    scanned: RwLock<Scanned>,
    filter: Arc<Filter>,
    pub(crate) is_exclusive: AtomicBool,
    pub(crate) is_changed: AtomicBool,
    pub(crate) is_seen: AtomicBool,
}

impl ReadSet {
    pub(crate) fn new(id: ReadSetId, filter: Arc<Filter>) -> Self {
        Self {
            id,
            filter,
            hashes: std::array::from_fn(|_| Mutex::default()),
            scanned: RwLock::default(),
            is_exclusive: AtomicBool::new(false),
            is_changed: AtomicBool::new(false),
            is_seen: AtomicBool::new(false),
        }
    }

    fn part(&self, hash: KeyHash) -> MutexGuard<'_, HashTable<u64>> {
        self.hashes[(hash.0 >> 32) as usize % READ_SET_PARTS].lock().unpoisoned()
    }

    /// Adds a key; returns whether its hash is new.
    pub fn add(&self, hash: KeyHash) -> bool {
        let mut part = self.part(hash);
        let is_new = part.find(hash.0, |known| *known == hash.0).is_none();
        if is_new {
            let (word, bit) = self.filter.place(hash);
            word.fetch_or(bit, Ordering::SeqCst);
            part.insert_unique(hash.0, hash.0, |known| *known);
        }
        is_new
    }

    /// Adds the keys of a space that match a pattern, or all of them; returns whether that may be more than before.
    pub fn add_scan(&self, space: Space, pattern: Option<&[u8]>) -> bool {
        let is_known = |scanned: &Scanned| {
            scanned.whole.contains(space)
                || scanned.patterns.iter().any(|(of, text, _)| *of == space && Some(&**text) == pattern)
        };
        if is_known(&read(&self.scanned)) {
            return false;
        }
        self.filter.has_scans.store(true, Ordering::SeqCst);
        let compiled = pattern.map(|text| (space, text.into(), Pattern::new(text, KEY_BYTES_MAX)));
        let Scanned { whole, patterns } = &mut *write(&self.scanned);
        match compiled.filter(|_| patterns.len() < READ_SET_PATTERNS_MAX) {
            Some(compiled) => patterns.push(compiled),
            None => *whole = Spaces::from_bits(whole.bits() | Spaces::from(space).bits()),
        }
        true
    }

    /// Whether a scan has asked for a key. One that takes long to compare counts as asked for.
    pub fn has_scanned(&self, key: &[u8]) -> bool {
        let scanned = read(&self.scanned);
        let (space, name) = Space::of(key);
        let matches = |pattern: &Pattern| {
            pattern.search(name, &mut Search::default(), &mut Budget::new(READ_SET_PATTERN_STEPS_MAX))
        };
        scanned.whole.contains(space)
            || scanned.patterns.iter().any(|(of, _, pattern)| *of == space && matches(pattern) != Some(false))
    }

    pub(crate) fn covers(&self, hash: KeyHash, key: &[u8]) -> bool {
        let is_added = self.part(hash).find(hash.0, |known| *known == hash.0).is_some();
        is_added || self.has_scanned(key)
    }

    /// Forgets what has happened to its keys, before they are read anew.
    pub fn renew(&self) {
        self.is_changed.store(false, Ordering::SeqCst);
        self.is_seen.store(false, Ordering::SeqCst);
    }

    /// Whether one of its keys was changed.
    #[must_use]
    pub fn is_changed(&self) -> bool {
        self.is_changed.load(Ordering::SeqCst)
    }

    /// Whether another command has read one of its keys while it was exclusive.
    #[must_use]
    pub fn is_seen(&self) -> bool {
        self.is_seen.load(Ordering::SeqCst)
    }
}

/// The read sets of a store.
#[derive(Default)]
pub(crate) struct ReadSets {
    pub(crate) all: RwLock<Vec<Arc<ReadSet>>>,
    pub(crate) filter: Arc<Filter>,
    pub(crate) exclusive: AtomicUsize,
    pub(crate) last_id: AtomicU64,
}

pub(crate) fn read<T>(lock: &RwLock<T>) -> RwLockReadGuard<'_, T> {
    lock.read().unpoisoned()
}

pub(crate) fn write<T>(lock: &RwLock<T>) -> RwLockWriteGuard<'_, T> {
    lock.write().unpoisoned()
}
