//! Keeps the collection of dead cells going: when they near their limit, whatever stands in the way of anti-entropy
//! rounds is taken out of the way, so that new keys are not refused while a majority is well.
//!
//! Invariant: nothing is revoked or cancelled unless a node lacks room, and a recovery or rebalance first gets some
//! seconds at a higher speed. The topology log decides whether the other replicas can do without a node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::asking::Wanted;
use crate::core::Core;
use crate::transfers::Transfers;
use annulus_cluster::config::{LEAVE_LASTS_MIN, PATIENCE};
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{NodeNumber, Timestamp};
use annulus_protocol::message::control::{ControlMessage, Needs};
use annulus_protocol::message::topology::NodeState;
use annulus_store::Store;

/// Interval at which a node tells others that it is crowded, or that its transfer advances …
const NEEDS_INTERVAL: Duration = Duration::from_millis(250);

/// … and how long they rely on that.
const NEEDS_HOLD_FOR: Duration = Duration::from_secs(1);

/// The time in which the growth of dead cells is measured.
const GROWTH_WINDOW: Duration = Duration::from_secs(1);

/// A crowded node needs room if that growth would reach the limit within so many seconds.
const FULL_WITHIN_SECONDS: u64 = 4;

/// What this node knows about its own need for room and that of others.
#[derive(Default)]
pub(super) struct Collecting {
    next_at: Timestamp,
    /// The room that was left for dead cells at a recent time, and how much was taken in the window before.
    left: (Timestamp, u64),
    growth_bytes: u64,
    /// When a node that has keys in common with this one last said that it is crowded, and that it needs room.
    crowded_at: Option<Timestamp>,
    needed_at: Option<Timestamp>,
    /// When each of them last said that its disk is full.
    full_at: BTreeMap<NodeNumber, Timestamp>,
    /// Since when such nodes do not answer the workers.
    unreached: BTreeMap<NodeNumber, Timestamp>,
}

fn is_recent(at: Option<Timestamp>, now: Timestamp) -> bool {
    at.is_some_and(|at| now < at.after(NEEDS_HOLD_FOR))
}

impl Collecting {
    /// Records what another node needs.
    pub(super) fn record(&mut self, now: Timestamp, from: NodeNumber, needs: Needs) {
        self.full_at.extend(needs.is_full.then_some((from, now)));
        self.crowded_at = if needs.is_crowded { Some(now) } else { self.crowded_at };
        self.needed_at = if needs.needs_room { Some(now) } else { self.needed_at };
    }

    /// Whether another node needs room for dead cells.
    pub(super) fn others_need_room(&self, now: Timestamp) -> bool {
        is_recent(self.needed_at, now)
    }

    /// Tells the other nodes what this one needs, and requests a remedy if there is one.
    pub(super) fn poll(
        &mut self,
        core: &mut Core,
        transfers: &mut Transfers,
        wanted: &mut Wanted,
        now: Timestamp,
    ) {
        if now < self.next_at || !core.admitted {
            return;
        }
        self.next_at = now.after(NEEDS_INTERVAL);
        core.cluster.others_are_crowded.store(is_recent(self.crowded_at, now), Ordering::Relaxed);
        let is_full = core.shared.store.journal().is_full();
        self.full_at.extend(is_full.then_some((core.metadata.number, now)));
        self.full_at.retain(|_, at| is_recent(Some(*at), now));
        let needs = Needs {
            advances: transfers.update(core, now),
            is_full,
            ..self.own_needs(&core.shared.store, now)
        };
        core.shared.background.set_hurried(needs.is_crowded || is_recent(self.crowded_at, now));
        let own = core.metadata.number;
        let topology = core.log.topology();
        let is_unreached = |node: &NodeNumber| *node != own && !core.cluster.reaches(*node);
        self.unreached.retain(|node, _| topology.nodes.contains_key(node) && is_unreached(node));
        topology
            .nodes
            .keys()
            .filter(|node| is_unreached(node))
            .for_each(|node| _ = self.unreached.entry(*node).or_insert(now));
        if needs != Needs::default() {
            // In a rebalance, nodes that are no partners yet depend on each other.
            let all = || topology.nodes.keys().copied().filter(|node| *node != own).collect();
            for node in if topology.rebalance.is_some() { all() } else { topology.partners(own) } {
                core.lines.send_to(node, &ControlMessage::Needs(needs));
            }
        }
        if needs.needs_room || self.others_need_room(now) {
            self.remedy(core, needs.needs_room, transfers, wanted, now);
        }
    }

    /// Room is needed if dead cells, and those that values will leave, take three quarters of their limit, or will
    /// take all of it within seconds. Those that values will leave are no reason by themselves: only a lack of room
    /// that dropping dead cells can mend counts.
    fn own_needs(&mut self, store: &Store, now: Timestamp) -> Needs {
        let Some(bytes_max) = store.memory().dead_bytes_max() else { return Needs::default() };
        let dead = store.memory().dead_bytes();
        let left = bytes_max.saturating_sub(dead + store.memory().reserved_dead_bytes());
        if now >= self.left.0.after(GROWTH_WINDOW) {
            self.growth_bytes = self.left.1.saturating_sub(left);
            self.left = (now, left);
        }
        let is_crowded = store.cache().is_crowded();
        let fills_soon = is_crowded && self.growth_bytes.saturating_mul(FULL_WITHIN_SECONDS) > left;
        Needs {
            is_crowded,
            needs_room: left <= bytes_max / 4 && dead >= left || fills_soon,
            ..Needs::default()
        }
    }

    fn remedy(
        &self,
        core: &Core,
        is_needy: bool,
        transfers: &Transfers,
        wanted: &mut Wanted,
        now: Timestamp,
    ) {
        let own = core.metadata.number;
        let topology = core.log.topology();
        if let Some((rebalance, command)) = topology.rebalance.as_ref().zip(topology.cancellation()) {
            // The leader holds back the end of a leave, and that time is no stall.
            let has_leaving = topology.nodes.keys().any(|node| topology.is_leaving(*node));
            seeded_bug!(LeaveTakenForStall => let has_leaving = false);
            let held_ns = if has_leaving { LEAVE_LASTS_MIN.as_nanos() as u64 } else { 0 };
            let judged_at = Timestamp(now.0.saturating_sub(held_ns));
            let is_overdue = rebalance.pending.iter().all(|node| transfers.is_overdue(*node, judged_at));
            if is_needy && (is_overdue || topology.paused) {
                tracing::warn!(
                    "dead cells are near their limit, and cannot be dropped during a rebalance: asked to cancel it; \
                     start the change again when it can end, or with a higher --dead-max"
                );
                wanted.add_own(now, command);
            }
            return;
        }
        let dead: BTreeSet<NodeNumber> = core.dead().into_iter().collect();
        let (epoch, mut hindering) = core.cluster.hindering.lock().clone();
        hindering.retain(|_| epoch == topology.epoch);
        let state = |node: &NodeNumber| topology.nodes.get(node).map(|node| node.state);
        if is_needy && state(&own) == Some(NodeState::Active) {
            let mut partners = topology.partners(own);
            partners.retain(|node| state(node) != Some(NodeState::Revoked));
            // If several nodes do not answer this one, the fault may be its own.
            let unreached: Vec<_> =
                self.unreached.iter().filter(|(node, _)| partners.contains(node)).collect();
            if let [(node, since)] = unreached[..] {
                hindering.extend((now >= since.after(PATIENCE)).then_some(*node));
            }
            let is_stuck =
                |node| state(&node) == Some(NodeState::Recovering) && transfers.is_overdue(node, now);
            hindering.extend(self.full_at.keys().filter(|node| **node == own || partners.contains(node)));
            hindering.extend(partners.into_iter().filter(|node| dead.contains(node) || is_stuck(*node)));
        }
        let Some((node, command)) = topology.revocation(&hindering, &dead) else { return };
        let reason = match state(&node) {
            _ if dead.contains(&node) => "is dead",
            Some(NodeState::Recovering) => "takes longer to recover than --dead-max allows for",
            _ => "cannot compare or receive its cells",
        };
        tracing::warn!(
            node = topology.nodes[&node].name.text(),
            "dead cells are near their limit, and cannot be dropped while a node {reason}: asked to give up its data"
        );
        wanted.add_own(now, command);
    }
}
