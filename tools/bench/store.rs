//! The trait by which a store takes part in a bench, and the stores of a bench with their names.
//!
//! Invariant: the calls of a store are compiled into the loop that is measured. Only a batch of operations is a dynamic
//! call.

use std::cell::LazyCell;
use std::hint::black_box;
use std::sync::Arc;

use annulus_engine::Engine;

use super::draws::{Key, key, keys};

/// The value of every key.
pub const VALUE: [u8; 64] = [b'v'; 64];

/// What a load does with a key.
#[derive(Clone, Copy, Debug)]
pub enum Operation {
    /// Compares its value with [`VALUE`].
    Read(Key),
    /// Sets it to [`VALUE`].
    Write(Key),
    /// Removes it.
    Remove(Key),
}

/// A map of bytes to bytes, which several threads use at once. A method may panic if the store fails.
pub trait Store {
    /// Passes the value of a key to `look`, or `None` if the key is absent, and returns what `look` returns.
    fn read<T>(&self, key: &[u8], look: impl FnOnce(Option<&[u8]>) -> T) -> T;

    /// Sets a key, whether or not it exists.
    fn write(&self, key: &[u8], value: &[u8]);

    /// Removes a key, if it exists.
    fn remove(&self, key: &[u8]);

    /// Sets all `keys` to `value` before a load. It is not measured, so a store that saves should use one transaction.
    fn fill(&self, keys: impl Iterator<Item = Key>, value: &[u8]) {
        keys.for_each(|key| self.write(&key, value));
    }

    /// Runs a few operations in their order, and returns how many reads have found [`VALUE`]. A store overrides this
    /// only if several operations can share something, such as a guard.
    #[inline]
    fn run(&self, operations: &[Operation]) -> usize {
        let mut found = 0;
        for operation in operations {
            match operation {
                Operation::Read(key) => {
                    found +=
                        usize::from(self.read(key, |value| value.is_some_and(|it| black_box(it) == VALUE)));
                }
                Operation::Write(key) => self.write(key, &VALUE),
                Operation::Remove(key) => self.remove(key),
            }
        }
        found
    }
}

impl Store for Engine {
    #[inline]
    fn read<T>(&self, key: &[u8], look: impl FnOnce(Option<&[u8]>) -> T) -> T {
        Self::read(self, key, look).expect("the key holds a string")
    }

    #[inline]
    fn write(&self, key: &[u8], value: &[u8]) {
        self.put(key, value).expect("there is room");
    }

    #[inline]
    fn remove(&self, key: &[u8]) {
        Self::remove(self, key).expect("the key is valid");
    }

    fn fill(&self, keys: impl Iterator<Item = Key>, value: &[u8]) {
        let mut pairs = keys.map(|key| (key, value)).peekable();
        while pairs.peek().is_some() {
            self.put_each(&Vec::from_iter(pairs.by_ref().take(1024))).expect("there is room");
        }
    }
}

/// [`Store::run`] of a filled store.
pub type Runner = Arc<dyn Fn(&[Operation]) -> usize + Send + Sync>;
type Opening = Box<dyn FnOnce() -> Result<Runner, String>>;

/// A store with its name. It is opened and filled when its first case runs, and dropped with this value.
pub struct Subject {
    pub(super) name: String,
    runner: LazyCell<Result<Runner, String>, Opening>,
}

impl Subject {
    /// The empty store that `open` returns.
    pub fn new<S: Store + Send + Sync + 'static>(name: &str, open: impl FnOnce() -> S + 'static) -> Self {
        Self::with_keys(name, keys(), open)
    }

    /// The same with another number of keys than the loads use, for a case that a bench makes itself.
    pub fn with_keys<S: Store + Send + Sync + 'static>(
        name: &str,
        keys: u64,
        open: impl FnOnce() -> S + 'static,
    ) -> Self {
        let filled = move || {
            let store = open();
            check(&store)?;
            store.fill((0..keys).map(key), &VALUE);
            Ok(Arc::new(move |operations: &[Operation]| store.run(operations)) as Runner)
        };
        Self { name: name.to_owned(), runner: LazyCell::new(Box::new(filled)) }
    }

    /// An `annulus::Engine` without a limit or a directory, under the name `engine`.
    #[must_use]
    pub fn engine() -> Self {
        Self::new("engine", || Engine::builder().open().expect("the engine can start its thread"))
    }

    /// The name of its cases.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Opens and fills the store if that has not happened, and returns its [`Store::run`].
    ///
    /// # Errors
    /// The store does not behave as a map.
    pub fn runner(&self) -> Result<Runner, String> {
        (*self.runner).clone()
    }
}

/// All values of the loads are equal, so the loads would not notice a store that ignores overwrites or removals.
fn check(store: &impl Store) -> Result<(), String> {
    let own = key(0);
    let expect = |expected: Option<&[u8]>, after: &str| {
        let is_right = store.read(&own, |value| value == expected);
        is_right.then_some(()).ok_or_else(|| format!("a read has returned a wrong result after {after}"))
    };
    store.write(&own, &[b'1'; VALUE.len()]);
    expect(Some(&[b'1'; VALUE.len()]), "a write")?;
    store.write(&own, &VALUE);
    expect(Some(&VALUE), "an overwrite")?;
    store.remove(&own);
    expect(None, "a removal")
}
