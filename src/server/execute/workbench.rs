//! What a worker keeps from one program to the next, so that a program allocates little.

use crate::program::evaluate::Evaluator;
use crate::program::{Microseconds, Outcome, Program};
use crate::types::KeyHash;

/// The state of one worker for programs. Its buffers serve one program after the other.
#[derive(Default)]
pub(crate) struct Workbench {
    pub(super) evaluator: Evaluator,
    pub(super) program: Program,
    pub(super) outcome: Outcome,
    pub(super) hashes: Vec<KeyHash>,
    pub(super) key: Vec<u8>,
    pub(super) microseconds: Microseconds,
}
