//! The limits and times of this crate, by subject. Units are the last part of a name.

pub mod anti_entropy;
pub mod cache;
pub mod capture;
pub mod coordinator;
pub mod defragmentation;
pub mod durability;
pub mod mirror;
pub mod program;
pub mod purge;
pub mod recovery;
pub mod retired;
pub mod store;
pub mod streaming;
pub mod tracking;
pub mod turn;
pub mod work;
