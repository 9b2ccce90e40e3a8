//! What follows from the reports of all nodes: the state of each, the health of the cluster, whether a node may stop,
//! and whether the nodes have room for a change of the ring.
//!
//! Invariant: these are pure functions of a [`Survey`], so the command line, the console and the metrics agree.

pub mod health;
mod mirror;
mod readiness;
pub mod room;
#[cfg(test)]
mod tests;

use crate::config::CULPRITS_SHOWN;
use crate::message::description::ClusterNode;
use crate::message::description::survey::{Culprits, KeyName, Survey};
use crate::placement::Placement;
use annulus_core::types::NodeNumber;
use serde_json::{Value, json};

/// The cells that a node may lack without counting as behind; writes under way make replicas differ by a few.
const BEHIND_CELLS_MAX: u64 = 1000;

/// The state of a node that did not answer.
pub const UNREACHABLE: &str = "unreachable";

/// The state of a mirror's member whose disk hangs.
pub const STALLED: &str = "stalled";

/// The state of a node with a worker that makes no turn.
pub const STUCK: &str = "stuck";

impl Survey {
    /// The state to show for a node. It is `active` only if the log says so and the node has just confirmed it.
    #[must_use]
    pub fn state_of<'s>(&'s self, node: &'s ClusterNode) -> &'s str {
        match self.reports.get(&node.name) {
            None if self.asked_all || !node.is_alive() => UNREACHABLE,
            None => &node.state,
            Some(report) if report.state != "active" => &report.state,
            // The node that asked does not know of the restart yet, and so refuses the links of the new process.
            Some(report) if report.incarnation != node.incarnation => "starting",
            Some(_) => &node.state,
        }
    }

    /// Whether a node counts toward quorums.
    #[must_use]
    pub fn serves(&self, node: &ClusterNode) -> bool {
        node.is_alive() && self.state_of(node) == "active"
    }

    /// The share of the ring, 0 to 1, of which less than a majority of the replicas serves. A mirror serves all keys or
    /// none.
    #[must_use]
    pub fn without_quorum(&self) -> f64 {
        if let Some(mirror) = &self.cluster.mirror {
            return if self.commits(mirror) { 0.0 } else { 1.0 };
        }
        let serving = self.numbers(|node| self.serves(node));
        let placement = Placement::of(&self.cluster);
        placement.map_or(1.0, |placement| placement.share_where(|list| lacks_majority(list, &serving)))
    }

    /// The description of the cluster for operators: each node has the state to show, and its report.
    #[must_use]
    pub fn to_json(&self) -> Value {
        let mut value = json!(self.cluster);
        for (shown, node) in value["nodes"].as_array_mut().into_iter().flatten().zip(&self.cluster.nodes) {
            shown["topology_state"] = json!(node.state);
            shown["state"] = json!(self.state_of(node));
            shown["report"] = json!(self.reports.get(&node.name));
            shown["culprits"] = json!(self.culprits.get(&node.name));
            if self.cluster.mirror.is_some() {
                let follower = self.follower(&node.name);
                shown["role"] = json!(self.role_of(node));
                shown["member"] = json!(self.members.get(&node.name));
                shown["lag_ms"] = json!(follower.map(|follower| follower.lag_ms));
                shown["lag_bytes"] = json!(follower.map(|follower| follower.lag_bytes));
            }
        }
        value["culprits"] = json!(self.all_culprits());
        value
    }

    /// The culprits of all nodes together. A key that several of them name is there once.
    #[must_use]
    pub fn all_culprits(&self) -> Culprits {
        fn first<T: Clone>(all: impl Iterator<Item = T>, rank: fn(&T) -> (u64, &KeyName)) -> Vec<T> {
            let (mut all, mut first): (Vec<T>, Vec<T>) = (all.collect(), Vec::new());
            all.sort_by_key(|it| std::cmp::Reverse(rank(it).0));
            for it in all {
                if first.len() < CULPRITS_SHOWN && first.iter().all(|earlier| rank(earlier).1 != rank(&it).1)
                {
                    first.push(it);
                }
            }
            first
        }
        let nodes = || self.culprits.values();
        Culprits {
            staying_lock: nodes().filter_map(|it| it.staying_lock.clone()).max_by_key(|lock| lock.overdue_ms),
            largest_keys: first(nodes().flat_map(|it| it.largest_keys.clone()), |it| (it.bytes, &it.key)),
            blocked_clients: nodes().fold(0, |sum, it| sum.saturating_add(it.blocked_clients)),
            awaited_keys: first(nodes().flat_map(|it| it.awaited_keys.clone()), |it| (it.clients, &it.key)),
        }
    }

    fn numbers(&self, condition: impl Fn(&ClusterNode) -> bool) -> Vec<NodeNumber> {
        self.cluster.nodes.iter().filter(|node| condition(node)).map(|node| NodeNumber(node.number)).collect()
    }

    fn names(&self, condition: impl Fn(&ClusterNode) -> bool) -> Vec<String> {
        self.cluster.nodes.iter().filter(|node| condition(node)).map(|node| node.name.clone()).collect()
    }

    /// The serving nodes that have missed many writes, which anti-entropy rounds are bringing them.
    fn catching_up(&self) -> Vec<String> {
        self.names(|node| {
            let behind = self.reports.values().filter_map(|report| report.rounds.behind.get(&node.name));
            self.serves(node)
                && behind.fold(0, |sum: u64, cells| sum.saturating_add(*cells)) > BEHIND_CELLS_MAX
        })
    }

    /// The serving nodes that cannot use `node`.
    fn missed_by(&self, node: &ClusterNode) -> Vec<String> {
        self.names(|other| {
            self.serves(other)
                && self.reports.get(&other.name).is_some_and(|it| it.misses.contains(&node.name))
        })
    }
}

fn lacks_majority(replicas: &[NodeNumber], serving: &[NodeNumber]) -> bool {
    replicas.iter().filter(|replica| serving.contains(replica)).count() <= replicas.len() / 2
}

/// A share of the keys that is not 0, which is never rounded to 0%.
fn percent(share: f64) -> String {
    format!("{:.0}%", (share * 100.0).max(1.0))
}
