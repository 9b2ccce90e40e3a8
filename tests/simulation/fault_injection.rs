//! Applies faults to the simulation, and lets nodes detect them.
//!
//! Invariant: the effects of a fault end with it, and faults of the same kind may overlap. Nodes detect changes of
//! reachability after individual delays.

use std::sync::Arc;

use annulus::cluster::replica::{Replica, ReplicaRole};
use annulus::cluster::topology::TopologyLog;
use annulus::message::topology::{Setting, TopologyChange};
use annulus::seeded_bug::seeded_bug;
use annulus::types::{Timestamp, WriterId};

use crate::agenda::Event;
use crate::clients::CLIENTS;
use crate::faults::{Fault, Kind};
use crate::node::{Node, OperationResult};
use crate::worker::Worker;
use crate::world::{MS, World};

impl World {
    /// Schedules the detection of reachable nodes at all nodes.
    pub(crate) fn look_around(&mut self) {
        self.release_held();
        let nodes = self.nodes.len();
        for (node, other) in (0..nodes).flat_map(|node| (0..nodes).map(move |other| (node, other))) {
            if node == other {
                continue;
            }
            for worker in 0..self.nodes[node].workers.len() {
                let longest_ns = if self.random.bool() { 5 * MS } else { 500 * MS };
                let later_ns = self.random.u64(MS / 10..longest_ns);
                self.plan(self.now_ns + later_ns, Event::Link { node, worker, other });
            }
        }
        (0..nodes).for_each(|node| self.begin_to_reach(node));
    }

    /// Schedules that the workers of other nodes notice whether a node stands still.
    fn look_for_silence(&mut self, other: usize) {
        for node in (0..self.nodes.len()).filter(|node| *node != other) {
            for worker in 0..self.nodes[node].workers.len() {
                let later_ns = MS * (30 + (node * 13 + other * 7 + worker) as u64 % 20);
                self.plan(self.now_ns + later_ns, Event::Link { node, worker, other });
            }
        }
    }

    pub(crate) fn fault(&mut self, index: usize, begins: bool) {
        let Fault { kind, node, other, measure, .. } = self.faults[index];
        self.trace.note(self.now_ns, &[8, index as u64, u64::from(begins)], || {
            let (verb, share) = (if begins { "begins" } else { "ends" }, measure);
            format!("{kind} {verb} at node {node} (and {other}), {share}")
        });
        self.count.faults[kind as usize] += u64::from(begins);
        let sign = if begins { 1 } else { -1 };
        let permille = measure.unsigned_abs() as u32 / 4;
        let onoff = if begins { permille } else { 0 };
        match kind {
            Kind::Loss => self.network.lost_permille = onoff,
            Kind::Duplication => self.network.doubled_permille = onoff,
            Kind::Delay => self.network.late_permille = onoff,
            Kind::Partition => {
                let nodes = self.network.nodes;
                let apart = |number: usize| number == node || (nodes > 3 && number == other);
                for (one, two) in (0..nodes).flat_map(|one| (0..nodes).map(move |two| (one, two))) {
                    if apart(one) != apart(two) {
                        self.network.block(one, two, begins);
                    }
                }
                self.look_around();
            }
            Kind::PartialPartition => {
                self.network.block(node, other, begins);
                self.network.block(other, node, begins);
                self.look_around();
            }
            Kind::OneWay => {
                self.network.block(node, other, begins);
                self.look_around();
            }
            Kind::LinkReset if begins => {
                let (target, workers) = (self.nodes[other].number, self.nodes[node].workers.len());
                let worker = measure.unsigned_abs() as usize % workers;
                if self.nodes[node].up && self.nodes[node].workers[worker].view.is_reachable(target) {
                    self.set_reachable(node, worker, other, false);
                    self.set_reachable(node, worker, other, true);
                }
            }
            Kind::LinkReset => {}
            Kind::Pause => self.pause(node, begins),
            Kind::Slow => {
                let slow = &mut self.network.slow[node];
                *slow = slow.saturating_add_signed(sign);
            }
            Kind::Crash
            | Kind::OverlappingCrashes
            | Kind::LossAccepted
            | Kind::Replacement
            | Kind::TornMetadata => self.end_processes(index, begins),
            Kind::PowerLoss => self.lose_power(begins, measure < 0),
            Kind::Leave | Kind::Removal | Kind::Weight if begins => self.begin_ring_change(index),
            Kind::Leave | Kind::Removal | Kind::Weight => self.end_ring_change(index),
            Kind::Revocation if begins => self.begin_giving_up(index),
            Kind::Revocation => self.end_giving_up(index),
            Kind::ClockJump => self.nodes[node].clock_error_ms += i64::from(sign) * measure * 2,
            Kind::ClockDrift => self.nodes[node].clock_drift_ppm += i64::from(sign) * measure,
            Kind::AllClocksSet => {
                self.nodes.iter_mut().for_each(|node| node.clock_error_ms += i64::from(sign) * measure * 4);
            }
            Kind::DiskStall => self.stall_disk(node, sign),
            Kind::OtherFactor => self.set_factor(node, measure, begins),
            Kind::MemoryFull => {
                let used = self.nodes[node].store.used_bytes();
                self.nodes[node].store.set_memory_bytes_max(begins.then_some(used));
            }
        }
    }

    /// An operator sets a replication factor, sometimes by force.
    fn set_factor(&mut self, node: usize, measure: i64, begins: bool) {
        let factor = 1 + (measure.unsigned_abs() + u64::from(begins)) % 5;
        let setting = Setting::ReplicationFactor(factor as u8);
        let changes = !self.nodes[node].log.topology().has(&TopologyChange::Set(setting));
        let forced = measure % 3 != 0 && (changes || self.bias.extended);
        let change = if forced { TopologyChange::SetForced } else { TopologyChange::Set };
        self.retry(node, &change(setting));
    }

    /// Ends processes when a fault begins, and starts others immediately or when it ends.
    fn end_processes(&mut self, index: usize, begins: bool) {
        let Fault { kind, node, other, measure, .. } = self.faults[index];
        let stood_still = measure < 0;
        match (kind, begins) {
            (Kind::Replacement, true) => self.begin_replacement(index),
            (Kind::Replacement, false) => self.end_replacement(index),
            (Kind::TornMetadata, true) => {
                self.nodes[node].ends_writing = true;
                // Any committed command causes a write.
                let setting = Setting::DriftMaxMs(500 + index as u32);
                self.retry(other, &TopologyChange::Set(setting));
            }
            (Kind::TornMetadata, false) => {
                self.nodes[node].ends_writing = false;
                self.restart(node, stood_still);
            }
            // Nobody gets back what the dead ones had, as long as another node is gone for good.
            (Kind::OverlappingCrashes | Kind::LossAccepted, true)
                if self.lacks_a_node() || self.gives_up_a_node() => {}
            (Kind::OverlappingCrashes | Kind::LossAccepted, true) => {
                self.crash(node);
                self.crash(other);
                if kind == Kind::LossAccepted {
                    let ends_ns = self.end_of(index);
                    let at_ns = self.random.u64(self.now_ns..ends_ns);
                    self.plan(at_ns, Event::AcceptLoss { fault: index, asked: false });
                }
            }
            (Kind::OverlappingCrashes | Kind::LossAccepted, false) => {
                self.restart(node, stood_still);
                self.restart(other, stood_still);
            }
            (_, true) if self.can_lose(node) => self.crash(node),
            (_, true) => {}
            (_, false) => self.restart(node, stood_still),
        }
    }

    /// Whether the data of this node can be lost, because no other node lacks data.
    pub(crate) fn can_lose(&self, node: usize) -> bool {
        let mut present = self.nodes.iter().filter(|node| !node.replaced);
        !self.lacks_a_node()
            && !self.gives_up_a_node()
            && present.all(Node::is_active)
            && self.has_other_copies(node)
    }

    /// Whether another node has a copy of this node's data, or will have one before the node is the only owner.
    fn has_other_copies(&self, node: usize) -> bool {
        let topology = self.latest_topology();
        let own = &self.nodes[node];
        let reported = own.recovery.as_ref().is_some_and(|recovery| !recovery.is_open());
        let waited_for = !reported && topology.receiving(own.number).is_some();
        let becomes_one =
            topology.rebalance.as_ref().is_some_and(|rebalance| rebalance.next.replicas_per_key == 1);
        topology.replicas_per_key > 1 && (!becomes_one || waited_for)
    }

    fn stall_disk(&mut self, number: usize, sign: i32) {
        let node = &mut self.nodes[number];
        node.disk_stalled = node.disk_stalled.saturating_add_signed(sign);
        if node.disk_stalled == 0 {
            for event in std::mem::take(&mut node.deferred) {
                self.plan(self.now_ns, event);
            }
        }
    }

    fn pause(&mut self, number: usize, begins: bool) {
        let node = &mut self.nodes[number];
        if node.paused == 0 {
            node.paused_ns = self.now_ns;
        }
        node.paused = if begins { node.paused + 1 } else { node.paused - 1 };
        if node.paused == 0 {
            node.resumed_ns = self.now_ns;
            for event in std::mem::take(&mut node.deferred) {
                self.plan(self.now_ns, event);
            }
        }
        self.look_for_silence(number);
    }

    /// Ends all processes, or starts all again.
    fn lose_power(&mut self, begins: bool, stood_still: bool) {
        // Without a node that is gone for good, the others would need an operator to accept the loss.
        let present = self.nodes.iter().all(|node| node.up || node.replaced);
        let doubts = self.doubts_disks && present && !self.lacks_a_node() && !self.gives_up_a_node();
        let stays_on = begins && self.bias.mixed_disks && !doubts;
        for node in (0..self.nodes.len()).filter(|_| !stays_on) {
            if !begins {
                self.restart(node, stood_still);
            } else if self.nodes[node].up {
                self.crash(node);
                self.nodes[node].disk_survives = true;
                let Some(disk) = self.nodes[node].disk.as_mut().filter(|_| doubts) else { continue };
                disk.doubt();
                if self.bias.durable_requests {
                    self.count.groups_lost += disk.lose_tail(&mut self.disks);
                }
            }
        }
    }

    /// Ends a process. The outcome of its operations is unknown.
    pub(crate) fn crash(&mut self, number: usize) {
        let node = &mut self.nodes[number];
        if !node.up {
            return;
        }
        (node.up, node.restarts, node.down_since_ns) = (false, node.restarts + 1, self.now_ns);
        node.deferred.clear();
        node.disk_survives = false;
        for client in 0..CLIENTS {
            if let Some((_, at, _)) = self.clients.clients[client].waiting
                && at == number
            {
                let begun = self.clients.clients[client].begun;
                self.reply(client, begun, OperationResult::Unknown);
            }
        }
        self.lose_batches(number);
        self.look_around();
    }

    /// Sometimes puts an old copy of a disk back. Returns whether that is noticed; then an operator removes it.
    fn has_old_copy(&mut self, number: usize) -> bool {
        if self.disks.u8(..8) > if self.bias.copied { 6 } else { 0 } {
            return false;
        }
        let before = self.latest_topology().nodes.get(&self.nodes[number].number);
        let before = before.map(|node| (node.state, node.process_id));
        let Some(disk) = &mut self.nodes[number].disk else { return false };
        self.count.copies += u64::from(disk.put_back(&mut self.disks));
        disk.kept.are_of_another_time(before.as_slice())
    }

    pub(crate) fn restart(&mut self, number: usize, stood_still: bool) {
        if self.nodes[number].up || self.nodes[number].replaced {
            return;
        }
        if stood_still {
            // The clock loses time in whole ticks, and some ticks that were never saved.
            let lost_ms = (self.now_ns - self.nodes[number].down_since_ns) / MS + self.random.u64(..40);
            self.nodes[number].clock_error_ms -= lost_ms as i64;
        }
        let (run, seed) = (self.random.u64(1..), self.random.u64(..));
        let former = |worker: &Worker| (worker.view.clone(), worker.replica);
        let former: Vec<_> = self.nodes[number].workers.iter().map(former).collect();
        let may_lose = self.bias.durable && !self.doubts_disks && !self.nodes[number].disk_survives;
        let loses_disk = may_lose && (self.random.u8(..4) == 0 || self.has_old_copy(number));
        if self.doubts_disks && !self.nodes[number].disk_survives && self.disks.bool() {
            let disk = self.nodes[number].disk.as_mut();
            self.count.groups_lost += disk.map_or(0, |disk| disk.lose_tail(&mut self.disks));
        }
        self.nodes[number].restart(run, seed, Timestamp(self.now_ns), loses_disk);
        seeded_bug!(ClockReused => {
            // It does not wait for another writer number, although it believes that it has lost its data.
            let node = &mut self.nodes[number];
            for (worker, (view, replica)) in node.workers.iter_mut().zip(former) {
                worker.replica = Replica { role: ReplicaRole::Recovering, ..replica };
                let index = worker.coordinator.share().worker;
                let writer = WriterId::new(u32::from(node.number.0), index).expect("few are started");
                worker.coordinator.become_writer(writer);
                worker.coordinator.adopt(Arc::new(view.clone()), &mut self.sink);
                worker.view = view;
            }
        });
        let kept = self.nodes[number].keeps_data;
        let disk = self.nodes[number].disk.as_ref();
        self.count.snapshots += u64::from(disk.is_some_and(|disk| disk.files.has_loaded_snapshot));
        self.count.data_kept += u64::from(kept);
        self.count.memories_lost += u64::from(!kept);
        self.compare_clocks(number);
        for worker in 0..self.nodes[number].workers.len() {
            (0..self.nodes.len()).for_each(|other| self.connect_anew(number, worker, other));
        }
        for other in 0..self.nodes.len() {
            let other = self.nodes[other].number;
            if !self.nodes[number].view().is_reachable(other) {
                // There will be no change of its links to report this.
                self.doubt_node(number, other, false);
            }
        }
        self.consult(number, TopologyLog::handle_timeout);
        let restarts = self.nodes[number].restarts;
        self.plan(self.now_ns, Event::Join { node: number, restarts });
        self.look_around();
    }
}
