//! `Engine` beside `dashmap`, `papaya`, `quick_cache` and `moka`, and with a directory beside `redb` and `fjall`.
//!
//! The loads are those of `annulus_tools::bench`. All maps have the same hash and allocator. Bytes for each entry and
//! hit rates are printed beside criterion's output. Only ratios of one run mean anything, and a table of them ends it.
//!
//! The allocator is the system's, as in most programs, so only the engine has huge pages. With the GNU C library,
//! `GLIBC_TUNABLES=glibc.malloc.hugetlb=1` gives them to all maps.
#![allow(clippy::disallowed_methods, missing_docs)]

mod arguments;
mod engine {
    pub(crate) mod durable;
    pub(crate) mod maps;
}
mod keys;

use std::cell::LazyCell;
use std::hint::black_box;
use std::path::Path;
use std::process::{Command, ExitCode};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};
use std::{env, fs, thread};

use annulus::{Durability, Engine};
use annulus_tools::bench::{self, BATCH, Draws, Key, Operation, Store, StoreBench, VALUE, Workload, key};
use criterion::{Criterion, Throughput};
use engine::{durable, maps};
use support::stops::while_stopped;

/// The variable that has this program print the bytes of an entry of one map.
const MEASURED: &str = "ENGINE_BENCH_BYTES_OF";

fn lifetimes(bench: &mut StoreBench) {
    let maps = maps::with_lifetimes();
    for workload in [Workload::Reads, Workload::Overwrites] {
        bench.compare(" with lifetimes", workload, Draws::Zipfian, &maps);
    }
}

/// The files are below the target directory, because the temporary one may be in memory.
fn saved(bench: &mut StoreBench) {
    let directory = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("engine-{}", std::process::id()));
    fs::create_dir_all(&directory).expect("the target directory can be written");
    for durability in [Durability::Interval, Durability::Always] {
        let stores = durable::all(durability, &directory);
        for workload in [Workload::Reads, Workload::Overwrites, Workload::MostlyReads] {
            bench.compare(&format!(" at {}", durability.name()), workload, Draws::Uniform, &stores);
        }
    }
    fs::remove_dir_all(directory).expect("the stores are closed");
}

fn is_value(value: Option<&[u8]>) -> bool {
    value.is_some_and(|value| black_box(value) == VALUE)
}

/// One call of the engine for a batch of keys. It returns whether each read has found its value.
type BatchCall = fn(&Engine, [Key; BATCH]) -> bool;

const BATCH_CALLS: [(Workload, &str, BatchCall); 3] = [
    (Workload::Reads, "engine/get_many", |engine, keys| {
        engine.get_many(&keys).expect("strings").iter().filter(|value| is_value(value.as_deref())).count()
            == BATCH
    }),
    (Workload::Reads, "engine/read_each", |engine, keys| {
        let mut found = 0;
        engine.read_each(&keys, |value| found += usize::from(is_value(value))).expect("strings");
        found == BATCH
    }),
    (Workload::Overwrites, "engine/put_each", |engine, keys| {
        engine.put_each(&keys.map(|key| (key, &VALUE))).is_ok()
    }),
];

fn batches(bench: &mut StoreBench) {
    let engine = LazyCell::new(|| {
        let engine = maps::engine();
        engine.fill((0..bench::keys()).map(key), &VALUE);
        engine
    });
    for (workload, name, call) in BATCH_CALLS {
        for draws in [Draws::Uniform, Draws::Zipfian] {
            bench.measure(workload.name(), draws, &[name], |_| {
                let engine: &Engine = &engine;
                Ok(move |numbers: &[u32; BATCH]| call(engine, numbers.map(|number| key(number.into()))))
            });
        }
    }
}

/// A cache for about a tenth of the keys. A read that misses is followed by a write, and both count as one operation.
fn caches(bench: &mut StoreBench) {
    let caches = maps::caches(bench::keys(), (bench::keys() * 12).max(1 << 20));
    let names = caches.each_ref().map(bench::Subject::name);
    let mut hit_percents = [None; 3];
    bench.measure("cache", Draws::Zipfian, &names, |place| {
        let run = caches[place].runner()?;
        let misses = move |numbers: &[u32]| {
            let keys = numbers.iter().map(|number| key((*number).into()));
            keys.filter(|own| run(&[Operation::Read(*own)]) == 0 && run(&[Operation::Write(*own)]) == 0)
                .count()
        };
        hit_percents[place].get_or_insert_with(|| {
            // The rate is that of draws which the cache has not seen.
            let all = Draws::Zipfian.numbers();
            let (first, second) = all.split_at(all.len() / 2);
            let [_, missed] = [first, second].map(&misses);
            100.0 - 100.0 * missed as f64 / second.len() as f64
        });
        Ok(move |numbers: &[u32; BATCH]| {
            misses(numbers);
            true
        })
    });
    for (name, percent) in names.into_iter().zip(hit_percents) {
        if let Some(percent) = percent {
            println!("hit rate/{name}: {percent:.1}%");
        }
    }
}

/// A thread overwrites 64 keys, and is stopped for up to a millisecond. Meanwhile each of them is read once.
fn beside_a_stopped_writer(criterion: &mut Criterion) {
    let reads: [Operation; 64] = std::array::from_fn(|number| Operation::Read(key(number as u64)));
    let mut group = criterion.benchmark_group("reads beside a stopped writer");
    for map in maps::all(64) {
        group.throughput(Throughput::Elements(reads.len() as u64)).bench_function(map.name(), |bencher| {
            let run = map.runner().expect("it is a map");
            let state = Arc::new((AtomicU64::new(0), AtomicBool::new(false)));
            let own_run = Arc::clone(&run);
            let own_state = Arc::clone(&state);
            let writer = thread::spawn(move || {
                let writes: [_; 64] = std::array::from_fn(|number| Operation::Write(key(number as u64)));
                while !own_state.1.load(Ordering::Relaxed) {
                    own_run(&writes);
                    own_state.0.fetch_add(1, Ordering::Relaxed);
                }
            });
            let read = || {
                let begun = Instant::now();
                assert_eq!(run(&reads), reads.len());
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
    for map in maps::all(0) {
        let name = map.name();
        let Some(keys) = arguments::entries_of(&format!("bytes/{name}"), 1_000_000) else { continue };
        let mut own = Command::new(env::current_exe().expect("it exists"));
        own.env(MEASURED, format!("{name} {keys}"));
        assert!(own.status().expect("it starts").success());
    }
}

fn main() -> ExitCode {
    if let Some((name, keys)) = env::var(MEASURED).ok().as_ref().and_then(|it| it.split_once(' ')) {
        let keys = keys.parse().expect("a number");
        let before = resident_bytes();
        let map = maps::all(keys).into_iter().find(|map| map.name() == name).expect("a map has this name");
        map.runner().expect("it is a map");
        thread::sleep(Duration::from_millis(300)); // The engine frees its former tables meanwhile.
        println!("bytes/{name}: {:.1} for each entry", (resident_bytes() - before) as f64 / keys as f64);
        return ExitCode::SUCCESS;
    }
    bytes_of_entries();
    let mut bench = StoreBench::new(bench::criterion!());
    bench.compare_all(&maps::all(bench::keys()));
    batches(&mut bench);
    lifetimes(&mut bench);
    caches(&mut bench);
    saved(&mut bench);
    let mut criterion =
        arguments::sampling(10, Duration::from_millis(600)).nresamples(2000).configure_from_args();
    beside_a_stopped_writer(&mut criterion);
    criterion.final_summary();
    bench.finish()
}
