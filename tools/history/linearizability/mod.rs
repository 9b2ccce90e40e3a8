//! Checks whether the operations on a key are linearizable (Herlihy and Wing, "Linearizability: A Correctness Condition
//! for Concurrent Objects", 1990, section 2).
//!
//! Linearizability is local (section 3.1, theorem 1): a history is linearizable if that of each key is, so keys are
//! checked separately. An operation with an unknown outcome may take effect once at any later time, or never; so may a
//! write with level one. Reads with level one are ignored, and refused operations had no effect. Reported versions must
//! increase with every change. They may also increase without one, because a consensus round that writes back a value
//! gives it a new ballot; a failed comparison of versions is therefore accepted even if nothing was written in between.
//! Expiry is not modelled: check only keys that do not expire.

mod links;
mod memo;
mod model;
mod problem;
mod search;
mod smallest;

use crate::record::KeyHistory;
use crate::verdict::{Guarantee, Undecided, Verdict, Violation};
use problem::{Problem, Role};

/// Resource limits of a check. Beyond them, the result is undecided.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SearchLimits {
    /// Memory for visited states, in bytes.
    pub bytes_max: usize,
    /// Number of attempts to append an operation. A core makes tens of millions per second.
    pub steps_max: u64,
}

impl Default for SearchLimits {
    fn default() -> Self {
        Self { bytes_max: 256 << 20, steps_max: 100_000_000 }
    }
}

/// Checks a key. `budget` limits the search for a violation, and again the search for a minimal one.
#[must_use]
pub fn check(key: &KeyHistory<'_>, budget: &SearchLimits) -> Verdict {
    let problem = Problem::new(key, Role::of);
    let mut steps_left = budget.steps_max;
    match search::run(problem, budget.bytes_max, &mut steps_left) {
        Ok(true) => Verdict::Holds,
        Ok(false) => {
            let (places, is_minimal) = smallest::proof(key, budget, budget.steps_max - steps_left);
            Verdict::Violation(Box::new(Violation::new(Guarantee::Linearizable, key, places, is_minimal)))
        }
        Err(search::OutOf::Memory) => Verdict::Undecided(Undecided::Memory { bytes_max: budget.bytes_max }),
        Err(search::OutOf::Steps) => Verdict::Undecided(Undecided::Steps { steps_max: budget.steps_max }),
    }
}
