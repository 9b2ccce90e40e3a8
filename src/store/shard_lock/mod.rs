//! How a thread waits for the lock of a shard: how long it tries, and the queue in which it sleeps.

pub(crate) mod congestion;
pub(crate) mod keeper;
pub(crate) mod mode;
pub mod shard_queue;
