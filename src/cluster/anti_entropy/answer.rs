//! A replica's part in anti-entropy rounds: carries out a step, and encodes the answer.
//!
//! Invariant: a request of another epoch, or with a floor that is too recent by this replica's clock, changes nothing.

use crate::cluster::replica::Replica;
use crate::config::anti_entropy::{CELLS_PER_STEP, INVENTORY_BYTES};
use crate::message::peer::{
    Cell, CollectionFloor, RangeRequest, RangeStep, ReplicaRefusal, ReplicaResponse, ReplicaResult,
    SliceDigest,
};
use crate::protocol::page::{begin_inventory, encode_digests};
use crate::protocol::peer::encode_answer;
use crate::types::{Stamp, Token, TokenSpan};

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
}

/// Carries out a step, and appends the answer to `out`. `old` is the latest floor that this replica allows: all
/// operations with versions up to it have ended, by its clock.
pub fn answer(
    request: &RangeRequest,
    replica: &Replica,
    old: CollectionFloor,
    cells: &impl ComparedCells,
    out: &mut Vec<u8>,
) {
    let RangeRequest { operation, epoch, floor, step } = *request;
    let recent = floor.stamp > old.stamp || floor.expired > old.expired;
    let refusal = replica.refuses(epoch, None).or(recent.then_some(ReplicaRefusal::Drift));
    if let Some(refusal) = refusal {
        let result = ReplicaResult::Refused(refusal);
        return encode_answer(&ReplicaResponse { operation, result }, out);
    }
    match step {
        RangeStep::Fence => {
            cells.fence_clients(floor.stamp);
            encode_digests(operation, Stamp::default(), &[], out);
        }
        RangeStep::Digest { span, above, bits } => {
            let lowest = cells.lowest_floor(span);
            let digests = if lowest < above {
                Vec::new()
            } else {
                cells.digest(span, above, floor.stamp, bits, CELLS_PER_STEP)
            };
            encode_digests(operation, lowest, &digests, out);
        }
        RangeStep::List { span, above } => {
            let mut inventory = begin_inventory(operation, cells.lowest_floor(span), out);
            let next = cells.list(span, above, CELLS_PER_STEP, |key, cell| {
                inventory.push_key(key, &cell);
                inventory.bytes() < INVENTORY_BYTES
            });
            inventory.finish_listing(next.map_or(0, |next| next.0));
        }
        RangeStep::Raise { span } => {
            cells.raise_floor(span, floor);
            encode_digests(operation, floor.stamp, &[], out);
        }
    }
}
