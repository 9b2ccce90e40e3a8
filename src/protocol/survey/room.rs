//! Whether the nodes have room for the keys that a change of the ring would bring them.
//!
//! Invariant: a node keeps what it has until the rebalance ends, so what it would give away does not count. Sizes are
//! estimates from what the nodes store now; a node without a report is not judged.

use std::collections::BTreeSet;

use serde::Serialize;

use crate::message::description::RingPlan;
use crate::message::description::survey::{NodeReport, Survey, Usage};
use crate::message::topology::{RingMembers, Setting, Topology, TopologyChange};
use crate::placement::Placement;

/// The share of a node's memory that a change of the ring may fill. The rest allows for the error of the estimate.
const FILLED_SHARE_MAX: f64 = 0.95;

/// The disk space that received keys need, as a multiple of their memory: they are logged, and then in a snapshot.
const RECEIVED_DISK_FACTOR: u64 = 2;

/// What a change would bring one node.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct NodeRoom {
    /// Its name.
    pub node: String,
    /// The memory of the keys that it would receive.
    pub receives_bytes: u64,
    /// Its memory for values with these keys.
    pub memory_bytes: Usage,
    /// Why it has no room for them, if so.
    pub lack: Option<String>,
}

impl Topology {
    /// The members of the ring that a command leads to; `None` if the command is not about the ring.
    #[must_use]
    pub fn members_after(&self, command: &TopologyChange) -> Option<RingMembers> {
        match command {
            TopologyChange::Rebalance { next, .. } => Some(next.clone()),
            TopologyChange::ChangeZone { node, zone, .. } => Some(self.members_with_zone(*node, zone)),
            TopologyChange::Set(Setting::ReplicationFactor(factor)) => {
                Some(RingMembers { replicas_per_key: *factor, ..self.members() })
            }
            _ => None,
        }
    }

    /// The plan of a command that would bring some node more keys; `None` for other commands.
    #[must_use]
    pub fn plan_that_needs_room(&self, command: &TopologyChange) -> Option<RingPlan> {
        // During a rebalance the leader refuses another one, and says why. A setting waits for its turn.
        let is_ring = self.open && self.mirror.is_none();
        if !is_ring || self.rebalance.is_some() && !matches!(command, TopologyChange::Set(_)) {
            return None;
        }
        let plan = self.plan(&self.members_after(command)?, &BTreeSet::new());
        plan.receives.values().any(|share| *share > 0.0).then_some(plan)
    }
}

impl Survey {
    /// The memory of one replica of all keys, in bytes.
    #[must_use]
    pub fn bytes_of_ring(&self) -> f64 {
        let nodes = &self.cluster.nodes;
        let shares =
            Placement::of(&self.cluster).map(|placement| placement.shares(nodes)).unwrap_or_default();
        let mut bytes = 0.0;
        let mut held = 0.0;
        // A recovering node holds less than its share.
        for (node, share) in nodes.iter().zip(shares).filter(|(node, _)| self.state_of(node) == "active") {
            if let Some(report) = self.reports.get(&node.name) {
                bytes += report.memory_bytes.used as f64;
                held += share.held;
            }
        }
        if held > 0.0 { bytes / held } else { 0.0 }
    }

    /// The room of each node that would receive keys.
    #[must_use]
    pub fn room(&self, plan: &RingPlan) -> Vec<NodeRoom> {
        let bytes = self.bytes_of_ring();
        let receivers = plan.receives.iter().filter(|(_, share)| **share > 0.0);
        let room = |(node, share): (&String, &f64)| {
            Some(room(node, self.reports.get(node)?, (share * bytes) as u64))
        };
        receivers.filter_map(room).collect()
    }

    /// Why the change must not start, if a node has no room for it.
    #[must_use]
    pub fn lack_of_room(&self, plan: &RingPlan) -> Option<String> {
        let lacks: Vec<String> = self.room(plan).into_iter().filter_map(|room| room.lack).collect();
        (!lacks.is_empty()).then(|| format!("there is no room for the keys: {}", lacks.join("; ")))
    }
}

fn room(node: &str, report: &NodeReport, receives_bytes: u64) -> NodeRoom {
    let memory_bytes =
        Usage { used: report.memory_bytes.used.saturating_add(receives_bytes), ..report.memory_bytes };
    let disk_bytes = receives_bytes.saturating_mul(RECEIVED_DISK_FACTOR);
    let lacks_disk = report.disk.filter(|disk| disk.full || (1..disk_bytes).contains(&disk.free_bytes));
    // A cache evicts what does not fit.
    let lack = if memory_bytes.share() > FILLED_SHARE_MAX && report.memory_policy != "allkeys" {
        Some(format!("{node} would need {:.0}% of its memory limit", memory_bytes.share() * 100.0))
    } else {
        lacks_disk.map(|disk| {
            let needed = disk_bytes.div_ceil(1 << 20);
            let free = disk.free_bytes >> 20;
            format!("{node} would need {needed} MiB of its disk, where {free} MiB are free")
        })
    };
    NodeRoom { node: node.to_owned(), receives_bytes, memory_bytes, lack }
}

/// The refusal of a change for which [`Survey::lack_of_room`] has given this reason.
#[must_use]
pub fn refusal(lack: &str) -> String {
    format!(
        "nothing was changed, because {lack}. Add a node or give these more room first. --force (FORCE at the end of \
         the Redis command) starts the change anyway, and writes may then be refused"
    )
}
