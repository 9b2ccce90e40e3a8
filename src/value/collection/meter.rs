//! Counts the work that is done on collections, so that an evaluation can be abandoned before it has taken long.
//!
//! Invariant: a step takes about a nanosecond, and the count depends only on the bytes and the calls. A meter that is
//! spent stays so, and every call that charges it fails. A command passes that error on, and its caller drops the
//! result.

use std::cell::Cell;

use super::{CollectionError, CollectionResult};

/// Cost of reading the next entry, with what a command does with it, in steps.
pub const STEPS_PER_ENTRY: usize = 50;

/// Cost of finding an entry in a tree, in steps.
pub const STEPS_PER_SEARCH: usize = 200;

/// Cost of changing an entry of a tree, in steps.
pub(super) const STEPS_PER_CHANGE: usize = 400;

/// Cost of each entry of a range that is removed, in steps.
pub(super) const STEPS_PER_REMOVED: usize = 16;

/// Bytes that are copied into fresh memory per step.
const BYTES_PER_STEP: usize = 4;

/// The steps that are left.
#[derive(Debug)]
pub struct Meter(Cell<i64>);

impl Meter {
    /// A meter that allows so many steps, or any number of them.
    #[must_use]
    #[inline]
    pub const fn new(steps_max: Option<u32>) -> Self {
        Self(Cell::new(if let Some(steps) = steps_max { steps as i64 } else { i64::MAX }))
    }

    /// Charges work that is about to be done, and fails if that is too much.
    #[inline]
    pub fn charge(&self, steps: usize) -> CollectionResult<()> {
        self.0.set(self.0.get().wrapping_sub(steps as i64));
        if self.is_spent() { Err(CollectionError::MeterSpent) } else { Ok(()) }
    }

    /// The same for so many `steps` and a copy of so many `bytes`.
    #[inline]
    pub fn charge_copy(&self, steps: usize, bytes: usize) -> CollectionResult<()> {
        self.charge(steps + bytes / BYTES_PER_STEP)
    }

    /// Whether it has refused work.
    #[inline]
    #[must_use]
    pub const fn is_spent(&self) -> bool {
        self.0.get() < 0
    }
}

/// Charges a meter, if there is one.
#[inline]
pub(super) fn charge(meter: Option<&Meter>, steps: usize, bytes: usize) -> CollectionResult<()> {
    meter.map_or(Ok(()), |meter| meter.charge_copy(steps, bytes))
}
