//! Takes a lock of the standard library also after a holder has panicked.
//!
//! The store and the engine use these locks and not those of `parking_lot`, which allocate when a thread first waits,
//! and share a table that another thread may hold during a `fork`.

use std::sync::{LockResult, PoisonError};

/// The result of taking a lock.
pub trait Unpoisoned<G> {
    /// The guard, whether or not the lock is poisoned.
    fn unpoisoned(self) -> G;
}

impl<G> Unpoisoned<G> for LockResult<G> {
    #[inline]
    fn unpoisoned(self) -> G {
        self.unwrap_or_else(PoisonError::into_inner)
    }
}
