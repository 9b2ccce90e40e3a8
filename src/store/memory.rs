//! Memory accounting and limits of the store: one account for values and tables, one for dead cells.
//!
//! Invariant: a client's write never takes the account of values beyond its limit, and no key is created whose dead
//! cell may exceed the other one. Such writes are refused before anything is allocated. For a value that will expire,
//! the memory of its dead cell is reserved at once. Cells that other replicas hold already (repairs and streamed cells)
//! may exceed one limit while the sum of both accounts is within the sum of the limits, so that a full replica can
//! catch up. A cell that dies may always do so, because it frees memory. Sizes are rounded up to size classes. The
//! buffers of connections have their own limits. Writes that drain the store have a [reserve].
//!
//! Threads charge memory in lumps, so that they rarely write the same cache line. Near the limit, unused parts of the
//! lumps are returned first. A write is refused too early only if other threads take memory at the same moment. No
//! lump lies above the limit, where any write could take it. In a full cache each thread keeps what it has evicted.

mod reserve;
pub(crate) mod retired;
pub(crate) mod space_counts;
pub(crate) mod timed_hashes;
pub(crate) mod usage;

use std::sync::atomic::{AtomicI64, Ordering};

use crossbeam::utils::CachePadded;

use crate::allocation::domain::own_domain;
use crate::cell::Cell;
use crate::config::{DOMAINS, LUMP_BYTES};
use annulus_core::cell_size::cell_bytes;
use annulus_core::cells::Source;
use annulus_core::cells::cell::Room;
use annulus_core::config::{
    AMPLE_BYTES, DEAD_SHARE_DEFAULT, RESERVE_BYTES_MAX, RESERVE_SHARE, RESIDENT_BYTES_FREE,
    RESIDENT_PERCENT_MAX,
};
pub use annulus_value::demand::OutOfMemory;
use annulus_value::mutation::Edited;

/// Number of lumps of the memory account that a domain may hold unused.
const SPARE_LUMPS_MAX: i64 = 2;

/// Marks a limit of dead cells that follows the limit of values.
const FOLLOWS: i64 = -1;

/// The accounts and their limits. Counters that all workers write are on separate cache lines.
#[derive(Debug)]
pub(crate) struct Memory {
    /// Cells with values, tables, and unused parts of lumps.
    used: CachePadded<AtomicI64>,
    /// What each domain has charged to `used` and not used yet. Never negative.
    spare: [CachePadded<AtomicI64>; DOMAINS],
    /// In a full cache, a domain keeps so much of that when another one lacks memory, which then evicts instead.
    kept_spare: AtomicI64,
    /// The present limit: lower than the configured one while the allocator holds much unused memory.
    max: AtomicI64,
    max_set: AtomicI64,
    /// The lowest limit of the other stores that must hold the same cells.
    max_of_others: AtomicI64,
    /// The limit to which a replica evicts keys. It is lowered in place of `max`, so that no write is refused for that.
    max_wanted: AtomicI64,
    /// What was in use when the limit was lowered, or the least that was seen since.
    used_when_lowered: AtomicI64,
    /// What was in use when the disk became full; the maximum while it is not full.
    used_when_disk_filled: AtomicI64,
    /// Dead cells.
    dead: CachePadded<AtomicI64>,
    /// Dead cells that present values will leave when they expire.
    reserved: CachePadded<AtomicI64>,
    dead_max: AtomicI64,
}

fn signed(bytes_max: Option<u64>) -> i64 {
    bytes_max.and_then(|bytes| i64::try_from(bytes).ok()).unwrap_or(i64::MAX)
}

fn limit(bytes_max: i64) -> Option<u64> {
    if bytes_max == i64::MAX { None } else { u64::try_from(bytes_max).ok() }
}

/// The size of the reserve beside a memory limit.
pub(crate) fn reserve_bytes(limit_bytes: i64) -> i64 {
    (limit_bytes / RESERVE_SHARE).min(RESERVE_BYTES_MAX)
}

/// Whose limits apply to a cell.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Allowance {
    Client,
    /// A cell whose ballot this replica has promised. Other writes may have taken the room that it reported then, and
    /// a change that only some replicas accept ends with an unknown outcome. So it may pass the limits by a margin.
    Promised,
    Repair,
    /// A lock, what replaces one, or a record. It has the room of repairs, also above a lowered limit.
    Transaction,
}

impl Allowance {
    /// Whether no other replica is known to hold the cell, and no transaction depends on it.
    #[inline]
    pub(crate) const fn is_new_data(self) -> bool {
        matches!(self, Self::Client | Self::Promised)
    }
}

/// A limit with the margin of [`Allowance::Promised`].
fn with_margin(limit_bytes: i64) -> i64 {
    limit_bytes.saturating_add(reserve_bytes(limit_bytes) / 4)
}

impl From<Source> for Allowance {
    #[inline]
    fn from(source: Source) -> Self {
        if source == Source::Client { Self::Client } else { Self::Repair }
    }
}

/// By how many bytes a write changes the cell of its key. `None` removes that.
#[inline(always)]
pub(crate) fn cell_growth(key: &[u8], before: Option<&Cell>, new: Option<&Edited>) -> i64 {
    let size = |new: &Edited| cell_bytes(key.len(), new.edits.value_bytes(), new.expires_at.is_some());
    new.map_or(0, size) as i64 - before.map_or(0, Cell::charged_bytes) as i64
}

/// The change of the accounts when one cell replaces another.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Exchange {
    /// Growth of values and tables in bytes.
    values: i64,
    /// Growth of dead cells in bytes.
    dead: i64,
    /// Growth of the reservation for dead cells in bytes.
    reserved: i64,
    /// Size of the dead cell that a new key may leave.
    leaves: i64,
    makes_key: bool,
}

/// Size of the dead cell that remains when a value expires.
#[inline]
pub(crate) const fn hollow_bytes(key_bytes: usize) -> i64 {
    cell_bytes(key_bytes, 0, true) as i64
}

impl Exchange {
    /// Returns the change when a cell of `bytes` replaces `present`, and the table grows by `growth`.
    #[inline]
    pub(crate) fn new(present: Option<&Cell>, bytes: usize, is_dead: bool, growth: i64) -> Self {
        let mut exchange =
            Self { values: growth, dead: 0, reserved: 0, leaves: 0, makes_key: present.is_none() };
        *exchange.account(is_dead) += bytes as i64;
        if let Some(present) = present {
            *exchange.account(present.dead_kind().is_some()) -= present.charged_bytes() as i64;
        }
        exchange
    }

    /// Returns the change when values grow by `bytes`.
    pub(crate) const fn of_values(bytes: i64) -> Self {
        Self { values: bytes, dead: 0, reserved: 0, leaves: 0, makes_key: false }
    }

    /// Adds the reservation for dead cells; `expires` says whether the new value has an expiry time.
    #[inline]
    pub(crate) fn reserving(mut self, present: Option<&Cell>, key_bytes: usize, expires: bool) -> Self {
        let change = i64::from(expires) - i64::from(present.is_some_and(Cell::expires));
        self.leaves = hollow_bytes(key_bytes);
        self.reserved = change * self.leaves;
        self
    }

    /// Growth of values and tables in bytes.
    pub(crate) const fn values_bytes(&self) -> i64 {
        self.values
    }

    #[inline]
    fn account(&mut self, is_dead: bool) -> &mut i64 {
        if is_dead { &mut self.dead } else { &mut self.values }
    }
}

impl Memory {
    pub(crate) fn new(bytes_max: Option<u64>, dead_bytes_max: Option<u64>) -> Self {
        let dead_max = dead_bytes_max.map_or(FOLLOWS, |bytes| signed(Some(bytes)));
        Self {
            used: CachePadded::new(AtomicI64::new(0)),
            spare: [const { CachePadded::new(AtomicI64::new(0)) }; DOMAINS],
            kept_spare: AtomicI64::new(0),
            max: AtomicI64::new(signed(bytes_max)),
            max_set: AtomicI64::new(signed(bytes_max)),
            max_of_others: AtomicI64::new(i64::MAX),
            max_wanted: AtomicI64::new(signed(bytes_max)),
            used_when_lowered: AtomicI64::new(0),
            used_when_disk_filled: AtomicI64::new(i64::MAX),
            dead: CachePadded::new(AtomicI64::new(0)),
            reserved: CachePadded::new(AtomicI64::new(0)),
            dead_max: AtomicI64::new(dead_max),
        }
    }

    /// The configured limit; `None` means no limit.
    pub(crate) fn bytes_max(&self) -> Option<u64> {
        limit(self.max_set.load(Ordering::Relaxed))
    }

    /// The limits of values and of dead cells to which a replica evicts keys.
    pub(crate) fn limits(&self) -> (i64, i64) {
        (self.max_wanted.load(Ordering::Relaxed), self.dead_max())
    }

    /// Sets the limit. Memory in use beyond it stays, and nothing is added.
    pub(crate) fn set_bytes_max(&self, bytes_max: Option<u64>) {
        self.max_set.store(signed(bytes_max), Ordering::Relaxed);
        self.max_wanted.store(self.max_in_force(), Ordering::Relaxed);
        self.set_max(self.max_in_force());
    }

    /// Keeps to the limit of other stores too.
    pub(crate) fn set_max_of_others(&self, bytes_max: Option<u64>) {
        if self.max_of_others.swap(signed(bytes_max), Ordering::Relaxed) != signed(bytes_max) {
            self.max_wanted.store(self.max_in_force(), Ordering::Relaxed);
            self.set_max(self.max_in_force());
        }
    }

    /// The lowest limit of this store and of the others.
    pub(crate) fn max_in_force(&self) -> i64 {
        self.max_set.load(Ordering::Relaxed).min(self.max_of_others.load(Ordering::Relaxed))
    }

    fn set_max(&self, max: i64) {
        let before = self.max.swap(max, Ordering::Relaxed);
        if before > max {
            // The unused parts of lumps may exceed the new limit.
            self.give_spare_back(0);
            // What was taken of the reserve stays taken.
            self.used_when_lowered.fetch_max(self.in_use().min(before), Ordering::Relaxed);
        }
    }

    pub(crate) fn set_disk_full(&self, is_full: bool) {
        self.used_when_disk_filled.store(if is_full { self.in_use() } else { i64::MAX }, Ordering::Relaxed);
    }

    /// The limit, or what is in use above it because it was lowered.
    fn ceiling(&self) -> i64 {
        let max = self.max.load(Ordering::Relaxed);
        let lowered = &self.used_when_lowered;
        if lowered.load(Ordering::Relaxed) <= max {
            return max;
        }
        let in_use = self.in_use();
        lowered.fetch_min(in_use, Ordering::Relaxed).min(in_use).max(max)
    }

    /// The bytes in use from which on the reserve is taken.
    pub(crate) fn reserve_start(&self) -> i64 {
        self.ceiling().min(self.used_when_disk_filled.load(Ordering::Relaxed))
    }

    #[inline]
    pub(crate) fn eighths_in_use(&self) -> u8 {
        let eighth = (self.max.load(Ordering::Relaxed) / 8).max(1);
        (self.used.load(Ordering::Relaxed) / eighth).clamp(0, 7) as u8
    }

    /// Lowers the limit of values if the allocator holds more unused memory than is allowed for; returns how much it
    /// holds. At least half of the limit stays: memory that will be returned to the system later can be reused by
    /// writes until then.
    pub(crate) fn on_resident_bytes(&self, bytes: u64, evicts_early: bool) -> u64 {
        let unused = bytes.saturating_sub(self.used_bytes()).saturating_sub(self.dead_bytes());
        let max = self.max_in_force();
        if max < i64::MAX {
            let resident_max =
                (max / 100).saturating_mul(RESIDENT_PERCENT_MAX).saturating_add(RESIDENT_BYTES_FREE);
            let left = resident_max.saturating_sub(signed(Some(unused))).clamp(max / 2, max);
            self.max_wanted.store(left, Ordering::Relaxed);
            self.set_max(if evicts_early { max } else { left });
        }
        unused
    }

    /// The limit of dead cells; `None` means no limit.
    pub(crate) fn dead_bytes_max(&self) -> Option<u64> {
        limit(self.dead_max())
    }

    /// Sets the limit of dead cells; with `None` it follows the limit of values.
    pub(crate) fn set_dead_bytes_max(&self, bytes_max: Option<u64>) {
        self.dead_max.store(bytes_max.map_or(FOLLOWS, |bytes| signed(Some(bytes))), Ordering::Relaxed);
    }

    fn dead_max(&self) -> i64 {
        let dead_max = self.dead_max.load(Ordering::Relaxed);
        let max = self.max_set.load(Ordering::Relaxed);
        match (dead_max, max) {
            (FOLLOWS, i64::MAX) => i64::MAX,
            (FOLLOWS, max) => max / DEAD_SHARE_DEFAULT,
            (dead_max, _) => dead_max,
        }
    }

    /// Charges a change, or refuses it.
    #[inline]
    pub(crate) fn exchange(&self, exchange: &Exchange, of: impl Into<Allowance>) -> Result<(), OutOfMemory> {
        let allowance = of.into();
        if exchange.makes_key && self.dead_or_reserved() > 0 {
            self.admit_key(exchange, allowance)?;
        }
        match allowance {
            Allowance::Client => self.charge(exchange.values)?,
            Allowance::Promised => {
                self.charge_within(exchange.values, with_margin(self.max.load(Ordering::Relaxed)))?;
            }
            _ => self.charge_within(exchange.values, self.max_of_repairs(allowance))?,
        }
        self.exchange_dead(exchange);
        Ok(())
    }

    /// Charges what a change does to dead cells and their reservation.
    #[inline]
    pub(crate) fn exchange_dead(&self, exchange: &Exchange) {
        if exchange.dead != 0 {
            self.dead.fetch_add(exchange.dead, Ordering::Relaxed);
        }
        if exchange.reserved != 0 {
            self.reserved.fetch_add(exchange.reserved, Ordering::Relaxed);
        }
    }

    /// Charges `bytes` of values, or releases them if they are negative, whatever the limit is.
    #[inline]
    pub(crate) fn charge_anyway(&self, bytes: i64) {
        self.charge_within(bytes, i64::MAX).expect("there is no limit");
    }

    /// Bytes of dead cells, including reservations.
    #[inline]
    fn dead_or_reserved(&self) -> i64 {
        self.dead.load(Ordering::Relaxed).saturating_add(self.reserved.load(Ordering::Relaxed))
    }

    #[cold]
    fn admit_key(&self, exchange: &Exchange, allowance: Allowance) -> Result<(), OutOfMemory> {
        let dead_max = self.dead_max();
        let allowed = if allowance.is_new_data() {
            let dead_max = if allowance == Allowance::Promised { with_margin(dead_max) } else { dead_max };
            self.dead_or_reserved().saturating_add(exchange.leaves) <= dead_max
        } else {
            let sum = self.in_use().saturating_add(self.dead.load(Ordering::Relaxed));
            let grows = exchange.dead.saturating_add(exchange.values.max(0));
            let (max, more) = self.limit_and_more(allowance);
            sum.saturating_add(grows) <= max.saturating_add(dead_max).saturating_add(more)
        };
        if allowed { Ok(()) } else { Err(OutOfMemory::DeadCells) }
    }

    /// The largest cell that may replace `present`, if the table grows by `growth` and the key has this length.
    pub(crate) fn room(&self, present: Option<&Cell>, growth: i64, key_bytes: usize) -> Room {
        let dead = self.dead_or_reserved();
        let max = self.max.load(Ordering::Relaxed);
        if present.is_none() && dead > 0 && dead.saturating_add(hollow_bytes(key_bytes)) > self.dead_max() {
            return Room::NoNewKeys;
        }
        let given_back =
            present.filter(|cell| cell.dead_kind().is_none()).map_or(0, |cell| cell.charged_bytes() as i64);
        let free = max.saturating_sub(self.in_use()).saturating_sub(growth).max(0);
        Room::Bytes(u32::try_from(free.saturating_add(given_back)).unwrap_or(u32::MAX - 1).min(u32::MAX - 1))
    }

    /// Whether there is memory for many small values and new keys.
    pub(crate) fn is_ample(&self) -> bool {
        let dead = self.dead_or_reserved();
        let free = self.max.load(Ordering::Relaxed).saturating_sub(self.used.load(Ordering::Relaxed));
        free >= AMPLE_BYTES && (dead == 0 || dead.saturating_add(AMPLE_BYTES) < self.dead_max())
    }

    /// The limit above which the room of repairs begins, and what is added to that room: the record and the new
    /// values of a transaction that drains the store must fit, however many dead cells there are.
    fn limit_and_more(&self, allowance: Allowance) -> (i64, i64) {
        match allowance {
            Allowance::Transaction => {
                (self.ceiling(), 2 * reserve_bytes(self.max_set.load(Ordering::Relaxed)))
            }
            _ => (self.max.load(Ordering::Relaxed), 0),
        }
    }

    /// The limit of values for repairs and transactions.
    fn max_of_repairs(&self, allowance: Allowance) -> i64 {
        let room = self.dead_max().saturating_sub(self.dead.load(Ordering::Relaxed));
        let (max, more) = self.limit_and_more(allowance);
        max.saturating_add(room.max(more))
    }

    /// Charges `bytes`, or refuses. Negative amounts are never refused, and 0 costs nothing.
    #[inline]
    pub(crate) fn charge(&self, bytes: i64) -> Result<(), OutOfMemory> {
        self.charge_within(bytes, self.max.load(Ordering::Relaxed))
    }

    /// The same with another limit.
    #[inline]
    pub(crate) fn charge_within(&self, bytes: i64, max: i64) -> Result<(), OutOfMemory> {
        if bytes <= 0 {
            self.release(-bytes);
            return Ok(());
        }
        let take = |spare: i64| (spare >= bytes).then_some(spare - bytes);
        match self.own_spare().try_update(Ordering::Relaxed, Ordering::Relaxed, take) {
            Ok(_) => Ok(()),
            Err(_) => self.charge_lump(bytes, max),
        }
    }

    /// Charges `bytes` and a lump for later if both fit; otherwise `bytes` alone.
    #[inline(never)]
    fn charge_lump(&self, bytes: i64, max: i64) -> Result<(), OutOfMemory> {
        // This must not add first and subtract after a failure: meanwhile the account would be above the limit, and
        // other writes would be refused without need.
        let add = |bytes: i64, max: i64| {
            let fits = |used: i64| used.checked_add(bytes).filter(|&after| after <= max);
            self.used.try_update(Ordering::Relaxed, Ordering::Relaxed, fits).is_ok()
        };
        if bytes < LUMP_BYTES && add(LUMP_BYTES, max.min(self.max.load(Ordering::Relaxed))) {
            self.own_spare().fetch_add(LUMP_BYTES - bytes, Ordering::Relaxed);
            return Ok(());
        }
        if add(bytes, max) {
            return Ok(());
        }
        self.give_spare_back(self.kept_spare.load(Ordering::Relaxed));
        if add(bytes, max) { Ok(()) } else { Err(OutOfMemory::Values) }
    }

    #[inline]
    fn own_spare(&self) -> &AtomicI64 {
        &self.spare[own_domain()]
    }

    /// Sets how much of its lumps each domain keeps when another one lacks memory.
    pub(crate) fn leave_to_domains(&self, bytes: i64) {
        if self.kept_spare.load(Ordering::Relaxed) != bytes {
            self.kept_spare.store(bytes, Ordering::Relaxed);
        }
    }

    /// Returns the unused parts of lumps, so that any domain may use them. Other domains keep those up to `kept` bytes.
    #[cold]
    fn give_spare_back(&self, kept: i64) {
        for (domain, spare) in self.spare.iter().enumerate() {
            if spare.load(Ordering::Relaxed) > if domain == own_domain() { 0 } else { kept } {
                self.used.fetch_sub(spare.swap(0, Ordering::Relaxed), Ordering::Relaxed);
            }
        }
    }

    /// Releases `bytes` of values or tables.
    #[inline]
    pub(crate) fn release(&self, bytes: i64) {
        if bytes > 0 {
            let spare = self.own_spare();
            if spare.fetch_add(bytes, Ordering::Relaxed) + bytes > SPARE_LUMPS_MAX * LUMP_BYTES
                || self.used.load(Ordering::Relaxed) > self.max.load(Ordering::Relaxed)
            {
                self.used.fetch_sub(spare.swap(0, Ordering::Relaxed), Ordering::Relaxed);
            }
        } else if bytes < 0 {
            self.used.fetch_sub(bytes, Ordering::Relaxed);
        }
    }

    /// Releases `bytes` of values for all threads: while more than the limit is in use, none may take them again.
    pub(crate) fn release_at_once(&self, bytes: i64) {
        self.used.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// Releases all but so many bytes of values and tables; returns how many it has released.
    pub(crate) fn keep_only(&self, bytes: i64) -> i64 {
        let released = (self.in_use() - bytes).max(0);
        self.release_at_once(released);
        released
    }

    /// Releases `bytes` of the reservation for dead cells.
    pub(crate) fn release_reserved(&self, bytes: i64) {
        if bytes != 0 {
            self.reserved.fetch_sub(bytes, Ordering::Relaxed);
        }
    }

    /// Releases `bytes` of dead cells; negative for a cell that has just died.
    pub(crate) fn release_dead(&self, bytes: i64) {
        if bytes != 0 {
            self.dead.fetch_sub(bytes, Ordering::Relaxed);
        }
    }

    /// Bytes of values and tables; never more than were charged at some time.
    fn in_use(&self) -> i64 {
        let used = self.used.load(Ordering::Relaxed);
        used - self.spare.iter().map(|spare| spare.load(Ordering::Relaxed)).sum::<i64>()
    }

    #[cfg(test)]
    pub(crate) fn shared_account(&self) -> i64 {
        self.used.load(Ordering::Relaxed)
    }

    /// Whether clients may still add so many bytes.
    pub(crate) fn has_room(&self, bytes: i64) -> bool {
        (1..=self.own_spare().load(Ordering::Relaxed)).contains(&bytes) || bytes <= self.free_bytes()
    }

    /// Bytes that clients may still add; negative above a lowered limit.
    pub(crate) fn free_bytes(&self) -> i64 {
        self.max.load(Ordering::Relaxed).saturating_sub(self.in_use())
    }

    pub(crate) fn used_bytes(&self) -> u64 {
        u64::try_from(self.in_use()).unwrap_or(0)
    }

    pub(crate) fn dead_bytes(&self) -> u64 {
        u64::try_from(self.dead.load(Ordering::Relaxed)).unwrap_or(0)
    }

    /// Bytes reserved for dead cells.
    pub(crate) fn reserved_bytes(&self) -> i64 {
        self.reserved.load(Ordering::Relaxed)
    }
}
