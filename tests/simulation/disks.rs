//! Disks: in some runs, what a node has changed survives the end of its process once it is saved.
//!
//! Invariant: an answer that depends on a change leaves the node when that is saved, as in production. A process that
//! starts has exactly the saved groups. Some disks are lost with the process, and the node then has no data. In some
//! runs groups count as saved before they are synced, as with `--durability interval`, and a single machine that loses
//! power loses any number of the last ones that were not.

use std::array;
use std::collections::VecDeque;

use annulus::cluster::kept_values::{KeptValues, Owners};
use annulus::seeded_bug::seeded_bug;
use annulus::store::{Records, Store};
use annulus::types::ProcessId;
use support::disk::SimulatedDisk;

use crate::agenda::Event;
use crate::faults::{Fault, Kind};
use crate::files::Files;
use crate::links::Origin;
use crate::node::Node;
use crate::world::{Bias, MS, WARM_UP_NS, World};

/// The commit log of a node, and the answers that wait for it.
pub(crate) struct NodeDisk {
    pub(crate) files: Files,
    /// The number of groups in them.
    groups: usize,
    /// The number of groups that survive a loss of power; `None` if all do.
    synced: Option<usize>,
    /// Whether a process with these data was active, or had received everything. Before that, some may be missing.
    pub(crate) kept: KeptValues,
    /// Copies of the disk, which somebody could put back, with the number of groups, and to whom they belonged.
    copies: Vec<(SimulatedDisk, usize, KeptValues)>,
    waiting: VecDeque<(u64, Origin, Vec<u8>)>,
    /// Whether a write is under way.
    writes: bool,
}

/// Groups that are saved from one sync to the next, on average.
const SAVED_BEFORE_SYNC: u8 = 50;

fn process(id: u64) -> ProcessId {
    ProcessId(id.try_into().expect("it is not 0"))
}

/// Gives the nodes their disks. Returns whether a loss of power may cost writes, as far as the nodes know.
pub(crate) fn give_disks(nodes: &mut [Node], seed: u64, bias: Bias) -> bool {
    let doubts = bias.durable && (bias.durable_requests || bias.mixed_disks || (seed / 8).is_multiple_of(2));
    let mut random = fastrand::Rng::with_seed(seed.rotate_left(24));
    for node in nodes.iter_mut().filter(|_| bias.durable) {
        match bias.mixed_disks.then(|| random.u8(..5)) {
            Some(0) => {}
            Some(setting) => node.get_disk(setting > 2, seed),
            None => node.get_disk(doubts, seed),
        }
    }
    doubts
}

impl NodeDisk {
    /// The node has everything that it has acknowledged.
    pub(crate) fn mark_whole(disk: &mut Option<Self>, process_id: u64) {
        disk.iter_mut().for_each(|disk| disk.kept = KeptValues::All(Owners::joined(process(process_id))));
    }

    /// An empty disk. Groups may count as saved before they are synced.
    pub(crate) fn new(syncs_later: bool, seed: u64) -> Self {
        Self {
            files: Files::new(seed),
            groups: 0,
            synced: syncs_later.then_some(0),
            kept: KeptValues::Nothing,
            copies: Vec::new(),
            waiting: VecDeque::new(),
            writes: false,
        }
    }

    /// The power has failed: at most the groups after the last sync are missing.
    pub(crate) fn lose_tail(&mut self, random: &mut fastrand::Rng) -> usize {
        let Some(synced) = self.synced else { return 0 };
        let kept = random.usize(synced..=self.groups);
        let lost = std::mem::replace(&mut self.groups, kept) - kept;
        self.files.lose_power(lost);
        // What a loss of power has left is on disk.
        self.synced = Some(kept);
        self.doubt();
        lost
    }

    /// Somebody puts an old copy back. Returns whether there was one.
    pub(crate) fn put_back(&mut self, random: &mut fastrand::Rng) -> bool {
        if self.copies.is_empty() {
            return false;
        }
        let copy = random.usize(..self.copies.len());
        // Later ones have groups that are gone now.
        let (files, groups, kept) = self.copies.split_off(copy).swap_remove(0);
        self.files.put_back(files);
        (self.groups, self.kept) = (groups, kept);
        true
    }

    /// The power fails, and the last writes may not have been on disk.
    pub(crate) fn doubt(&mut self) {
        if let (KeptValues::All(owners), Some(_)) = (self.kept, self.synced) {
            self.kept = KeptValues::Most(owners);
        }
    }

    /// Loads what was saved into the store of a new process. Answers of the former one are lost.
    pub(crate) fn load(&mut self, store: &Store, process_id: u64) {
        self.copies.push((self.files.copy(), self.groups, self.kept));
        self.kept = self.kept.loaded_by(process_id.try_into().ok().map(ProcessId));
        self.waiting.clear();
        self.writes = false;
        assert_eq!(self.files.load(store), self.groups as u64, "exactly the saved groups are loaded");
        if let Some(synced) = &mut self.synced {
            // A process that starts writes again what it has loaded.
            *synced = self.groups;
            store.journal().set_syncs_later();
        }
        store.journal().begin(self.groups as u64);
    }
}

impl Node {
    /// Whether everything that it has stored survives a loss of power; if not, that is asked for.
    pub(crate) fn is_synced(&self) -> bool {
        let (journal, synced) = (self.store.journal(), self.disk.as_ref().and_then(|disk| disk.synced));
        if synced.is_some_and(|synced| (synced as u64) < journal.last()) && journal.is_saved() {
            seeded_bug!(ReportedBeforeSynced => return true);
            journal.note_all_relied_on();
            journal.take_awaited();
        }
        journal.is_saved()
    }

    /// Decides whether a node that recovers keeps what it has loaded.
    pub(crate) fn keep_values(&mut self) -> bool {
        if !std::mem::replace(&mut self.knows_values, true) {
            let predecessors = self.log.topology().predecessors(self.number);
            self.keeps_values = self.kept.outlast(predecessors);
            let kept = if self.keeps_values {
                KeptValues::Most(Owners::joined(process(self.process_id)))
            } else {
                KeptValues::Nothing
            };
            self.disk.iter_mut().for_each(|disk| disk.kept = kept);
        }
        self.keeps_values
    }
}

impl World {
    /// A rebalance has ended. After the first one the power may fail at once, when the new owners have synced least.
    pub(crate) fn note_moved(&mut self) {
        self.count.moves += 1;
        let begins_ns = self.now_ns.saturating_sub(WARM_UP_NS);
        if self.bias.durable_requests && begins_ns > 0 && !self.healing && self.count.moves == 1 {
            let (kind, ends_ns) = (Kind::PowerLoss, begins_ns + 50 * MS);
            self.faults.push(Fault { kind, begins_ns, ends_ns, node: 0, other: 1, measure: 0 });
            self.plan_faults(self.faults.len() - 1);
        }
    }

    /// Forgets what earlier events of other nodes depend on.
    pub(crate) fn forget_awaited(&self) {
        // It is the same for all journals of a thread, but one that is off does not look at it.
        if let Some(node) = self.nodes.iter().find(|node| node.disk.is_some()) {
            node.store.journal().take_awaited();
        }
    }

    /// Keeps an answer until what it depends on is saved; returns `false` if it may leave now.
    pub(crate) fn holds_back(&mut self, number: usize, origin: Origin, bytes: &[u8]) -> bool {
        let node = &mut self.nodes[number];
        let Some(disk) = &mut node.disk else { return false };
        let Some(group) = node.store.journal().take_awaited() else { return false };
        disk.waiting.push_back((group, origin, bytes.to_vec()));
        self.write_soon(number);
        true
    }

    pub(crate) fn write_soon(&mut self, number: usize) {
        let longest_ns = if self.random.u8(..8) == 0 && !self.healing { 50 * MS } else { MS };
        let node = &mut self.nodes[number];
        let restarts = node.restarts;
        if let Some(disk) = node.disk.as_mut().filter(|disk| !disk.writes) {
            disk.writes = true;
            let at_ns = self.now_ns + self.random.u64(..longest_ns);
            self.plan(at_ns, Event::Save { node: number, restarts });
        }
    }

    /// A node saves what has changed, and sends the answers that wait for it.
    pub(crate) fn save(&mut self, number: usize) {
        let node = &mut self.nodes[number];
        if node.disk_stalled > 0 {
            let restarts = node.restarts;
            return node.deferred.push(Event::Save { node: number, restarts });
        }
        let Some(disk) = &mut node.disk else { return };
        disk.writes = false;
        let mut records = array::from_fn(|_| Records::default());
        if let Some(group) = node.store.journal().take(&mut records) {
            disk.groups += 1;
            let relied_on = node.store.journal().is_relied_on(group);
            if relied_on || self.disks.u8(..SAVED_BEFORE_SYNC) == 0 && !self.syncs_rarely {
                disk.synced = disk.synced.map(|_| disk.groups);
            }
            disk.files.write(&node.store, group, &records, disk.synced.is_none_or(|it| it == disk.groups));
            node.store.journal().set_saved(group);
            self.count.groups += 1;
        }
        let saved = node.store.journal().saved();
        while let Some(disk) = &mut self.nodes[number].disk
            && let Some((_, origin, bytes)) = disk.waiting.pop_front_if(|(group, ..)| *group <= saved)
        {
            self.send_answer(number, origin, &bytes);
        }
        if self.nodes[number].disk.as_ref().is_some_and(|disk| !disk.waiting.is_empty()) {
            self.write_soon(number);
        }
    }
}
