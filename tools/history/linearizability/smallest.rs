//! Finds a minimal part of a history that is not linearizable.
//!
//! Invariant: removing an operation from the proof never excludes an order: a read is ignored, and a change becomes
//! optional. If the remaining operations have no valid order, they prove the violation on their own. If no operation
//! can be removed, the proof is minimal, though other minimal proofs may exist.

use crate::linearizability::SearchLimits;
use crate::linearizability::problem::{Problem, Role};
use crate::linearizability::search;
use crate::operation::Operation;
use crate::record::KeyHistory;

/// Minimum number of steps per attempt, even if the first search needed fewer.
const ATTEMPT_STEPS_MIN: u64 = 1_000_000;

/// Indexes of the operations in a proof, and whether it is known to be minimal. The search has needed
/// `steps_taken` steps to refute `key`; each attempt may take about as many.
pub(super) fn proof(key: &KeyHistory<'_>, budget: &SearchLimits, steps_taken: u64) -> (Vec<usize>, bool) {
    let mut judge = Judge {
        key,
        bytes_max: budget.bytes_max,
        attempt_steps_max: ATTEMPT_STEPS_MIN.saturating_add(steps_taken),
        steps_left: budget.steps_max,
        kept: vec![false; key.operations.len()],
    };
    let mut proof: Vec<usize> = (0..key.operations.len())
        .filter(|&place| Role::of(place, &key.operations[place]) == Role::Must)
        .collect();
    proof.sort_by_key(|&place| key.operations[place].returned_at);
    judge.cut(&mut proof);
    let is_minimal = judge.thin(&mut proof);
    (proof, is_minimal)
}

struct Judge<'k> {
    key: &'k KeyHistory<'k>,
    bytes_max: usize,
    attempt_steps_max: u64,
    steps_left: u64,
    /// Reused for all attempts: which operations are in the proof.
    kept: Vec<bool>,
}

/// The result of an attempt with a part of the history.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Shown {
    Proof,
    NoProof,
    Nothing,
}

impl Judge<'_> {
    /// Reduces the proof to the shortest prefix, by return time, that is still a proof.
    fn cut(&mut self, proof: &mut Vec<usize>) {
        let mut too_short = 0;
        let mut long_enough = proof.len();
        while too_short + 1 < long_enough {
            let middle = usize::midpoint(too_short, long_enough);
            if self.attempt(&proof[..middle]) == Shown::Proof {
                long_enough = middle;
            } else {
                too_short = middle;
            }
        }
        proof.truncate(long_enough);
    }

    /// Removes unnecessary operations: first halves, then quarters and so on, and finally single ones. An operation
    /// that could not be removed earlier cannot be removed later either. Returns whether all attempts of the last round
    /// had a result.
    fn thin(&mut self, proof: &mut Vec<usize>) -> bool {
        let mut chunk = proof.len();
        let mut is_certain = false;
        while chunk > 1 {
            chunk = chunk.div_ceil(2);
            is_certain = true;
            let mut end = proof.len();
            while end > 0 {
                let start = end.saturating_sub(chunk);
                let rest = [&proof[..start], &proof[end..]].concat();
                match self.attempt(&rest) {
                    Shown::Proof => *proof = rest,
                    Shown::NoProof => {}
                    Shown::Nothing => is_certain = false,
                }
                end = start;
            }
        }
        is_certain || proof.len() == 1
    }

    fn attempt(&mut self, proof: &[usize]) -> Shown {
        let share = self.attempt_steps_max.min(self.steps_left);
        if share == 0 {
            return Shown::Nothing;
        }
        self.kept.fill(false);
        for &place in proof {
            self.kept[place] = true;
        }
        let role = |place: usize, operation: &Operation| match Role::of(place, operation) {
            Role::Must if !self.kept[place] => Role::perhaps(operation),
            role => role,
        };
        let problem = Problem::new(self.key, role);
        let mut share_left = share;
        let result = search::run(problem, self.bytes_max, &mut share_left);
        // Even an attempt that fails immediately has a cost.
        self.steps_left = self.steps_left.saturating_sub((share - share_left).max(1));
        match result {
            Ok(false) => Shown::Proof,
            Ok(true) => Shown::NoProof,
            Err(_) => Shown::Nothing,
        }
    }
}
