//! The 16,384 slots of Redis Cluster, divided among the nodes of a ring.
//!
//! Invariant: every slot has a node as long as any is active and alive. The slots only distribute clients over nodes,
//! and in the mode `sharded` divide the keys that are listed. The ring determines where a key is stored.

use std::ops::{Range, RangeInclusive};

use crate::Shared;
use annulus_core::types::Timestamp;
use annulus_protocol::codec::resp::slot::{SLOTS, slot_of};
use annulus_protocol::message::description::{Cluster, ClusterNode};
use annulus_protocol::message::topology::RedisMode;

/// The active and alive nodes, each with its slots.
pub fn shares(cluster: &Cluster) -> Vec<(&ClusterNode, RangeInclusive<u32>)> {
    let serving: Vec<&ClusterNode> =
        cluster.nodes.iter().filter(|node| node.state == "active" && node.is_alive()).collect();
    let bound = |index: usize| (SLOTS as usize * index / serving.len().max(1)) as u32;
    serving.iter().enumerate().map(|(index, node)| (*node, bound(index)..=bound(index + 1) - 1)).collect()
}

/// The slots for which a node lists and counts keys.
pub struct ListedSlots(Range<u32>);

impl ListedSlots {
    pub const ALL: Self = Self(0..SLOTS);

    /// Those of this node at `now`: its own in the mode `sharded`, and otherwise all.
    pub fn of_node(shared: &Shared, now: Timestamp) -> Self {
        let sharded = (shared.redis_mode() == RedisMode::Sharded).then(|| shared.described(now));
        let Some(cluster) = sharded.flatten() else { return Self::ALL };
        let own = shares(&cluster).into_iter().find(|(node, _)| node.name == cluster.reported_by);
        Self(own.map_or(0..0, |(_, slots)| *slots.start()..slots.end() + 1))
    }

    /// Whether the key with this name is in one of them.
    pub fn contain(&self, name: &[u8]) -> bool {
        self.0 == Self::ALL.0 || self.0.contains(&slot_of(name).into())
    }

    /// Their part of a number of keys. The parts of all nodes add up to that number.
    pub fn part_of(&self, keys: u64) -> u64 {
        let below = |slot: u32| (u128::from(keys) * u128::from(slot) / u128::from(SLOTS)) as u64;
        below(self.0.end) - below(self.0.start)
    }
}
