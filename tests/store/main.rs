//! The tests of the store that need only its public operations.

mod scan;
mod versions;

use annulus_core::config::{ShardCount, StoreConfig};
use annulus_core::hybrid_clock::HybridClock;
use annulus_core::types::WriterId;
use annulus_store::Store;
use annulus_value::mutation::{Mutation, NewValue};

fn store(shards: usize) -> Store {
    Store::new(&StoreConfig {
        shards: ShardCount::new(shards).expect("a power of two"),
        ..StoreConfig::default()
    })
}

/// A writer with its own clock.
struct Writer<'s>(&'s Store, HybridClock);

impl<'s> Writer<'s> {
    fn new(store: &'s Store, number: u32) -> Self {
        Self(store, HybridClock::new(WriterId(number)))
    }

    /// Returns whether the key has existed.
    fn change(&mut self, key: &[u8], mutation: Mutation<'_>) -> bool {
        self.0
            .update(self.0.hash(key), key, &mut self.1, |cell| (mutation, cell.is_some()))
            .expect("there is no limit")
            .answer
    }

    fn put(&mut self, key: &[u8], value: &[u8]) {
        self.change(key, Mutation::string(NewValue::Bytes(value), None));
    }

    fn remove(&mut self, key: &[u8]) -> bool {
        self.change(key, Mutation::Remove)
    }
}
