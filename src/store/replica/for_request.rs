//! The store as a replica for one request, whose long value is shared on its way in or out.
//!
//! Invariant: it does what the store itself does as [`Cells`], which copies long values. But a cache counts
//! its reads as uses of their keys.

use std::cell::OnceCell;

use bytes::Bytes;

use crate::cell::Cell;
use crate::cell::peer_cell::describe;
use crate::replica::Over;
use crate::table::{LockMode, slept};
use crate::{Shareable, Store};
use annulus_core::cells::cell::{Cell as PeerCell, Rank, Room};
use annulus_core::cells::{Accepted, Cells, Full, Merged, Source, Superseded};
use annulus_core::types::{Version, WallTime};

/// The cells for one request.
pub struct SharingCells<'s> {
    store: &'s Store,
    /// The bytes of the request, and those of the long value that it has read.
    request: Shareable<'s>,
    found: OnceCell<Bytes>,
}

impl<'s> SharingCells<'s> {
    /// The cells for the request that lies in these bytes.
    #[inline]
    pub const fn new(store: &'s Store, request: Shareable<'s>) -> Self {
        Self { store, request, found: OnceCell::new() }
    }

    /// The bytes of the value in the answer.
    #[inline]
    pub fn found(&self) -> Shareable<'_> {
        Shareable(self.found.get())
    }

    #[inline]
    fn describe<'c>(&self, cell: Option<&'c Cell>) -> Option<PeerCell<'c>> {
        if let Shareable(Some(value)) = cell?.shareable() {
            self.found.get_or_init(|| value.clone());
        }
        cell.map(describe)
    }
}

impl Cells for SharingCells<'_> {
    fn inspect<R>(&self, key: &[u8], read: impl FnOnce(Option<PeerCell<'_>>) -> R) -> R {
        let hash = self.store.hash(key);
        self.store.prefetch_slot(hash);
        slept(self.store.table.read_counted((hash, key), LockMode::Sleeps, |cell| read(self.describe(cell))))
    }

    fn merge(&self, key: &[u8], cell: PeerCell<'_>, from: Source, now: WallTime) -> Result<Merged, Full> {
        Ok(self.store.replica().merge_shared(self.store.hash(key), key, (cell, self.request), from, now)?)
    }

    fn prepare<R>(
        &self,
        key: &[u8],
        ballot: Version,
        read: impl FnOnce(Result<(Option<PeerCell<'_>>, Room), Superseded>) -> R,
    ) -> R {
        self.store
            .replica()
            .promise(key, ballot, |found| read(found.map(|(cell, room)| (self.describe(cell), room))))
    }

    fn accept(
        &self,
        key: &[u8],
        cell: PeerCell<'_>,
        next: Option<Version>,
        now: WallTime,
    ) -> Result<Accepted, Full> {
        self.store.replica().accept_shared(key, Over::Promise, (cell, self.request), next, now)
    }

    fn accept_over(
        &self,
        key: &[u8],
        base: Option<Rank>,
        cell: PeerCell<'_>,
        next: Option<Version>,
        now: WallTime,
    ) -> Result<Accepted, Full> {
        self.store.replica().accept_shared(key, Over::Base(base), (cell, self.request), next, now)
    }

    fn offer<R>(
        &self,
        key: &[u8],
        ballot: Version,
        read: impl FnOnce(Option<PeerCell<'_>>, Option<Room>) -> R,
    ) -> R {
        self.store.offer(key, ballot, read)
    }

    fn accept_patch(
        &self,
        key: &[u8],
        base: Version,
        cell: PeerCell<'_>,
        next: Option<Version>,
    ) -> Result<Accepted, Full> {
        self.store.accept_patch(key, base, cell, next)
    }

    fn catch_up(&self, key: &[u8], base: Option<Version>, cell: PeerCell<'_>) -> Result<Accepted, Full> {
        self.store.replica().catch_up_shared(key, base, (cell, self.request))
    }

    fn can_sync(&self) -> bool {
        self.store.can_sync()
    }

    fn sync(&self) {
        self.store.sync();
    }
}
