//! The store of Annulus in your own process: see [`Engine`].
//!
//! Invariant: no closure of a user runs while the thread has a lock or an epoch of the store, so a closure may panic,
//! block, or call the engine again.
//!
//! ```text
//! callers ─► store ─► journal ─► log: written by whichever caller waits for it
//!              ▲                  ▲
//!              └── maintenance ───┘  one thread: expiry, freed memory, syncs, snapshots
//! ```
#![allow(clippy::disallowed_methods, reason = "no event loop tells an engine the time")]

mod batch;
mod builder;
mod clock;
mod computations;
mod compute;
mod computed;
pub mod config;
mod directory;
mod each;
mod error;
mod events;
mod fork;
mod housekeeping;
mod lifetimes;
mod listener;
mod lock;
mod log;
pub(crate) mod maintenance;
mod meter;
mod modify;
mod observed;
mod read;
mod retain;
mod snapshots;
mod state;
mod statistics;
mod write;

use std::sync::Arc;

pub use batch::WriteBatch;
pub use builder::EngineBuilder;
pub use computed::Computed;
pub use error::EngineError;
pub use listener::EngineEvent;
pub use read::Entries;
pub use statistics::{Latencies, Statistics};
pub use write::Change;

use crate::fork::Origin;
use crate::maintenance::Maintenance;
use crate::meter::Operation;
use annulus_core::space::Space;
use annulus_store::LockMode;
use state::State;

/// A key-value store in this process, whose keys and values are bytes.
///
/// Threads share it by a reference or an [`Arc`]. Each call takes effect at one moment, unless it says otherwise. Reads
/// take no lock, and a write locks only the shards of its keys, of which there are thousands. A thread of the engine
/// removes expired keys and writes snapshots. It registers handlers for `fork`, and changes no other state of the
/// process, such as signal handlers, logging or the allocator.
///
/// With a [directory](EngineBuilder::directory), a call returns when all that it has written or read is saved. The
/// engine's keys are then the strings of database 0 for a node with that `--data-dir`.
pub struct Engine {
    state: Arc<State>,
    maintenance: Option<Maintenance>,
    origin: Origin,
}

impl Engine {
    /// Begins to describe an engine. Without any setting, it has no limit and is temporary: its keys end with it.
    #[must_use]
    pub fn builder() -> EngineBuilder {
        EngineBuilder::default()
    }

    /// The number of keys, including those that have expired within the last moments. Beside threads that add or
    /// remove keys, it may lock all shards for a moment.
    #[must_use]
    pub fn len(&self) -> usize {
        let count = self.state.store.count_at_once(Space::DEFAULT, LockMode::Sleeps).expect("it has slept");
        // The writers report a change that cannot be saved.
        let _ = self.state.await_saved();
        count
    }

    /// Whether that number is 0.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The bytes of keys, values and tables, which the [memory limit](EngineBuilder::memory_limit) counts.
    #[must_use]
    pub fn used_bytes(&self) -> u64 {
        self.state.store.memory().used_bytes()
    }

    /// What the engine has done since it was opened; `None` unless its builder has asked for
    /// [statistics](EngineBuilder::statistics). Calls of other threads go on meanwhile, so the numbers need not be
    /// those of one moment.
    #[must_use]
    pub fn statistics(&self) -> Option<Statistics> {
        let state = &self.state;
        let mut statistics = state.meter.as_ref()?.total();
        statistics.evictions = state.store.cache().evictor().evicted();
        state.collect_events();
        let events = state.events.as_ref().expect("an engine with statistics is observed");
        statistics.expirations = events.expirations();
        statistics.dropped_events = events.dropped();
        Some(statistics)
    }

    /// Waits until all writes so far survive a loss of power. Without a directory it does nothing.
    ///
    /// # Errors
    /// [`EngineError::Unsaved`], also if a file of the directory is gone, or [`EngineError::Forked`].
    pub fn sync(&self) -> Result<(), EngineError> {
        let _timer = self.state.time(Operation::Sync);
        self.state.log.as_ref().map_or(Ok(()), |log| log.sync(&self.state.store))
    }

    /// Syncs and unlocks the directory. Dropping the engine does the same, but cannot report an error.
    ///
    /// # Errors
    /// Those of [`sync`](Self::sync).
    pub fn close(mut self) -> Result<(), EngineError> {
        self.stop()
    }

    fn stop(&mut self) -> Result<(), EngineError> {
        let Some(maintenance) = self.maintenance.take() else { return Ok(()) };
        if self.origin.is_ancestor() {
            // The thread does not exist here, and the files are the parent's.
            std::mem::forget((maintenance, Arc::clone(&self.state)));
            return self.state.log.as_ref().map_or(Ok(()), |_| Err(EngineError::Forked));
        }
        maintenance.stop(&self.state);
        let Some(log) = &self.state.log else { return Ok(()) };
        let handed_over = self.state.hand_over_lifetimes();
        self.state.collect_events();
        log.end(&self.state.store).and(handed_over)
    }
}

impl Drop for Engine {
    fn drop(&mut self) {
        // Each write has told its caller whether it was saved.
        let _ = self.stop();
    }
}

impl std::fmt::Debug for Engine {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Engine").field("used_bytes", &self.used_bytes()).finish_non_exhaustive()
    }
}

// No closure runs in the middle of a change, so its panic leaves nothing half done.
impl std::panic::RefUnwindSafe for Engine {}
impl std::panic::UnwindSafe for Engine {}
