//! LATENCY TRACE.

use std::sync::PoisonError;

use crate::execute::context::Context;
use annulus_command::CommandError;
use annulus_core::config::trace::READERS_MAX;
use annulus_core::message::trace::Head;
use annulus_core::protocol::resp::reply;

/// Makes the client a reader of the trace, and returns the records that it has not taken yet.
pub(crate) fn trace(Context { engine, session, out, .. }: &mut Context<'_>) -> Result<(), CommandError> {
    session.trace = session.trace.take().or_else(|| engine.shared.traces.add_reader());
    let unread = session.trace.as_ref().ok_or(CommandError::TraceReaders(READERS_MAX))?;
    let records = std::mem::take(&mut *unread.lock().unwrap_or_else(PoisonError::into_inner));
    let snapshot = engine.shared.cluster.as_ref().map(|cluster| cluster.snapshot());
    let nodes = snapshot.iter().flat_map(|snapshot| &snapshot.topology.nodes);
    let nodes = nodes.map(|(number, node)| (*number, node.name.to_string())).collect();
    let head = Head { now: engine.time.now(), peer: engine.peer, nodes }.encoded();
    reply::bulk_head(out.bytes(), head.len() + records.len());
    out.bytes().extend_from_slice(&head);
    out.give(records);
    out.bytes().extend_from_slice(reply::END);
    Ok(())
}
