//! Packed groups, and segments that begin without a sync. The random lives of a node have them too.

use annulus::durability::{CommitLog, Disk, DiskFile, LoadError, Loaded, load, salvage};
use annulus::message::peer::{Cell, Content};
use annulus::protocol::record::Record;
use annulus::store::{Loader, Records};
use annulus::types::{Stamp, Version, WriterId};
use support::disk::{Flaw, SimulatedDisk};

use super::{content_of, loaded, small_store};

const FIRST: &str = "log-00000001";
const SECOND: &str = "log-00000002";

/// The length of a block that `write` writes.
const BLOCK_BYTES: usize = 40 + 21 + 8 + 31;

fn begin() -> (SimulatedDisk, CommitLog<SimulatedDisk>) {
    let disk = SimulatedDisk::new(Flaw::None);
    (disk.clone(), CommitLog::begin(disk, &Loaded::default(), 1).unwrap())
}

/// Writes so many groups with a new key each.
fn write(log: &mut CommitLog<SimulatedDisk>, count: u64) {
    for group in (log.written().group + 1..).take(count as usize) {
        let cell = Cell {
            version: Version { stamp: Stamp(1), writer: WriterId(1) },
            content: Content::string(&[7; 31], None),
        };
        let mut records = Records::default();
        records.push(&Record::Stored { key: &group.to_le_bytes(), cell });
        log.write(group, &[records]).unwrap();
    }
}

fn sync(log: &mut CommitLog<SimulatedDisk>) {
    let sync = log.begin_sync();
    log.end_sync(sync.run().unwrap());
}

fn switch(log: &mut CommitLog<SimulatedDisk>) {
    let prepared = log.next_segment().prepare().unwrap();
    log.switch_to(prepared).unwrap();
}

fn finding(disk: &SimulatedDisk) -> String {
    let before = disk.lengths();
    let error: LoadError = load(disk, &mut Loader::new(&small_store(7), false)).unwrap_err();
    assert_eq!(disk.lengths(), before);
    error.finding()
}

#[test]
fn only_the_first_group_after_a_sync_begins_a_new_sector() {
    let (disk, mut log) = begin();
    write(&mut log, 7);
    assert_eq!(disk.content(FIRST).len(), 512 + 7 * BLOCK_BYTES);
    sync(&mut log);
    write(&mut log, 2);
    assert_eq!(disk.content(FIRST).len(), 3 * 512 + 2 * BLOCK_BYTES);
    assert_eq!(content_of(&loaded(&disk).0).len(), 9);
}

#[test]
fn damage_to_a_packed_group_is_noticed_and_costs_no_other_group() {
    for group in 0..20 {
        let (disk, mut log) = begin();
        write(&mut log, 20);
        // Only a group in the middle of a sector knows that this sync has ended.
        let sync = log.begin_sync();
        write(&mut log, 1);
        log.end_sync(sync.run().unwrap());
        write(&mut log, 1);
        let offset = 512 + group * BLOCK_BYTES;
        disk.rot(FIRST, offset + group * 5);
        assert_eq!(finding(&disk), format!("{FIRST} is damaged at byte {offset}"));
        let store = small_store(7);
        let mut loader = Loader::new(&store, false);
        salvage(&disk, &mut loader).unwrap();
        loader.finish();
        assert_eq!(content_of(&store).len(), 21);
    }
}

#[test]
fn the_log_ends_where_a_segment_that_was_not_synced_is_cut() {
    let (disk, mut log) = begin();
    write(&mut log, 3);
    sync(&mut log);
    write(&mut log, 3);
    switch(&mut log);
    write(&mut log, 3);
    assert_eq!(loaded(&disk.copy()).1.group, 9);
    disk.open(FIRST).unwrap().truncate(2 * 512 + BLOCK_BYTES as u64 + 9).unwrap();
    let (store, found) = loaded(&disk);
    assert_eq!((content_of(&store).len(), found.group, found.segment), (4, 4, 1));
    assert_eq!(disk.names().unwrap(), [FIRST]);
}

#[test]
fn once_a_sync_has_covered_both_segments_damage_to_either_is_no_end() {
    for (name, offset, found_at) in [(FIRST, 512 + BLOCK_BYTES, 512 + BLOCK_BYTES), (SECOND, 512, 0)] {
        let (disk, mut log) = begin();
        write(&mut log, 3);
        switch(&mut log);
        write(&mut log, 3);
        sync(&mut log);
        write(&mut log, 1);
        disk.rot(name, offset);
        assert_eq!(finding(&disk), format!("{name} is damaged at byte {found_at}"));
    }
}

#[test]
fn a_segment_that_was_only_prepared_is_removed() {
    let (disk, mut log) = begin();
    drop(log.next_segment().prepare().unwrap());
    write(&mut log, 3);
    log.end().unwrap();
    let found = loaded(&disk).1;
    assert_eq!((found.group, found.segment, found.has_ended), (3, 1, true));
    assert_eq!(disk.names().unwrap(), [FIRST]);
}
