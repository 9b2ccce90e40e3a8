//! Commands on all keys of the store: DBSIZE and FLUSHALL.

use crate::command::CommandError;
use crate::message::failure::{Cause, Failure};
use crate::message::topology::TopologyChange;
use crate::protocol::resp::reply;
use crate::server::execute::context::Standalone;
use crate::server::execute::query::Query;

pub(super) fn count(local: &mut Standalone<'_>) -> Result<(), CommandError> {
    let count = local.engine.shared.store.len();
    local.engine.ends_turn = true;
    reply::integer(local.out.bytes(), count as i64);
    Ok(())
}

pub(super) fn flush(local: &mut Standalone<'_>) -> Result<(), CommandError> {
    let shared = &local.engine.shared;
    if let Some(cluster) = &shared.cluster {
        let (node, requested_at) = (cluster.own.node, local.engine.time.now());
        let incarnation = cluster.snapshot().topology.nodes.get(&node).map(|own| own.incarnation);
        let incarnation = incarnation.ok_or(Failure::Refused(Cause::NotOpen))?;
        *local.query =
            Some(Box::new(Query::ChangeTopology(TopologyChange::Flush { node, incarnation, requested_at })));
        return Ok(());
    }
    shared.free(shared.store.clear());
    local.engine.ends_turn = true;
    reply::ok(local.out.bytes());
    Ok(())
}
