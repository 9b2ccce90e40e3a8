//! The limits and times of this crate, by subject. Units are the last part of a name.

pub mod anti_entropy;
pub mod background;
pub mod blocking;
pub mod cache;
pub mod channels;
pub mod control;
pub mod coordinator;
pub mod gossip;
pub mod link;
pub mod mirror;
pub mod proxy;
pub mod streaming;
pub mod topology;
pub mod turn;
