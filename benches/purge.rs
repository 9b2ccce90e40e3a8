//! How long a worker is held at once while the memory of what was cleared goes back to the system.
//!
//! `cargo bench --bench purge` fills a node of one worker with a million small values (`-- COUNT` another number),
//! clears it, and asks it for a sign of life until its memory has gone back: what its thread has spent by the answer is
//! what a neighbour may have to wait. With `--test` it fills in a few thousand, to see that it runs.
//! It judges nothing.
#![allow(clippy::disallowed_methods, missing_docs)]

mod arguments;

use std::time::{Duration, Instant};

use annulus::config::WorkerCount;
use support::harness::{Client, Reply, node, request};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const COUNT_DEFAULT: u64 = 1_000_000;
const PIPELINE: u64 = 1000;

/// How long it is looked at: memory has gone back by then.
const LOOKED_AT: Duration = Duration::from_secs(4);

/// No answer should cost more of the worker's processor time than this, in nanoseconds.
const CPU_NS_MAX: u64 = 5_000_000;

/// Processor time that the worker has spent, in nanoseconds.
fn worker_cpu_ns() -> u64 {
    let tasks = std::fs::read_dir("/proc/self/task").expect("this is Linux").flatten();
    let is_worker = |path: &std::path::Path| {
        std::fs::read_to_string(path.join("comm")).is_ok_and(|name| name.trim() == "worker-0")
    };
    let worker = tasks.map(|task| task.path()).find(|path| is_worker(path)).expect("it runs");
    let times = std::fs::read_to_string(worker.join("schedstat")).expect("it runs");
    times.split(' ').next().and_then(|spent| spent.parse().ok()).expect("a number")
}

fn main() {
    let Some(count) = arguments::entries_of("purge", COUNT_DEFAULT) else { return };
    let node = node(|config| {
        config.workers = WorkerCount::new(1).expect("in bounds");
        config.owns_process = true;
    });
    let mut client = Client::connect(node.address());
    let value = "v".repeat(64);
    for first in (0..count).step_by(PIPELINE as usize) {
        let set = |key: u64| request(&["SET", &format!("key:{key:09}"), &value]);
        client.send(&(first..first + PIPELINE).flat_map(set).collect::<Vec<u8>>());
        (0..PIPELINE).for_each(|_| assert_eq!(client.reply(), Reply::ok()));
    }
    let before = client.info("used_memory_rss") >> 20;
    let begun = Instant::now();
    let mut spent_before = worker_cpu_ns();
    let mut spent = Vec::new();
    assert_eq!(client.call(&["FLUSHALL"]), Reply::ok());
    while begun.elapsed() < if arguments::measures() { LOOKED_AT } else { Duration::ZERO } {
        assert_eq!(client.call(&["PING"]), Reply::Simple("PONG".into()));
        let now = worker_cpu_ns();
        spent.push(now - std::mem::replace(&mut spent_before, now));
    }
    spent.sort_unstable();
    let above = spent.iter().filter(|&&ns| ns > CPU_NS_MAX).count();
    let after = client.info("used_memory_rss") >> 20;
    println!("{count} values cleared: {before} MiB were resident, and {after} MiB are {LOOKED_AT:?} later");
    println!(
        "{} answers: {above} above {} ms of the worker's processor time, the greatest {:?} us",
        spent.len(),
        CPU_NS_MAX / 1_000_000,
        spent.iter().rev().take(5).map(|ns| ns / 1000).collect::<Vec<_>>()
    );
}
