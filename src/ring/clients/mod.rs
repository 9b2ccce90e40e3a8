//! Turns the requests of clients into operations on replicas, and starts those.

mod blocking;
pub(super) mod lane;
mod local_reads;
pub(super) mod native;
pub(super) mod programs;
pub(super) mod requests;
pub(super) mod scans;
pub(super) mod series;
mod visitors;
