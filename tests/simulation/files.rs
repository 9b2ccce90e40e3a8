//! The files of a node's values: the commit log and the snapshots of the product, on a simulated disk.
//!
//! Invariant: a process that starts has what the product loads from them, and that ends with the group that the run has
//! chosen. They have random numbers of their own, so they change a run only by what is loaded.

use annulus::durability::{
    CommitLog, Manifest, SnapshotSizes, SnapshotStep, SnapshotWriter, bytes_on_disk, is_full, load,
};
use annulus::store::{Loader, Records, Store};
use support::disk::{Flaw, SimulatedDisk, until_there_is_space};

/// A few cells make a page, and a few pages a part.
const SIZES: SnapshotSizes = SnapshotSizes { page: 200, part: 2048 };

/// The disk of a node, and what its process does with it.
pub(crate) struct Files {
    disk: SimulatedDisk,
    random: fastrand::Rng,
    /// A snapshot begins after one in so many groups, if at all.
    snapshot_every: Option<u32>,
    writer: Option<Writer>,
    /// Whether the present process has loaded a snapshot.
    pub(crate) has_loaded_snapshot: bool,
}

/// The state of a process.
struct Writer {
    log: CommitLog<SimulatedDisk>,
    manifest: Manifest,
    snapshot: Option<SnapshotWriter<SimulatedDisk>>,
    /// The lengths of the groups that were not synced.
    unsynced: Vec<u64>,
}

impl Files {
    pub(crate) fn new(seed: u64) -> Self {
        let mut random = fastrand::Rng::with_seed(seed);
        let snapshot_every = [None, Some(3), Some(20), Some(100)][random.usize(..4)];
        let disk = SimulatedDisk::new(Flaw::None);
        Self { disk, random, snapshot_every, writer: None, has_loaded_snapshot: false }
    }

    /// Ends the process, which leaves its files as they are.
    fn end_process(&mut self) -> Option<Writer> {
        self.disk.survive(0);
        let writer = self.writer.take().map(|writer| Writer { snapshot: None, ..writer });
        self.disk.mend();
        writer
    }

    /// The power fails. Of the groups that were not synced, the last `lost` ones are torn or missing.
    pub(crate) fn lose_power(&mut self, lost: usize) {
        let Some(Writer { unsynced, .. }) = self.end_process() else { return };
        let names = self.disk.lengths().into_iter().map(|(name, _)| name);
        let segment = names.filter(|name| name.starts_with("log-")).max().expect("the log has begun");
        let kept_bytes: u64 = unsynced[..unsynced.len() - lost].iter().sum();
        self.disk.write_back(&segment, kept_bytes as usize);
        self.disk.lose_power(&mut self.random);
    }

    /// A copy of the disk.
    pub(crate) fn copy(&self) -> SimulatedDisk {
        self.disk.copy()
    }

    /// Replaces the disk by a copy.
    pub(crate) fn put_back(&mut self, copy: SimulatedDisk) {
        self.end_process();
        self.disk = copy;
    }

    /// Starts a process; returns the last group that it has loaded.
    pub(crate) fn load(&mut self, store: &Store) -> u64 {
        if self.random.bool() {
            self.lose_power(0);
        }
        self.end_process();
        let mut loader = Loader::new(store, true);
        let loaded = load(&self.disk, &mut loader).expect("nothing that was saved is damaged");
        loader.finish();
        let log = CommitLog::begin(self.disk.clone(), &loaded, self.random.u64(..)).expect("there is space");
        if self.random.u8(..4) == 0 {
            self.disk.fill(self.random.u32(20..200));
        }
        self.has_loaded_snapshot = !loaded.snapshot.parts.is_empty();
        self.writer = Some(Writer { log, manifest: loaded.snapshot, snapshot: None, unsynced: Vec::new() });
        loaded.group
    }

    /// Writes a group, and goes on with a snapshot.
    pub(crate) fn write(&mut self, store: &Store, group: u64, records: &[Records], syncs: bool) {
        let Self { disk, random, snapshot_every, writer, .. } = self;
        let Writer { log, manifest, snapshot, unsynced } = writer.as_mut().expect("the process runs");
        until_there_is_space(|| log.write(group, records)).expect("it is only full");
        unsynced.push(bytes_on_disk(records.iter().map(|records| records.bytes() as u64).sum()));
        if syncs {
            log.sync().expect("it is only full");
            unsynced.clear();
            if snapshot.is_none() && snapshot_every.is_some_and(|every| random.u32(..every) == 0) {
                let segment = until_there_is_space(|| log.begin_segment()).expect("it is only full");
                *snapshot = Some(SnapshotWriter::begin(
                    disk.clone(),
                    store,
                    manifest,
                    segment,
                    SIZES,
                    random.u64(..),
                ));
                snapshot.iter_mut().filter(|_| segment % 2 == 0).for_each(SnapshotWriter::free_space_early);
            }
        }
        for _ in 0..random.usize(..4) {
            match snapshot.as_mut().map(|snapshot| snapshot.advance(store, log.synced())) {
                None | Some(Ok(SnapshotStep::Wrote | SnapshotStep::Waits)) => continue,
                Some(Ok(SnapshotStep::Complete(complete))) => *manifest = complete,
                Some(Err(error)) => assert!(is_full(&error), "{error}"),
            }
            *snapshot = None;
        }
        // No answer depends on what the snapshot has read.
        store.journal().take_awaited();
    }
}
