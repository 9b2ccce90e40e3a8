//! The store as a replica: merges, promises and accepts versioned cells.
//!
//! Invariant: of two cells of a key the one with the higher rank stays, in whatever order and however often they
//! arrive, so merging is idempotent and commutative. A removed or expired key leaves a dead cell. This file does not
//! know epochs, consistency levels or senders.

pub(crate) mod compare;
pub(crate) mod floors;
pub mod for_request;
pub(crate) mod promises;
pub(crate) mod transactions;

use std::time::Duration;

use bytes::Bytes;

use crate::cell::peer_cell::{describe, rank};
use crate::cell::sharing::{Shareable, is_long};
use crate::cell::unresolved::{is_locked, is_unresolved};
use crate::cell::{Cell, DeadCellKind};
use crate::memory::{Allowance, Exchange, OutOfMemory, hollow_bytes};
use crate::replica::promises::Bounds;
use crate::table::entry::Entry;
use crate::table::writer::Exclusive;
use crate::table::{LockMode, slept};
use crate::{LiveCell, Store, is_live};
use annulus_core::cell_size::cell_bytes;
use annulus_core::cells::cell::{Cell as PeerCell, Content, Kind, Rank, Room, Summary, Supersession};
use annulus_core::cells::patch_chain::PatchChain;
use annulus_core::cells::{Accepted, Cells, Full, Merged, Source, Superseded};
use annulus_core::config::PROMISE_HOLDS_OFF_MS;
use annulus_core::patch::{Difference, Patch};
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{KeyHash, Stamp, Token, ValueType, Version, WallTime};

/// For how long after a promise a key counts as busy, also if that was used. The replica of a forwarding node then
/// makes no promise of its own, which would disturb the rounds of the key's proposer.
const BUSY_KEY_TIME: Duration = Duration::from_millis(10);

/// A cell to be stored, and the bytes that its value may be a part of.
type Given<'a> = (PeerCell<'a>, Shareable<'a>);

/// What entitles a replica to accept a cell.
#[derive(Clone, Copy)]
pub(crate) enum Over {
    /// It has promised the cell's version.
    Promise,
    /// It can promise that now, and holds nothing above this base.
    Base(Option<Rank>),
}

impl Cells for Store {
    fn inspect<R>(&self, key: &[u8], read: impl FnOnce(Option<PeerCell<'_>>) -> R) -> R {
        self.replica().inspect(self.hash(key), key, read)
    }

    fn merge(&self, key: &[u8], cell: PeerCell<'_>, from: Source, now: WallTime) -> Result<Merged, Full> {
        self.replica().merge(self.hash(key), key, cell, from, now).map_err(Full::from)
    }

    fn prepare<R>(
        &self,
        key: &[u8],
        ballot: Version,
        read: impl FnOnce(Result<(Option<PeerCell<'_>>, Room), Superseded>) -> R,
    ) -> R {
        self.replica()
            .promise(key, ballot, |found| read(found.map(|(cell, room)| (cell.map(describe), room))))
    }

    fn accept(
        &self,
        key: &[u8],
        cell: PeerCell<'_>,
        next: Option<Version>,
        now: WallTime,
    ) -> Result<Accepted, Full> {
        self.replica().accept_shared(key, Over::Promise, (cell, Shareable(None)), next, now)
    }

    fn accept_over(
        &self,
        key: &[u8],
        base: Option<Rank>,
        cell: PeerCell<'_>,
        next: Option<Version>,
        now: WallTime,
    ) -> Result<Accepted, Full> {
        self.replica().accept_shared(key, Over::Base(base), (cell, Shareable(None)), next, now)
    }

    fn offer<R>(
        &self,
        key: &[u8],
        ballot: Version,
        read: impl FnOnce(Option<PeerCell<'_>>, Option<Room>) -> R,
    ) -> R {
        let hash = self.hash(key);
        let entry = self.table.entry(hash, key);
        let cell = entry.cell();
        let bounds = self.promises.bounds(hash);
        let is_recent = |promised: Version| {
            let is_unused = holds_off(promised, cell.map(rank).unwrap_or_default(), ballot);
            seeded_bug!(OfferPassesPromise => let is_unused = false);
            is_unused || promised.stamp.wall().after(BUSY_KEY_TIME) > ballot.stamp.wall()
        };
        let is_free = !bounds.promised.is_some_and(is_recent)
            && self.replica().refuses_ballot(cell, &bounds, ballot).is_none();
        let room = is_free.then(|| {
            self.promises.promise(hash, ballot);
            self.replica().room(cell, entry.growth_bytes(), key.len())
        });
        read(cell.map(describe), room)
    }

    fn accept_patch(
        &self,
        key: &[u8],
        base: Version,
        cell: PeerCell<'_>,
        next: Option<Version>,
    ) -> Result<Accepted, Full> {
        let hash = self.hash(key);
        let entry = self.table.entry(hash, key);
        // A replica that holds the base holds nothing above it. So its promise would count, and need not come first.
        let settled = self.replica().accepted(&entry, hash, cell.version, next);
        let allowance = if settled.is_none() { Allowance::Promised } else { Allowance::Client };
        let settled = settled.filter(|it| *it != Accepted::NotPromised);
        seeded_bug!(PatchPassesPromise => let settled = settled.filter(|it| !matches!(it, Accepted::Superseded(_))));
        if let Some(settled) = settled {
            return Ok(settled);
        }
        let mut buffer = Vec::new();
        let patch = match fitting_patch(entry.cell(), base, cell, &mut buffer) {
            Ok(patch) => patch,
            Err(other) => {
                self.promises.promise(hash, cell.version);
                return Ok(other);
            }
        };
        // Near a limit the next ballot is not promised, so that the next change asks for memory first.
        let next = next.filter(|_| self.replica().has_ample_room());
        let promise = || self.promises.promise(hash, next.unwrap_or(cell.version));
        self.replica().put_patch(entry, key, cell, patch, allowance, promise)?;
        Ok(Accepted::Stored { promises_next: next.is_some() })
    }

    fn catch_up(&self, key: &[u8], base: Option<Version>, cell: PeerCell<'_>) -> Result<Accepted, Full> {
        self.replica().catch_up_shared(key, base, (cell, Shareable(None)))
    }

    fn can_sync(&self) -> bool {
        self.journal().is_whole()
    }

    fn sync(&self) {
        self.journal().record_all_relied_on();
    }
}

/// A store as a replica of a ring.
#[derive(Clone, Copy)]
pub struct Replica<'s> {
    pub(crate) store: &'s Store,
}

impl Store {
    /// This store as a replica of a ring.
    #[inline(always)]
    #[must_use]
    pub const fn replica(&self) -> Replica<'_> {
        Replica { store: self }
    }
}

impl<'s> Replica<'s> {
    /// Allocates the table of promises. Otherwise the first promise does, which holds up its worker for tens of
    /// milliseconds.
    pub fn expect_promises(self) {
        self.store.promises.allocate();
    }

    /// Refuses all ballots and versions up to `fence` from now on, for all keys. This node may have promised such
    /// ballots before it restarted, and has forgotten them.
    pub fn raise_fence(self, fence: Stamp) {
        self.store.promises.raise_fence(fence);
    }

    /// Prefetches the promises for this hash.
    #[inline]
    pub fn prefetch_promise(self, hash: KeyHash) {
        self.store.promises.prefetch(hash);
    }

    /// Does what [`Cells::prepare`] says.
    #[inline]
    pub(crate) fn promise<R>(
        self,
        key: &[u8],
        ballot: Version,
        read: impl FnOnce(Result<(Option<&Cell>, Room), Superseded>) -> R,
    ) -> R {
        let hash = self.store.hash(key);
        let entry = self.store.table.entry(hash, key);
        if let Some(by) = self.refuses_ballot(entry.cell(), &self.store.promises.bounds(hash), ballot) {
            return read(Err(by));
        }
        self.store.promises.promise(hash, ballot);
        let room = self.room(entry.cell(), entry.growth_bytes(), key.len());
        read(Ok((entry.cell(), room)))
    }

    /// The largest cell that may replace `present`, if the table grows by `growth` and the key has this length.
    fn room(self, present: Option<&Cell>, growth: i64, key_bytes: usize) -> Room {
        if self.takes_writes() { self.store.memory.room(present, growth, key_bytes) } else { Room::Bytes(0) }
    }

    /// Why a ballot cannot be promised, if it cannot.
    #[inline]
    fn refuses_ballot(self, present: Option<&Cell>, bounds: &Bounds, ballot: Version) -> Option<Superseded> {
        let present = present.map(Cell::version).filter(|present| *present >= ballot);
        superseded(present, bounds, ballot).or_else(|| self.fence_above(ballot))
    }

    /// Does what [`Cells::accept`] or [`Cells::accept_over`] says.
    pub(crate) fn accept_shared(
        self,
        key: &[u8],
        over: Over,
        (cell, shareable): Given<'_>,
        next: Option<Version>,
        now: WallTime,
    ) -> Result<Accepted, Full> {
        let hash = self.store.hash(key);
        let entry = self.store.table.entry(hash, key);
        match (self.accepted(&entry, hash, cell.version, next), over) {
            (None | Some(Accepted::NotPromised), Over::Base(base)) => {
                let is_newer = entry.cell().map(rank) > base;
                seeded_bug!(AcceptedOverNewerCell => let is_newer = false);
                if is_newer {
                    self.store.promises.promise(hash, cell.version);
                    return Ok(holds(entry.cell()));
                }
            }
            (Some(settled), _) => return Ok(settled),
            (None, Over::Promise) => {}
        }
        // Near a limit the next ballot is not promised, so that the next change asks for memory first.
        let next = next.filter(|_| self.has_ample_room());
        let promise = || {
            self.store.promises.promise(hash, next.unwrap_or(cell.version));
            seeded_bug!(AcceptedPromiseForgotten => self.store.promises.promise(hash, next.unwrap_or_default()));
        };
        // A removal is always accepted, like a repair: the replicas that it was decided from hold the key.
        let is_value = matches!(cell.content, Content::Value { .. });
        let from = match over {
            _ if !is_value => Allowance::Repair,
            Over::Promise => Allowance::Promised,
            Over::Base(_) => Allowance::Client,
        };
        self.put(entry, key, (cell, shareable), from, now, promise)?;
        Ok(Accepted::Stored { promises_next: next.is_some() })
    }

    /// Does what [`Cells::catch_up`] says.
    pub(crate) fn catch_up_shared(
        self,
        key: &[u8],
        base: Option<Version>,
        (cell, shareable): Given<'_>,
    ) -> Result<Accepted, Full> {
        let hash = self.store.hash(key);
        let entry = self.store.table.entry(hash, key);
        let is_new = entry.cell().is_none_or(|present| rank(present) < cell.rank())
            && self.too_old(hash, &cell, Source::Repair).is_none();
        seeded_bug!(PromiseBindsCatchUp => let is_new =
            is_new && self.store.promises.bounds(hash).above(cell.version).is_none());
        if !is_new {
            return Ok(holds(entry.cell()));
        }
        let mut buffer = Vec::new();
        match base.map(|base| fitting_patch(entry.cell(), base, cell, &mut buffer)) {
            Some(Err(other)) => return Ok(other),
            Some(Ok(patch)) => {
                self.put_patch(entry, key, cell, patch, Allowance::Repair, || ())?;
            }
            None => {
                _ = self.put(entry, key, (cell, shareable), Allowance::Repair, WallTime::default(), || ())?;
            }
        }
        Ok(Accepted::Holds(Some(cell.summary())))
    }

    /// The value of a key, also if it has expired, if it has this version. Only a short value is copied.
    #[must_use]
    pub fn value_of_version(self, hash: KeyHash, key: &[u8], version: Version) -> Option<Bytes> {
        self.store.table.read(hash, key, |cell| {
            let cell = cell.filter(|cell| cell.version() == version && !cell.is_dead())?;
            Some(LiveCell(cell.lend()).share_whole())
        })
    }

    /// The result of accepting `version`, if it is known without storing the cell.
    fn accepted<G: Exclusive>(
        self,
        entry: &Entry<'_, G>,
        hash: KeyHash,
        version: Version,
        next: Option<Version>,
    ) -> Option<Accepted> {
        let present = entry.cell().map(Cell::version);
        let bounds = self.store.promises.bounds(hash);
        if present == Some(version) {
            // The next ballot is above the version. It was promised together with it, which proves that the version was
            // accepted here.
            let promises_next = next.is_some_and(|next| bounds.promised == Some(next));
            let others = Bounds { promised: bounds.promised.filter(|_| !promises_next), ..bounds };
            seeded_bug!(HeldIsAccepted => let others = Bounds::default());
            return Some(match others.above(version) {
                None => Accepted::Stored { promises_next },
                Some((by, _)) => Accepted::Superseded(Superseded { by, what: Supersession::Held }),
            });
        }
        let above = present.filter(|present| *present > version);
        if let Some(by) = superseded(above, &bounds, version) {
            return Some(Accepted::Superseded(by));
        }
        if let Some(by) = self.fence_above(version) {
            return Some(Accepted::Superseded(by));
        }
        (bounds.promised != Some(version)).then_some(Accepted::NotPromised)
    }

    /// Passes the key's cell to `read`, also if it has expired, under the shard's shared lock.
    #[inline]
    pub fn inspect<R>(self, hash: KeyHash, key: &[u8], read: impl FnOnce(Option<PeerCell<'_>>) -> R) -> R {
        self.store.table.prefetch_slot(hash, true);
        self.store.table.read(hash, key, |cell| read(cell.map(describe)))
    }

    /// The same, and a cache counts it as a use.
    #[inline]
    pub fn inspect_as_use<R>(
        self,
        hash: KeyHash,
        key: &[u8],
        read: impl FnOnce(Option<PeerCell<'_>>) -> R,
    ) -> R {
        slept(self.store.table.read_counted((hash, key), LockMode::Sleeps, |cell| read(cell.map(describe))))
    }

    /// Returns the summary of the key's cell, and appends its string to `value`. A cache counts this as a use. `None`
    /// if the string is long, or the cell is not saved yet.
    #[inline]
    pub fn read_short(self, hash: KeyHash, key: &[u8], value: &mut Vec<u8>) -> Option<Option<Summary>> {
        self.store.journal().take_awaited();
        let found = slept(self.store.table.read_counted((hash, key), LockMode::Sleeps, |cell| {
            let Some(cell) = cell.map(describe) else { return Some(None) };
            let summary = cell.summary();
            let string = if summary.kind.is_collection() { &[] } else { cell.value() };
            (!is_long(string)).then(|| {
                value.extend_from_slice(string);
                Some(summary)
            })
        }));
        found.filter(|_| self.store.journal().take_awaited().is_none())
    }

    /// Stores `cell` if it ranks above the present one and no promise or fence forbids it.
    ///
    /// # Errors
    /// [`OutOfMemory`] if that needs memory beyond the limit; then nothing was changed.
    #[inline]
    pub fn merge(
        self,
        hash: KeyHash,
        key: &[u8],
        cell: PeerCell<'_>,
        from: Source,
        now: WallTime,
    ) -> Result<Merged, OutOfMemory> {
        self.merge_shared(hash, key, (cell, Shareable(None)), from, now)
    }

    #[inline]
    pub(crate) fn merge_shared(
        self,
        hash: KeyHash,
        key: &[u8],
        (cell, shareable): Given<'_>,
        from: Source,
        now: WallTime,
    ) -> Result<Merged, OutOfMemory> {
        let (is_reader, from) =
            if from == Source::WriteBack { (true, Source::Repair) } else { (false, from) };
        let entry = self.store.table.entry(hash, key);
        let bounds = self.store.promises.bounds(hash);
        let present = entry.cell().map(rank).unwrap_or_default();
        let above = bounds.above(cell.version);
        if present >= cell.rank() && entry.cell().is_some() {
            if present == cell.rank() {
                seeded_bug!(HeldIsWritten => let above = above.filter(|_| from != Source::Client));
                seeded_bug!(HeldIsRepaired => let above = above.filter(|_| from != Source::Repair));
                let held = |(by, _)| Merged::Bound(Superseded { by, what: Supersession::Held });
                return Ok(above.map_or(Merged::Stored { existed: false }, held));
            }
            let newer = superseded(Some(present.version), &bounds, cell.version);
            seeded_bug!(BoundCountsAsOvertaken => let newer = match newer {
                Some(newer) if !present.version.is_ballot() => Some(Superseded { what: Supersession::Plain, ..newer }),
                newer => newer,
            });
            return Ok(Merged::Newer(newer.expect("a newer version is there")));
        }
        if let Some((by, what)) = above {
            return Ok(Merged::Bound(Superseded { by, what }));
        }
        if let Some(by) = self.too_old(hash, &cell, from) {
            // All replicas had this removal, or a later one.
            let is_included = from == Source::Repair
                && matches!(cell.content, Content::Tombstone)
                && entry.cell().is_none();
            return Ok(if is_included { Merged::Stored { existed: false } } else { Merged::Bound(by) });
        }
        // A reader must not complete a write that a promise holds off.
        let is_fresh =
            || !cell.version.is_ballot() && now.0 < cell.version.stamp.wall().0 + PROMISE_HOLDS_OFF_MS;
        seeded_bug!(ReaderPassesPromise => let is_reader = false);
        if (from == Source::Client || is_reader && is_fresh())
            && let Some(by) = bounds.promised.filter(|promised| holds_off(*promised, present, cell.version))
        {
            return Ok(Merged::Bound(Superseded { by, what: Supersession::Promise }));
        }
        // The write is proposed instead, and waits there for the lock.
        if from == Source::Client && is_locked(entry.cell()) {
            return Ok(Merged::Bound(Superseded { by: present.version, what: Supersession::Promise }));
        }
        let stored = self.put(entry, key, (cell, shareable), from.into(), now, || ());
        if stored == Err(OutOfMemory::Values) && from == Source::Client {
            self.store.cache().on_refused(key.len(), cell.value().len());
        }
        Ok(Merged::Stored { existed: stored? })
    }

    /// The fence of anti-entropy rounds, if it forbids this version to clients and proposers.
    #[inline]
    fn fence_above(self, version: Version) -> Option<Superseded> {
        seeded_bug!(RoundFenceIgnored => return None);
        let fence = self.store.floors.fence();
        let by = Version::last_of(fence);
        (version.stamp <= fence).then_some(Superseded { by, what: Supersession::Fence })
    }

    /// Why a cell that is new here is too old to be stored. What another replica holds is only refused up to the
    /// collection floor, because the replicas compare their cells before they raise it. But an expiry mark is new even
    /// if its version is not, and those that compare may have passed it.
    #[inline]
    fn too_old(self, hash: KeyHash, cell: &PeerCell<'_>, from: Source) -> Option<Superseded> {
        if from == Source::Client || matches!(cell.content, Content::Expired) {
            return self.fence_above(cell.version);
        }
        let floor = self.store.floors.stamp_of(hash.token());
        let by = Version::last_of(floor);
        (cell.version.stamp <= floor).then_some(Superseded { by, what: Supersession::Fence })
    }

    /// Stores a streamed `cell` if it ranks above the present one, whatever was promised. Such a cell does not count
    /// toward a quorum.
    ///
    /// # Errors
    /// [`OutOfMemory`] if that needs memory beyond the limit; then nothing was changed.
    pub fn merge_streamed(
        self,
        hash: KeyHash,
        key: &[u8],
        cell: PeerCell<'_>,
        now: WallTime,
    ) -> Result<(), OutOfMemory> {
        self.merge_of_page(hash, key, (cell, Shareable(None)), now)
    }

    /// Does the same with a cell of a page, which is shared if the cell is most of it.
    pub fn merge_of_page(
        self,
        hash: KeyHash,
        key: &[u8],
        (cell, page): Given<'_>,
        now: WallTime,
    ) -> Result<(), OutOfMemory> {
        seeded_bug!(PromisesBindStreams => return self.merge(hash, key, cell, Source::Repair, now).map(drop));
        let entry = self.store.table.entry(hash, key);
        if entry.cell().is_none_or(|present| rank(present) < cell.rank()) {
            self.put(entry, key, (cell, page), Allowance::Repair, now, || ())?;
        }
        Ok(())
    }

    /// Stores a `cell` that a majority holds if it ranks above the present one, whatever was promised; returns whether
    /// it has. A copy that arrives after its key was removed and collected is below the floor.
    pub(crate) fn merge_chosen(self, hash: KeyHash, key: &[u8], cell: PeerCell<'_>) -> bool {
        let entry = self.store.table.entry(hash, key);
        entry.cell().is_none_or(|present| rank(present) < cell.rank())
            && self.too_old(hash, &cell, Source::Repair).is_none()
            && self
                .put(entry, key, (cell, Shareable(None)), Allowance::Repair, WallTime::default(), || ())
                .is_ok()
    }

    /// Prepares the storing of a cell of this kind; returns whose memory limit applies to it. That is nobody's if the
    /// cell `keeps_value`: a proposer has left the value as it is, so the cell may take the reserve.
    #[inline]
    fn admit<G: Exclusive>(
        self,
        entry: &Entry<'_, G>,
        key: &[u8],
        kind: Kind,
        from: Allowance,
        keeps_value: impl FnOnce(&Cell) -> bool,
    ) -> Result<Option<Allowance>, OutOfMemory> {
        let is_unresolved = matches!(kind, Kind::Value { expires_at, .. } if is_unresolved(key, expires_at));
        // A transaction checks the memory before its commit. Afterwards nothing may keep it from ending.
        let uses_reserve = is_unresolved || is_locked(entry.cell());
        seeded_bug!(TransactionsWithoutReserve => let uses_reserve = false);
        let mut allowance = Some(if uses_reserve { Allowance::Transaction } else { from });
        if is_unresolved {
            self.store.unresolved.on_stored(key);
        }
        if allowance.is_some_and(Allowance::is_new_data) && kind != Kind::Tombstone && !self.has_ample_room()
        {
            if entry.cell().is_some_and(|present| !present.is_dead() && keeps_value(present)) {
                allowance = None;
            } else {
                self.store.journal().check_space()?;
            }
        }
        entry.record_written();
        Ok(allowance)
    }

    /// Charges a change as [`admit`](Self::admit) has said.
    #[inline]
    fn charge_admitted(self, exchange: &Exchange, allowance: Option<Allowance>) -> Result<(), OutOfMemory> {
        match allowance {
            Some(allowance) => self.store.memory.exchange(exchange, allowance),
            None => self.store.memory().charge_kept_value(exchange),
        }
    }

    /// Applies a patch to the present value, which it fits, for the version and expiry time of `cell`. If there is
    /// enough space, calls `sure` under the same lock.
    fn put_patch<G: Exclusive>(
        self,
        entry: Entry<'_, G>,
        key: &[u8],
        cell: PeerCell<'_>,
        patch: Patch<'_>,
        from: Allowance,
        sure: impl FnOnce(),
    ) -> Result<(), OutOfMemory> {
        let version = cell.version;
        let expires_at = expiry_of(cell);
        let keeps_value =
            |present: &Cell| patch.new_bytes() == present.value().len() && patch.ranges().next().is_none();
        let allowance = self.admit(&entry, key, Kind::string(expires_at), from, keeps_value)?;
        let bytes = cell_bytes(key.len(), patch.new_bytes(), expires_at.is_some());
        let exchange = Exchange::new(entry.cell(), bytes, false, 0);
        self.charge_admitted(&exchange.reserving(entry.cell(), key.len(), expires_at.is_some()), allowance)?;
        sure();
        Store::patch(entry, version, expires_at, Difference::Patch(patch));
        Ok(())
    }

    /// Replaces the present cell by `cell`. If there is enough space, calls `sure` under the same lock. Returns
    /// whether a live value was replaced.
    fn put<G: Exclusive>(
        self,
        mut entry: Entry<'_, G>,
        key: &[u8],
        (cell, shareable): Given<'_>,
        from: Allowance,
        now: WallTime,
        sure: impl FnOnce(),
    ) -> Result<bool, OutOfMemory> {
        let keeps_value = |present: &Cell| {
            cell.version.is_ballot()
                && matches!(cell.content, Content::Value { value, .. } if value == present.value())
        };
        let allowance = self.admit(&entry, key, cell.content.kind(), from, keeps_value)?;
        let existed = entry.cell().is_some_and(|present| is_live(present, now));
        let value_type = match cell.content {
            Content::Value { value_type, .. } => value_type,
            _ => ValueType::String,
        };
        let (value, expires_at, dead_kind) = match cell.content {
            Content::Value { value, expires_at, .. } => (value, expires_at, None),
            Content::Expired => (&[][..], None, Some(DeadCellKind::Expired)),
            Content::Hollow { expires_at } => (&[][..], None, Some(DeadCellKind::Hollow { expires_at })),
            Content::Tombstone => (&[][..], None, Some(DeadCellKind::Tombstone)),
        };
        entry.record_fields(value_type, value);
        if dead_kind.is_none() && entry.overwrite((cell.version, expires_at), value_type, (0, value)) {
            entry.record_change();
            sure();
            return Ok(existed);
        }
        let expires = expires_at.is_some() || matches!(dead_kind, Some(DeadCellKind::Hollow { .. }));
        let bytes = cell_bytes(key.len(), value.len(), expires);
        let growth = entry.growth_bytes();
        let exchange = Exchange::new(entry.cell(), bytes, dead_kind.is_some(), growth);
        let exchange = exchange.reserving(entry.cell(), key.len(), expires_at.is_some());
        self.charge_admitted(&exchange, allowance)?;
        sure();
        let cell = match dead_kind {
            Some(dead_kind) => Cell::dead(cell.version, dead_kind, key),
            None if is_long(value) => Cell::holding(cell.version, expires_at, key, shareable.share(value)),
            None => Cell::new(cell.version, expires_at, key, &[], value),
        };
        self.store.put_cell(entry, cell.of_type(value_type), growth);
        Ok(existed)
    }

    /// Drops the cells whose tokens this node does not own, from `shards` shards beginning with `first`. Returns the
    /// next shard; `None` at the end.
    pub fn drop_unowned(self, first: usize, shards: usize, own: impl Fn(Token) -> bool) -> Option<usize> {
        let end = self.store.table.shards().min(first + shards);
        for shard in first..end {
            let mut foreign: Vec<Box<[u8]>> = Vec::new();
            self.store.table.for_each(shard, |cells| {
                foreign.extend(cells.filter(|(token, _)| !own(*token)).map(|(_, cell)| cell.key().into()));
            });
            for key in foreign {
                let entry = self.store.table.entry(self.store.hash(&key), &key);
                let Some(cell) = entry.cell() else { continue };
                let stamp = cell.version().stamp;
                let expires = cell.expires();
                self.store.remove(entry, stamp);
                if expires {
                    self.store.memory.release_reserved(hollow_bytes(key.len()));
                }
            }
        }
        (end < self.store.table.shards()).then_some(end)
    }
}

fn holds(present: Option<&Cell>) -> Accepted {
    Accepted::Holds(present.map(|present| describe(present).summary()))
}

const fn expiry_of(cell: PeerCell<'_>) -> Option<WallTime> {
    if let Content::Value { expires_at, .. } = cell.content { expires_at } else { None }
}

/// The patch that makes `cell` of the present one, which must be a value of version `base`; or else the answer. A mark
/// or a hollow cell of that version is no base.
fn fitting_patch<'p>(
    present: Option<&Cell>,
    base: Version,
    cell: PeerCell<'p>,
    buffer: &'p mut Vec<u8>,
) -> Result<Patch<'p>, Accepted> {
    seeded_bug!(OtherBasePatched => let base = present.map_or(base, Cell::version));
    let base = present.filter(|present| present.version() == base && !present.is_dead());
    let base = base.ok_or_else(|| holds(present))?;
    let patch = match cell.content {
        Content::Value { value, value_type, .. } if value_type == base.value_type() => {
            PatchChain::decode(value).and_then(|patch_chain| patch_chain.join(base.value(), buffer))
        }
        _ => None,
    };
    patch.ok_or(Accepted::OtherBase)
}

/// Why `version` is refused, if it is. `present` is the present version if that is a reason.
#[inline]
fn superseded(present: Option<Version>, bounds: &Bounds, version: Version) -> Option<Superseded> {
    let bound = bounds.above(version);
    let by = present.max(bound.map(|(by, _)| by))?;
    let what = match (present, bound) {
        (_, Some((_, Supersession::Promise))) => Supersession::Promise,
        (Some(present), _) if present.is_ballot() => Supersession::Ballot,
        (_, Some((_, fence))) => fence,
        (_, None) => Supersession::Plain,
    };
    Some(Superseded { by, what })
}

/// Whether a promised ballot that was not used yet is recent enough to hold off a client's write. The write is then
/// proposed as a change, after the one in progress; otherwise it could win on some replicas only.
#[inline]
fn holds_off(promised: Version, present: Rank, version: Version) -> bool {
    let age_ms = version.stamp.wall().0.saturating_sub(promised.stamp.wall().0);
    promised > present.version && age_ms < PROMISE_HOLDS_OFF_MS
}
