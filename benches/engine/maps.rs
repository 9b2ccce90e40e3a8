//! The engine's peers in memory, each used as its documentation advises.

use std::sync::Arc;
use std::time::Duration;

use annulus::{Engine, Eviction};
use annulus_tools::bench::{Key, Operation, Store, Subject, VALUE, key};

use crate::keys::Xxh3;

/// No key expires during a run.
const LIFETIME: Duration = Duration::from_secs(3600);

pub(crate) fn engine() -> Engine {
    Engine::builder().open().expect("a thread")
}

/// The maps without a limit, with so many keys.
pub(crate) fn all(keys: u64) -> [Subject; 5] {
    [
        Subject::with_keys("engine", keys, engine),
        Subject::with_keys("dashmap", keys, Dash::default),
        Subject::with_keys("papaya", keys, Papaya::default),
        Subject::with_keys("quick_cache", keys, || Quick::new(u64::MAX / 4)),
        Subject::with_keys("moka", keys, || Moka::new(moka::sync::Cache::builder())),
    ]
}

/// The maps without a limit that give each key a lifetime.
pub(crate) fn with_lifetimes() -> [Subject; 2] {
    [
        Subject::new("engine", || Expiring(engine())),
        Subject::new("moka", || Moka::new(moka::sync::Cache::builder().time_to_live(LIFETIME))),
    ]
}

/// Caches with room for as many of the `keys` as an engine holds in so many bytes.
pub(crate) fn caches(keys: u64, bytes: u64) -> [Subject; 3] {
    let open =
        move || Engine::builder().memory_limit(bytes).eviction(Eviction::All).open().expect("a thread");
    let entries = move || {
        let engine = open();
        (0..keys).for_each(|number| engine.write(&key(number), &VALUE));
        engine.len() as u64
    };
    [
        Subject::new("engine", open),
        Subject::new("moka", move || Moka::new(moka::sync::Cache::builder().max_capacity(entries()))),
        Subject::new("quick_cache", move || Quick::new(entries())),
    ]
}

struct Expiring(Engine);

impl Store for Expiring {
    fn read<T>(&self, key: &[u8], look: impl FnOnce(Option<&[u8]>) -> T) -> T {
        Store::read(&self.0, key, look)
    }

    fn write(&self, key: &[u8], value: &[u8]) {
        self.0.put_for(key, value, LIFETIME).expect("there is room");
    }

    fn remove(&self, key: &[u8]) {
        Store::remove(&self.0, key);
    }
}

#[derive(Default)]
struct Dash(dashmap::DashMap<Box<[u8]>, Box<[u8]>, Xxh3>);

impl Store for Dash {
    fn read<T>(&self, key: &[u8], look: impl FnOnce(Option<&[u8]>) -> T) -> T {
        look(self.0.get(key).as_deref().map(|it| &**it))
    }

    fn write(&self, key: &[u8], value: &[u8]) {
        // All values have the same length, so one is overwritten where it lies.
        if self.0.get_mut(key).map(|mut own| own.copy_from_slice(value)).is_none() {
            self.0.insert(key.into(), value.into());
        }
    }

    fn remove(&self, key: &[u8]) {
        self.0.remove(key);
    }
}

#[derive(Default)]
struct Papaya(papaya::HashMap<Box<[u8]>, Box<[u8]>, Xxh3>);

struct Pinned<'m>(papaya::HashMapRef<'m, Box<[u8]>, Box<[u8]>, Xxh3, papaya::LocalGuard<'m>>);

impl Store for Pinned<'_> {
    fn read<T>(&self, key: &[u8], look: impl FnOnce(Option<&[u8]>) -> T) -> T {
        look(self.0.get(key).map(|it| &**it))
    }

    fn write(&self, key: &[u8], value: &[u8]) {
        self.0.insert(key.into(), value.into());
    }

    fn remove(&self, key: &[u8]) {
        self.0.remove(key);
    }
}

impl Store for Papaya {
    fn read<T>(&self, key: &[u8], look: impl FnOnce(Option<&[u8]>) -> T) -> T {
        Pinned(self.0.pin()).read(key, look)
    }

    fn write(&self, key: &[u8], value: &[u8]) {
        Pinned(self.0.pin()).write(key, value);
    }

    fn remove(&self, key: &[u8]) {
        Pinned(self.0.pin()).remove(key);
    }

    /// One guard serves several operations.
    fn run(&self, operations: &[Operation]) -> usize {
        Pinned(self.0.pin()).run(operations)
    }
}

/// A read clones the value, which is therefore shared.
struct Quick(quick_cache::sync::Cache<Box<[u8]>, Arc<[u8]>, quick_cache::UnitWeighter, Xxh3>);

impl Quick {
    fn new(entries_max: u64) -> Self {
        let estimate = entries_max.min(1_000_000) as usize;
        let weighter = quick_cache::UnitWeighter;
        Self(quick_cache::sync::Cache::with(estimate, entries_max, weighter, Xxh3, Default::default()))
    }
}

impl Store for Quick {
    fn read<T>(&self, key: &[u8], look: impl FnOnce(Option<&[u8]>) -> T) -> T {
        look(self.0.get(key).as_deref())
    }

    fn write(&self, key: &[u8], value: &[u8]) {
        self.0.insert(key.into(), value.into());
    }

    fn remove(&self, key: &[u8]) {
        self.0.remove(key);
    }
}

type MokaBuilder = moka::sync::CacheBuilder<Box<[u8]>, Arc<[u8]>, moka::sync::Cache<Box<[u8]>, Arc<[u8]>>>;

/// A read clones the value here too.
struct Moka(moka::sync::Cache<Box<[u8]>, Arc<[u8]>, Xxh3>);

impl Moka {
    fn new(builder: MokaBuilder) -> Self {
        Self(builder.build_with_hasher(Xxh3))
    }
}

impl Store for Moka {
    fn read<T>(&self, key: &[u8], look: impl FnOnce(Option<&[u8]>) -> T) -> T {
        look(self.0.get(key).as_deref())
    }

    fn write(&self, key: &[u8], value: &[u8]) {
        self.0.insert(key.into(), value.into());
    }

    fn remove(&self, key: &[u8]) {
        self.0.invalidate(key);
    }

    fn fill(&self, keys: impl Iterator<Item = Key>, value: &[u8]) {
        keys.for_each(|key| self.write(&key, value));
        self.0.run_pending_tasks();
    }
}
