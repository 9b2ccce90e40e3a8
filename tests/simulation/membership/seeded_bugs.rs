//! Known bugs, injected on purpose. Each must be found by exactly the invariants that are meant to find it.

use support::seeded_bug::{SeededBug, with_bug};

use crate::membership::invariants::Invariant::{
    self, CalmSuspectsNobody, EveryoneIsAliveOnceHealed, FalselyDeadReturn, OnlyThePresentAreSpokenTo,
    SleepersJudgeNobody, TheCrashedAreDead,
};
use crate::membership::run;

/// Maximum number of seeds for finding a bug.
const SEEDS_MAX: u64 = 1_000;

fn is_found_by(bug: SeededBug, finders: &[Invariant]) {
    let run = |seed, invariants| with_bug(bug, || run(seed, false, invariants).1);
    let hunted = (0..SEEDS_MAX).find_map(|seed| Some((seed + 1, run(seed, finders)?)));
    let (seeds, why) = hunted.expect("it must be found");
    println!("{bug:?}: found in {seeds} seeds by {why}");
    let others: Vec<Invariant> =
        Invariant::ALL.into_iter().filter(|invariant| !finders.contains(invariant)).collect();
    let found = (0..seeds.clamp(20, 60)).chain([seeds - 1]).find_map(|seed| run(seed, &others));
    assert_eq!(found, None, "others find it too");
}

#[test]
fn a_renewal_that_is_skipped() {
    // A node that remains dead continues to participate, and those that receive its messages declare others dead.
    is_found_by(
        SeededBug::RenewalSkipped,
        &[FalselyDeadReturn, EveryoneIsAliveOnceHealed, SleepersJudgeNobody, CalmSuspectsNobody],
    );
}

#[test]
fn a_slow_observer_that_does_not_doubt_itself() {
    is_found_by(SeededBug::SleepNotDoubted, &[SleepersJudgeNobody]);
}

#[test]
fn strangers_that_are_believed() {
    is_found_by(SeededBug::StrangersBelieved, &[OnlyThePresentAreSpokenTo]);
}

#[test]
fn verdicts_that_are_never_given() {
    is_found_by(SeededBug::VerdictSkipped, &[TheCrashedAreDead]);
}

#[test]
fn dead_nodes_that_nobody_looks_for() {
    is_found_by(
        SeededBug::DeadNotSought,
        &[FalselyDeadReturn, EveryoneIsAliveOnceHealed, CalmSuspectsNobody],
    );
}
