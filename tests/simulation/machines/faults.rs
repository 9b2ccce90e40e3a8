//! The faults that hit a simulated cluster of whole nodes.
//!
//! Invariant: a fault runs on a thread of its own, and has undone itself when it returns. Any faults may overlap, but a
//! node loses data only while all others have theirs, so no acknowledged write may ever be lost.

use std::cell::{Cell, RefCell};
use std::os::unix::fs::FileExt;
use std::time::Duration;

use annulus::config::Durability;

use super::cluster::{Cluster, Verdict};
use super::system::{Machine, MachineId, OUTSIDE};

/// A kind of fault.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Fault {
    Kill,
    Stop,
    PowerLoss,
    /// The directory of values is removed while the node is down.
    ValuesLost,
    /// A byte of the saved values changes while the node is down.
    Rot,
    SyncFails,
    DiskFull,
    DiskStall,
    Pause,
    SlowMachine,
    SlowNetwork,
    Resets,
    /// A node, or all nodes of its zone, are cut off from the other nodes.
    Isolation,
    ZoneCutOff,
    /// The way from one node to another is cut, perhaps in this direction only.
    Cut,
    ClockJump,
    /// Another node joins.
    Join,
}

impl Fault {
    pub(crate) const ALL: [Self; 17] = [
        Self::Kill,
        Self::Stop,
        Self::PowerLoss,
        Self::ValuesLost,
        Self::Rot,
        Self::SyncFails,
        Self::DiskFull,
        Self::DiskStall,
        Self::Pause,
        Self::SlowMachine,
        Self::SlowNetwork,
        Self::Resets,
        Self::Isolation,
        Self::ZoneCutOff,
        Self::Cut,
        Self::ClockJump,
        Self::Join,
    ];

    /// Whether it ends a node's process.
    const fn ends_process(self) -> bool {
        matches!(
            self,
            Self::Kill | Self::Stop | Self::PowerLoss | Self::ValuesLost | Self::Rot | Self::SyncFails
        )
    }

    /// Whether the node then lacks writes that it has acknowledged.
    fn loses_data(self, durability: Durability) -> bool {
        match self {
            Self::Kill | Self::Stop => durability == Durability::None,
            Self::PowerLoss | Self::SyncFails => durability != Durability::Always,
            _ => self.ends_process(),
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
    /// Lets a fault hit a random node for a random time. Returns `false` if it is not possible at present.
    pub(crate) fn inject(&self, cluster: &Cluster, fault: Fault) -> Verdict<bool> {
        let node = fastrand::usize(..cluster.len());
        let lasts_ms = fastrand::u64(1..=1 << fastrand::u32(7..13));
        if fault.ends_process() {
            return self.restart(cluster, fault, node, lasts_ms);
        }
        tracing::info!("{fault:?} hits n{node} for {lasts_ms} ms");
        let (state, until) =
            (&cluster.system.state, cluster.system.elapsed() + Duration::from_millis(lasts_ms));
        let meanwhile = |change: &dyn Fn(&mut Machine, bool)| {
            change(&mut state.borrow_mut().machines[node], true);
            cluster.sleep_ms(lasts_ms);
            change(&mut state.borrow_mut().machines[node], false);
        };
        let zones = cluster.layout.zones;
        match fault {
            Fault::DiskFull => meanwhile(&|machine, is_on| machine.disk.is_full = is_on),
            Fault::DiskStall => meanwhile(&|machine, _| machine.disk.stalled_until = until),
            Fault::Pause => meanwhile(&|machine, _| machine.paused_until = until),
            Fault::SlowMachine => {
                meanwhile(&|machine, is_on| {
                    machine.lag_max = Duration::from_millis(if is_on { 40 } else { 0 });
                });
            }
            Fault::ClockJump => {
                let by_ms = fastrand::i64(-3_000..3_000);
                meanwhile(&|machine, is_on| machine.clock_error_ms += if is_on { by_ms } else { -by_ms });
            }
            Fault::SlowNetwork => {
                state.borrow_mut().network.delay_max[node] = Duration::from_millis(fastrand::u64(5..400));
                cluster.sleep_ms(lasts_ms);
                state.borrow_mut().network.delay_max[node] = Duration::from_micros(300);
            }
            Fault::Resets => (0..lasts_ms.div_ceil(200)).for_each(|_| {
                // Clients are at work at these moments.
                cluster.sleep_ms(200 - cluster.system.elapsed().as_millis() as u64 % 200);
                cluster.system.with_network(|network, _| network.reset_some(node, 0.3));
            }),
            Fault::Isolation => cut(cluster, lasts_ms, |from, to| (from == node) != (to == node)),
            Fault::ZoneCutOff => {
                cut(cluster, lasts_ms, |from, to| (zones[from] == zones[node]) != (zones[to] == zones[node]));
            }
            Fault::Cut => {
                let (other, is_mutual) = (fastrand::usize(..cluster.len()), fastrand::bool());
                cut(cluster, lasts_ms, |from, to| {
                    (from, to) == (node, other) || is_mutual && (to, from) == (node, other)
                });
            }
            Fault::Join if cluster.len() < OUTSIDE => cluster.start(cluster.len()),
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Ends the process of a node, and starts it again.
    fn restart(&self, cluster: &Cluster, fault: Fault, node: MachineId, down_ms: u64) -> Verdict<bool> {
        let loses_data = fault.loses_data(cluster.layout.durability);
        // A revocation may take the data of another node at any moment.
        if loses_data && cluster.layout.dead_bytes_max.is_some() {
            return Ok(false);
        }
        if self.has_lost.get() && self.taken.borrow().is_empty() && cluster.is_healthy() {
            // Another fault may have begun while the nodes were asked.
            self.has_lost.set(!self.taken.borrow().is_empty());
        }
        if self.taken.borrow().contains(&node) || loses_data && self.has_lost.replace(true) {
            return Ok(false);
        }
        self.taken.borrow_mut().push(node);
        tracing::info!("{fault:?} hits n{node} for {down_ms} ms");
        match fault {
            Fault::Stop => cluster.stop(node)?,
            Fault::PowerLoss => cluster.cut_power(node),
            Fault::SyncFails => {
                cluster.system.state.borrow_mut().machines[node].disk.fails_next_sync = true;
                cluster.wait_until("a node whose sync has failed has stopped", || {
                    cluster.ending(node).is_some()
                })?;
            }
            _ => {}
        }
        cluster.kill(node);
        let values = cluster.directory(node).join("values");
        match fault {
            Fault::ValuesLost => _ = std::fs::remove_dir_all(values),
            Fault::Rot => _ = flip_a_byte(&values),
            _ => {}
        }
        cluster.sleep_ms(down_ms);
        cluster.start(node);
        self.taken.borrow_mut().retain(|other| *other != node);
        Ok(true)
    }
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
