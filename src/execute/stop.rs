//! Why a try of a command on this node's store has not ended with a reply.

use annulus_command::CommandError;
use annulus_store::OutOfMemory;
use annulus_store::key_locks::WouldBlock;

/// The end of a try that has written no reply.
#[derive(Debug)]
pub enum Stop {
    /// The client gets this error.
    Failed(CommandError),
    /// Nothing was done, and an attempt makes further tries.
    Retry(Obstacle),
}

/// What keeps a command from ending now.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Obstacle {
    WouldBlock(WouldBlock),
    /// It is too much work for a worker, or the evaluation of a helper is outdated.
    Large,
}

impl Obstacle {
    pub const SHARD: Self = Self::WouldBlock(WouldBlock::Shard);
}

impl Stop {
    pub const LARGE: Self = Self::Retry(Obstacle::Large);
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
