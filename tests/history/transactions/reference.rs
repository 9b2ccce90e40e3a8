//! Strict serializability by its definition: every order of every choice of transactions is tried on whole lists.

use std::collections::BTreeMap;

use annulus::history::Key;
use annulus::history::serializability::{Ending, KeyStep, ObservedCount, ObservedTransaction};

pub(super) type Lists = BTreeMap<Key, Vec<u64>>;

/// Applies a step, and returns what its key holds afterwards.
pub(super) fn apply<'l>(lists: &'l mut Lists, step: &KeyStep) -> &'l [u64] {
    let list = lists.entry(step.key()).or_default();
    match step {
        KeyStep::Read(..) => {}
        KeyStep::Append(_, token) => list.push(*token),
        KeyStep::Replace(_, token) => *list = vec![*token],
        KeyStep::Remove(_) => list.clear(),
    }
    list
}

pub(super) fn is_strictly_serializable(history: &[ObservedTransaction], counts: &[ObservedCount]) -> bool {
    let open: Vec<_> = history.iter().enumerate().filter(|(_, it)| it.ending != Ending::Refused).collect();
    continues(&open, counts, &Lists::new(), &[])
}

/// `held` has all values that keys have had so far.
fn continues(
    open: &[(usize, &ObservedTransaction)],
    counts: &[ObservedCount],
    lists: &Lists,
    held: &[KeyStep],
) -> bool {
    let end = |(_, observed): &(usize, &ObservedTransaction)| match observed.ending {
        Ending::Done(at) => Some(at),
        Ending::Refused | Ending::Unknown => None,
    };
    let first_end = open.iter().filter_map(end).min();
    // A transaction that never took effect has still read, after its `WATCH`, only values that existed.
    let existed =
        |step: &KeyStep| !matches!(step, KeyStep::Read(_, list) if !list.is_empty()) || held.contains(step);
    if first_end.is_none() && open.iter().flat_map(|(_, observed)| &observed.steps).all(existed) {
        return true;
    }
    (0..open.len()).filter(|&next| first_end.is_none_or(|end| open[next].1.began <= end)).any(|next| {
        let (mut rest, mut lists, mut held) = (open.to_vec(), lists.clone(), held.to_vec());
        let (index, observed) = rest.remove(next);
        let exists =
            |keys: &&Vec<Key>| keys.iter().any(|key| lists.get(key).is_some_and(|list| !list.is_empty()));
        let is_right =
            |count: &ObservedCount| count.existing.contains(&count.things.iter().filter(exists).count());
        let fits = counts.iter().filter(|count| count.transaction == index).all(is_right)
            && observed.steps.iter().all(|step| {
                let list = apply(&mut lists, step);
                held.push(KeyStep::Read(step.key(), list.to_vec()));
                !matches!(step, KeyStep::Read(_, read) if read != list)
            });
        fits && continues(&rest, counts, &lists, &held)
    })
}
