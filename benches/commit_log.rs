//! The commit log on the disk of the temporary directory, without a node: to write a group of records, to write and
//! sync it, and to load a log into a store. Keys have 16 bytes and values 64. Rates are those of records.
#![allow(clippy::disallowed_methods, missing_docs)]

mod arguments;

use std::cell::LazyCell;
use std::time::{Duration, Instant};

use annulus::config::StoreConfig;
use annulus::durability::{CommitLog, Loaded, load};
use annulus::hybrid_clock::HybridClock;
use annulus::message::peer::{Cell, Content};
use annulus::protocol::record::Record;
use annulus::server::Directory;
use annulus::store::{Loader, Records, Store};
use annulus::types::{Stamp, WallTime, WriterId};
use annulus_tools::servers::Scratch;
use criterion::{
    BatchSize, BenchmarkId, Criterion, SamplingMode, Throughput, criterion_group, criterion_main,
};

const VALUE: [u8; 64] = [b'v'; 64];

/// A log that is written is replaced after so many records, so that the bench needs little space.
const RECORDS_MAX: u64 = 1 << 20;

/// A new log in a directory that is removed with it.
struct Log {
    log: CommitLog<Directory>,
    directory: Directory,
    _scratch: Scratch,
}

impl Log {
    fn new() -> Self {
        let scratch = Scratch::new().expect("the temporary directory can be written");
        let directory = Directory::open(&scratch.join("values")).expect("it is new").expect("it is unused");
        let log = CommitLog::begin(directory.clone(), &Loaded::default(), 1).expect("the disk has space");
        Self { log, directory, _scratch: scratch }
    }

    fn write(&mut self, group: &[Records]) {
        self.log.write(self.log.written().group + 1, group).expect("the disk has space");
    }
}

/// A group with a record for each of these keys.
fn group_of(keys: std::ops::Range<u64>) -> [Records; 1] {
    let mut records = Records::default();
    let mut clock = HybridClock::new(WriterId(0));
    clock.observe(WallTime(1));
    for number in keys {
        let version = clock.issue_ballot_above(Stamp::default());
        let cell = Cell { version, content: Content::string(&VALUE, None) };
        records.push(&Record::Stored { key: format!("key:{number:012}").as_bytes(), cell });
    }
    [records]
}

fn writes(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("commit_log");
    group.sampling_mode(SamplingMode::Flat);
    for (name, syncs) in [("write", false), ("write_and_sync", true)] {
        for count in [1, 16, 256] {
            group.throughput(Throughput::Elements(count));
            group.bench_function(BenchmarkId::new(name, count), |bencher| {
                let records = group_of(0..count);
                let timed = |groups: u64| {
                    let mut log = Log::new();
                    let start = Instant::now();
                    for _ in 0..groups {
                        log.write(&records);
                        if syncs {
                            log.log.sync().expect("the disk works");
                        }
                    }
                    start.elapsed()
                };
                let most = RECORDS_MAX / count;
                bencher.iter_custom(|groups| {
                    (0..groups).step_by(most as usize).map(|done| timed(most.min(groups - done))).sum()
                });
            });
        }
    }
    group.finish();
}

fn loads(criterion: &mut Criterion) {
    const GROUP_RECORDS: u64 = 100;
    let count = arguments::size(100_000);
    let written = LazyCell::new(|| {
        let mut log = Log::new();
        (0..count)
            .step_by(GROUP_RECORDS as usize)
            .for_each(|at| log.write(&group_of(at..at + GROUP_RECORDS)));
        log.log.sync().expect("the disk works");
        log
    });
    let mut group = criterion.benchmark_group("commit_log_load");
    group.sampling_mode(SamplingMode::Flat).throughput(Throughput::Elements(count));
    group.bench_function("new_keys", |bencher| {
        let directory = &written.directory;
        let fill = |store: &mut Store| {
            let mut loader = Loader::new(store, false);
            load(directory, &mut loader).expect("it was just written");
            loader.finish();
            assert_eq!(store.len() as u64, count);
        };
        bencher.iter_batched_ref(|| Store::new(&StoreConfig::default()), fill, BatchSize::PerIteration);
    });
    group.finish();
}

criterion_group! {
    name = benches;
    config = arguments::sampling(10, Duration::from_secs(2)).nresamples(10_000);
    targets = writes, loads
}
criterion_main!(benches);

#[global_allocator]
static ALLOCATOR: annulus::Allocator = annulus::Allocator;
