//! Requests for pages of cells.
//!
//! Invariant: a request can be repeated, and its source keeps nothing between two.

use crate::message::peer::OperationId;
use crate::types::{Epoch, Token};

/// A request for the next page of cells, from a node that recovers or receives new keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Fetch {
    /// The id of the page.
    pub operation: OperationId,
    /// The sender's epoch.
    pub epoch: Epoch,
    /// The token at which the page begins.
    pub from: Token,
}

/// What the sender of a [`Fetch`] holds of some neighbouring tokens, which begin after those of the span before.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct HeldSpan {
    /// The last of the tokens.
    pub last: Token,
    /// The sum of the hashes of the cells; 0 without any.
    pub digest: u64,
}
