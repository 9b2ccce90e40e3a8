//! The commit log and snapshots on a simulated disk: whatever ends a process, the next one has what was saved.
//!
//! Each seed is a life of a node: it changes random keys, writes groups and snapshots, and ends again and again, by a
//! clean stop, a kill or a loss of power, at any operation of the disk. After each start its store must equal the
//! state after some group, and none that was saved may be missing. `DURABILITY_SEEDS` sets the number of seeds.

#![allow(clippy::unwrap_used)]

mod damage;
mod expiry;
mod formats;
mod golden;
mod patches;
mod segments;
mod spares;
mod writer;

use std::array;
use std::collections::BTreeMap;
use std::ops::Range;

use annulus::command::mutation::{Mutation, NewValue, splice};
use annulus::config::{ShardCount, StoreConfig};
use annulus::durability::{
    BackgroundSync, CommitLog, LoadError, Loaded, Manifest, SnapshotSizes, SnapshotStep, SnapshotWriter,
    is_full, load, load_log, newest_snapshot, read_part,
};
use annulus::hybrid_clock::HybridClock;
use annulus::store::{Loader, Records, Store};
use annulus::types::{Stamp, Token, WallTime, WriterId};
use support::disk::{Flaw, SimulatedDisk, SimulatedFile, until_there_is_space};
use support::seeded_bug::{SeededBug, with_bug};

type Content = BTreeMap<Vec<u8>, Vec<u8>>;

/// A few cells make a page, and a few pages a part.
const SIZES: SnapshotSizes = SnapshotSizes { page: 1000, part: 3000 };

/// A store after a group.
#[derive(Clone, Default)]
struct State {
    content: Content,
    /// The last stamp of each key, even if it was removed.
    stamps: BTreeMap<Vec<u8>, Stamp>,
}

/// What the harness does wrong, so that the tests can be seen to notice it.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
enum Mistake {
    #[default]
    None,
    /// Changes count as saved before the sync.
    AnswersEarly,
    /// The node goes on after a failed sync.
    SyncsAgain,
    /// A snapshot replaces changes that were made while it was written.
    LateSegment,
    /// A snapshot keeps parts in which keys have changed.
    ChangesForgotten,
    /// A snapshot counts before the log has the changes that it has read.
    SnapshotAheadOfLog,
    /// The floor of a snapshot is not loaded.
    FloorIgnored,
    /// The files of each process get the same ids.
    IdsRepeated,
}

/// A process of the node.
struct Process {
    store: Store,
    clock: HybridClock,
    log: CommitLog<SimulatedDisk>,
    records: [Records; 16],
    manifest: Manifest,
    /// The present state, and that after each group.
    state: State,
    groups: BTreeMap<u64, State>,
    saved: u64,
    /// A sync that has begun, and runs later.
    syncing: Option<BackgroundSync<SimulatedFile>>,
    mistake: Mistake,
}

/// What was known when a process ended.
struct Ended {
    groups: BTreeMap<u64, State>,
    saved: u64,
    /// The last group that was written, which only a loss of power may cost.
    written: u64,
}

fn small_store(hash_seed: u64) -> Store {
    Store::new(&StoreConfig { shards: ShardCount::new(16).unwrap(), hash_seed, ..StoreConfig::default() })
}

fn content_of(store: &Store) -> Content {
    let (mut content, mut from) = (Content::new(), Some(Token(0)));
    while let Some(token) = from {
        from = store.bulk().stream(
            token,
            |_| true,
            |key, cell| {
                content.insert(key.to_vec(), cell.content.value().to_vec());
                true
            },
        );
    }
    content
}

fn loaded(disk: &SimulatedDisk) -> (Store, Loaded) {
    let store = small_store(7);
    let mut loader = Loader::new(&store, false);
    let loaded = load(disk, &mut loader).unwrap();
    loader.finish();
    (store, loaded)
}

/// Writes a snapshot of a store that does not change.
fn write_snapshot(disk: &SimulatedDisk, store: &Store, mut last: Manifest, segment: u64) -> Manifest {
    let mut snapshot = SnapshotWriter::begin(disk.clone(), store, &mut last, segment, SIZES, segment);
    loop {
        if let SnapshotStep::Complete(manifest) = snapshot.advance(store, u64::MAX).unwrap() {
            return manifest;
        }
    }
}

impl Process {
    fn start(
        disk: &SimulatedDisk,
        random: &mut fastrand::Rng,
        mistake: Mistake,
    ) -> Result<(Self, Loaded), LoadError> {
        // The seed may differ between processes.
        let store = small_store(random.u64(..2));
        let mut loader = Loader::new(&store, false);
        let loaded = if mistake == Mistake::FloorIgnored {
            let snapshot = newest_snapshot(disk)?;
            snapshot
                .parts
                .iter()
                .try_for_each(|part| read_part(disk, part, |page| loader.apply_page(page)))?;
            load_log(disk, snapshot, &mut loader)?
        } else {
            load(disk, &mut loader)?
        };
        loader.finish();
        let seed = if mistake == Mistake::IdsRepeated { 0 } else { random.u64(..) };
        let log = CommitLog::begin(disk.clone(), &loaded, seed)?;
        store.journal().begin(loaded.group);
        let state = State { content: content_of(&store), ..State::default() };
        let mut clock = HybridClock::new(WriterId::new(1, 0).unwrap());
        // Clocks may be set back.
        clock.observe(WallTime(random.u64(1..1000)));
        let groups = BTreeMap::from([(loaded.group, state.clone())]);
        let (records, saved) = (array::from_fn(|_| Records::default()), loaded.group);
        let manifest = loaded.snapshot.clone();
        Ok((
            Self { store, clock, log, records, manifest, state, groups, saved, syncing: None, mistake },
            loaded,
        ))
    }

    fn change(&mut self, random: &mut fastrand::Rng) {
        let key = vec![b'k', random.u8(..40)];
        let hash = self.store.hash(&key);
        let State { content, stamps } = &mut self.state;
        let mut update = |mutation: Mutation<'_>| {
            let updated = self.store.update(hash, &key, &mut self.clock, |_| (mutation, ())).unwrap();
            stamps.insert(key.clone(), updated.version.unwrap().stamp);
        };
        match random.u8(..20) {
            0 => {
                drop(self.store.clear());
                content.clear();
            }
            1..=6 if content.contains_key(&key) => {
                update(Mutation::Remove);
                content.remove(&key);
            }
            7..=9 => {
                update(Mutation::string(NewValue::Appended(b"more"), None));
                content.entry(key).or_default().extend_from_slice(b"more");
            }
            10..=13 => {
                let (offset, part) = (random.usize(..3000), [random.u8(..); 20]);
                update(Mutation::string(NewValue::Spliced { offset, part: &part }, None));
                splice(content.entry(key).or_default(), offset, &part);
            }
            _ => {
                let long = random.u8(..20) == 0;
                let length = if long { 70_000 } else { random.usize(..900) };
                let value = vec![random.u8(..); length];
                update(Mutation::string(NewValue::Bytes(&value), None));
                content.insert(key, value);
            }
        }
    }

    /// Whether a key that is absent would get a version that is not above its last one.
    fn repeats_a_version(&self) -> bool {
        let mut removed = self.state.stamps.iter().filter(|(key, _)| !self.state.content.contains_key(*key));
        removed.any(|(_, stamp)| *stamp > self.store.bulk().removed_until())
    }

    /// Writes what has changed as a group.
    fn write(&mut self) -> std::io::Result<()> {
        let Some(group) = self.store.journal().take(&mut self.records) else { return Ok(()) };
        self.groups.insert(group, self.state.clone());
        if self.mistake == Mistake::AnswersEarly {
            self.saved = group;
        }
        until_there_is_space(|| self.log.write(group, &self.records))?;
        self.records.iter_mut().for_each(Records::clear);
        Ok(())
    }

    /// The same, and syncs it.
    fn save(&mut self) -> std::io::Result<()> {
        self.write()?;
        self.end_sync()?;
        match self.log.sync() {
            Err(_) if self.mistake == Mistake::SyncsAgain => self.log.sync()?,
            synced => synced?,
        }
        self.saved = self.log.synced();
        Ok(())
    }

    fn end_sync(&mut self) -> std::io::Result<()> {
        if let Some(sync) = self.syncing.take() {
            self.log.end_sync(sync.run()?);
            self.saved = self.saved.max(self.log.synced());
        }
        Ok(())
    }

    /// Writes a few groups without a sync.
    fn write_some(&mut self, random: &mut fastrand::Rng) -> std::io::Result<()> {
        (0..random.usize(..4)).try_for_each(|_| {
            self.change(random);
            self.write()
        })
    }

    /// Writes groups around the steps of a background sync, as under `interval`. A segment may begin meanwhile.
    fn write_beside_a_sync(&mut self, random: &mut fastrand::Rng) -> std::io::Result<()> {
        self.write_some(random)?;
        if random.u8(..3) == 0 {
            let switched = self.log.next_segment().prepare().and_then(|prepared| {
                self.write_some(random)?;
                self.log.switch_to(prepared)
            });
            switched.or_else(|error| if is_full(&error) { Ok(()) } else { Err(error) })?;
            self.write_some(random)?;
            self.end_sync()?;
            self.syncing = Some(self.log.begin_sync());
            self.write_some(random)?;
        }
        self.end_sync()?;
        self.write_some(random)?;
        self.syncing = Some(self.log.begin_sync());
        self.write_some(random)
    }

    /// Changes some keys, and saves that; returns whether the process still lives.
    fn step(&mut self, random: &mut fastrand::Rng) -> bool {
        (0..random.usize(..8)).for_each(|_| self.change(random));
        self.save().is_ok()
    }

    /// Writes a snapshot while keys change; returns whether the process still lives.
    fn snapshot(&mut self, disk: &SimulatedDisk, random: &mut fastrand::Rng) -> bool {
        let segment = match self.end_sync().and_then(|()| self.log.begin_segment()) {
            // The process goes on without a snapshot.
            Err(error) if is_full(&error) => return true,
            Err(_) => return false,
            Ok(segment) => segment,
        };
        let mut is_late = self.mistake == Mistake::LateSegment;
        if self.mistake == Mistake::ChangesForgotten {
            self.store.bulk().take_changed(drop);
        }
        let (segment, seed) = (segment + u64::from(is_late), random.u64(..));
        let mut snapshot =
            SnapshotWriter::begin(disk.clone(), &self.store, &mut self.manifest, segment, SIZES, seed);
        if random.bool() {
            snapshot.free_space_early();
        } else if random.bool() {
            snapshot.keep_spares();
        }
        let is_busy = random.bool();
        loop {
            let synced =
                if self.mistake == Mistake::SnapshotAheadOfLog { u64::MAX } else { self.log.synced() };
            let alive = match snapshot.advance(&self.store, synced) {
                Ok(SnapshotStep::Complete(manifest)) => {
                    self.manifest = manifest;
                    return true;
                }
                Ok(SnapshotStep::Wrote) if !is_busy => true,
                Ok(SnapshotStep::Wrote) if random.bool() => {
                    self.change(random);
                    true
                }
                Ok(_) => {
                    self.step(random) && (!std::mem::take(&mut is_late) || self.log.begin_segment().is_ok())
                }
                Err(error) => return is_full(&error),
            };
            if !alive {
                return false;
            }
        }
    }

    /// Runs until the disk fails, or for a while; returns what was saved, and whether the process has stopped cleanly.
    fn run(mut self, disk: &SimulatedDisk, random: &mut fastrand::Rng) -> (Ended, bool) {
        let alive = (0..random.usize(1..60)).all(|_| match random.u8(..10) {
            0 => self.snapshot(disk, random),
            1..=4 => self.write_beside_a_sync(random).is_ok(),
            _ => self.step(random),
        });
        let stops = alive && random.bool() && self.save().is_ok();
        let ended = Ended { groups: self.groups, saved: self.saved, written: self.log.written().group };
        (ended, stops && self.log.end().is_ok())
    }
}

/// The life of a node; the error says what was lost.
fn live(seed: u64, flaw: Flaw, mistake: Mistake) -> Result<(), String> {
    let random = &mut fastrand::Rng::with_seed(seed);
    let disk = SimulatedDisk::new(flaw);
    let mut before = Ended { groups: BTreeMap::from([(0, State::default())]), saved: 0, written: 0 };
    for start in 0..12 {
        // Some processes end while they load.
        if random.u8(..4) == 0 {
            disk.survive(random.usize(..30));
            let _ = Process::start(&disk, random, mistake);
            if random.bool() {
                disk.lose_power(random);
                before.written = 0;
            }
        }
        before.saved = before.saved.max(before.written);
        disk.mend();
        let begun = Process::start(&disk, random, mistake);
        let (mut process, loaded) = begun.map_err(|error| format!("start {start}: {error}"))?;
        let Some(expected) = before.groups.get(&loaded.group).filter(|_| loaded.group >= before.saved) else {
            return Err(format!(
                "start {start}: loaded group {}, and {} was saved",
                loaded.group, before.saved
            ));
        };
        if expected.content != process.state.content {
            return Err(format!("start {start}: another content than after group {}", loaded.group));
        }
        process.state = expected.clone();
        process.groups.insert(loaded.group, expected.clone());
        if process.repeats_a_version() {
            return Err(format!("start {start}: a removed key may get an old version again"));
        }
        if random.bool() {
            disk.survive(random.usize(..400));
        }
        if random.u8(..8) == 0 {
            disk.fail_sync();
        }
        if random.u8(..4) == 0 {
            disk.fill(random.u32(4..20));
        }
        let (ended, stopped) = process.run(&disk, random);
        before = ended;
        if stopped {
            before.saved = *before.groups.last_key_value().expect("there is the first").0;
        }
        if random.bool() {
            disk.lose_power(random);
            before.written = 0;
        }
    }
    Ok(())
}

fn seeds() -> Range<u64> {
    let first = std::env::var("DURABILITY_FIRST").map_or(0, |first| first.parse().unwrap());
    first..first + std::env::var("DURABILITY_SEEDS").map_or(300, |count| count.parse::<u64>().unwrap())
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn what_was_saved_is_there_whatever_ends_the_process() {
    for seed in seeds() {
        live(seed, Flaw::None, Mistake::None).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
    }
}

#[test]
fn a_snapshot_writes_only_the_parts_in_which_keys_have_changed_even_after_a_restart() {
    let (disk, store) = (SimulatedDisk::new(Flaw::None), small_store(7));
    let mut clock = HybridClock::new(WriterId::new(1, 0).unwrap());
    let mut put = |store: &Store, key: u32| {
        let (key, value) = (key.to_le_bytes(), NewValue::Bytes(&[0; 100]));
        let mutation = Mutation::string(value, None);
        store.update(store.hash(&key), &key, &mut clock, |_| (mutation, ())).unwrap();
    };
    let written =
        |manifest: &Manifest| manifest.parts.iter().filter(|it| it.snapshot == manifest.segment).count();
    let mut log = CommitLog::begin(disk.clone(), &Loaded::default(), 1).unwrap();
    (0..2000).for_each(|key| put(&store, key));
    let mut manifest = write_snapshot(&disk, &store, Manifest::default(), log.begin_segment().unwrap());
    let all = written(&manifest);
    assert!(all > 50, "{all}");
    store.journal().begin(0);
    let mut save = |group| {
        let mut records = array::from_fn(|_| Records::default());
        assert_eq!(store.journal().take(&mut records), Some(group));
        log.write(group, &records).and_then(|()| log.begin_segment()).unwrap()
    };
    put(&store, 1);
    manifest = write_snapshot(&disk, &store, manifest, save(1));
    // One of sixteen shards has changed.
    assert!((1..all / 8).contains(&written(&manifest)), "{} of {all}", written(&manifest));
    put(&store, 2000);
    let segment = save(2);
    let (restarted, loaded) = loaded(&disk);
    manifest = write_snapshot(&disk, &restarted, loaded.snapshot, segment);
    assert!((1..all / 8).contains(&written(&manifest)), "{} of {all}", written(&manifest));
    assert_eq!(disk.lengths().len(), manifest.parts.len() + 2, "what it has replaced is removed");
    assert_eq!(content_of(&self::loaded(&disk).0), content_of(&store));
}

#[test]
fn a_snapshot_that_frees_space_early_needs_little_beside_the_last_one() {
    let (disk, store) = (SimulatedDisk::new(Flaw::None), small_store(7));
    let mut clock = HybridClock::new(WriterId::new(1, 0).unwrap());
    for key in (0..2000_u32).map(u32::to_le_bytes) {
        let mutation = Mutation::string(NewValue::Bytes(&[0; 100]), None);
        store.update(store.hash(&key), &key, &mut clock, |_| (mutation, ())).unwrap();
    }
    let mut log = CommitLog::begin(disk.clone(), &Loaded::default(), 1).unwrap();
    let mut last = write_snapshot(&disk, &store, Manifest::default(), log.begin_segment().unwrap());
    last.outdate();
    let segment = log.begin_segment().unwrap();
    let mut snapshot = SnapshotWriter::begin(disk.clone(), &store, &mut last, segment, SIZES, 9);
    snapshot.free_space_early();
    while !matches!(snapshot.advance(&store, u64::MAX).unwrap(), SnapshotStep::Complete(_)) {
        let bytes: u64 = disk.lengths().into_iter().map(|(_, bytes)| bytes as u64).sum();
        assert!(bytes < last.bytes() * 5 / 4, "{bytes} beside {}", last.bytes());
    }
    assert_eq!(content_of(&loaded(&disk).0), content_of(&store));
}

#[test]
fn every_flaw_and_mistake_is_noticed() {
    let wrong = [
        (Flaw::SyncDoesNothing, Mistake::None),
        (Flaw::NameNotSynced, Mistake::None),
        (Flaw::Misdirected, Mistake::None),
        (Flaw::None, Mistake::AnswersEarly),
        (Flaw::None, Mistake::SyncsAgain),
        (Flaw::None, Mistake::LateSegment),
        (Flaw::None, Mistake::ChangesForgotten),
        (Flaw::None, Mistake::SnapshotAheadOfLog),
        (Flaw::None, Mistake::FloorIgnored),
        (Flaw::None, Mistake::IdsRepeated),
    ];
    for (flaw, mistake) in wrong {
        // The rarest mistake is searched from the seed that is known to show it.
        let first = if matches!(mistake, Mistake::IdsRepeated) { 1379 } else { 0 };
        let noticed = (first..first + 2000).find(|seed| live(*seed, flaw, mistake).is_err());
        println!("{flaw:?}, {mistake:?}: seed {noticed:?}");
        assert!(noticed.is_some(), "{flaw:?}, {mistake:?}");
    }
    let is_noticed = || (0..2000).any(|seed| live(seed, Flaw::None, Mistake::None).is_err());
    assert!(with_bug(SeededBug::PreviousSegmentNotSynced, is_noticed));
}
