//! The limits and times of this crate, by subject. Units are the last part of a name.

pub mod anti_entropy;
pub mod buffers;
pub mod capture;
pub mod channels;
pub mod coordinator;
pub mod durability;
pub mod link;
pub mod metrics;
pub mod mirror;
pub mod topology;
pub mod tracking;
pub mod turn;
pub mod wire;
pub mod work;
