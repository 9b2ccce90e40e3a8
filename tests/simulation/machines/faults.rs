//! The faults that hit a simulated cluster of whole nodes.
//!
//! Invariant: a fault runs on a thread of its own, and has undone itself when it returns. Any faults may overlap, but a
//! node loses data only while all others have theirs, so no acknowledged write may ever be lost.

use std::cell::{Cell, RefCell};
use std::os::unix::fs::FileExt;
use std::time::Duration;

use annulus::config::Durability;
use annulus::server::simulated::Kernel;

use super::clients::Clients;
use super::cluster::{Cluster, Verdict, name};
use super::operator::{self, order};
use super::system::{Machine, MachineId, OUTSIDE};

/// Declares the kinds of faults, and the list of them all.
macro_rules! faults {
    ($($(#[$doc:meta])* $name:ident,)+) => {
        /// A kind of fault.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub(crate) enum Fault {
            $($(#[$doc])* $name,)+
        }

        impl Fault {
            pub(crate) const ALL: &[Self] = &[$(Self::$name),+];
        }
    };
}

faults! {
    Kill,
    Stop,
    PowerLoss,
    /// The directory of values is removed while the node is down.
    ValuesLost,
    /// A byte of the saved values changes after the node was stopped or killed.
    Rot,
    SyncFails,
    /// The node starts again with an empty directory, and `--replace`.
    Replacement,
    /// The node ends for good, and is removed.
    Removal,
    /// The node is cut off, an operator gives up its data, and it returns with it.
    Revocation,
    /// All nodes lose power at once.
    Blackout,
    DiskFull,
    DiskStall,
    Pause,
    /// One worker stands still, while the other threads of its node go on.
    WorkerStall,
    SlowMachine,
    SlowNetwork,
    Resets,
    /// A node, or all nodes of its zone, are cut off from the other nodes.
    Isolation,
    ZoneCutOff,
    /// The way from one node to another is cut, perhaps in this direction only.
    Cut,
    ClockJump,
    /// The clocks of all machines are set, some seconds back or up to an hour forward.
    AllClocksSet,
    Join,
    Leave,
    /// A node gets another number of virtual nodes, and perhaps that is cancelled.
    Weight,
    ReplicationFactor,
    Flush,
}

impl Fault {
    /// Whether a node then lacks writes that it has acknowledged; `None` if the fault leaves processes and data alone.
    pub(crate) fn loses_data(self, durability: Durability) -> Option<bool> {
        match self {
            Self::Kill | Self::Stop => Some(durability == Durability::None),
            Self::PowerLoss | Self::SyncFails | Self::Blackout => Some(durability != Durability::Always),
            Self::ValuesLost | Self::Rot | Self::Replacement | Self::Removal | Self::Revocation => Some(true),
            _ => None,
        }
    }
}

/// The faults of a run.
#[derive(Default)]
pub(crate) struct Faults {
    /// The nodes whose processes a fault has in hand.
    taken: RefCell<Vec<MachineId>>,
    /// Whether a node has lost data, and the cluster has not been healthy since.
    has_lost: Cell<bool>,
}

impl Faults {
    /// Lets a fault hit a node for a random time. Returns `false` if it is not possible at present, or needs
    /// `clients` and there are none.
    pub(crate) fn inject(
        &self,
        cluster: &Cluster,
        clients: Option<&Clients>,
        fault: Fault,
        node: MachineId,
    ) -> Verdict<bool> {
        let lasts_ms = fastrand::u64(1..=1 << fastrand::u32(7..13));
        let Some(loses_data) = fault.loses_data(cluster.layout.durability) else {
            tracing::info!("{fault:?} hits n{node} for {lasts_ms} ms");
            return match fault {
                Fault::Flush => Ok(clients.is_some_and(|clients| clients.flush(node))),
                Fault::Leave if !may_retire(cluster, node) => Ok(false),
                Fault::Leave => operator::retire(cluster, node, "LEAVE").map(|()| true),
                _ => Ok(disturb(cluster, fault, node, lasts_ms)),
            };
        };
        let victims = if fault == Fault::Blackout { cluster.members() } else { vec![node] };
        let is_possible = match fault {
            Fault::Blackout => {
                cluster.layout.durability == Durability::Always || clients.is_some_and(|it| it.are_durable)
            }
            _ => true,
        };
        if !is_possible || !self.take(cluster, &victims, loses_data) {
            return Ok(false);
        }
        tracing::info!("{fault:?} hits {victims:?} for {lasts_ms} ms");
        let has_happened = match fault {
            Fault::Revocation => Ok(revoke(cluster, node, lasts_ms)),
            Fault::Removal | Fault::Replacement if cluster.retiring.get() == Some(node) => Ok(false),
            Fault::Removal if !may_retire(cluster, node) => Ok(false),
            Fault::Removal => {
                cluster.kill(node);
                operator::retire(cluster, node, "REMOVE").map(|()| true)
            }
            _ => restart(cluster, fault, &victims, lasts_ms).map(|()| true),
        };
        self.taken.borrow_mut().retain(|other| !victims.contains(other));
        has_happened
    }

    /// Reserves the processes of these nodes, unless another fault has them, or too much data would be lost.
    fn take(&self, cluster: &Cluster, nodes: &[MachineId], loses_data: bool) -> bool {
        // A revocation may take the data of another node at any moment.
        if loses_data && cluster.layout.dead_bytes_max.is_some() {
            return false;
        }
        if self.has_lost.get() && self.taken.borrow().is_empty() && cluster.is_healthy() {
            // Another fault may have begun while the nodes were asked.
            self.has_lost.set(!self.taken.borrow().is_empty());
        }
        if nodes.iter().any(|node| self.taken.borrow().contains(node))
            || loses_data && self.has_lost.replace(true)
        {
            return false;
        }
        self.taken.borrow_mut().extend(nodes);
        true
    }
}

/// Whether a node may leave or be removed: one in a run, and of a ring three stay. A node that has not been admitted
/// would seem to be gone already.
fn may_retire(cluster: &Cluster, node: MachineId) -> bool {
    cluster.retiring.get().is_none()
        && cluster.directory(node).join("metadata").exists()
        && (cluster.layout.nodes > 3 || cluster.layout.is_mirror && cluster.len() > 1)
}

/// Lets a fault happen that ends no process. Returns `false` if it is not possible at present.
fn disturb(cluster: &Cluster, fault: Fault, node: MachineId, lasts_ms: u64) -> bool {
    let (state, until) = (&cluster.system.state, cluster.system.elapsed() + Duration::from_millis(lasts_ms));
    let meanwhile = |change: &dyn Fn(&mut Machine, bool)| {
        cluster.machine(node, |machine| change(machine, true));
        cluster.sleep_ms(lasts_ms);
        cluster.machine(node, |machine| change(machine, false));
    };
    let zones = cluster.layout.zones;
    match fault {
        Fault::DiskFull => meanwhile(&|machine, is_on| machine.disk.is_full = is_on),
        Fault::DiskStall => meanwhile(&|machine, _| machine.disk.stalled_until = until),
        Fault::Pause => meanwhile(&|machine, _| machine.paused_until = until),
        Fault::WorkerStall => {
            cluster.hold_a_worker(node, lasts_ms);
            cluster.sleep_ms(lasts_ms);
        }
        Fault::SlowMachine => {
            meanwhile(&|machine, is_on| machine.lag_max = Duration::from_millis(if is_on { 40 } else { 0 }));
        }
        Fault::ClockJump => {
            let by_ms = fastrand::i64(-3_000..3_000);
            meanwhile(&|machine, is_on| machine.clock_error_ms += if is_on { by_ms } else { -by_ms });
        }
        Fault::AllClocksSet => {
            let by_ms =
                if fastrand::bool() { fastrand::i64(-25_000..10_000) } else { fastrand::i64(0..3_600_000) };
            (0..OUTSIDE).for_each(|node| cluster.machine(node, |machine| machine.clock_error_ms += by_ms));
        }
        Fault::SlowNetwork => {
            state.borrow_mut().network.delay_max[node] = Duration::from_millis(fastrand::u64(5..400));
            cluster.sleep_ms(lasts_ms);
            state.borrow_mut().network.delay_max[node] = Duration::from_micros(300);
        }
        Fault::Resets => (0..lasts_ms.div_ceil(200)).for_each(|_| {
            // Clients are at work at these moments.
            let to_next_us = 200_000 - cluster.system.elapsed().as_micros() as u64 % 200_000;
            cluster.system.sleep(Duration::from_micros(to_next_us + fastrand::u64(..2_000)));
            cluster.system.with_network(|network, _| network.reset_some(node, 0.3));
        }),
        Fault::Isolation => cut(cluster, lasts_ms, cuts_off(node)),
        Fault::ZoneCutOff => {
            cut(cluster, lasts_ms, |from, to| (zones[from] == zones[node]) != (zones[to] == zones[node]));
        }
        Fault::Cut => {
            let (other, is_mutual) = (cluster.any_member(), fastrand::bool());
            cut(cluster, lasts_ms, |from, to| {
                (from, to) == (node, other) || is_mutual && (to, from) == (node, other)
            });
        }
        Fault::Join if cluster.len() < OUTSIDE => cluster.start(cluster.len()),
        Fault::Weight => {
            let is_done =
                order(cluster, &["CLUSTER", "WEIGHT", &name(node), &fastrand::u8(1..12).to_string()]);
            cluster.sleep_ms(lasts_ms / 16);
            return is_done && (fastrand::bool() || order(cluster, &["CLUSTER", "CANCEL"]));
        }
        Fault::ReplicationFactor => {
            return order(
                cluster,
                &["CONFIG", "SET", "cluster-replication-factor", &fastrand::u8(2..=5).to_string()],
            );
        }
        _ => return false,
    }
    true
}

/// Ends the processes of nodes, and starts them again.
fn restart(cluster: &Cluster, fault: Fault, nodes: &[MachineId], down_ms: u64) -> Verdict {
    for &node in nodes {
        match fault {
            Fault::Stop => cluster.stop(node)?,
            Fault::Rot if fastrand::bool() => cluster.stop(node)?,
            Fault::PowerLoss | Fault::Blackout => cluster.cut_power(node),
            Fault::SyncFails => {
                cluster.machine(node, |machine| machine.disk.fails_next_sync = true);
                // A replacement that has not joined yet, or a member that begins files for a copy, has promised
                // nothing.
                let has_no_files = || {
                    let is_durable = cluster.layout.durability != Durability::None;
                    let is_witness = || cluster.describe(node)?.mirror.filter(|it| !it.own.is_whole());
                    let has_failed = !cluster.system.state.borrow().machines[node].disk.fails_next_sync;
                    !cluster.directory(node).join("metadata").exists()
                        || is_durable && has_failed && cluster.layout.is_mirror && is_witness().is_some()
                };
                cluster.wait_until("a node whose sync has failed has stopped", || {
                    cluster.ending(node).is_some() || has_no_files()
                })?;
                cluster.machine(node, |machine| machine.disk.fails_next_sync = false);
            }
            _ => {}
        }
        cluster.kill(node);
        let values = cluster.directory(node).join("values");
        match fault {
            Fault::ValuesLost => _ = std::fs::remove_dir_all(values),
            Fault::Rot => _ = flip_a_byte(&values),
            Fault::Replacement => _ = std::fs::remove_dir_all(cluster.directory(node)),
            _ => {}
        }
    }
    cluster.sleep_ms(down_ms);
    for &node in nodes {
        cluster.start_with(node, |config| {
            if fault == Fault::Replacement {
                config.cluster.iter_mut().for_each(|member| member.forms_cluster = false);
                operator::replace(config);
            }
        });
    }
    Ok(())
}

/// Cuts a node off until its data was given up; returns whether it was.
fn revoke(cluster: &Cluster, node: MachineId, lasts_ms: u64) -> bool {
    set_cut(cluster, true, cuts_off(node));
    let is_revoked = (0..12).any(|_| {
        cluster.sleep_ms(300);
        operator::accept_loss(cluster, &[node])
    });
    cluster.sleep_ms(lasts_ms);
    set_cut(cluster, false, cuts_off(node));
    is_revoked
}

/// Whether the way between two nodes is cut if `node` is cut off.
pub(crate) fn cuts_off(node: MachineId) -> impl Fn(MachineId, MachineId) -> bool {
    move |from, to| (from == node) != (to == node)
}

/// Cuts the ways between nodes for which `is_cut` holds, for a time.
pub(crate) fn cut(cluster: &Cluster, lasts_ms: u64, is_cut: impl Fn(MachineId, MachineId) -> bool) {
    set_cut(cluster, true, &is_cut);
    cluster.sleep_ms(lasts_ms);
    set_cut(cluster, false, &is_cut);
}

/// Cuts those ways, or joins them again.
pub(crate) fn set_cut(cluster: &Cluster, begins: bool, is_cut: impl Fn(MachineId, MachineId) -> bool) {
    let cuts = &mut cluster.system.state.borrow_mut().network.cuts;
    for (from, to) in (0..OUTSIDE).flat_map(|from| (0..OUTSIDE).map(move |to| (from, to))) {
        if is_cut(from, to) {
            cuts[from][to] = if begins { cuts[from][to] + 1 } else { cuts[from][to] - 1 };
        }
    }
}

/// Changes one byte that was written to a file in a directory, if there is any.
pub(crate) fn flip_a_byte(directory: &std::path::Path) -> std::io::Result<()> {
    let mut paths: Vec<_> = std::fs::read_dir(directory)?.flatten().map(|entry| entry.path()).collect();
    // Marks have no checksum, and their texts differ from run to run.
    paths.retain(|path| {
        path.file_name().is_some_and(|name| name.to_string_lossy().contains(char::is_numeric))
    });
    paths.sort();
    let Some(path) = fastrand::choice(paths) else { return Ok(()) };
    let bytes = std::fs::read(&path)?;
    let Some((at, byte)) =
        fastrand::choice(bytes.iter().enumerate().filter(|(_, byte)| **byte != 0).collect::<Vec<_>>())
    else {
        return Ok(());
    };
    std::fs::File::options().write(true).open(path)?.write_all_at(&[byte ^ 0x10], at as u64)
}
