//! What the state machines of a cluster need from a store, and in [`change`] what they need from commands.
//!
//! Both sides import these types, so neither imports the other.

pub mod cell;
pub mod change;
pub mod lock;
pub mod patch_chain;
pub mod ranges;

use crate::cells::cell::{Cell, Rank, Room, Summary, Supersession};
use crate::cells::ranges::{CollectionFloor, SliceDigest};
use crate::types::{Stamp, Token, TokenSpan, Version, WallTime};

/// The cells of a replica.
pub trait Cells {
    /// Passes the key's cell to `read`, also if it has expired.
    fn inspect<R>(&self, key: &[u8], read: impl FnOnce(Option<Cell<'_>>) -> R) -> R;

    /// Stores `cell` if it ranks above the present one and no promise or fence forbids it.
    ///
    /// # Errors
    /// [`Full`] if there is not enough memory; then nothing was changed.
    fn merge(&self, key: &[u8], cell: Cell<'_>, from: Source, now: WallTime) -> Result<Merged, Full>;

    /// Promises `ballot` for the key, and passes to `read` the present cell and the memory available for the next one.
    /// If the present version is not below the ballot, or a higher one is promised, nothing changes and `read` gets
    /// that version. The promise is valid until a higher ballot is promised, or until it is evicted and bounds all keys
    /// of its bucket.
    fn prepare<R>(
        &self,
        key: &[u8],
        ballot: Version,
        read: impl FnOnce(Result<(Option<Cell<'_>>, Room), Superseded>) -> R,
    ) -> R;

    /// Does what [`prepare`](Self::prepare) does, unless a ballot was promised a moment ago: a proposer is then at work
    /// on the key. `read` gets the present cell in any case, and the available memory only with a promise.
    fn offer<R>(
        &self,
        key: &[u8],
        ballot: Version,
        read: impl FnOnce(Option<Cell<'_>>, Option<Room>) -> R,
    ) -> R {
        let _ = ballot;
        self.inspect(key, |cell| read(cell, None))
    }

    /// Promises the version of `cell` like [`prepare`](Self::prepare). Unless the present cell ranks above `base`,
    /// stores `cell` like [`accept`](Self::accept).
    ///
    /// # Errors
    /// [`Full`] if there is not enough memory; then nothing was changed.
    fn accept_over(
        &self,
        key: &[u8],
        base: Option<Rank>,
        cell: Cell<'_>,
        next: Option<Version>,
        now: WallTime,
    ) -> Result<Accepted, Full>;

    /// Stores `cell` if its version is promised, or if it is already present with nothing above it but `next`; then
    /// promises `next`. The promise of the version itself is kept, and binds plain writes that began earlier.
    ///
    /// # Errors
    /// [`Full`] if there is not enough memory; then nothing was changed.
    fn accept(
        &self,
        key: &[u8],
        cell: Cell<'_>,
        next: Option<Version>,
        now: WallTime,
    ) -> Result<Accepted, Full>;

    /// Promises the version of `cell` like [`prepare`](Self::prepare). If the present cell is a value of version
    /// `base`, applies the chain of patches that `cell` has for a value, and stores the result like
    /// [`accept`](Self::accept).
    ///
    /// # Errors
    /// [`Full`] if there is not enough memory; then nothing was changed.
    fn accept_patch(
        &self,
        key: &[u8],
        base: Version,
        cell: Cell<'_>,
        next: Option<Version>,
    ) -> Result<Accepted, Full>;

    /// Stores a cell that a majority holds if it ranks above the present one and the collection floor, whatever was
    /// promised. With a `base` it has a chain of patches for a value, and needs a present value of that version.
    ///
    /// # Errors
    /// [`Full`] if there is not enough memory; then nothing was changed.
    fn catch_up(&self, key: &[u8], base: Option<Version>, cell: Cell<'_>) -> Result<Accepted, Full>;

    /// Whether they can survive a loss of power.
    fn can_sync(&self) -> bool {
        false
    }

    /// Has the next answer wait until everything that was stored survives a loss of power.
    fn sync(&self) {}
}

/// The cells of a replica, as rounds compare them.
pub trait ComparedCells {
    /// Refuses clients' versions and all ballots up to `until` from now on.
    fn fence_clients(&self, until: Stamp);

    /// The lowest collection floor of the tokens in `span`.
    fn lowest_floor(&self, span: TokenSpan) -> Stamp;

    /// Raises the collection floor of the tokens in `span`, where it is lower.
    fn raise_floor(&self, span: TokenSpan, floor: CollectionFloor);

    /// The token of a key.
    fn token(&self, key: &[u8]) -> Token;

    /// Digests of the cells in `span` with versions above `above`, up to `until`, but for collected ones. Each covers
    /// the tokens that have `bits` top bits in common. It may stop after about `cells_max` cells.
    fn digest(
        &self,
        span: TokenSpan,
        above: Stamp,
        until: Stamp,
        bits: u8,
        cells_max: usize,
    ) -> Vec<SliceDigest>;

    /// Passes the cells in `span` with versions above `above`, without values and but for collected ones, to `visit` in
    /// the order of their tokens, until it returns `false`. It may stop after about `cells_max` cells. Returns the
    /// first token that is missing.
    fn list(
        &self,
        span: TokenSpan,
        above: Stamp,
        cells_max: usize,
        visit: impl FnMut(&[u8], Cell<'_>) -> bool,
    ) -> Option<Token>;

    /// Stores a cell that a majority holds, whatever was promised, unless the present one or the collection floor is at
    /// least as new or memory is lacking. Returns whether it has.
    fn store_copy(&self, key: &[u8], cell: Cell<'_>) -> bool;
}

/// The result of accepting a cell.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Accepted {
    /// The cell is stored.
    Stored {
        /// Whether the next ballot is promised too.
        promises_next: bool,
    },
    /// A higher version is present or promised.
    Superseded(Superseded),
    /// The version is not promised, or a higher one has replaced the promise.
    NotPromised,
    /// A patch does not fit the value of its base's version.
    OtherBase,
    /// This cell is present: another one than the base of a patch, or the one after catching up.
    Holds(Option<Summary>),
}

/// Why a cell was not stored.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Superseded {
    /// The highest version that is present or promised.
    pub by: Version,
    /// Its kind.
    pub what: Supersession,
}

/// The origin of a cell.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Source {
    /// A client's write.
    Client,
    /// Another replica that holds it.
    Repair,
    /// The same, through a reader. That knows nothing of a round of consensus that may be under way.
    WriteBack,
}

/// There is not enough memory for a cell.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Full {
    /// The limit of values is reached.
    Values,
    /// The limit of dead cells is reached: no new key is created.
    DeadCells,
}

/// The result of merging a cell.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Merged {
    /// The cell, or one of the same rank, is present.
    Stored {
        /// Whether it replaced a live value.
        existed: bool,
    },
    /// A cell of a higher rank is present, and stays.
    Newer(Superseded),
    /// No newer cell is present, but a promise or a fence forbids the version.
    Bound(Superseded),
}
