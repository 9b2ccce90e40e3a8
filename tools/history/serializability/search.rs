//! Builds an order of the transactions from its beginning, and goes back when it cannot be continued.
//!
//! A transaction can be next if no other must precede it in real time, its keys hold what it found, and no other still
//! has to find a version that it overwrites. If no other transaction could use those keys first, placing it loses no
//! order, and the search does so without noting a choice. That is the usual case, which makes the search linear.
//!
//! Invariant: a position is given up only when all its continuations have failed. Positions are recognized by a hash of
//! 128 bits. Transactions are named by their *rank*, which is their index among the candidates.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};

use super::accesses::{Access, Derived, State};
use super::anomaly::{AnomalyKind, Finding};
use super::dead_end::{self, DeadEnd};

/// The result of a search. A finding describes the furthest position that was reached.
pub(super) enum Found {
    Order,
    NoOrder(Finding),
    Limit(Finding),
}

/// A position with several continuations.
struct Choice {
    placed: usize,
    tried: usize,
}

pub(super) struct Search<'d> {
    pub(super) derived: &'d Derived,
    /// What each key holds after the placed transactions.
    pub(super) states: Vec<State>,
    /// The certain transactions that are not placed, by rank and by the time of their end.
    pub(super) waiting: BTreeSet<usize>,
    pub(super) deadlines: BTreeSet<(u64, usize)>,
    /// The other transactions that are not placed.
    optional: BTreeSet<usize>,
    /// The certain transactions that are not placed, after the version that they found.
    readers: BTreeSet<(usize, usize)>,
    /// The transactions that are not placed, after each key in which they did not find a particular version.
    unpinned: BTreeSet<(usize, usize)>,
    /// The transactions that are not placed, after each key that they count.
    counters: BTreeSet<(usize, usize)>,
    /// The versions that optional transactions found, each with whether the transaction changed it.
    found_by_optional: BTreeSet<(usize, bool)>,
    order: Vec<usize>,
    /// The states that the writes of `order` replaced.
    overwritten: Vec<State>,
    position: u128,
    repeats_optional: bool,
}

impl<'d> Search<'d> {
    pub(super) fn new(derived: &'d Derived) -> Self {
        let mut search = Self {
            derived,
            states: vec![State::Absent; derived.keys.len()],
            waiting: BTreeSet::new(),
            deadlines: BTreeSet::new(),
            optional: BTreeSet::new(),
            readers: BTreeSet::new(),
            unpinned: BTreeSet::new(),
            counters: BTreeSet::new(),
            found_by_optional: BTreeSet::new(),
            order: Vec::new(),
            overwritten: Vec::new(),
            position: 0,
            repeats_optional: false,
        };
        for (rank, candidate) in derived.candidates.iter().enumerate() {
            search.set_unplaced(rank, true);
            for access in candidate.accesses.iter().filter(|_| !candidate.is_certain) {
                if let Some(State::Version(version)) = access.found {
                    search.found_by_optional.insert((version, access.left.is_some()));
                }
            }
        }
        search
    }

    /// Lets each optional transaction take effect any number of times. That allows more orders but has far fewer
    /// positions, because it no longer matters which of those transactions removed a key.
    pub(super) const fn repeating_optional(mut self) -> Self {
        self.repeats_optional = true;
        self
    }

    pub(super) fn run(mut self, steps_max: u64) -> Found {
        let mut choices = Vec::new();
        let mut visited = BTreeSet::new();
        let mut furthest = Finding::new(AnomalyKind::TornRead, &[], String::new());
        let mut waiting_min = usize::MAX;
        let mut steps = 0;
        while !self.waiting.is_empty() {
            steps += 1;
            if steps > steps_max && waiting_min != usize::MAX {
                return Found::Limit(furthest);
            }
            let forced = self.ready().find(|&rank| self.has_no_rival(rank));
            if let Some(rank) = forced {
                self.place(rank);
                continue;
            }
            if self.waiting.len() < waiting_min && self.ready().next().is_none() {
                let DeadEnd { finding, is_unavoidable } = dead_end::explain(&self);
                if is_unavoidable {
                    return Found::NoOrder(finding);
                }
                waiting_min = self.waiting.len();
                furthest = finding;
            }
            if visited.insert(self.position) {
                choices.push(Choice { placed: self.order.len(), tried: 0 });
            }
            if !self.try_next(&mut choices) {
                return Found::NoOrder(furthest);
            }
        }
        Found::Order
    }

    /// Takes the next continuation of the latest choice that has one. Returns whether there was any.
    fn try_next(&mut self, choices: &mut Vec<Choice>) -> bool {
        while let Some(choice) = choices.last_mut() {
            while self.order.len() > choice.placed {
                self.take_back();
            }
            let mut ready: Vec<usize> = self.ready().collect();
            ready.sort_by_key(|&rank| self.derived.candidates[rank].ended);
            let optional = self.in_time(&self.optional).filter(|&rank| self.matters(rank) && self.fits(rank));
            let next = ready.into_iter().chain(optional).nth(choice.tried);
            if let Some(rank) = next {
                choice.tried += 1;
                self.place(rank);
                return true;
            }
            choices.pop();
        }
        false
    }

    /// Those of `ranks` that began before any waiting transaction ended.
    fn in_time<'s>(&'s self, ranks: &'s BTreeSet<usize>) -> impl Iterator<Item = usize> + 's {
        let deadline = self.deadlines.first().map_or(u64::MAX, |&(ended, _)| ended);
        ranks.iter().copied().take_while(move |&rank| self.derived.candidates[rank].began <= deadline)
    }

    /// The certain transactions that can be next.
    fn ready(&self) -> impl Iterator<Item = usize> + '_ {
        self.in_time(&self.waiting).filter(|&rank| self.fits(rank))
    }

    fn accesses(&self, rank: usize) -> &'d [Access] {
        &self.derived.candidates[rank].accesses
    }

    fn fits(&self, rank: usize) -> bool {
        let accesses = self.accesses(rank);
        accesses.iter().all(|access| access.found.is_none_or(|found| found == self.states[access.key]))
            && accesses.iter().all(|access| access.left.is_none() || self.reader(access.key, rank).is_none())
            && self.derived.candidates[rank].counts.iter().all(|count| count.fits(&self.states))
    }

    /// Whether an optional transaction would now remove a key, or make one that another counts.
    fn matters(&self, rank: usize) -> bool {
        self.accesses(rank).iter().filter(|access| self.changes_existence(access)).any(|access| {
            access.left == Some(State::Absent) || other(&self.counters, access.key, rank).is_some()
        })
    }

    fn changes_existence(&self, access: &Access) -> bool {
        access.left.is_some_and(|left| (left == State::Absent) != (self.states[access.key] == State::Absent))
    }

    /// A waiting transaction other than `except` that has to find what the key holds now.
    pub(super) fn reader(&self, key: usize, except: usize) -> Option<usize> {
        let State::Version(version) = self.states[key] else { return None };
        other(&self.readers, version, except)
    }

    /// Whether no order lets another transaction use a key before this one, which is ready, writes that key.
    fn has_no_rival(&self, rank: usize) -> bool {
        let candidates = &self.derived.candidates;
        self.accesses(rank).iter().filter(|access| access.left.is_some()).all(|access| {
            let is_found = |changed| match self.states[access.key] {
                State::Version(now) => self.found_by_optional.contains(&(now, changed)),
                State::Absent => false,
            };
            let is_late = |rival: usize| candidates[rival].began > candidates[rank].ended;
            // Nothing else can write a key before a transaction that found its present version.
            let is_pinned = matches!(access.found, Some(State::Version(_)));
            !is_found(false)
                && (!self.changes_existence(access)
                    || other(&self.counters, access.key, rank).is_none_or(is_late))
                && (is_pinned
                    || (!is_found(true) && other(&self.unpinned, access.key, rank).is_none_or(is_late)))
        })
    }

    fn place(&mut self, rank: usize) {
        self.order.push(rank);
        self.set_placed(rank, true);
        for access in self.accesses(rank) {
            if let Some(left) = access.left {
                let before = self.set_state(access.key, left);
                self.overwritten.push(before);
            }
        }
    }

    fn take_back(&mut self) {
        let rank = self.order.pop().expect("a choice lies before a placed transaction");
        self.set_placed(rank, false);
        for access in self.accesses(rank).iter().rev().filter(|access| access.left.is_some()) {
            let before = self.overwritten.pop().expect("each placed write has noted a state");
            self.set_state(access.key, before);
        }
    }

    /// Returns the former state.
    fn set_state(&mut self, key: usize, state: State) -> State {
        let before = std::mem::replace(&mut self.states[key], state);
        // Versions that nobody read cannot be told apart.
        let is_read =
            |state| matches!(state, State::Version(version) if self.derived.writes[version].is_read());
        let known = |state: State| (state == State::Absent || is_read(state)).then_some(state);
        self.position ^= hash((key, known(before))) ^ hash((key, known(state)));
        before
    }

    fn set_placed(&mut self, rank: usize, is_placed: bool) {
        if self.derived.candidates[rank].is_certain || !self.repeats_optional {
            self.position ^= hash(rank);
            self.set_unplaced(rank, !is_placed);
        }
    }

    fn set_unplaced(&mut self, rank: usize, is_unplaced: bool) {
        let candidate = &self.derived.candidates[rank];
        if candidate.is_certain {
            set_member(&mut self.waiting, rank, is_unplaced);
            set_member(&mut self.deadlines, (candidate.ended, rank), is_unplaced);
        } else {
            set_member(&mut self.optional, rank, is_unplaced);
        }
        candidate.counted_keys().for_each(|key| set_member(&mut self.counters, (key, rank), is_unplaced));
        for access in &candidate.accesses {
            match access.found {
                Some(State::Version(_)) if !candidate.is_certain => {}
                Some(State::Version(version)) => set_member(&mut self.readers, (version, rank), is_unplaced),
                Some(State::Absent) | None => set_member(&mut self.unpinned, (access.key, rank), is_unplaced),
            }
        }
    }
}

/// The lowest rank in a group, other than `except`.
fn other(ranks: &BTreeSet<(usize, usize)>, group: usize, except: usize) -> Option<usize> {
    ranks.range((group, 0)..=(group, usize::MAX)).map(|&(_, rank)| rank).find(|&rank| rank != except)
}

fn set_member<T: Ord>(set: &mut BTreeSet<T>, item: T, is_member: bool) {
    if is_member {
        set.insert(item);
    } else {
        set.remove(&item);
    }
}

/// The hasher has fixed keys, so a search is repeatable.
fn hash(item: impl Hash) -> u128 {
    let mut hasher = DefaultHasher::new();
    item.hash(&mut hasher);
    let low = hasher.finish();
    hasher.write_u8(0);
    (u128::from(hasher.finish()) << 64) | u128::from(low)
}
