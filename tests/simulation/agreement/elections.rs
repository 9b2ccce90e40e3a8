//! Measures how long a cluster has no leader when voters fail: one of three, or two of five.

use std::collections::BTreeSet;

use support::seeded_bug::{SeededBug, with_bug};

use crate::agreement::world::{MS, World};
use crate::seeds::number_in_environment;

/// Seeds per set of failed voters. A long run has more.
fn seeds() -> u64 {
    if number_in_environment("AGREEMENT_SEEDS").is_some() { 100 } else { 30 }
}

/// Time from the failure until another node leads, in nanoseconds; 0 if the leader did not fail.
fn leaderless_ns(processes: usize, gone: &[usize], seed: u64) -> u64 {
    let mut world = World::peaceful(processes, fastrand::Rng::with_seed(seed), false);
    world.run_until(5_000 * MS + seed * 7 * MS);
    assert!(world.broken.is_empty(), "seed {seed}: {:?}", world.broken);
    let leader = |world: &World| {
        let leads = |process: &&crate::agreement::process::Process| {
            process.machine.as_ref().is_some_and(annulus::cluster::topology::TopologyLog::leads)
        };
        world
            .processes
            .iter()
            .filter(leads)
            .max_by_key(|process| process.machine.as_ref().map(|machine| machine.leadership().term))
            .map(|process| process.name.clone())
    };
    assert!(leader(&world).is_some(), "seed {seed}: a node leads in peace");
    let voters = |world: &World| world.processes[0].machine.as_ref().map(|one| one.voter_set().voters.len());
    assert_eq!(voters(&world), Some(processes), "seed {seed}: all vote");
    gone.iter().for_each(|&place| world.crash(place, false));
    let from_ns = world.now_ns;
    while leader(&world).is_none() {
        assert!(world.now_ns - from_ns < 10_000 * MS, "seed {seed}: nobody leads any more");
        world.run_until(world.now_ns + MS);
    }
    assert!(world.broken.is_empty(), "seed {seed}: {:?}", world.broken);
    world.now_ns - from_ns
}

fn longest(processes: usize, choices: &[Vec<usize>]) {
    let mut taken_ms: Vec<u64> = choices
        .iter()
        .flat_map(|gone| (0..seeds()).map(move |seed| leaderless_ns(processes, gone, seed) / MS))
        .filter(|&ms| ms > 0)
        .collect();
    taken_ms.sort_unstable();
    let (median, last) = (taken_ms[taken_ms.len() / 2], taken_ms[taken_ms.len() - 1]);
    println!(
        "{processes} voters, {} gone: {} elections, median {median} ms, longest {last} ms",
        choices[0].len(),
        taken_ms.len()
    );
    assert!(taken_ms.len() as u64 >= seeds(), "the leader is among those gone often enough");
    assert!(last <= 2_000, "an election took {last} ms");
}

/// Number of leaders elected in five minutes on a machine that pauses each process now and then.
fn elected_on_a_busy_machine(seed: u64) -> u64 {
    let mut world = World::peaceful(3, fastrand::Rng::with_seed(seed), false);
    world.run_until(5_000 * MS);
    let mut random = fastrand::Rng::with_seed(!seed);
    let mut terms = BTreeSet::new();
    while world.now_ns < 305_000 * MS {
        let place = random.usize(..3);
        world.pause(place, true);
        world.run_until(world.now_ns + random.u64(100..500) * MS);
        world.pause(place, false);
        world.run_until(world.now_ns + random.u64(500..4_000) * MS);
        let machines = world.processes.iter().filter_map(|process| process.machine.as_ref());
        terms.extend(machines.filter(|machine| machine.leads()).map(|machine| machine.leadership().term));
    }
    assert!(world.broken.is_empty(), "seed {seed}: {:?}", world.broken);
    terms.len() as u64 - 1
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_leader_stays_on_a_busy_machine() {
    let worlds = seeds() / 5;
    let elected = || (0..worlds).map(elected_on_a_busy_machine).sum::<u64>();
    let (patient, impatient) = (elected(), with_bug(SeededBug::LateAndImpatient, elected));
    println!("{worlds} times five minutes: {patient} elections, {impatient} without patience");
    assert!(patient * 4 <= impatient && impatient > worlds, "{patient} and {impatient}");
}

#[test]
fn with_any_one_of_three_voters_gone_another_leads_within_two_seconds() {
    longest(3, &[vec![0], vec![1], vec![2]]);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn with_any_two_of_five_voters_gone_another_leads_within_two_seconds() {
    let pairs = (0..5).flat_map(|one| (one + 1..5).map(move |other| vec![one, other]));
    longest(5, &pairs.collect::<Vec<_>>());
}
