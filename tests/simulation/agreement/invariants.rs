//! Invariants of the topology log, checked continuously or at the end of a run.

use std::collections::BTreeMap;

use annulus::cluster::topology::TopologyLog;
use annulus::message::consensus::VoterSet;
use annulus::message::topology::{Name, Topology, TopologyChange};
use annulus::types::{Epoch, Incarnation, NodeNumber, ProcessId};

use crate::agreement::world::World;

/// The invariants of a run.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Invariant {
    OneLeaderATerm,
    EpochsAgree,
    UniqueIncarnations,
    NothingAgreedIsLost,
    AlwaysALeader,
    ALeaderWithoutAZone,
}

impl Invariant {
    pub(crate) const ALL: [Self; 6] = [
        Self::OneLeaderATerm,
        Self::EpochsAgree,
        Self::UniqueIncarnations,
        Self::NothingAgreedIsLost,
        Self::AlwaysALeader,
        Self::ALeaderWithoutAZone,
    ];
}

/// The topology at each log index, which is the same on all nodes, and the ring of each epoch, which has only one.
#[derive(Default)]
pub(crate) struct Agreed {
    places: BTreeMap<u64, Topology>,
    epochs: BTreeMap<Epoch, Topology>,
}

impl Agreed {
    pub(crate) fn see(&mut self, index: u64, topology: &Topology) -> Option<String> {
        let at_place = self.places.entry(index).or_insert_with(|| topology.clone());
        if at_place != topology {
            return Some(format!("at {index}: {at_place:?} and {topology:?}"));
        }
        let in_epoch = self.epochs.entry(topology.epoch).or_insert_with(|| topology.clone());
        let same = in_epoch.open == topology.open && in_epoch.ring() == topology.ring();
        (!same).then(|| format!("in {:?}: {in_epoch:?} and {topology:?}", topology.epoch))
    }

    /// Whether a command was applied at any log index.
    pub(crate) fn ever(&self, command: &TopologyChange) -> bool {
        self.places.values().any(|topology| topology.has(command))
    }

    /// The highest log index that any node has applied.
    pub(crate) fn furthest(&self) -> Option<(u64, &Topology)> {
        self.places.last_key_value().map(|(&index, topology)| (index, topology))
    }
}

/// The assigned incarnations and numbers: each belongs to one process or one node, for ever.
#[derive(Default)]
pub(crate) struct Given {
    incarnations: BTreeMap<Incarnation, ProcessId>,
    numbers: BTreeMap<NodeNumber, Name>,
}

impl Given {
    pub(crate) fn see(&mut self, topology: &Topology) -> Option<String> {
        topology.nodes.iter().find_map(|(number, node)| {
            let process_id = *self.incarnations.entry(node.incarnation).or_insert(node.process_id);
            let name = self.numbers.entry(*number).or_insert_with(|| node.name.clone());
            let twice = process_id != node.process_id || *name != node.name;
            twice.then(|| format!("{number:?} {node:?} was given to {process_id:?} {name}"))
        })
    }
}

/// Checks that each confirmed command is present on every node of a world without remaining faults.
pub(crate) fn lost_agreement(world: &World) -> Option<String> {
    let (furthest, agreed) = world.agreed.furthest()?;
    let behind = world.processes.iter().find(|process| {
        let applied = process.machine.as_ref().map(|machine| (machine.applied(), machine.topology()));
        !process.joined || applied != Some((furthest, agreed))
    });
    if let Some(process) = behind {
        let applied = process.machine.as_ref().map(TopologyLog::applied);
        return Some(format!(
            "{} entered: {}, is at {applied:?} of {furthest}",
            process.name, process.joined
        ));
    }
    let lost = world.reported.iter().find(|command| match command {
        // A process that has ended may have been followed by another.
        TopologyChange::Join(join_request) => agreed.node_named(&join_request.name).is_none(),
        TopologyChange::Remove { node } => agreed.nodes.contains_key(node),
        // No node holds keys in this simulation.
        TopologyChange::Recovered { .. }
        | TopologyChange::Rebalance { .. }
        | TopologyChange::Transferred { .. }
        | TopologyChange::CancelRebalance { .. }
        | TopologyChange::PauseRebalances(_)
        | TopologyChange::BoundStreamed { .. }
        | TopologyChange::StepClocks { .. }
        | TopologyChange::UseProtocol(_)
        | TopologyChange::Revoke { .. }
        | TopologyChange::RevokeReplica { .. }
        | TopologyChange::LeaveOut { .. }
        | TopologyChange::KeepsValues { .. }
        | TopologyChange::Flush { .. }
        | TopologyChange::FlushSpaces { .. }
        | TopologyChange::Flushed { .. }
        | TopologyChange::Mirror(_)
        | TopologyChange::Share(_)
        | TopologyChange::ChangeZone { .. }
        | TopologyChange::Recover { .. } => false,
        // The setting or user may have been changed again.
        TopologyChange::Set(_) | TopologyChange::SetForced(_) | TopologyChange::Users { .. } => {
            !world.agreed.ever(command)
        }
    });
    lost.map(|command| format!("{command:?} was carried out, and is not there"))
}

/// Maximum duration of an election, if a majority of voters can communicate.
pub(crate) const ELECTION_NS_MAX: u64 = 2_000_000_000;

/// Whether enough voters for an election run and can communicate. While the set of voters changes, a majority of the
/// old and of the new one is needed.
pub(crate) fn can_elect(world: &World, voter_set: &VoterSet) -> bool {
    let mut running: Vec<NodeNumber> =
        [&voter_set.voters, &voter_set.voters_outgoing].map(Clone::clone).concat();
    running.sort_unstable();
    running.dedup();
    running.retain(|&voter| world.place_of(voter).is_some_and(|place| world.processes[place].runs()));
    let talk = |one: NodeNumber, other: NodeNumber| one == other || talk(world, one, other);
    // There are at most ten voters, so all subsets can be checked.
    (0..1_u32 << running.len()).any(|subset| {
        let chosen: Vec<NodeNumber> =
            (0..running.len()).filter(|bit| subset >> bit & 1 == 1).map(|bit| running[bit]).collect();
        is_majority(voter_set, &chosen)
            && chosen.iter().all(|&one| chosen.iter().all(|&other| talk(one, other)))
    })
}

/// Whether there is a leader that a majority can communicate with, and that these nodes know.
pub(crate) fn has_leader(world: &World, voter_set: &VoterSet) -> bool {
    world.processes.iter().any(|process| {
        let leads = process.runs() && process.machine.as_ref().is_some_and(TopologyLog::leads);
        let Some(leader) = process.number().filter(|_| leads) else { return false };
        let voters = voter_set.voters.iter().chain(&voter_set.voters_outgoing).copied();
        let latest: Vec<NodeNumber> =
            voters.filter(|&voter| voter == leader || talk(world, leader, voter)).collect();
        is_majority(voter_set, &latest)
    })
}

fn is_majority(voter_set: &VoterSet, chosen: &[NodeNumber]) -> bool {
    [&voter_set.voters, &voter_set.voters_outgoing].into_iter().all(|voters| {
        let present = voters.iter().filter(|voter| chosen.contains(voter)).count();
        voters.is_empty() || present > voters.len() / 2
    })
}

/// Whether both nodes run and can communicate.
fn talk(world: &World, one: NodeNumber, other: NodeNumber) -> bool {
    let (Some(one), Some(other)) = (world.place_of(one), world.place_of(other)) else { return false };
    world.processes[one].runs() && world.processes[other].runs() && world.network.is_connected(one, other)
}

/// The leader of each term: there is at most one, even at different times.
#[derive(Default)]
pub(crate) struct Leaders(BTreeMap<u64, NodeNumber>);

impl Leaders {
    pub(crate) fn see(&mut self, term: u64, node: NodeNumber) -> Option<String> {
        let first = *self.0.entry(term).or_insert(node);
        (first != node).then(|| format!("{first:?} and {node:?} both led in term {term}"))
    }

    /// Number of terms with a leader.
    pub(crate) fn count(&self) -> u64 {
        self.0.len() as u64
    }
}
