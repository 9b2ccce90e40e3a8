//! The subcommands of CLUSTER that change the ring: nodes leave, are removed or get another weight, and rebalances are
//! planned, paused and cancelled. A mirror lets nodes leave too, and has its primary hand over.
//!
//! Invariant: a change becomes one command for the leader, whose answer is the reply. The ring is only read here.

use std::collections::BTreeSet;

use crate::local::context::Context;
use annulus_cluster::membership::Liveness;
use annulus_command::error::CommandError;
use annulus_core::types::NodeNumber;
use annulus_protocol::codec::resp::reply;
use annulus_protocol::codec::resp::request::Arguments;
use annulus_protocol::message::topology::{ClusterLayout, Denial, Topology, TopologyChange};
use annulus_protocol::topology::rules::RingChange;

/// Parses a change from the words `first..end`.
fn parse(arguments: &Arguments<'_>, first: usize, end: usize) -> Result<RingChange, CommandError> {
    let text = |place: usize| {
        let word = arguments.get(place).ok_or(CommandError::RingSyntax)?;
        std::str::from_utf8(word).map(str::to_owned).map_err(|_| CommandError::RingSyntax)
    };
    fn parsed<T: std::str::FromStr>(text: &str) -> Result<T, CommandError> {
        text.parse().map_err(|_| CommandError::RingSyntax)
    }
    let names = || (first + 1..end).map(text).collect::<Result<Vec<String>, _>>();
    let words = end - first;
    match (text(first)?.to_ascii_lowercase().as_str(), words) {
        ("leave", 2..) => Ok(RingChange::Leave(names()?)),
        ("remove", 2..) => Ok(RingChange::Remove(names()?)),
        ("weight", 3) => Ok(RingChange::Weight(text(first + 1)?, parsed(&text(first + 2)?)?)),
        ("rebalance", 1) => Ok(RingChange::EqualWeights),
        ("zone", 3) => Ok(RingChange::Zone(text(first + 1)?, parsed(&text(first + 2)?)?)),
        ("replicas", 2) => Ok(RingChange::Replicas(parsed(&text(first + 1)?)?)),
        _ => Err(CommandError::RingSyntax),
    }
}

/// The topology, and the nodes that are dead.
fn known(context: &Context<'_>) -> Result<(Topology, BTreeSet<NodeNumber>), CommandError> {
    let cluster = context.worker.shared.cluster.as_ref().ok_or(CommandError::NoCluster)?;
    let snapshot = cluster.snapshot();
    let dead = snapshot.suspected_or_dead.iter().filter(|(_, liveness)| **liveness == Liveness::Dead);
    Ok((snapshot.topology.clone(), dead.map(|(&number, _)| number).collect()))
}

/// The same for a subcommand that only a ring has; `what` names it in the refusal.
fn known_ring(context: &Context<'_>, what: &str) -> Result<(Topology, BTreeSet<NodeNumber>), CommandError> {
    let (topology, dead) = known(context)?;
    match topology.layout() {
        ClusterLayout::Ring => Ok((topology, dead)),
        layout @ ClusterLayout::Mirror => Err(CommandError::Denied(Denial::OtherLayout(layout, what.into()))),
    }
}

/// CLUSTER SWITCH-OVER. Its reply tells that the primary will hand over, not that it has.
pub(super) fn switch_over(context: &mut Context<'_>, arguments: &Arguments<'_>) -> Result<(), CommandError> {
    let (topology, dead) = known(context)?;
    let to = arguments.get(2).map(String::from_utf8_lossy);
    let command = topology.switch_over(to.as_deref(), &dead).map_err(CommandError::Denied)?;
    context.change_topology(command);
    Ok(())
}

/// CLUSTER LEAVE, REMOVE, WEIGHT, REBALANCE and ZONE.
pub(super) fn change(context: &mut Context<'_>, arguments: &Arguments<'_>) -> Result<(), CommandError> {
    let (topology, dead) = known(context)?;
    // The last word is the option only if it is not the name of a node or of a zone.
    let whole = parse(arguments, 1, arguments.len());
    let last = &arguments[arguments.len() - 1];
    let is_name = matches!(whole, Ok(RingChange::Zone(..)))
        || whole.is_ok() && topology.nodes.values().any(|node| node.name.text().as_bytes() == last);
    let force = last.eq_ignore_ascii_case(b"force") && !is_name;
    let change = if force { parse(arguments, 1, arguments.len() - 1) } else { whole }?;
    let command = topology.command_for(&change, &dead).map_err(CommandError::Denied)?;
    context.request_topology(command, force);
    Ok(())
}

/// CLUSTER PLAN: what a change would do, as JSON.
pub(super) fn plan(context: &mut Context<'_>, arguments: &Arguments<'_>) -> Result<(), CommandError> {
    let change = parse(arguments, 2, arguments.len())?;
    let (topology, dead) = known_ring(context, "the plan of a rebalance")?;
    let command = topology.command_for(&change, &dead).map_err(CommandError::Denied)?;
    let next = topology.members_after(&command).unwrap_or_else(|| topology.members());
    let plan = serde_json::to_string(&topology.plan(&next, &dead)).expect("names and numbers are valid JSON");
    reply::bulk(context.out.bytes(), plan.as_bytes());
    Ok(())
}

/// CLUSTER PAUSE and RESUME.
pub(super) fn pause(context: &mut Context<'_>, pauses: bool) -> Result<(), CommandError> {
    known_ring(context, "a pause of rebalances")?;
    context.change_topology(TopologyChange::PauseRebalances(pauses));
    Ok(())
}

/// CLUSTER CANCEL. What the leader would start again by itself is prevented: joining nodes stay without keys, and the
/// replication factor is set back.
pub(super) fn cancel(context: &mut Context<'_>) -> Result<(), CommandError> {
    let (topology, _) = known_ring(context, "the cancellation of a rebalance")?;
    let command = topology.cancellation().ok_or(CommandError::NothingMoves)?;
    context.change_topology(command);
    Ok(())
}
