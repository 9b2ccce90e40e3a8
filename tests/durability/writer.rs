//! The writer of the log and the policy of snapshots, which a node and an engine share, with a given time and space.

use std::cell::Cell;
use std::io;
use std::rc::Rc;
use std::time::Duration;

use annulus::command::mutation::{Mutation, NewValue};
use annulus::config::{FREE_BYTES_MIN, FULL_SNAPSHOT_RETRY_PAUSE, LOG_BYTES_MIN, SYNC_INTERVAL};
use annulus::durability::{
    Disk, Loaded, LogDirectory, LogState, LogWriter, Manifest, SnapshotPolicy, SnapshotStep, is_full,
};
use annulus::hybrid_clock::HybridClock;
use annulus::store::Store;
use annulus::types::{Timestamp, WriterId};
use support::disk::{Flaw, SimulatedDisk};

use super::{content_of, loaded, small_store};

/// A simulated disk that reports as much space as the test sets.
#[derive(Clone)]
struct Directory {
    disk: SimulatedDisk,
    available_bytes: Rc<Cell<u64>>,
}

impl Disk for Directory {
    type File = <SimulatedDisk as Disk>::File;

    fn names(&self) -> io::Result<Vec<String>> {
        self.disk.names()
    }

    fn create(&self, name: &str) -> io::Result<Self::File> {
        self.disk.create(name)
    }

    fn open(&self, name: &str) -> io::Result<Self::File> {
        self.disk.open(name)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.disk.rename(from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.disk.remove(name)
    }
}

impl LogDirectory for Directory {
    fn open_note(&self) -> io::Result<(Self::File, u64)> {
        Ok((SimulatedDisk::new(Flaw::None).create("acknowledged")?, 1))
    }

    fn available_bytes(&self) -> io::Result<u64> {
        Ok(self.available_bytes.get())
    }

    fn file_bytes(&self) -> io::Result<u64> {
        Ok(self.disk.lengths().iter().map(|(_, length)| *length as u64).sum())
    }
}

fn begin() -> (Directory, Store, LogWriter<Directory>) {
    let disk = SimulatedDisk::new(Flaw::None);
    let directory = Directory { disk, available_bytes: Rc::new(Cell::new(u64::MAX)) };
    let writer = LogWriter::begin(&directory, &Loaded::default(), false, 1).unwrap();
    let store = small_store(7);
    store.journal().begin(0);
    (directory, store, writer)
}

fn put(store: &Store, key: &[u8]) {
    let mut clock = HybridClock::new(WriterId::new(1, 0).unwrap());
    let mutation = Mutation::string(NewValue::Bytes(b"value"), None);
    store.update(store.hash(key), key, &mut clock, |_| (mutation, ())).unwrap();
}

fn write(writer: &mut LogWriter<Directory>, store: &Store) -> io::Result<Option<u64>> {
    let written = writer.write_next(|records| store.journal().take(records))?;
    Ok(written.map(|group| group.number))
}

#[test]
fn a_group_that_found_no_space_is_written_before_the_next_one() {
    let (directory, store, mut writer) = begin();
    put(&store, b"first");
    directory.disk.fill(1);
    assert!(is_full(&write(&mut writer, &store).unwrap_err()) && writer.has_unwritten());
    put(&store, b"second");
    directory.disk.fill(u32::MAX);
    assert_eq!([(); 3].map(|()| write(&mut writer, &store).unwrap()), [Some(1), Some(2), None]);
    assert!(writer.sync(Timestamp::default()).unwrap());
    writer.end().unwrap();
    assert_eq!(content_of(&loaded(&directory.disk).0), content_of(&store));
}

#[test]
fn a_segment_ends_without_the_part_of_a_group_that_found_no_space() {
    let (directory, store, mut writer) = begin();
    put(&store, b"first");
    directory.disk.fill(1);
    assert!(is_full(&write(&mut writer, &store).unwrap_err()));
    directory.disk.fill(u32::MAX);
    writer.log_mut().begin_segment().unwrap();
    assert_eq!(write(&mut writer, &store).unwrap(), Some(1));
    assert!(writer.sync(Timestamp::default()).unwrap());
    assert_eq!(content_of(&loaded(&directory.disk).0), content_of(&store));
}

#[test]
fn a_snapshot_is_overdue_after_many_short_segments_or_twice_the_usual_log() {
    let policy = SnapshotPolicy::new(begin().0, Manifest::default(), Timestamp::default());
    let is_overdue = |segment, bytes| policy.is_overdue(LogState { segment, synced: 0, bytes });
    assert!(!is_overdue(20, 10_000) && is_overdue(35, 10_000));
    assert!(!is_overdue(35, LOG_BYTES_MIN * 3 / 2) && is_overdue(12, LOG_BYTES_MIN * 3));
}

#[test]
fn a_background_sync_is_due_once_in_an_interval_and_covers_the_groups_before_it() {
    let (_, store, mut writer) = begin();
    let now = Timestamp::default();
    assert!(writer.begin_background_sync(now).is_none(), "nothing was written");
    put(&store, b"first");
    write(&mut writer, &store).unwrap();
    let sync = writer.begin_background_sync(now).unwrap();
    put(&store, b"second");
    write(&mut writer, &store).unwrap();
    assert!(writer.begin_background_sync(now.after(SYNC_INTERVAL)).is_none(), "one is running");
    writer.end_background_sync(sync.run()).unwrap();
    assert_eq!(writer.log().synced(), 1);
    assert!(writer.begin_background_sync(now.after(SYNC_INTERVAL / 2)).is_none());
    assert!(writer.begin_background_sync(now.after(SYNC_INTERVAL)).is_some());
}

#[test]
#[should_panic = "the background sync may have received this sync's error"]
fn no_sync_succeeds_after_a_failed_background_sync_even_if_the_disk_was_only_full() {
    let (_, store, mut writer) = begin();
    put(&store, b"key");
    write(&mut writer, &store).unwrap();
    drop(writer.begin_background_sync(Timestamp::default()).unwrap());
    let error = writer.end_background_sync(Err(io::ErrorKind::StorageFull.into())).unwrap_err();
    assert!(!is_full(&error));
    let _ = writer.sync(Timestamp::default());
}

#[test]
fn a_snapshot_is_due_for_a_long_log_or_a_full_disk_and_pauses_after_a_failure() {
    let (directory, store, mut writer) = begin();
    let now = Timestamp::default();
    let mut policy = SnapshotPolicy::new(directory.clone(), Manifest::default(), now);
    put(&store, b"key");
    write(&mut writer, &store).unwrap();
    let log = writer.log().state();
    policy.measure_space(&store, log, now).unwrap();
    assert!(!policy.space().is_full() && !policy.is_due(log, now) && !policy.is_space_stale(log, now));
    assert!(policy.is_due(LogState { bytes: LOG_BYTES_MIN + 1, ..log }, now));

    directory.available_bytes.set(FREE_BYTES_MIN - 1);
    policy.measure_space(&store, log, now).unwrap();
    assert!(policy.space().is_full() && policy.is_due(log, now) && policy.may_begin(now));
    drop(policy.begin(&store, writer.log_mut().begin_segment().unwrap(), 1, now));
    assert!(!policy.may_begin(now), "one is being written");
    policy.on_failure(&io::ErrorKind::StorageFull.into(), now);
    let now = now.after(FULL_SNAPSHOT_RETRY_PAUSE);
    assert!(!policy.may_begin(Timestamp(now.0 - 1)) && policy.may_begin(now));

    let mut snapshot = policy.begin(&store, writer.log_mut().begin_segment().unwrap(), 2, now);
    let manifest = loop {
        if let SnapshotStep::Complete(manifest) = snapshot.advance(&store, u64::MAX).unwrap() {
            break manifest;
        }
    };
    policy.on_complete(&store, manifest, now);
    let later = now.after(Duration::from_secs(3600));
    policy.measure_space(&store, log, later).unwrap();
    assert!(policy.space().is_full() && !policy.is_due(log, later), "another one would free nothing");
    policy.on_damage();
    assert!(policy.is_due(log, later));
}
