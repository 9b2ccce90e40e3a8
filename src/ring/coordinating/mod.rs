//! Runs this worker's coordinator: the operations in progress, their effects, and who waits for them.

pub(crate) mod cache;
pub(super) mod evaluation;
pub(super) mod local;
pub(super) mod messages;
pub(super) mod operations;
pub(super) mod outbox;
pub(super) mod replica_requests;
pub(super) mod replies;
pub(super) mod turn;
