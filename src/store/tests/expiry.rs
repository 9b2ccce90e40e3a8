//! Expired cells are never returned, and are swept in bounded steps.

use super::{Writer, get, store};
use crate::Sweeper;
use annulus_core::condition::ExpiryChange;
use annulus_core::types::WallTime;
use annulus_value::keyspace;

const KEYS: u64 = if cfg!(miri) { 40 } else { 20_000 };

fn key(number: u64) -> Vec<u8> {
    format!("key {number}").into_bytes()
}

#[test]
fn nothing_is_shown_at_its_expiry_or_after() {
    let store = store(2, None);
    let mut writer = Writer::new(&store, 0);
    writer.clock.observe(WallTime(10));
    writer.put_expiring(b"k", b"1", ExpiryChange::At(WallTime(20))).unwrap();
    assert!(get(&store, b"k", WallTime(19)).is_some());
    assert_eq!(get(&store, b"k", WallTime(20)), None);
    assert_eq!(get(&store, b"k", WallTime(u64::MAX)), None);
    let visited = |now| store.scan(0, 100, now, |_| true).visited;
    assert_eq!((visited(WallTime(19)), visited(WallTime(20))), (1, 0));
    // The next write does not see the expired cell, but gets a higher version.
    let dead = get(&store, b"k", WallTime(19)).unwrap().version;
    writer.clock.observe(WallTime(20));
    assert!(!writer.remove(b"k"));
    assert_eq!(store.len(), 1, "it is there until it is swept");
    let mut other = Writer::new(&store, 1);
    other.clock.observe(WallTime(20));
    assert_eq!(other.increment(b"k", 5), Ok(5));
    let entry = get(&store, b"k", WallTime(20)).unwrap();
    assert!(entry.version > dead);
    assert_eq!((entry.value, entry.expires_at), (b"5".to_vec(), None));
}

#[test]
fn a_sweep_takes_what_expired_and_nothing_else() {
    let store = store(16, None);
    let mut writer = Writer::new(&store, 0);
    for number in 0..KEYS {
        let expiry = match number % 4 {
            0 => ExpiryChange::Clear,
            1 => ExpiryChange::At(WallTime(10)),
            2 => ExpiryChange::At(WallTime(20)),
            _ => ExpiryChange::At(WallTime(30)),
        };
        writer.put_expiring(&key(number), b"value", expiry).unwrap();
    }
    let mut sweeper = Sweeper::new(0, 1);
    let mut sweep = |now| store.expiry().sweep(&mut sweeper, WallTime(now), usize::MAX);
    assert_eq!(sweep(9), 0);
    assert_eq!(sweep(10), KEYS / 4);
    assert_eq!(sweep(10), 0);
    assert_eq!(sweep(25), KEYS / 4);
    let left: Vec<_> = (0..KEYS).filter(|&number| get(&store, &key(number), WallTime(0)).is_some()).collect();
    let expected: Vec<_> = (0..KEYS).filter(|number| matches!(number % 4, 0 | 3)).collect();
    assert_eq!(left, expected);
    assert_eq!(sweep(1000), KEYS / 4);
    for number in (0..KEYS).step_by(4) {
        assert!(writer.remove(&key(number)));
    }
    assert!(store.is_empty());
}

#[test]
fn a_step_of_a_sweep_is_bounded_and_the_steps_reach_all() {
    let shards = 16;
    let store = store(shards, None);
    let mut writer = Writer::new(&store, 0);
    for number in 0..KEYS {
        writer.put_expiring(&key(number), b"value", ExpiryChange::At(WallTime(10))).unwrap();
    }
    let table_slots = |store: &super::Store| {
        let cells = store.len() * annulus_core::cell_size::cell_bytes(key(0).len(), 5, true);
        (store.memory().used_bytes() as usize).saturating_sub(cells) / 9
    };
    // Hashes are evenly distributed, so no shard has more than four times its share of the slots.
    let shard_slots_max = table_slots(&store) * 4 / shards;
    let mut sweepers = [Sweeper::new(0, 2), Sweeper::new(1, 2)];
    let mut steps = 0;
    while !store.is_empty() {
        let before = store.len();
        let swept = store.expiry().sweep(&mut sweepers[steps % 2], WallTime(10), 1);
        assert_eq!(before - store.len(), swept as usize);
        assert!(swept as usize <= shard_slots_max, "one slot was asked for: at most one shard is swept");
        steps += 1;
        assert!(steps <= 2 * shards, "each sweeper comes to a new shard at each step");
    }
    assert!(store.memory().used_bytes() <= (shards * 64 * 9) as u64, "sparse tables give their memory back");
}

#[test]
fn an_expiry_that_changes_is_counted_once() {
    let store = store(2, None);
    let mut writer = Writer::new(&store, 0);
    writer.put(b"k", b"value").unwrap();
    for at in [Some(5), None, Some(7), Some(9), None, Some(3)] {
        let change = at.map_or(ExpiryChange::Clear, |at| ExpiryChange::At(WallTime(at)));
        writer.update(b"k", |current, now| (keyspace::expire(current, change, now), ())).unwrap();
        assert_eq!(get(&store, b"k", WallTime(0)).unwrap().expires_at, at.map(WallTime));
        assert_eq!(get(&store, b"k", WallTime(0)).unwrap().value, b"value");
    }
    assert_eq!(store.expiry().sweep(&mut Sweeper::new(0, 1), WallTime(3), usize::MAX), 1);
    assert!(store.is_empty());
}

#[test]
fn steps_up_to_the_end_of_the_share_take_the_few_that_expired_among_many() {
    let store = store(64, None);
    let mut writer = Writer::new(&store, 0);
    for number in 0..KEYS {
        let expires = number % 40 == 0;
        let expiry = if expires { ExpiryChange::At(WallTime(10)) } else { ExpiryChange::Clear };
        writer.put_expiring(&key(number), b"value", expiry).unwrap();
    }
    let mut sweeper = Sweeper::new(1, 2);
    let mut swept = 0;
    let mut steps = 0;
    while !sweeper.has_come_round() {
        swept += store.expiry().sweep(&mut sweeper, WallTime(20), 1);
        steps += 1;
    }
    let mut other = Sweeper::new(0, 2);
    swept += store.expiry().sweep(&mut other, WallTime(20), usize::MAX);
    assert!(other.has_come_round(), "one step was enough");
    assert_eq!((swept, steps), (KEYS / 40, 32), "a shard a step");
}

/// A step of one slot ends with the first shard that it walks, so it comes round only if it walks none.
#[test]
fn a_sweep_walks_no_shard_before_its_soonest_expiry_however_that_was_set() {
    type Sweep = fn(&super::Store, &mut Sweeper, WallTime, usize) -> u64;
    let sweeps: [Sweep; 2] = [
        |store, sweeper, now, slots| store.expiry().sweep(sweeper, now, slots),
        |store, sweeper, now, slots| store.expiry().free_expired(sweeper, now, slots),
    ];
    for (sweep, bytes) in sweeps.into_iter().flat_map(|sweep| [5, 5_000, 100_000].map(|it| (sweep, it))) {
        let store = store(16, None);
        let value = vec![b'v'; bytes];
        let mut writer = Writer::new(&store, 0);
        let at = |time| ExpiryChange::At(WallTime(time));
        (0..40).for_each(|number| _ = writer.put_expiring(&key(number), &value, at(100)).unwrap());
        let sweep_all = |now| sweep(&store, &mut Sweeper::new(0, 1), WallTime(now), usize::MAX);
        assert_eq!(sweep_all(1), 0);
        let mut sweeper = Sweeper::new(0, 1);
        assert_eq!(sweep(&store, &mut sweeper, WallTime(99), 1), 0);
        assert!(sweeper.has_come_round(), "a shard was walked in vain");
        writer.put_expiring(b"new", &value, at(40)).unwrap();
        writer.put_expiring(&key(1), &value, at(30)).unwrap();
        writer.update(&key(2), |current, now| (keyspace::expire(current, at(20), now), ())).unwrap();
        assert_eq!([19, 20, 30, 40, 99, 100].map(sweep_all), [0, 1, 1, 1, 0, 38], "values of {bytes} bytes");
    }
}
