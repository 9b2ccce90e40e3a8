//! The identity of a node in gossip.
//!
//! Invariant: the identities of a node are ordered, first by incarnation, which the topology log assigns, then by
//! renewal, which the node increments when it was wrongly declared dead. So it returns without asking another node, and
//! statements about older identities have no effect.

use foca::Identity;

use annulus_core::types::{Incarnation, NodeNumber};

/// An identity.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Peer {
    /// Which node.
    pub node: NodeNumber,
    /// Its incarnation.
    pub incarnation: Incarnation,
    /// How often it was wrongly declared dead in this incarnation.
    pub renewal: u32,
}

impl Peer {
    /// The first identity of an incarnation.
    #[must_use]
    pub const fn new(node: NodeNumber, incarnation: Incarnation) -> Self {
        Self { node, incarnation, renewal: 0 }
    }

    /// Whether it is a newer identity than `other`, of the same node.
    #[must_use]
    pub fn is_newer_than(&self, other: &Self) -> bool {
        (self.incarnation, self.renewal) > (other.incarnation, other.renewal)
    }
}

impl Identity for Peer {
    type Addr = NodeNumber;

    /// Returns the next identity; `None` after 2^32 - 1 renewals: at one per second, that takes 136 years.
    fn renew(&self) -> Option<Self> {
        self.renewal.checked_add(1).map(|renewal| Self { renewal, ..*self })
    }

    fn addr(&self) -> NodeNumber {
        self.node
    }

    fn win_addr_conflict(&self, adversary: &Self) -> bool {
        self.is_newer_than(adversary)
    }
}
