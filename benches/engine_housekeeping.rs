//! What single calls of an engine pay for its housekeeping, and whether that keeps up.
//!
//! `cargo bench --bench engine_housekeeping` fills engines with one and with ten million keys (`-- KEYS` another
//! number), up to their memory limit. Nine of ten keys expire together. Meanwhile 16 threads overwrite the others, and
//! add keys of another length that live for 100 ms. Each call is timed by the CPU clock of its thread, which also
//! counts interrupts and the stops of a virtual machine. A read has no other work, so the longest one shows those.
#![allow(clippy::disallowed_methods, missing_docs)]

mod arguments;

use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use annulus::{Engine, EngineError, Eviction};
use hdrhistogram::Histogram;
use rustix::time::{ClockId, clock_gettime};

const WRITERS: u64 = 16;
const SHORT_LIFETIME: Duration = Duration::from_millis(100);

/// The keys expire after this time for each of them, so that even a slow machine has stored them all.
const FILLING_TIME_PER_KEY: Duration = Duration::from_micros(3);

/// What a key of 8 bytes and a value of 100 need with their slot, and a little more.
const BYTES_PER_KEY: u64 = 156;

/// The CPU time of each call in nanoseconds, and the number of refused writes.
struct Calls {
    writes: Histogram<u64>,
    reads: Histogram<u64>,
    refused: u64,
}

fn cpu_ns() -> u64 {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    time.tv_sec as u64 * 1_000_000_000 + time.tv_nsec as u64
}

fn timed<R>(times: &mut Histogram<u64>, call: impl FnOnce() -> R) -> R {
    let before = cpu_ns();
    let result = call();
    times.saturating_record(cpu_ns() - before);
    result
}

impl Calls {
    fn new() -> Self {
        let histogram = || Histogram::new_with_max(1 << 40, 2).expect("the bounds are valid");
        Self { writes: histogram(), reads: histogram(), refused: 0 }
    }

    fn write(&mut self, call: impl FnOnce() -> Result<(), EngineError>) {
        match timed(&mut self.writes, call) {
            Err(EngineError::MemoryFull) => self.refused += 1,
            written => written.expect("only memory can lack"),
        }
    }

    /// Runs `work` on each writer, and `watch` beside them.
    fn of_writers<R>(&mut self, work: impl Fn(u64, &mut Self) + Sync, watch: impl FnOnce() -> R) -> R {
        let run = |writer| {
            let mut calls = Self::new();
            work(writer, &mut calls);
            calls
        };
        thread::scope(|scope| {
            let threads = Vec::from_iter((0..WRITERS).map(|writer| scope.spawn(move || run(writer))));
            let watched = watch();
            for calls in threads.into_iter().map(|thread| thread.join().expect("it has written")) {
                self.writes += calls.writes;
                self.reads += calls.reads;
                self.refused += calls.refused;
            }
            watched
        })
    }
}

fn run(keys: u64, eviction: Eviction, second: Duration) {
    let builder = Engine::builder().memory_limit((keys * BYTES_PER_KEY).max(1 << 20)).eviction(eviction);
    let engine = builder.open().expect("the settings are valid");
    let lasting_key = || (fastrand::u64(..keys.div_ceil(10)) * 10).to_le_bytes();
    let expiry = Instant::now() + second + FILLING_TIME_PER_KEY * keys as u32;
    let until = |moment: Instant| moment.saturating_duration_since(Instant::now());
    let mut calls = Calls::new();
    let fill = |writer, calls: &mut Calls| {
        for key in (writer..keys).step_by(WRITERS as usize) {
            let lifetime = if key % 10 == 0 { Duration::MAX } else { until(expiry) };
            calls.write(|| engine.put_for(key.to_le_bytes(), [7; 100], lifetime));
        }
    };
    calls.of_writers(fill, || ());
    if Instant::now() >= expiry {
        return println!(
            "{keys} keys, eviction {eviction:?}: not measured, because they expired before all were stored"
        );
    }
    let next_key = AtomicU64::new(keys);
    let write = |_, calls: &mut Calls| {
        while Instant::now() < expiry + 6 * second {
            let [read, written] = [(); 2].map(|()| lasting_key());
            timed(&mut calls.reads, || engine.read(read, |_| ())).expect("it is a string");
            calls.write(|| engine.put_for(written, [8; 100], Duration::MAX));
            if Instant::now() >= expiry {
                let key = next_key.fetch_add(1, Ordering::Relaxed).to_le_bytes();
                calls.write(|| engine.put_for(key, [9; 200], SHORT_LIFETIME));
            }
        }
    };
    let watch = || {
        thread::sleep(until(expiry + 5 * second - SHORT_LIFETIME)); // Five seconds after the expiry count.
        let before = next_key.load(Ordering::Relaxed);
        thread::sleep(SHORT_LIFETIME); // The keys that are added meanwhile are live.
        let live = keys / 10 + next_key.load(Ordering::Relaxed) - before;
        engine.len() as f64 / live as f64
    };
    let held = calls.of_writers(write, watch);
    let lost =
        (0..keys).step_by(10).filter(|key| !engine.contains_key(key.to_le_bytes()).expect("it is valid"));
    let [longest, usual, read] =
        [calls.writes.max(), calls.writes.value_at_quantile(0.9999), calls.reads.max()]
            .map(Duration::from_nanos);
    let above = calls.writes.count_between(2_000_000, 1 << 40);
    println!(
        "{keys} keys, eviction {eviction:?}: of {} writes, the longest took {longest:.2?}, the p99.99 {usual:.0?}, and \
         {above} above 2 ms; the longest read took {read:.2?}; {held:.2} times the live keys were held; {} writes were \
         refused, and {} lasting keys lost",
        calls.writes.len(),
        calls.refused,
        lost.count(),
    );
}

fn main() {
    let Some(most) = arguments::entries_of("engine_housekeeping", 10_000_000) else { return };
    let second = if arguments::measures() { Duration::from_secs(1) } else { SHORT_LIFETIME };
    let most = if arguments::measures() { most } else { 10_000 };
    for keys in [most / 10, most] {
        for eviction in [Eviction::Never, Eviction::All] {
            run(keys, eviction, second);
        }
    }
}
