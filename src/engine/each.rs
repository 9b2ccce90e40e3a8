//! Reads and writes of many keys, one after the other, whose memory is fetched a window at a time.
//!
//! Invariant: each key is read or written as by a call of its own, so the keys share no moment and no lock.

use crate::Engine;
use crate::error::EngineError;
use crate::meter::Operation;
use crate::state::{State, check_value};
use annulus_core::types::KeyHash;
use annulus_store::Access;

/// The number of keys whose memory `read_each` and `put_each` fetch together.
const WINDOW_KEYS: usize = 32;

impl Engine {
    /// Passes the value of each key to `read`, in their order and without an allocation. That is faster than one
    /// [`read`](Self::read) after the other, because their memory is fetched together. Unlike those of
    /// [`get_many`](Self::get_many), the values need not be those of one moment.
    ///
    /// # Errors
    /// Those of [`read`](Self::read). The closure may have run for earlier keys by then.
    #[inline]
    pub fn read_each<K: AsRef<[u8]>>(
        &self,
        keys: &[K],
        read: impl FnMut(Option<&[u8]>),
    ) -> Result<(), EngineError> {
        if self.state.is_observed() {
            return self.state.read_each_observed(keys, read);
        }
        self.state.read_each(keys, read)
    }

    /// Stores each value under its key, in their order. That is faster than one [`put`](Self::put) after the other,
    /// because their memory is fetched together, and they share their writes to the disk. Unlike those of a
    /// [`WriteBatch`](crate::WriteBatch), they take effect one by one, and a crash may leave only the first ones.
    ///
    /// # Errors
    /// Those of [`put`](Self::put). If a key or a value is invalid, nothing is stored. If room is lacking after some
    /// pairs were stored, the error is [`EngineError::Incomplete`].
    #[inline]
    pub fn put_each<K: AsRef<[u8]>, V: AsRef<[u8]>>(&self, pairs: &[(K, V)]) -> Result<(), EngineError> {
        let _timer = self.state.time(Operation::PutEach);
        self.state.admit_write()?;
        for (key, value) in pairs {
            State::check_key(key.as_ref())?;
            check_value(value.as_ref())?;
        }
        let state = &self.state;
        let mut progress = Progress::default();
        let written = pairs.chunks(WINDOW_KEYS).try_for_each(|pairs| {
            let window = Window::fetch(state, pairs.iter().map(|(key, _)| key.as_ref()), Access::Exclusive)?;
            window
                .keys()
                .zip(pairs)
                .try_for_each(|(key, (_, value))| progress.put(state, key, value.as_ref()))
        });
        state.save(progress.awaited)?;
        written.map_err(|reason| match reason {
            EngineError::Unsaved(_) => reason,
            _ if progress.stored == 0 => reason,
            _ => EngineError::Incomplete { stored: progress.stored, reason: Box::new(reason) },
        })
    }
}

impl State {
    #[inline(always)]
    fn read_each<K: AsRef<[u8]>>(
        &self,
        keys: &[K],
        mut read: impl FnMut(Option<&[u8]>),
    ) -> Result<(), EngineError> {
        for keys in keys.chunks(WINDOW_KEYS) {
            let window = Window::fetch(self, keys.iter().map(K::as_ref), Access::Shared)?;
            for key in window.keys() {
                self.read(key, |found| read(found.map(|(_, value)| value)))?;
            }
        }
        Ok(())
    }

    #[cold]
    #[inline(never)]
    fn read_each_observed<K: AsRef<[u8]>>(
        &self,
        keys: &[K],
        mut read: impl FnMut(Option<&[u8]>),
    ) -> Result<(), EngineError> {
        let _timer = self.time(Operation::ReadEach);
        self.read_each(keys, |value| {
            self.count_lookup(value.is_some());
            read(value);
        })
    }
}

/// A few keys whose memory is on its way.
struct Window<'k> {
    hashes: [KeyHash; WINDOW_KEYS],
    keys: [&'k [u8]; WINDOW_KEYS],
    len: usize,
}

impl<'k> Window<'k> {
    #[inline(always)]
    fn fetch(
        state: &State,
        keys: impl Iterator<Item = &'k [u8]>,
        access: Access,
    ) -> Result<Self, EngineError> {
        let mut window = Self { hashes: [KeyHash(0); WINDOW_KEYS], keys: [&[]; WINDOW_KEYS], len: 0 };
        for key in keys {
            window.hashes[window.len] = state.hash(key)?;
            window.keys[window.len] = key;
            window.len += 1;
        }
        state.store.prefetch_window(&window.hashes[..window.len], access);
        Ok(window)
    }

    #[inline(always)]
    fn keys(&self) -> impl Iterator<Item = (KeyHash, &'k [u8])> {
        self.hashes.iter().copied().zip(self.keys.iter().copied()).take(self.len)
    }
}

/// How many pairs were stored, and the last group of the log that they wait for.
#[derive(Default)]
struct Progress {
    stored: usize,
    awaited: Option<u64>,
}

impl Progress {
    fn put(&mut self, state: &State, key: (KeyHash, &[u8]), value: &[u8]) -> Result<(), EngineError> {
        let written = match state.is_observed() {
            true => state.put_unsaved_observed(key, value, None),
            false => state.put_unsaved(key, value, None),
        };
        let written = written.map_err(|full| state.refusal(full));
        self.awaited = self.awaited.max(state.take_awaited());
        written?;
        self.stored += 1;
        // Nothing else bounds the journal.
        if self.awaited.is_some() && state.store.journal().is_crowded() {
            state.save(self.awaited.take())?;
        }
        Ok(())
    }
}
