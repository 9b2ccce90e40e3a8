//! The estimates of the HyperLogLogs that a worker has counted last.
//!
//! Redis writes an estimate into its value. Here PFCOUNT only reads, so the worker remembers it instead.
//!
//! Invariant: an estimate is returned only for the version of the key that it was computed from, so no reply depends on
//! what is remembered.

use crate::source::Found;
use annulus_command::CommandError;
use annulus_command::collections::Derive;
use annulus_core::types::{KeyHash, Version};

/// Keys share their places, and the later one stays.
const PLACES: usize = 4096;

#[derive(Clone, Copy)]
struct Remembered {
    hash: KeyHash,
    version: Version,
    estimate: i64,
}

/// The table, which takes memory from its first use on.
#[derive(Default)]
pub(crate) struct Estimates(Vec<Option<Remembered>>);

impl Estimates {
    /// The estimate of a key as it was `found`, which `estimate` computes unless it is remembered.
    pub(crate) fn of(
        &mut self,
        hash: KeyHash,
        found: Found<'_>,
        estimate: Derive,
    ) -> Result<i64, CommandError> {
        let version = found.cell.version;
        self.0.resize(PLACES, None);
        let place = &mut self.0[hash.0 as usize % PLACES];
        if let Some(remembered) = place.filter(|it| (it.hash, it.version) == (hash, version)) {
            return Ok(remembered.estimate);
        }
        let estimate = estimate(Some((found.cell.value_type, found.view())))?;
        *place = Some(Remembered { hash, version, estimate });
        Ok(estimate)
    }
}
