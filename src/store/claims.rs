//! What the large programs of a standalone node have read, while they are evaluated without locks.
//!
//! Invariant: a program adds a key or a pattern to its *claim* before it reads under the shard's lock, and every change
//! looks at the claims under that lock. So a claim learns of each change that the evaluation has missed, and no key
//! need be read again at the commit. An *exclusive* claim also learns of reads. The sweep leaves claimed keys alone.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use hashbrown::HashTable;

use crate::command::budget::Budget;
use crate::command::glob::{Pattern, Search};
use crate::config::KEY_BYTES_MAX;
use crate::config::program::{CLAIM_PARTS, CLAIMED_PATTERN_STEPS_MAX, CLAIMED_PATTERNS_MAX};
use crate::space::{Space, Spaces};
use crate::store::table::Table;
use crate::store::{LiveCell, Store, live};
use crate::types::{KeyHash, WallTime};

/// Names a claim, also after it has ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ClaimId(u64);

/// The keys that scans have asked for.
#[derive(Default)]
struct Scanned {
    whole: Spaces,
    patterns: Vec<(Space, Box<[u8]>, Pattern)>,
}

/// The keys on which one program depends.
pub struct Claim {
    id: ClaimId,
    /// In parts, so that no writer waits long while one of them grows.
    hashes: [Mutex<HashTable<u64>>; CLAIM_PARTS],
    scanned: RwLock<Scanned>,
    is_exclusive: AtomicBool,
    is_changed: AtomicBool,
    is_seen: AtomicBool,
}

impl Claim {
    fn part(&self, hash: KeyHash) -> MutexGuard<'_, HashTable<u64>> {
        self.hashes[(hash.0 >> 32) as usize % CLAIM_PARTS].lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a key; returns whether its hash is new.
    pub fn add(&self, hash: KeyHash) -> bool {
        let mut part = self.part(hash);
        let is_new = part.find(hash.0, |known| *known == hash.0).is_none();
        if is_new {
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
        let compiled = pattern.map(|text| (space, text.into(), Pattern::new(text, KEY_BYTES_MAX)));
        let Scanned { whole, patterns } = &mut *write(&self.scanned);
        match compiled.filter(|_| patterns.len() < CLAIMED_PATTERNS_MAX) {
            Some(compiled) => patterns.push(compiled),
            None => *whole = Spaces::from_bits(whole.bits() | Spaces::from(space).bits()),
        }
        true
    }

    /// Whether a scan has asked for a key. One that takes long to compare counts as asked for.
    pub fn has_scanned(&self, key: &[u8]) -> bool {
        let (scanned, (space, name)) = (read(&self.scanned), Space::of(key));
        let matches = |pattern: &Pattern| {
            pattern.search(name, &mut Search::default(), &mut Budget::new(CLAIMED_PATTERN_STEPS_MAX))
        };
        scanned.whole.contains(space)
            || scanned.patterns.iter().any(|(of, _, pattern)| *of == space && matches(pattern) != Some(false))
    }

    fn covers(&self, hash: KeyHash, key: &[u8]) -> bool {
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

/// The claims of a store.
#[derive(Default)]
pub(super) struct Claims {
    all: RwLock<Vec<Arc<Claim>>>,
    exclusive: AtomicUsize,
    last_id: AtomicU64,
}

impl Table {
    /// Passes the claims that cover a key to `visit` until that returns `true`: all, or `only_exclusive` ones.
    #[cold]
    fn find_claim(
        &self,
        (hash, key): (KeyHash, &[u8]),
        only_exclusive: bool,
        mut visit: impl FnMut(&Claim) -> bool,
    ) -> Option<ClaimId> {
        if only_exclusive && self.claims.exclusive.load(Ordering::SeqCst) == 0 {
            return None;
        }
        let counts = |claim: &Claim| !only_exclusive || claim.is_exclusive.load(Ordering::SeqCst);
        let all = read(&self.claims.all);
        all.iter()
            .find(|claim| counts(claim) && claim.covers(hash, key) && visit(claim))
            .map(|claim| claim.id)
    }

    /// Whether any claim covers a key.
    #[inline]
    pub(super) fn is_claimed(&self, key: &[u8]) -> bool {
        self.journal.has_claims()
            && self.find_claim((KeyHash::of(key, self.seed), key), false, |_| true).is_some()
    }

    /// Tells the claims of a change, under the lock of the key's shard.
    #[inline]
    pub(super) fn tell_claims_of_change(&self, key: &[u8]) {
        if self.journal.has_claims() {
            self.find_claim((KeyHash::of(key, self.seed), key), false, |claim| {
                claim.is_changed.store(true, Ordering::SeqCst);
                false
            });
        }
    }

    /// Tells the claims of a flush.
    pub(super) fn tell_claims_of_flush(&self) {
        read(&self.claims.all).iter().for_each(|claim| claim.is_changed.store(true, Ordering::SeqCst));
    }

    /// Tells the claims of a read, apart from the reader's `own` one.
    #[inline]
    pub(super) fn tell_claims_of_read(&self, hash: KeyHash, key: &[u8], own: Option<ClaimId>) {
        if self.journal.has_claims() {
            self.find_claim((hash, key), true, |claim| {
                claim.is_seen.fetch_or(Some(claim.id) != own, Ordering::SeqCst);
                false
            });
        }
    }
}

impl Store {
    /// Begins a claim without keys, which lasts until [`end_claim`](Self::end_claim).
    #[must_use]
    pub fn begin_claim(&self) -> Arc<Claim> {
        let claim = Arc::new(Claim {
            id: ClaimId(self.table.claims.last_id.fetch_add(1, Ordering::Relaxed)),
            hashes: std::array::from_fn(|_| Mutex::default()),
            scanned: RwLock::default(),
            is_exclusive: AtomicBool::new(false),
            is_changed: AtomicBool::new(false),
            is_seen: AtomicBool::new(false),
        });
        let mut all = write(&self.table.claims.all);
        all.push(Arc::clone(&claim));
        self.journal().set_has_claims(true);
        claim
    }

    /// Makes a claim exclusive.
    pub fn exclude_readers(&self, claim: &Claim) {
        if !claim.is_exclusive.swap(true, Ordering::SeqCst) {
            self.table.claims.exclusive.fetch_add(1, Ordering::SeqCst);
        }
    }

    /// Ends a claim.
    pub fn end_claim(&self, claim: &Claim) {
        let mut all = write(&self.table.claims.all);
        all.retain(|other| other.id != claim.id);
        self.journal().set_has_claims(!all.is_empty());
        if claim.is_exclusive.swap(false, Ordering::SeqCst) {
            self.table.claims.exclusive.fetch_sub(1, Ordering::SeqCst);
        }
    }

    /// Whether a claim has not ended.
    #[must_use]
    pub fn claim_lasts(&self, id: ClaimId) -> bool {
        read(&self.table.claims.all).iter().any(|claim| claim.id == id)
    }

    /// A claim whose evaluation would be in vain if a command read this key, or if it `writes` it.
    #[inline]
    #[must_use]
    pub fn claim_against(&self, hash: KeyHash, key: &[u8], writes: bool) -> Option<ClaimId> {
        self.journal().has_claims().then(|| self.table.find_claim((hash, key), !writes, |_| true)).flatten()
    }

    /// A claim whose evaluation would be in vain if a command listed or counted keys.
    #[must_use]
    pub fn claim_against_scans(&self) -> Option<ClaimId> {
        let all = read(&self.table.claims.all);
        all.iter().find(|claim| claim.is_exclusive.load(Ordering::SeqCst)).map(|claim| claim.id)
    }

    /// Notes that a command has read a key of a shard that it holds.
    #[inline]
    pub fn note_read(&self, hash: KeyHash, key: &[u8]) {
        self.table.tell_claims_of_read(hash, key, None);
    }

    /// Notes that a command has listed or counted keys, apart from its `own` claim.
    pub fn note_scan(&self, own: Option<&Claim>) {
        if self.table.claims.exclusive.load(Ordering::SeqCst) > 0 {
            for claim in read(&self.table.claims.all).iter().filter(|it| Some(it.id) != own.map(|own| own.id))
            {
                claim.is_seen.fetch_or(claim.is_exclusive.load(Ordering::SeqCst), Ordering::SeqCst);
            }
        }
    }

    /// Passes the live cell of a key that a `claim` covers to `read`.
    pub fn get_claimed<R>(
        &self,
        claim: &Claim,
        (hash, key): (KeyHash, &[u8]),
        now: WallTime,
        read: impl FnOnce(Option<LiveCell<'_>>) -> R,
    ) -> R {
        self.table.read(hash, key, |cell| {
            self.table.tell_claims_of_read(hash, key, Some(claim.id));
            read(live(cell, now))
        })
    }

    /// Passes the live cell of a key to `read`, for a look of which no client learns.
    pub fn peek<R>(
        &self,
        hash: KeyHash,
        key: &[u8],
        now: WallTime,
        read: impl FnOnce(Option<LiveCell<'_>>) -> R,
    ) -> R {
        self.table.read(hash, key, |cell| read(live(cell, now)))
    }
}

fn read<T>(lock: &RwLock<T>) -> RwLockReadGuard<'_, T> {
    lock.read().unwrap_or_else(PoisonError::into_inner)
}

fn write<T>(lock: &RwLock<T>) -> RwLockWriteGuard<'_, T> {
    lock.write().unwrap_or_else(PoisonError::into_inner)
}
