//! Spaces are counted, scanned and flushed apart from each other.

use std::array;
use std::collections::{BTreeMap, BTreeSet};

use super::{Writer, get, store};
use crate::{CellCounts, Loader, Records, Store, Sweeper};
use annulus_core::cells::Source;
use annulus_core::cells::cell::{Cell, Content};
use annulus_core::condition::ExpiryChange;
use annulus_core::config::Eviction;
use annulus_core::space::{Space, Spaces};
use annulus_core::types::{Stamp, Token, Version, WallTime, WriterId};

fn database(number: i64) -> Space {
    Space::database(number).unwrap()
}

fn spaces() -> [Space; 4] {
    [Space::DEFAULT, database(1), database(15), Space::SCRIPTS]
}

/// The stored keys that a scan finds, and its number of pages.
fn scanned(store: &Store, space: Space) -> (BTreeSet<Vec<u8>>, usize) {
    let mut keys = BTreeSet::new();
    let mut cursor = 0;
    for pages in 1.. {
        cursor = store
            .scan_in(space.into(), cursor, 10, WallTime(0), |cell| keys.insert(cell.key().to_vec()))
            .next;
        if cursor == 0 {
            return (keys, pages);
        }
    }
    unreachable!("it returns")
}

/// Replays what the journal of one store has recorded into another.
pub(super) fn replay(from: &Store, into: &Store) {
    let mut records = array::from_fn(|_| Records::default());
    let mut parts = Vec::new();
    from.journal().take(&mut records);
    records.iter().for_each(|records| records.add_parts(&mut parts));
    let mut loader = Loader::new(into, false);
    loader.apply(&parts.concat()).unwrap();
    loader.finish();
}

#[test]
fn counts_scans_and_the_log_follow_writes_and_flushes_of_any_spaces() {
    for seed in 0..20 {
        let (store, loaded, mut random) = (store(4, None), store(8, None), fastrand::Rng::with_seed(seed));
        store.journal().begin(0);
        let mut writer = Writer::new(&store, 1);
        let mut model = BTreeMap::new();
        for _ in 0..12 {
            for space in spaces() {
                for _ in 0..[0, 3, 400][random.usize(..3)] {
                    let key = space.key(&random.u16(..500).to_le_bytes());
                    let expires = random.bool();
                    let expiry = if expires { ExpiryChange::AfterMs(1000) } else { ExpiryChange::Clear };
                    if random.u8(..4) == 0 {
                        assert_eq!(writer.remove(&key), model.remove(&key).is_some(), "seed {seed}");
                    } else {
                        writer.put_expiring(&key, b"value", expiry).unwrap();
                        model.insert(key, expires);
                    }
                }
            }
            let flushed: Spaces = spaces().into_iter().filter(|_| random.bool()).collect();
            let expected = spaces().map(|space| store.flushes(space) + u64::from(flushed.contains(space)));
            drop(store.flush(flushed));
            assert_eq!(spaces().map(|space| store.flushes(space)), expected);
            model.retain(|key, _| !flushed.contains(Space::of(key).0));
            replay(&store, &loaded);
            for (space, store) in spaces().into_iter().flat_map(|space| [(space, &store), (space, &loaded)]) {
                let own = || model.iter().filter(|(key, _)| Space::of(key).0 == space);
                let counts =
                    CellCounts { cells: own().count(), expiring: own().filter(|it| *it.1).count(), dead: 0 };
                assert_eq!(store.counts(space), counts, "seed {seed}, {space:?}");
                assert!(scanned(store, space).0.iter().eq(own().map(|it| it.0)), "seed {seed}, {space:?}");
                assert!(
                    own().all(|(key, _)| get(store, key, WallTime(0)).is_some()),
                    "seed {seed}, {space:?}"
                );
            }
        }
        store.expiry().sweep(&mut Sweeper::new(0, 1), WallTime(2000), usize::MAX);
        assert_eq!(spaces().map(|space| store.counts(space).expiring), [0; 4], "seed {seed}");
        drop(store.clear());
        assert_eq!(store.memory().used_bytes(), 0, "seed {seed}");
    }
}

#[test]
fn a_replica_keeps_the_dead_cells_and_the_reservations_of_other_spaces() {
    let store = store(4, None);
    let fill = |space: Space| {
        let expiring = |at| Content::string(b"v", Some(WallTime(at)));
        for (name, content) in [(b"a", expiring(5)), (b"b", expiring(50)), (b"c", Content::Tombstone)] {
            let key = space.key(name);
            let version = Version { stamp: Stamp(1), writer: WriterId(1) };
            store
                .replica()
                .merge(store.hash(&key), &key, Cell { version, content }, Source::Repair, WallTime(0))
                .unwrap();
        }
        store.expiry().free_expired(&mut Sweeper::new(0, 1), WallTime(10), usize::MAX);
        assert_eq!(store.counts(space), CellCounts { cells: 3, expiring: 1, dead: 2 });
    };
    let state =
        || (store.counts(Spaces::ALL), store.memory().dead_bytes(), store.memory().reserved_dead_bytes());
    fill(database(2));
    let before = state();
    [Space::DEFAULT, database(1)].into_iter().for_each(fill);
    drop(store.flush_replica(Spaces::from(database(2)).others(), WallTime(20)));
    assert_eq!(state(), before);
    let mut kept = Vec::new();
    store.bulk().stream(
        Token(0),
        |_| true,
        |key, _| {
            kept.push(Space::of(key).0);
            true
        },
    );
    assert_eq!(kept, [database(2); 3]);
}

#[test]
fn a_scan_of_a_small_database_skips_the_shards_of_a_large_one() {
    for (large, small) in [(0, 1), (1, 0)].map(|(large, small)| (database(large), database(small))) {
        let store = store(4096, None);
        let mut writer = Writer::new(&store, 1);
        (0..20_000_u32).for_each(|name| _ = writer.put(&large.key(&name.to_le_bytes()), b"").unwrap());
        assert_eq!(scanned(&store, small), (BTreeSet::new(), 1));
        writer.put(&small.key(b"only"), b"").unwrap();
        assert_eq!(scanned(&store, small), ([small.key(b"only")].into(), 1));
    }
}

#[test]
fn a_flush_frees_empty_tables_although_a_script_stays() {
    let store = store(4096, None);
    let mut writer = Writer::new(&store, 1);
    writer.put(&Space::SCRIPTS.key(b"script"), b"").unwrap();
    for name in (0..20_000_u32).map(u32::to_le_bytes) {
        writer.put(&name, b"").unwrap();
        writer.remove(&name);
    }
    drop(store.flush(Spaces::DATABASES));
    writer.put(b"only", b"").unwrap();
    assert_eq!(scanned(&store, Space::DEFAULT), ([b"only".to_vec()].into(), 1));
}

#[test]
fn internal_spaces_are_neither_keys_nor_evicted() {
    let store = store(4, Some(64 << 10));
    store.cache().set_eviction(Eviction::All);
    let mut writer = Writer::new(&store, 1);
    let internal = [Space::SCRIPTS, Space::RECORDS];
    internal.iter().for_each(|space| _ = writer.put(&space.key(b"oldest"), b"v").unwrap());
    assert_eq!((store.live_len(), store.scan(0, 10, WallTime(0), |_| true).visited), (0, 0));
    (0..2000_u32).for_each(|name| _ = writer.put(&database(3).key(&name.to_le_bytes()), &[0; 200]).unwrap());
    assert_eq!(store.counts(database(3)).cells as u64 + store.cache().evictor().evicted(), 2000);
    drop(store.flush(Spaces::DATABASES));
    assert_eq!((internal.map(|space| store.counts(space).cells), store.len()), ([1, 1], 2));
}

#[test]
fn a_clients_flush_frees_its_memory_at_once_and_the_account_ends_exact() {
    let (store, only_kept) = (store(16, None), store(16, None));
    let fill = |space: Space, keys: u32| {
        let mut writer = Writer::new(&store, 1);
        (0..keys).for_each(|name| _ = writer.put(&space.key(&name.to_le_bytes()), &[0; 200]).unwrap());
    };
    Writer::new(&only_kept, 1).put(&Space::SCRIPTS.key(&[0; 4]), &[0; 200]).unwrap();
    fill(Space::SCRIPTS, 1);
    fill(database(1), 500);
    // Its cells are still charged at the next flush.
    let earlier = store.flush(database(1).into());
    fill(Space::DEFAULT, 5000);
    let garbage = store
        .accessor(crate::LockMode::Sleeps, crate::access::accessor::Precedence::Normal)
        .flush(Spaces::DATABASES, WallTime(1))
        .unwrap();
    let at_once = store.memory.used_bytes();
    assert!(
        garbage.cells() == 5000 && at_once >= only_kept.memory.used_bytes() && at_once < 20_000,
        "{at_once}"
    );
    drop((garbage, earlier));
    assert_eq!(store.memory.used_bytes(), at_once);
}
