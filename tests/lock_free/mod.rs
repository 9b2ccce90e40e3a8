//! Reads without locks are right in every order in which threads can meet, and go on beside a writer that stands still.
#![allow(clippy::unwrap_used)]

mod freeing;
mod model;
mod orders;
mod shard_queue;
mod stopped;
