//! The memory limit of dead cells.

use super::{get, store};
use crate::{OutOfMemory, Store, Sweeper};
use annulus_core::cells::Source;
use annulus_core::cells::cell::{Cell, Content};
use annulus_core::types::{Stamp, Version, WallTime, WriterId};

const NOW: WallTime = WallTime(50);
const LIMIT: u64 = 64 << 10;

fn cell(stamp: u64, content: Content<'_>) -> Cell<'_> {
    Cell { version: Version { stamp: Stamp(stamp), writer: WriterId(1) }, content }
}

fn value(stamp: u64) -> Cell<'static> {
    cell(stamp, Content::string(&[b'v'; 500], Some(NOW)))
}

fn lasting(stamp: u64) -> Cell<'static> {
    cell(stamp, Content::string(b"v", None))
}

fn tombstone(stamp: u64) -> Cell<'static> {
    cell(stamp, Content::Tombstone)
}

fn put(store: &Store, key: u32, cell: Cell<'_>, from: Source) -> Result<(), OutOfMemory> {
    let key = format!("key {key:06}").into_bytes();
    store.replica().merge(store.hash(&key), &key, cell, from, NOW).map(drop)
}

fn free_expired(store: &Store) -> u64 {
    let steps =
        std::iter::repeat_with(|| store.expiry().free_expired(&mut Sweeper::new(0, 1), NOW, usize::MAX));
    steps.take_while(|freed| *freed > 0).sum()
}

/// Returns a store whose limit of dead cells is reached, and the number of the first key that was refused.
fn full_of_dead() -> (Store, u32) {
    let store = store(2, Some(LIMIT));
    let refused = (0..10_000)
        .find(|key| put(&store, *key, tombstone(1), Source::Client) == Err(OutOfMemory::DeadCells));
    (store, refused.expect("removals of keys that never were are bounded too"))
}

#[test]
fn a_dead_cell_takes_at_most_64_bytes_and_its_key() {
    for key_bytes in [1, 8, 16, 24, 40, 64, 100, 200] {
        let store = store(2, None);
        let key = vec![b'k'; key_bytes];
        store.replica().merge(store.hash(&key), &key, value(1), Source::Client, NOW).unwrap();
        assert_eq!((store.memory().dead_bytes(), free_expired(&store)), (0, 1));
        assert!(
            store.memory().dead_bytes() <= 64 + key_bytes as u64,
            "{} for {key_bytes}",
            store.memory().dead_bytes()
        );
        assert_eq!(store.memory().used_bytes(), store.memory().table_bytes(), "no value is left");
    }
}

#[test]
fn values_go_free_and_what_is_left_is_charged_by_itself() {
    let store = store(2, Some(LIMIT));
    let mut rounds = 0;
    for round in 0..50 {
        let mut set = 0;
        while put(&store, set % 60, value(round * 1000 + u64::from(set) + 1), Source::Client).is_ok()
            && set < 60
        {
            set += 1;
        }
        assert_eq!(set, 60, "round {round}: the same names again take no more memory");
        rounds += free_expired(&store);
    }
    assert_eq!(rounds, 60 * 50);
    assert_eq!((store.len(), store.live_len()), (60, 0));
    assert!(
        store.memory().dead_bytes() <= 60 * (64 + 10)
            && store.memory().dead_bytes() <= store.memory().dead_bytes_max().unwrap()
    );
}

#[test]
fn no_new_key_is_made_while_dead_cells_take_all_they_may() {
    let (store, refused) = full_of_dead();
    assert_eq!(store.memory().dead_bytes_max(), Some(LIMIT / 4));
    assert!(store.memory().dead_bytes() <= LIMIT / 4 && store.memory().dead_bytes() + 64 > LIMIT / 4);
    assert_eq!(put(&store, refused, value(1), Source::Client), Err(OutOfMemory::DeadCells));
    let text = OutOfMemory::DeadCells.to_string();
    assert!(text.contains("--dead-max"), "{text}");
    // Existing keys can still be overwritten and removed.
    assert_eq!(put(&store, 0, value(2), Source::Client), Ok(()));
    assert_eq!(put(&store, 0, tombstone(3), Source::Client), Ok(()));
    assert_eq!(put(&store, 1, value(2), Source::Client), Ok(()));
    let later = put(&store, refused, value(1), Source::Client);
    assert_eq!(later, Err(OutOfMemory::DeadCells), "the value will leave a dead cell again");
    assert_eq!(put(&store, 1, lasting(3), Source::Client), Ok(()));
    assert_eq!(put(&store, refused, value(1), Source::Client), Ok(()), "a dead cell less");
    store.memory().set_dead_bytes_max(Some(LIMIT));
    assert_eq!(put(&store, refused + 1, value(1), Source::Client), Ok(()));
}

#[test]
fn a_value_that_expires_has_its_dead_cell_reserved() {
    let store = store(2, Some(1 << 20));
    store.memory().set_dead_bytes_max(Some(LIMIT));
    let short = cell(1, Content::string(b"v", Some(NOW)));
    assert_eq!(put(&store, 1_000_000, lasting(1), Source::Client), Ok(()));
    assert_eq!(store.memory().reserved_dead_bytes(), 0, "it may last for ever");
    let refused = (0..10_000).find(|key| put(&store, *key, short, Source::Client).is_err()).expect("a limit");
    assert_eq!((store.memory().dead_bytes(), store.memory().used_bytes() < 1 << 20), (0, true));
    let reserved = store.memory().reserved_dead_bytes();
    assert_eq!(free_expired(&store), u64::from(refused));
    assert_eq!((store.memory().dead_bytes(), store.memory().reserved_dead_bytes()), (reserved, 0));
    assert!(reserved <= LIMIT && reserved + 64 > LIMIT);
    // A cell that replaces a dead one is accounted in its place.
    let again = Cell { version: tombstone(2).version, ..short };
    assert_eq!(put(&store, 0, again, Source::Client), Ok(()));
    assert_eq!(store.memory().dead_bytes() + store.memory().reserved_dead_bytes(), reserved);
    assert_eq!(put(&store, 0, lasting(3), Source::Client), Ok(()));
    assert_eq!((store.memory().dead_bytes() < reserved, store.memory().reserved_dead_bytes()), (true, 0));
    assert_eq!(put(&store, refused, short, Source::Client), Ok(()), "there is room for one");
    (0..2).for_each(|shard| _ = store.replica().drop_unowned(shard, 1, |_| false));
    assert_eq!((store.memory().dead_bytes(), store.memory().reserved_dead_bytes()), (0, 0));
}

#[test]
fn what_others_hold_is_taken_beyond_a_limit_and_not_without_bound() {
    let (store, refused) = full_of_dead();
    assert_eq!(put(&store, refused, tombstone(2), Source::Repair), Ok(()));
    let mut taken = 0;
    while put(&store, refused + taken, tombstone(2), Source::Repair).is_ok() {
        taken += 1;
    }
    assert!(store.memory().used_bytes() + store.memory().dead_bytes() <= LIMIT + LIMIT / 4);
    assert!(taken > refused, "there was room for four times as many");

    let store = super::store(2, Some(LIMIT));
    let mut keys = 0..;
    while put(&store, keys.next().unwrap(), value(1), Source::Client).is_ok() {}
    let full = store.memory().used_bytes();
    while put(&store, keys.next().unwrap(), value(1), Source::Repair).is_ok() {}
    assert!(
        full <= LIMIT
            && store.memory().used_bytes() > LIMIT
            && store.memory().used_bytes() <= LIMIT + LIMIT / 4
    );
    // Removing an existing value frees memory, and is still possible.
    assert_eq!(put(&store, 0, tombstone(2), Source::Client), Ok(()));
    assert_eq!(get(&store, b"key 000000", WallTime(0)), None);
}

#[test]
fn what_is_dropped_or_cleared_is_given_back_to_both_accounts() {
    let (store, _) = full_of_dead();
    put(&store, 0, value(2), Source::Client).unwrap();
    assert_eq!(store.replica().drop_unowned(0, 1, |_| false), Some(1));
    assert_eq!(store.replica().drop_unowned(1, 1, |_| false), None);
    assert_eq!((store.len(), store.live_len(), store.memory().dead_bytes()), (0, 0, 0));
    assert_eq!(store.memory().used_bytes(), store.memory().table_bytes());
    let (store, _) = full_of_dead();
    put(&store, 0, value(2), Source::Client).unwrap();
    drop(store.clear());
    assert_eq!(
        (store.len(), store.live_len(), store.memory().dead_bytes(), store.memory().used_bytes()),
        (0, 0, 0, 0)
    );
}
