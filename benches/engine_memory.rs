//! The resident memory of an engine beside its limit, under the system's allocator.
//!
//! `cargo bench --bench engine_memory` lets eight threads write to an engine of 256 MiB (`-- MIB` another limit). In
//! each phase they write twice the limit, in values of another size. It prints the highest resident memory of each
//! phase as a share of the limit, and how much of it has returned after the drop. With `--test` it uses a small limit,
//! to see that it runs.
#![allow(clippy::disallowed_methods, missing_docs)]

mod arguments;

use std::path::Path;
use std::time::{Duration, Instant};
use std::{fs, thread};

use annulus::{Durability, Engine, EngineBuilder, EngineError, Eviction};

const LIMIT_MIB_DEFAULT: u64 = 256;
const THREADS: u64 = 8;

/// The shortest and the longest value of each phase. Between them, each doubling is as frequent as any other.
const PHASES: [(usize, usize); 9] = [
    (100, 100),
    (3000, 3000),
    (400_000, 400_000),
    (100, 1000),
    (20_000, 20_000),
    (100, 400_000),
    (100, 10_000),
    (70_000, 200_000),
    (100, 100),
];

/// A field of the process's status, in bytes.
fn status_bytes(field: &str) -> u64 {
    let status = fs::read_to_string("/proc/self/status").expect("this is Linux");
    let kilobytes = status.split_whitespace().skip_while(|word| *word != field).nth(1);
    kilobytes.and_then(|number| number.parse::<u64>().ok()).expect("the field is a number") << 10
}

/// Writes so many bytes, and returns the longest time of a write. Without eviction, it removes its oldest keys when
/// there is no room.
fn write(engine: &Engine, thread: u64, keys: &mut (u64, u64), sizes: (usize, usize), bytes: u64) -> Duration {
    let (oldest, next) = keys;
    let key = |number: u64| (number * THREADS + thread).to_le_bytes();
    let mut random = fastrand::Rng::with_seed(*next + thread);
    let value = vec![7; sizes.1];
    let mut longest = Duration::ZERO;
    let mut written = 0;
    while written < bytes {
        let length = (sizes.0 as f64 * (sizes.1 as f64 / sizes.0 as f64).powf(random.f64())) as usize;
        let begun = Instant::now();
        let stored = engine.put(key(*next), &value[..length]);
        longest = longest.max(begun.elapsed());
        match stored {
            Ok(()) => {
                *next += 1;
                written += length as u64;
            }
            // The other threads have all the room.
            Err(EngineError::MemoryFull) if oldest == next => written += length as u64,
            Err(EngineError::MemoryFull) => {
                engine.remove(key(*oldest)).expect("a removal needs no room");
                *oldest += 1;
            }
            Err(error) => panic!("{error}"),
        }
    }
    longest
}

fn run(name: &str, builder: EngineBuilder, limit_bytes: u64) {
    let share = |bytes: u64| bytes as f64 / limit_bytes as f64;
    let before = status_bytes("VmRSS:");
    let engine = builder.memory_limit(limit_bytes).open().expect("the settings are valid");
    let mut keys = [(0, 0); THREADS as usize];
    let mut highest = 0;
    println!(
        "{name}\n{:>20} {:>14} {:>8} {:>15}",
        "bytes of a value", "peak of limit", "time", "longest write"
    );
    for sizes in PHASES {
        fs::write("/proc/self/clear_refs", "5").expect("Linux can reset the peak");
        let begun = Instant::now();
        let longest = thread::scope(|scope| {
            let engine = &engine;
            let bytes = 2 * limit_bytes / THREADS;
            let spawn = |(thread, keys)| scope.spawn(move || write(engine, thread, keys, sizes, bytes));
            let threads: Vec<_> = (0..).zip(&mut keys).map(spawn).collect();
            threads.into_iter().map(|thread| thread.join().expect("it has written")).max().unwrap_or_default()
        });
        let peak = status_bytes("VmHWM:");
        highest = highest.max(peak);
        let sizes = format!("{} to {}", sizes.0, sizes.1);
        println!("{sizes:>20} {:>14.2} {:>8.1?} {longest:>15.0?}", share(peak), begun.elapsed());
    }
    let full = status_bytes("VmRSS:");
    drop(engine);
    let returned = full.saturating_sub(status_bytes("VmRSS:")) as f64 / full.saturating_sub(before) as f64;
    println!(
        "at most {:.2} of the limit; {:.0}% have returned after the drop\n",
        share(highest),
        returned * 100.0
    );
}

fn main() {
    let Some(limit_mib) = arguments::entries_of("engine_memory", LIMIT_MIB_DEFAULT) else { return };
    let limit_bytes = if arguments::measures() { limit_mib << 20 } else { 2 << 20 };
    let cache = || Engine::builder().eviction(Eviction::All);
    run("a cache", cache(), limit_bytes);
    run("without eviction", Engine::builder(), limit_bytes);
    let directory =
        Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("engine-memory-{}", std::process::id()));
    if arguments::measures() {
        run("a cache with a directory", cache().directory(&directory, Durability::Interval), limit_bytes);
        fs::remove_dir_all(directory).expect("the engine has made it");
    }
}
