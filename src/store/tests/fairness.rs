//! A thread that sleeps on a shard is passed neither by later sleepers nor by tries, whether they read or write.

use std::iter::once;
use std::sync::Mutex;
use std::thread::{Scope, ScopedJoinHandle, scope};

use super::{Writer, spawn_sleeper, store};
use crate::{Access, LockMode, ShardWouldBlock, Store};
use annulus_core::types::{KeyHash, WallTime};

const KEY: &[u8] = b"key";

/// Starts a thread that locks the shard of a hash, and calls `note` under the lock. Returns when it sleeps.
fn join_queue<'s>(
    scope: &'s Scope<'s, '_>,
    store: &'s Store,
    hash: KeyHash,
    access: Access,
    note: impl FnOnce() + Send + 's,
) -> ScopedJoinHandle<'s, ()> {
    spawn_sleeper(scope, store, move || {
        let _locked = store.try_lock_shards(once(hash), access, LockMode::Sleeps).unwrap();
        note();
    })
}

#[test]
fn no_kind_of_read_passes_a_writer_that_waits_for_a_reader() {
    let store = store(4, None);
    let hash = store.hash(KEY);
    Writer::new(&store, 0).put(KEY, b"old").unwrap();
    scope(|scope| {
        let reader = store.read_all_shards(LockMode::Sleeps).unwrap();
        let writer = spawn_sleeper(scope, &store, || Writer::new(&store, 1).put(KEY, b"new").unwrap());
        let spins = LockMode::Spins;
        assert_eq!(store.try_peek((hash, KEY), WallTime(1), spins, |_| ()), Err(ShardWouldBlock));
        assert!(store.read_shards(once(hash), spins).is_err());
        assert!(store.read_all_shards(spins).is_err());
        assert!(store.bulk().digest_shard(store.shard_of(hash), || ()).is_none());
        let other = store.table.every_shard().find(|other| store.shard_of(*other) != store.shard_of(hash));
        let mut program = store.try_lock_shards(other.into_iter(), Access::Shared, spins).unwrap();
        assert_eq!(program.add(hash), Err(ShardWouldBlock));
        assert_eq!(super::get(&store, KEY, WallTime(1)).unwrap().value, b"old", "this takes no lock");
        drop((program, reader));
        writer.join().unwrap();
    });
    assert!(store.read_all_shards(LockMode::Skips).is_ok(), "the queue has left nothing behind");
    assert!(store.table.outlets.retired.congestion.is_clear());
}

#[test]
fn readers_and_writers_that_sleep_get_a_shard_in_the_order_of_their_arrival() {
    use Access::{Exclusive, Shared};
    for (held, waiting) in [
        (Shared, [Exclusive, Shared, Exclusive, Shared, Exclusive]),
        (Exclusive, [Shared, Exclusive, Exclusive, Shared, Exclusive]),
    ] {
        let store = store(4, None);
        let hash = store.hash(KEY);
        let order = Mutex::new(Vec::new());
        scope(|scope| {
            let _holder = store.try_lock_shards(once(hash), held, LockMode::Sleeps).unwrap();
            for (number, access) in waiting.into_iter().enumerate() {
                let order = &order;
                join_queue(scope, &store, hash, access, move || order.lock().unwrap().push(number));
            }
        });
        assert_eq!(order.into_inner().unwrap(), [0, 1, 2, 3, 4]);
    }
}

#[test]
fn a_writer_that_comes_back_at_once_does_not_pass_a_reader_that_sleeps() {
    let store = store(4, None);
    let hash = store.hash(KEY);
    let has_read = Mutex::new(false);
    scope(|scope| {
        let writer = store.lock_shards(once(hash));
        join_queue(scope, &store, hash, Access::Shared, || *has_read.lock().unwrap() = true);
        drop(writer);
        let _again = store.lock_shards(once(hash));
        assert!(*has_read.lock().unwrap());
    });
}
