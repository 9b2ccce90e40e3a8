//! Reads that compute a missing value.

use std::error::Error;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Barrier;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::{Scope, ScopedJoinHandle};
use std::time::Duration;
use std::{fs, thread};

use annulus_core::config::Eviction;
use annulus_engine::{Change, Engine, EngineError, WriteBatch};
use support::engine::{HOUR, alone, in_memory, open};
use support::forks::ForkedChild;
use support::scratch::Scratch;
use support::waiting::wait_until;

type Computed = Result<Vec<u8>, EngineError>;

fn value(text: &str) -> Computed {
    Ok(text.into())
}

fn never() -> Computed {
    panic!("this closure must not run")
}

/// Starts `call` in a thread, and returns when that thread sleeps or has ended.
fn start_waiter<'s>(
    scope: &'s Scope<'s, '_>,
    call: impl FnOnce() -> Computed + Send + 's,
) -> ScopedJoinHandle<'s, Computed> {
    static STARTED: AtomicUsize = AtomicUsize::new(0);
    let name = format!("waiter-{}", STARTED.fetch_add(1, Ordering::Relaxed));
    let waiter = thread::Builder::new().name(name.clone()).spawn_scoped(scope, call).unwrap();
    let sleeps = || {
        let mut tasks = fs::read_dir("/proc/self/task").unwrap().flatten();
        let status = format!("({name}) S");
        tasks.any(|task| fs::read_to_string(task.path().join("stat")).is_ok_and(|it| it.contains(&status)))
    };
    wait_until("it waits", || waiter.is_finished() || sleeps());
    waiter
}

#[test]
fn threads_that_miss_together_share_one_value_even_if_it_is_not_stored() {
    // In a process of its own, a thread can sleep only because it waits for the value.
    alone(|_| {
        let engine = in_memory();
        thread::scope(|scope| {
            let mut waiters = Vec::new();
            let computed = engine.get_or_compute("k", || {
                waiters.extend((0..4).map(|_| start_waiter(scope, || engine.get_or_compute("k", never))));
                // The value is not stored, so the waiters cannot get it from the store.
                engine.remove("k")?;
                value("first")
            });
            assert_eq!(computed.unwrap(), b"first");
            waiters.into_iter().for_each(|waiter| assert_eq!(waiter.join().unwrap().unwrap(), b"first"));
        });
    });
}

#[test]
fn each_key_is_computed_once_among_racing_threads() {
    let engine = in_memory();
    let runs = AtomicUsize::new(0);
    let race = || {
        for key in (0..3000).map(|key| format!("{key}")) {
            let computed = engine.get_or_compute(&key, || {
                runs.fetch_add(1, Ordering::Relaxed);
                thread::yield_now();
                value(&key)
            });
            assert_eq!(computed.unwrap(), key.as_bytes());
        }
    };
    thread::scope(|scope| (0..4).for_each(|_| _ = scope.spawn(race)));
    assert_eq!(runs.into_inner(), 3000);
}

#[test]
fn after_a_failure_or_a_panic_one_waiter_computes() {
    for panics in [false, true] {
        let engine = in_memory();
        let runs = AtomicUsize::new(0);
        let second = || value(&runs.fetch_add(1, Ordering::Relaxed).to_string());
        thread::scope(|scope| {
            let mut waiters = Vec::new();
            let fail = || -> Result<Vec<u8>, Box<dyn Error>> {
                waiters.extend((0..3).map(|_| start_waiter(scope, || engine.get_or_compute("k", second))));
                assert!(!panics, "in a computation");
                Err("the source is down".into())
            };
            match catch_unwind(AssertUnwindSafe(|| engine.get_or_compute("k", fail))) {
                Ok(failed) => assert_eq!(failed.unwrap_err().to_string(), "the source is down"),
                Err(_) => assert!(panics),
            }
            waiters.into_iter().for_each(|waiter| assert_eq!(waiter.join().unwrap().unwrap(), b"0"));
        });
        assert_eq!(runs.into_inner(), 1);
    }
}

#[test]
fn a_closure_may_compute_other_keys_but_not_its_own() {
    let engine = in_memory();
    let nested = engine.get_or_compute("a", || engine.get_or_compute("b", || value("inner")));
    assert!(nested.unwrap() == b"inner" && engine.len() == 2);
    let cycle =
        engine.get_or_compute("c", || engine.get_or_compute("d", || engine.get_or_compute("c", never)));
    assert!(matches!(cycle, Err(EngineError::Cycle)) && engine.len() == 2);
    let in_update = |_: Option<&[u8]>| {
        assert!(matches!(engine.get_or_compute("c", never), Err(EngineError::NestedWrite)));
        Change::Set(engine.get_or_compute("a", never).unwrap())
    };
    engine.update("e", in_update).unwrap();
}

#[test]
fn a_cycle_through_several_threads_and_engines_fails_one_call() {
    let engines = [in_memory(), in_memory()];
    let keys = [(&engines[0], "a"), (&engines[0], "b"), (&engines[1], "a")];
    let all_compute = Barrier::new(3);
    let call = |place: usize| {
        let (engine, key) = keys[place];
        let (next_engine, next_key) = keys[(place + 1) % 3];
        engine.get_or_compute(key, || {
            all_compute.wait();
            next_engine.get_or_compute(next_key, || value("v"))
        })
    };
    let results = thread::scope(|scope| {
        [0, 1, 2].map(|place| scope.spawn(move || call(place))).map(|thread| thread.join().unwrap())
    });
    assert_eq!(results.iter().filter(|result| matches!(result, Err(EngineError::Cycle))).count(), 1);
    assert_eq!(results.iter().flatten().count(), 2);
}

#[test]
fn a_computed_value_replaces_no_write_or_removal_that_was_made_meanwhile() {
    let writes: [fn(&Engine); 4] = [
        |engine| engine.put("k", "1").unwrap(),
        |engine| engine.put_each(&[("k", "1")]).unwrap(),
        |engine| engine.apply(WriteBatch::new().put("k", "1")).unwrap(),
        |engine| _ = engine.increment("k", 1).unwrap(),
    ];
    let removals: [fn(&Engine); 8] = [
        |engine| _ = engine.remove("k").unwrap(),
        |engine| _ = engine.compare_and_set("k", None, None).unwrap(),
        |engine| _ = engine.update("k", |_| Change::Remove).unwrap(),
        |engine| engine.apply(WriteBatch::new().remove("k")).unwrap(),
        |engine| _ = engine.clear().unwrap(),
        |engine| _ = engine.retain(|key, _| key != b"k").unwrap(),
        |engine| {
            engine.put_for("k", "1", Duration::from_millis(1)).unwrap();
            wait_until("it is swept", || engine.is_empty());
        },
        |engine| {
            engine.apply(WriteBatch::new().put_for("k", "1", Duration::from_millis(1))).unwrap();
            wait_until("it has expired", || engine.get("k").unwrap().is_none());
        },
    ];
    let directory = Scratch::unused();
    for engine in [in_memory(), open(&directory).unwrap()] {
        let compute_during = |other: fn(&Engine)| {
            let computed = engine.get_or_compute("k", || {
                thread::scope(|scope| _ = scope.spawn(|| other(&engine)));
                value("computed")
            });
            let left = engine.get("k").unwrap();
            engine.remove("k").unwrap();
            (computed.unwrap(), left)
        };
        for (place, write) in writes.into_iter().enumerate() {
            assert_eq!(compute_during(write), (b"1".into(), Some(b"1".into())), "{place}");
        }
        for (place, removal) in removals.into_iter().enumerate() {
            assert_eq!(compute_during(removal), (b"computed".into(), None), "{place}");
        }
        assert_eq!(compute_during(|engine| _ = engine.remove("other")).1.unwrap(), b"computed");
    }
}

#[test]
fn a_call_that_begins_after_a_removal_gets_no_value_from_before_it() {
    let engine = in_memory();
    thread::scope(|scope| {
        let mut later = None;
        let stale = engine.get_or_compute("k", || {
            engine.remove("k")?;
            later = Some(start_waiter(scope, || engine.get_or_compute("k", || value("fresh"))));
            value("stale")
        });
        assert!(stale.is_ok());
        assert_eq!(later.unwrap().join().unwrap().unwrap(), b"fresh");
    });
    assert_eq!(engine.get("k").unwrap().unwrap(), b"fresh");
}

#[test]
fn computed_values_are_saved_with_their_lifetimes_and_only_read_after_a_final_failure() {
    let directory = Scratch::new();
    let data = directory.join("data");
    let engine = open(&data).unwrap();
    engine.put_for("limited", "expired", Duration::from_millis(1)).unwrap();
    wait_until("it has expired", || engine.get("limited").unwrap().is_none());
    engine.get_or_compute_for("limited", HOUR, || value("v")).unwrap();
    engine.get_or_compute("lasting", || value(&"v".repeat(100_000))).unwrap();
    drop(engine);
    let engine = open(&data).unwrap();
    let left = |key| engine.time_to_live(key).unwrap().unwrap();
    assert!(left("limited") <= HOUR && left("limited") > HOUR / 2 && left("lasting") == Duration::MAX);
    fs::remove_dir_all(&data).unwrap();
    engine.sync().unwrap_err();
    assert_eq!(engine.get_or_compute("lasting", never).unwrap().len(), 100_000);
    assert!(matches!(engine.get_or_compute("absent", never), Err(EngineError::Stopped(_))));
}

#[test]
fn a_cache_evicts_for_computed_values_and_refuses_one_that_cannot_fit() {
    let cache = Engine::builder().memory_limit(1 << 20).eviction(Eviction::All).open().unwrap();
    let text = "v".repeat(1000);
    (0..5000_u32).for_each(|key| _ = cache.get_or_compute(key.to_le_bytes(), || value(&text)).unwrap());
    assert!((500..1100).contains(&cache.len()));
    assert!(matches!(cache.get_or_compute("k", || value(&text.repeat(2000))), Err(EngineError::MemoryFull)));
    assert_eq!(cache.get_or_compute("k", || value("short")).unwrap(), b"short");
}

#[test]
fn a_child_of_fork_does_not_wait_for_a_thread_of_its_parent() {
    alone(|directory| {
        let durable = open(directory).unwrap();
        let engine = in_memory();
        let in_child = || {
            assert_eq!(engine.get_or_compute("k", || value("child")).unwrap(), b"child");
            assert!(matches!(durable.get_or_compute("k", never), Err(EngineError::Forked)));
        };
        let computed = engine.get_or_compute("k", || {
            thread::scope(|scope| _ = scope.spawn(|| ForkedChild::start(in_child).join()));
            value("parent")
        });
        assert_eq!(computed.unwrap(), b"parent");
    });
}
