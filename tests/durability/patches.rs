//! Patches in the commit log: what they cost, and how they are replayed.

use annulus::command::mutation::{Mutation, NewValue};
use annulus::durability::{CommitLog, LoadError, Loaded, Manifest, load, salvage};
use annulus::hybrid_clock::HybridClock;
use annulus::message::peer::{Cell, Content};
use annulus::patch::{Draft, Edits};
use annulus::protocol::record::Record;
use annulus::store::{Loader, Records, Store, Sweeper};
use annulus::types::{Stamp, ValueType, Version, WallTime, WriterId};
use support::disk::{Flaw, SimulatedDisk};
#[cfg(debug_assertions)]
use support::seeded_bug::{SeededBug, with_bug};

use crate::durability::{content_of, loaded, small_store, write_snapshot};

const KEY: &[u8] = b"key";

const fn version(stamp: u64) -> Version {
    Version { stamp: Stamp(stamp), writer: WriterId(1) }
}

/// The value of the version with this stamp: so many ones, then zeros.
fn value_of(stamp: u64) -> Vec<u8> {
    (0..2000).map(|place| u8::from(place < stamp)).collect()
}

fn stored(stamp: u64) -> Records {
    let (mut records, value) = (Records::default(), value_of(stamp));
    let content = Content::Value { value: &value, expires_at: None, value_type: ValueType::List };
    records.push(&Record::Stored { key: KEY, cell: Cell { version: version(stamp), content } });
    records
}

/// The patch from the version before to the one with this stamp.
fn patched(stamp: u64) -> Records {
    let (mut records, before, mut edits, mut bytes) =
        (Records::default(), value_of(stamp - 1), Edits::default(), Vec::new());
    edits.reset(before.len());
    Draft::new(&before, &mut edits).write(stamp as usize - 1, &[1]);
    let (base, patch) = (version(stamp - 1), edits.patch(&before, &mut bytes));
    records.push(&Record::Patched { key: KEY, base, version: version(stamp), expires_at: None, patch });
    records
}

fn dropped(stamp: u64) -> Records {
    let mut records = Records::default();
    records.push(&Record::Dropped { key: KEY, until: Stamp(stamp), number: 1 });
    records
}

fn log_of(groups: &[&[Records]]) -> SimulatedDisk {
    let disk = SimulatedDisk::new(Flaw::None);
    let mut log = CommitLog::begin(disk.clone(), &Loaded::default(), 1).unwrap();
    (1..).zip(groups).for_each(|(number, group)| log.write(number, group).unwrap());
    log.end().unwrap();
    disk
}

/// The value that is loaded from these groups, or the number of keys whose patches lack their base.
fn replayed(groups: &[&[Records]]) -> Result<Option<Vec<u8>>, usize> {
    let store = small_store(7);
    match load(&log_of(groups), &mut Loader::new(&store, false)) {
        Ok(_) => Ok(content_of(&store).remove(KEY)),
        Err(LoadError::Unpatched(keys)) => Err(keys),
        Err(error) => panic!("{error}"),
    }
}

#[test]
fn the_patches_of_a_group_are_applied_in_the_order_of_their_versions() {
    let replay = || replayed(&[&[patched(4), patched(2), stored(1), patched(3)], &[patched(5)]]);
    assert_eq!(replay(), Ok(Some(value_of(5))));
    #[cfg(debug_assertions)]
    assert_eq!(with_bug(SeededBug::PatchesReplayedAsWritten, replay), Err(1));
}

#[test]
fn a_patch_without_its_base_is_damage_unless_the_key_is_replaced_or_removed() {
    assert_eq!(replayed(&[&[stored(1)], &[patched(3)]]), Err(1));
    assert_eq!(replayed(&[&[patched(3)], &[dropped(2)]]), Err(1));
    assert_eq!(replayed(&[&[stored(5)], &[patched(3)]]), Ok(Some(value_of(5))));
    assert_eq!(replayed(&[&[patched(3)], &[stored(4)], &[patched(5)]]), Ok(Some(value_of(5))));
    assert_eq!(replayed(&[&[patched(3)], &[dropped(3)]]), Ok(None));

    let store = small_store(7);
    salvage(&log_of(&[&[stored(1)], &[patched(3)]]), &mut Loader::new(&store, false)).unwrap();
    assert_eq!(content_of(&store)[KEY], value_of(1));
}

/// A store that records its changes, with its log.
struct Saving {
    store: Store,
    clock: HybridClock,
    disk: SimulatedDisk,
    log: CommitLog<SimulatedDisk>,
}

impl Saving {
    /// The key gets a long value before the log begins.
    fn new(expires_at: Option<WallTime>) -> Self {
        let (store, disk) = (small_store(7), SimulatedDisk::new(Flaw::None));
        let log = CommitLog::begin(disk.clone(), &Loaded::default(), 1).unwrap();
        let mut saving = Self { store, clock: HybridClock::new(WriterId::new(1, 0).unwrap()), disk, log };
        saving.clock.observe(WallTime(1));
        saving.put(NewValue::Bytes(&vec![7; 1 << 20]), expires_at);
        saving.store.journal().begin(0);
        saving
    }

    fn put(&mut self, value: NewValue<'_>, expires_at: Option<WallTime>) {
        let mutation = Mutation::string(value, expires_at);
        self.store.update(self.store.hash(KEY), KEY, &mut self.clock, |_| (mutation, ())).unwrap();
    }

    /// Writes what has changed, and returns its length.
    fn save(&mut self) -> usize {
        let mut records = std::array::from_fn(|_| Records::default());
        let group = self.store.journal().take(&mut records).unwrap();
        self.log.write(group, &records).unwrap();
        self.log.sync().unwrap();
        records.iter().map(Records::bytes).sum()
    }
}

#[test]
fn a_small_change_of_a_long_value_is_short_in_the_log_once_that_has_the_value() {
    let mut saving = Saving::new(None);
    saving.store.journal().set_partial(true);
    saving.put(NewValue::Appended(b"first"), None);
    assert!(saving.save() > 1 << 20);
    for offset in 0..50 {
        saving.put(NewValue::Spliced { offset: offset * 1000, part: b"x" }, None);
    }
    saving.put(NewValue::Unchanged, Some(WallTime(99)));
    assert!(saving.save() < 51 * 70);
    assert_eq!(content_of(&loaded(&saving.disk).0), content_of(&saving.store));
}

#[test]
fn a_value_that_expires_between_its_last_patch_and_a_snapshot_is_no_damage() {
    let mut saving = Saving::new(Some(WallTime(99)));
    let segment = saving.log.begin_segment().unwrap();
    saving.put(NewValue::Appended(b"more"), Some(WallTime(99)));
    assert_eq!(saving.store.expiry().sweep(&mut Sweeper::new(0, 1), WallTime(100), usize::MAX), 1);
    saving.save();
    write_snapshot(&saving.disk, &saving.store, Manifest::default(), segment);
    assert!(loaded(&saving.disk).0.is_empty());
}
