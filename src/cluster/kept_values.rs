//! What a process may keep of the values that the node's last process has saved.
//!
//! Invariant: values are kept only if the other replicas cannot have collected removals that they lack. That is so
//! while the node owns its keys and its data was not given up, because a collection needs all replicas. A node that has
//! lost its last writes recovers like one without data, but does not drop what it has: if all replicas have lost power,
//! there is nothing else. Values that belong to an earlier process than the last one are a restored old copy, and
//! are not used.

use std::collections::VecDeque;

use crate::message::control::LogPosition;
use crate::message::topology::NodeState;
use crate::types::ProcessId;

/// Number of processes that are remembered as having loaded the values.
const LOADED_MAX: usize = 4;

/// Number of processes that are remembered as having joined.
const PREDECESSORS_MAX: usize = 64;

/// The processes of a node that saved values belong to.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Owners {
    /// The last one that had joined with them, or had recovered them; `None` if an operator has adopted them.
    pub joined: Option<ProcessId>,
    /// The last ones that have loaded them since, the latest first. Any of them may have joined before it ended.
    pub loaded: [Option<ProcessId>; LOADED_MAX],
}

/// The values of a node on disk, compared with what it has acknowledged.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum KeptValues {
    /// None, or they may be of any time.
    #[default]
    Nothing,
    /// All but the last writes, because the power has failed before they were on disk.
    Most(Owners),
    /// Everything.
    All(Owners),
}

impl Owners {
    /// A process that has joined with the values, or has recovered them.
    #[must_use]
    pub const fn joined(process: ProcessId) -> Self {
        Self { joined: Some(process), loaded: [None; LOADED_MAX] }
    }

    fn and(mut self, process: Option<ProcessId>) -> Self {
        self.loaded.rotate_right(1);
        self.loaded[0] = process;
        self
    }

    fn have(self, process: ProcessId) -> bool {
        self.joined.is_none_or(|joined| joined == process) || self.loaded.contains(&Some(process))
    }
}

impl KeptValues {
    /// The same after `process` has loaded them.
    #[must_use]
    pub fn loaded_by(self, process: Option<ProcessId>) -> Self {
        match self {
            Self::Nothing => Self::Nothing,
            Self::Most(owners) => Self::Most(owners.and(process)),
            Self::All(owners) => Self::All(owners.and(process)),
        }
    }

    /// Whether the node had other values when its last process ended. `before` is the state that the node had when the
    /// present process joined, and its process of that time, if they are known.
    #[must_use]
    pub fn are_of_another_time(self, before: Option<Process>) -> bool {
        match (self, before) {
            (Self::All(owners), Some((NodeState::Active, process))) => !owners.have(process),
            _ => false,
        }
    }

    /// Whether the files were set back: they end with `loaded_group`, and a process that had them has synced more.
    #[must_use]
    pub fn are_behind(self, loaded_group: u64, known: &LogPosition) -> bool {
        let (Self::Most(owners) | Self::All(owners)) = self else { return false };
        owners.joined == Some(known.process_id) && loaded_group < known.group
    }

    /// Whether a process that recovers keeps the values.
    #[must_use]
    pub fn outlast(self, predecessors: &Predecessors) -> bool {
        let (Self::Most(owners) | Self::All(owners)) = self else { return false };
        // Nothing is collected while a node recovers, so a process that has ended before it looked at them is skipped.
        let decide = |&(state, process): &Process| match state {
            NodeState::Active => Some(owners.have(process)),
            NodeState::Recovering => (owners.joined == Some(process)).then_some(true),
            _ => Some(false),
        };
        predecessors.0.iter().find_map(decide).unwrap_or(false)
    }
}

/// A process of a node, and the state of the node.
type Process = (NodeState, ProcessId);

/// The earlier processes of a node, the latest first, each with the state that the node had when the next one joined.
#[derive(Clone, Default, Debug)]
pub struct Predecessors(VecDeque<Process>);

impl Predecessors {
    /// Notes what an entry of the log has made of the node.
    pub fn note(&mut self, before: Option<Process>, after: Option<Process>) {
        match (before, after) {
            (Some(before), Some((_, process))) if before.1 != process => {
                self.0.truncate(PREDECESSORS_MAX - 1);
                self.0.push_front(before);
            }
            (_, Some((state, _))) if before == after || state == NodeState::Active => {}
            // Its values have been given up.
            _ => self.0.clear(),
        }
    }

    /// The one before the present process.
    #[must_use]
    pub fn last(&self) -> Option<Process> {
        self.0.front().copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use NodeState::{Active, Recovering, Revoked};

    /// Whether the values of process 1 are kept after the node has gone through these states and processes.
    fn are_kept(history: &[(NodeState, u64)]) -> bool {
        let process = |id: u64| ProcessId(id.try_into().unwrap());
        let mut predecessors = Predecessors::default();
        for step in history.windows(2) {
            let [before, after] = [step[0], step[1]].map(|(state, id)| Some((state, process(id))));
            predecessors.note(before, after);
        }
        KeptValues::Most(Owners::joined(process(1))).outlast(&predecessors)
    }

    #[test]
    fn values_outlast_any_losses_of_power_unless_the_node_has_gone_on_without_them() {
        assert!(are_kept(&[(Active, 1), (Recovering, 2)]));
        assert!(are_kept(&[(Active, 1), (Recovering, 2), (Recovering, 3), (Recovering, 4)]));
        assert!(!are_kept(&[(Active, 1), (Recovering, 2), (Active, 2), (Recovering, 3)]));
        assert!(!are_kept(&[(Active, 1), (Revoked, 1), (Recovering, 2)]));
        assert!(!are_kept(&[(Active, 1), (Recovering, 2), (Revoked, 2), (Recovering, 2), (Recovering, 3)]));
        assert!(!are_kept(&[(Recovering, 2), (Recovering, 3)]), "the log does not reach back");
    }
}
