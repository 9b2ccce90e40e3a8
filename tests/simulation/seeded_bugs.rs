//! Known bugs, injected on purpose. Each must be found by exactly the invariants that are meant to find it.

use annulus::seeded_bug::{SeededBug, with_bug};

use crate::faults::Kind;
use crate::invariants::Invariant::{self, *};
use crate::world::Bias;
use crate::{bias_of, run_leaning};

/// The list of bugs, and the tests that find them.
const BUGS: &str = include_str!("../../src/seeded_bug.rs");
const HUNTS: [&str; 22] = [
    include_str!("machines/scenarios/starts.rs"),
    include_str!("machines/scenarios/collection.rs"),
    include_str!("machines/scenarios/losses.rs"),
    include_str!("late_flush.rs"),
    include_str!("rejoining.rs"),
    include_str!("seeded_bugs.rs"),
    include_str!("streamed.rs"),
    include_str!("clocks.rs"),
    include_str!("contention.rs"),
    include_str!("reads.rs"),
    include_str!("combined.rs"),
    include_str!("comparisons.rs"),
    include_str!("copies.rs"),
    include_str!("rounds.rs"),
    include_str!("votes.rs"),
    include_str!("interrupted.rs"),
    include_str!("leaves.rs"),
    include_str!("splices.rs"),
    include_str!("writes.rs"),
    include_str!("agreement/elections.rs"),
    include_str!("agreement/seeded_bugs.rs"),
    include_str!("membership/seeded_bugs.rs"),
];

/// Maximum number of seeds for finding a bug.
const SEEDS_MAX: u64 = 8000;

/// Invariants that depend only on values and versions.
const VALUES: [Invariant; 7] = [
    NothingToldIsPassedOver,
    HistoriesAreLinearizable,
    ReadsWereWritten,
    AcknowledgedWritesStay,
    ReadsNeverGoBack,
    RemovedStaysRemoved,
    OutlivedStaysOutlived,
];

/// The same, and what replicas hold in the end.
const COLLECTED: [Invariant; 9] = [
    NothingToldIsPassedOver,
    HistoriesAreLinearizable,
    ReadsWereWritten,
    AcknowledgedWritesStay,
    ReadsNeverGoBack,
    RemovedStaysRemoved,
    OutlivedStaysOutlived,
    ReplicasAreEqual,
    WhoeverAsksIsAnswered,
];

const NOTHING: Bias = Bias {
    is_upgraded: false,
    agreed_of_ten: None,
    surely: None,
    walks: false,
    whole: false,
    three: false,
    mixed_of_ten: None,
    fleeting_of_ten: None,
    extended: false,
    tells_clocks: false,
    operated: false,
    durable: false,
    durable_requests: false,
    mixed_disks: false,
    entries: 0,
    copied: false,
    revokes_live: false,
    confirms_flushes: false,
    calm: false,
    busy: false,
    compares: false,
};

/// Settings with many plain writes and changes of the same keys.
const MIXES: Bias = Bias { three: true, mixed_of_ten: Some(8), surely: Some(Kind::Loss), ..NOTHING };

/// Settings with many changes by consensus and wrong clocks.
const CLOCKS: Bias = Bias { three: true, agreed_of_ten: Some(7), surely: Some(Kind::ClockJump), ..NOTHING };

/// Settings with many changes by consensus during rebalances.
const AGREEMENT_MOVES: Bias =
    Bias { three: true, agreed_of_ten: Some(10), surely: Some(Kind::OtherFactor), ..NOTHING };

/// Settings in which nodes lose their memory while the replication factor changes.
const LOSSES_MOVE: Bias =
    Bias { agreed_of_ten: Some(3), surely: Some(Kind::OtherFactor), busy: true, ..NOTHING };

/// Settings with many plain writes during rebalances.
const MOVES: Bias = Bias { three: true, agreed_of_ten: Some(1), surely: Some(Kind::Loss), ..NOTHING };

/// Settings with many additions to expiring values.
const FLEETING: Bias = Bias { three: true, fleeting_of_ten: Some(9), extended: true, ..NOTHING };

/// Settings in which replicas compare their cells, with many removals, additions and restarts.
const ROUNDS: Bias = Bias { compares: true, extended: true, whole: true, ..NOTHING };

/// The same while a node is revoked that returns with its data.
const ROUNDS_AND_REVOCATIONS: Bias = Bias { three: true, surely: Some(Kind::Revocation), ..ROUNDS };

/// Settings with clients that scan the cluster.
const WALKS: Bias = Bias { walks: true, ..NOTHING };

/// Settings in which all nodes have disks, and lose power together.
const DISKS: Bias = Bias { durable: true, three: true, surely: Some(Kind::PowerLoss), ..NOTHING };

/// Runs seeds until one violates an invariant. Returns the number of seeds and the violated invariant.
fn hunt(bias: Bias, first: u64, invariants: &[Invariant]) -> Option<(u64, Invariant)> {
    let run = |seed| run_leaning(bias, seed, false, invariants).broken;
    // When what is simulated has changed, another seed may find the bug: this looks for it elsewhere.
    let first = std::env::var("HUNT_FIRST").map_or(first, |first| first.parse().expect("a number"));
    (first..first + SEEDS_MAX).find_map(|seed| Some((seed + 1, run(seed)?.0)))
}

/// Checks that a bug is found, and that it is not found without the invariants in `finders`.
fn is_found_by(bug: SeededBug, finders: &[Invariant]) {
    is_found_where(bug, Bias::default(), 0, finders);
}

/// The same with the settings `bias`, starting with the seed `first`, because earlier ones take minutes and find
/// nothing.
fn is_found_where(bug: SeededBug, bias: Bias, first: u64, finders: &[Invariant]) {
    let found = with_bug(bug, || hunt(bias, first, &Invariant::ALL));
    let (seeds, invariant) = found.expect("it must be found");
    println!("{bug:?}: found by {invariant:?} in {seeds} seeds");
    if run_leaning(bias, seeds - 1, false, &[invariant]).broken.is_some() {
        let traced = run_leaning(bias, seeds - 1, true, &[invariant]);
        panic!("it is broken without the bug too: {:?}", traced.broken);
    }
    assert!(finders.contains(&invariant), "{invariant:?}");
    let others: Vec<Invariant> =
        Invariant::ALL.into_iter().filter(|other| !finders.contains(other)).collect();
    // This range includes the seed that found the bug.
    let mut again = (first..(seeds - first).clamp(20, 200) + first).chain([seeds - 1]);
    let found = with_bug(bug, || again.find_map(|seed| run_leaning(bias, seed, false, &others).broken));
    assert!(found.is_none(), "{found:?} finds it too");
}

#[test]
fn each_seeded_bug_has_a_test_that_finds_it() {
    let variants = BUGS.lines().filter_map(|line| line.strip_prefix("    ")?.strip_suffix(','));
    let bugs: Vec<&str> = variants.filter(|name| name.chars().all(char::is_alphanumeric)).collect();
    assert!(bugs.len() > 50 && bugs[0] == "None", "{bugs:?}");
    for bug in &bugs[1..] {
        let name = format!("SeededBug::{bug}");
        let is_whole = |rest: &str| !rest.starts_with(|next: char| next.is_alphanumeric());
        let found = HUNTS.iter().any(|hunts| hunts.split(&name).skip(1).any(is_whole));
        assert!(found, "no test finds {bug}: add a scenario or a hunt");
    }
}

#[test]
fn a_write_back_that_is_skipped() {
    is_found_by(SeededBug::WriteBackSkipped, &[&VALUES[..], &[ReplicasAreEqual]].concat());
}

#[test]
fn an_overtaken_write_that_is_acknowledged_in_its_first_round() {
    is_found_by(
        SeededBug::OvertakenInTheFirstRound,
        &[AcknowledgedWritesStay, ReadsNeverGoBack, RemovedStaysRemoved, NothingToldIsPassedOver],
    );
}

#[test]
fn a_write_that_counts_where_a_ballot_is_above_it() {
    is_found_where(SeededBug::BallotCountsAsOvertaken, MIXES, 0, &VALUES);
}

#[test]
fn answers_of_an_old_round_that_are_counted() {
    // The effect of another operation's response is unpredictable: all invariants may be violated except that about
    // versions.
    let finders = Invariant::ALL.into_iter().filter(|invariant| *invariant != OneValueAVersion);
    is_found_by(SeededBug::OldRoundsCounted, &finders.collect::<Vec<_>>());
}

#[test]
fn a_read_that_asks_one_replica() {
    // Replicas that remain different may take longer to agree than a client waits.
    let finders = [&VALUES[..], &[ReplicasAreEqual, WhoeverAsksIsAnswered]].concat();
    is_found_by(SeededBug::ReadsOne, &finders);
}

#[test]
fn an_answer_of_another_epoch_that_is_counted() {
    is_found_by(
        SeededBug::OldEpochAccepted,
        &[AcknowledgedWritesStay, ReadsNeverGoBack, RemovedStaysRemoved, NothingToldIsPassedOver],
    );
}

#[test]
fn a_clock_that_is_reused_after_a_restart() {
    is_found_by(SeededBug::ClockReused, &[&VALUES[..], &[OneValueAVersion, ReplicasAreEqual]].concat());
}

#[test]
fn a_copy_of_a_write_that_is_forgotten() {
    is_found_where(SeededBug::CopiesForgotten, Bias::default(), 700, &VALUES);
}

#[test]
fn workers_that_issue_versions_as_one_writer() {
    let finders = Invariant::ALL.into_iter().filter(|it| !matches!(it, NothingAfterItsTime | OneLeaderATerm));
    is_found_by(SeededBug::WorkersShareAWriter, &finders.collect::<Vec<_>>());
}

#[test]
fn a_page_that_is_handed_over_before_all_workers_know_of_the_movement() {
    is_found_where(SeededBug::HandedOverTooEarly, LOSSES_MOVE, 22_785, &VALUES);
}

#[test]
fn a_full_mailbox_that_forgets() {
    is_found_by(SeededBug::FullMailboxForgets, &[WhoeverAsksIsAnswered]);
}

#[test]
fn a_forwarded_proposal_that_is_made_too_late() {
    is_found_where(SeededBug::ForwardedTooLate, Bias::default(), 480, &[NothingAfterItsTime]);
}

#[test]
fn a_clock_bound_that_is_ignored() {
    is_found_by(SeededBug::ClockBoundIgnored, &[NothingBeyondTheClockBound]);
}

#[test]
fn a_deadline_that_is_ignored() {
    is_found_by(SeededBug::DeadlineIgnored, &[NothingAfterItsTime]);
}

#[test]
fn a_lost_round_that_is_forgotten() {
    is_found_by(SeededBug::LostRoundsForgotten, &VALUES);
}

#[test]
fn a_change_that_is_told_before_most_replicas_have_it() {
    is_found_where(SeededBug::RepliedBeforeTheOthers, Bias::default(), 170, &VALUES);
}

#[test]
fn a_version_that_was_told_and_is_given_to_another_write() {
    is_found_by(SeededBug::SeenVersionReused, &[&VALUES[..], &[OneValueAVersion]].concat());
}

#[test]
fn own_versions_that_are_forgotten_but_for_the_last() {
    is_found_by(SeededBug::LastRoundRemembered, &VALUES);
}

#[test]
fn a_part_of_a_value_that_is_put_into_another() {
    is_found_where(
        SeededBug::OtherBaseSpliced,
        Bias::default(),
        95,
        &[&VALUES[..], &[OneValueAVersion, ReplicasAreEqual]].concat(),
    );
}

#[test]
fn a_promise_in_the_way_that_counts_as_a_repair() {
    is_found_by(SeededBug::PromisedCountsAsRepaired, &[&VALUES[..], &[ReplicasAreEqual]].concat());
}

#[test]
fn a_change_that_is_asked_of_another_node_again() {
    is_found_by(SeededBug::ChangesRepeated, &VALUES);
}

#[test]
fn a_recovery_from_one_source() {
    is_found_by(SeededBug::RecoveredFromOne, &VALUES);
}

#[test]
fn old_owners_that_suffice_while_keys_move() {
    is_found_where(SeededBug::OldOwnersSuffice, AGREEMENT_MOVES, 845, &VALUES);
}

#[test]
fn a_movement_that_brings_what_one_has() {
    is_found_where(SeededBug::ReceivedFromOne, MOVES, 53_700, &VALUES);
}

#[test]
fn a_comparison_of_what_a_loss_of_power_takes() {
    let bias = Bias { durable: true, three: true, ..ROUNDS };
    is_found_where(SeededBug::ComparedBeforeSynced, bias, 64, &COLLECTED);
}

#[test]
fn an_old_copy_of_the_values_that_is_put_back() {
    is_found_where(SeededBug::OldCopyTrusted, Bias { copied: true, surely: None, ..DISKS }, 2_008, &VALUES);
}

#[test]
fn saved_values_that_are_dropped_when_all_nodes_have_lost_power() {
    is_found_where(SeededBug::SavedValuesDropped, DISKS, 0, &VALUES);
}

#[test]
fn faults_that_a_loss_of_power_shows_are_found() {
    let durable = Bias { durable_requests: true, ..DISKS };
    is_found_where(SeededBug::DurableBeforeSynced, durable, 0, &VALUES);
    is_found_where(SeededBug::AcceptedBeforeSynced, durable, 0, &VALUES);
}

#[test]
fn what_only_another_recovering_replica_has_saved() {
    let seed = 100_000_058_032;
    is_found_where(
        SeededBug::SavedElsewhereIgnored,
        Bias { mixed_disks: false, ..bias_of(seed, true) },
        seed,
        &VALUES,
    );
}

#[test]
fn a_cell_that_is_read_before_it_is_on_disk() {
    is_found_where(SeededBug::UnsavedCellTold, Bias { agreed_of_ten: Some(1), ..DISKS }, 0, &VALUES);
}

/// Seeds that once violated an invariant in the settings of a hunt: the power failed again while the nodes joined,
/// a follower waited for a leader that had stepped down, a node that joined got the whole topology, and a flush did
/// not wait for a replaced node that ran.
#[test]
fn faults_that_hunts_have_found_stay_mended() {
    let twice = (Bias { durable_requests: true, ..DISKS }, 2634);
    let [behind, replaced] = [500_000_001_762, 500_000_021_133].map(|seed| (bias_of(seed, true), seed));
    for (bias, seed) in [twice, (Bias { durable: true, three: true, ..ROUNDS }, 7471), behind, replaced] {
        assert_eq!(run_leaning(bias, seed, false, &Invariant::ALL).broken, None);
    }
}

#[test]
fn keys_that_are_reported_as_received_before_they_are_synced() {
    let bias = Bias { durable_requests: true, three: false, surely: Some(Kind::Weight), ..DISKS };
    is_found_where(SeededBug::ReportedBeforeSynced, bias, 3_200, &VALUES);
}

#[test]
fn expired_cells_that_are_dropped_at_load() {
    let bias = Bias { fleeting_of_ten: Some(9), ..DISKS };
    is_found_where(SeededBug::ExpiredDroppedAtLoad, bias, 720, &[&VALUES[..], &[ReplicasAreEqual]].concat());
}

#[test]
fn a_movement_that_ends_too_early() {
    is_found_by(SeededBug::BarrierSkipped, &VALUES);
}

#[test]
fn a_promise_that_keeps_out_what_is_handed_over() {
    is_found_where(SeededBug::PromisesBindStreams, AGREEMENT_MOVES, 9_525, &VALUES);
}

#[test]
fn an_expiry_that_only_one_clock_knows_of() {
    is_found_by(SeededBug::MarkSkipped, &[&VALUES[..], &[ReplicasAreEqual]].concat());
}

#[test]
fn a_condition_that_is_judged_by_what_another_clock_finds_there() {
    is_found_where(SeededBug::ExpiryByTwoClocks, CLOCKS, 680, &VALUES);
}

#[test]
fn a_walk_that_hears_one_node() {
    // A flush removes the keys that its scan finds.
    is_found_where(SeededBug::ScanOfOneNode, WALKS, 0, &[&VALUES[..], &[WalksSeeWhatIsThere]].concat());
}

#[test]
fn a_walk_that_goes_on_where_the_last_node_stopped() {
    is_found_where(SeededBug::ScanToTheLast, WALKS, 0, &[&VALUES[..], &[WalksSeeWhatIsThere]].concat());
}

#[test]
fn a_list_of_an_epoch_that_other_workers_have_left() {
    let bias = Bias { extended: true, whole: true, busy: true, surely: Some(Kind::Weight), ..WALKS };
    is_found_where(SeededBug::OldEpochListed, bias, 290, &[WalksSeeWhatIsThere]);
}

#[test]
fn a_value_that_a_replica_marks_as_expired_by_its_own_clock() {
    is_found_where(SeededBug::ExpiredMarkedByOneClock, FLEETING, 101_130, &VALUES);
}

#[test]
fn an_expired_value_that_is_forgotten() {
    is_found_by(SeededBug::ExpiredForgotten, &[&VALUES[..], &[ReplicasAreEqual]].concat());
}

#[test]
fn a_movement_that_does_not_wait_for_a_node_without_its_data() {
    // It is a violation if the log counts a loss although only one node lacked its data.
    is_found_where(
        SeededBug::RecoveringIgnored,
        LOSSES_MOVE,
        0,
        &[&VALUES[..], &[WhoeverAsksIsAnswered]].concat(),
    );
}

#[test]
fn a_refusal_of_one_replica_that_is_taken_for_all() {
    is_found_by(SeededBug::RefusalOfOneSuffices, &VALUES);
}

#[test]
fn a_comparison_without_one_replica() {
    is_found_where(SeededBug::ComparedWithoutOne, ROUNDS, 0, &COLLECTED);
}

#[test]
fn a_collection_floor_above_what_differs() {
    is_found_where(SeededBug::FloorWithoutComparison, ROUNDS, 0, &COLLECTED);
}

#[test]
fn a_revoked_node_that_stays_in_quorum() {
    is_found_where(SeededBug::RevokedCounted, ROUNDS_AND_REVOCATIONS, 0, &COLLECTED);
}

#[test]
fn old_cells_that_a_node_shows_of_keys_that_it_receives() {
    let (seed, finders) = (300_000_032_922, [&COLLECTED[..], &[WalksSeeWhatIsThere]].concat());
    is_found_where(SeededBug::LeftoversShown, bias_of(seed, true), seed, &finders);
}

#[test]
fn faults_of_flushes_are_found() {
    let finders = [&COLLECTED[..], &[WalksSeeWhatIsThere]].concat();
    is_found_where(SeededBug::FlushAnsweredEarly, WALKS, 375, &finders);
    is_found_where(SeededBug::ServedBeforeFlushed, WALKS, 0, &finders);
    is_found_where(SeededBug::WritesOutliveFlush, WALKS, 680, &finders);
}

#[test]
fn a_source_that_takes_any_cells_of_the_receiver_for_its_own() {
    is_found_where(SeededBug::HeldNotCompared, Bias { is_upgraded: true, ..LOSSES_MOVE }, 0, &VALUES);
}
