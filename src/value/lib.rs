//! Values: the structure of collections, the changes that the store applies, and the bounds of work on them.
//!
//! Invariant: everything here is a function of its arguments, and knows neither the store nor a command.

pub mod budget;
pub mod collection;
pub mod config;
pub mod demand;
pub mod glob;
pub mod hash;
pub mod keyspace;
pub mod mutation;
pub mod string;
