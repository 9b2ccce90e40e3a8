//! Reads that compute and store a missing value.
//!
//! Invariant: a computation is registered, and its key is found absent under the lock of its shard, before the closure
//! runs. Every later write or removal of the key therefore outdates it, and an outdated value is not stored. Threads
//! and tasks wait by the same future, so they share their computations.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use crate::Engine;
use crate::computations::{End, Role, Run};
use crate::computed::Computed;
use crate::config::PATIENCE_MIN;
use crate::error::EngineError;
use crate::meter::Operation;
use crate::state::{State, check_value, clock, expiry_after, string_of};
use annulus_core::types::KeyHash;
use annulus_store::access::accessor::Precedence;
use annulus_store::{LockMode, is_long};
use annulus_value::mutation::{Mutation, NewValue};

/// A thread that waits looks at the patience again after this time at the latest.
const PATIENCE_TICK: Duration = Duration::from_millis(100);

impl Engine {
    /// A copy of the key's value. If the key is absent, `compute` makes the value, which is stored and never expires,
    /// unless it is a [`Computed`] that says otherwise. A value that cannot be stored is still returned.
    ///
    /// Of the calls that miss a key together, one runs its closure, and the others share its value or its failure. If
    /// it [takes long](crate::EngineBuilder::recompute_after), one of them runs its closure too. So does a call within
    /// that closure, which a pool such as rayon may make for another task.
    ///
    /// The closure runs under no lock, and may use the engine. If the key is written or removed meanwhile, the computed
    /// value is not stored. The call then returns the key's value if it has one, and otherwise the computed one.
    ///
    /// # Errors
    /// That of the closure, and those of [`get`](Self::get). For an absent key also
    /// [`EngineError::ComputationFailed`] and [`EngineError::Cycle`].
    pub fn get_or_compute<V: Into<Computed>, E: From<EngineError>>(
        &self,
        key: impl AsRef<[u8]>,
        compute: impl FnOnce() -> Result<V, E>,
    ) -> Result<Vec<u8>, E> {
        self.get_or_compute_within(key, Duration::MAX, compute)
    }

    /// Does what [`get_or_compute`](Self::get_or_compute) does, but a computed value expires `lifetime` after the
    /// closure has returned.
    pub fn get_or_compute_for<V: Into<Computed>, E: From<EngineError>>(
        &self,
        key: impl AsRef<[u8]>,
        lifetime: Duration,
        compute: impl FnOnce() -> Result<V, E>,
    ) -> Result<Vec<u8>, E> {
        self.get_or_compute(key, || {
            compute().map(|computed| match computed.into() {
                Computed::Store(value) => Computed::StoreFor(value, lifetime),
                other => other,
            })
        })
    }

    /// Does what [`get_or_compute`](Self::get_or_compute) does, but fails with [`EngineError::TimedOut`] when it has
    /// waited so long for the closures of other calls. Its own closure has no limit.
    pub fn get_or_compute_within<V: Into<Computed>, E: From<EngineError>>(
        &self,
        key: impl AsRef<[u8]>,
        wait: Duration,
        compute: impl FnOnce() -> Result<V, E>,
    ) -> Result<Vec<u8>, E> {
        let state = &self.state;
        let _timer = state.time(Operation::GetOrCompute);
        let key = key.as_ref();
        let key = (state.hash(key)?, key);
        if let Some(value) = state.look_up(key)? {
            return Ok(value);
        }
        match state.resolve_miss_within(key, wait)? {
            Miss::Found(value) => Ok(value),
            Miss::ToCompute(run) => state.finish(key, &run, run.enter(|| compute().map(V::into))),
        }
    }

    /// Does what [`get_or_compute`](Self::get_or_compute) does, under any executor. `compute` is polled only if this
    /// call is to make the value. If the call is dropped meanwhile, one that waits takes over, so the timeout of a
    /// runtime bounds it safely. With a directory, its read and its write may block as those of other calls do.
    pub async fn get_or_compute_async<V: Into<Computed>, E: From<EngineError>>(
        &self,
        key: impl AsRef<[u8]>,
        compute: impl IntoFuture<Output = Result<V, E>>,
    ) -> Result<Vec<u8>, E> {
        let state = &self.state;
        let _timer = state.time(Operation::GetOrCompute);
        let key = key.as_ref();
        let key = (state.hash(key)?, key);
        if let Some(value) = state.look_up(key)? {
            return Ok(value);
        }
        let run = match state.resolve_miss(key).await? {
            Miss::Found(value) => return Ok(value),
            Miss::ToCompute(run) => run,
        };
        let mut compute = pin!(compute.into_future());
        let computed = poll_fn(|context| run.enter(|| compute.as_mut().poll(context).map_ok(V::into))).await;
        state.finish(key, &run, computed)
    }
}

/// How the wait for a missing value has ended.
enum Miss<'s> {
    Found(Vec<u8>),
    ToCompute(Run<'s>),
}

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

impl State {
    fn copy(&self, key: (KeyHash, &[u8])) -> Result<Option<Vec<u8>>, EngineError> {
        self.read(key, |found| found.map(|(_, value)| value.to_vec()))
    }

    fn look_up(&self, key: (KeyHash, &[u8])) -> Result<Option<Vec<u8>>, EngineError> {
        self.copy(key).inspect(|found| self.count_lookup(found.is_some()))
    }

    fn resolve_miss_within(&self, key: (KeyHash, &[u8]), wait: Duration) -> Result<Miss<'_>, EngineError> {
        let mut miss = pin!(self.resolve_miss(key));
        // Most calls do not wait, and need neither a waker nor the clock.
        if let Poll::Ready(miss) = miss.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            return miss;
        }
        let begun = Instant::now();
        let waker = Waker::from(Arc::new(Unpark(thread::current())));
        loop {
            if let Poll::Ready(miss) = miss.as_mut().poll(&mut Context::from_waker(&waker)) {
                return miss;
            }
            let left = wait.checked_sub(begun.elapsed()).ok_or(EngineError::TimedOut)?;
            thread::park_timeout(left.min(self.computations.patience().clamp(PATIENCE_MIN, PATIENCE_TICK)));
        }
    }

    /// Waits until another call has provided the value, or it is the turn of this one.
    async fn resolve_miss(&self, key: (KeyHash, &[u8])) -> Result<Miss<'_>, EngineError> {
        loop {
            let turn = match self.computations.join(key)? {
                Role::Runs(run) => Err(run),
                Role::Waits(waiter) => waiter.await,
            };
            match turn {
                Ok(End::Value(value)) => return Ok(Miss::Found(value.into())),
                Ok(End::Failure) => return Err(EngineError::ComputationFailed),
                Err(run) if self.watch_absence(key, &run) => return Ok(Miss::ToCompute(run)),
                Ok(End::Abandoned) | Err(_) => {}
            }
            if let Some(value) = self.copy(key)? {
                return Ok(Miss::Found(value));
            }
        }
    }

    /// Returns whether the key is still absent.
    fn watch_absence(&self, key: (KeyHash, &[u8]), run: &Run<'_>) -> bool {
        // An engine that refuses all writes keeps its keys as they are, and will refuse the computed value too.
        if self.admit_write().is_err() {
            return true;
        }
        if self.is_observed() {
            // The watch would remove an expired cell without announcing it.
            let _ = self.change_unsaved(key, |_| (Mutation::Keep, ()));
        }
        let watched = self.store.accessor(LockMode::Sleeps, Precedence::Normal).watch(key, &mut clock());
        // The read before has reported an unsaved change, and the write afterwards will meet any new failure.
        let _ = self.await_saved();
        watched.expect("it sleeps on shards, and an engine locks no key").map_err(|it| run.watch(it)).is_err()
    }

    /// Stores the result of a closure as it asks, and shares it with the waiters.
    fn finish<E>(
        &self,
        key: (KeyHash, &[u8]),
        run: &Run<'_>,
        computed: Result<Computed, E>,
    ) -> Result<Vec<u8>, E> {
        let value = match computed.inspect_err(|_| run.fail())? {
            Computed::Store(value) => self.store_computed(key, run, value, None),
            Computed::StoreFor(value, lifetime) => self.store_computed(key, run, value, Some(lifetime)),
            Computed::DoNotStore(value) => value,
        };
        run.succeed(&value);
        Ok(value)
    }

    /// Stores a value unless it is outdated. Returns the key's value if it has another one, and otherwise this one.
    fn store_computed(
        &self,
        key: (KeyHash, &[u8]),
        run: &Run<'_>,
        value: Vec<u8>,
        lifetime: Option<Duration>,
    ) -> Vec<u8> {
        let newer = check_value(&value).and_then(|()| {
            let long = if is_long(&value) { self.copy_long(&value) } else { None };
            let new = long.as_deref().map_or(NewValue::Bytes(&value), NewValue::Shared);
            let expires_at = lifetime.map(|lifetime| expiry_after(self.now_for_saving(), lifetime));
            self.change(key, |cell| match cell {
                Some(cell) => string_of(cell).map(|_| (Mutation::Keep, Some(cell.share_whole()))),
                None if run.is_outdated() => Ok((Mutation::Keep, None)),
                None => Ok((Mutation::string(new, expires_at), None)),
            })
        });
        if let (Err(_), Some(meter)) = (&newer, &self.meter) {
            meter.unstored_values.fetch_add(1, Ordering::Relaxed);
        }
        newer.ok().flatten().map_or(value, Vec::from)
    }

    /// Keeps the values that are being computed out of the store, unless their key `stays`, for a scan that begins
    /// afterwards.
    pub(crate) fn outdate_computations(&self, mut stays: impl FnMut(&[u8]) -> bool) {
        for computation in self.computations.current().into_iter().filter(|it| !stays(&it.key)) {
            computation.outdate();
            // It may be storing its value just now, in a shard that a scan would still skip as empty.
            drop(self.store.lock_shards(std::iter::once(computation.hash)));
            // The lock may have come with housekeeping, and a closure runs next.
            let _ = self.await_saved();
        }
    }
}
