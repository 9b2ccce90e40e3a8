//! The faults of a mirror: those of a ring that mean something here, and some of its own.
//!
//! Invariant: no fault takes the only copy of a write, or a vote without which the topology log has no majority.

use std::cell::Cell;
use std::fmt;
use std::time::Duration;

use annulus::server::simulated::Kernel;

use super::clients::sleep_into_work;
use crate::machines::cluster::{Cluster, Verdict, name};
use crate::machines::faults::{Fault, Faults, cut, cuts_off};
use crate::machines::operator::order;
use crate::machines::system::MachineId;

/// A kind of fault.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Hit {
    Common(Fault),
    /// An operator asks for another primary, and perhaps names it.
    SwitchOver,
    /// A node crashes while the sessions move in a switch-over.
    CrashInSwitchOver,
    /// Any one thread of a node stands still.
    ThreadStall,
    /// The links of a node carry few bytes, and the work on each takes long.
    SlowBytes,
    /// A node reaches only one other node.
    PartialPartition,
    /// The commit log of a node hangs for so long that the node notices.
    DiskHang,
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
        let own = [Self::SwitchOver, Self::CrashInSwitchOver, Self::ThreadStall].repeat(3);
        common
            .copied()
            .chain(frequent)
            .map(Self::Common)
            .chain(own)
            .chain([Self::SlowBytes, Self::PartialPartition, Self::DiskHang])
            .collect()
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

/// Keeps a node from making progress for some seconds.
fn hinder(cluster: &Cluster, hit: Hit, node: MachineId) {
    let lasts_ms = fastrand::u64(500..4_000) + if hit == Hit::DiskHang { 5_000 } else { 0 };
    tracing::info!("{hit} hits n{node} for {lasts_ms} ms");
    let set_speed = |bytes_per_second, byte_ns| {
        cluster.system.state.borrow_mut().network.bytes_per_second[node] = bytes_per_second;
        cluster.machine(node, |it| it.byte_time = Duration::from_nanos(byte_ns));
    };
    match hit {
        Hit::SlowBytes => {
            set_speed(1 << fastrand::u32(14..20), 1 << fastrand::u32(8..16));
            cluster.sleep_ms(lasts_ms);
            set_speed(0, 0);
        }
        Hit::PartialPartition => {
            let reached = cluster.any_member();
            cut(cluster, lasts_ms, |from, to| cuts_off(node)(from, to) && from != reached && to != reached);
        }
        _ => {
            let until = cluster.system.elapsed() + Duration::from_millis(lasts_ms);
            cluster.machine(node, |it| (it.disk.stalled_until, it.disk.stalled_name) = (until, "log"));
            cluster.sleep_ms(lasts_ms);
            cluster.machine(node, |it| it.disk.stalled_name = "");
        }
    }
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
            Hit::CrashInSwitchOver if self.allows(cluster, Fault::Kill) => {
                order(cluster, &["CLUSTER", "SWITCH-OVER"]);
                cluster.system.sleep(Duration::from_micros(fastrand::u64(..1 << fastrand::u32(8..16))));
                self.faults.inject(cluster, None, Fault::Kill, node)
            }
            Hit::ThreadStall => {
                let lasts_ms = fastrand::u64(1..=1 << fastrand::u32(7..13));
                tracing::info!("{hit} hits n{node} for {lasts_ms} ms");
                cluster.system.hold_any_thread(node, Duration::from_millis(lasts_ms));
                cluster.sleep_ms(lasts_ms);
                Ok(true)
            }
            Hit::SlowBytes | Hit::PartialPartition | Hit::DiskHang => {
                hinder(cluster, hit, node);
                Ok(true)
            }
            Hit::Common(fault) if self.allows(cluster, fault) => {
                self.faults.inject(cluster, None, fault, node)
            }
            Hit::Common(_) | Hit::CrashInSwitchOver => Ok(false),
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
