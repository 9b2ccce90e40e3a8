//! Reads that compute a missing value.

use std::error::Error;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::Barrier;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Waker};
use std::time::Duration;
use std::{fs, thread};

use annulus_core::config::Eviction;
use annulus_engine::{Change, Computed, Engine, EngineError, WriteBatch};
use futures_executor::block_on;
use support::engine::{HOUR, alone, in_memory, open};
use support::forks::ForkedChild;
use support::scratch::Scratch;
use support::waiting::wait_until;

pub(crate) type Outcome = Result<Vec<u8>, EngineError>;
type Compute<'c> = &'c dyn Fn() -> Result<Computed, EngineError>;
type Call<'e> = Pin<Box<dyn Future<Output = Outcome> + Send + 'e>>;

pub(crate) fn value(text: &str) -> Outcome {
    Ok(text.into())
}

pub(crate) fn never() -> Outcome {
    panic!("this closure must not run")
}

/// Begins a call for the key `k` that does not end at once.
pub(crate) fn begin<'e>(engine: &'e Engine, compute: impl Future<Output = Outcome> + Send + 'e) -> Call<'e> {
    let mut call = Box::pin(engine.get_or_compute_async("k", compute));
    assert!(call.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
    call
}

/// Runs `compute` for the key `k` while three other calls wait, and returns their outcomes.
fn with_waiters<E>(engine: &Engine, compute: impl FnOnce() -> Result<Computed, E>) -> Vec<Outcome>
where
    E: From<EngineError>,
{
    let mut waiters = Vec::new();
    let _ = catch_unwind(AssertUnwindSafe(|| {
        engine.get_or_compute("k", || {
            let begin_all = || Vec::from_iter((0..3).map(|_| begin(engine, async { never() })));
            waiters = thread::scope(|scope| scope.spawn(begin_all).join().unwrap());
            compute()
        })
    }));
    assert_eq!(waiters.len(), 3);
    waiters.into_iter().map(block_on).collect()
}

#[test]
fn calls_that_miss_together_share_one_value_even_if_it_is_not_stored() {
    let engine = Engine::builder().memory_limit(1 << 20).statistics().open().unwrap();
    let long = vec![7; 2 << 20];
    let removing = || engine.remove("k").map(|_| Computed::from("first"));
    let cases: [(Compute<'_>, &[u8]); 3] = [
        (&removing, b"first"),
        (&|| Ok(Computed::DoNotStore(b"fleeting".into())), b"fleeting"),
        (&|| Ok(long.clone().into()), &long),
    ];
    for (compute, expected) in cases {
        assert!(with_waiters(&engine, compute).into_iter().all(|outcome| outcome.unwrap() == expected));
        assert!(engine.get_or_compute_for("k", HOUR, compute).unwrap() == expected && engine.is_empty());
    }
    assert_eq!(engine.statistics().unwrap().unstored_values, 2);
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
fn the_waiters_share_a_failure_or_a_panic_and_the_next_call_computes_again() {
    for panics in [false, true] {
        let engine = in_memory();
        let fail = || -> Result<Computed, Box<dyn Error>> {
            assert!(!panics, "in a computation");
            Err("the source is down".into())
        };
        assert!(
            with_waiters(&engine, fail).iter().all(|it| matches!(it, Err(EngineError::ComputationFailed)))
        );
        assert_eq!(engine.get_or_compute("k", || value("next")).unwrap(), b"next");
    }
}

#[test]
fn a_caller_bounds_its_wait_and_the_computation_goes_on() {
    let engine = in_memory();
    let computed = engine.get_or_compute_within("k", Duration::ZERO, || {
        for wait in [Duration::ZERO, Duration::from_millis(20)] {
            let call = || engine.get_or_compute_within("k", wait, never);
            let waited = thread::scope(|scope| scope.spawn(call).join().unwrap());
            assert!(matches!(waited, Err(EngineError::TimedOut)));
        }
        Ok::<_, EngineError>(Computed::StoreFor(b"late".into(), HOUR))
    });
    assert!(computed.unwrap() == b"late" && engine.time_to_live("k").unwrap().unwrap() <= HOUR);
}

#[test]
fn a_closure_may_compute_any_key_but_an_endless_recursion_fails() {
    fn recurse(engine: &Engine, key: u8, runs: &AtomicUsize) -> Outcome {
        engine.get_or_compute([key % 2], || {
            runs.fetch_add(1, Ordering::Relaxed);
            engine.remove([2 + key % 2])?;
            recurse(engine, key % 2 + 1, runs).or_else(|_| recurse(engine, key % 2 + 1, runs))
        })
    }
    let engine = in_memory();
    let nested = engine.get_or_compute("a", || engine.get_or_compute("b", || value("inner")));
    assert!(nested.unwrap() == b"inner" && engine.len() == 2);
    let runs = AtomicUsize::new(0);
    assert!(matches!(recurse(&engine, 0, &runs), Err(EngineError::Cycle)) && engine.len() == 2);
    assert!(runs.into_inner() < 2000);
    let own =
        engine.get_or_compute("c", || engine.get_or_compute("c", || value("inner")).and(value("outer")));
    assert_eq!(own.unwrap(), b"inner");
    engine.update("e", |_| Change::Set(engine.get_or_compute("d", || value("v")).unwrap())).unwrap();
}

#[test]
fn closures_that_wait_for_each_other_through_threads_and_engines_all_end() {
    let engines =
        [(); 2].map(|()| Engine::builder().recompute_after(Duration::from_millis(20)).open().unwrap());
    let keys = [(&engines[0], "a"), (&engines[0], "b"), (&engines[1], "a")];
    let all_compute = Barrier::new(3);
    let call = |place: usize| {
        let (engine, key) = keys[place];
        let (next_engine, next_key) = keys[(place + 1) % 3];
        engine.get_or_compute(key, || {
            all_compute.wait();
            // No lock and no thread's identity tells of this wait.
            let next = || next_engine.get_or_compute(next_key, || value("v"));
            thread::scope(|scope| scope.spawn(next).join().unwrap())
        })
    };
    thread::scope(|scope| {
        (0..3).for_each(|place| _ = scope.spawn(move || assert_eq!(call(place).unwrap(), b"v")));
    });
}

#[test]
fn retain_discards_only_the_computations_of_keys_that_it_rejects() {
    let engine = in_memory();
    engine.put("number", 7_u64.to_le_bytes()).unwrap();
    let is_stored = |keeps: fn(&[u8], &[u8]) -> bool| {
        engine.get_or_compute("k", || engine.retain(keeps).and(value("v"))).unwrap();
        engine.remove("k").unwrap()
    };
    assert!(is_stored(|key, _| key != b"other") && !is_stored(|key, _| key != b"k"));
    assert!(!is_stored(|_, value| crate::number_in(Some(value)) == 7) && engine.len() == 1);
}

#[test]
fn a_computed_value_replaces_no_write_or_removal_that_was_made_meanwhile() {
    let writes: [fn(&Engine); 4] = [
        |engine| engine.put("k", "1").unwrap(),
        |engine| engine.put_each(&[("k", "1")]).unwrap(),
        |engine| engine.apply(WriteBatch::new().put("k", "1")).unwrap(),
        |engine| _ = engine.increment("k", 1).unwrap(),
    ];
    let removals: [fn(&Engine); 9] = [
        |engine| _ = engine.take("k").unwrap(),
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
    let stale = engine.get_or_compute("k", || {
        engine.remove("k")?;
        let later = || engine.get_or_compute_within("k", Duration::ZERO, || value("fresh"));
        assert_eq!(thread::scope(|scope| scope.spawn(later).join().unwrap())?, b"fresh");
        value("stale")
    });
    assert_eq!(stale.unwrap(), b"fresh");
    assert_eq!(engine.get("k").unwrap().unwrap(), b"fresh");
}

#[test]
fn computed_values_are_saved_with_their_lifetimes_and_still_returned_after_a_final_failure() {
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
    assert_eq!(engine.get_or_compute("absent", || value("v")).unwrap(), b"v");
    assert!(!engine.contains_key("absent").unwrap());
}

#[test]
fn a_cache_evicts_for_computed_values_and_passes_on_one_that_cannot_fit() {
    let cache = Engine::builder().memory_limit(1 << 20).eviction(Eviction::All).open().unwrap();
    let text = "v".repeat(1000);
    (0..5000_u32).for_each(|key| _ = cache.get_or_compute(key.to_le_bytes(), || value(&text)).unwrap());
    assert!((500..1100).contains(&cache.len()));
    assert_eq!(cache.get_or_compute("k", || value(&text.repeat(2000))).unwrap().len(), 2_000_000);
    assert_eq!(cache.get_or_compute("k", || value("short")).unwrap(), b"short");
}

#[test]
fn a_child_of_fork_does_not_wait_for_a_thread_of_its_parent() {
    alone(|directory| {
        let durable = open(directory).unwrap();
        let engine = in_memory();
        let in_child = || {
            assert_eq!(
                engine.get_or_compute_within("k", Duration::ZERO, || value("child")).unwrap(),
                b"child"
            );
            assert_eq!(durable.get_or_compute("k", || value("child")).unwrap(), b"child");
            assert!(durable.is_empty());
        };
        let computed = engine.get_or_compute("k", || {
            thread::scope(|scope| _ = scope.spawn(|| ForkedChild::start(in_child).join()));
            value("parent")
        });
        assert_eq!(computed.unwrap(), b"parent");
    });
}
