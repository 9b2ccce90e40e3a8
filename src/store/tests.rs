//! Tests of the store's interface: answers, expiry, memory and threads.
//!
//! All tests use `Store`'s public operations. A failing random test prints its seed.

mod cache;
mod capture;
mod contended_cache;
mod dead;
mod defragmenting;
mod expiry;
mod fairness;
mod key_locks;
mod limit;
mod locked_keys;
mod locked_shards;
mod long_values;
mod model;
mod readers;
mod replica;
mod shards;
mod skipping;
mod spaces;
mod threads;

use std::thread::{Scope, ScopedJoinHandle};

use super::{OutOfMemory, Store, Updated};
use crate::shard_lock::shard_queue::ShardQueue;
use annulus_core::condition::{Condition, ExpiryChange};
use annulus_core::config::{ShardCount, StoreConfig};
use annulus_core::hybrid_clock::HybridClock;
use annulus_core::types::{Version, WallTime, WriterId};
use annulus_value::mutation::{Current, Mutation};
use annulus_value::{keyspace, string};

/// Values in these tests may be this long.
const VALUE_BYTES_MAX: usize = 1 << 20;

pub(crate) fn store(shards: usize, memory_bytes_max: Option<u64>) -> Store {
    let shards = ShardCount::new(shards).unwrap();
    Store::new(&StoreConfig { shards, memory_bytes_max, ..StoreConfig::default() })
}

/// Frees what writers have retired. Grace periods belong to the process, so readers of other tests may delay that.
fn free_retired(store: &Store) {
    while store.memory().free_retired() || store.memory().retired_bytes() > 0 {
        std::thread::yield_now();
    }
}

/// Starts a thread that must sleep on a shard, and returns when it has its place in a queue.
fn spawn_sleeper<'s, R: Send + 's>(
    scope: &'s Scope<'s, '_>,
    store: &Store,
    run: impl FnOnce() -> R + Send + 's,
) -> ScopedJoinHandle<'s, R> {
    let last_sleepers = || Vec::from_iter(store.table.queues.iter().map(ShardQueue::last_sleeper));
    let before = last_sleepers();
    let thread = scope.spawn(run);
    while last_sleepers() == before {
        assert!(!thread.is_finished(), "the thread has not waited for a shard");
        std::thread::yield_now();
    }
    thread
}

/// A copy of a key's cell.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Entry {
    version: Version,
    expires_at: Option<WallTime>,
    value: Vec<u8>,
}

fn get(store: &Store, key: &[u8], now: WallTime) -> Option<Entry> {
    store.get(store.hash(key), key, now, |view| {
        view.map(|view| {
            assert_eq!(view.key(), key);
            let value =
                view.share_cell().map_or_else(|| view.value().to_vec(), |shared| shared.value().to_vec());
            Entry { version: view.version(), expires_at: view.expires_at(), value }
        })
    })
}

/// A writer with its own clock.
struct Writer<'s> {
    store: &'s Store,
    clock: HybridClock,
}

impl<'s> Writer<'s> {
    fn new(store: &'s Store, number: u32) -> Self {
        Self { store, clock: HybridClock::new(WriterId(number)) }
    }

    fn now(&self) -> WallTime {
        self.clock.wall()
    }

    /// Updates a key by `decide`; if it returns an error, the cell is kept.
    fn update<'v, R>(
        &mut self,
        key: &[u8],
        mut decide: impl FnMut(Option<Current<'_>>, WallTime) -> (Mutation<'v>, R),
    ) -> Result<Updated<R>, OutOfMemory> {
        let now = self.now();
        let hash = self.store.hash(key);
        self.store.update(hash, key, &mut self.clock, |view| decide(view.map(super::LiveCell::current), now))
    }

    fn put_expiring(
        &mut self,
        key: &[u8],
        value: &[u8],
        expiry: ExpiryChange,
    ) -> Result<Option<Version>, OutOfMemory> {
        let decided = |current: Option<Current<'_>>, now| {
            (string::put(current, value, Condition::Always, expiry, now).unwrap(), ())
        };
        self.update(key, decided).map(|updated| updated.version)
    }

    fn put(&mut self, key: &[u8], value: &[u8]) -> Result<Version, OutOfMemory> {
        let version = self.put_expiring(key, value, ExpiryChange::Clear)?;
        Ok(version.expect("what never expires is stored"))
    }

    fn append(&mut self, key: &[u8], suffix: &[u8]) -> Result<usize, OutOfMemory> {
        let decided = |current: Option<Current<'_>>, _| {
            string::append(current, suffix, VALUE_BYTES_MAX).expect("bounded by the test")
        };
        self.update(key, decided).map(|updated| updated.answer)
    }

    fn increment(&mut self, key: &[u8], delta: i64) -> Result<i64, OutOfMemory> {
        let decided = |current: Option<Current<'_>>, _| string::increment(current, delta).unwrap();
        self.update(key, decided).map(|updated| updated.answer)
    }

    fn remove(&mut self, key: &[u8]) -> bool {
        let decided = |current: Option<Current<'_>>, _| {
            (keyspace::remove(current, Condition::Always).unwrap(), current.is_some())
        };
        self.update(key, decided).expect("removing takes no memory").answer
    }
}
