//! Logs what the rules of a user have refused within a transaction or script.
//!
//! Invariant: the node of the client logs a refusal, before the client gets the reply, and also if the client has left.

use std::net::SocketAddr;

use crate::client_line::{Traffic, describe};
use crate::worker_context::WorkerContext;
use annulus_program::rights::Refused;
use annulus_shared::session::Session;

/// Logs refusals for the client with this session and address, if it is still there.
#[inline]
pub fn log_refusals(
    worker: &WorkerContext,
    client: Option<(&Session, Option<SocketAddr>)>,
    refusals: &[Refused],
) {
    if !refusals.is_empty() {
        log(worker, client, refusals);
    }
}

#[cold]
fn log(worker: &WorkerContext, client: Option<(&Session, Option<SocketAddr>)>, refusals: &[Refused]) {
    let users = &worker.shared.users;
    let Some((session, peer)) = client else { return users.record_without_client(worker.time, refusals) };
    let line = describe(session, &Traffic::of(session, peer, worker.now, &worker.shared));
    for refused in refusals {
        users.record_refusal(worker.now, worker.time.wall(), refused.into(), peer, &line);
    }
}
