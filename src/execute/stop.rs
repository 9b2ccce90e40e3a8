//! Why a try of a command on this node's store has not ended with a reply.
//!
//! Invariant: every way to run such a command reports with an [`Obstacle`] that it is not done yet. No error stands
//! for one.

use annulus_command::CommandError;
use annulus_store::OutOfMemory;
use annulus_store::key_locks::WouldBlock;

/// The end of a try that has written no reply.
#[derive(Debug)]
pub enum Stop {
    /// The client gets this error.
    Failed(CommandError),
    /// The command needs a further try. A command of one step has done nothing, and a longer one keeps its progress.
    Retry(Obstacle),
}

/// What keeps a command from ending now.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Obstacle {
    /// Another command has a shard or a key that this one needs.
    WouldBlock(WouldBlock),
    /// The command is too much work for a worker.
    Large,
    /// The command has made progress, and goes on in a later turn.
    NeedsTurn,
    /// The command cannot run directly, because it needs more keys, events, key locks, or the last word at a limit.
    NeedsProgram,
    /// The time for which the command was parsed has passed, or the evaluation of a helper no longer holds.
    Outdated,
}

impl Obstacle {
    pub const SHARD: Self = Self::WouldBlock(WouldBlock::Shard);
}

impl Stop {
    pub const LARGE: Self = Self::Retry(Obstacle::Large);
    pub const NEEDS_TURN: Self = Self::Retry(Obstacle::NeedsTurn);
}

impl From<CommandError> for Stop {
    #[inline]
    fn from(error: CommandError) -> Self {
        Self::Failed(error)
    }
}

impl From<OutOfMemory> for Stop {
    #[inline]
    fn from(full: OutOfMemory) -> Self {
        Self::Failed(full.into())
    }
}

impl From<WouldBlock> for Stop {
    #[inline]
    fn from(cause: WouldBlock) -> Self {
        Self::Retry(Obstacle::WouldBlock(cause))
    }
}
