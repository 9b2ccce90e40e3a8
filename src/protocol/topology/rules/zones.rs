//! Zones: their numbers, and the move of an owner to another one.
//!
//! Invariant: a zone keeps its number, and their count is bounded. The zone of an owner determines the replicas of
//! keys, so it changes only at the end of a rebalance.

use crate::config::ZONES_MAX;
use crate::message::topology::{Denial, Name, RingMembers, Topology};
use annulus_core::types::{Epoch, NodeNumber, Zone};

impl Topology {
    /// The number that a zone has, or would get.
    fn number_of_zone(&self, name: &Name) -> Zone {
        let place = self.zones.iter().position(|zone| zone == name).unwrap_or(self.zones.len());
        Zone(u16::try_from(place).expect("the number of zones is bounded"))
    }

    /// The number of a zone, which is added if it is new.
    pub(super) fn zone(&mut self, name: &Name) -> Zone {
        if !self.zones.contains(name) {
            self.zones.push(name.clone());
        }
        self.number_of_zone(name)
    }

    /// Checks that a zone exists, or can be added.
    pub(super) fn judge_zone(&self, name: &Name) -> Result<(), Denial> {
        let text = || format!("a cluster remembers {ZONES_MAX} zones, and has had so many: use one of them");
        if usize::from(self.number_of_zone(name).0) < ZONES_MAX {
            Ok(())
        } else {
            Err(Denial::OutOfBounds(text()))
        }
    }

    pub(super) fn judge_other_zone(&self, epoch: Epoch, node: NodeNumber, name: &Name) -> Result<(), Denial> {
        self.judge_zone(name)?;
        let next = self.members_with_zone(node, name);
        if next.owners.contains_key(&node) {
            self.judge_move(epoch, &next)
        } else {
            Err(Denial::NothingToRecover(node))
        }
    }

    /// The members of the present ring, with `node` in this zone.
    pub fn members_with_zone(&self, node: NodeNumber, name: &Name) -> RingMembers {
        let zone = self.number_of_zone(name);
        let is_other = self.nodes.get(&node).is_none_or(|present| present.zone != zone);
        RingMembers { other_zone: is_other.then_some((node, zone)), ..self.members() }
    }
}
