//! CLUSTER CELLS: what this node itself holds, for a backup of a cluster that has lost its majority.
//!
//! Invariant: no other node is asked, so the reply needs neither a quorum nor a leader, and promises nothing. A page
//! has tombstones and versions too, so that the reader can merge the pages of several nodes.

use crate::admin::capture::commands::check_reads_all;
use crate::local::context::Context;
use annulus_command::CommandError;
use annulus_core::encoding::record::Record;
use annulus_core::types::Token;
use annulus_protocol::codec::resp::reply;
use annulus_protocol::codec::resp::request::Arguments;
use annulus_protocol::config::PAGE_BYTES;
use annulus_protocol::message::topology::{Topology, UserTable};
use annulus_store::Records;

/// Without a cursor, replies with this node's number, whether it has its values, and its topology. With one, replies
/// with the next cursor, which is 0 at the end, and a page of records.
pub(super) fn cells(context: &mut Context<'_>, arguments: &Arguments<'_>) -> Result<(), CommandError> {
    let shared = &context.worker.shared;
    let cluster = shared.cluster.as_ref().ok_or(CommandError::NoCluster)?;
    check_reads_all(context.session)?;
    let out = context.out.bytes();
    let Some(cursor) = arguments.get(2) else {
        let snapshot = cluster.snapshot();
        // Until a process is admitted, the topology describes the one before it, whose values were in memory.
        let has_values = snapshot.admitted || shared.store.journal().is_on();
        // The hashes of passwords are for users that may run ACL LIST.
        let topology = Topology { users: UserTable::default(), ..snapshot.topology.clone() };
        let state = postcard::to_vec(&(cluster.own.node, has_values, topology));
        reply::bulk(out, &state.expect("what is in memory can be written"));
        return Ok(());
    };
    let from = str::from_utf8(cursor).ok().and_then(|cursor| cursor.parse().ok());
    let mut records = Records::default();
    let next = shared.store.bulk().stream(
        Token(from.ok_or(CommandError::NotAnInteger)?),
        |_| true,
        |key, cell| {
            // The records of transactions tell what becomes of locked keys.
            records.push(&Record::Stored { key, cell });
            records.bytes() < PAGE_BYTES
        },
    );
    let mut parts = Vec::new();
    records.add_parts(&mut parts);
    reply::array_head(out, 2);
    reply::bulk(out, next.map_or(0, |token| token.0).to_string().as_bytes());
    reply::bulk_head(out, records.bytes());
    parts.into_iter().chain([reply::END]).for_each(|part| out.extend_from_slice(part));
    Ok(())
}
