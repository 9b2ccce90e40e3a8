//! The statistics of an engine, and its histograms of latencies.

use std::sync::Barrier;
use std::time::Duration;
use std::{fs, thread};

use annulus_core::config::{Durability, Eviction};
use annulus_engine::{Change, Engine, EngineError, WriteBatch};
use support::engine::{alone, every_write, in_memory};
use support::forks::ForkedChild;
use support::scratch::Scratch;
use support::waiting::wait_until;

fn lookups(engine: &Engine) -> (u64, u64) {
    let statistics = engine.statistics().unwrap();
    (statistics.hits, statistics.misses)
}

#[test]
fn each_key_that_a_user_reads_is_one_hit_or_one_miss() {
    assert!(in_memory().statistics().is_none());
    let engine = Engine::builder().statistics().open().unwrap();
    engine.put_each(&[("short", vec![7]), ("long", vec![7; 100_000])]).unwrap();
    let keys = ["short", "long", "absent"];
    keys.iter().for_each(|key| _ = engine.get(key).unwrap());
    assert_eq!(lookups(&engine), (2, 1));
    engine.get_many(&keys).unwrap();
    assert_eq!(lookups(&engine), (4, 2));
    engine.read_each(&keys, |_| ()).unwrap();
    assert_eq!(lookups(&engine), (6, 3));
    keys.iter().for_each(|key| _ = engine.get_or_compute(key, || Ok::<_, EngineError>("v")).unwrap());
    assert_eq!(lookups(&engine), (8, 4));
    assert!(every_write(&engine, "short").iter().all(Result::is_ok));
    assert_eq!(lookups(&engine), (8, 4));
    assert!(engine.statistics().unwrap().latencies.is_empty());
}

#[test]
fn no_read_is_lost_among_more_threads_than_have_counters_of_their_own() {
    const THREADS: u64 = 1100;
    alone(|_| {
        let engine = Engine::builder().latencies().open().unwrap();
        let all_have_read = Barrier::new(THREADS as usize);
        let read = || {
            (0..10).for_each(|_| _ = engine.get("absent").unwrap());
            all_have_read.wait();
        };
        thread::scope(|scope| (0..THREADS).for_each(|_| _ = scope.spawn(read)));
        let statistics = engine.statistics().unwrap();
        assert_eq!([statistics.misses, statistics.latencies["read"].count()], [10 * THREADS; 2]);
    });
}

#[test]
fn each_expired_key_counts_once_whether_the_sweep_or_a_write_meets_it() {
    let writes: [fn(&Engine); 9] = [
        |engine| engine.put("k", "v").unwrap(),
        |engine| engine.put_each(&[("k", "v")]).unwrap(),
        |engine| engine.apply(WriteBatch::new().put("k", "v")).unwrap(),
        |engine| _ = engine.increment("k", 1).unwrap(),
        |engine| _ = engine.update("k", |_| Change::Remove).unwrap(),
        |engine| _ = engine.get_or_compute("k", || Ok::<_, EngineError>("v")).unwrap(),
        |engine| assert!(engine.compare_and_set("k", None, Some(b"v")).unwrap()),
        |engine| {
            assert!(!engine.remove("k").unwrap());
            wait_until("it is swept", || engine.is_empty());
        },
        |engine| wait_until("it is swept", || engine.is_empty()),
    ];
    let directory = Scratch::unused();
    for builder in [Engine::builder(), Engine::builder().directory(&*directory, Durability::Interval)] {
        let engine = builder.statistics().open().unwrap();
        for (before, write) in (0..).zip(writes) {
            engine.put_for("k", "v", Duration::from_millis(1)).unwrap();
            thread::sleep(Duration::from_millis(3)); // A read would advance the engine's time.
            write(&engine);
            assert_eq!(engine.statistics().unwrap().expirations, before + 1);
        }
    }
}

#[test]
fn each_key_that_a_cache_has_lost_counts_as_an_eviction() {
    let cache = Engine::builder().memory_limit(1 << 20).eviction(Eviction::All).statistics().open().unwrap();
    let fill = |part: u8| (0..2000).for_each(|key| cache.put(format!("{part}:{key}"), [7; 1000]).unwrap());
    thread::scope(|scope| (0..3).for_each(|part| _ = scope.spawn(move || fill(part))));
    wait_until("they add up", || cache.statistics().unwrap().evictions + cache.len() as u64 == 6000);
    assert!(cache.len() < 1100 && cache.statistics().unwrap().expirations == 0);
}

#[test]
fn each_method_has_a_histogram_of_its_own_calls() {
    let engine = Engine::builder().latencies().open().unwrap();
    let pause = Duration::from_millis(200);
    (0..99).for_each(|_| _ = engine.get("k").unwrap());
    engine.read("k", |_| thread::sleep(pause)).unwrap(); // This is the latency to be measured.
    assert!(every_write(&engine, "k").iter().all(Result::is_ok));
    engine.get_or_compute("k", || Ok::<_, EngineError>("v")).unwrap();
    engine.get_many(&["k", "k"]).unwrap();
    engine.read_each(&["k", "k"], |_| ()).unwrap();
    engine.time_to_live("k").unwrap();
    engine.contains_key("k").unwrap();
    engine.sync().unwrap();
    let latencies = engine.statistics().unwrap().latencies;
    assert!(latencies["read"].quantile(0.5) < pause && latencies["read"].quantile(1.0) >= pause);
    let counts = Vec::from_iter(latencies.iter().map(|(name, calls)| format!("{name} {}", calls.count())));
    assert_eq!(
        counts.join(", "),
        "apply 3, clear 1, compare_and_set 1, contains_key 1, get_many 1, get_or_compute 1, increment 2, put 2, \
         put_each 1, read 100, read_each 1, remove 1, retain 1, set_lifetime 1, sync 1, take 1, time_to_live 1, \
         update 1"
    );
}

#[test]
fn counting_goes_on_in_a_child_of_fork_and_after_a_final_failure() {
    alone(|directory| {
        let data = directory.join("data");
        let engine = Engine::builder().directory(&data, Durability::Always).latencies().open().unwrap();
        engine.put("k", "v").unwrap();
        let check = || {
            assert!(every_write(&engine, "k").iter().all(Result::is_err));
            assert_eq!(engine.get("k").unwrap().unwrap(), b"v");
            assert_eq!(lookups(&engine), (1, 0));
        };
        ForkedChild::start(check).join();
        fs::remove_dir_all(&data).unwrap();
        engine.sync().unwrap_err();
        check();
    });
}
