//! Encodes and decodes the messages with which an anti-entropy round copies many cells to a replica that lacks them.
//!
//! Invariant: a message is validated as a whole before it is used. The cells have the format of a page.

use super::page::{self, EncodedCells, PageWriter};
use super::{Fault, Field, FrameLimits};
use crate::message::peer::{Cell, OperationId};
use annulus_core::encoding::codec::{Malformed, Reader};
use annulus_core::types::{Epoch, Stamp};

/// A step of a copy. Its number is the kind of its message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CopyStep {
    /// The driver of the round names cells, without their values, to a replica that holds them.
    Request = 13,
    /// That replica returns those that it still holds, with their values.
    Response = 30,
    /// The driver passes them to a replica that lacks them, which answers with their number as one digest.
    Store = 14,
}

impl CopyStep {
    /// The step whose message has this kind.
    pub(super) fn of_kind(kind: u8) -> Option<Self> {
        [Self::Request, Self::Response, Self::Store].into_iter().find(|step| *step as u8 == kind)
    }
}

/// What a message of a copy says besides its cells.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CopyHead {
    /// Its step.
    pub step: CopyStep,
    /// The step of the round that it belongs to.
    pub operation: OperationId,
    /// The epoch of the round.
    pub epoch: Epoch,
    /// The floor of the round. No cell is above it.
    pub floor: Stamp,
}

/// A message of a copy.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RangeCopy<'a> {
    /// Everything but the cells.
    pub head: CopyHead,
    /// The cells.
    pub cells: EncodedCells<'a>,
}

impl CopyHead {
    /// Appends a frame to `out`, with the cells that `fill` adds.
    pub fn encode_with(self, out: &mut Vec<u8>, fill: impl FnOnce(&mut PageWriter<'_>)) {
        let mut writer = PageWriter::begin_kind(self.step as u8, self.operation, self.floor.0, out);
        fill(&mut writer);
        writer.finish_listing(self.epoch.0);
    }

    /// Appends a frame with these cells to `out`.
    pub fn encode<'c>(self, cells: impl Iterator<Item = (&'c [u8], Cell<'c>)>, out: &mut Vec<u8>) {
        self.encode_with(out, |writer| cells.for_each(|(key, cell)| writer.push(key, &cell)));
    }
}

/// Decodes what follows the header of a message.
pub(super) fn decode<'a>(
    step: CopyStep,
    detail: u8,
    operation: OperationId,
    mut reader: Reader<'a>,
    limits: &FrameLimits,
) -> Result<RangeCopy<'a>, Malformed> {
    if detail != 0 {
        return Err(Malformed::new(Field::Header, Fault::Undefined));
    }
    let epoch = Epoch(reader.u64(Field::Operands)?);
    let floor = Stamp(reader.u64(Field::Operands)?);
    let cells = match step {
        CopyStep::Request => page::inventory_cells(reader, limits)?,
        CopyStep::Response | CopyStep::Store => page::cells(reader, limits)?,
    };
    // A replica checks the floor against its clock, and that check must cover the cells.
    if cells.iter().any(|(_, cell)| cell.version.stamp > floor) {
        return Err(Malformed::new(Field::Version, Fault::Misplaced));
    }
    Ok(RangeCopy { head: CopyHead { step, operation, epoch, floor }, cells })
}
