//! The settings of an engine, and its start.

use std::hash::{BuildHasher, RandomState};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use crate::Engine;
use crate::clock::wall_time;
use crate::computations::Computations;
use crate::config::LIFETIME_MAX;
use crate::directory::Directory;
use crate::error::EngineError;
use crate::events::Events;
use crate::fork::Origin;
use crate::housekeeping::{Housekeeping, StoreKeeper};
use crate::listener::{EngineEvent, EventSender, Listener};
use crate::log::Log;
use crate::maintenance::Maintenance;
use crate::meter::Meter;
use crate::snapshots::Snapshots;
use crate::state::State;
use annulus_core::config::{Durability, Eviction, SHARDS_DEFAULT, ShardCount, StoreConfig};
use annulus_store::{GuestMemory, Store};

/// The lowest memory limit.
const MEMORY_BYTES_LEAST: u64 = 1 << 20;

/// An engine with a low limit has a shard for about so many bytes of it, so that their heads stay in a core's cache, …
const BYTES_PER_SHARD: u64 = 64 << 10;

/// … but at least so many.
const SHARDS_LEAST: usize = 256;

/// The settings of an [`Engine`].
#[derive(Clone, Default, Debug)]
pub struct EngineBuilder {
    store: StoreConfig,
    directory: Option<(PathBuf, Durability)>,
    time_to_idle: Option<Duration>,
    recompute_after: Option<Duration>,
    has_statistics: bool,
    has_latencies: bool,
    listener: Option<Listener>,
}

impl EngineBuilder {
    /// Limits the bytes of keys, values and tables; at least 1 MiB. Without [eviction](Self::eviction), a write beyond
    /// the limit fails.
    #[must_use]
    pub const fn memory_limit(mut self, bytes: u64) -> Self {
        self.store.memory_bytes_max = Some(bytes);
        self
    }

    /// Sets which keys are removed to make room at the memory limit, the least used ones first. Collections and
    /// the other databases in the directory of a node are never removed, and count toward the limit.
    #[must_use]
    pub const fn eviction(mut self, eviction: Eviction) -> Self {
        self.store.eviction = eviction;
        self
    }

    /// Removes a key that was neither read nor written for this time, also if its lifetime is longer. That counts as
    /// its expiry. The time is approximate: a key may stay a third longer, and all times begin anew in `open`.
    #[must_use]
    pub const fn time_to_idle(mut self, time: Duration) -> Self {
        self.time_to_idle = Some(time);
        self
    }

    /// Sets how long the callers of [`Engine::get_or_compute`] wait for another one's closure, before one of them
    /// runs its own closure too. By default that is 5 seconds, or less after such a run has overtaken the first one.
    #[must_use]
    pub const fn recompute_after(mut self, time: Duration) -> Self {
        self.recompute_after = Some(time);
        self
    }

    /// Loads the keys from a directory, which is created if it is missing, and saves all changes there. A write that
    /// has returned survives the end of the process. With [`Durability::Always`] it survives a loss of power too, and
    /// with [`Durability::Interval`] it does so after about 100 ms.
    #[must_use]
    pub fn directory(mut self, path: impl Into<PathBuf>, durability: Durability) -> Self {
        self.directory = Some((path.into(), durability));
        self
    }

    /// Counts hits, misses, evictions and expirations for [`Engine::statistics`]. That makes calls slower, but reads
    /// of different threads still write to no common cache line.
    #[must_use]
    pub const fn statistics(mut self) -> Self {
        self.has_statistics = true;
        self
    }

    /// Keeps [statistics](Self::statistics), and adds a histogram of the latencies of each method. Each call then
    /// reads the clock twice.
    #[must_use]
    pub const fn latencies(mut self) -> Self {
        self.has_latencies = true;
        self.statistics()
    }

    /// Tells `listener` of each key that is evicted or expires, in their order. It replaces an earlier listener.
    ///
    /// It runs on a thread of its own and under no lock, so it may block, panic or use the engine. Up to 4 MiB of
    /// events wait for it. Further ones are dropped, and [`EngineEvent::Dropped`] tells it their number. To close the
    /// engine does not wait for the listener, which gets the last events afterwards. It does not run in a child of
    /// `fork`.
    #[must_use]
    pub fn listener(mut self, listener: impl Fn(EngineEvent) + Send + Sync + 'static) -> Self {
        self.listener =
            Some(Listener { call: Arc::new(move |event, _| listener(event)), wants_values: false });
        self
    }

    /// Does what [`listener`](Self::listener) does, and also passes the value that the key has had. That is `None` for
    /// a collection, and for an event without a key. Values count toward the bytes that may wait.
    #[must_use]
    pub fn listener_with_values(
        mut self,
        listener: impl Fn(EngineEvent, Option<Vec<u8>>) + Send + Sync + 'static,
    ) -> Self {
        self.listener = Some(Listener { call: Arc::new(listener), wants_values: true });
        self
    }

    /// Opens the engine.
    ///
    /// # Errors
    /// [`EngineError`]: a setting is invalid, or the directory is in use, damaged, or belongs to a cluster.
    pub fn open(self) -> Result<Engine, EngineError> {
        self.check().map_err(EngineError::Setting)?;
        let origin = Origin::here().map_err(EngineError::Thread)?;
        let shards = self.store.memory_bytes_max.map_or(SHARDS_DEFAULT, |bytes| {
            ((bytes / BYTES_PER_SHARD).min(SHARDS_DEFAULT as u64) as usize)
                .next_power_of_two()
                .max(SHARDS_LEAST)
        });
        let shards = ShardCount::new(shards).expect("it is a power of two within the bounds");
        // With a secret seed, nobody can choose keys that are all in one shard.
        let config = StoreConfig { hash_seed: RandomState::new().hash_one(()), shards, ..self.store };
        let memory = GuestMemory::begin(config.memory_bytes_max);
        let (store, log, snapshots) = match self.directory {
            None => (Store::new(&config), None, None),
            Some((path, durability)) => {
                let directory = Directory::open(&path)?;
                let now = wall_time();
                let (store, loaded) = directory.load(&config, now)?;
                let log = Log::begin(&directory, &loaded, durability, origin)
                    .map_err(|error| directory.failure(error))?;
                store.journal().begin(loaded.group);
                store.journal().record_all_expiry();
                // Each call waits until its changes are saved, so the journal holds one write of each thread at most.
                store.journal().set_writers_wait();
                store.loading().remove_expired(now);
                store.cache().evict_only_plain_strings();
                let snapshots = Snapshots::new(directory, loaded.snapshot, &store, &log);
                (store, Some(log), Some(snapshots))
            }
        };
        let sender = self.listener.map(|listener| EventSender::start(listener, origin));
        let sender = sender.transpose().map_err(EngineError::Thread)?;
        let is_observed = self.has_statistics || sender.is_some();
        let state = Arc::new(State {
            computations: Computations::new(self.recompute_after),
            housekeeping: Housekeeping::begin(&store, self.time_to_idle.map(|time| time.min(LIFETIME_MAX))),
            meter: self.has_statistics.then(|| Meter::new(self.has_latencies)),
            events: is_observed.then(|| Box::new(Events::begin(&store, sender).into())),
            store,
            log,
            _memory: memory,
        });
        state.store.set_keeper(StoreKeeper(Arc::downgrade(&state)));
        state.now();
        let maintenance = Maintenance::start(&state, snapshots).map_err(EngineError::Thread)?;
        Ok(Engine { state, maintenance: Some(maintenance), origin })
    }

    fn check(&self) -> Result<(), &'static str> {
        match (self.store.memory_bytes_max, &self.directory) {
            (Some(..MEMORY_BYTES_LEAST), _) => {
                Err("the memory limit counts bytes, and must be at least 1 MiB")
            }
            (None, _) if self.store.eviction != Eviction::Never => {
                Err("eviction begins at the memory limit: set one, or leave the eviction out")
            }
            (_, Some((_, Durability::None))) => Err(
                "with `Durability::None` nothing would be saved: choose another, or leave the directory out",
            ),
            (_, Some((path, _))) if path.as_os_str().is_empty() => Err("the path of the directory is empty"),
            _ if self.time_to_idle == Some(Duration::ZERO) => {
                Err("with a time to idle of 0 no key would stay: choose a longer one, or leave it out")
            }
            _ => Ok(()),
        }
    }
}
