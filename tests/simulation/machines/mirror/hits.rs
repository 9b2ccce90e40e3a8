//! The faults of a mirror: those of a ring that mean something here, and some of its own.
//!
//! Invariant: no fault takes the only copy of a write, or a vote without which the topology log has no majority.

use std::cell::Cell;
use std::fmt;
use std::time::Duration;

use super::clients::sleep_into_work;
use crate::machines::cluster::{Cluster, Verdict, name};
use crate::machines::faults::{Fault, Faults};
use crate::machines::operator::order;
use crate::machines::system::MachineId;

/// A kind of fault.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Hit {
    Common(Fault),
    /// An operator asks for another primary, and perhaps names it.
    SwitchOver,
    /// Any one thread of a node stands still.
    ThreadStall,
}

impl fmt::Display for Hit {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Common(fault) => write!(out, "{fault:?}"),
            own => write!(out, "{own:?}"),
        }
    }
}

impl Hit {
    /// All kinds. Those that change the primary most often are there several times.
    pub(super) fn all() -> Vec<Self> {
        let of_rings = [Fault::Weight, Fault::ReplicationFactor, Fault::Flush];
        let common = Fault::ALL.iter().filter(|fault| !of_rings.contains(fault));
        let frequent =
            [Fault::Kill, Fault::Kill, Fault::PowerLoss, Fault::Isolation, Fault::Pause, Fault::Cut];
        let own = [Self::SwitchOver, Self::ThreadStall].repeat(3);
        common.copied().chain(frequent).map(Self::Common).chain(own).collect()
    }
}

/// The faults of a run.
#[derive(Default)]
pub(super) struct Hits {
    faults: Faults,
    /// Whether a node has lost its vote, or has been told to leave. Three members can spare only one in a run.
    has_lost_a_vote: Cell<bool>,
}

/// The primary, by what any node says.
pub(super) fn primary(cluster: &Cluster) -> Option<MachineId> {
    let named = cluster.describe(cluster.any_member())?.mirror?.primary?;
    cluster.members().into_iter().find(|node| name(*node) == named)
}

impl Hits {
    /// Lets a fault hit, in half of the cases the primary. Returns `false` if it is not possible at present.
    pub(super) fn inject(&self, cluster: &Cluster, hit: Hit) -> Verdict<bool> {
        let aimed = fastrand::bool().then(|| primary(cluster)).flatten();
        if fastrand::bool() {
            sleep_into_work(cluster, 3_000);
        }
        let node = aimed.filter(|it| cluster.members().contains(it)).unwrap_or_else(|| cluster.any_member());
        match hit {
            Hit::SwitchOver => {
                let heir = name(cluster.any_member());
                Ok(order(cluster, &["CLUSTER", "SWITCH-OVER", &heir][..fastrand::usize(2..=3)]))
            }
            Hit::ThreadStall => {
                let lasts_ms = fastrand::u64(1..=1 << fastrand::u32(7..13));
                tracing::info!("{hit} hits n{node} for {lasts_ms} ms");
                cluster.system.hold_any_thread(node, Duration::from_millis(lasts_ms));
                cluster.sleep_ms(lasts_ms);
                Ok(true)
            }
            Hit::Common(fault) if self.allows(cluster, fault) => {
                self.faults.inject(cluster, None, fault, node)
            }
            Hit::Common(_) => Ok(false),
        }
    }

    fn allows(&self, cluster: &Cluster, fault: Fault) -> bool {
        let takes_a_vote = matches!(fault, Fault::Leave | Fault::Removal | Fault::Replacement);
        match cluster.layout.nodes {
            1 => fault.loses_data(cluster.layout.durability) != Some(true),
            3 => !takes_a_vote || !self.has_lost_a_vote.replace(true),
            _ => true,
        }
    }
}
