//! Keeps the [`Lineage`] of each node.
//!
//! Invariant: a lineage changes with the same entry of the log as the node's state. So a process that ends at any
//! moment, also before it has changed the mark of its files, leaves a successor that knows what the files are worth.

use crate::message::topology::{Lineage, NodeState, PREDECESSORS_MAX, Predecessor, Topology};
use annulus_core::types::NodeNumber;

impl Topology {
    /// The earlier processes of a node, the latest first.
    #[must_use]
    pub fn predecessors(&self, node: NodeNumber) -> &[Predecessor] {
        self.lineages.get(&node).map_or(&[], |lineage| &lineage.predecessors)
    }

    /// Whether a node recovers with values that it has saved.
    #[must_use]
    pub fn keeps_values(&self, node: NodeNumber) -> bool {
        self.nodes.get(&node).is_some_and(|present| present.state == NodeState::Recovering)
            && self.lineages.get(&node).is_some_and(|lineage| lineage.keeps_values)
    }

    /// Remembers a node as it is, before it gets another process or begins to recover.
    pub(super) fn record_predecessor(&mut self, node: NodeNumber) {
        let Some(present) = self.nodes.get(&node) else { return };
        let Lineage { predecessors, keeps_values } = self.lineages.entry(node).or_default();
        predecessors.truncate(PREDECESSORS_MAX - 1);
        predecessors.insert(0, (present.state, present.process_id));
        *keeps_values = false;
    }
}
