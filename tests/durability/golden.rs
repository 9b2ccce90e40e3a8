//! Pins the bytes of the files of values: nodes of later releases must read them, or need another format number.

use annulus::durability::{CommitLog, Loaded};
use annulus::message::peer::{Cell, Content};
use annulus::patch::{Draft, Edits};
use annulus::protocol::record::Record;
use annulus::store::Records;
use annulus::types::{Stamp, ValueType, Version, WallTime, WriterId};
use support::disk::{Flaw, SimulatedDisk};

use crate::durability::{Content as Values, content_of, loaded, write_snapshot};

const VERSION: Version = Version { stamp: Stamp(0x0198_C868_E500_0002), writer: WriterId(0x0401) };

/// The sectors of a prepared segment with two groups, without the zeros at their ends.
const PACKED_SEGMENT: [&str; 4] = [
    "57e04c434f4c40281000000000000000000000000000000000000000000000000100000000000000414e4e554c555342\
     3dfeb5aae597dc88",
    "045b82bb901909b000000000000000000100000000000000000000000000000001",
    "8e2c122c297764696e000000000000000100000000000000000000000000000002000000000000000104000000010000\
     00020000e568c8980101040000676f6e6531fd0000000000000000000000000100000000000000fe04000000020000e5\
     68c898010100000000000000676f6e65020400000005000000020000e568c898010104000000f068c8987100006b6570\
     7476616c7565958d150b274b60a562000000000000000200000000000000000000000000000002000000000000000c04\
     00000006000000020000e568c89801010400006c6973746265666f7265fb020000e568c8980101040000020400000015\
     000000030000e568c898010104000000f068c8987100006c69737409000000173d35a704000000050000006568616e64",
    "9c58ed2dc1bdb94200000000000000000200000000000000020000000000000003",
];

/// Those of a segment with one group in the format `ANNULUS1`.
const SEGMENT: [&str; 3] = [
    "cf56a1bb7530536f1000000000000000010000000000000000000000000000000100000000000000414e4e554c555331\
     b1bed1b6cdbd33a8",
    "86e0549780ad0eae6e000000000000000100000000000000000000000000000002000000000000000104000000010000\
     00020000e568c8980101040000676f6e6531fd0000000000000000000000000100000000000000fe04000000020000e5\
     68c898010100000000000000676f6e65020400000005000000020000e568c898010104000000f068c8987100006b6570\
     7476616c7565",
    "5b9ef199baf8994300000000000000000100000000000000010000000000000003",
];

/// Those of the manifest of a snapshot of the same values, and of its part.
const MANIFEST: [&str; 2] = [
    "cd5cc05d86e912be1000000000000000020000000000000001000000000000000100000000000000414e4e554c555332\
     51c13468d232c9e9",
    "720ca6e95b092b9248000000000000000000000000000000000000000000000003000000000000000700000000000000\
     020000e568c89801020000000000000001000000000000008e5af8403074db3300060000000000000100000000000000\
     0000000000000000ffffffffffffffff",
];
const PART: [&str; 3] = [
    "18a5a49194a694501000000000000000020000000000000001000000000000000100000000000000414e4e554c555339\
     8e5af8403074db33",
    "ebfc4e0b455e26f226000000000000000100000000000000000000000000000002000000000000000204000000050000\
     00020000e568c898010104000000f068c8987100006b65707476616c7565",
    "22754e6c69f2369f00000000000000000100000000000000000000000000000003",
];

/// The first sector of that part in the format `ANNULUS1`.
const EARLIER_HEAD_OF_PART: &str = "\
     18fce6de2c803f6d1000000000000000020000000000000001000000000000000100000000000000414e4e554c555331\
     8e5af8403074db33";

/// Those of such a snapshot in one file, which is no longer written.
const SNAPSHOT: [&str; 3] = [
    "f243c2fddf179e6b1000000000000000020000000000000001000000000000000100000000000000414e4e554c555331\
     05",
    "13b0aa2fcf2d6fd126000000000000000100000000000000000000000000000002000000000000000204000000050000\
     00020000e568c898010104000000f068c8987100006b65707476616c7565",
    "84612f49bbbd932b00000000000000000100000000000000000000000000000003",
];

fn records() -> Records {
    let mut records = Records::default();
    let value = |value, expires_at| Content::string(value, expires_at);
    let stored = |key, content| Record::Stored { key, cell: Cell { version: VERSION, content } };
    records.push(&stored(b"gone", value(b"1", None)));
    records.push(&Record::Removals(1));
    records.push(&Record::Dropped { key: b"gone", until: VERSION.stamp, number: 1 });
    records.push(&stored(b"kept", value(b"value", Some(WallTime(0x7198_C868_F000)))));
    records
}

fn sectors(disk: &SimulatedDisk, name: &str) -> Vec<String> {
    let hex = |sector: &[u8]| {
        let length = sector.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
        sector[..length].iter().map(|byte| format!("{byte:02x}")).collect()
    };
    disk.content(name).chunks(512).map(hex).collect()
}

fn bytes(sectors: &[&str]) -> Vec<u8> {
    let byte = |hex: &[u8]| u8::from_str_radix(std::str::from_utf8(hex).unwrap(), 16).unwrap();
    let sector = |hex: &&str| {
        let mut sector: Vec<u8> = hex.as_bytes().chunks(2).map(byte).collect();
        sector.resize(512, 0);
        sector
    };
    sectors.iter().flat_map(sector).collect()
}

#[test]
fn the_commit_log_and_a_snapshot_have_these_bytes() {
    let disk = SimulatedDisk::new(Flaw::None);
    let mut log = CommitLog::begin(disk.clone(), &Loaded::default(), 1).unwrap();
    log.begin_segment().unwrap();
    log.write(1, &[records()]).unwrap();
    log.write(2, &[typed_records()]).unwrap();
    log.end().unwrap();
    assert_eq!(sectors(&disk, "log-00000002"), PACKED_SEGMENT);
    assert_eq!(content_of(&loaded(&disk).0).into_values().collect::<Vec<_>>(), [&b"value"[..], b"befoehand"]);
    let disk = SimulatedDisk::new(Flaw::None);
    disk.put("log-00000001", &bytes(&SEGMENT));
    let (store, loaded) = loaded(&disk);
    write_snapshot(&disk, &store, loaded.snapshot, loaded.segment + 1);
    let files = (sectors(&disk, "snapshot-00000002"), sectors(&disk, "part-00000002-0001"));
    assert!(files.0 == MANIFEST && files.1 == PART, "{files:?}");
}

#[test]
fn files_of_this_format_are_read() {
    let expected = Values::from([(b"kept".to_vec(), b"value".to_vec())]);
    let segment = SimulatedDisk::new(Flaw::None);
    segment.put("log-00000001", &bytes(&SEGMENT));
    let (store, found) = loaded(&segment);
    assert_eq!((content_of(&store), found.group, found.has_ended), (expected.clone(), 1, true));
    let snapshot = SimulatedDisk::new(Flaw::None);
    snapshot.put("snapshot-00000002", &bytes(&SNAPSHOT));
    snapshot.put("log-00000002", &bytes(&SEGMENT));
    assert_eq!(content_of(&loaded(&snapshot).0), expected);
    snapshot.put("snapshot-00000002", &bytes(&MANIFEST));
    for head in [PART[0], EARLIER_HEAD_OF_PART] {
        snapshot.put("part-00000002-0001", &bytes(&[head, PART[1], PART[2]]));
        assert_eq!(content_of(&loaded(&snapshot).0), expected);
    }
}

/// The sectors of a segment in which a list is stored and patched. The store does not look into its bytes.
const TYPED_SEGMENT: [&str; 3] = [
    "502d53981042c53d1000000000000000010000000000000000000000000000000100000000000000414e4e554c555336\
     3dfeb5aae597dc88",
    "0dcbc76afe197a0a62000000000000000100000000000000000000000000000002000000000000000c04000000060000\
     00020000e568c89801010400006c6973746265666f7265fb020000e568c8980101040000020400000015000000030000\
     e568c898010104000000f068c8987100006c69737409000000173d35a704000000050000006568616e64",
    "5f80e3ef488d781b00000000000000000100000000000000010000000000000003",
];

const PATCHED: Version = Version { stamp: Stamp(VERSION.stamp.0 + 1), ..VERSION };

fn typed_records() -> Records {
    let (mut records, mut edits, mut patch) = (Records::default(), Edits::default(), Vec::new());
    let content = Content::Value { value: b"before", expires_at: None, value_type: ValueType::List };
    records.push(&Record::Stored { key: b"list", cell: Cell { version: VERSION, content } });
    edits.reset(6);
    Draft::new(b"before", &mut edits).write(4, b"ehand");
    let (patch, expires_at) = (edits.patch(b"before", &mut patch), Some(WallTime(0x7198_C868_F000)));
    records.push(&Record::Patched { key: b"list", base: VERSION, version: PATCHED, expires_at, patch });
    records
}

#[test]
fn collections_and_patches_of_their_first_format_are_read() {
    let stored = SimulatedDisk::new(Flaw::None);
    stored.put("log-00000001", &bytes(&TYPED_SEGMENT));
    let expires_at = Some(WallTime(0x7198_C868_F000));
    let (store, content) =
        (loaded(&stored).0, Content::Value { value: b"befoehand", expires_at, value_type: ValueType::List });
    let expected = Some(Cell { version: PATCHED, content });
    store.replica().inspect(store.hash(b"list"), b"list", |cell| assert_eq!(cell, expected));
}
