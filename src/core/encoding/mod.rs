//! The bytes of cells and of the records in a store's files, and the primitives of all other formats.
//!
//! Invariant: received bytes never cause a panic, and lengths that they declare never cause an allocation.

#![expect(missing_docs, reason = "the primitives name themselves")]

#[cfg(feature = "store")]
pub mod cell;
pub mod codec;
pub mod error;
#[cfg(feature = "store")]
pub mod logged_groups;
#[cfg(feature = "store")]
pub mod record;
