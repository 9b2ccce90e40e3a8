//! The reserve of a full store: memory beyond its limit, for the writes that are needed to drain it.
//!
//! Invariant: the reserve begins where other writes end: at the memory limit, at what was in use when that limit was
//! lowered below it, or at what was in use when the disk became full. So a store that is far above its limit has a
//! reserve too, and never grows by more than that.

use crate::memory::usage::StoreMemory;
use crate::memory::{Exchange, OutOfMemory, reserve_bytes};
use annulus_core::config::RESERVE_ON_FULL_DISK_BYTES_MAX;
use annulus_value::demand::Portion;

impl StoreMemory<'_> {
    /// Records whether the disk is full; returns whether it was.
    pub fn set_disk_full(self, is_full: bool) -> bool {
        if is_full != self.store.journal().is_full() {
            self.store.memory.set_disk_full(is_full);
        }
        self.store.journal().set_full(is_full)
    }

    /// The size of the reserve while the disk is not full.
    #[must_use]
    pub fn reserve_bytes(self) -> i64 {
        reserve_bytes(self.store.memory.bytes_max().map_or(i64::MAX, u64::cast_signed))
    }

    fn present_reserve_bytes(self) -> i64 {
        let bytes_max =
            if self.store.journal().is_full() { RESERVE_ON_FULL_DISK_BYTES_MAX } else { i64::MAX };
        self.reserve_bytes().min(bytes_max)
    }

    /// How much of the reserve is in use, and its size. A disk that is too slow leaves nothing of it.
    #[must_use]
    pub fn reserve_in_use(self) -> (i64, i64) {
        let bytes = self.present_reserve_bytes();
        let spent = (self.used_bytes().cast_signed() - self.store.memory.reserve_start()).clamp(0, bytes);
        (if self.store.journal().is_overrun() { bytes } else { spent }, bytes)
    }

    /// How many eighths of the memory limit are in use, up to 7.
    #[inline]
    #[must_use]
    pub fn eighths_in_use(self) -> u8 {
        self.store.memory.eighths_in_use()
    }

    /// Charges `bytes` to a share of the reserve, for a write that was refused with `error`.
    #[cold]
    pub(crate) fn charge_reserve(
        self,
        bytes: i64,
        share: Portion,
        error: OutOfMemory,
    ) -> Result<(), OutOfMemory> {
        // Records that wait for a slow disk take memory that no limit counts.
        if share == Portion::Nothing || self.store.journal().is_overrun() {
            return Err(error);
        }
        let max = self.store.memory.reserve_start().saturating_add(share.of(self.present_reserve_bytes()));
        self.store.memory.charge_within(bytes, max).map_err(|_| error)
    }

    /// Charges a change that leaves a value as it is, apart from its expiry time.
    pub(crate) fn charge_kept_value(self, exchange: &Exchange) -> Result<(), OutOfMemory> {
        let bytes = exchange.values_bytes();
        let charged = self.store.journal().check_space().and_then(|()| self.store.memory.charge(bytes));
        charged.or_else(|error| self.charge_reserve(bytes, Portion::Whole, error))?;
        self.store.memory.exchange_dead(exchange);
        Ok(())
    }
}
