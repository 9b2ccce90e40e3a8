//! Known bugs, injected on purpose. Each must be found by exactly the invariants that are meant to find it.

use support::seeded_bug::{SeededBug, with_bug};

use crate::agreement::invariants::Invariant::{
    self, ALeaderWithoutAZone, EpochsAgree, NothingAgreedIsLost, OneLeaderATerm, UniqueIncarnations,
};
use crate::agreement::run;
use crate::seeds::number_in_environment;

/// Maximum number of seeds for finding a bug.
const SEEDS_MAX: u64 = 10_000;

/// Number of seeds in which no other invariant may find a bug. A long run has more.
fn seeds_of_others() -> u64 {
    if number_in_environment("AGREEMENT_SEEDS").is_some() { 200 } else { 50 }
}

/// Searches from the seed `first` on, which spares the search for a bug that few seeds show.
fn is_found_by(bug: SeededBug, first: u64, finders: &[Invariant]) {
    let run = |seed, invariants| with_bug(bug, || run(seed, false, invariants).1);
    let hunted = (first..SEEDS_MAX).find_map(|seed| Some((seed, run(seed, finders)?)));
    let (seed, why) = hunted.expect("it must be found");
    println!("{bug:?}: found in seed {seed} by {why}");
    let others: Vec<Invariant> =
        Invariant::ALL.into_iter().filter(|invariant| !finders.contains(invariant)).collect();
    let lost = (0..seeds_of_others()).chain([seed]).all(|seed| run(seed, &others).is_none());
    assert!(lost, "{others:?} find it too");
}

#[test]
fn a_vote_that_is_not_persisted() {
    is_found_by(
        SeededBug::VoteForgotten,
        1094,
        &[OneLeaderATerm, EpochsAgree, NothingAgreedIsLost, UniqueIncarnations],
    );
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn voters_that_are_chosen_without_regard_to_zones() {
    is_found_by(SeededBug::VotersIgnoreZones, 0, &[ALeaderWithoutAZone]);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn an_answer_before_it_is_persisted() {
    is_found_by(
        SeededBug::AnsweredBeforePersisted,
        0,
        &[OneLeaderATerm, EpochsAgree, NothingAgreedIsLost, UniqueIncarnations],
    );
}

/// Few seeds have a node that ends between its admission and its first snapshot, while the leader compacts its log.
#[test]
fn a_state_from_before_the_admission_for_a_node_with_an_empty_log() {
    const SEED: u64 = 889_022_992_606_037_277;
    assert_eq!(run(SEED, false, &Invariant::ALL).1, None);
    assert!(
        with_bug(SeededBug::OlderStateForEmptyLog, || run(SEED, false, &[NothingAgreedIsLost]).1).is_some()
    );
}
