//! A reader beside a writer, in all orders and with all the stale reads that the model checker loom knows.
//!
//! Invariant: the first commit has the number 1, and each later one writes its own number.

use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use super::model::{CLAUSES, ORDERINGS, Shards, WEAKENED, Writer};

/// Runs `read` beside `write`, in shards that begin with these keys. Those are settled, unless they are `recent`.
fn meet((keys, recent): (&'static [u64], bool), write: fn(&mut Writer<'_>), read: fn(&Shards)) {
    let mut model = loom::model::Builder::new();
    (model.preemption_bound, model.max_branches) = (Some(1), 10_000);
    model.check(move || {
        let shards = Arc::new(Shards::default());
        let (mut writer, own) = (Writer::of(&shards, keys), Arc::clone(&shards));
        keys.iter().filter(|_| !recent).for_each(|key| writer.settle(*key));
        let reader = loom::thread::spawn(move || read(&own));
        write(&mut writer);
        reader.join().unwrap();
    });
}

/// Reads a key, and asserts that the journal knows of its value.
fn saved(shards: &Shards, key: u64) -> Option<u64> {
    shards
        .get(key)
        .inspect(|value| assert!(shards.journal.0.load(Relaxed) >= *value, "the journal is behind"))
}

#[test]
fn a_value_that_is_overwritten_is_whole_and_never_goes_back() {
    let write = |writer: &mut Writer<'_>| {
        for number in [2, 3] {
            writer.overwrite(2, number);
            writer.commit(number);
        }
    };
    meet((&[2], false), write, |shards| assert!(saved(shards, 2).is_some()));
    let write = |writer: &mut Writer<'_>| {
        writer.overwrite(2, 2);
        writer.commit(2);
    };
    meet((&[2], false), write, |shards| assert!(saved(shards, 2) <= saved(shards, 2)));
}

#[test]
fn an_overwrite_on_the_short_path_is_whole_and_shares_its_record_with_other_commits() {
    let write = |writer: &mut Writer<'_>| writer.overwrite_alone(2, 2);
    meet((&[2], false), write, |shards| assert!(saved(shards, 2) <= saved(shards, 2)));
    let write = |writer: &mut Writer<'_>| {
        writer.overwrite_alone(2, 2);
        writer.overwrite(3, 3);
        writer.commit(3);
    };
    meet((&[2, 3], false), write, |shards| assert!(matches!(saved(shards, 2), Some(1 | 2))));
    let write = |writer: &mut Writer<'_>| {
        writer.overwrite(2, 2);
        writer.commit(2);
        writer.overwrite_alone(3, 3);
    };
    meet((&[2, 3], false), write, |shards| assert!(matches!(saved(shards, 2), Some(1 | 2))));
}

#[test]
fn a_commit_takes_effect_in_all_its_shards_at_once() {
    let write = |writer: &mut Writer<'_>| {
        writer.replace(2, 2);
        writer.replace(3, 2);
        writer.commit(2);
    };
    for recent in [false, true] {
        meet((&[2], recent), write, |shards| {
            assert!(saved(shards, 2) == Some(1) || saved(shards, 3) == Some(2));
        });
        meet((&[2], recent), write, |shards| {
            assert!(saved(shards, 3).is_none() || saved(shards, 2) == Some(2));
        });
    }
}

#[test]
fn a_key_that_a_commit_changes_twice_is_never_seen_in_between() {
    let write = |writer: &mut Writer<'_>| {
        writer.replace(2, 7);
        writer.replace(2, 2);
        writer.commit(2);
    };
    meet((&[2], false), write, |shards| assert!(matches!(saved(shards, 2), Some(1 | 2))));
    let write = |writer: &mut Writer<'_>| {
        writer.remove(2);
        writer.replace(2, 2);
        writer.commit(2);
    };
    meet((&[2], true), write, |shards| assert!(matches!(saved(shards, 2), Some(1 | 2))));
}

#[test]
fn records_that_the_next_commit_reuses_mislead_no_reader() {
    let write = |writer: &mut Writer<'_>| {
        writer.overwrite(2, 2);
        writer.commit(2);
        writer.overwrite(3, 3);
        writer.commit(3);
    };
    meet((&[2, 3], false), write, |shards| assert!(matches!(saved(shards, 2), Some(1 | 2))));
}

#[test]
fn a_key_is_found_while_its_shard_settles_and_its_neighbours_come_and_go() {
    let write = |writer: &mut Writer<'_>| {
        writer.settle(2);
        writer.remove(2);
        writer.replace(6, 2);
        writer.commit(2);
    };
    meet((&[2, 10], true), write, |shards| assert_eq!(saved(shards, 10), Some(1)));
}

/// The keys 2 and 10 have the same tag and first bucket, so the guess for one of them meets the other.
#[test]
fn a_settled_key_that_the_guess_misses_is_found_while_recent_keys_come() {
    let write = |writer: &mut Writer<'_>| {
        writer.replace(6, 2);
        writer.commit(2);
    };
    meet((&[2, 10], false), write, |shards| assert_eq!([2, 10].map(|key| saved(shards, key)), [Some(1); 2]));
}

#[test]
fn a_new_cell_is_whole_also_if_the_next_writer_has_stored_its_word_again() {
    let write = |writer: &mut Writer<'_>| {
        writer.replace(2, 2);
        writer.commit(2);
        writer.age_in_another_thread(2);
    };
    meet((&[2], false), write, |shards| assert!(saved(shards, 2).is_some()));
}

#[test]
fn a_flush_takes_effect_in_all_shards_at_once() {
    let write = |writer: &mut Writer<'_>| {
        writer.flush();
        writer.commit(2);
    };
    meet((&[2, 3], false), write, |shards| assert!(shards.get(2) == Some(1) || shards.get(3).is_none()));
}

#[test]
fn two_keys_that_a_second_look_finds_unchanged_are_those_of_one_moment() {
    let write = |writer: &mut Writer<'_>| {
        writer.replace(2, 2);
        writer.replace(3, 2);
        writer.commit(2);
    };
    meet((&[2, 3], false), write, |shards| {
        assert!(shards.get_both([2, 3], || ()).is_none_or(|[a, b]| a == b));
    });
}

/// Three commits beside a reader are too many for loom, so they come between its looks, in each possible way.
#[test]
fn two_keys_of_which_one_always_exists_are_never_both_absent() {
    for moves in 0..16_u64 {
        loom::model(move || {
            let shards = Arc::new(Shards::default());
            let mut writer = Writer::of(&shards, &[3]);
            let mut present = 3;
            let mut looks = 0..;
            let before_look = || {
                if let Some(look) = looks.next().filter(|look| moves >> look & 1 == 1) {
                    writer.remove(present);
                    present ^= 1;
                    writer.replace(present, 2 + look);
                    writer.commit(2 + look);
                }
            };
            assert_ne!(shards.get_both([2, 3], before_look), Some([None, None]), "{moves:04b}");
        });
    }
}

/// Each try is a process, because a reader without its orderings may follow any address.
#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn these_tests_fail_if_any_ordering_or_clause_is_weakened() {
    a_commit_takes_effect_in_all_its_shards_at_once();
    super::freeing::all();
    let orderings: Vec<String> = ORDERINGS.lock().unwrap().iter().map(ToString::to_string).collect();
    assert!(orderings.len() >= 10, "{orderings:?}");
    let run = |weakened: &str, filter: &[&str]| {
        let mut tests = Command::new(std::env::current_exe().unwrap());
        tests.args(filter).arg("--test-threads=1").env(WEAKENED, weakened).env("RUST_BACKTRACE", "0");
        tests.stdout(Stdio::null()).stderr(Stdio::null()).status().unwrap().success()
    };
    // The test of overwrites takes longer than all others together, and finds no further weakness.
    let quick_ones_first: [&[&str]; 3] = [
        &["lock_free::orders", "--skip", "overwritten"],
        &["lock_free::freeing", "--skip", "barrier"],
        &["lock_free::freeing::a_light_seat_is_believed_after_a_barrier"],
    ];
    let passes = |weakened: &&str| quick_ones_first.iter().all(|filter| run(weakened, filter));
    let weaknesses = orderings.iter().map(String::as_str).chain(CLAUSES).chain(["nothing"]);
    assert_eq!(Vec::from_iter(weaknesses.filter(passes)), ["nothing"]);
}
