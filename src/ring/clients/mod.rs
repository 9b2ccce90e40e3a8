//! Turns the requests of clients into operations on replicas, and starts those.

pub(super) mod batching;
mod blocking;
pub(super) mod command_batch;
mod local_reads;
pub(super) mod native;
pub(super) mod programs;
pub(super) mod requests;
pub(super) mod scans;
mod visitors;
