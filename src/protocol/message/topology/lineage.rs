//! What a topology remembers of the earlier processes of a node.
//!
//! Invariant: it is part of the topology's encoding since version 14. Before that a node knows only what the entries
//! after its last snapshot show, so no rule of the topology depends on the earlier processes.

use serde::{Deserialize, Serialize};

use super::NodeState;
use annulus_core::types::ProcessId;

/// The number of earlier processes that are remembered of a node.
pub const PREDECESSORS_MAX: usize = 16;

/// The state that a node had, and its process of that time.
pub type Predecessor = (NodeState, ProcessId);

/// The past of a node, which shows whether values that it has saved are still of use.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Lineage {
    /// The node as it was whenever a process joined, or asked to recover after a revocation; the latest first.
    pub predecessors: Vec<Predecessor>,
    /// Whether its present process recovers with the values that it has loaded.
    pub keeps_values: bool,
}
