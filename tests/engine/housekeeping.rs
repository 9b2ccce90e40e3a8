//! The removal of expired and idle keys: at the memory limit, beside many writers, and after a rest.

use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use annulus_core::config::{Durability, Eviction};
use annulus_engine::{Change, Engine, EngineError, WriteBatch};
use support::engine::{HOUR, in_memory, open};
use support::scratch::Scratch;
use support::waiting::wait_until;

type Use = fn(&Engine, &str);

const MOMENT: Duration = Duration::from_millis(1);

#[test]
fn expired_keys_go_before_any_kind_of_write_is_refused_or_evicts() {
    let writes: [fn(&Engine, &str, Vec<u8>); 6] = [
        |engine, key, value| engine.put(key, value).unwrap(),
        |engine, key, value| engine.put_each(&[(key, value)]).unwrap(),
        |engine, key, value| engine.apply(WriteBatch::new().put(key, value)).unwrap(),
        |engine, key, value| _ = engine.update(key, |_| Change::Set(value.clone())).unwrap(),
        |engine, key, value| assert!(engine.compare_and_set(key, None, Some(&value)).unwrap()),
        |engine, key, value| _ = engine.get_or_compute(key, || Ok::<_, EngineError>(value)).unwrap(),
    ];
    for eviction in [Eviction::Never, Eviction::Volatile, Eviction::All] {
        let engine = Engine::builder().memory_limit(4 << 20).eviction(eviction).statistics().open().unwrap();
        (0..1000_u32).for_each(|key| engine.put_for(key.to_le_bytes(), [7; 1000], HOUR).unwrap());
        for (write, bytes) in writes.iter().flat_map(|write| [(write, 20_000), (write, 2 << 20)]) {
            let mut filled = Vec::new();
            while engine.used_bytes() < (4 << 20) - 15_000 {
                filled.push(format!("short:{}", filled.len()));
                engine.put_for(filled.last().unwrap(), [7; 3000], HOUR).unwrap();
            }
            filled.iter().for_each(|key| assert!(engine.set_lifetime(key, Some(MOMENT)).unwrap()));
            thread::sleep(2 * MOMENT); // The engine's own thread does not notice so soon.
            write(&engine, "new", vec![7; bytes]);
            assert!(engine.remove("new").unwrap());
            assert_eq!(engine.statistics().unwrap().evictions, 0, "{eviction:?}");
        }
    }
}

#[test]
fn one_expired_key_is_found_among_many_whose_lifetimes_were_renewed() {
    let engine = Engine::builder().memory_limit(16 << 20).open().unwrap();
    engine.put_for("large", vec![7; 100_000], HOUR).unwrap();
    let fill = |key: &u32| engine.put_for(key.to_le_bytes(), "v", HOUR).is_ok();
    assert!((0..).take_while(fill).count() > 100_000);
    assert!(matches!(engine.put("next", vec![7; 90_000]), Err(EngineError::MemoryFull)));
    // Each shard then seems to have an expired key.
    for (key, lifetime) in (0..2000_u32).flat_map(|key| [(key, 10 * MOMENT), (key, HOUR)]) {
        engine.set_lifetime(key.to_le_bytes(), Some(lifetime)).unwrap();
    }
    assert!(engine.set_lifetime("large", Some(10 * MOMENT)).unwrap());
    thread::sleep(11 * MOMENT); // The engine's own thread does not notice so soon.
    engine.put("next", vec![7; 90_000]).unwrap();
}

/// Lets 16 threads call `write` with new keys for two seconds. Returns the keys that the engine then holds, and the
/// number of writes in the last second.
fn held_beside_writers(engine: &Engine, write: impl Fn([u8; 8]) + Sync) -> (u64, u64) {
    let writes = AtomicU64::new(0);
    let begun = Instant::now();
    let goes_on = || begun.elapsed() < Duration::from_secs(2);
    let write_all = || {
        while goes_on() {
            write(writes.fetch_add(1, Ordering::Relaxed).to_le_bytes());
        }
    };
    thread::scope(|scope| {
        (0..16).for_each(|_| _ = scope.spawn(write_all));
        thread::sleep(Duration::from_secs(1)); // The load becomes steady.
        let before = writes.load(Ordering::Relaxed);
        thread::sleep(Duration::from_secs(1)); // This is the time that is observed.
        (engine.len() as u64, writes.load(Ordering::Relaxed) - before)
    })
}

#[test]
#[ignore = "slow"] // It takes all cores for seconds, so tests/slow runs it, also in the gate.
fn many_writers_do_not_outrun_the_removal_of_expired_or_idle_keys() {
    let expiring = in_memory();
    let (held, recent) =
        held_beside_writers(&expiring, |key| expiring.put_for(key, [7; 100], MOMENT).unwrap());
    assert!(held < recent, "{held} keys, {recent} writes in a second");
    let idle = Engine::builder().time_to_idle(30 * MOMENT).open().unwrap();
    let (held, recent) = held_beside_writers(&idle, |key| idle.put(key, [7; 100]).unwrap());
    assert!(held < recent, "{held} keys, {recent} writes in a second");
}

#[test]
fn many_writers_of_short_lived_keys_are_not_refused_and_evict_no_lasting_key() {
    for eviction in [Eviction::Never, Eviction::All] {
        let engine = Engine::builder().memory_limit(16 << 20).eviction(eviction).open().unwrap();
        let lasting = Vec::from_iter((0..10_000).map(|key| (format!("lasting:{key}"), [7; 1000])));
        engine.put_each(&lasting).unwrap();
        let write = |thread: u64| {
            (0..10_000).for_each(|key| {
                engine.put_for((thread << 32 | key).to_le_bytes(), [7; 200], MOMENT).unwrap();
            });
        };
        thread::scope(|scope| (0..16).for_each(|thread| _ = scope.spawn(move || write(thread))));
        assert!(lasting.iter().all(|(key, _)| engine.contains_key(key).unwrap()));
    }
}

#[test]
fn an_idle_key_goes_but_not_early_and_each_kind_of_use_keeps_one() {
    let time = Duration::from_millis(900);
    let directory = Scratch::unused();
    let builder = Engine::builder().directory(&*directory, Durability::Interval);
    let engine = builder.time_to_idle(time).statistics().open().unwrap();
    let uses: [(&str, Use); 6] = [
        ("get", |engine, key| _ = engine.get(key).unwrap()),
        ("long", |engine, key| _ = engine.get(key).unwrap()),
        ("get_many", |engine, key| _ = engine.get_many(&[key, key]).unwrap()),
        ("increment", |engine, key| _ = engine.increment(key, 0).unwrap()),
        ("set_lifetime", |engine, key| _ = engine.set_lifetime(key, Some(HOUR)).unwrap()),
        ("apply", |engine, key| engine.apply(WriteBatch::new().put(key, "0")).unwrap()),
    ];
    uses.iter().for_each(|(key, _)| engine.put(key, "0").unwrap());
    engine.put("long", vec![7; 100_000]).unwrap();
    for _ in 0..2 {
        let begun = Instant::now();
        engine.put_for("idle", "v", HOUR).unwrap();
        wait_until("it is removed", || {
            uses.iter().for_each(|(key, touch)| touch(&engine, key));
            engine.scan().count() == uses.len() && !engine.contains_key("idle").unwrap()
        });
        assert!(begun.elapsed() >= time);
    }
    assert_eq!(engine.statistics().unwrap().expirations, 2);
    drop(engine);
    assert_eq!(open(&directory).unwrap().len(), uses.len());
    assert!(matches!(Engine::builder().time_to_idle(Duration::ZERO).open(), Err(EngineError::Setting(_))));
    Engine::builder().time_to_idle(Duration::MAX).open().unwrap().put("k", "v").unwrap();
}

#[test]
#[ignore = "slow"] // It takes all cores for seconds, so tests/slow runs it, also in the gate.
fn a_single_read_keeps_a_key_although_writers_copy_its_table() {
    let time = Duration::from_millis(1500);
    let engine = Engine::builder().time_to_idle(time).open().unwrap();
    let keys = Vec::from_iter((0..50_000).map(|key| format!("read:{key}")));
    let mut used_at = vec![Instant::now(); keys.len()];
    keys.iter().for_each(|key| engine.put(key, "v").unwrap());
    let begun = Instant::now();
    let write = || {
        while begun.elapsed() < 3 * time {
            engine.put(fastrand::u64(..).to_le_bytes(), "v").unwrap();
        }
    };
    thread::scope(|scope| {
        (0..8).for_each(|_| _ = scope.spawn(write));
        while begun.elapsed() < 3 * time {
            thread::sleep(time * 2 / 3); // One use that is lost would leave a key idle.
            for (key, used_at) in keys.iter().zip(&mut used_at) {
                let before = std::mem::replace(used_at, Instant::now());
                if engine.get(key).unwrap().is_none() {
                    assert!(before.elapsed() >= time, "{key} is gone after {:?}", before.elapsed());
                    engine.put(key, "v").unwrap();
                }
            }
        }
    });
}
