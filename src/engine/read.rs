//! Reads of an engine.
//!
//! Invariant: a key that has expired is read again under its lock, because a writer with an earlier time may be about
//! to prolong its life.

use std::time::Duration;

use crate::Engine;
use crate::config::{PAGE_BYTES, PAGE_KEYS};
use crate::error::EngineError;
use crate::meter::Operation;
use crate::state::{State, string_of};
use annulus_core::config::UNLOCKED_TRIES;
use annulus_core::space::Space;
use annulus_core::types::{KeyHash, Version, WallTime};
use annulus_store::access::accessor::{Precedence, Reader};
use annulus_store::access::unlocked::{ReadStamps, ShortCopy};
use annulus_store::{LiveCell, LockMode, Need};

/// The version of a string, and its value.
pub(crate) type Versioned<'v> = Option<(Version, &'v [u8])>;

impl Engine {
    /// A copy of the key's value.
    ///
    /// # Errors
    /// [`EngineError`], here and below: the key is invalid, it holds a collection, or its last change cannot be saved.
    #[inline]
    pub fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Vec<u8>>, EngineError> {
        self.read(key, |value| value.map(<[u8]>::to_vec))
    }

    /// Passes the key's value to `read`, without an allocation. The closure holds up no other thread.
    #[inline]
    pub fn read<R>(
        &self,
        key: impl AsRef<[u8]>,
        read: impl FnOnce(Option<&[u8]>) -> R,
    ) -> Result<R, EngineError> {
        let key = key.as_ref();
        if self.state.is_observed() {
            return self.state.read_observed(key, read);
        }
        self.state.read((self.state.hash(key)?, key), |found| read(found.map(|(_, value)| value)))
    }

    /// Whether the key exists, also as a collection. That does not renew its
    /// [time to idle](crate::EngineBuilder::time_to_idle).
    pub fn contains_key(&self, key: impl AsRef<[u8]>) -> Result<bool, EngineError> {
        let _timer = self.state.time(Operation::ContainsKey);
        let state = &self.state;
        let key = key.as_ref();
        let key = (state.hash(key)?, key);
        let keys = state.store.accessor(LockMode::Sleeps, Precedence::Normal);
        let lasts = |cell: Option<LiveCell<'_>>| cell.map(|cell| state.lasts(cell));
        // Every read without a lock counts as a use.
        let unlocked = (!state.housekeeping.removes_idle_keys())
            .then(|| keys.read(key, (WallTime(0), Need::Head), lasts));
        let exists = match unlocked {
            Some(Ok(None)) => false,
            Some(Ok(Some(true))) => true,
            _ => keys
                .uses(key, state.now())
                .expect("it sleeps on shards, and an engine locks no key")
                .is_some(),
        };
        state.await_saved().map(|()| exists)
    }

    /// The time until the key expires: `None` if it is absent, and [`Duration::MAX`] if it never expires. A key
    /// of an unfinished import stays when that time has run out, as it does in a node.
    pub fn time_to_live(&self, key: impl AsRef<[u8]>) -> Result<Option<Duration>, EngineError> {
        let _timer = self.state.time(Operation::TimeToLive);
        let state = &self.state;
        let key = key.as_ref();
        let key = (state.hash(key)?, key);
        let now = state.now();
        let expiry = |cell: Option<LiveCell<'_>>| cell.map(LiveCell::expires_at);
        let found =
            state.store.try_get(key, now, Need::Head, LockMode::Sleeps, expiry).expect("it has slept");
        state.await_saved()?;
        Ok(found.map(|at| {
            at.map_or(Duration::MAX, |at| Duration::from_millis(at.unheld().0.saturating_sub(now.0)))
        }))
    }

    /// Copies of the values that these keys have at one moment, in their order. That is faster than one read after the
    /// other, because their memory is fetched together.
    pub fn get_many<K: AsRef<[u8]>>(&self, keys: &[K]) -> Result<Vec<Option<Vec<u8>>>, EngineError> {
        let _timer = self.state.time(Operation::GetMany);
        let state = &self.state;
        // The user's `as_ref` must not run under a pin or a lock.
        let keys: Vec<&[u8]> = keys.iter().map(K::as_ref).collect();
        let keys = keys.iter().copied();
        let hashes = keys.clone().map(|key| state.hash(key)).collect::<Result<Vec<_>, _>>()?;
        let mut copies = Copies { state, values: Vec::with_capacity(hashes.len()), failure: None };
        let accessor = state.store.accessor(LockMode::Sleeps, Precedence::Normal);
        accessor
            .read_all(&hashes, keys, Need::Value, UNLOCKED_TRIES, &mut ReadStamps::default(), &mut copies)
            .expect("it sleeps on shards, and an engine locks no key");
        state.await_saved()?;
        if let (Some(meter), None) = (&state.meter, &copies.failure) {
            copies.values.iter().for_each(|value| meter.count_lookup(value.is_some()));
        }
        copies.failure.map_or(Ok(copies.values), Err)
    }

    /// All keys with their values, in no order and without collections. A key that exists during the whole scan comes
    /// once, and one that is added or removed meanwhile may come. No lock is held between two items.
    #[must_use]
    pub fn scan(&self) -> Entries<'_> {
        Entries { engine: self, cursor: Some(0), page: Vec::new() }
    }
}

impl State {
    /// Passes a string to `read`, when that is saved and the thread has no lock.
    #[inline(always)]
    pub(crate) fn read<R>(
        &self,
        (hash, key): (KeyHash, &[u8]),
        read: impl FnOnce(Versioned<'_>) -> R,
    ) -> Result<R, EngineError> {
        let is_plain = |cell: LiveCell<'_>| !cell.value_type().is_collection() && self.lasts(cell);
        match self.store.read_short(hash, key, WallTime(0), &mut ShortCopy::default()) {
            Some((cell, _)) if cell.is_none_or(is_plain) && self.awaits_nothing() => {
                Ok(read(cell.map(|cell| (cell.version(), cell.value()))))
            }
            _ => self.read_any(hash, key, read),
        }
    }

    /// The same for what is rare: a long value, one that has expired or is not saved yet, or a writer at work.
    #[cold]
    #[inline(never)]
    fn read_any<R>(
        &self,
        hash: KeyHash,
        key: &[u8],
        read: impl FnOnce(Versioned<'_>) -> R,
    ) -> Result<R, EngineError> {
        let key = (hash, key);
        let mut read = Some(read);
        let pass = |cell: Option<LiveCell<'_>>| {
            let read = read.take_if(|_| cell.is_none_or(|cell| self.lasts(cell)))?;
            let found = || cell.map(|cell| Ok((cell.version(), string_of(cell)?))).transpose();
            Some(self.await_saved().and_then(|()| found()).map(read))
        };
        match self.store.read_stamped(key, WallTime(0), Need::Value, pass) {
            Some((Some(result), _)) => result,
            _ => self.read_locked(key, read.expect("it has not run")),
        }
    }

    #[cold]
    fn read_locked<R>(
        &self,
        (hash, key): (KeyHash, &[u8]),
        read: impl FnOnce(Versioned<'_>) -> R,
    ) -> Result<R, EngineError> {
        let copy = |cell: LiveCell<'_>| string_of(cell).map(|_| (cell.version(), cell.share_whole()));
        let found = self.store.get(hash, key, self.now(), |cell| cell.map(copy));
        self.await_saved()?;
        Ok(read(found.transpose()?.as_ref().map(|(version, value)| (*version, &value[..]))))
    }
}

/// The values of several keys.
struct Copies<'s> {
    state: &'s State,
    values: Vec<Option<Vec<u8>>>,
    failure: Option<EngineError>,
}

impl Reader for Copies<'_> {
    #[inline]
    fn read(&mut self, cell: Option<LiveCell<'_>>) -> bool {
        match cell.map(string_of).transpose() {
            Ok(value) => self.values.push(value.map(<[u8]>::to_vec)),
            Err(error) => _ = self.failure.get_or_insert(error),
        }
        true
    }

    fn restart(&mut self) {
        self.values.clear();
        self.failure = None;
    }

    fn now(&self) -> WallTime {
        self.state.now()
    }
}

/// The keys and values of a [scan](Engine::scan).
pub struct Entries<'e> {
    engine: &'e Engine,
    /// Where the next page begins, unless this is the last one.
    cursor: Option<u64>,
    page: Vec<(Vec<u8>, Vec<u8>)>,
}

impl Iterator for Entries<'_> {
    type Item = Result<(Vec<u8>, Vec<u8>), EngineError>;

    fn next(&mut self) -> Option<Self::Item> {
        let state = &self.engine.state;
        while self.page.is_empty() {
            let cursor = self.cursor.take()?;
            let mut bytes = 0;
            let page = state.store.scan_in(Space::DEFAULT.into(), cursor, PAGE_KEYS, state.now(), |cell| {
                if let Ok(value) = string_of(cell) {
                    bytes += cell.key().len() + value.len();
                    self.page.push((cell.key().to_vec(), value.to_vec()));
                }
                bytes < PAGE_BYTES
            });
            if let Err(error) = state.await_saved() {
                self.page.clear();
                return Some(Err(error));
            }
            self.cursor = Some(page.next).filter(|next| *next != 0);
        }
        self.page.pop().map(Ok)
    }
}

impl std::fmt::Debug for Entries<'_> {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Entries").finish_non_exhaustive()
    }
}
