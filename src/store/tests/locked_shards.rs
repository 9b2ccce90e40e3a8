//! Operations on several keys: no reader sees half of a change, and there are no deadlocks.

use std::sync::atomic::{AtomicBool, Ordering};

use super::{Writer, store};
use crate::{Access, LockMode, LockedShards, ShardWouldBlock, Store};
use annulus_core::space::{Space, Spaces};
use annulus_core::types::{KeyHash, WallTime};
use annulus_value::mutation::{Mutation, NewValue};

const NOW: WallTime = WallTime(1);

/// The balance of an account.
fn balance(keys: &LockedShards<'_>, hash: KeyHash, key: &[u8]) -> i64 {
    let value = keys.cell(hash, key, NOW).expect("accounts stay").value();
    std::str::from_utf8(value).unwrap().parse().unwrap()
}

const ACCOUNTS: [&[u8]; 5] = [b"", b"a", b"b", b"c", b"d"];

/// The sum of all balances at one moment.
fn sum(store: &Store) -> i64 {
    let keys = store.lock_shards(ACCOUNTS.iter().map(|key| store.hash(key)));
    ACCOUNTS.iter().map(|key| balance(&keys, store.hash(key), key)).sum()
}

#[test]
fn nobody_sees_half_of_a_change_and_nobody_waits_for_ever() {
    const EACH: i64 = 1_000;
    let rounds = if cfg!(miri) { 20 } else { 20_000 };
    let store = store(4, None);
    for key in ACCOUNTS {
        Writer::new(&store, 0).put(key, EACH.to_string().as_bytes()).unwrap();
    }
    std::thread::scope(|scope| {
        for number in 0..4 {
            let store = &store;
            scope.spawn(move || {
                let mut random = fastrand::Rng::with_seed(u64::from(number));
                let mut writer = Writer::new(store, number);
                for _ in 0..rounds {
                    let left = random.usize(..ACCOUNTS.len());
                    let right = (left + random.usize(1..ACCOUNTS.len())) % ACCOUNTS.len();
                    let amount = random.i64(-50..50);
                    let left = ACCOUNTS[left];
                    let right = ACCOUNTS[right];
                    let mut pair = store.lock_shards([left, right].into_iter().map(|key| store.hash(key)));
                    for (key, change) in [(left, -amount), (right, amount)] {
                        let hash = store.hash(key);
                        let after = balance(&pair, hash, key) + change;
                        let mutation = Mutation::string(NewValue::Integer(after), None);
                        pair.update(hash, key, &mut writer.clock, |_| (mutation, ())).unwrap();
                    }
                    drop(pair);
                    assert_eq!(sum(store), EACH * ACCOUNTS.len() as i64);
                }
            });
        }
    });
    assert_eq!(sum(&store), EACH * ACCOUNTS.len() as i64);
}

#[test]
fn a_thread_that_may_not_sleep_does_nothing_in_a_shard_that_is_taken() {
    let store = store(4096, None);
    let spins = LockMode::Spins;
    let [taken, free] = [b"a", b"b"].map(|key| (store.hash(key), &key[..]));
    let mut writer = Writer::new(&store, 0);
    writer.put(taken.1, b"1").unwrap();
    let both = [taken.0, free.0].into_iter();
    let held = store.lock_shards([taken.0].into_iter());
    store.prefetch_cells([taken.0].into_iter());
    assert_eq!(store.try_peek(taken, NOW, spins, |_| ()), Err(ShardWouldBlock));
    assert_eq!(
        store.accessor(spins, crate::access::accessor::Precedence::Normal).update(
            taken,
            &mut writer.clock,
            |_| (Mutation::Remove, ())
        ),
        Err(crate::key_locks::WouldBlock::Shard)
    );
    assert!(store.try_lock_shards(both.clone(), Access::Exclusive, spins).is_err());
    assert!(
        store.read_shards(both.clone(), spins).is_err()
            && store
                .accessor(spins, crate::access::accessor::Precedence::Normal)
                .flush(Spaces::ALL, NOW)
                .is_err()
    );
    assert_eq!(store.count_at_once(Space::DEFAULT, spins), Err(ShardWouldBlock), "a commit may be under way");
    assert!(store.scanner().with_lock_mode(spins).scan_in(Spaces::ALL, 0, 10, NOW, |_| true).is_hindered);
    let mut reader =
        store.try_lock_shards([free.0].into_iter(), Access::Shared, spins).expect("no lock was kept");
    assert_eq!(reader.add(taken.0), Err(ShardWouldBlock));
    drop(held);
    assert_eq!((reader.add(taken.0), balance(&reader, taken.0, taken.1)), (Ok(()), 1));
    assert!(store.try_lock_shards(both, Access::Shared, spins).is_ok(), "readers share their shards");
    assert_eq!(store.count_at_once(Space::DEFAULT, spins), Ok(1));
}

#[test]
fn a_count_without_locks_is_that_of_one_moment() {
    let store = store(64, None);
    let is_done = AtomicBool::new(false);
    let name = |number: u32| (number % 100).to_string().into_bytes();
    Writer::new(&store, 0).put(&name(0), b"v").unwrap();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let clock = &mut Writer::new(&store, 1).clock;
            for number in 0..if cfg!(miri) { 20 } else { 20_000 } {
                let old = name(number);
                let new = name(number + 1);
                let stored = Mutation::string(NewValue::Integer(1), None);
                let hashes = [&old, &new].map(|it| store.hash(it));
                // A commit removes the old key first, and single commands store the new one first.
                if number % 2 == 0 {
                    let mut shards = store.lock_shards(hashes.into_iter());
                    shards.update(hashes[0], &old, clock, |_| (Mutation::Remove, ())).unwrap();
                    shards.update(hashes[1], &new, clock, |_| (stored, ())).unwrap();
                } else {
                    store.update(hashes[1], &new, clock, |_| (stored, ())).unwrap();
                    store.update(hashes[0], &old, clock, |_| (Mutation::Remove, ())).unwrap();
                }
            }
            is_done.store(true, Ordering::SeqCst);
        });
        while !is_done.load(Ordering::SeqCst) {
            assert!(matches!(store.count_at_once(Space::DEFAULT, LockMode::Sleeps), Ok(1 | 2)));
        }
    });
}

/// The locks remember the slot of each shard's last key. That slot moves whenever the table grows.
#[test]
fn keys_are_told_apart_and_found_anew_after_their_shard_has_changed() {
    let store = store(2, None);
    let mut writer = Writer::new(&store, 1);
    let now = writer.now();
    let keys = Vec::from_iter((0..200_u8).map(|number| [number]));
    let mut shards = store.lock_shards(keys.iter().map(|key| store.hash(key)));
    let first = &keys[0];
    let hash = store.hash(first);
    for (step, key) in keys.iter().enumerate() {
        let value = vec![key[0]; 10 * step];
        for key in [key, first] {
            let mutation = Mutation::string(NewValue::Bytes(&value), None);
            shards.update(store.hash(key), key, &mut writer.clock, |_| (mutation, ())).unwrap();
            assert_eq!(shards.cell(hash, first, now).map(crate::LiveCell::key), Some(&first[..]));
            assert!(shards.cell(hash, b"another key with that hash", now).is_none());
        }
    }
    drop(shards);
    assert_eq!(super::get(&store, first, now).unwrap().value, vec![199; 1990]);
}
