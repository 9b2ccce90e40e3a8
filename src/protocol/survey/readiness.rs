//! Whether a cluster has settled, and whether nodes may be stopped.
//!
//! Invariant: the answer is yes only on the word of the nodes themselves. A node that is silent, or that another node
//! cannot use yet, does not count: otherwise a rolling restart stops the next node while the last one is still empty.

use super::{lacks_majority, percent};
use crate::message::description::ClusterNode;
use crate::message::description::survey::Survey;
use crate::placement::Placement;

impl Survey {
    /// Why the cluster has not settled; empty if it has. With `names`, only these nodes have to serve.
    #[must_use]
    pub fn unsettled(&self, names: &[String]) -> Vec<String> {
        let cluster = &self.cluster;
        let mut reasons = self.unknown(names);
        for node in cluster.nodes.iter().filter(|node| names.is_empty() || names.contains(&node.name)) {
            if let Some(mirror) = &cluster.mirror {
                reasons.extend(self.why_unsettled(mirror, node));
            } else if !names.is_empty() || self.state_of(node) != "cancelled" {
                // A node whose joining was cancelled stays as it is until an operator decides.
                reasons.extend(self.why_unusable(node, &[]));
            }
            let report = self.reports.get(&node.name);
            if report.is_some_and(|report| report.durability != report.durability_wanted) {
                reasons.push(format!("{} is changing its durability", node.name));
            }
        }
        reasons.extend(self.undecided());
        if names.is_empty() {
            reasons.extend(
                self.catching_up().iter().map(|name| format!("{name} is catching up on missed writes")),
            );
            reasons.extend(self.moving());
        }
        reasons
    }

    /// Why these nodes must not be stopped now; empty if they may.
    #[must_use]
    pub fn objections_to_stop(&self, names: &[String]) -> Vec<String> {
        let cluster = &self.cluster;
        let mut reasons = self.unknown(names);
        reasons.extend(self.undecided());
        if cluster.rebalance.is_some() || cluster.mirror.is_some() {
            reasons.extend(self.moving());
        }
        let stops = |node: &ClusterNode| names.contains(&node.name);
        let why_not = |node: &ClusterNode| {
            let is_full =
                self.reports.get(&node.name).and_then(|report| report.disk).is_some_and(|it| it.full);
            self.why_unusable(node, names)
                .or_else(|| is_full.then(|| format!("the disk of {} is full", node.name)))
        };
        let stopped = self.numbers(stops);
        let left = self.numbers(|node| !stops(node) && why_not(node).is_none());
        let at_risk = Placement::of(cluster).map_or(0.0, |placement| {
            placement
                .share_where(|list| list.iter().any(|it| stopped.contains(it)) && lacks_majority(list, &left))
        });
        let members =
            self.numbers(|node| cluster.mirror.as_ref().is_some_and(|it| it.members.contains(&node.name)));
        let lack = if members.iter().any(|it| stopped.contains(it)) && lacks_majority(&members, &left) {
            Some("the mirror would have no majority of its members".to_owned())
        } else {
            (at_risk > 0.0)
                .then(|| format!("{} of the keys would have no majority of their replicas", percent(at_risk)))
        };
        if let Some(lack) = lack {
            reasons.push(lack);
            reasons
                .extend(cluster.nodes.iter().filter(|node| node.owns() && !stops(node)).filter_map(why_not));
        }
        let answering = self.numbers(|node| {
            let state = self.reports.get(&node.name).map(|report| report.state.as_str());
            !stops(node) && state.is_some_and(|state| state != "stopping")
        });
        let voters = self.numbers(|node| node.votes);
        if voters.iter().any(|voter| stopped.contains(voter)) && lacks_majority(&voters, &answering) {
            reasons.push("too few voters would be left to elect a leader".into());
        }
        reasons
    }

    /// The nodes that have not adopted the epoch of the node that asked, or that know a later one.
    #[must_use]
    pub fn in_other_epochs(&self) -> Option<String> {
        let nodes =
            self.names(|node| self.reports.get(&node.name).is_some_and(|it| it.epoch != self.cluster.epoch));
        (!nodes.is_empty())
            .then(|| format!("the epoch of {} is not {}", nodes.join(", "), self.cluster.epoch))
    }

    /// What keeps the ring, or the members and the primary of a mirror, from staying as they are.
    #[must_use]
    pub fn moving(&self) -> Option<String> {
        let cluster = &self.cluster;
        if let Some(mirror) = &cluster.mirror {
            return Self::changes_of(mirror).next();
        }
        let joining = self.names(|node| node.state == "unassigned" && node.liveness != "dead");
        let what = match &cluster.rebalance {
            Some(rebalance) => format!("keys are to move to {}", rebalance.pending.join(", ")),
            None if !joining.is_empty() => format!("keys are to move to {}", joining.join(", ")),
            None if cluster.replicas != cluster.settings.replication_factor => {
                format!("keys are to get {} replicas", cluster.settings.replication_factor)
            }
            None => return None,
        };
        Some(if cluster.paused { format!("{what}, but rebalances are paused") } else { what })
    }

    /// What the nodes have yet to agree on.
    fn undecided(&self) -> impl Iterator<Item = String> {
        let cluster = &self.cluster;
        let reasons = [
            (!cluster.open, "the cluster waits for more nodes"),
            (cluster.leader.is_none(), "the cluster has no leader"),
            (cluster.voters_changing, "the voters are changing"),
        ];
        let reasons = reasons.into_iter().filter(|(holds, _)| *holds).map(|(_, reason)| reason.to_owned());
        reasons.chain(self.in_other_epochs())
    }

    fn unknown(&self, names: &[String]) -> Vec<String> {
        let unknown = names.iter().filter(|name| self.cluster.nodes.iter().all(|node| node.name != **name));
        unknown.map(|name| format!("the cluster has no node {name}")).collect()
    }

    /// Why some node, other than those that are `ignored`, cannot count on `node`.
    fn why_unusable(&self, node: &ClusterNode, ignored: &[String]) -> Option<String> {
        if self.cluster.mirror.is_some() {
            return self.why_out_of_step(node);
        }
        let name = &node.name;
        let state = self.state_of(node);
        if state != "active" {
            return Some(format!("{name} is {state}"));
        }
        if !node.is_alive() {
            return Some(format!("{name} is {}", node.liveness));
        }
        let mut others = self.missed_by(node);
        others.retain(|other| !ignored.contains(other));
        (!others.is_empty()).then(|| format!("{} cannot use {name}", others.join(", ")))
    }
}
