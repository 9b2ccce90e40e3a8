//! Removes nodes that have been dead for longer than `--remove-dead-after`.
//!
//! Invariant: only the leader removes nodes, and by the same command as an operator: it is refused while the other
//! replicas cannot do without them. As many nodes stay as a key has replicas, and they must have room for the keys.
//! Every node measures how long others have been dead, so the time does not begin anew with each leader. A mirror
//! keeps three members.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::asking::Wanted;
use crate::core::Core;
use annulus_core::types::{NodeNumber, Timestamp};
use annulus_protocol::message::topology::{MirrorChange, Node, Topology, TopologyChange};
use annulus_protocol::topology::rules::RingChange;
use annulus_shared::cluster::events::audit::AuditedChange;
use annulus_shared::description::survey::Surveying;

/// `--remove-dead-after` leaves at least so many members, the fewest that survive a failure.
const MEMBERS_KEPT: usize = 3;

/// Interval at which a node checks how long others have been dead.
const ABSENCE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Pause after the leader has tried to remove a dead node.
const ABSENCE_RETRY_PAUSE: Duration = Duration::from_secs(60);

/// The dead nodes, and since when this node knows.
#[derive(Default)]
pub(super) struct Absences {
    since: BTreeMap<NodeNumber, Timestamp>,
    next_at: Timestamp,
    /// Asks the other nodes for their room, when a removal is due.
    surveying: Option<Surveying>,
}

impl Absences {
    /// Removes nodes if it is time to.
    pub(super) fn poll(&mut self, core: &Core, wanted: &mut Wanted, now: Timestamp) {
        if now < self.next_at {
            return;
        }
        self.next_at = now.after(ABSENCE_CHECK_INTERVAL);
        let dead: BTreeSet<NodeNumber> = core.dead().into_iter().collect();
        self.record(&dead, now);
        let topology = core.log.topology();
        let surveying = self.surveying.take();
        let limit = core.shared.settings.remove_dead_after().filter(|_| core.log.leads());
        let Some((names, command)) = limit.and_then(|limit| self.removal(topology, &dead, limit, now)) else {
            return;
        };
        let Some(surveying) = surveying else {
            // The next check has the answers.
            self.surveying = Surveying::begin(&core.cluster, now, None);
            return;
        };
        // If it is refused, an operator has to act.
        self.next_at = now.after(ABSENCE_RETRY_PAUSE);
        let nodes = names.join(" ");
        let survey = surveying.finish(&core.shared, now);
        if let Some(lack) =
            topology.plan_that_needs_room(&command).and_then(|plan| survey.lack_of_room(&plan))
        {
            return tracing::warn!(nodes, "not removed in spite of --remove-dead-after, because {lack}");
        }
        tracing::warn!(nodes, "removed, because dead for longer than --remove-dead-after");
        let user = "--remove-dead-after".into();
        let what = format!("remove {nodes}");
        AuditedChange { category: "cluster", user, client: None, what }.requested();
        wanted.add_own(now, command);
    }

    fn record(&mut self, dead: &BTreeSet<NodeNumber>, now: Timestamp) {
        self.since.retain(|node, _| dead.contains(node));
        dead.iter().for_each(|node| _ = self.since.entry(*node).or_insert(now));
    }

    /// The nodes that have been dead for longer than `limit`, and the command that removes them: one that owns no keys,
    /// or all others together, because keys cannot move to a dead node. A mirror removes one node at a time.
    fn removal(
        &self,
        topology: &Topology,
        dead: &BTreeSet<NodeNumber>,
        limit: Duration,
        now: Timestamp,
    ) -> Option<(Vec<String>, TopologyChange)> {
        if topology.rebalance.is_some() || topology.paused {
            return None;
        }
        let owners = topology.nodes.values().filter(|node| node.state.owns()).count();
        let due = self.since.iter().filter(|(_, since)| now >= since.after(limit));
        if let Some(mirror) = &topology.mirror {
            let has_enough = mirror.members.difference(&mirror.leaving).count() > MEMBERS_KEPT;
            let may_go = |node: &NodeNumber| {
                !mirror.leaving.contains(node) && (has_enough || !mirror.members.contains(node))
            };
            let mut gone = due.map(|(node, _)| *node).filter(may_go);
            let (node, name) =
                gone.find_map(|node| Some((node, topology.nodes.get(&node)?.name.to_string())))?;
            return Some((vec![name], TopologyChange::Mirror(MirrorChange::Leave { node })));
        }
        let due = due.filter_map(|(node, _)| topology.nodes.get(node));
        let (mut gone, idle): (Vec<&Node>, Vec<&Node>) = due.partition(|node| node.state.owns());
        if let Some(node) = idle.first() {
            gone = vec![node];
        } else if gone.is_empty() || owners - gone.len() < usize::from(topology.settings.replication_factor) {
            return None;
        }
        let names: Vec<String> = gone.iter().map(|node| node.name.to_string()).collect();
        let command = topology.command_for(&RingChange::Remove(names.clone()), dead).ok()?;
        Some((names, command))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use annulus_protocol::message::topology::Mirror;
    use annulus_protocol::topology::examples::{join, join_request, topology};

    const LIMIT: Duration = Duration::from_secs(60);

    /// So many nodes that own keys, three replicas of each.
    fn cluster(nodes: u16) -> Topology {
        let mut topology = topology(nodes);
        for node in 1..=nodes {
            join(&mut topology, &join_request(&format!("n{node}"), node.into())).unwrap();
        }
        topology
    }

    #[test]
    fn nodes_are_removed_after_the_time_that_was_set_if_as_many_stay_as_a_key_has_replicas() {
        let dead: BTreeSet<NodeNumber> = [2, 4].map(NodeNumber).into();
        let mut absences = Absences::default();
        let at = |seconds: u64| Timestamp(1).after(Duration::from_secs(seconds));
        absences.record(&[NodeNumber(2)].into(), at(0));
        absences.record(&dead, at(30));
        let removed = |absences: &Absences, topology: &Topology, seconds: u64| {
            absences.removal(topology, &dead, LIMIT, at(seconds)).map_or_else(Vec::new, |(names, _)| names)
        };
        let five = cluster(5);
        let four = cluster(4);
        let three = cluster(3);
        assert_eq!([59, 60, 89].map(|seconds| removed(&absences, &five, seconds).len()), [0, 1, 1]);
        assert_eq!(removed(&absences, &five, 90), ["n2", "n4"], "neither can receive the other's keys");
        assert!(removed(&absences, &four, 90).is_empty() && removed(&absences, &three, 60).is_empty());
        let mut paused = five.clone();
        paused.apply(&TopologyChange::PauseRebalances(true)).unwrap();
        assert!(removed(&absences, &paused, 90).is_empty());
        absences.record(&BTreeSet::new(), at(91));
        absences.record(&dead, at(92));
        assert!(removed(&absences, &five, 100).is_empty(), "they were back meanwhile");
    }

    #[test]
    fn a_mirror_removes_spare_nodes_and_keeps_three_members() {
        let dead = BTreeSet::from([2, 4].map(NodeNumber));
        let mut absences = Absences::default();
        absences.record(&dead, Timestamp(1));
        let removed = |members: &[u16], leaving: &[u16]| {
            let set = |nodes: &[u16]| nodes.iter().copied().map(NodeNumber).collect();
            let mirror = Mirror { members: set(members), leaving: set(leaving), ..Mirror::default() };
            let topology = Topology { mirror: Some(Box::new(mirror)), ..cluster(5) };
            absences
                .removal(&topology, &dead, LIMIT, Timestamp(1).after(LIMIT))
                .map(|(names, _)| names.concat())
        };
        assert_eq!(removed(&[1, 2, 3, 4, 5], &[]).as_deref(), Some("n2"));
        assert_eq!(removed(&[1, 2, 3, 4, 5], &[2]).as_deref(), Some("n4"));
        assert_eq!(removed(&[1, 2, 3], &[]).as_deref(), Some("n4"));
        assert_eq!([removed(&[1, 2, 3, 4], &[2]), removed(&[1, 2, 4], &[])], [None, None]);
    }
}
