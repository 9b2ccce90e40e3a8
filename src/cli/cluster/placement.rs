//! Shows where keys are: how the ring is distributed over the nodes, and which of them hold a key.

use std::fmt::Write;
use std::process::ExitCode;

use serde::Serialize;
use serde_json::json;

use super::super::output::print;
use super::operator::Operator;
use super::{describe, placement};
use crate::output::{CliError, table};
use crate::target::Target;
use annulus_core::types::NodeNumber;
use annulus_protocol::message::description::{Cluster, ClusterNode};
use annulus_protocol::placement::{ReplicaLocation, RingShare, replicas};
use annulus_protocol::ring::{Reason, Step};

/// A node with its share of the ring.
#[derive(Serialize)]
struct Owner<'c> {
    name: &'c str,
    zone: &'c str,
    virtual_nodes: u16,
    #[serde(flatten)]
    share: RingShare,
}

impl<'c> Owner<'c> {
    fn of(node: &'c ClusterNode, share: RingShare) -> Self {
        Self { name: &node.name, zone: &node.zone, virtual_nodes: node.virtual_nodes, share }
    }
}

pub(super) fn ring(target: &Target) -> Result<ExitCode, CliError> {
    let cluster = describe(target)?;
    let placement = placement(&cluster)?;
    let copies = placement.ring.replicas();
    let shares = cluster.nodes.iter().zip(placement.shares(&cluster.nodes));
    let owners: Vec<Owner<'_>> = shares.map(|(node, share)| Owner::of(node, share)).collect();
    print(target.json, &json!({ "copies": copies, "nodes": owners }), || {
        let mut rows = vec![["NODE", "ZONE", "VIRTUAL NODES", "PREFERRED", "HOLDS"].map(String::from)];
        let percent = |share: f64| format!("{:.1}%", share * 100.0);
        rows.extend(owners.iter().map(|Owner { name, zone, virtual_nodes, share }| {
            let preferred = percent(share.preferred);
            let held = percent(share.held);
            [(*name).into(), (*zone).into(), virtual_nodes.to_string(), preferred, held]
        }));
        format!("{} copies of each key\n\n{}", copies, table(&rows))
    })
}

/// The explanation for a key.
#[derive(Serialize)]
struct Explained<'c> {
    token: String,
    /// The nodes that hold the key, the preferred one first.
    replicas: Vec<ReplicaLocation<'c>>,
    /// The virtual nodes clockwise from the key's token, until there are enough replicas.
    steps: Vec<Met<'c>>,
}

/// A virtual node.
#[derive(Serialize)]
struct Met<'c> {
    token: String,
    node: &'c str,
    zone: &'c str,
    /// Whether its node was selected as a replica here.
    chosen: bool,
    reason: &'static str,
}

pub(super) fn explain(key: &[u8], target: &Target) -> Result<ExitCode, CliError> {
    let survey = Operator::new(target)?.survey()?;
    let placement = placement(&survey.cluster)?;
    let mut cluster = survey.cluster.clone();
    cluster.nodes.iter_mut().for_each(|node| node.state = survey.state_of(node).to_owned());
    let explanation = placement.ring.explain(placement.token(key));
    let explained = Explained {
        token: format!("{:016x}", explanation.token.0),
        replicas: replicas(&cluster, &explanation.preference_list),
        steps: steps(&cluster, &explanation.steps, &explanation.preference_list),
    };
    print(target.json, &explained, || words(&explained))
}

fn node(cluster: &Cluster, number: NodeNumber) -> Option<&ClusterNode> {
    cluster.nodes.iter().find(|node| node.number == number.0)
}

fn steps<'c>(cluster: &'c Cluster, steps: &[Step], list: &[NodeNumber]) -> Vec<Met<'c>> {
    let met = |(place, step): (usize, &Step)| {
        let node = node(cluster, step.node);
        let first = steps[..place].iter().all(|earlier| earlier.node != step.node);
        let chosen = first && list.contains(&step.node);
        Met {
            token: format!("{:016x}", step.token.0),
            node: node.map_or("?", |node| &node.name),
            zone: node.map_or("?", |node| &node.zone),
            chosen,
            reason: match step.reason {
                Reason::NewZone => "first of its zone",
                Reason::SameZone if chosen => "no other zone is left",
                Reason::SameZone => "its zone has a replica already",
                Reason::SameNode => "the same node as above",
            },
        }
    };
    steps.iter().enumerate().map(met).collect()
}

fn words(explained: &Explained<'_>) -> String {
    let mut rows = vec![["REPLICA", "ZONE", "CLIENTS", "STATE", "LIVENESS", "PROPOSES"].map(String::from)];
    rows.extend(explained.replicas.iter().map(|replica| {
        let proposes = if replica.proposes { "yes" } else { "no" };
        let ReplicaLocation { node, zone, clients, state, liveness, .. } = replica;
        [*node, *zone, clients.as_str(), *state, *liveness, proposes].map(String::from)
    }));
    let mut text = format!("token {}\n\n{}\nclockwise from there:\n", explained.token, table(&rows));
    for Met { token, node, zone, chosen, reason } in &explained.steps {
        let mark = if *chosen { "chosen: " } else { "" };
        // Writing to a string cannot fail.
        let _ = writeln!(text, "  {token}  {node} (zone {zone}): {mark}{reason}");
    }
    text
}
