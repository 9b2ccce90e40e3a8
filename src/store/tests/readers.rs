//! Reads without locks: what they see of a commit, when they need the lock, and what they keep allocated.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use super::{Writer, get, store};
use crate::config::{RETIRED_BATCH_BYTES, RETIRED_BYTES_MIN};
use crate::{LiveCell, LockMode, Need, ShardWouldBlock, Store};
use annulus_core::condition::ExpiryChange;
use annulus_core::types::WallTime;
use annulus_value::mutation::{Mutation, NewValue};

const NOW: WallTime = WallTime(1);

/// Reads a key while this thread holds its lock, so that only a read without the lock succeeds.
fn unlocked(
    store: &Store,
    key: &[u8],
    now: WallTime,
    need: Need,
) -> Result<Option<Vec<u8>>, ShardWouldBlock> {
    let copy = |cell: Option<LiveCell<'_>>| cell.map(|cell| cell.value().to_vec());
    store.try_get((store.hash(key), key), now, need, LockMode::Spins, copy)
}

fn string(value: &[u8]) -> Mutation<'_> {
    Mutation::string(NewValue::Bytes(value), None)
}

#[test]
fn a_commit_is_invisible_until_it_ends_whatever_it_does_to_its_keys() {
    let store = store(2, None);
    let long = [7; 5000];
    let mut writer = Writer::new(&store, 1);
    let before: [(&[u8], Option<&[u8]>); 5] = [
        (b"same", Some(b"1")),
        (b"longer", Some(b"1")),
        (b"long", Some(&long)),
        (b"gone", Some(b"1")),
        (b"new", None),
    ];
    let after: [Option<&[u8]>; 5] = [Some(b"2"), Some(&long), Some(b"2"), None, Some(b"2")];
    before.iter().for_each(|(key, value)| _ = value.map(|value| writer.put(key, value).unwrap()));
    let mut shards = store.lock_all_shards(crate::Access::Exclusive, LockMode::Sleeps).unwrap();
    let mut write =
        |key: &[u8], mutation| shards.update(store.hash(key), key, &mut writer.clock, |_| (mutation, ()));
    for ((key, _), value) in before.iter().zip(after) {
        write(key, string(b"3")).unwrap();
        write(key, value.map_or(Mutation::Remove, string)).unwrap();
    }
    // The shards settle several times, and the records fill several pages.
    (0..1000_u32).for_each(|number| _ = write(&number.to_le_bytes(), string(b"2")).unwrap());
    let all = || before.map(|(key, _)| unlocked(&store, key, NOW, Need::Value).unwrap());
    assert_eq!(all(), before.map(|(_, value)| value.map(Vec::from)));
    assert_eq!(unlocked(&store, &7_u32.to_le_bytes(), NOW, Need::Value), Ok(None));
    shards.end_changes(false);
    assert_eq!(all(), after.map(|value| value.map(Vec::from)));
}

#[test]
fn a_read_needs_the_lock_for_an_expired_key_for_an_edited_long_value_and_while_it_is_barred() {
    let store = store(2, None);
    let mut writer = Writer::new(&store, 1);
    writer.put_expiring(b"expiring", b"v", ExpiryChange::At(WallTime(9))).unwrap();
    writer.put(b"edited", &[7; 5000]).and_then(|_| writer.append(b"edited", b"more")).unwrap();
    writer.append(b"edited", b"more").unwrap();
    let mut shards = store.lock_all_shards(crate::Access::Exclusive, LockMode::Sleeps).unwrap();
    assert_eq!(unlocked(&store, b"expiring", WallTime(8), Need::Value), Ok(Some(b"v".into())));
    assert_eq!(unlocked(&store, b"expiring", WallTime(9), Need::Value), Err(ShardWouldBlock));
    assert_eq!(unlocked(&store, b"edited", NOW, Need::Value), Err(ShardWouldBlock));
    assert!(unlocked(&store, b"edited", NOW, Need::Head).unwrap().is_some());
    assert!(shards.bar_readers());
    assert_eq!(unlocked(&store, b"absent", NOW, Need::Value), Err(ShardWouldBlock));
    drop(shards);
    let _shards = store.lock_all_shards(crate::Access::Exclusive, LockMode::Sleeps).unwrap();
    assert_eq!(unlocked(&store, b"absent", NOW, Need::Value), Ok(None));
}

#[test]
fn a_key_that_has_come_and_gone_does_not_count_as_unchanged() {
    let store = store(2, None);
    let mut writer = Writer::new(&store, 1);
    let key = (store.hash(b"key"), &b"key"[..]);
    let read_stamped = || store.read_stamped(key, NOW, Need::Value, |_| ()).unwrap().1;
    let absent = read_stamped();
    (0..20_u8).for_each(|other| _ = writer.put(&[other], b"v").unwrap());
    assert!(store.is_unchanged(key, absent));
    writer.put(b"key", b"v").unwrap();
    let present = read_stamped();
    writer.remove(b"key");
    assert!(!store.is_unchanged(key, absent));
    writer.put(b"key", b"v").unwrap();
    assert!(!store.is_unchanged(key, present));
}

#[test]
fn writers_wait_at_the_bound_while_a_reader_stands_still() {
    let store = store(2, Some(16 << 20));
    let mut writer = Writer::new(&store, 1);
    let values = [[1; 3000], [2; 3000]];
    let mut put = |value| {
        let decide = |_: Option<LiveCell<'_>>| (string(value), ());
        store
            .accessor(LockMode::Spins, crate::access::accessor::Precedence::Normal)
            .update((store.hash(b"key"), b"key"), &mut writer.clock, decide)
            .is_ok()
    };
    let pinned = store.pin();
    let writes = values.iter().cycle().take(10_000).take_while(|value| put(&value[..])).count();
    assert!(
        writes < 10_000
            && store.memory().retired_bytes() <= (RETIRED_BYTES_MIN + 2 * RETIRED_BATCH_BYTES) as u64,
        "{writes}"
    );
    assert!(get(&store, b"key", NOW).is_some(), "reads go on");
    drop(pinned);
    super::free_retired(&store);
    assert!(put(&values[0]));
}

#[test]
fn recent_keys_settle_once_their_shard_is_quiet() {
    let store = store(16, None);
    let mut writer = Writer::new(&store, 1);
    let keys = if cfg!(miri) { 200 } else { 2400_u32 };
    (0..keys).for_each(|key| _ = writer.put(&key.to_le_bytes(), b"value").unwrap());
    let recent = || -> usize {
        let of_shard = |index| Some(store.table.try_reading(index)?.view()?.recent_words().count());
        (0..store.shard_count()).filter_map(of_shard).sum()
    };
    let before = (recent(), store.memory().used_bytes());
    let mut settler = crate::Settler::new(0, 1);
    store.settle(&mut settler);
    assert!(before.0 > 0 && recent() == before.0, "a shard that has just changed is left alone");
    store.settle(&mut settler);
    assert!(recent() < before.0.div_ceil(4), "only a table that would have to grow keeps them: {}", recent());
    assert_eq!(store.memory().used_bytes(), before.1);
    assert!((0..keys).all(|key| get(&store, &key.to_le_bytes(), NOW).is_some()));
}

/// Two readers take turns at reading much and standing idle, which is what makes a writer need barriers.
#[test]
#[cfg(all(target_os = "linux", not(miri)))]
#[expect(clippy::disallowed_methods, reason = "the rate of barriers is one of real time")]
fn memory_is_freed_beside_idle_readers_with_at_most_a_hundred_barriers_a_second() {
    use crate::config::{BARRIER_PAUSE, FENCED_PINS};
    crate::allow_light_pins(std::time::Instant::now);
    let store = store(2, None);
    let started = std::time::Instant::now();
    let before = crate::barriers();
    let turn = std::sync::Barrier::new(2);
    let ends = AtomicBool::new(false);
    thread::scope(|scope| {
        scope.spawn(|| {
            while !ends.load(Ordering::Relaxed) {
                (0..2 * FENCED_PINS).for_each(|_| _ = get(&store, b"key", NOW));
                (0..2).for_each(|_| _ = turn.wait());
            }
        });
        let mut writer = Writer::new(&store, 1);
        while !ends.load(Ordering::Relaxed) {
            turn.wait();
            writer.put(b"key", &[1; 3000]).unwrap();
            super::free_retired(&store);
            // A system without the barrier makes none.
            ends.store(
                crate::barriers() - before >= 10 || started.elapsed().as_secs() > 5,
                Ordering::Relaxed,
            );
            turn.wait();
        }
    });
    let barriers = u32::try_from(crate::barriers() - before).unwrap();
    assert!(BARRIER_PAUSE * barriers.saturating_sub(2) <= started.elapsed(), "{barriers} barriers");
}

#[test]
fn a_prefetch_ends_when_its_keys_end_the_pin_on_which_it_relies() {
    let store = store(2, None);
    let pinned = std::cell::Cell::new(store.pin());
    let asked = std::cell::Cell::new(0);
    store.prefetch_cells((0..5).map(|key| {
        asked.update(|count| count + 1);
        if key == 2 {
            pinned.take();
        }
        store.hash(&[key])
    }));
    assert_eq!(asked.get(), 3);
}

/// `.ci/deep memory-checker` runs it under Valgrind.
#[test]
fn readers_find_whole_values_while_cells_and_tables_are_replaced_and_freed() {
    let store = store(2, None);
    let ends = AtomicBool::new(false);
    let steps =
        std::env::var("READERS_STEPS").map_or(if cfg!(miri) { 50 } else { 5000 }, |it| it.parse().unwrap());
    let read = || {
        while !ends.load(Ordering::Relaxed) {
            let key = fastrand::u8(..40);
            store.prefetch_cells([store.hash(&[key])].into_iter());
            let value = get(&store, &[key], NOW).map_or(Vec::new(), |entry| entry.value);
            assert!(
                value.iter().all(|byte| *byte == value[0]) && value.first().is_none_or(|it| it % 40 == key)
            );
        }
    };
    let write = |number| {
        let mut writer = Writer::new(&store, number);
        for _ in 0..steps {
            let byte = fastrand::u8(..);
            let length = [8, 8, 100, 2000, 100_000][fastrand::usize(..5)];
            match fastrand::u8(..100) {
                0 => drop(store.clear()),
                1..10 => _ = store.memory().free_retired(),
                10..40 => _ = writer.remove(&[byte % 40]),
                _ => _ = writer.put(&[byte % 40], &vec![byte; length]).unwrap(),
            }
        }
    };
    thread::scope(|scope| {
        let _readers = [(); 2].map(|()| scope.spawn(read));
        let writers = [1, 2].map(|it| scope.spawn(move || write(it)));
        let ended = writers.map(thread::ScopedJoinHandle::join);
        ends.store(true, Ordering::Relaxed);
        assert!(ended.iter().all(Result::is_ok));
    });
}

#[test]
fn keys_with_the_same_hash_are_told_apart() {
    let store = store(2, None);
    let hash = annulus_core::types::KeyHash(7);
    let mut writer = Writer::new(&store, 0);
    let keys = [b"first", b"other", b"never"];
    for key in &keys[..2] {
        let mutation = Mutation::string(NewValue::Bytes(*key), None);
        store.update(hash, *key, &mut writer.clock, |_| (mutation, ())).unwrap();
    }
    let found = keys.map(|key| store.get(hash, key, WallTime(0), |cell| cell.map(|it| it.value() == key)));
    assert_eq!(found, [Some(true), Some(true), None]);
}

#[test]
fn an_exclusive_read_set_learns_of_the_reads_of_its_keys_and_leaves_others_without_locks() {
    let store = store(2, None);
    let is_unlocked =
        |key: &[u8]| store.read_stamped((store.hash(key), key), NOW, Need::Value, |_| ()).is_some();
    let read_set = store.read_sets().begin();
    read_set.add(store.hash(b"claimed"));
    store.read_sets().exclude_readers(&read_set);
    assert!(is_unlocked(b"other") && !is_unlocked(b"claimed") && !read_set.is_seen());
    get(&store, b"claimed", NOW);
    assert!(read_set.is_seen());
    read_set.add_scan(annulus_core::space::Space::DEFAULT, None);
    assert!(!is_unlocked(b"other"));
    store.read_sets().end(&read_set);
    store.read_sets().exclude_readers(&store.read_sets().begin());
    assert!(is_unlocked(b"other") && is_unlocked(b"claimed"));
}
