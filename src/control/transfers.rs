//! Knows which recoveries and rebalances advance, and has a node that is told to stop finish a recovery that needs it.
//!
//! Invariant: the wait before a stop is bounded, and ends early if the recovery does not advance.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::core::Core;
use annulus_core::config::Durability;
use annulus_core::types::{Incarnation, NodeNumber, ProcessId, Timestamp};
use annulus_protocol::message::topology::NodeState;
use annulus_shared::cluster::events::ClusterEvent;

/// A recovery or rebalance that has not advanced for this long may be ended if dead cells need room.
const TRANSFER_STALL_MAX: Duration = Duration::from_secs(2);

/// So may one that advances, once it has taken this long. A short one spends some seconds on the wait for its clock.
const TRANSFER_PATIENCE: Duration = Duration::from_secs(8);

/// How long a node that is told to stop goes on serving for a node that recovers from it …
const STOP_WAIT_MAX: Duration = Duration::from_secs(60);

/// … unless that node has not advanced for this long.
const STOP_STALL_MAX: Duration = Duration::from_secs(10);

/// How long a node without durability waits for a sign of a node that is away, when it is told to stop.
const RETURN_WAIT: Duration = Duration::from_secs(1);

/// What is known of a node that receives data.
struct Transfer {
    /// What it had received then, in thousandths, and what it was at that time.
    seen: (Option<u16>, Incarnation, NodeState),
    began_at: Timestamp,
    advanced_at: Timestamp,
}

/// The transfers of all nodes.
#[derive(Default)]
pub(super) struct Transfers {
    all: BTreeMap<NodeNumber, Transfer>,
    /// The number of pages that this node had merged at the last update.
    pages: u64,
    /// Whether this node has received everything, and waits for its clock.
    pub(super) waits_for_clock: bool,
    /// The last process of each node that has opened a link to this one, and when.
    greeted: BTreeMap<NodeNumber, (ProcessId, Timestamp)>,
    /// When this node was told to stop, and whether it has logged that it waits.
    told_to_stop: Option<(Timestamp, bool)>,
}

impl Transfers {
    /// Records that a process has opened a link.
    pub(super) fn record_link(&mut self, now: Timestamp, node: NodeNumber, process: ProcessId) {
        self.greeted.insert(node, (process, now));
    }

    /// Records that the transfer of a node has advanced.
    pub(super) fn record_advanced(&mut self, now: Timestamp, node: NodeNumber) {
        self.all.entry(node).and_modify(|transfer| transfer.advanced_at = now);
    }

    /// Looks at the topology, and returns whether a transfer to this node has advanced since the last call.
    pub(super) fn update(&mut self, core: &Core, now: Timestamp) -> bool {
        let topology = core.log.topology();
        let received = core.cluster.received();
        let is_pending = |node| topology.rebalance.as_ref().is_some_and(|it| it.pending.contains(node));
        let mut before = std::mem::take(&mut self.all);
        for (number, node) in &topology.nodes {
            if node.state == NodeState::Recovering || is_pending(number) {
                let seen = (received.get(number).copied(), node.incarnation, node.state);
                let same = before.remove(number).filter(|it| (it.seen.1, it.seen.2) == (seen.1, seen.2));
                let began_at = same.as_ref().map_or(now, |transfer| transfer.began_at);
                let advanced_at =
                    same.filter(|it| it.seen == seen).map_or(now, |transfer| transfer.advanced_at);
                self.all.insert(*number, Transfer { seen, began_at, advanced_at });
            }
        }
        self.greeted.retain(|node, _| topology.nodes.contains_key(node));
        let own = core.metadata.number;
        let pages = core.cluster.events.count(ClusterEvent::PageMerged);
        let works = std::mem::replace(&mut self.pages, pages) != pages
            || self.waits_for_clock
            || core.cluster.has_leftovers.load(Ordering::Relaxed);
        if works {
            self.record_advanced(now, own);
        }
        works && self.all.contains_key(&own)
    }

    /// Whether a node should receive data, and has not for some seconds or has not finished for some more.
    pub(super) fn is_overdue(&self, node: NodeNumber, now: Timestamp) -> bool {
        self.all.get(&node).is_some_and(|transfer| {
            now >= transfer
                .advanced_at
                .after(TRANSFER_STALL_MAX)
                .min(transfer.began_at.after(TRANSFER_PATIENCE))
        })
    }

    /// Stops the node if it was told to, and no recovery needs it any more.
    pub(super) fn stop_if_free(&mut self, core: &Core, now: Timestamp) {
        if !core.cluster.is_told_to_stop.load(Ordering::Relaxed)
            || core.shared.run.stopping.load(Ordering::Relaxed)
        {
            return;
        }
        let (since, has_logged) = *self.told_to_stop.get_or_insert((now, false));
        let dependent = self.dependent(core, since, now);
        let name = dependent.map(|node| core.log.topology().nodes[&node].name.text());
        match name {
            Some(node) if now >= since.after(STOP_WAIT_MAX) => {
                tracing::warn!(
                    node,
                    "stopping after {} s, although a node still recovers from this one",
                    STOP_WAIT_MAX.as_secs()
                );
            }
            Some(node) => {
                if !has_logged {
                    tracing::info!(
                        node,
                        "serving until a node that restarts has its data back; a second signal stops at once"
                    );
                }
                return self.told_to_stop = Some((since, true));
            }
            None => {}
        }
        core.shared.run.stopping.store(true, Ordering::Relaxed);
    }

    /// A node that recovers from this one, or is about to. Without durability, this node would take with it writes
    /// that only the two had acknowledged.
    fn dependent(&self, core: &Core, reported_at: Timestamp, now: Timestamp) -> Option<NodeNumber> {
        let own = core.metadata.number;
        let topology = core.log.topology();
        if !core.admitted || topology.nodes.get(&own)?.state != NodeState::Active {
            return None;
        }
        let is_volatile = core.shared.saving.durability() == Durability::None;
        let depends = |node: &NodeNumber| {
            let present = &topology.nodes[node];
            let is_linked = core.cluster.links(*node) > 0;
            let is_joining = self.greeted.get(node).is_some_and(|(process, since)| {
                *process != present.process_id && now < since.after(STOP_STALL_MAX)
            });
            // A transfer that is not known yet has just begun.
            let advances = self.all.get(node).is_none_or(|it| now < it.advanced_at.after(STOP_STALL_MAX));
            let recovers = present.state == NodeState::Recovering && advances;
            // Its next process may have been started a moment ago.
            let may_return = !is_linked && now < reported_at.after(RETURN_WAIT);
            recovers && !core.dead().contains(node) || is_volatile && (is_joining || may_return)
        };
        topology.partners(own).into_iter().find(depends)
    }
}
