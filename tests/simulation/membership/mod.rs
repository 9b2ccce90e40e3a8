//! Tests of membership: the effects of single nodes, and clusters under faults in virtual time.
//!
//!     cargo test --test simulation membership                                          what CI runs
//!     MEMBERSHIP_SEED=7 cargo test --test simulation membership one -- --nocapture   one seed, everything that happens
//!     MEMBERSHIP_SEEDS=10000 cargo test --test simulation membership many -- --nocapture
//!
//! A run depends only on its seed. `world` is the scheduler, `fault_injection` plans faults, and `invariants` checks
//! the result; `orders` compares the complete effects of a single node.

mod fault_injection;
mod invariants;
mod orders;
mod seeded_bugs;
pub(crate) mod world;

use crate::network::Traffic;
use crate::seeds::{Total, fixed_and_fresh, hold, many, number_in_environment};
use fault_injection::Kind;
use invariants::Invariant;
use world::World;

/// Number of fixed seeds; the same number of random seeds is run in addition.
const FIXED_SEEDS: u64 = 200;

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
    let (seeds, count) = hold("MEMBERSHIP", seeds, |seed| {
        let (world, broken) = run(seed, false, &Invariant::ALL);
        broken.map_or(Ok(world.count), Err)
    });
    println!(
        "{} seeds: {} messages ({} lost), {} suspicions, {} verdicts, {} renewals",
        seeds, count.traffic.messages, count.traffic.lost, count.suspected, count.dead, count.renewed
    );
    println!(
        "longest: a crash known to all after {:?} ms (unnoticed by links, noticed), all alive again {} ms after \
         healing; most kept: {}",
        count.crash_known_ms, count.healed_ms, count.backlog
    );
    let faults = Kind::ALL.map(|kind| format!("{kind:?} {}", count.faults[kind as usize]));
    println!("faults: {}", faults.join(", "));
    assert!(Kind::ALL.iter().all(|&kind| count.faults[kind as usize] > 0), "each kind of fault happens");
    assert!(count.suspected > 0 && count.dead > 0 && count.renewed > 0, "{count:?}");
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn seeds_fixed_and_fresh_hold() {
    run_and_tell(fixed_and_fresh(FIXED_SEEDS));
}

#[test]
fn many_seeds_hold() {
    many("MEMBERSHIP").into_iter().for_each(run_and_tell);
}

#[test]
fn one_seed_is_the_same_run_each_time() {
    let seed = number_in_environment("MEMBERSHIP_SEED");
    let (shown, broken) = run(seed.unwrap_or(2), seed.is_some(), &Invariant::ALL);
    assert_eq!(broken, None);
    let digest = |seed| run(seed, false, &[]).0.digest();
    assert_eq!(digest(seed.unwrap_or(2)), shown.digest());
    assert_ne!(digest(seed.unwrap_or(2) + 1), shown.digest());
}

/// Counters and maximum durations.
#[derive(Clone, Debug, Default)]
pub(crate) struct Count {
    pub(crate) traffic: Traffic,
    /// Length of all messages.
    pub(crate) bytes: u64,
    pub(crate) suspected: u64,
    pub(crate) dead: u64,
    pub(crate) renewed: u64,
    pub(crate) faults: [u64; Kind::ALL.len()],
    /// Maximum number of stored entries.
    pub(crate) backlog: usize,
    /// Maximum time until all nodes knew of a crash: detected by probes only, and by a closed link.
    pub(crate) crash_known_ms: [u64; 2],
    /// Maximum recovery time after the end of faults.
    pub(crate) healed_ms: u64,
}

impl Total for Count {
    fn add(&mut self, other: &Self) {
        self.traffic.add(&other.traffic);
        self.bytes += other.bytes;
        self.suspected += other.suspected;
        self.dead += other.dead;
        self.renewed += other.renewed;
        self.backlog = self.backlog.max(other.backlog);
        self.healed_ms = self.healed_ms.max(other.healed_ms);
        for (ours, theirs) in self.crash_known_ms.iter_mut().zip(other.crash_known_ms) {
            *ours = theirs.max(*ours);
        }
        for (ours, theirs) in self.faults.iter_mut().zip(other.faults) {
            *ours += theirs;
        }
    }
}
