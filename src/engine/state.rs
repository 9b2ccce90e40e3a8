//! What the callers of an engine share with its thread, and the engine's time.
//!
//! Invariant: the time is that of the store, which never falls. Only a call that sets an expiry time, or meets a near
//! one, reads the exact clock, and it advances the store's time before it acts on that.

use std::time::Duration;

use crossbeam::utils::CachePadded;

use crate::clock::{time_ahead, wall_time};
use crate::computations::Computations;
use crate::config::LIFETIME_MAX;
use crate::error::EngineError;
use crate::events::Events;
use crate::housekeeping::Housekeeping;
use crate::log::Log;
use crate::meter::{Meter, Operation, Timer};
use annulus_core::config::{KEY_BYTES_MAX, VALUE_BYTES_MAX_BOUND};
use annulus_core::hybrid_clock::HybridClock;
use annulus_core::space::{IMPORT_KEY_PREFIX, MARK};
use annulus_core::types::{KeyHash, WallTime, WriterId};
use annulus_store::{GuestMemory, LiveCell, OutOfMemory, Store};

pub(crate) struct State {
    pub(crate) store: Store,
    pub(crate) log: Option<Log>,
    pub(crate) computations: Computations,
    pub(crate) housekeeping: Housekeeping,
    pub(crate) meter: Option<Meter>,
    /// In a box, so that a collection does not write to a cache line that every read needs.
    pub(crate) events: Option<Box<CachePadded<Events>>>,
    /// It is the last field, so that it is dropped after the store.
    pub(crate) _memory: GuestMemory,
}

impl State {
    /// Whether calls take the [longer paths](crate::observed) that count and announce what they do.
    #[inline(always)]
    pub(crate) const fn is_observed(&self) -> bool {
        self.events.is_some()
    }

    /// Measures the latency of a call until the result is dropped, if that is wanted.
    #[inline(always)]
    pub(crate) fn time(&self, operation: Operation) -> Option<Timer<'_>> {
        self.meter.as_ref()?.time(operation)
    }

    /// Counts a hit or a miss, if that is wanted.
    #[inline(always)]
    pub(crate) fn count_lookup(&self, is_hit: bool) {
        if let Some(meter) = &self.meter {
            meter.count_lookup(is_hit);
        }
    }

    /// Takes the events that wait in the store. The thread must have no shard.
    #[inline(always)]
    pub(crate) fn collect_events(&self) {
        if let Some(events) = &self.events {
            events.collect(&self.store);
        }
    }

    /// Checks that a user may name a key.
    #[inline(always)]
    pub(crate) fn check_key(key: &[u8]) -> Result<(), EngineError> {
        match key.len() {
            bytes if bytes > KEY_BYTES_MAX => Err(EngineError::KeyTooLong(bytes)),
            _ if key.starts_with(&MARK) => Err(EngineError::ReservedKey),
            _ => Ok(()),
        }
    }

    /// The hash of a key that a user may name.
    #[inline(always)]
    pub(crate) fn hash(&self, key: &[u8]) -> Result<KeyHash, EngineError> {
        Self::check_key(key).map(|()| self.store.hash(key))
    }

    /// Reads the clock, advances the time, and returns that.
    pub(crate) fn now(&self) -> WallTime {
        let wall = wall_time();
        let time = self.store.time();
        if wall > time { self.store.advance_time(wall) } else { time }
    }

    /// Whether a cell that is live at the store's time is so by the clock too.
    #[inline(always)]
    pub(crate) fn lasts(&self, cell: LiveCell<'_>) -> bool {
        cell.expires_at().is_none_or(|at| at > time_ahead() || at > self.now())
    }

    /// The value of a cell of database 0, unless it is a collection or belongs to an import.
    pub(crate) fn own_string<'c>(&self, cell: LiveCell<'c>) -> Result<&'c [u8], EngineError> {
        let value = string_of(cell)?;
        let is_position = self.log.is_some() && cell.key().starts_with(IMPORT_KEY_PREFIX.as_bytes());
        let is_held = cell.expires_at().is_some_and(|at| at.unheld() != at);
        if is_position || is_held { Err(EngineError::OfImport) } else { Ok(value) }
    }

    /// The error for a write that the store has refused.
    #[cold]
    pub(crate) fn refusal(&self, full: OutOfMemory) -> EngineError {
        match (full, &self.log) {
            (OutOfMemory::Disk, Some(log)) => log.refusal(),
            _ => EngineError::MemoryFull,
        }
    }

    /// Waits until all that this thread has written or read is saved. Each call does this before it returns or runs a
    /// closure, because the journals of all engines note that in the same place.
    #[inline(always)]
    pub(crate) fn await_saved(&self) -> Result<(), EngineError> {
        self.save(self.take_awaited())
    }

    /// Whether all that this thread has seen or changed is saved.
    #[inline(always)]
    pub(crate) fn awaits_nothing(&self) -> bool {
        self.store.journal().awaits_nothing()
    }

    /// The last unsaved group that this thread has written or read since the last call.
    #[inline(always)]
    pub(crate) fn take_awaited(&self) -> Option<u64> {
        self.log.as_ref().and_then(|_| self.store.journal().take_awaited())
    }

    /// Waits until this group is saved, if there is one.
    #[inline(always)]
    pub(crate) fn save(&self, group: Option<u64>) -> Result<(), EngineError> {
        match (group, &self.log) {
            (Some(group), Some(log)) => self.save_in(log, group),
            _ => Ok(()),
        }
    }

    #[inline(never)]
    fn save_in(&self, log: &Log, group: u64) -> Result<(), EngineError> {
        let saved = log.save(&self.store, group);
        // The writer may have stood still for long since it has reported, and its change needs a sync.
        self.housekeeping.end_rest();
        saved
    }
}

/// The clock of one write. The versions of a key rise because each is issued under its lock, above the last one.
#[inline(always)]
pub(crate) const fn clock() -> HybridClock {
    HybridClock::new(WriterId::new(WriterId::STANDALONE, 0).expect("there is a first worker"))
}

/// The expiry time of a key that is to live so long. A part of a millisecond counts as a whole one.
pub(crate) fn expiry_after(now: WallTime, lifetime: Duration) -> WallTime {
    now.after(lifetime.min(LIFETIME_MAX) + Duration::from_nanos(999_999))
}

#[inline(always)]
pub(crate) const fn check_value(value: &[u8]) -> Result<(), EngineError> {
    if value.len() > VALUE_BYTES_MAX_BOUND { Err(EngineError::ValueTooLong(value.len())) } else { Ok(()) }
}

/// The value of a cell, unless it is a collection.
#[inline(always)]
pub(crate) fn string_of(cell: LiveCell<'_>) -> Result<&[u8], EngineError> {
    if cell.value_type().is_collection() { Err(EngineError::WrongType) } else { Ok(cell.value()) }
}
