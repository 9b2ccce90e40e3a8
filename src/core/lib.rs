//! What the store and all other crates share: types, cells, patches, and the bytes of the records in a store's files.
//!
//! Invariant: nothing here knows a message, opens a socket or stores a value. Without the feature `store`, only what
//! clients need is built.

#[cfg(feature = "store")]
pub mod cell_size;
#[cfg(feature = "store")]
pub mod cells;
pub mod condition;
pub mod config;
pub mod encoding;
#[cfg(feature = "store")]
pub mod hybrid_clock;
#[cfg(feature = "store")]
pub mod invariant;
pub mod notification;
pub mod panics;
#[cfg(feature = "store")]
pub mod patch;
pub mod position;
#[cfg(feature = "store")]
pub mod seeded_bug;
pub mod space;
pub mod terminal;
pub mod types;
pub mod unpoisoned;
