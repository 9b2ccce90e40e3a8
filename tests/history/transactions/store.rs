//! Random histories of a store that runs one transaction at a time, and that can be told to break its promise.

use annulus::history::serializability::{Ending, KeyStep, ObservedTransaction};
use annulus::history::{ClientId, Key};
use fastrand::Rng;

use super::reference::{Lists, apply};

#[derive(Clone, Copy, Debug)]
pub(super) struct Shape {
    pub(super) transactions: u64,
    pub(super) keys: u64,
    /// About so many transactions are under way at any time.
    pub(super) clients: u64,
    /// One in so many transactions is refused, and as many have an unknown outcome.
    pub(super) failure_odds: u64,
    /// Whether a key may be replaced or removed without being read first.
    pub(super) has_blind_writes: bool,
}

/// A strictly serializable history, in the order in which it took effect. Its last transaction reads all keys.
pub(super) fn history(shape: Shape, random: &mut Rng) -> Vec<ObservedTransaction> {
    let (mut lists, mut history, mut token) = (Lists::new(), Vec::new(), 0);
    for turn in 0..shape.transactions {
        let now = shape.clients + turn;
        let (ending, applies) = match random.u64(..shape.failure_odds) {
            0 => (Ending::Refused, false),
            1 => (Ending::Unknown, random.bool()),
            _ => (Ending::Done(now + random.u64(..=shape.clients)), true),
        };
        let mut steps = steps(shape, random, &mut token);
        let mut watched = Vec::new();
        if random.bool() {
            let key = steps[0].key();
            watched.push(KeyStep::Read(key, lists.get(&key).cloned().unwrap_or_default()));
        }
        for step in steps.iter_mut().filter(|_| applies) {
            let list = apply(&mut lists, step);
            if let KeyStep::Read(_, read) = step {
                *read = list.to_vec();
            }
        }
        steps.retain(|step| matches!(ending, Ending::Done(_)) || !matches!(step, KeyStep::Read(..)));
        let (began, steps) = (now - random.u64(..=shape.clients), [watched, steps].concat());
        history.push(ObservedTransaction { client: ClientId(0), began, ending, steps });
    }
    let began = shape.transactions + 2 * shape.clients + 1;
    let steps = lists.into_iter().map(|(key, list)| KeyStep::Read(key, list)).collect();
    history.push(ObservedTransaction { client: ClientId(0), began, ending: Ending::Done(began), steps });
    history
}

fn steps(shape: Shape, random: &mut Rng, token: &mut u64) -> Vec<KeyStep> {
    let mut steps = Vec::new();
    for _ in 0..random.u8(1..=3) {
        let (key, kind) = (Key(random.u64(..shape.keys)), random.u8(..8));
        *token += 1;
        if kind < 3 || (kind > 5 && !(shape.has_blind_writes && random.bool())) {
            steps.push(KeyStep::Read(key, Vec::new()));
        }
        match kind {
            3..=5 => steps.push(KeyStep::Append(key, *token)),
            6 => steps.push(KeyStep::Replace(key, *token)),
            7 => steps.push(KeyStep::Remove(key)),
            _ => {}
        }
    }
    steps
}

/// Changes an outcome, a time or a read. The history may still be right afterwards.
pub(super) fn damage(history: &mut [ObservedTransaction], random: &mut Rng) {
    let reads: Vec<KeyStep> = history.iter().flat_map(|observed| observed.steps.clone()).collect();
    let time = random.u64(..2 * history.len() as u64);
    let observed = &mut history[random.usize(..history.len())];
    let is_done = matches!(observed.ending, Ending::Done(_));
    match random.u8(..6) {
        0 => observed.ending = Ending::Refused,
        1 => observed.ending = Ending::Done(observed.began + random.u64(..3)),
        2 if is_done => (observed.began, observed.ending) = (time, Ending::Done(time + random.u64(..3))),
        _ if is_done && !observed.steps.is_empty() => {
            let place = random.usize(..observed.steps.len());
            let KeyStep::Read(key, list) = &mut observed.steps[place] else { return };
            let others: Vec<_> = reads.iter().filter(|step| step.key() == *key).collect();
            match others[random.usize(..others.len())] {
                KeyStep::Read(_, other) if other != list => list.clone_from(other),
                KeyStep::Append(_, token) => list.push(*token),
                KeyStep::Replace(_, token) => *list = vec![*token],
                KeyStep::Read(..) | KeyStep::Remove(_) => _ = list.pop(),
            }
        }
        _ => {}
    }
}
