//! `Engine` beside `dashmap`, `papaya`, `quick_cache` and `moka`, with a million keys of 16 bytes and values of 64.
//!
//! A case is called `WORKLOAD/KEYS/THREADS/MAP`, and its time is that of one operation of all threads together. All
//! maps have the same hash and allocator. Bytes for each entry and hit rates are printed beside criterion's output.
//! Only ratios of one run mean anything, and a table of them ends the run.
#![allow(clippy::disallowed_methods, missing_docs)]

mod arguments;
mod engine {
    pub(crate) mod draws;
    pub(crate) mod maps;
    pub(crate) mod standings;
}
mod keys;

use std::cell::LazyCell;
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Barrier, LazyLock};
use std::time::{Duration, Instant};
use std::{env, fs, thread};

use annulus::Engine;
use criterion::{Criterion, Throughput};
use engine::{draws, maps, standings};
use keys::key;
use maps::{Map, Moka, NAMES, NAMES_WITH_LIFETIMES, Operation, VALUE, look_at};
use support::stops::while_stopped;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

static KEYS: LazyLock<u64> = LazyLock::new(|| arguments::size(1_000_000));
static UNIFORM: LazyLock<Vec<u32>> = LazyLock::new(|| draws::uniform(*KEYS, 4 * *KEYS as usize));
static ZIPFIAN: LazyLock<Vec<u32>> = LazyLock::new(|| draws::zipfian(*KEYS, 4 * *KEYS as usize));
static ONE_KEY: LazyLock<Vec<u32>> = LazyLock::new(|| vec![0; BATCH]);

/// Operations that a thread hands to a map at once.
const BATCH: usize = 32;

/// The variable that has this program print the bytes of an entry of one map.
const MEASURED: &str = "ENGINE_BENCH_BYTES_OF";

fn filled(map: Arc<dyn Map>, keys: u64) -> Arc<dyn Map> {
    (0..keys).for_each(|number| _ = map.run(&[Operation::Write(key(number))]));
    map.settle();
    map
}

/// One thread, and then twice as many up to all cores.
fn thread_counts() -> Vec<usize> {
    let cores = thread::available_parallelism().map_or(1, usize::from);
    (0..).map(|power| 1 << power).take_while(|count| *count < cores).chain([cores]).collect()
}

/// The time that the threads take for so many operations. Each passes batches of drawn numbers to `run`.
fn time(threads: usize, operations: u64, draws: &[u32], run: impl Fn(&[u32; BATCH]) + Sync) -> Duration {
    let batches = operations.div_ceil((threads * BATCH) as u64);
    let begin = Barrier::new(threads);
    let work = || {
        let (all, _) = draws.as_chunks();
        let own = all.iter().cycle().skip(fastrand::usize(..all.len())).take(batches as usize);
        begin.wait();
        let begun = Instant::now();
        own.for_each(&run);
        begun.elapsed()
    };
    let longest = thread::scope(|scope| {
        let threads = Vec::from_iter((0..threads).map(|_| scope.spawn(work)));
        threads.into_iter().map(|thread| thread.join().expect("it does not panic")).max()
    });
    longest.unwrap_or_default().mul_f64(operations as f64 / (batches as usize * threads * BATCH) as f64)
}

/// Reads and overwrites of keys that are there, and churn: a key is removed, and stored again a little later.
fn operation(workload: &str, numbers: &[u32; BATCH], place: usize) -> Operation {
    let own = key(numbers[place].into());
    match workload {
        "reads" => Operation::Read(own),
        "95:5" if (numbers[0] as usize + place).is_multiple_of(20) => Operation::Write(own),
        "95:5" => Operation::Read(own),
        "50:50" if place.is_multiple_of(2) => Operation::Read(own),
        "churn" if place < BATCH / 2 => Operation::Remove(own),
        "churn" => Operation::Write(key(numbers[place - BATCH / 2].into())),
        _ => Operation::Write(own),
    }
}

/// A map that is filled when its first case runs.
type NamedMap<'n, F> = (&'n str, LazyCell<Arc<dyn Map>, F>);

/// Measures each map under one workload, with each number of threads. `name` begins the names of the cases.
fn compare<F: FnOnce() -> Arc<dyn Map>>(
    criterion: &mut Criterion,
    name: &str,
    workload: &str,
    draws: &LazyLock<Vec<u32>>,
    maps: &[NamedMap<'_, F>],
) {
    for threads in thread_counts() {
        let case = format!("{name}/{threads}");
        let mut group = criterion.benchmark_group(&case);
        for (name, map) in maps {
            group.throughput(Throughput::Elements(1)).bench_function(*name, |bencher| {
                let map: &dyn Map = &***map;
                // Criterion would count the time to draw them when it plans its samples, and make those too short.
                let draws: &[u32] = draws;
                let run = |numbers: &_| {
                    map.run(&std::array::from_fn::<_, BATCH, _>(|at| operation(workload, numbers, at)));
                };
                standings::measure(bencher, &case, name, |operations| time(threads, operations, draws, run));
            });
        }
    }
}

fn workloads(criterion: &mut Criterion) {
    let maps = NAMES.map(|name| (name, LazyCell::new(move || filled(maps::named(name), *KEYS))));
    compare(criterion, "reads/one key", "reads", &ONE_KEY, &maps);
    for workload in ["reads", "overwrites", "95:5", "50:50", "churn"] {
        for (keys, draws) in [("uniform", &UNIFORM), ("zipfian", &ZIPFIAN)] {
            compare(criterion, &format!("{workload}/{keys}"), workload, draws, &maps);
        }
    }
}

fn lifetimes(criterion: &mut Criterion) {
    let maps = NAMES_WITH_LIFETIMES
        .map(|name| (name, LazyCell::new(move || filled(maps::with_lifetimes(name), *KEYS))));
    for workload in ["reads", "overwrites"] {
        compare(criterion, &format!("{workload} with lifetimes/zipfian"), workload, &ZIPFIAN, &maps);
    }
}

/// One call of the engine for a batch of keys.
type BatchCall = fn(&Engine, [maps::Key; BATCH]);

const BATCH_CALLS: [(&str, &str, BatchCall); 3] = [
    ("reads", "get_many", |engine, keys| {
        let values = engine.get_many(&keys).expect("strings");
        assert_eq!(values.iter().map(|value| look_at(value.as_deref())).sum::<usize>(), BATCH);
    }),
    ("reads", "read_each", |engine, keys| {
        let mut found = 0;
        engine.read_each(&keys, |value| found += look_at(value)).expect("strings");
        assert_eq!(found, BATCH);
    }),
    ("overwrites", "put_each", |engine, keys| {
        engine.put_each(&keys.map(|key| (key, &VALUE))).expect("there is room");
    }),
];

fn batches(criterion: &mut Criterion) {
    let engine = LazyCell::new(|| {
        let engine = Arc::new(Engine::builder().open().expect("a thread"));
        filled(Arc::clone(&engine) as _, *KEYS);
        engine
    });
    for (workload, name, call) in BATCH_CALLS {
        for (keys, draws) in [("uniform", &UNIFORM), ("zipfian", &ZIPFIAN)] {
            for threads in thread_counts() {
                let case = format!("{workload}/{keys}/{threads}");
                let mut group = criterion.benchmark_group(format!("{case}/engine"));
                group.throughput(Throughput::Elements(1)).bench_function(name, |bencher| {
                    let engine: &Engine = &engine;
                    let run = |numbers: &[u32; BATCH]| call(engine, numbers.map(|number| key(number.into())));
                    let time = |operations| time(threads, operations, draws, run);
                    standings::measure(bencher, &case, &format!("engine/{name}"), time);
                });
            }
        }
    }
}

/// A cache for about a tenth of the keys. A read that misses is followed by a write, and both count as one operation.
fn caches(criterion: &mut Criterion) {
    let caches = LazyCell::new(|| {
        let engine = Arc::new(maps::engine_cache((*KEYS * 12).max(1 << 20)));
        filled(Arc::clone(&engine) as _, *KEYS);
        let entries = engine.len() as u64;
        [
            filled(Arc::new(Moka::new(Some(entries))), *KEYS),
            filled(Arc::new(maps::quick_cache(entries)), *KEYS),
            engine,
        ]
    });
    for threads in thread_counts() {
        let case = format!("cache/zipfian/{threads}");
        let mut group = criterion.benchmark_group(&case);
        for (place, name) in ["moka", "quick_cache", "engine"].into_iter().enumerate() {
            let mut is_warm = false;
            let mut hit_percent = None;
            group.throughput(Throughput::Elements(1)).bench_function(name, |bencher| {
                let cache: &dyn Map = &*caches[place];
                let misses = |number: &&u32| {
                    let own = key((**number).into());
                    cache.run(&[Operation::Read(own)]) == 0 && cache.run(&[Operation::Write(own)]) == 0
                };
                if !std::mem::replace(&mut is_warm, true) {
                    // The rate is that of draws which the cache has not seen.
                    let (first, second) = ZIPFIAN.split_at(ZIPFIAN.len() / 2);
                    let [_, missed] = [first, second].map(|numbers| numbers.iter().filter(misses).count());
                    hit_percent = Some(100.0 - 100.0 * missed as f64 / second.len() as f64);
                }
                let run = |numbers: &[u32; BATCH]| _ = numbers.iter().filter(misses).count();
                standings::measure(bencher, &case, name, |operations| {
                    time(threads, operations, &ZIPFIAN, run)
                });
            });
            if let Some(percent) = hit_percent.filter(|_| threads == 1) {
                println!("hit rate/{name}: {percent:.1}%");
            }
        }
    }
}

/// A thread overwrites 64 keys, and is stopped for up to a millisecond. Meanwhile each of them is read once.
fn beside_a_stopped_writer(criterion: &mut Criterion) {
    let reads: [Operation; 64] = std::array::from_fn(|number| Operation::Read(key(number as u64)));
    let mut group = criterion.benchmark_group("reads beside a stopped writer");
    for name in NAMES {
        group.throughput(Throughput::Elements(reads.len() as u64)).bench_function(name, |bencher| {
            let map = filled(maps::named(name), 64);
            let state = Arc::new((AtomicU64::new(0), AtomicBool::new(false)));
            let own_map = Arc::clone(&map);
            let own_state = Arc::clone(&state);
            let writer = thread::spawn(move || {
                let writes: [_; 64] = std::array::from_fn(|number| Operation::Write(key(number as u64)));
                while !own_state.1.load(Ordering::Relaxed) {
                    own_map.run(&writes);
                    own_state.0.fetch_add(1, Ordering::Relaxed);
                }
            });
            let read = || {
                let begun = Instant::now();
                assert_eq!(map.run(&reads), reads.len());
                begun.elapsed()
            };
            let stop = |_| {
                let rounds = state.0.load(Ordering::Relaxed);
                while state.0.load(Ordering::Relaxed) == rounds {
                    thread::yield_now();
                }
                (0..fastrand::u32(..200)).for_each(|_| std::hint::spin_loop());
                while_stopped(&writer, Duration::from_millis(1), read).0
            };
            bencher.iter_custom(|stops| (0..stops).map(stop).sum());
            state.1.store(true, Ordering::Relaxed);
            writer.join().expect("it does not panic");
        });
    }
}

fn resident_bytes() -> u64 {
    let pages =
        fs::read_to_string("/proc/self/statm").ok().and_then(|it| it.split(' ').nth(1)?.parse::<u64>().ok());
    pages.expect("Linux tells them") * rustix::param::page_size() as u64
}

/// The growth of the resident memory, in a process for each map.
fn bytes_of_entries() {
    for name in NAMES {
        let Some(keys) = arguments::entries_of(&format!("bytes/{name}"), 1_000_000) else { continue };
        let mut own = Command::new(env::current_exe().expect("it exists"));
        // Memory that a map has freed does not count.
        own.env(MEASURED, format!("{name} {keys}")).env("MIMALLOC_PURGE_DELAY", "0");
        assert!(own.status().expect("it starts").success());
    }
}

fn main() {
    if let Some((name, keys)) = env::var(MEASURED).ok().as_ref().and_then(|it| it.split_once(' ')) {
        let keys = keys.parse().expect("a number");
        let before = resident_bytes();
        let _map = filled(maps::named(name), keys);
        thread::sleep(Duration::from_millis(300)); // The engine frees its former tables meanwhile.
        return println!(
            "bytes/{name}: {:.1} for each entry",
            (resident_bytes() - before) as f64 / keys as f64
        );
    }
    bytes_of_entries();
    let mut criterion =
        arguments::sampling(10, Duration::from_millis(600)).nresamples(2000).configure_from_args();
    workloads(&mut criterion);
    batches(&mut criterion);
    lifetimes(&mut criterion);
    caches(&mut criterion);
    beside_a_stopped_writer(&mut criterion);
    criterion.final_summary();
    if arguments::measures() {
        standings::print();
    }
}
