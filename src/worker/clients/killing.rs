//! Lists or closes the connections of a worker that a filter of CLIENT LIST or CLIENT KILL names.
//!
//! Invariant: a connection runs nothing further, and is closed behind the reply to a command that has begun. A client
//! that is proxied counts only on the node that has its present session.

use std::sync::atomic::Ordering;

use crate::clients::connection::traffic;
use crate::state::features::{Connection, Connections};
use annulus_command::{CommandError, Dialect, refuse};
use annulus_core::seeded_bug::seeded_bug;
use annulus_execute::client_line;
use annulus_execute::worker_context::WorkerContext;
use annulus_protocol::codec::resp::{RespVersion, reply};
use annulus_protocol::metrics::ErrorKind;
use annulus_shared::session::Session;
use annulus_shared::session::client_filter::{Candidate, ClientFilter};
use annulus_shared::session::readiness::Readiness;

pub(crate) fn matches_filter(connection: &Connection, worker: &WorkerContext, filter: &ClientFilter) -> bool {
    let session = &connection.session;
    let ends = &|| worker.shared.clients.ends_of(connection.peer, session.details.local.as_deref());
    let age_s = session.details.age(worker.now).as_secs();
    let idle_s = worker.now.nanos_since(connection.active_at) / 1_000_000_000;
    connection.half_closed_since.is_none()
        && !matches!(session.readiness, Readiness::PassedOn | Readiness::AwaitsSession)
        && filter.matches(&Candidate { session, age_s, idle_s, is_unix: connection.peer.is_none(), ends })
}

/// Its line in CLIENT LIST.
pub(crate) fn list_line(connection: &Connection, worker: &WorkerContext) -> String {
    client_line::describe(&connection.session, &traffic(connection, worker.now, &worker.shared))
}

/// The ids and lines of the matching connections.
pub(crate) fn list_clients(
    connections: &Connections,
    worker: &WorkerContext,
    filter: &ClientFilter,
) -> Vec<(u64, String)> {
    let matching = connections.slab.iter().filter(|(_, it)| matches_filter(it, worker, filter));
    matching.map(|(_, connection)| (connection.session.id, list_line(connection, worker))).collect()
}

/// Closes the matching connections that the kill `concerns`, and returns their number.
pub(crate) fn kill_clients(
    connections: &mut Connections,
    worker: &WorkerContext,
    filter: &ClientFilter,
    concerns: impl Fn(&Session) -> bool,
) -> u64 {
    let matching =
        connections.slab.iter().filter(|(_, it)| concerns(&it.session) && matches_filter(it, worker, filter));
    let slots: Vec<usize> = matching.map(|(slot, _)| slot).collect();
    for &slot in &slots {
        if connections.slab[slot].session.readiness.is_before_request() {
            connections.close(worker, slot);
        } else {
            connections.close_behind_replies(worker, slot);
        }
    }
    slots.len() as u64
}

/// Encodes the reply to a kill. The form with only an address is not counted.
pub(crate) fn answer_kill(
    worker: &mut WorkerContext,
    closed: u64,
    is_counted: bool,
    version: RespVersion,
    out: &mut Vec<u8>,
) {
    match (is_counted, closed) {
        (true, _) => reply::integer(out, closed as i64),
        (false, 0) => {
            worker.recorder.error(ErrorKind::Command, None);
            refuse(Dialect::Resp(version), "", &CommandError::NoSuchClient, out);
        }
        (false, _) => reply::ok(out),
    }
}

/// Gives up the command of a connection, and closes the connection behind its earlier replies.
pub(crate) fn cut_off(connections: &mut Connections, worker: &mut WorkerContext, slot: usize) {
    connections.record_cut(worker, slot, "its command has not ended in time for a change of the primary");
    connections.leave_task(worker.now, slot);
    connections.close_behind_replies(worker, slot);
}

/// Whether a session that has just arrived has escaped one of the kills after this one.
pub(crate) fn has_escaped_kill(
    connections: &Connections,
    worker: &WorkerContext,
    slot: usize,
    after: u64,
) -> bool {
    seeded_bug!(ProxiedSessionEscapesKill => return false);
    let missed = worker.shared.kills.between(after, worker.shared.kills.last());
    let found = missed.iter().find(|(_, kill)| matches_filter(&connections.slab[slot], worker, &kill.filter));
    found.inspect(|(_, kill)| _ = kill.closed[connections.index].fetch_add(1, Ordering::Relaxed)).is_some()
}
