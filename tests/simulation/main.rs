//! Deterministic simulation of a cluster with the production state machines and store: virtual time, an unreliable
//! network, paused and ended processes, wrong clocks, and the invariants that must hold.
//!
//!     cargo test --test simulation                                         what CI runs
//!     SIMULATION_SEED=7 cargo test --test simulation one -- --nocapture     one seed, everything that happens
//!     SIMULATION_SEEDS=50000 cargo test --release --test simulation many -- --nocapture
//!     cargo test --test simulation scale -- --ignored --nocapture           what 10, 30 and 100 nodes cost each other
//!
//! A run depends only on its seed. `world` is the scheduler, `node` a simulated node, `faults` plans faults, and
//! `invariants` checks the result. The topology log and gossip have simulations of their own, `agreement` and
//! `membership`.

mod agenda;
mod agreement;
mod batches;
mod changes;
mod clients;
mod clocks;
mod combined;
mod comparisons;
mod contention;
mod copies;
mod disks;
mod fault_injection;
mod faults;
mod files;
mod flushes;
mod gossip;
mod interrupted;
mod invariants;
mod late_flush;
mod leaves;
mod links;
mod losses;
mod machines;
mod membership;
mod mixed;
mod network;
mod node;
mod pages;
mod reads;
mod reconnects;
mod rejoining;
mod replacement;
mod ring_changes;
mod rounds;
mod scale;
mod seeded_bugs;
mod seeds;
mod service;
mod splices;
mod stage;
mod streamed;
mod sweeps;
mod topology;
mod trace;
mod turn;
mod votes;
mod walks;
mod worker;
mod world;
mod writes;

use faults::Kind;
use invariants::{Invariant, UNDECIDED};
use seeds::{fixed_and_fresh, hold, many, number_in_environment};
use trace::Count;
use world::{Bias, World};

#[global_allocator]
static ALLOCATOR: annulus::Allocator = annulus::Allocator;

/// Seeds that once violated an invariant, in the version of that time: 5003742 two copies of a message were treated
/// differently, 5004274 endless messages, 3894 and 100381 quorum reads of values that were never committed, 1001168 a
/// refused page was taken for a refused change, 1044715 a change outranked a committed one whose promise had been
/// forgotten, 1019871 a timer of the slot's previous user, 100000026114 a flush that did not wait for a revoked node.
const KEPT_SEEDS: [u64; 11] = [
    5_003_742,
    5_004_274,
    3_894,
    100_381,
    1_001_168,
    1_044_715,
    1_019_871,
    100_000_026_114,
    100_000_013_653,
    6_436_388_776_159_594_897,
    411_861_725_712_319_828,
];

/// Number of fixed seeds; the same number of random seeds is run in addition.
const FIXED_SEEDS: u64 = 750;

/// A finished run.
struct Run {
    digest: u64,
    count: Count,
    /// The violated invariant.
    broken: Option<(Invariant, String)>,
}

/// Whether nodes save their changes in all runs: set `ALL_DURABLE` for that.
fn all_are_durable() -> bool {
    std::env::var_os("ALL_DURABLE").is_some()
}

/// Runs a seed and checks these invariants.
fn run(seed: u64, prints: bool, invariants: &[Invariant]) -> Run {
    run_leaning(bias_of(seed, seed % 8 < 2 || all_are_durable()), seed, prints, invariants)
}

/// The settings of a seed with everything on.
fn bias_of(seed: u64, durable: bool) -> Bias {
    Bias {
        walks: true,
        extended: true,
        whole: true,
        operated: true,
        is_upgraded: !seed.is_multiple_of(5),
        compares: seed.is_multiple_of(2),
        durable,
        durable_requests: durable && (seed / 16) % 4 == 1,
        mixed_disks: durable && (seed / 16) % 4 == 3,
        revokes_live: (seed / 256) % 2 == 1,
        confirms_flushes: (seed / 256) % 2 == 1,
        entries: if durable && (seed / 64) % 4 == 3 { 48 + seed % 17 } else { 0 },
        ..Bias::default()
    }
}

/// Runs a seed with some settings fixed.
fn run_leaning(bias: Bias, seed: u64, prints: bool, invariants: &[Invariant]) -> Run {
    let mut world = World::new(seed, prints, bias);
    world.run();
    let broken = judge(&mut world, invariants);
    Run { digest: world.trace.digest(), count: world.count.clone(), broken }
}

/// Returns the first of these invariants that a finished run has violated.
fn judge(world: &mut World, invariants: &[Invariant]) -> Option<(Invariant, String)> {
    for invariant in invariants {
        match invariant.broken(world) {
            None => {}
            // Histories with too many possible orders are counted, but are not a failure.
            Some(why) if why.contains(UNDECIDED) => world.count.undecided += 1,
            Some(why) => return Some((*invariant, why)),
        }
    }
    None
}

/// Runs seeds and prints statistics. Fails if an invariant was violated or a kind of fault never happened.
fn run_and_tell(seeds: impl Iterator<Item = u64> + Send) {
    let started = cpu_seconds();
    let (seeds, count) = hold("SIMULATION", seeds, |seed| {
        let run = run(seed, false, &Invariant::ALL);
        (run.count, run.broken.map(|(invariant, why)| format!("{invariant:?}: {why}")))
    });
    let cpu_s = cpu_seconds() - started;
    let operations = count.operations();
    let figures = count.figures().map(|(figure, name)| format!("{figure} {name}"));
    println!(
        "{seeds} seeds, {operations} operations checked ({} done, {} refused, {} unknown), {} histories too long to \
         judge, {}: {:.0} seeds and {:.0} operations a core-second",
        count.done,
        count.refused,
        count.unknown,
        count.undecided,
        figures.join(", "),
        seeds as f64 / cpu_s,
        operations as f64 / cpu_s,
    );
    let faults: Vec<String> =
        Kind::happening().map(|kind| format!("{kind} {}", count.faults[kind as usize])).collect();
    println!("faults: {}", faults.join(", "));
    for kind in Kind::happening() {
        assert!(count.faults[kind as usize] > 0, "{kind} never happened");
    }
    // After a restart of all nodes, writes are refused for a while.
    let least_of_ten = if all_are_durable() { 3 } else { 6 };
    assert!(count.done * 10 > operations * least_of_ten, "most operations are done: {count:?}");
    assert!(count.unknown > 0 && count.refused > 0);
    assert!(count.undecided <= 1 + seeds / 500, "{} histories are too long to judge", count.undecided);
    for (figure, name) in count.figures() {
        assert!(figure > 0, "no {name}");
    }
}

/// CPU time of this process.
fn cpu_seconds() -> f64 {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
    time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
}

#[test]
fn seeds_fixed_and_fresh_hold() {
    run_and_tell(fixed_and_fresh(FIXED_SEEDS).chain(KEPT_SEEDS));
}

#[test]
fn many_seeds_hold() {
    many("SIMULATION").into_iter().for_each(run_and_tell);
}

#[test]
fn one_seed_is_the_same_run_each_time() {
    let seed = number_in_environment("SIMULATION_SEED");
    let shown = run(seed.unwrap_or(1), seed.is_some(), &Invariant::ALL);
    println!("digest {:016x}, {:?}", shown.digest, shown.count);
    assert!(shown.broken.is_none(), "{:?}", shown.broken);
    assert_eq!(run(seed.unwrap_or(1), false, &Invariant::ALL).digest, shown.digest);
    assert_ne!(run(seed.unwrap_or(1) + 1, false, &Invariant::ALL).digest, shown.digest);
}

#[test]
fn one_seed_is_the_same_run_in_another_process() {
    if number_in_environment("SIMULATION_SEED").is_some() {
        return;
    }
    let own = std::env::current_exe().expect("this test is a program");
    let mut other = std::process::Command::new(own);
    other.args(["--exact", "one_seed_is_the_same_run_each_time", "--nocapture"]).env("SIMULATION_SEED", "5");
    let output = other.output().expect("it runs");
    let text = String::from_utf8_lossy(&output.stdout);
    let digest = format!("digest {:016x}", run(5, false, &Invariant::ALL).digest);
    assert!(text.contains(&digest), "{digest} is not in what the other process says");
    assert!(text.contains("healing begins"), "the trace is readable");
}
