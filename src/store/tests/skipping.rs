//! Background work skips a locked shard, and a thread that may sleep waits for one that was skipped too often.

use std::thread::scope;

use super::{Writer, spawn_sleeper, store};
use crate::config::{SKIPS_MAX, SLOTS_PER_SKIP};
use crate::expiry::expired_fields::Expiring;
use crate::{Access, LockMode, ShardWouldBlock, Store, Sweeper};
use annulus_core::condition::ExpiryChange;
use annulus_core::types::WallTime;

const LATER: WallTime = WallTime(20);

/// Takes a whole round, and returns how many keys it has found.
type Sweep = fn(&Store, &mut Sweeper) -> u64;

const SWEEPS: [Sweep; 3] = [
    |store, sweeper| store.expiry().sweep(sweeper, LATER, usize::MAX),
    |store, sweeper| store.expiry().free_expired(sweeper, LATER, usize::MAX),
    |store, sweeper| {
        store.expiry().find_expired(Expiring::Keys, sweeper, LATER, usize::MAX, |_| true).found.len() as u64
    },
];

fn with_an_expired_key() -> Store {
    let store = store(4, None);
    Writer::new(&store, 0).put_expiring(b"key", b"value", ExpiryChange::At(WallTime(10))).unwrap();
    store
}

#[test]
fn a_step_tries_each_taken_shard_once_and_ends_after_a_bounded_number() {
    let mut tries = Vec::new();
    Sweeper::new(0, 1).advance(
        4096,
        10 * SLOTS_PER_SKIP,
        |_| true,
        |shard, lock_mode| {
            tries.push((shard, lock_mode));
            Err(ShardWouldBlock)
        },
    );
    assert_eq!(tries, Vec::from_iter((0..10).map(|shard| (shard, LockMode::Skips))));
}

#[test]
fn another_thread_waits_for_the_shards_that_an_event_loop_has_skipped_too_often() {
    for sweep in SWEEPS {
        let store = with_an_expired_key();
        let mut sweeper = Sweeper::new(0, 1);
        scope(|scope| {
            let store = &store;
            let all = store.lock_all_shards(Access::Exclusive, LockMode::Sleeps).unwrap();
            for _ in 0..SKIPS_MAX {
                assert!(sweeper.take_overdue().is_none());
                assert_eq!(sweep(store, &mut sweeper), 0);
            }
            assert_eq!(sweep(store, &mut sweeper), 0, "the event loop still does not sleep");
            let mut overdue = sweeper.take_overdue().unwrap();
            let helper = spawn_sleeper(scope, store, move || sweep(store, &mut overdue));
            drop(all);
            assert_eq!(helper.join().unwrap(), 1);
        });
        sweep(&store, &mut sweeper);
        assert!(sweeper.take_overdue().is_none());
    }
}

#[test]
fn a_thread_that_may_sleep_waits_for_such_a_shard_itself() {
    for sweep in SWEEPS {
        let store = with_an_expired_key();
        let mut sweeper = Sweeper::new(0, 1);
        sweeper.set_lock_mode(LockMode::Sleeps);
        scope(|scope| {
            let all = store.lock_all_shards(Access::Exclusive, LockMode::Sleeps).unwrap();
            assert!((0..SKIPS_MAX).all(|_| sweep(&store, &mut sweeper) == 0));
            let thread = spawn_sleeper(scope, &store, || sweep(&store, &mut sweeper));
            drop(all);
            assert_eq!(thread.join().unwrap(), 1);
        });
    }
}
