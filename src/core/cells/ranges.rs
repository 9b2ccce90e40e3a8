//! What replicas tell each other of whole ranges of cells.

use crate::types::{Stamp, Token, WallTime};

/// What the sender of a `Fetch` holds of some neighbouring tokens, which begin after those of the span before.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SpanDigest {
    /// The last of the tokens.
    pub last: Token,
    /// The sum of the hashes of the cells; 0 without any.
    pub digest: u64,
}

/// Versions up to which all replicas of a range had the same cells at some time.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct CollectionFloor {
    /// Dead cells up to this stamp are dropped, and nothing up to it is stored any more.
    pub stamp: Stamp,
    /// Values that expired up to this time, by all clocks, are dropped too.
    pub expired: WallTime,
}

/// A digest of the cells in a slice of a range.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct SliceDigest {
    /// Number of cells.
    pub cells: u32,
    /// The sum of their hashes.
    pub sum: u64,
}
