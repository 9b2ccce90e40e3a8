//! A full cache refuses no write because the shards from which it would evict are taken.

use std::cell::Cell;
use std::iter::once;
use std::thread::scope;

use super::{Writer, get, spawn_sleeper, store};
use crate::access::accessor::Precedence;
use crate::access::read_shards::ReadShards;
use crate::key_locks::WouldBlock;
use crate::{LockMode, OutOfMemory, ShardWouldBlock, Shareable, Store};
use annulus_core::config::Eviction;
use annulus_core::hybrid_clock::HybridClock;
use annulus_core::types::{WallTime, WriterId};
use annulus_value::mutation::{Mutation, NewValue};

const LIMIT_BYTES: u64 = 1 << 20;
const VALUE: &[u8] = &[b'v'; 50_000];

/// The written key. No other one is in its shard.
const KEY: &[u8] = b"key";

type Write = fn(&Store, LockMode) -> Result<Result<(), OutOfMemory>, WouldBlock>;

/// Each way to write [`KEY`].
const WRITES: [Write; 4] = [
    |store, lock_mode| update::<false>(store, lock_mode, NewValue::Bytes(VALUE)),
    |store, lock_mode| update::<true>(store, lock_mode, NewValue::Bytes(VALUE)),
    |store, lock_mode| update::<false>(store, lock_mode, NewValue::Appended(VALUE)),
    |store, lock_mode| {
        store.accessor(lock_mode, Precedence::Normal).put_all(
            &[store.hash(KEY)],
            once((KEY, VALUE)),
            Shareable(None),
            &mut clock(),
        )
    },
];

fn clock() -> HybridClock {
    HybridClock::new(WriterId(1))
}

fn update<const ANNOUNCES: bool>(
    store: &Store,
    lock_mode: LockMode,
    value: NewValue<'_>,
) -> Result<Result<(), OutOfMemory>, WouldBlock> {
    let updated = store.accessor(lock_mode, Precedence::Normal).update_with_events::<ANNOUNCES, _, 0>(
        (store.hash(KEY), KEY),
        &mut clock(),
        &Cell::new([]),
        |_| (Mutation::string(value, None), ()),
    );
    updated.map(|updated| updated.map(drop))
}

/// Stores other keys until no further one fits.
fn fill(store: &Store) {
    store.cache().set_eviction(Eviction::Never);
    let own_shard = store.shard_of(store.hash(KEY));
    let keys = (0_u32..).map(u32::to_be_bytes).filter(|key| store.shard_of(store.hash(key)) != own_shard);
    let mut writer = Writer::new(store, 0);
    keys.take_while(|key| writer.put(key, &VALUE[..10_000]).is_ok()).for_each(drop);
    store.cache().set_eviction(Eviction::All);
}

fn full_cache() -> Store {
    let store = store(4, Some(LIMIT_BYTES));
    fill(&store);
    store
}

/// Takes the shards of all other keys, as KEYS does.
fn take_other_shards(store: &Store) -> ReadShards<'_> {
    let is_other = |hash: &_| store.shard_of(*hash) != store.shard_of(store.hash(KEY));
    store.read_shards(store.table.every_shard().filter(is_other), LockMode::Sleeps).unwrap()
}

fn is_stored(store: &Store) -> bool {
    get(store, KEY, WallTime(1)).is_some_and(|entry| entry.value == VALUE)
}

#[test]
fn a_write_that_may_not_sleep_finds_the_shards_taken_and_is_not_refused() {
    for write in WRITES {
        let store = full_cache();
        let others = take_other_shards(&store);
        assert_eq!(write(&store, LockMode::Spins), Err(WouldBlock::Shard));
        assert_eq!(store.cache().try_make_room(VALUE.len(), LockMode::Spins), Err(ShardWouldBlock));
        assert!(!is_stored(&store));
        drop(others);
        assert_eq!(write(&store, LockMode::Spins), Ok(Ok(())));
        assert!(is_stored(&store) && store.memory().used_bytes() <= LIMIT_BYTES);
    }
}

#[test]
fn a_write_that_sleeps_releases_its_shard_and_makes_room() {
    let mut writes = WRITES.to_vec();
    writes.push(|store, _| Ok(Writer::new(store, 1).put(KEY, VALUE).map(drop)));
    for write in writes {
        let store = full_cache();
        scope(|scope| {
            let others = take_other_shards(&store);
            let two_tries = || write(&store, LockMode::Sleeps).or_else(|_| write(&store, LockMode::Sleeps));
            let writer = spawn_sleeper(scope, &store, two_tries);
            assert!(store.read_shards(once(store.hash(KEY)), LockMode::Skips).is_ok(), "it holds its shard");
            drop(others);
            assert_eq!(writer.join().unwrap(), Ok(Ok(())));
        });
        assert!(is_stored(&store) && store.memory().used_bytes() <= LIMIT_BYTES);
    }
}

#[test]
fn a_write_that_has_made_room_is_stored_once_although_others_have_taken_that() {
    let store = full_cache();
    let [write, _, append, _] = WRITES;
    scope(|scope| {
        let others = take_other_shards(&store);
        let writer = spawn_sleeper(scope, &store, || write(&store, LockMode::Sleeps));
        drop(others);
        assert_eq!(writer.join().unwrap(), Err(WouldBlock::Shard));
    });
    fill(&store);
    let others = take_other_shards(&store);
    assert_eq!(write(&store, LockMode::Spins), Ok(Ok(())));
    assert_eq!(append(&store, LockMode::Spins), Err(WouldBlock::Shard), "the credit is spent");
    assert_eq!(store.cache().evict_excess(LockMode::Skips), Ok(true), "the key's own shard is free");
    drop(others);
}

#[test]
fn a_cache_without_evictable_keys_refuses_a_write_whatever_is_taken() {
    let store = full_cache();
    store.cache().set_eviction(Eviction::Volatile);
    let _others = take_other_shards(&store);
    for write in WRITES {
        assert_eq!(write(&store, LockMode::Spins), Ok(Err(OutOfMemory::Values)));
    }
}

#[test]
fn the_excess_over_a_lowered_limit_and_a_replicas_victim_are_found_in_taken_shards() {
    let store = full_cache();
    store.memory().set_bytes_max(Some(LIMIT_BYTES / 2));
    let finds: [fn(&Store) -> bool; 2] = [
        |store| store.cache().evict_excess(LockMode::Sleeps) == Ok(true),
        |store| store.cache().victim(false, |_| false, &mut 0).is_some(),
    ];
    for find in finds {
        scope(|scope| {
            let others = take_other_shards(&store);
            assert_eq!(store.cache().evict_excess(LockMode::Skips), Err(ShardWouldBlock));
            let finder = spawn_sleeper(scope, &store, || find(&store));
            drop(others);
            assert!(finder.join().unwrap());
        });
    }
}
