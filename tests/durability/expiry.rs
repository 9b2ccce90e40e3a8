//! Expired values in the commit log: a loader frees them as it goes, and loses nothing by that.

use std::time::Duration;

use annulus::cluster::anti_entropy::ComparedCells;
use annulus::durability::{CommitLog, LoadError, Loaded, Manifest, Replay, load, load_log, salvage};
use annulus::message::peer::{Cell, CollectionFloor, Content};
use annulus::patch::{Draft, Edits};
use annulus::protocol::record::Record;
use annulus::store::{ExpiredValues, Loader, Records, Store, Sweeper};
use annulus::types::{Stamp, Token, TokenSpan, Version, WallTime, WriterId};
use support::disk::{Flaw, SimulatedDisk};

use crate::durability::{content_of, loaded, small_store};

const NOW: WallTime = WallTime(1_000_000);
const STANDALONE: ExpiredValues = ExpiredValues::Removed { now: NOW };
const RING: ExpiredValues = ExpiredValues::Hollowed { now: NOW, grace: Duration::from_millis(15) };

const fn version(ms: u64) -> Version {
    Version { stamp: Stamp::at(WallTime(ms)), writer: WriterId(1) }
}

fn stored(key: &str, ms: u64, value: &[u8], expires_ms: Option<u64>) -> Records {
    let cell = Cell { version: version(ms), content: Content::string(value, expires_ms.map(WallTime)) };
    let mut records = Records::default();
    records.push(&Record::Stored { key: key.as_bytes(), cell });
    records
}

/// The patch that appends a hundred twos to the value of the version `base_ms`.
fn appended(key: &str, base_ms: u64, value: &[u8], ms: u64, expires_ms: Option<u64>) -> Records {
    let (mut records, mut edits, mut bytes) = (Records::default(), Edits::default(), Vec::new());
    edits.reset(value.len());
    let mut draft = Draft::new(value, &mut edits);
    draft.resize(value.len() + 100);
    draft.write(value.len(), &[2; 100]);
    records.push(&Record::Patched {
        key: key.as_bytes(),
        base: version(base_ms),
        version: version(ms),
        expires_at: expires_ms.map(WallTime),
        patch: edits.patch(value, &mut bytes),
    });
    records
}

/// A group with a megabyte of values that live for 5 ms.
fn passing(ms: u64, value_bytes: usize) -> Vec<Records> {
    let value = vec![0; value_bytes];
    (0..1_000_000 / value_bytes).map(|key| stored(&format!("{ms}:{key}"), ms, &value, Some(ms + 5))).collect()
}

/// So many groups of these, one every 10 ms after `ms`.
fn much_passing(ms: u64, count: u64, value_bytes: usize) -> Vec<Vec<Records>> {
    (1..=count).map(|round| passing(ms + 10 * round, value_bytes)).collect()
}

fn log_of(groups: impl IntoIterator<Item = Vec<Records>>) -> SimulatedDisk {
    let disk = SimulatedDisk::new(Flaw::None);
    let mut log = CommitLog::begin(disk.clone(), &Loaded::default(), 1).unwrap();
    for (number, group) in (1..).zip(groups) {
        log.write(number, &[Records::default().joined(&group)]).unwrap();
    }
    log.end().unwrap();
    disk
}

fn loader(store: &Store, expired: ExpiredValues) -> Loader<'_> {
    Loader::new(store, matches!(expired, ExpiredValues::Hollowed { .. })).freeing(expired)
}

fn restarted(disk: &SimulatedDisk, expired: ExpiredValues) -> Result<Store, LoadError> {
    let store = small_store(7);
    let mut loader = loader(&store, expired);
    load(disk, &mut loader)?;
    loader.finish();
    Ok(store)
}

/// The value of a key, if it has a cell that is not dead.
fn value_of(store: &Store, key: &str) -> Option<Vec<u8>> {
    store.replica().inspect(store.hash(key.as_bytes()), key.as_bytes(), |cell| match cell?.content {
        Content::Value { value, .. } => Some(value.to_vec()),
        _ => None,
    })
}

/// Loaders that share a store, and the most memory that it has taken after a group.
struct Measured<'s> {
    store: &'s Store,
    loaders: Vec<Loader<'s>>,
    peak_bytes: u64,
}

impl Replay for Measured<'_> {
    fn replay(&mut self, group: Vec<u8>) -> Option<()> {
        self.loaders.iter_mut().try_for_each(|loader| loader.apply(&group))?;
        self.peak_bytes = self.peak_bytes.max(self.store.memory().used_bytes());
        Some(())
    }
}

#[test]
fn expired_values_never_take_much_more_memory_than_when_they_were_written() {
    for (value_bytes, loaders) in [(1000, 1), (1000, 3), (20_000, 2)] {
        let first = vec![stored("lasting", 1, b"1", None), stored("later", 1, b"2", Some(NOW.0 + 1))];
        let disk = log_of([first].into_iter().chain(much_passing(0, 12, value_bytes)));
        let per_group = 1_000_000 / value_bytes;
        // A ring keeps a cell of each key, and the values of the last 15 ms of its log.
        for (expired, live, dead) in [(STANDALONE, 2, 0), (RING, 2 + 2 * per_group, 10 * per_group)] {
            let store = small_store(7);
            let loaders = loader(&store, expired).divide(loaders).collect();
            let mut measured = Measured { store: &store, loaders, peak_bytes: 0 };
            load_log(&disk, Manifest::default(), &mut measured).unwrap();
            assert!(measured.peak_bytes < 5 << 20, "{expired:?}: {}", measured.peak_bytes);
            measured.loaders.into_iter().for_each(Loader::finish);
            assert_eq!((store.live_len(), store.dead_len()), (live, dead), "{expired:?}");
            assert!(value_of(&store, "lasting").is_some() && value_of(&store, "later").is_some());
        }
    }
}

/// A clock that was set back, or a slow transaction, lets a change follow the expiry of its key in the log.
#[test]
fn a_key_survives_that_is_prolonged_persisted_or_patched_after_its_value_was_freed() {
    let (short, long) = ([1; 1000], [1; 5000]);
    let first = vec![
        stored("whole", 1, b"old", Some(5)),
        stored("short", 1, &short, Some(5)),
        stored("long", 1, &long, Some(5)),
    ];
    let last = vec![
        stored("whole", 2, b"new", None),
        appended("short", 1, &short, 2, Some(NOW.0 + 1)),
        appended("long", 1, &long, 2, None),
    ];
    let disk = log_of([first].into_iter().chain(much_passing(0, 6, 1000)).chain([last]));
    for expired in [STANDALONE, RING] {
        let salvaged = small_store(7);
        let mut loader = loader(&salvaged, expired);
        salvage(&disk, &mut loader).unwrap();
        loader.finish();
        for store in [&restarted(&disk, expired).unwrap(), &salvaged] {
            assert_eq!(value_of(store, "10:0"), None);
            assert_eq!(value_of(store, "whole").unwrap(), b"new");
            assert_eq!(value_of(store, "short").unwrap(), [&short[..], &[2; 100]].concat());
            assert_eq!(value_of(store, "long").unwrap(), [&long[..], &[2; 100]].concat());
        }
    }
}

#[test]
fn a_patch_whose_base_no_file_has_is_still_damage() {
    let last = vec![appended("key", 1, &[1; 5000], 2, None)];
    let disk = log_of(much_passing(0, 6, 1000).into_iter().chain([last]));
    for expired in [STANDALONE, RING] {
        assert!(matches!(restarted(&disk, expired), Err(LoadError::Unpatched(1))));
    }
}

#[test]
fn an_older_value_does_not_return_in_the_place_of_an_expired_one() {
    // The records of a group have no order.
    let mut group = vec![stored("key", 2, b"new", Some(3))];
    group.extend(much_passing(0, 4, 1000).into_iter().flatten());
    group.push(stored("key", 1, b"old", None));
    let disk = log_of([group].into_iter().chain(much_passing(40, 3, 1000)));
    assert!(content_of(&restarted(&disk, STANDALONE).unwrap()).is_empty());
    let store = restarted(&disk, RING).unwrap();
    let hollow = Cell { version: version(2), content: Content::Hollow { expires_at: WallTime(3) } };
    store.replica().inspect(store.hash(b"key"), b"key", |cell| assert_eq!(cell, Some(hollow)));
}

#[test]
fn a_replica_frees_no_value_by_one_clock_that_is_ahead() {
    let key = |expires_ms| [vec![stored("key", 1, b"1", Some(expires_ms))]].into_iter();
    // The machine's clock is ahead now, also after one that was so for a while.
    let disk =
        log_of(key(500).chain([vec![stored("ahead", 900, b"", None)]]).chain(much_passing(0, 6, 1000)));
    assert!(value_of(&restarted(&disk, RING).unwrap(), "key").is_some());
    // The log's clock was ahead.
    let disk = log_of(key(NOW.0 + 1).chain(much_passing(2 * NOW.0, 1, 1000)));
    for expired in [STANDALONE, RING] {
        assert!(value_of(&restarted(&disk, expired).unwrap(), "key").is_some());
    }
}

/// A snapshot that lacks the value would leave the patch without a base.
#[test]
fn the_removal_of_a_patched_value_that_has_expired_meanwhile_is_recorded() {
    let long = [1; 5000];
    let patched = vec![stored("key", 1, &long, Some(5)), appended("key", 1, &long, 2, Some(5))];
    let store =
        restarted(&log_of([patched].into_iter().chain(much_passing(0, 4, 1000))), STANDALONE).unwrap();
    store.journal().begin(0);
    store.loading().remove_expired(NOW);
    assert!(store.is_empty());
    let last = vec![appended("key", 1, &long, 2, Some(5))];
    assert!(loaded(&log_of([last, recorded(&store)])).0.is_empty());
}

fn recorded(store: &Store) -> Vec<Records> {
    let mut records = std::array::from_fn(|_| Records::default());
    store.journal().take(&mut records).expect("something was recorded");
    records.into()
}

#[test]
fn a_replica_does_not_load_the_many_dead_cells_that_it_had_collected() {
    let tombstones = || {
        let (mut records, cell) =
            (Records::default(), Cell { version: version(1), content: Content::Tombstone });
        (0..8000)
            .for_each(|key| records.push(&Record::Stored { key: format!("{key:01000}").as_bytes(), cell }));
        vec![records]
    };
    let store = restarted(&log_of([tombstones()]), RING).unwrap();
    assert_eq!(store.dead_len(), 8000);
    store.journal().begin(0);
    let floor = CollectionFloor { stamp: version(1).stamp, expired: WallTime(0) };
    store.raise_floor(TokenSpan { first: Token(0), last: Token(u64::MAX) }, floor);
    let mut sweeper = Sweeper::new(0, 1);
    while store.replica().collect(&mut sweeper, 1) > 0 {}
    assert!(store.is_empty());
    let store = restarted(&log_of([tombstones(), recorded(&store)]), RING).unwrap();
    assert!(store.memory().dead_bytes() < 2 << 20, "{}", store.memory().dead_bytes());
}
