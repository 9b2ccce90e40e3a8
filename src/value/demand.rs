//! What the writes of a program are for, and how much of a full node's reserve they may therefore take.
//!
//! Invariant: only commands that have changed something count. Programs that add data never take more than half of the
//! reserve, so the other half is left for those that add none.

use annulus_core::cells::Full;

/// What a command that writes is for.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Purpose {
    /// It adds data, as `SET` and `RPUSH` do.
    #[default]
    Adds,
    /// It takes elements from a collection, or notes who has taken them, as `LPOP`, `LMOVE` and `XREADGROUP` do.
    Consumes,
    /// It removes or renames a key, or changes its expiry time.
    Tidies,
}

/// The part of the reserve that a write may take at the memory limit, or on a full disk.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Portion {
    /// None: it only adds data.
    Nothing,
    /// Half: it consumes data and adds other data, as a script does that hands out a job.
    Half,
    /// All: it adds no data, although it may need some memory.
    Whole,
}

impl Portion {
    /// The bytes of a reserve that belong to it.
    pub const fn of(self, reserve_bytes: i64) -> i64 {
        match self {
            Self::Nothing => 0,
            Self::Half => reserve_bytes / 2,
            Self::Whole => reserve_bytes,
        }
    }
}

/// The purposes of a program's writes so far.
#[derive(Clone, Copy, Default, Debug)]
pub struct Demand {
    adds: bool,
    consumes: bool,
    /// Whether an earlier request of the same command batch has only added data, and whether one has also consumed
    /// some.
    has_only_added: bool,
    has_added: bool,
}

impl Demand {
    /// Adds the purpose of a command.
    #[inline]
    pub fn record(&mut self, purpose: Purpose) {
        self.adds |= purpose == Purpose::Adds;
        self.consumes |= purpose == Purpose::Consumes;
    }

    /// Ends a request of a command batch. What it has consumed entitles no other request to the reserve.
    #[inline]
    pub fn end_request(&mut self) {
        let has_only_added = self.share() == Portion::Nothing;
        let has_added = self.share() != Portion::Whole;
        *self = Self { has_only_added, has_added, ..Self::default() };
    }

    /// How much of the reserve the commands so far may take.
    #[inline]
    pub const fn share(self) -> Portion {
        match (self.adds, self.consumes) {
            _ if self.has_only_added => Portion::Nothing,
            (false, _) if self.has_added => Portion::Half,
            (true, false) => Portion::Nothing,
            (true, true) => Portion::Half,
            (false, _) => Portion::Whole,
        }
    }
}

/// A memory limit is reached, or the disk is full.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum OutOfMemory {
    /// The limit of values.
    #[error("the memory limit is reached: remove keys or raise --memory-max")]
    Values,
    /// The limit of dead cells: no new key is created.
    #[error(
        "dead cells, and those that values leave as they expire, take all the memory that they may: overwrite keys \
         that are there, or raise --dead-max"
    )]
    DeadCells,
    /// The disk of the commit log.
    #[error("the disk is full, or slower than the writes: look at that of --data-dir")]
    Disk,
}

impl From<OutOfMemory> for Full {
    fn from(full: OutOfMemory) -> Self {
        match full {
            OutOfMemory::Values | OutOfMemory::Disk => Self::Values,
            OutOfMemory::DeadCells => Self::DeadCells,
        }
    }
}
