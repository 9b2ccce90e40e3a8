//! The store of a node as a request has found it. A follower may replace that while the request waits.

use std::sync::atomic::Ordering;

use crate::Shared;
use annulus_command::CommandError;
use annulus_command::saving_error::SavingError;
use annulus_core::seeded_bug::seeded_bug;

/// On a member of a mirror, how often the store had been torn.
#[derive(Clone, Copy)]
pub struct FoundStore(Option<u64>);

impl FoundStore {
    pub fn of(shared: &Shared) -> Self {
        Self(shared.mirror.as_ref().map(|mirror| mirror.tears.load(Ordering::SeqCst)))
    }

    /// Refuses what the request has read, unless the node still has that store.
    pub fn check(self, shared: &Shared) -> Result<(), CommandError> {
        seeded_bug!(ReadOutlastsStore => return Ok(()));
        if self.0 == Self::of(shared).0 { Ok(()) } else { Err(SavingError::StoreReplaced.into()) }
    }
}
