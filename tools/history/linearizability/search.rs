//! Searches for a valid order of operations with the algorithm of Wing and Gong ("Testing and Verifying Concurrent
//! Objects", 1993) and Lowe's memory of visited states ("Testing for linearizability", 2017), for each key separately,
//! as Porcupine does.
//!
//! Invariant: it reports that there is no order only after an exhaustive search. The rules below skip only orders that
//! are equivalent to one that is tried. The search is a loop with an undo list, so its stack does not grow with the
//! history. Rules in addition to those of the two papers:
//! - An operation that is possible in the current state and does not change it is appended immediately, because it
//!   could be moved to this position in any valid order.
//! - An optional operation is not followed by an overwrite, because the order without it would be equivalent.
//! - Reported versions must be in ascending order. A value that is created only once is not overwritten while an
//!   operation needs it, and a key with only appends grows towards the longest needed value.

use crate::linearizability::links::{Links, List};
use crate::linearizability::memo::{Fingerprint, Memo};
use crate::linearizability::model::{State, step};
use crate::linearizability::problem::Problem;
use crate::value::{Value, Values};

/// The exhausted resource.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum OutOf {
    Memory,
    Steps,
}

/// Operations that each order must contain, and those that it may contain.
const REQUIRED: List = List::First;
const OPTIONAL: List = List::Second;

/// Kinds of hashes.
const OPERATION: u64 = 0;
const STATE: u64 = 1;

/// The state of the search after some operations.
#[derive(Clone, Copy)]
struct SearchState {
    state: State,
    /// Whether the last operation is optional and nothing that depends on it has followed.
    is_idle: bool,
    /// Latest invocation of the ordered operations.
    invoked_last: u64,
    /// The ordered operations, without optional ones that can no longer take effect, because these make no difference.
    members: Fingerprint,
    /// Optional operations before this index in `by_deadline` can no longer take effect.
    expired: usize,
    /// Operations before this index in `by_return` have been ordered.
    returned: usize,
    /// Number of ordered required operations with a reported version.
    versions_told: usize,
}

/// An ordered operation, and the state before it.
struct Placed {
    place: u32,
    before: SearchState,
    /// Whether it was the only possibility, so that undoing continues with the previous one.
    is_forced: bool,
}

struct Search {
    problem: Problem,
    open: Links,
    in_order: Vec<bool>,
    now: SearchState,
    trail: Vec<Placed>,
    memo: Memo,
    steps: u64,
}

/// Whether a valid order exists. Subtracts the steps from `steps_left`.
pub(super) fn run(problem: Problem, bytes_max: usize, steps_left: &mut u64) -> Result<bool, OutOf> {
    if problem.is_hopeless {
        return Ok(false);
    }
    let mut search = Search::new(problem);
    let result = search.run(bytes_max, *steps_left);
    *steps_left = steps_left.saturating_sub(search.steps);
    result
}

impl Search {
    fn new(problem: Problem) -> Self {
        let lists: Vec<List> = problem
            .candidates
            .iter()
            .map(|candidate| if candidate.is_required { REQUIRED } else { OPTIONAL })
            .collect();
        let now = SearchState {
            state: State::NEW,
            is_idle: false,
            invoked_last: 0,
            members: Fingerprint::default(),
            expired: 0,
            returned: 0,
            versions_told: 0,
        };
        Self {
            open: Links::new(&lists),
            in_order: vec![false; lists.len()],
            now,
            trail: Vec::new(),
            memo: Memo::default(),
            steps: 0,
            problem,
        }
    }

    fn run(&mut self, bytes_max: usize, steps_max: u64) -> Result<bool, OutOf> {
        self.settle();
        let mut choice = self.first_choice();
        while self.open.first(REQUIRED).is_some() {
            if self.steps > steps_max {
                return Err(OutOf::Steps);
            }
            if self.memo.bytes() + self.problem.values.count() * Values::BYTES_EACH > bytes_max {
                return Err(OutOf::Memory);
            }
            match choice {
                Some(place) if self.choose(place) => choice = self.first_choice(),
                Some(place) => choice = self.choice_after(place),
                None => match self.undo_choice() {
                    Some(place) => choice = self.choice_after(place),
                    None => return Ok(false),
                },
            }
        }
        Ok(true)
    }

    /// The latest possible invocation of the next operation: all that returned before it must have been ordered.
    fn horizon(&self) -> u64 {
        let first = self.problem.by_return.get(self.now.returned);
        first.map_or(u64::MAX, |&place| self.problem.candidates[place as usize].returned_at)
    }

    fn within_horizon(&self, place: u32) -> bool {
        self.problem.candidates[place as usize].invoked_at <= self.horizon()
    }

    /// Required operations are tried first, because most optional ones never took effect. The one with the earliest
    /// invocation is always possible, because the one with the earliest return is.
    fn first_choice(&self) -> Option<u32> {
        self.open.first(REQUIRED)
    }

    fn choice_after(&self, place: u32) -> Option<u32> {
        let next = self.open.after(place).filter(|&next| self.within_horizon(next));
        let is_required = self.problem.candidates[place as usize].is_required;
        if is_required && next.is_none() {
            return self.open.first(OPTIONAL).filter(|&place| self.within_horizon(place));
        }
        next
    }

    /// Appends `place` and all operations that follow necessarily. Returns `false` without a change if this leads to no
    /// new state.
    fn choose(&mut self, place: u32) -> bool {
        let Some(state) = self.possible(place) else { return false };
        self.put(place, state, false);
        self.settle();
        let SearchState { state, is_idle, members, .. } = self.now;
        let [high, low] = [state.version_min >> 64, state.version_min].map(|half| half as u64);
        let value = (state.value.index() as u64) << 1 | u64::from(is_idle);
        let situation =
            members.with(Fingerprint::of(STATE, value, 0)).with(Fingerprint::of(STATE, high, low));
        if self.memo.is_new(situation) {
            return true;
        }
        self.undo_choice();
        false
    }

    /// The state after `place`, if it can be the next operation.
    fn possible(&mut self, place: u32) -> Option<State> {
        self.steps += 1;
        let candidate = &self.problem.candidates[place as usize];
        if candidate.returned_at < self.now.invoked_last
            || (self.now.is_idle && candidate.ask.overwrites())
            || candidate.twin.is_some_and(|twin| !self.in_order[twin as usize])
        {
            return None;
        }
        let mut versions = self.problem.versions[self.now.versions_told..].iter();
        if candidate.is_required
            && candidate.version.is_some()
            && candidate.version.as_ref() != versions.next()
        {
            return None;
        }
        let before = self.now.state;
        if candidate.needs.is_some_and(|needs| needs != before.value) {
            return None;
        }
        let after = step(before, candidate, &mut self.problem.values)?;
        let is_late = versions.next().is_some_and(|next| next.number() < after.version_min);
        let missed = if candidate.is_required { candidate.needs } else { None };
        let is_dead_end = is_late
            || (after.value != before.value
                && (self.is_missed(before.value, missed) || self.is_astray(after.value, missed)));
        (!is_dead_end).then_some(after)
    }

    /// Whether `value` cannot return after an operation with these `needs` has replaced it, although another operation
    /// still needs it.
    fn is_missed(&self, value: Value, needs: Option<Value>) -> bool {
        self.problem.comes_once.get(value.index()) == Some(&true) && self.is_needed_after(value, needs)
    }

    /// Whether the key can no longer grow to the needed value after an operation with these `needs` that results in
    /// `value`.
    fn is_astray(&self, value: Value, needs: Option<Value>) -> bool {
        let is_on_the_way = self.problem.is_on_the_way.get(value.index()) == Some(&true);
        !is_on_the_way && self.problem.grows_to.is_some_and(|whole| self.is_needed_after(whole, needs))
    }

    /// Whether an operation needs `value`, in addition to a required operation with these `needs`.
    fn is_needed_after(&self, value: Value, needs: Option<Value>) -> bool {
        self.problem.needed[value.index()] > u32::from(needs == Some(value))
    }

    /// Appends all possible operations that change nothing.
    fn settle(&mut self) {
        let mut next = self.open.first(REQUIRED);
        while let Some(place) = next.filter(|&place| self.within_horizon(place)) {
            let candidate = &self.problem.candidates[place as usize];
            if candidate.is_effectless
                && !self.would_miss_a_deadline(candidate.invoked_at)
                && self.possible(place) == Some(self.now.state)
            {
                self.put(place, self.now.state, true);
            }
            next = self.open.after(place);
        }
    }

    /// Whether an optional operation could no longer take effect after one that was invoked at `invoked_at`.
    fn would_miss_a_deadline(&self, invoked_at: u64) -> bool {
        let next = self.problem.by_deadline[self.now.expired..].iter();
        next.map_while(|&place| {
            let deadline = self.problem.candidates[place as usize].returned_at;
            (deadline < invoked_at).then_some(place)
        })
        .any(|place| !self.in_order[place as usize])
    }

    fn put(&mut self, place: u32, state: State, is_forced: bool) {
        self.trail.push(Placed { place, before: self.now, is_forced });
        self.open.take_out(place);
        self.in_order[place as usize] = true;
        let candidate = &self.problem.candidates[place as usize];
        if let Some(value) = candidate.needs.filter(|_| candidate.is_required) {
            self.problem.needed[value.index()] -= 1;
        }
        let now = &mut self.now;
        now.state = state;
        now.is_idle = !candidate.is_required;
        now.invoked_last = now.invoked_last.max(candidate.invoked_at);
        now.members = now.members.with(Fingerprint::of(OPERATION, u64::from(place), 0));
        while let Some(&first) = self.problem.by_deadline.get(now.expired)
            && self.problem.candidates[first as usize].returned_at < now.invoked_last
        {
            if self.in_order[first as usize] {
                now.members = now.members.with(Fingerprint::of(OPERATION, u64::from(first), 0));
            }
            now.expired += 1;
        }
        now.versions_told += usize::from(candidate.is_required && candidate.version.is_some());
        while let Some(&first) = self.problem.by_return.get(now.returned)
            && self.in_order[first as usize]
        {
            now.returned += 1;
        }
    }

    /// Undoes the last choice and what followed from it; `None` if there are no more choices.
    fn undo_choice(&mut self) -> Option<u32> {
        while let Some(Placed { place, before, is_forced }) = self.trail.pop() {
            self.open.put_back(place);
            self.in_order[place as usize] = false;
            let candidate = &self.problem.candidates[place as usize];
            if let Some(value) = candidate.needs.filter(|_| candidate.is_required) {
                self.problem.needed[value.index()] += 1;
            }
            self.now = before;
            if !is_forced {
                return Some(place);
            }
        }
        None
    }
}
