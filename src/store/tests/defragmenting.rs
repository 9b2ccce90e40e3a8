//! A pass empties sparse slabs, and changes nothing that can be seen.
//!
//! The slabs belong to the process, so each test has sizes that other tests hardly use, and some tolerance.

use std::collections::BTreeSet;

use super::{Writer, free_retired, get, store};
use crate::config::DEFRAGMENTING_TRIES_MAX;
use crate::{Defragmented, Defragmenter, Store};
use annulus_core::condition::ExpiryChange;
use annulus_core::types::WallTime;

/// Writes `count` values and removes nine in ten; returns the remaining keys. Every second one of them expires.
fn thin_out(store: &Store, count: usize, value_bytes: usize) -> Vec<Vec<u8>> {
    let mut writer = Writer::new(store, 1);
    let keys: Vec<Vec<u8>> = (0..count).map(|key| format!("{key:08}").into_bytes()).collect();
    for (number, key) in keys.iter().enumerate() {
        let expiry = if number % 20 == 0 { ExpiryChange::At(WallTime(1 << 45)) } else { ExpiryChange::Clear };
        writer.put_expiring(key, &vec![number as u8; value_bytes], expiry).unwrap();
    }
    keys.into_iter()
        .enumerate()
        .filter(|(at, key)| at % 10 == 0 || !writer.remove(key))
        .map(|it| it.1)
        .collect()
}

fn address(store: &Store, key: &[u8]) -> usize {
    store.table.read(store.hash(key), key, |cell| cell.unwrap().address())
}

/// Runs a pass; returns it, and the number of its steps that were blocked.
fn pass(store: &Store) -> (Defragmenter, u32) {
    let mut pass = Defragmenter::default();
    let mut blocked = 0;
    loop {
        free_retired(store);
        let before = pass.moved;
        let step = store.defragment(&mut pass);
        assert!(pass.moved - before <= 16, "a step is bounded");
        match step {
            Defragmented::Partly => {}
            Defragmented::Blocked => blocked += 1,
            Defragmented::Wholly => return (pass, blocked),
        }
    }
}

#[test]
#[cfg_attr(miri, ignore = "it writes too much")]
fn sparse_slabs_are_emptied_and_their_cells_stay_the_same() {
    for (count, value_bytes, slab_bytes) in
        [(10_000, 430, 64 << 10), (3000, 2900, 64 << 10), (600, 27_000, 512 << 10)]
    {
        let store = store(16, None);
        let keys = thin_out(&store, count, value_bytes);
        let slabs =
            || keys.iter().map(|key| address(&store, key) / slab_bytes).collect::<BTreeSet<_>>().len();
        let seen = || keys.iter().map(|key| get(&store, key, WallTime(0)).unwrap()).collect::<Vec<_>>();
        let before = (slabs(), seen(), store.memory().used_bytes());
        // Another test may hold the lock of a class for a while.
        let moved: u64 = (0..3).map(|_| pass(&store).0.moved).sum();
        assert!(slabs() * 3 <= before.0, "{} of {} slabs are left", slabs(), before.0);
        assert!(moved <= 2 * keys.len() as u64, "{moved} moves of {} cells", keys.len());
        assert!(seen() == before.1 && store.memory().used_bytes() == before.2);
    }
}

#[test]
fn a_shared_cell_stays_until_its_reply_is_sent() {
    let store = store(2, None);
    let keys = thin_out(&store, 100, 6900);
    let share =
        |key: &Vec<u8>| store.get(store.hash(key), key, WallTime(0), |cell| cell.unwrap().share_cell());
    let shared: Vec<_> = keys.iter().map(|key| share(key).unwrap()).collect();
    let addresses = || Vec::from_iter(keys.iter().map(|key| address(&store, key)));
    let before = addresses();
    assert!(pass(&store).0.has_skipped && addresses() == before);
    assert!(shared.iter().enumerate().all(|(at, cell)| cell.value() == vec![at as u8 * 10; 6900]));
    drop(shared);
    assert!((0..3).any(|_| pass(&store).0.moved > 0 && addresses() != before));
}

#[test]
#[cfg_attr(miri, ignore = "it writes too much")]
fn a_long_value_stays_where_it_is_when_its_cell_moves() {
    let store = store(2, None);
    let value = vec![7; 70_000];
    let mut writer = Writer::new(&store, 1);
    // Long keys, so that the cells fill several slabs.
    let keys: Vec<Vec<u8>> = (0..100).map(|key| vec![key; 5900]).collect();
    keys.iter().for_each(|key| _ = writer.put(key, &value).unwrap());
    keys.iter().filter(|key| key[0] % 10 > 0).for_each(|key| assert!(writer.remove(key)));
    let place = |key: &Vec<u8>| store.table.read(store.hash(key), key, |cell| cell.unwrap().value().as_ptr());
    let places = || keys.iter().step_by(10).map(place).collect::<Vec<_>>();
    let before = places();
    assert!((0..3).any(|_| pass(&store).0.moved > 0));
    assert_eq!(places(), before);
    assert!(keys.iter().step_by(10).all(|key| get(&store, key, WallTime(0)).unwrap().value == value));
}

#[test]
fn a_locked_shard_is_skipped() {
    let store = store(2, None);
    Writer::new(&store, 1).put(b"key", b"value").unwrap();
    let (pass, blocked) = store.table.read(store.hash(b"key"), b"key", |_| pass(&store));
    assert_eq!((pass.has_skipped, blocked), (true, DEFRAGMENTING_TRIES_MAX));
}
