//! Turns the requests of clients into operations on replicas, and their outcomes into replies.

mod blocking;
pub(super) mod combining;
mod given;
pub(super) mod key_operation;
pub(super) mod lane;
mod local_reads;
pub(super) mod multi_key;
pub(super) mod native;
pub(super) mod pending_replies;
pub(super) mod programs;
pub(super) mod reply_to;
pub(super) mod requests;
pub(super) mod scans;
pub(super) mod series;
mod visitors;
mod window;
