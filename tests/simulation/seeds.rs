//! Runs many seeds on all cores: fixed ones, random ones, or a configured range.
//!
//! Invariant: the output names each failing seed and how to repeat it, and contains the range of random seeds.

use std::ops::Range;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

/// A run of many seeds ends when so many have failed.
const BROKEN_MAX: usize = 12;

/// The combined counters of several runs.
pub(crate) trait Total: Default + Send {
    /// Adds the counters of another run.
    fn add(&mut self, other: &Self);
}

/// A number in an environment variable.
pub(crate) fn number_in_environment(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name}={text} is no number")))
}

/// `count` fixed seeds, followed by the same number of random ones, or of those from `FRESH_SEEDS_FROM` on.
pub(crate) fn fixed_and_fresh(count: u64) -> impl Iterator<Item = u64> + Send {
    let from = number_in_environment("FRESH_SEEDS_FROM");
    let fresh = from.unwrap_or_else(|| fastrand::u64(1 << 32..u64::MAX / 2));
    println!("fresh seeds from {fresh} on");
    (0..count).chain(fresh..fresh + count)
}

/// The number of seeds in `NAME_SEEDS`, starting at `NAME_FIRST`; `None` if it is not set.
pub(crate) fn many(name: &str) -> Option<Range<u64>> {
    let seeds = number_in_environment(&format!("{name}_SEEDS"))?;
    let first = number_in_environment(&format!("{name}_FIRST")).unwrap_or(1 << 20);
    Some(first..first + seeds)
}

/// Names the seed of a run that panics.
struct Running<'n>(&'n str, u64);

impl Drop for Running<'_> {
    fn drop(&mut self) {
        let Self(name, seed) = self;
        if std::thread::panicking() {
            println!("seed {seed} panics\n{name}_SEED={seed} shows what happened");
        }
    }
}

/// Runs seeds on all cores. Returns their number and combined counters. `name` is the prefix of the environment
/// variables.
///
/// # Panics
/// If a run violates an invariant.
pub(crate) fn hold<T: Total>(
    name: &str,
    seeds: impl Iterator<Item = u64> + Send,
    run: impl Fn(u64) -> (T, Option<String>) + Sync,
) -> (u64, T) {
    let (seeds, total) = (Mutex::new(seeds), Mutex::new((0, T::default())));
    let (broken, stop) = (Mutex::new(Vec::new()), AtomicBool::new(false));
    let work = || {
        while !stop.load(Ordering::Relaxed) {
            let Some(seed) = seeds.lock().expect("no thread panics with it").next() else { break };
            let running = Running(name, seed);
            let (counted, why) = run(seed);
            drop(running);
            let mut total = total.lock().expect("no thread panics with it");
            total.0 += 1;
            total.1.add(&counted);
            if let Some(why) = why {
                println!("seed {seed} breaks {why}");
                let mut broken = broken.lock().expect("no thread panics with it");
                broken.push(seed);
                stop.store(broken.len() >= BROKEN_MAX, Ordering::Relaxed);
            }
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(work);
        }
    });
    let broken = broken.into_inner().expect("all have ended");
    assert!(broken.is_empty(), "seeds {broken:?} fail\n{name}_SEED={} shows what happened", broken[0]);
    total.into_inner().expect("all have ended")
}

/// CPU time of this process.
pub(crate) fn cpu_seconds() -> f64 {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
    time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
}
