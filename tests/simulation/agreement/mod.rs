//! Simulates the topology log: elections, joins, restarts and replacements under faults, in virtual time.
//!
//!     cargo test --test simulation agreement                                         what CI runs
//!     AGREEMENT_SEED=7 cargo test --test simulation agreement one -- --nocapture     one seed, everything that happens
//!     AGREEMENT_SEEDS=10000 cargo test --test simulation agreement many -- --nocapture
//!
//! A run depends only on its seed. `world` is the scheduler, `process` a simulated process, `operators` requests
//! changes, `fault_injection` injects faults, `elections` measures times without a leader, `nonsense` and `forged` send
//! invalid and malicious messages, and `invariants` checks the result.

mod elections;
mod fault_injection;
mod forged;
mod invariants;
mod nonsense;
mod operators;
pub(crate) mod process;
mod scenarios;
mod seeded_bugs;
pub(crate) mod world;

use crate::seeds::{fixed_and_fresh, hold, many, number_in_environment};
use fault_injection::Kind;
use invariants::Invariant;
use world::World;

/// Number of fixed seeds; the same number of random seeds is run in addition.
const FIXED_SEEDS: u64 = 150;

/// Runs a seed, and returns the violated invariants.
fn run(seed: u64, prints: bool, invariants: &[Invariant]) -> (World, Option<String>) {
    let mut world = World::new(seed, prints);
    world.run();
    let broken = invariants
        .iter()
        .find_map(|invariant| Some(format!("{invariant:?}: {}", world.broken.get(invariant)?)));
    (world, broken)
}

/// Runs seeds and prints statistics. Fails if an invariant was violated or a kind of fault never happened.
fn run_and_tell(seeds: impl Iterator<Item = u64> + Send) {
    let (seeds, count) = hold("AGREEMENT", seeds, |seed| {
        let (world, broken) = run(seed, false, &Invariant::ALL);
        broken.map_or(Ok(world.count), Err)
    });
    println!(
        "{seeds} seeds: {} leaders elected, {} commands carried out, {} nodes let in, {} messages ({} lost)",
        count.elected, count.carried_out, count.admit, count.traffic.messages, count.traffic.lost
    );
    let faults = Kind::ALL.map(|kind| format!("{kind:?} {}", count.faults[kind as usize]));
    println!("faults: {}", faults.join(", "));
    assert!(Kind::ALL.iter().all(|&kind| count.faults[kind as usize] > 0), "each kind of fault happens");
    assert!(count.elected > seeds && count.carried_out > seeds && count.traffic.lost > 0, "{count:?}");
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn seeds_fixed_and_fresh_hold() {
    run_and_tell(fixed_and_fresh(FIXED_SEEDS));
}

#[test]
fn many_seeds_hold() {
    many("AGREEMENT").into_iter().for_each(run_and_tell);
}

#[test]
fn one_seed_is_the_same_run_each_time() {
    let seed = number_in_environment("AGREEMENT_SEED");
    let (shown, broken) = run(seed.unwrap_or(1), seed.is_some(), &Invariant::ALL);
    assert_eq!(broken, None);
    let digest = |seed| run(seed, false, &[]).0.digest();
    assert_eq!(digest(seed.unwrap_or(1)), shown.digest());
    assert_ne!(digest(seed.unwrap_or(1) + 1), shown.digest());
}
