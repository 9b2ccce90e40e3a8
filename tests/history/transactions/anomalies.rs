//! One history for each anomaly, and the nearest histories that are right.

use annulus::history::serializability::AnomalyKind::{
    self, AgainstRealTime, Diverged, Doubled, IntermediateRead, Invented, LostUpdate, NotIsolated,
    RefusedEffect, TornRead, Vanished, WriteSkew,
};
use annulus::history::serializability::Ending::{self, Done, Refused, Unknown};
use annulus::history::serializability::KeyStep::{self, Append, Remove, Replace};
use annulus::history::serializability::{ObservedTransaction, SerialVerdict, check};
use annulus::history::{ClientId, Key};

const X: Key = Key(1);
const Y: Key = Key(2);

fn read(key: Key, tokens: &[u64]) -> KeyStep {
    KeyStep::Read(key, tokens.to_vec())
}

fn sent(began: u64, ending: Ending, steps: &[KeyStep]) -> ObservedTransaction {
    ObservedTransaction { client: ClientId(0), began, ending, steps: steps.to_vec() }
}

/// A transaction that overlaps only with others of the same time.
fn at(time: u64, steps: &[KeyStep]) -> ObservedTransaction {
    sent(time * 10, Done(time * 10 + 5), steps)
}

#[track_caller]
fn violates(kind: AnomalyKind, involved: &[usize], history: &[ObservedTransaction]) -> String {
    let verdict = check(history);
    let SerialVerdict::Violation(anomaly) = verdict else { panic!("{verdict:?}") };
    assert_eq!((anomaly.kind, &anomaly.transactions[..]), (kind, involved), "{anomaly}");
    anomaly.to_string()
}

#[track_caller]
fn holds(history: &[ObservedTransaction]) {
    assert_eq!(check(history), SerialVerdict::Holds);
}

#[test]
fn a_lost_effect_is_found() {
    let (first, last) = (at(0, &[Append(X, 1)]), at(2, &[read(X, &[1])]));
    violates(AgainstRealTime, &[1, 2], &[first.clone(), at(1, &[Append(X, 2)]), last.clone()]);
    holds(&[first.clone(), sent(10, Unknown, &[Append(X, 2)]), last]);
    violates(Vanished, &[0, 1], &[first, at(1, &[read(X, &[])])]);
}

#[test]
fn a_lost_update_is_found() {
    let change = |token| at(1, &[read(X, &[1]), Replace(X, token)]);
    violates(LostUpdate, &[1, 2], &[at(0, &[Append(X, 1)]), change(2), change(3)]);
}

#[test]
fn doubled_invented_and_reordered_tokens_are_found() {
    let writes = [at(0, &[Append(X, 1)]), at(0, &[Append(X, 2)])];
    let then = |reads: &[ObservedTransaction]| [&writes[..], reads].concat();
    violates(Doubled, &[0, 2], &then(&[at(1, &[read(X, &[1, 2, 1])])]));
    violates(Invented, &[2], &then(&[at(1, &[read(Y, &[1])])]));
    violates(Diverged, &[1, 2, 3], &then(&[at(1, &[read(X, &[1, 2])]), at(2, &[read(X, &[2, 1])])]));
}

#[test]
fn an_effect_of_a_refused_transaction_is_found() {
    violates(RefusedEffect, &[0, 1], &[sent(0, Refused, &[Append(X, 1)]), at(1, &[read(X, &[1])])]);
    let removal = |ending| [at(0, &[Append(X, 1)]), sent(10, ending, &[Remove(X)]), at(2, &[read(X, &[])])];
    violates(Vanished, &[0, 2], &removal(Refused));
    holds(&removal(Unknown));
}

#[test]
fn a_torn_read_is_found() {
    let (first, both) = (at(0, &[Append(X, 1), Append(Y, 1)]), at(1, &[Append(X, 2), Append(Y, 2)]));
    violates(TornRead, &[1, 2], &[first, both, at(1, &[read(X, &[1, 2]), read(Y, &[1])])]);
}

#[test]
fn a_transaction_of_unknown_outcome_takes_effect_entirely_or_not_at_all() {
    let history = |x: &[u64], y: &[u64]| {
        [
            at(0, &[Append(X, 1)]),
            sent(10, Unknown, &[Remove(X), Append(Y, 2)]),
            at(2, &[read(X, x), read(Y, y)]),
        ]
    };
    holds(&history(&[1], &[]));
    holds(&history(&[], &[2]));
    violates(TornRead, &[1, 2], &history(&[1], &[2]));
    violates(Vanished, &[0, 2], &history(&[], &[]));
}

#[test]
fn an_intermediate_read_is_found() {
    violates(IntermediateRead, &[0, 1], &[at(0, &[Append(X, 1), Append(X, 2)]), at(0, &[read(X, &[1])])]);
}

#[test]
fn a_transaction_sees_its_own_writes_and_no_others() {
    violates(NotIsolated, &[0], &[at(0, &[Append(X, 1), read(X, &[])])]);
    violates(NotIsolated, &[1], &[at(0, &[Append(X, 1)]), at(0, &[read(X, &[]), read(X, &[1])])]);
    holds(&[at(0, &[Append(X, 1), read(X, &[1]), Remove(X), read(X, &[])])]);
}

#[test]
fn write_skew_is_found_also_on_absent_keys() {
    let first = at(0, &[Append(X, 1), Append(Y, 1)]);
    let skewed =
        |seen: &[u64]| [at(1, &[read(X, seen), Append(Y, 2)]), at(1, &[read(Y, seen), Append(X, 2)])];
    violates(WriteSkew, &[1, 2], &[&[first], &skewed(&[1])[..]].concat());
    violates(Vanished, &[0, 1], &skewed(&[]));
}

#[test]
fn an_aborted_watch_may_have_read_anything() {
    let aborted = sent(10, Refused, &[read(X, &[]), Replace(X, 2)]);
    holds(&[at(0, &[Append(X, 1)]), aborted, at(2, &[read(X, &[1])])]);
}

#[test]
fn a_removed_value_does_not_return() {
    let history = [at(0, &[Append(X, 1)]), at(1, &[read(X, &[1]), Remove(X)]), at(2, &[read(X, &[1])])];
    violates(AgainstRealTime, &[1, 2], &history);
}

#[test]
fn a_stale_read_is_explained_in_words() {
    let history =
        |time| [at(0, &[Append(X, 1)]), at(1, &[read(X, &[1]), Replace(X, 2)]), at(time, &[read(X, &[1])])];
    holds(&history(1));
    assert_eq!(
        violates(AgainstRealTime, &[1, 2], &history(2)),
        "not strictly serializable: a read is stale, or an acknowledged write is lost
  T1 comes before T2, because T1 was done before T2 was sent.
  T2 comes before T1, because T2 found key 1 without T1's change.
  T1: client 0, sent at 10, done at 15: read key 1 as [1]; set key 1 to [2]
  T2: client 0, sent at 20, done at 25: read key 1 as [1]"
    );
}
