//! Begins and ends [claims](super::claims), and tells them of the changes and reads of their keys.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::cell::Cell;
use crate::observe::claims::{Claim, ClaimId, read, write};
use crate::observe::flags::Observers;
use crate::table::{LockMode, ShardTaken, Table, slept};
use crate::{LiveCell, Store, live};
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{KeyHash, WallTime};

impl Table {
    /// Passes the claims that cover a key to `visit` until that returns `true`: all, or `only_exclusive` ones.
    #[cold]
    fn find_claim(
        &self,
        (hash, key): (KeyHash, &[u8]),
        only_exclusive: bool,
        mut visit: impl FnMut(&Claim) -> bool,
    ) -> Option<ClaimId> {
        if only_exclusive && self.claims.exclusive.load(Ordering::SeqCst) == 0
            || !self.claims.filter.may_have(hash)
        {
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
    pub(crate) fn is_claimed(&self, key: &[u8]) -> bool {
        self.has(Observers::CLAIMS)
            && self.find_claim((KeyHash::of(key, self.seed), key), false, |_| true).is_some()
    }

    /// Tells the claims of a change, under the lock of the key's shard.
    #[cold]
    pub(crate) fn tell_claims_of_change(&self, key: &[u8]) {
        self.find_claim((KeyHash::of(key, self.seed), key), false, |claim| {
            claim.is_changed.store(true, Ordering::SeqCst);
            false
        });
    }

    /// Tells the claims of a flush.
    pub(crate) fn tell_claims_of_flush(&self) {
        read(&self.claims.all).iter().for_each(|claim| claim.is_changed.store(true, Ordering::SeqCst));
    }

    /// Tells the claims of a read, apart from the reader's `own` one.
    #[inline]
    pub(crate) fn tell_claims_of_read(&self, hash: KeyHash, key: &[u8], own: Option<ClaimId>) {
        if self.has(Observers::CLAIMS) {
            self.find_claim((hash, key), true, |claim| {
                claim.is_seen.fetch_or(Some(claim.id) != own, Ordering::SeqCst);
                false
            });
        }
    }
}

impl Store {
    /// Passes the live cell of a key to `read`, for a look of which no client learns.
    pub fn peek<R>(
        &self,
        hash: KeyHash,
        key: &[u8],
        now: WallTime,
        read: impl FnOnce(Option<LiveCell<'_>>) -> R,
    ) -> R {
        slept(self.try_peek((hash, key), now, LockMode::Sleeps, read))
    }

    /// Does what [`peek`](Self::peek) does, with any lock mode.
    ///
    /// # Errors
    /// [`ShardTaken`].
    pub fn try_peek<R>(
        &self,
        key: (KeyHash, &[u8]),
        now: WallTime,
        lock_mode: LockMode,
        read: impl FnOnce(Option<LiveCell<'_>>) -> R,
    ) -> Result<R, ShardTaken> {
        self.table.try_read(key, lock_mode, |cell| read(live(cell.map(Cell::lend), now)))
    }
}

/// The read sets of the large commands that run on a store.
#[derive(Clone, Copy)]
pub struct ReadSetAccess<'s> {
    pub(crate) store: &'s Store,
}

impl ReadSetAccess<'_> {
    /// Begins a claim without keys, which lasts until [`end`](Self::end).
    #[must_use]
    pub fn begin(self) -> Arc<Claim> {
        let id = ClaimId(self.store.table.claims.last_id.fetch_add(1, Ordering::Relaxed));
        let claim = Arc::new(Claim::new(id, Arc::clone(&self.store.table.claims.filter)));
        let mut all = write(&self.store.table.claims.all);
        all.push(Arc::clone(&claim));
        self.store.journal().observers.set(Observers::CLAIMS, true);
        claim
    }

    /// Makes a claim exclusive.
    pub fn exclude_readers(self, claim: &Claim) {
        if !claim.is_exclusive.swap(true, Ordering::SeqCst) {
            self.store.table.claims.exclusive.fetch_add(1, Ordering::SeqCst);
        }
    }

    /// Ends a claim.
    pub fn end(self, claim: &Claim) {
        let mut all = write(&self.store.table.claims.all);
        all.retain(|other| other.id != claim.id);
        self.store.journal().observers.set(Observers::CLAIMS, !all.is_empty());
        if all.is_empty() {
            self.store.table.claims.filter.clear();
        }
        if claim.is_exclusive.swap(false, Ordering::SeqCst) {
            self.store.table.claims.exclusive.fetch_sub(1, Ordering::SeqCst);
        }
        drop(all);
        self.store.key_locks().wake_others();
    }

    /// Whether a claim has not ended.
    #[must_use]
    pub fn lasts(self, id: ClaimId) -> bool {
        read(&self.store.table.claims.all).iter().any(|claim| claim.id == id)
    }

    /// A claim whose evaluation would be in vain if a command read this key, or if it `writes` it.
    #[inline]
    #[must_use]
    pub fn conflicting(self, hash: KeyHash, key: &[u8], writes: bool) -> Option<ClaimId> {
        self.store
            .table
            .has(Observers::CLAIMS)
            .then(|| self.store.table.find_claim((hash, key), !writes, |_| true))
            .flatten()
    }

    /// A claim whose evaluation would be in vain if a command listed or counted keys.
    #[must_use]
    pub fn conflicting_with_scans(self) -> Option<ClaimId> {
        let all = read(&self.store.table.claims.all);
        all.iter().find(|claim| claim.is_exclusive.load(Ordering::SeqCst)).map(|claim| claim.id)
    }

    /// Notes that a command has read a key of a shard that it holds.
    #[inline]
    pub fn on_read(self, hash: KeyHash, key: &[u8]) {
        self.store.table.tell_claims_of_read(hash, key, None);
    }

    /// Notes that a transaction relies on a watched key of a shard that it holds, apart from its `own` claim.
    #[inline]
    pub fn on_watched(self, key: &[u8], own: Option<&Claim>) {
        seeded_bug!(CheckOfWatchIsNoRead => return);
        if self.store.table.has(Observers::CLAIMS) {
            self.store.table.tell_claims_of_read(self.store.hash(key), key, own.map(|own| own.id));
        }
    }

    /// Notes that a command has listed or counted keys, apart from its `own` claim.
    pub fn on_scan(self, own: Option<&Claim>) {
        if self.store.table.claims.exclusive.load(Ordering::SeqCst) > 0 {
            for claim in
                read(&self.store.table.claims.all).iter().filter(|it| Some(it.id) != own.map(|own| own.id))
            {
                claim.is_seen.fetch_or(claim.is_exclusive.load(Ordering::SeqCst), Ordering::SeqCst);
            }
        }
    }

    /// Passes the live cell of a key that a `claim` covers to `read`.
    pub fn get_covered<R>(
        self,
        claim: &Claim,
        (hash, key): (KeyHash, &[u8]),
        now: WallTime,
        read: impl FnOnce(Option<LiveCell<'_>>) -> R,
    ) -> R {
        self.store.table.read(hash, key, |cell| {
            self.store.table.tell_claims_of_read(hash, key, Some(claim.id));
            read(live(cell.map(Cell::lend), now))
        })
    }
}
