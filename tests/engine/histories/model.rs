//! What one key may do, and the search for an order of the steps that threads have recorded of it.

use std::collections::HashSet;
use std::ops::Range;

/// A number in decimal text. A long one is followed by spaces, and so is no integer for the engine.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) struct Value {
    pub(super) number: i64,
    pub(super) spaces: usize,
}

impl Value {
    pub(super) fn bytes(self) -> Vec<u8> {
        format!("{}{}", self.number, " ".repeat(self.spaces)).into()
    }

    pub(super) fn of(bytes: &[u8]) -> Self {
        let digits = bytes.trim_ascii_end();
        Self { number: str::from_utf8(digits).unwrap().parse().unwrap(), spaces: bytes.len() - digits.len() }
    }
}

/// A lifetime either outlasts the test, or ends at once.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) enum Lifetime {
    Endless,
    Long,
    Ended,
}

/// What a call has done to a key at one moment.
#[derive(Clone, Copy, Debug)]
pub(super) enum Effect {
    Read(Option<Value>),
    ReadOther(Option<Value>),
    Exists(bool),
    Lives(Option<Lifetime>),
    /// A write if the key has the value. Without a lifetime it keeps its own.
    Swap(Option<Value>, Option<Value>, Option<Lifetime>),
    Put(Value, Lifetime),
    /// A removal that may tell whether the key has existed.
    Remove(Option<bool>),
    RemoveIf(Value),
    /// A removal that leaves the computations of an absent key alone.
    Clear,
    Renew(Lifetime),
    /// An increment by 1 with this sum, and the lifetime of a new key.
    Add(i64, Lifetime),
    NoInteger,
    /// The key is absent, and the thread's closure is about to run.
    Miss,
    /// The key is still absent, and gets the computed value unless that is outdated.
    Fill(Value, Lifetime),
    /// `retain` or `clear` outdates the computations.
    Outdate,
    /// A call gets a value, or a failure, without its own closure. That is a read, or the end of another call.
    Shared(Option<Value>),
    /// A call whose closure has run offers this to those that wait.
    Offer(Option<Value>),
}

#[derive(Debug)]
pub(super) struct Step {
    pub(super) key: &'static str,
    pub(super) during: Range<u64>,
    pub(super) effect: Effect,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
struct Key {
    entry: Option<(Value, Lifetime)>,
    /// A bit for each thread whose computation is not outdated.
    computing: u8,
}

impl Key {
    fn written(value: Option<Value>, lifetime: Lifetime) -> Self {
        Self { entry: value.filter(|_| lifetime != Lifetime::Ended).zip(Some(lifetime)), computing: 0 }
    }

    /// The states that it may have after an effect: none if that is impossible now.
    fn after(self, effect: Effect, thread: usize) -> [Option<Self>; 2] {
        let (value, lifetime) = self.entry.unzip();
        let stays_if = |holds: bool| holds.then_some(self);
        let next = match effect {
            Effect::Read(seen) => stays_if(seen == value),
            Effect::ReadOther(required) => stays_if(required != value),
            Effect::Exists(exists) => stays_if(exists == value.is_some()),
            Effect::Lives(seen) => stays_if(seen == lifetime),
            Effect::Swap(seen, new, own) => {
                (seen == value).then(|| Self::written(new, own.or(lifetime).unwrap_or(Lifetime::Endless)))
            }
            Effect::Put(new, lifetime) => Some(Self::written(Some(new), lifetime)),
            Effect::Remove(Some(existed)) => (existed == value.is_some()).then(Self::default),
            Effect::Remove(None) => Some(Self::default()),
            Effect::RemoveIf(seen) => Some(if value == Some(seen) { Self::default() } else { self }),
            Effect::Clear => Some(if value.is_some() { Self::default() } else { self }),
            Effect::Renew(lifetime) => value.map(|_| Self::written(value, lifetime)),
            Effect::Add(sum, first) => {
                let before = value.unwrap_or(Value { number: 0, spaces: 0 });
                let new = Value { number: sum, spaces: 0 };
                (Value { number: before.number + 1, ..before } == new)
                    .then(|| Self::written(Some(new), lifetime.unwrap_or(first)))
            }
            Effect::NoInteger => stays_if(value.is_some_and(|value| value.spaces > 0)),
            Effect::Miss => {
                value.is_none().then_some(Self { computing: self.computing | 1 << thread, ..self })
            }
            Effect::Fill(new, lifetime) => {
                let is_current = self.computing & 1 << thread != 0;
                return [stays_if(value.is_none()), is_current.then(|| Self::written(Some(new), lifetime))];
            }
            Effect::Outdate => Some(Self { computing: 0, ..self }),
            Effect::Shared(seen) => stays_if(seen.is_some() && seen == value),
            Effect::Offer(_) => Some(self),
        };
        [next, None]
    }
}

/// Looks for an order of the key's steps that keeps the order of each thread, and that of time.
pub(super) fn check(key: &str, threads: &[Vec<Step>]) -> Result<(), String> {
    let all = || threads.iter().flatten().filter(|step| step.key == key);
    let is_offered = |step: &Step| {
        let overlaps =
            |other: &&Step| other.during.start < step.during.end && step.during.start < other.during.end;
        all().filter(overlaps).any(|other| match (step.effect, other.effect) {
            (Effect::Shared(taken), Effect::Offer(offered)) => taken == offered,
            _ => false,
        })
    };
    let is_ordered =
        |step: &&Step| step.key == key && !matches!(step.effect, Effect::Offer(_)) && !is_offered(step);
    let threads = Vec::from_iter(threads.iter().map(|steps| Vec::from_iter(steps.iter().filter(is_ordered))));
    let mut seen = HashSet::new();
    let mut open = vec![(vec![0; threads.len()], Key::default())];
    while let Some((done, state)) = open.pop() {
        let next = || {
            threads
                .iter()
                .zip(&done)
                .enumerate()
                .filter_map(|(it, (steps, done))| Some((it, steps.get(*done)?)))
        };
        let Some(first_end) = next().map(|(_, step)| step.during.end).min() else { return Ok(()) };
        for (thread, step) in next().filter(|(_, step)| step.during.start < first_end) {
            let mut done = done.clone();
            done[thread] += 1;
            let states = state.after(step.effect, thread).into_iter().flatten();
            open.extend(states.map(|state| (done.clone(), state)).filter(|it| seen.insert(it.clone())));
        }
    }
    Err(format!("{threads:#?}"))
}
