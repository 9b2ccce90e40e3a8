//! Several threads call every method of an engine at random, and the history of each key must be linearizable.
//!
//! `SEED` repeats the calls, apart from the timing of threads.

mod caller;
mod model;

use std::sync::Barrier;
use std::sync::atomic::AtomicU64;
use std::time::Duration;
use std::{env, thread};

use annulus_core::config::{Durability, Eviction};
use annulus_engine::{Engine, EngineBuilder};
use fastrand::Rng;
use support::engine::HOUR;
use support::scratch::Scratch;

use caller::{Caller, KEYS, METHODS};

const THREADS: usize = 4;
const CALLS: usize = 40;

/// Runs one round on an empty engine, with each thread inside `around`. Returns the history of a key that is wrong.
fn round(engine: &Engine, seed: u64, around: impl Fn(&mut dyn FnMut()) + Sync) -> Result<(), String> {
    engine.clear().unwrap();
    let clock = AtomicU64::new(0);
    let start = Barrier::new(THREADS);
    let call = |thread: usize| {
        let mut caller = Caller::new(engine, &clock, thread, Rng::with_seed(seed ^ (thread as u64) << 56));
        start.wait();
        around(&mut || (0..CALLS).for_each(|_| caller.call_any()));
        caller.steps
    };
    let steps = thread::scope(|scope| {
        let threads = Vec::from_iter((0..THREADS).map(|thread| scope.spawn(move || call(thread))));
        Vec::from_iter(threads.into_iter().map(|thread| thread.join().unwrap()))
    });
    KEYS.iter().try_for_each(|key| model::check(key, &steps))
}

fn first_seed() -> u64 {
    let seed = env::var("SEED").map_or_else(|_| fastrand::u64(..), |seed| seed.parse().unwrap());
    println!("SEED={seed}");
    seed
}

#[test]
fn each_key_has_one_order_of_all_calls() {
    let directory = Scratch::unused();
    let observed = |builder: EngineBuilder| builder.latencies().listener_with_values(|_, _| ());
    let builders = [
        Engine::builder(),
        observed(Engine::builder()).memory_limit(64 << 20).eviction(Eviction::All).time_to_idle(HOUR),
        Engine::builder().directory(&*directory, Durability::Interval),
    ];
    let first = first_seed();
    let rounds = env::var("ROUNDS").map_or(100, |rounds| rounds.parse().unwrap());
    for builder in builders {
        let engine = builder.recompute_after(Duration::MAX).open().unwrap();
        for seed in (0..rounds).map(|round| first.wrapping_add(round)) {
            round(&engine, seed, |calls| calls()).unwrap_or_else(|history| panic!("seed {seed}:\n{history}"));
        }
        if let Some(statistics) = engine.statistics() {
            assert_eq!(statistics.latencies.len(), METHODS);
        }
        engine.close().unwrap();
    }
}

#[test]
#[cfg(debug_assertions)]
fn the_seeded_bugs_are_found() {
    use support::seeded_bug::{SeededBug, with_bug};
    for bug in [SeededBug::RemovalOutdatesNothing, SeededBug::UpdateIgnoresVersion] {
        let engine = Engine::builder().recompute_after(Duration::MAX).open().unwrap();
        let first = first_seed();
        let fails =
            |number: &u64| round(&engine, first.wrapping_add(*number), |calls| with_bug(bug, calls)).is_err();
        let rounds = (0..20_000).find(fails);
        println!("{bug:?} is found after {rounds:?} rounds");
        assert!(rounds.is_some(), "{bug:?}");
    }
}
