//! A store with injected bugs of replicas.
//!
//! Invariant: without a bug, it behaves like the store.

use annulus::cluster::replica::{Accepted, Cells, Full, Merged, Source, Superseded};
use annulus::message::peer::{Cell, Room, Splice, Supersession};
use annulus::seeded_bug::SeededBug;
use annulus::store::Store;
use annulus::types::{Stamp, Version, WallTime};

/// Applies the recovery fence to a node that has received its data.
pub(crate) fn raise_fence(store: &Store, until: WallTime, bug: SeededBug) {
    if bug != SeededBug::FenceNotRaised {
        store.raise_fence(Stamp::last_of(until));
    }
}

/// The cells of a node with an injected bug.
pub(crate) struct Flawed<'s> {
    pub(crate) store: &'s Store,
    pub(crate) bug: SeededBug,
}

impl Flawed<'_> {
    /// The wrong reason that a replica with a bug reports for a superseded write.
    fn confused(&self, superseded: Superseded, key: &[u8]) -> Superseded {
        let held = self.store.inspect(self.store.hash(key), key, |cell| cell.map(|cell| cell.version));
        match (self.bug, held) {
            // It checks only the cell, not the promises above the write.
            (SeededBug::BoundCountsAsOvertaken, Some(held)) if !held.is_ballot() => {
                Superseded { what: Supersession::Plain, ..superseded }
            }
            _ => superseded,
        }
    }
}

impl Cells for Flawed<'_> {
    fn inspect<R>(&self, key: &[u8], read: impl FnOnce(Option<Cell<'_>>) -> R) -> R {
        Cells::inspect(self.store, key, read)
    }

    fn merge(&self, key: &[u8], cell: Cell<'_>, from: Source, now: WallTime) -> Result<Merged, Full> {
        let merged = Cells::merge(self.store, key, cell, from, now)?;
        let forgets = match from {
            Source::Client => self.bug == SeededBug::HeldIsWritten,
            Source::Repair => self.bug == SeededBug::HeldIsRepaired,
        };
        Ok(match merged {
            Merged::Bound(Superseded { what: Supersession::Held, .. }) if forgets => {
                Merged::Stored { existed: false }
            }
            Merged::Newer(superseded) => Merged::Newer(self.confused(superseded, key)),
            merged => merged,
        })
    }

    fn prepare<R>(
        &self,
        key: &[u8],
        ballot: Version,
        read: impl FnOnce(Result<(Option<Cell<'_>>, Room), Superseded>) -> R,
    ) -> R {
        Cells::prepare(self.store, key, ballot, read)
    }

    fn accept(
        &self,
        key: &[u8],
        cell: Cell<'_>,
        next: Option<Version>,
        now: WallTime,
    ) -> Result<Accepted, Full> {
        match Cells::accept(self.store, key, cell, next, now)? {
            Accepted::Superseded(Superseded { what: Supersession::Held, .. })
                if self.bug == SeededBug::HeldIsAccepted =>
            {
                Ok(Accepted::Stored { promises_next: false })
            }
            accepted => Ok(accepted),
        }
    }

    fn splice(&self, key: &[u8], splice: &Splice<'_>, now: WallTime) -> Result<Accepted, Full> {
        let held = self.store.inspect(self.store.hash(key), key, |cell| cell.map(|cell| cell.version));
        let base = held.filter(|_| self.bug == SeededBug::OtherBaseSpliced).unwrap_or(splice.base);
        Cells::splice(self.store, key, &Splice { base, ..*splice }, now)
    }

    fn can_sync(&self) -> bool {
        self.store.can_sync()
    }

    fn sync(&self) {
        if self.bug != SeededBug::DurableBeforeSynced {
            self.store.sync();
        }
    }
}
