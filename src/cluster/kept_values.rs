//! What a process may keep of the values that the node's last process has saved.
//!
//! Invariant: values are kept only if the other replicas cannot have collected removals that they lack. That is so
//! while the node owns its keys and its data was not given up, because a collection needs all replicas. A node that has
//! lost its last writes recovers like one without data, but does not drop what it has: if all replicas have lost power,
//! there is nothing else. Values that belong to an earlier process than the last one are a restored old copy, and
//! are not used.

use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::ProcessId;
use annulus_protocol::message::control::LogPosition;
use annulus_protocol::message::topology::{NodeState, Predecessor};

/// Number of processes that are remembered as having loaded the values.
const LOADED_MAX: usize = 4;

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

    /// Whether every process that was active since the owner has joined had these values. It is not enough that the
    /// last one had: it may have joined with an old copy, and ended before it noticed that.
    fn go_on(self, predecessors: &[Predecessor]) -> bool {
        let Some(joined) = self.joined else { return true };
        let active = predecessors.iter().take_while(|(state, _)| *state == NodeState::Active);
        let mut since = active.map(|(_, process)| *process).take_while(|process| *process != joined);
        since.all(|process| self.loaded.contains(&Some(process)))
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

    /// Whether the node had other values when its last process ended.
    #[must_use]
    pub fn are_of_another_time(self, predecessors: &[Predecessor]) -> bool {
        seeded_bug!(OldCopyTrusted => return false);
        matches!(self, Self::All(owners) if !owners.go_on(predecessors))
    }

    /// Whether the files were set back: they end with `loaded_group`, and a process that had them has synced more.
    #[must_use]
    pub fn are_behind(self, loaded_group: u64, known: &LogPosition) -> bool {
        let (Self::Most(owners) | Self::All(owners)) = self else { return false };
        owners.joined == Some(known.process_id) && loaded_group < known.group
    }

    /// Whether a process that recovers keeps the values.
    #[must_use]
    pub fn outlast(self, predecessors: &[Predecessor]) -> bool {
        seeded_bug!(SavedValuesDropped => return false);
        let (Self::Most(owners) | Self::All(owners)) = self else { return false };
        for (place, &(state, process)) in predecessors.iter().enumerate() {
            match state {
                NodeState::Active => return owners.go_on(&predecessors[place..]),
                // A process that was revoked may have marked its values before that, and have ended before it dropped
                // them. They lack the removals that the others have forgotten since.
                NodeState::Recovering if owners.joined == Some(process) => {
                    return predecessors.get(place + 1) != Some(&(NodeState::Revoked, process));
                }
                // Nothing is collected while a node recovers, so a process that ended before it marked them is skipped.
                NodeState::Recovering => {}
                _ => return false,
            }
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use NodeState::{Active, Recovering, Revoked};

    fn process(id: u64) -> ProcessId {
        ProcessId(id.try_into().unwrap())
    }

    /// The predecessors of a node that has gone through these states and processes.
    fn after(history: &[(NodeState, u64)]) -> Vec<Predecessor> {
        history.iter().rev().map(|&(state, id)| (state, process(id))).collect()
    }

    #[test]
    fn values_outlast_any_losses_of_power_unless_the_node_has_gone_on_without_them() {
        let are_kept = |history: &[_]| KeptValues::Most(Owners::joined(process(1))).outlast(&after(history));
        assert!(are_kept(&[(Active, 1)]));
        assert!(are_kept(&[(Active, 1), (Recovering, 2), (Recovering, 3)]));
        assert!(are_kept(&[(Revoked, 9), (Recovering, 1)]), "it had received them");
        assert!(!are_kept(&[(Active, 1), (Active, 2)]));
        assert!(!are_kept(&[(Revoked, 1)]));
        assert!(!are_kept(&[(Revoked, 1), (Recovering, 1)]));
        assert!(!are_kept(&[(Active, 1), (Revoked, 2), (Recovering, 2)]));
        assert!(!are_kept(&[(Recovering, 2)]), "the lineage does not reach back");
    }

    #[test]
    fn an_old_copy_stays_one_after_a_process_has_joined_with_it() {
        let loaded = |id| KeptValues::All(Owners::joined(process(1))).loaded_by(Some(process(id)));
        assert!(!loaded(2).are_of_another_time(&after(&[(Active, 1), (Active, 2)])));
        assert!(loaded(3).are_of_another_time(&after(&[(Active, 1), (Active, 2)])));
        assert!(loaded(3).are_of_another_time(&after(&[(Active, 1), (Active, 2), (Active, 3)])));
    }
}
