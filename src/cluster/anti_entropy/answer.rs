//! A replica's part in anti-entropy rounds: carries out a step, and encodes the answer.
//!
//! Invariant: a request of another epoch, or with a floor that is too recent by this replica's clock, changes nothing.

use crate::config::{COPY_BYTES, REPAIRS_MAX};
use crate::replica::{Cells, Replica};
pub use annulus_core::cells::ComparedCells;
use annulus_core::types::Stamp;
use annulus_protocol::codec::page::{begin_inventory, encode_digests};
use annulus_protocol::codec::peer::encode_answer;
use annulus_protocol::codec::range_copy::{CopyHead, CopyStep, RangeCopy};
use annulus_protocol::message::peer::{
    Cell, CollectionFloor, RangeRequest, RangeStep, ReplicaRefusal, ReplicaResponse, ReplicaResult,
    SliceDigest,
};

/// Cells that a replica examines in one step, approximately: about a millisecond.
const CELLS_PER_STEP: usize = 8 << 10;

/// Size of a list of cells, approximately.
const INVENTORY_BYTES: usize = 64 << 10;

/// Longer values are repaired key by key, because more of them are then in transit than one message holds.
const COPIED_VALUE_BYTES_MAX: usize = COPY_BYTES / REPAIRS_MAX;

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

/// The same for a step of a copy.
pub fn answer_copy(
    RangeCopy { head, cells: named }: &RangeCopy<'_>,
    replica: &Replica,
    old: CollectionFloor,
    cells: &(impl ComparedCells + Cells),
    out: &mut Vec<u8>,
) {
    let CopyHead { step, operation, epoch, floor } = *head;
    let refusal = replica.refuses(epoch, None).or((floor > old.stamp).then_some(ReplicaRefusal::Drift));
    if let Some(refusal) = refusal {
        return encode_answer(&ReplicaResponse { operation, result: ReplicaResult::Refused(refusal) }, out);
    }
    if step == CopyStep::Store {
        let stored = named.iter().filter(|(key, cell)| cells.store_copy(key, *cell)).count();
        return encode_digests(operation, floor, &[SliceDigest { cells: stored as u32, sum: 0 }], out);
    }
    CopyHead { step: CopyStep::Response, ..*head }.encode_with(out, |response| {
        for (key, wanted) in named.iter() {
            let fits = |cell: &Cell<'_>| {
                cell.rank() == wanted.rank() && cell.value().len() <= COPIED_VALUE_BYTES_MAX
            };
            cells.inspect(key, |cell| cell.filter(fits).iter().for_each(|cell| response.push(key, cell)));
            if response.bytes() >= COPY_BYTES {
                break;
            }
        }
    });
}
