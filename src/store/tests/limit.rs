//! The memory limit: a write beyond it is refused and changes nothing; reads and removals continue.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use super::{Writer, get, store};
use crate::{OutOfMemory, Store};
use annulus_core::condition::ExpiryChange;
use annulus_core::config::Eviction;
use annulus_core::types::WallTime;

const NOW: WallTime = WallTime(1);

fn key(number: u64) -> Vec<u8> {
    format!("key {number}").into_bytes()
}

/// Does a random write; returns whether it was refused.
fn write(writer: &mut Writer<'_>, random: &mut fastrand::Rng, key: &[u8]) -> Result<(), OutOfMemory> {
    let bytes_max = if random.u8(..) < 64 { 3000 } else { 100 };
    let value = vec![b'v'; random.usize(..bytes_max)];
    match random.u8(..4) {
        0 => writer.append(key, &value).map(drop),
        1 => writer.put_expiring(key, &value, ExpiryChange::AfterMs(50)).map(drop),
        _ => writer.put(key, &value).map(drop),
    }
}

#[test]
fn a_refused_write_changes_nothing() {
    const LIMIT_BYTES: u64 = 40_000;
    let rounds = if cfg!(miri) { 200 } else { 60_000 };
    for seed in 0..4 {
        println!("seed {seed}");
        let mut random = fastrand::Rng::with_seed(seed);
        let store = store(4, Some(LIMIT_BYTES));
        let mut writer = Writer::new(&store, 0);
        writer.clock.observe(NOW);
        let mut refused = 0;
        let mut done = 0;
        let mut removed = 0;
        for _ in 0..rounds {
            let key = key(random.u64(..300));
            let before = (get(&store, &key, NOW), store.memory().used_bytes(), store.len());
            if random.u8(..4) == 0 {
                assert_eq!(writer.remove(&key), before.0.is_some());
                removed += 1;
            } else if write(&mut writer, &mut random, &key).is_err() {
                assert_eq!((get(&store, &key, NOW), store.memory().used_bytes(), store.len()), before);
                refused += 1;
            } else {
                done += 1;
            }
            assert!(store.memory().used_bytes() <= LIMIT_BYTES);
        }
        assert!(refused > rounds / 100 && done > rounds / 10 && removed > rounds / 10, "{refused} {done}");
    }
}

#[test]
fn the_limit_holds_for_every_growth_of_a_table() {
    let keys = if cfg!(miri) { 40 } else { 300 };
    let empty = annulus_core::cell_size::cell_bytes(key(0).len(), 0, false) as u64;
    for limit_bytes in (empty..keys * 2 * empty).step_by(if cfg!(miri) { 500 } else { 7 }) {
        let store = store(2, Some(limit_bytes));
        let mut writer = Writer::new(&store, 0);
        let mut refused = 0;
        for number in 0..keys {
            refused += u64::from(writer.put(&key(number), b"").is_err());
            assert!(
                store.memory().used_bytes() <= limit_bytes,
                "{} of {limit_bytes}",
                store.memory().used_bytes()
            );
            // Leaves deleted slots, which the table counts as used.
            if number % 3 == 2 {
                writer.remove(&key(number - 1));
            }
        }
        assert_eq!(store.is_empty(), refused == keys);
    }
}

#[test]
fn at_the_limit_reads_and_removals_go_on_and_make_room() {
    let store = store(2, Some(20_000));
    let mut writer = Writer::new(&store, 0);
    let mut kept = 0;
    while writer.put(&key(kept), &[b'v'; 500]).is_ok() {
        kept += 1;
        assert!(kept < 40, "the limit is far below that");
    }
    assert!(kept > 20);
    for number in 0..kept {
        assert_eq!(get(&store, &key(number), NOW).unwrap().value, [b'v'; 500]);
        // A write that needs no more memory is not refused.
        writer.put(&key(number), &[b'w'; 500]).unwrap();
        writer.put(&key(number), b"short").unwrap();
        writer.put(&key(number), &[b'v'; 500]).unwrap();
    }
    assert_eq!(writer.put(b"one more", &[b'v'; 500]), Err(OutOfMemory::Values));
    assert!(writer.remove(&key(0)));
    writer.put(b"one more", &[b'v'; 400]).unwrap();
    drop(store.clear());
    assert_eq!(store.memory().used_bytes(), 0);
    writer.put(b"again", b"v").unwrap();
}

#[test]
fn memory_comes_back_when_all_is_removed() {
    let shards = 4;
    let keys = if cfg!(miri) { 60 } else { 20_000 };
    let store = store(shards, None);
    let mut writer = Writer::new(&store, 0);
    for number in 0..keys {
        writer.put(&key(number), &vec![b'v'; (number % 2000) as usize]).unwrap();
    }
    for number in 0..keys {
        assert!(writer.remove(&key(number)));
    }
    assert!(store.memory().used_bytes() <= (shards * 64 * 9) as u64, "{} bytes", store.memory().used_bytes());
    assert_eq!(
        store.memory().used_bytes(),
        store.memory().table_bytes(),
        "tables are left, and no part of a cell"
    );
}

/// Several writers fill `store` and free memory again, for `rounds` rounds; returns how many writes were refused.
fn contend(store: &Store, writers: u32, rounds: u32, watch: impl Fn() + Sync) -> u64 {
    let refused = AtomicU64::new(0);
    let ended = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let watcher = scope.spawn(|| {
            while !ended.load(Ordering::Relaxed) {
                watch();
                std::thread::yield_now();
            }
        });
        let work = |number: u32| {
            let refused = &refused;
            let watch = &watch;
            move || {
                let mut random = fastrand::Rng::with_seed(u64::from(number));
                let mut writer = Writer::new(store, number);
                writer.clock.observe(NOW);
                for _ in 0..rounds {
                    let key = key(random.u64(..200));
                    if random.u8(..4) == 0 {
                        writer.remove(&key);
                    } else if write(&mut writer, &mut random, &key).is_err() {
                        refused.fetch_add(1, Ordering::Relaxed);
                    }
                    watch();
                }
            }
        };
        let threads: Vec<_> = (0..writers).map(|number| scope.spawn(work(number))).collect();
        let results: Vec<_> = threads.into_iter().map(std::thread::ScopedJoinHandle::join).collect();
        // This must happen before a failure is propagated, or the watcher would never end.
        ended.store(true, Ordering::Relaxed);
        watcher.join().unwrap();
        for result in results {
            result.unwrap();
        }
    });
    refused.into_inner()
}

#[test]
fn the_limit_holds_while_writers_contend() {
    const LIMIT_BYTES: u64 = 30_000;
    let store = store(4, Some(LIMIT_BYTES));
    let rounds = if cfg!(miri) { 50 } else { 100_000 };
    let refused = contend(&store, 4, rounds, || {
        let used_bytes = store.memory().used_bytes();
        assert!(used_bytes <= LIMIT_BYTES, "{used_bytes} of {LIMIT_BYTES} bytes");
    });
    assert!(refused > 0);
    drop(store.clear());
    assert_eq!(store.memory().used_bytes(), 0, "every charge was given back");
}

#[test]
fn the_limit_is_lowered_by_what_the_allocator_holds_unused() {
    const LIMIT_BYTES: u64 = 64 << 20;
    let store = store(2, Some(LIMIT_BYTES));
    let mut writer = Writer::new(&store, 0);
    let mut keys = 0;
    let mut fill = |writer: &mut Writer<'_>| {
        while writer.put(&key(keys), &[b'v'; 100_000]).is_ok() {
            keys += 1;
        }
        store.memory().used_bytes()
    };
    // Unused memory of the allocator that lowers the limit to about two thirds.
    let unused = LIMIT_BYTES / 100 * 122 + (16 << 20) - LIMIT_BYTES / 3 * 2;
    store.memory().record_resident_bytes(store.memory().used_bytes() + unused, false);
    let used = fill(&mut writer);
    assert!((LIMIT_BYTES / 5 * 3..=LIMIT_BYTES / 3 * 2 + 100).contains(&used), "{used}");
    assert_eq!(store.memory().bytes_max(), Some(LIMIT_BYTES), "what was set");
    assert!(writer.put(&key(0), &[b'w'; 100_000]).is_ok(), "it takes no more");
    store.memory().record_resident_bytes(used + LIMIT_BYTES / 5, false);
    assert!(fill(&mut writer) > LIMIT_BYTES / 10 * 9, "so much is always unused");
    drop(store.clear());
    store.memory().record_resident_bytes(10 * LIMIT_BYTES, false);
    let used = fill(&mut writer);
    assert!(
        (LIMIT_BYTES / 5 * 2..=LIMIT_BYTES / 2).contains(&used),
        "half of the limit always stays: {used}"
    );
}

#[test]
fn in_cache_mode_writes_go_on_at_the_limit_and_the_keys_written_last_stay() {
    const LIMIT_BYTES: u64 = 2_000_000;
    let rounds = if cfg!(miri) { 300 } else { 100_000 };
    let store = store(64, Some(LIMIT_BYTES));
    store.cache().set_eviction(Eviction::All);
    let mut writer = Writer::new(&store, 0);
    writer.clock.observe(NOW);
    for number in 0..rounds {
        assert!(writer.put(&key(number), &[b'v'; 100]).is_ok(), "{number}");
        assert!(store.memory().used_bytes() <= LIMIT_BYTES);
    }
    let kept = store.len() as u64;
    let evicted = store.cache().evictor().evicted();
    assert_eq!(kept + evicted, rounds);
    if !cfg!(miri) {
        let recent = (rounds - kept / 4..rounds).filter(|&number| get(&store, &key(number), NOW).is_some());
        let recent = recent.count() as u64;
        assert!(recent > kept / 4 * 99 / 100, "{recent} of the last {} are there", kept / 4);
    }
    assert!(writer.put(b"long", &vec![b'v'; 400_000]).is_ok(), "many make room for one");
    let before = store.len();
    assert!(writer.put(b"longer", &vec![b'v'; LIMIT_BYTES as usize / 4]).is_err());
    assert_eq!(store.len(), before, "nothing is removed for a value of a quarter of the limit");
}

#[test]
fn a_lowered_limit_is_reached_step_by_step_and_keys_without_expiry_time_can_be_spared() {
    let store = store(64, Some(2_000_000));
    store.cache().set_eviction(Eviction::Volatile);
    let mut writer = Writer::new(&store, 0);
    writer.clock.observe(NOW);
    for number in 0..2000 {
        let expiry = if number % 2 == 0 { ExpiryChange::AfterMs(50_000) } else { ExpiryChange::Clear };
        assert!(writer.put_expiring(&key(number), &[b'v'; 100], expiry).is_ok());
    }
    let before = store.memory().used_bytes();
    let limit_bytes = before / 8 * 7;
    store.memory().set_bytes_max(Some(limit_bytes));
    let mut written = 0;
    while writer.put(&key(written + 10_000), &[b'v'; 100]).is_ok() {
        written += 1;
        assert!(store.memory().used_bytes() <= before, "a write at the limit frees more than it takes");
    }
    assert!(store.memory().used_bytes() <= limit_bytes && written > 250, "{written}");
    // The last ones may be in the shard that the write has locked.
    assert!(store.expiring_len() < 20, "{}", store.expiring_len());
    assert!((0..1000).all(|number| get(&store, &key(2 * number + 1), NOW).is_some()));
}
