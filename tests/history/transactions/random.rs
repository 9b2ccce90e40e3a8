//! Random histories: small ones are judged as the reference judges them, and long ones are decided.

use annulus::history::Key;
use annulus::history::serializability::{
    Ending, KeyStep, ObservedCount, SerialVerdict, check, check_with_counts,
};
use fastrand::Rng;

use super::reference::is_strictly_serializable;
use super::store::{Shape, damage, history};

/// A count of one or two things by some transaction, which may be right or wrong.
fn any_count(transactions: usize, keys: u64, random: &mut Rng) -> ObservedCount {
    let mut things = vec![Vec::new(); random.usize(1..=2)];
    for key in 0..keys {
        things.get_mut(random.usize(..3)).into_iter().for_each(|thing| thing.push(Key(key)));
    }
    let least = random.usize(..=things.iter().filter(|thing| !thing.is_empty()).count());
    ObservedCount {
        transaction: random.usize(..transactions),
        things,
        existing: least..=least + random.usize(..2),
    }
}

#[test]
fn small_histories_get_the_verdict_of_the_reference() {
    let count =
        std::env::var("TRANSACTION_HISTORIES").map_or(20_000, |count| count.parse().expect("a number"));
    let mut violations = 0;
    for seed in 0..count {
        let random = &mut Rng::with_seed(seed);
        let shape = Shape {
            transactions: random.u64(2..=7),
            keys: random.u64(1..=3),
            clients: random.u64(1..=5),
            failure_odds: random.u64(3..=8),
            has_blind_writes: random.bool(),
        };
        let mut history = history(shape, random);
        history.truncate(history.len() - random.usize(..2));
        (0..random.u8(..4)).for_each(|_| damage(&mut history, random));
        random.shuffle(&mut history);
        let counts: Vec<_> = (0..[0, 0, 1, 2][random.usize(..4)])
            .map(|_| any_count(history.len(), shape.keys, random))
            .collect();
        let verdict = check_with_counts(&history, &counts);
        let agrees = match verdict {
            SerialVerdict::Holds => is_strictly_serializable(&history, &counts),
            SerialVerdict::Violation(_) => !is_strictly_serializable(&history, &counts),
            SerialVerdict::Undecided(_) => false,
        };
        assert!(agrees, "seed {seed}: {verdict:?} for {history:#?} with {counts:?}");
        violations += u64::from(verdict != SerialVerdict::Holds);
    }
    assert!(violations > count / 10 && violations < count * 9 / 10, "{violations} of {count} are violations");
}

#[test]
fn a_hundred_thousand_transactions_are_decided() {
    let shape =
        Shape { transactions: 100_000, keys: 16, clients: 16, failure_odds: 100, has_blind_writes: false };
    assert_eq!(check(&history(shape, &mut Rng::with_seed(1))), SerialVerdict::Holds);
}

#[test]
fn a_stale_read_late_in_a_long_history_is_named() {
    for (keys, clients, failure_odds) in [(3, 8, 10), (8, 50, 50), (100, 50, 50)] {
        let shape = Shape { transactions: 3_000, keys, clients, failure_odds, has_blind_writes: false };
        let mut history = history(shape, &mut Rng::with_seed(keys));
        assert_eq!(check(&history), SerialVerdict::Holds, "{shape:?}");
        let is_value = |step: &&KeyStep| matches!(step, KeyStep::Read(_, list) if !list.is_empty());
        let done = history[2_000..].iter().filter(|observed| matches!(observed.ending, Ending::Done(_)));
        let old =
            done.filter_map(|observed| observed.steps.first()).find(is_value).expect("one reads").clone();
        let last = history.len() - 1;
        history[last].steps = vec![old];
        let verdict = check(&history);
        let SerialVerdict::Violation(anomaly) = verdict else { panic!("{shape:?}: {verdict:?}") };
        assert!(anomaly.transactions.contains(&last) && anomaly.transactions.len() <= 4, "{anomaly}");
    }
}
