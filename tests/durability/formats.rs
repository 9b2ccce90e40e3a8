//! The formats in which segments, parts and backups are written.

use annulus::config::KEY_BYTES_MAX;
use annulus::durability::{CellFileReader, CellFileWriter, CommitLog, Disk, Loaded, scrub};
use annulus::message::peer::{Cell, Content};
use annulus::protocol::record::Record;
use annulus::space::Space;
use annulus::store::Records;
use annulus::types::{Stamp, Version, WallTime, WriterId};
use support::disk::{Flaw, SimulatedDisk};

use crate::durability::{content_of, loaded, write_snapshot};

fn one(record: &Record<'_>) -> Records {
    let mut records = Records::default();
    records.push(record);
    records
}

fn stored(key: &[u8], expires_at: Option<u64>) -> Records {
    let version = Version { stamp: Stamp(1), writer: WriterId(1) };
    let content = Content::string(b"value", expires_at.map(WallTime));
    one(&Record::Stored { key, cell: Cell { version, content } })
}

fn format_of(disk: &SimulatedDisk, name: &str) -> String {
    String::from_utf8(disk.content(name)[40..48].to_vec()).unwrap()
}

#[test]
fn one_segment_takes_the_records_of_all_formats() {
    let other = Space::database(15).unwrap().key(b"key");
    let cases = [
        stored(b"key", Some(i64::MAX as u64)),
        one(&Record::Dropped { key: b"key", until: Stamp(1), number: 1 }),
        stored(&other, None),
        stored(&Space::SCRIPTS.key(b"key"), None),
        one(&Record::Dropped { key: &other, until: Stamp(1), number: 1 }),
        stored(b"locked", Some(u64::MAX - 1)),
        stored(b"locked", Some(u64::MAX - 2)),
    ];
    for (case, records) in cases.into_iter().enumerate() {
        let disk = SimulatedDisk::new(Flaw::None);
        let mut log = CommitLog::begin(disk.clone(), &Loaded::default(), 1).unwrap();
        log.write(1, &[stored(b"before", None)]).unwrap();
        log.write(2, &[Records::default(), records]).unwrap();
        log.write(3, &[stored(b"after", None)]).unwrap();
        let formats: Vec<String> = disk.names().unwrap().iter().map(|name| format_of(&disk, name)).collect();
        assert_eq!(formats, ["ANNULUSB"], "case {case}");
        assert_eq!(loaded(&disk).1.group, 3);
    }
}

#[test]
fn a_key_of_another_database_in_a_part_may_have_the_longest_name() {
    let (disk, longest) =
        (SimulatedDisk::new(Flaw::None), Space::database(1).unwrap().key(&vec![7; KEY_BYTES_MAX]));
    let mut records: Vec<Records> = (0..1000_u32).map(|key| stored(&key.to_le_bytes(), None)).collect();
    records.push(stored(&longest, None));
    let mut log = CommitLog::begin(disk.clone(), &Loaded::default(), 1).unwrap();
    log.write(1, &records).unwrap();
    let segment = log.begin_segment().unwrap();
    let (store, found) = loaded(&disk);
    let parts = write_snapshot(&disk, &store, found.snapshot, segment).parts;
    assert!(parts.len() > 1 && parts.iter().all(|part| format_of(&disk, &part.name()) == "ANNULUS9"));
    scrub(&disk, segment, || true).unwrap();
    let content = content_of(&loaded(&disk).0);
    assert_eq!((content.len(), &content[&longest][..]), (1001, &b"value"[..]));
}

#[test]
fn a_backup_has_its_description_and_pages_of_any_database() {
    let (disk, key) = (SimulatedDisk::new(Flaw::None), Space::database(1).unwrap().key(b"key"));
    let mut backup = CellFileWriter::begin_backup(disk.create("backup").unwrap(), 9, b"{}").unwrap();
    [&b"before"[..], &key, b"after"].iter().for_each(|key| backup.write(&stored(key, None)).unwrap());
    backup.end().unwrap();
    assert_eq!(format_of(&disk, "backup"), "ANNULUSA");
    let mut backup = CellFileReader::open(disk.open("backup").unwrap()).unwrap();
    assert!(backup.is_described());
    assert_eq!(std::iter::from_fn(|| backup.page().unwrap()).count(), 4);
}
