//! What a worker keeps from one program to the next, so that a program allocates little.

use crate::program::evaluate::Evaluator;
use crate::program::{Outcome, Program};
use crate::types::{KeyHash, WallTime};

/// The state of one worker for programs. Its buffers serve one program after the other.
#[derive(Default)]
pub(crate) struct Workbench {
    pub(super) evaluator: Evaluator,
    pub(super) program: Program,
    pub(super) outcome: Outcome,
    pub(super) hashes: Vec<KeyHash>,
    pub(super) key: Vec<u8>,
    /// The time of the last program.
    pub(super) last_time: (WallTime, u16),
}
