//! A sketch in either encoding, with its head.
//!
//! Invariant: wrong bytes are an error, never a panic. As in Redis, a change of a sparse sketch checks only the runs
//! that it passes, and an estimate in the head is believed.

use std::borrow::Cow;

use super::estimate::Histogram;
use super::observation::Observation;
use super::registers::{REGISTERS, Registers};
use super::sparse::Split;
use super::{dense, sparse};
use annulus_core::patch::View;

const MAGIC: &[u8] = b"HYLL";
const ENCODING_AT: usize = 4;
const ESTIMATE_AT: usize = 8;
pub(super) const HEAD_BYTES: usize = 16;

/// The byte with the bit that marks the estimate as outdated, and that bit.
pub(super) const OUTDATED_AT: usize = HEAD_BYTES - 1;
pub(super) const OUTDATED: u8 = 0x80;

const DENSE: u8 = 0;
const SPARSE: u8 = 1;

/// A sparse sketch that would grow beyond this length becomes dense. It is the default of Redis.
const SPARSE_BYTES_MAX: usize = 3000;

/// Why a string cannot be used as a sketch.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum SketchError {
    /// Its head or its length is wrong.
    #[error("WRONGTYPE Key is not a valid HyperLogLog string value.")]
    OtherString,
    /// Its runs are wrong.
    #[error("INVALIDOBJ Corrupted HLL object detected")]
    Corrupted,
}

/// Checks the head of a string, and tells whether its registers are dense.
pub(super) fn is_dense(value: View<'_>) -> Result<bool, SketchError> {
    let head = value.get(0..HEAD_BYTES).filter(|head| head.starts_with(MAGIC));
    match head.map(|head| head[ENCODING_AT]) {
        Some(DENSE) if value.len() == HEAD_BYTES + dense::BYTES => Ok(true),
        Some(SPARSE) => Ok(false),
        _ => Err(SketchError::OtherString),
    }
}

/// A string whose head was checked. Its bytes are copied at the first change.
#[derive(Clone, Debug)]
pub struct Sketch<'a>(Cow<'a, [u8]>);

impl<'a> Sketch<'a> {
    /// The sketch in a string.
    pub fn of(value: View<'a>) -> Result<Self, SketchError> {
        is_dense(value).map(|_| Self(value.whole()))
    }

    /// A new sketch without elements.
    pub(super) fn empty() -> Self {
        Self(
            [MAGIC, &[SPARSE], &[0; OUTDATED_AT - ENCODING_AT - 1], &[OUTDATED], &sparse::EMPTY]
                .concat()
                .into(),
        )
    }

    /// Its bytes.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.0
    }

    pub(super) fn into_bytes(self) -> Vec<u8> {
        self.0.into_owned()
    }

    pub(super) fn is_dense(&self) -> bool {
        self.0[ENCODING_AT] == DENSE
    }

    /// Adds an element; returns whether that has raised a register.
    pub fn add(&mut self, element: &[u8]) -> Result<bool, SketchError> {
        self.raise(Observation::of(element))
    }

    pub(super) fn raise(&mut self, seen: Observation) -> Result<bool, SketchError> {
        if !self.is_dense() && seen.value <= sparse::VALUE_MAX {
            let Some(split) = Split::of(&self.0, HEAD_BYTES, seen)? else { return Ok(false) };
            if split.growth() == 0 || self.0.len() + split.growth() <= SPARSE_BYTES_MAX {
                split.apply(self.change());
                return Ok(true);
            }
        }
        if !self.is_dense() {
            let mut registers = [0; REGISTERS];
            self.merge_into(&mut registers)?;
            self.set_dense(&registers);
        }
        let group = dense::group_of(HEAD_BYTES, seen.index);
        let Some(raised) = dense::raised(&self.0[group.clone()], seen) else { return Ok(false) };
        self.change()[group].copy_from_slice(&raised);
        Ok(true)
    }

    /// Its bytes for a change, which outdates the estimate among them.
    pub(super) fn change(&mut self) -> &mut Vec<u8> {
        if let Cow::Borrowed(bytes) = self.0 {
            // The first split then needs no second allocation.
            let mut copy = Vec::with_capacity(bytes.len() + 8);
            copy.extend_from_slice(bytes);
            self.0 = copy.into();
        }
        let bytes = self.0.to_mut();
        bytes[OUTDATED_AT] |= OUTDATED;
        bytes
    }

    /// Gives it these registers, in the dense encoding.
    pub(super) fn set_dense(&mut self, registers: &Registers) {
        let bytes = self.change();
        bytes.truncate(HEAD_BYTES);
        bytes[ENCODING_AT] = DENSE;
        dense::encode(registers, bytes);
    }

    /// Raises each of the `highest` to its own register.
    pub(super) fn merge_into(&self, highest: &mut Registers) -> Result<(), SketchError> {
        let registers = &self.0[HEAD_BYTES..];
        if self.is_dense() {
            dense::merge_into(registers, highest);
            return Ok(());
        }
        sparse::each_run(registers, |indexes, value| {
            if value > 0 {
                highest[indexes].iter_mut().for_each(|highest| *highest = value.max(*highest));
            }
        })
    }

    /// The estimated number of different elements.
    pub fn estimate(&self) -> Result<i64, SketchError> {
        let (stored, registers) =
            self.0[ESTIMATE_AT..].split_first_chunk().ok_or(SketchError::OtherString)?;
        if let stored @ 0.. = i64::from_le_bytes(*stored) {
            return Ok(stored);
        }
        if self.is_dense() {
            return Ok(Histogram::of(dense::groups(registers)).estimate());
        }
        let mut counts = [0; 64];
        sparse::each_run(registers, |indexes, value| counts[usize::from(value)] += indexes.len() as u32)?;
        Ok(Histogram(counts).estimate())
    }
}
