//! Runs many seeds on all cores: fixed ones, random ones, or a configured range.
//!
//! Invariant: the output names each failing seed and how to repeat it, and contains the range of random seeds.

use std::io::Write;
use std::ops::Range;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;

/// A run of many seeds ends when so many have failed.
const BROKEN_MAX: usize = 12;

/// A seed needs a few seconds of real time at most. After so many, it is taken to loop without end.
const SEED_SECONDS_MAX: u32 = 300;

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

/// Runs `run`, and calls `overdue` on another thread if that takes more than `seconds`. They are counted one by one, so
/// that the time for which the process was suspended is left out.
fn with_limit<R>(seconds: u32, overdue: impl FnOnce() + Send, run: impl FnOnce() -> R) -> R {
    std::thread::scope(|scope| {
        let (_runs, ended) = channel::<()>();
        scope.spawn(move || {
            if (0..seconds)
                .all(|_| ended.recv_timeout(Duration::from_secs(1)) == Err(RecvTimeoutError::Timeout))
            {
                overdue();
            }
        });
        run()
    })
}

/// Ends the process, since a thread cannot be stopped. The test harness would lose what `println!` has written.
fn end_for(name: &str, seed: u64) {
    let text = format!(
        "seed {seed} has not ended after {SEED_SECONDS_MAX} s\n{name}_SEED={seed} shows what happened\n"
    );
    _ = std::io::stderr().write_all(text.as_bytes());
    std::process::exit(1);
}

/// Runs seeds on all cores. Returns their number and combined counters. `name` is the prefix of the environment
/// variables.
///
/// # Panics
/// If a run violates an invariant.
pub(crate) fn hold<T: Total>(
    name: &str,
    seeds: impl Iterator<Item = u64> + Send,
    run: impl Fn(u64) -> Result<T, String> + Sync,
) -> (u64, T) {
    let (seeds, total) = (Mutex::new(seeds), Mutex::new((0, T::default())));
    let (broken, stop) = (Mutex::new(Vec::new()), AtomicBool::new(false));
    let work = || {
        while !stop.load(Ordering::Relaxed) {
            let Some(seed) = seeds.lock().expect("no thread panics with it").next() else { break };
            let running = Running(name, seed);
            let verdict = with_limit(SEED_SECONDS_MAX, || end_for(name, seed), || run(seed));
            drop(running);
            let mut total = total.lock().expect("no thread panics with it");
            total.0 += 1;
            if let Err(why) = verdict.map(|counted| total.1.add(&counted)) {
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

#[test]
fn only_a_run_that_exceeds_its_limit_is_reported() {
    let (report, reported) = channel();
    let overdue = || report.send(()).expect("it is awaited");
    with_limit(SEED_SECONDS_MAX, overdue, || ());
    assert!(reported.try_recv().is_err());
    assert_eq!(with_limit(1, overdue, || reported.recv_timeout(Duration::from_secs(60))), Ok(()));
}
