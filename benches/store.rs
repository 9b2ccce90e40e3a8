//! The store beside a bare DashMap of boxed slices: one key at a time, in prefetched batches, on one and on two
//! threads. A million keys drawn uniformly, each thread from its own seed, so that the processor's cache does not
//! answer instead. Then reads of one key and of one shard, and reads and writes of few hot keys on all cores, which
//! meet in locks and shared counters. Times are per operation; only ratios of one run mean anything.
#![allow(clippy::disallowed_methods, missing_docs)]

mod arguments;
mod keys;

use std::cell::LazyCell;
use std::hint::black_box;
use std::sync::{Barrier, LazyLock};
use std::time::{Duration, Instant};

use annulus::command::string;
use annulus::config::{Eviction, ShardCount, StoreConfig};
use annulus::hybrid_clock::HybridClock;
use annulus::message::{Condition, ExpiryChange};
use annulus::store::{LiveCell, Store};
use annulus::types::{WallTime, WriterId};
use annulus_tools::bench::key;
use criterion::{Bencher, Criterion, Throughput, criterion_group, criterion_main};
use dashmap::DashMap;
use keys::Xxh3;

static STORED: LazyLock<u64> = LazyLock::new(|| arguments::size(1_000_000));
const VALUE: [u8; 64] = [b'v'; 64];
const NOW: WallTime = WallTime(1);

type Bare = DashMap<Box<[u8]>, Box<[u8]>, Xxh3>;

/// A source of keys, with its state and the number of keys that are stored.
struct Random(u64, u64);

impl Random {
    fn new(seed: u64) -> Self {
        Self(seed, *STORED)
    }

    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        self.0 >> 33
    }

    fn key(&mut self) -> [u8; 16] {
        // A number of 31 bits is scaled, because a division would be a part of what is measured.
        key((self.next() * self.1) >> 31)
    }

    /// The key of rank r as likely as 1/r: a Zipfian distribution, whose ranks have logarithms that are uniform.
    fn hot_key(&mut self) -> [u8; 16] {
        let uniform = self.next() as f64 / (1_u64 << 31) as f64;
        key((self.1 as f64).powf(uniform) as u64 - 1)
    }
}

fn filled_store() -> Store {
    let shards = std::env::var("ANNULUS_BENCH_SHARDS").ok().and_then(|text| text.parse().ok());
    let shards = shards.and_then(ShardCount::new).unwrap_or_default();
    let store = Store::new(&StoreConfig { shards, ..StoreConfig::default() });
    let mut clock = HybridClock::new(WriterId(0));
    for number in 0..*STORED {
        put(&store, &mut clock, &key(number));
    }
    store
}

fn filled_bare() -> Bare {
    let bare = Bare::default();
    for number in 0..*STORED {
        bare.insert(Box::from(key(number)), Box::from(VALUE));
    }
    bare
}

fn put(store: &Store, clock: &mut HybridClock, key: &[u8]) {
    let hash = store.hash(key);
    let done = store.update(hash, key, clock, |view| {
        let current = view.map(LiveCell::current);
        let effect = string::put(current, &VALUE, Condition::Always, ExpiryChange::Clear, NOW);
        (effect.expect("no condition"), ())
    });
    done.expect("no limit");
}

fn get(store: &Store, key: &[u8], out: &mut [u8; 64]) {
    store.get(store.hash(key), key, NOW, |view| out.copy_from_slice(view.expect("stored").value()));
}

fn get_batch<const N: usize>(store: &Store, mut next_key: impl FnMut() -> [u8; 16], out: &mut [u8; 64]) {
    let keys: [_; N] = std::array::from_fn(|_| next_key());
    let hashes = keys.map(|key| {
        let hash = store.hash(&key);
        store.prefetch_slot_to_read(hash);
        hash
    });
    let _pinned = store.pin();
    store.prefetch_cells(hashes.into_iter());
    for (hash, key) in hashes.into_iter().zip(&keys) {
        store.get(hash, key, NOW, |view| out.copy_from_slice(view.expect("stored").value()));
        black_box(&out);
    }
}

fn get_bare(bare: &Bare, key: &[u8], out: &mut [u8; 64]) {
    out.copy_from_slice(&bare.get(key).expect("stored"));
}

/// The time that one of `threads` threads takes for `operations` of its own, all of them at work.
fn timed(threads: u64, operations: u64, work: impl Fn(u64, u64) + Sync) -> Duration {
    let barrier = Barrier::new(threads as usize);
    std::thread::scope(|scope| {
        let run = |thread| {
            let barrier = &barrier;
            let work = &work;
            move || {
                barrier.wait();
                let start = Instant::now();
                work(thread, operations);
                start.elapsed()
            }
        };
        let handles: Vec<_> = (0..threads).map(|thread| scope.spawn(run(thread))).collect();
        let total: Duration = handles.into_iter().map(|handle| handle.join().expect("ran")).sum();
        total / threads as u32
    })
}

/// Measures `work`, which gets the number of its thread and of its operations.
fn measure(bencher: &mut Bencher<'_>, threads: u64, work: impl Fn(u64, u64) + Sync) {
    bencher.iter_custom(|operations| timed(threads, operations, &work));
}

fn reads(criterion: &mut Criterion) {
    let store = LazyCell::new(filled_store);
    let bare = LazyCell::new(filled_bare);
    let mut group = criterion.benchmark_group("get");
    group.throughput(Throughput::Elements(1));
    for threads in [1, 2] {
        group.bench_function(format!("bare dashmap, {threads} threads"), |bencher| {
            let bare = &*bare;
            measure(bencher, threads, |thread, operations| {
                let mut random = Random::new(thread);
                let mut out = [0; 64];
                for _ in 0..operations {
                    get_bare(bare, &random.key(), black_box(&mut out));
                }
            });
        });
        group.bench_function(format!("store, {threads} threads"), |bencher| {
            let store = &*store;
            measure(bencher, threads, |thread, operations| {
                let mut random = Random::new(thread);
                let mut out = [0; 64];
                for _ in 0..operations {
                    get(store, &random.key(), black_box(&mut out));
                }
            });
        });
        group.bench_function(format!("store, batches of 16, {threads} threads"), |bencher| {
            let store = &*store;
            measure(bencher, threads, |thread, operations| {
                let mut random = Random::new(thread);
                let mut out = [0; 64];
                for _ in 0..operations.div_ceil(16) {
                    get_batch::<16>(store, || random.key(), &mut out);
                }
            });
        });
    }
    group.finish();
}

fn writes(criterion: &mut Criterion) {
    let store = LazyCell::new(filled_store);
    let bare = LazyCell::new(filled_bare);
    let mut group = criterion.benchmark_group("put");
    group.throughput(Throughput::Elements(1));
    group.bench_function("bare dashmap", |bencher| {
        let bare = &*bare;
        let mut random = Random::new(1);
        bencher.iter(|| bare.insert(Box::from(random.key()), Box::from(VALUE)));
    });
    group.bench_function("store", |bencher| {
        let store = &*store;
        let mut random = Random::new(1);
        let mut clock = HybridClock::new(WriterId(0));
        bencher.iter(|| put(store, &mut clock, &random.key()));
    });
    group.finish();
}

/// Reads of one key, or of 16 keys of one shard, in a store that evicts nothing and in a cache.
fn contended(criterion: &mut Criterion) {
    let store = LazyCell::new(filled_store);
    let mut group = criterion.benchmark_group("get in batches of 16");
    group.throughput(Throughput::Elements(1));
    let cases = [
        ("one key", 1, Eviction::Never),
        ("one shard", 16, Eviction::Never),
        ("one key of a cache", 1, Eviction::All),
    ];
    for ((name, count, eviction), threads) in cases.into_iter().flat_map(|case| [(case, 1), (case, 2)]) {
        group.bench_function(format!("{name}, {threads} threads"), |bencher| {
            let store = &*store;
            store.cache().set_eviction(eviction);
            let shard = |key: &[u8; 16]| store.shard_of(store.hash(key));
            let keys: Vec<_> =
                (0..*STORED).map(key).filter(|it| shard(it) == shard(&key(0))).take(count).collect();
            measure(bencher, threads, |_, operations| {
                let mut keys = keys.iter().cycle();
                let mut out = [0; 64];
                for _ in 0..operations.div_ceil(16) {
                    get_batch::<16>(store, || *keys.next().expect("it cycles"), &mut out);
                }
            });
        });
    }
    group.finish();
}

fn hot(criterion: &mut Criterion) {
    let store = LazyCell::new(filled_store);
    let mut group = criterion.benchmark_group("9 gets to 1 put of hot keys");
    group.throughput(Throughput::Elements(1));
    let cores = std::thread::available_parallelism().map_or(2, |cores| cores.get() as u64);
    for threads in [1, cores.max(2)] {
        group.bench_function(format!("store, {threads} threads"), |bencher| {
            let store = &*store;
            measure(bencher, threads, |thread, operations| {
                let mut clock = HybridClock::new(WriterId(thread as u32));
                let mut random = Random::new(thread);
                let mut out = [0; 64];
                for operation in 0..operations {
                    let key = random.hot_key();
                    if operation % 10 == 0 {
                        put(store, &mut clock, &key);
                    } else {
                        get(store, &key, black_box(&mut out));
                    }
                }
            });
        });
    }
    group.finish();
}

criterion_group! {
    name = benches;
    config = arguments::sampling(20, Duration::from_secs(2)).warm_up_time(Duration::from_millis(500));
    targets = reads, writes, contended, hot
}
criterion_main!(benches);

#[global_allocator]
static ALLOCATOR: annulus::store::Allocator = annulus::store::Allocator;
