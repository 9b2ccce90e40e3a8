//! Histories of clients' operations on a store, and checkers for them.
//!
//! A simulator or load generator records a [`History`]; a checker returns a [`Verdict`] about the history of one key.
//! [`linearizability`] checks keys with only linearizable operations, and [`regularity`] checks the guarantees of
//! quorum reads and writes. [`serializability`] checks transactions on several keys, which have a history of their own.
//! Invariant: a history contains only what clients observed, and checkers raise no false alarms: if a history is
//! inconclusive, they say nothing or return that it is undecided. This module does not depend on the implementation of
//! the store.

pub mod linearizability;
mod operation;
mod record;
pub mod regularity;
pub mod serializability;
mod timeline;
mod value;
mod verdict;

pub use operation::{
    Answer, ClientId, Invocation, Key, ObservedOutcome, Operation, Precondition, VersionRank,
};
pub use record::{History, InvocationId, KeyHistory};
pub use value::{Value, Values};
pub use verdict::{Guarantee, Undecided, Verdict, Violation};
