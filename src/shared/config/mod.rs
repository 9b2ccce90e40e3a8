//! The limits and times of this crate, by subject. Units are the last part of a name.

pub mod balancing;
pub mod blocking;
pub mod durability;
pub mod metrics;
pub mod purge;
pub mod trace;
pub mod users;
pub mod work;
