//! Messages of anti-entropy rounds, in which the replicas of a range compare their cells and then forget dead ones.
//!
//! Invariant: these types only hold data; `annulus_cluster::anti_entropy` has the rules.

use crate::message::peer::OperationId;
pub use annulus_core::cells::ranges::{CollectionFloor, SliceDigest};
use annulus_core::types::{Epoch, Stamp, TokenSpan};

/// A request of the node that drives a round to another replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RangeRequest {
    /// The id of the answer.
    pub operation: OperationId,
    /// The sender's epoch.
    pub epoch: Epoch,
    /// The floor that the round is to raise.
    pub floor: CollectionFloor,
    /// What to do.
    pub step: RangeStep,
}

/// A step of a round.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RangeStep {
    /// Refuse clients' versions and all ballots up to the floor's stamp from now on.
    Fence,
    /// Return digests of the cells with versions above `above`, up to the floor's stamp.
    Digest {
        /// The tokens.
        span: TokenSpan,
        /// See above.
        above: Stamp,
        /// Each digest covers the tokens that have this many top bits in common.
        bits: u8,
    },
    /// Return the cells with versions above `above`, without their values.
    List {
        /// The tokens.
        span: TokenSpan,
        /// See above.
        above: Stamp,
    },
    /// All replicas have the same cells up to the floor: adopt it.
    Raise {
        /// The tokens.
        span: TokenSpan,
    },
}
