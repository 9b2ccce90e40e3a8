//! What judging costs an operation: histories of a simulated atomic store, 12 clients on 5 contended keys, 300 and
//! 1,000 operations, 3% of them of unknown outcome. Criterion's elements are operations, so its rate is operations that
//! one core judges in a second.
#![allow(missing_docs)]

mod arguments;

use std::cell::LazyCell;
use std::hint::black_box;
use std::time::Duration;

use annulus::history::linearizability::{self, SearchLimits};
use annulus::history::{History, Verdict, regularity};
use criterion::{Criterion, Throughput, criterion_group, criterion_main};
use fastrand::Rng;
use support::histories::{self, Mix, Plan};

/// Histories judged in turn, so that no single one decides.
const HISTORIES: u64 = 20;

const MIXES: [(&str, Mix); 3] = [
    ("register", Mix { reads: 5, writes: 4, removals: 1, conditions: 0, increments: 0, appends: 0 }),
    ("conditions", Mix { reads: 4, writes: 2, removals: 1, conditions: 3, increments: 0, appends: 0 }),
    ("counter", Mix { reads: 4, writes: 0, removals: 0, conditions: 0, increments: 6, appends: 0 }),
];

fn judged(criterion: &mut Criterion) {
    for (name, mix) in MIXES {
        for (operations, tells_versions) in [(300, true), (300, false), (1_000, true), (1_000, false)] {
            let plan = Plan { clients: 12, operations, keys: 5, mix, tells_versions, unknown_permille: 30 };
            let history = |seed| histories::history(&mut Rng::with_seed(seed), &plan);
            let histories = LazyCell::new(|| (0..HISTORIES).map(history).collect::<Vec<_>>());
            let told = if tells_versions { "versions told" } else { "no versions" };
            let mut group = criterion.benchmark_group(format!("{name}, {operations} operations, {told}"));
            group.throughput(Throughput::Elements(HISTORIES * u64::from(operations)));
            group.bench_function("linearizability", |bencher| {
                let histories = &*histories;
                bencher.iter(|| {
                    for key in histories.iter().flat_map(History::keys) {
                        let verdict = linearizability::check(black_box(&key), &SearchLimits::default());
                        assert_eq!(verdict, Verdict::Holds);
                    }
                });
            });
            group.bench_function("regularity", |bencher| {
                let histories = &*histories;
                bencher.iter(|| {
                    for key in histories.iter().flat_map(History::keys) {
                        assert_eq!(regularity::check(black_box(&key)), Verdict::Holds);
                    }
                });
            });
            group.finish();
        }
    }
}

criterion_group! {
    name = benches;
    config = arguments::sampling(10, Duration::from_secs(1));
    targets = judged
}
criterion_main!(benches);

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
