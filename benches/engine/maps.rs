//! The engine and its peers behind one interface, each used as its documentation advises.

use std::hint::black_box;
use std::sync::Arc;
use std::time::Duration;

use annulus::{Engine, Eviction};

use crate::keys::Xxh3;

pub(crate) type Key = [u8; 16];
pub(crate) const VALUE: [u8; 64] = [b'v'; 64];

#[derive(Clone, Copy)]
pub(crate) enum Operation {
    Read(Key),
    Write(Key),
    Remove(Key),
}

pub(crate) trait Map: Send + Sync {
    /// Runs a few operations; returns how many reads have found their key. Each of those looks at the whole value.
    fn run(&self, operations: &[Operation]) -> usize;

    /// Finishes the work that it has put off.
    fn settle(&self) {}
}

pub(crate) const NAMES: [&str; 5] = ["engine", "dashmap", "papaya", "quick_cache", "moka"];

/// An empty map without a limit.
pub(crate) fn named(name: &str) -> Arc<dyn Map> {
    match name {
        "engine" => Arc::new(Engine::builder().open().expect("a thread")),
        "dashmap" => Arc::new(Dash::default()),
        "papaya" => Arc::new(Papaya::default()),
        "quick_cache" => Arc::new(quick_cache(u64::MAX / 4)),
        "moka" => Arc::new(Moka::new(None)),
        _ => panic!("no map is called {name}"),
    }
}

/// The maps whose keys can have a lifetime.
pub(crate) const NAMES_WITH_LIFETIMES: [&str; 2] = ["engine", "moka"];

/// No key expires during a run.
const LIFETIME: Duration = Duration::from_secs(3600);

/// An empty map without a limit, which gives each key a lifetime.
pub(crate) fn with_lifetimes(name: &str) -> Arc<dyn Map> {
    match name {
        "engine" => Arc::new(Expiring(Engine::builder().open().expect("a thread"))),
        "moka" => Arc::new(Moka(moka::sync::Cache::builder().time_to_live(LIFETIME).build_with_hasher(Xxh3))),
        _ => panic!("no map with lifetimes is called {name}"),
    }
}

pub(crate) fn engine_cache(bytes: u64) -> Engine {
    Engine::builder().memory_limit(bytes).eviction(Eviction::All).open().expect("a thread")
}

#[inline(always)]
pub(crate) fn look_at(value: Option<&[u8]>) -> usize {
    usize::from(value.is_some_and(|value| black_box(value) == VALUE))
}

#[inline(always)]
fn each(
    operations: &[Operation],
    read: impl Fn(&[u8]) -> usize,
    write: impl Fn(&[u8]),
    remove: impl Fn(&[u8]),
) -> usize {
    let mut found = 0;
    for operation in operations {
        match operation {
            Operation::Read(key) => found += read(key),
            Operation::Write(key) => write(key),
            Operation::Remove(key) => remove(key),
        }
    }
    found
}

impl Map for Engine {
    fn run(&self, operations: &[Operation]) -> usize {
        each(
            operations,
            |key| self.read(key, look_at).expect("a string"),
            |key| self.put(key, VALUE).expect("there is room"),
            |key| _ = self.remove(key).expect("a valid key"),
        )
    }
}

struct Expiring(Engine);

impl Map for Expiring {
    fn run(&self, operations: &[Operation]) -> usize {
        each(
            operations,
            |key| self.0.read(key, look_at).expect("a string"),
            |key| self.0.put_for(key, VALUE, LIFETIME).expect("there is room"),
            |key| _ = self.0.remove(key).expect("a valid key"),
        )
    }
}

type Dash = dashmap::DashMap<Box<[u8]>, Box<[u8]>, Xxh3>;

impl Map for Dash {
    fn run(&self, operations: &[Operation]) -> usize {
        let write = |key: &[u8]| {
            // A value of the same length is overwritten where it lies.
            if self.get_mut(key).map(|mut value| value.copy_from_slice(&VALUE)).is_none() {
                self.insert(key.into(), VALUE.into());
            }
        };
        each(
            operations,
            |key| look_at(self.get(key).as_deref().map(|it| &**it)),
            write,
            |key| drop(self.remove(key)),
        )
    }
}

type Papaya = papaya::HashMap<Box<[u8]>, Box<[u8]>, Xxh3>;

impl Map for Papaya {
    fn run(&self, operations: &[Operation]) -> usize {
        // One guard serves several operations.
        let map = self.pin();
        each(
            operations,
            |key| look_at(map.get(key).map(|it| &**it)),
            |key| _ = map.insert(key.into(), VALUE.into()),
            |key| _ = map.remove(key),
        )
    }
}

/// A read clones the value, which is therefore shared.
type Quick = quick_cache::sync::Cache<Box<[u8]>, Arc<[u8]>, quick_cache::UnitWeighter, Xxh3>;

pub(crate) fn quick_cache(entries_max: u64) -> Quick {
    let estimate = entries_max.min(1_000_000) as usize;
    Quick::with(estimate, entries_max, quick_cache::UnitWeighter, Xxh3, Default::default())
}

impl Map for Quick {
    fn run(&self, operations: &[Operation]) -> usize {
        each(
            operations,
            |key| look_at(self.get(key).as_deref()),
            |key| self.insert(key.into(), VALUE.into()),
            |key| drop(self.remove(key)),
        )
    }
}

/// A read clones the value here too.
pub(crate) struct Moka(moka::sync::Cache<Box<[u8]>, Arc<[u8]>, Xxh3>);

impl Moka {
    pub(crate) fn new(entries_max: Option<u64>) -> Self {
        let builder = moka::sync::Cache::builder();
        Self(
            entries_max
                .into_iter()
                .fold(builder, moka::sync::CacheBuilder::max_capacity)
                .build_with_hasher(Xxh3),
        )
    }
}

impl Map for Moka {
    fn run(&self, operations: &[Operation]) -> usize {
        each(
            operations,
            |key| look_at(self.0.get(key).as_deref()),
            |key| self.0.insert(key.into(), VALUE.into()),
            |key| self.0.invalidate(key),
        )
    }

    fn settle(&self) {
        self.0.run_pending_tasks();
    }
}
