//! Calls in a pool whose threads run other tasks while a closure waits for its parts.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use annulus_engine::{Change, EngineError};
use rayon::ThreadPoolBuilder;
use rayon::prelude::*;
use support::engine::in_memory;
use support::waiting::wait_until;

use crate::number_in;

/// Runs 200 tasks on 16 threads, and fails if they hang.
fn in_pool(task: impl Fn(usize) + Send + Sync + 'static) {
    let pool = ThreadPoolBuilder::new().num_threads(16).build().unwrap();
    let tasks = thread::spawn(move || pool.install(|| (0..200).into_par_iter().for_each(task)));
    wait_until("all tasks have ended", || tasks.is_finished());
    tasks.join().unwrap();
}

fn part(number: u64) -> u64 {
    // Other threads steal parts meanwhile.
    thread::sleep(Duration::from_micros(100 * number));
    number
}

#[test]
fn closures_that_use_the_pool_get_no_cycle_and_all_return() {
    for keys in [1, 10, 100] {
        let engine = in_memory();
        in_pool(move |task| {
            for round in 0..3 {
                let sum = || Ok::<_, EngineError>((0..8).into_par_iter().map(part).sum::<u64>().to_string());
                assert_eq!(engine.get_or_compute([round, (task % keys) as u8], sum).unwrap(), b"28");
            }
        });
    }
}

#[test]
fn closures_that_work_alone_run_once_for_a_key() {
    static RUNS: AtomicUsize = AtomicUsize::new(0);
    let engine = in_memory();
    in_pool(move |task| {
        let compute = || Ok::<_, EngineError>([part(RUNS.fetch_add(1, Ordering::Relaxed) as u64) as u8]);
        engine.get_or_compute([task as u8 % 20], compute).unwrap();
    });
    assert_eq!(RUNS.load(Ordering::Relaxed), 20);
}

#[test]
fn updates_whose_closures_use_the_pool_lose_nothing_and_refuse_no_other_task() {
    let engine = std::sync::Arc::new(in_memory());
    let shared = engine.clone();
    in_pool(move |task| {
        let add = |value: Option<&[u8]>| {
            let sum = number_in(value) + (0..4).into_par_iter().map(part).sum::<u64>();
            Change::Set(sum.to_le_bytes().into())
        };
        shared.update([task as u8 % 50], add).unwrap();
        shared.increment("tasks", 1).unwrap();
    });
    assert!((0..50).all(|key| engine.read([key], number_in).unwrap() == 24));
    assert_eq!(engine.get("tasks").unwrap().unwrap(), b"200");
}
