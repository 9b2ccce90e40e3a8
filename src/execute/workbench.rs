//! What a worker keeps from one program to the next, so that a program allocates little.

use crate::copies::Copies;
use annulus_command::config::KEPT_BYTES_MAX;
use annulus_command::words::Words;
use annulus_core::types::KeyHash;
use annulus_program::evaluate::Evaluator;
use annulus_program::{Microseconds, Outcome, Program};
use annulus_store::access::unlocked::ReadStamps;

/// The state of one worker for programs. Its buffers serve one program after the other.
#[derive(Default)]
pub struct Workbench {
    pub(super) evaluator: Evaluator,
    /// In a box, because every command of a collection takes them out and puts them back.
    buffers: Option<Box<Buffers>>,
    pub hashes: Vec<KeyHash>,
    /// What a program, and what MGET or EXISTS, has read without locks.
    pub(super) copies: Copies,
    pub read_stamps: ReadStamps,
    pub(super) key: Vec<u8>,
    /// For the stored keys of a command outside database 0.
    pub words: Option<Box<Words>>,
    pub(super) microseconds: Microseconds,
}

/// An empty program, and an outcome for it.
#[derive(Default)]
pub struct Buffers {
    pub program: Program,
    pub outcome: Outcome,
}

impl Workbench {
    #[inline]
    pub fn take_buffers(&mut self) -> Box<Buffers> {
        self.buffers.take().unwrap_or_default()
    }

    /// Empties buffers that were used, and keeps them for the next program.
    #[inline]
    pub fn keep_buffers(&mut self, mut buffers: Box<Buffers>) {
        let Buffers { program, outcome } = &mut *buffers;
        program.clear();
        outcome.reply.clear();
        let holds_more = outcome.effects.capacity() > 0 || outcome.is_local();
        if holds_more || outcome.reply.capacity() > KEPT_BYTES_MAX {
            *outcome = Outcome::default();
        }
        self.buffers = Some(buffers);
    }
}
