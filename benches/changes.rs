//! What a change of a key costs beside its messages: to evaluate the command on what the key holds, and to make a
//! replica's value of the part that changed. Machines and store only, no socket. Only ratios of one run mean anything.
#![allow(clippy::disallowed_methods, missing_docs)]

mod arguments;

use std::hint::black_box;
use std::time::Duration;

use annulus::cluster::coordinator::{ChangeInput, Evaluated};
use annulus::cluster::replica::{Accepted, Cells};
use annulus::config::StoreConfig;
use annulus::hybrid_clock::HybridClock;
use annulus::message::peer::{Cell, Content, PatchChain};
use annulus::patch::{Draft, Edits};
use annulus::protocol::resp::reply;
use annulus::store::{Shareable, Store};
use annulus::types::{Version, WallTime, WriterId};
use annulus::{decide, encode_update};
use criterion::{Criterion, Throughput, criterion_group, criterion_main};

const VALUE_BYTES_MAX: usize = 16 << 20;
const NOW: WallTime = WallTime(1_700_000_000_000);
const KIB: usize = 1 << 10;

fn evaluate(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("evaluate");
    group.throughput(Throughput::Elements(1));
    let text = vec![b'v'; 64];
    for (name, words, value) in [
        ("INCR", &["INCR", "k"][..], &b"41"[..]),
        ("SET XX of 8 bytes", &["SET", "k", "new:word", "XX"], &text),
        ("APPEND to 64 bytes", &["APPEND", "k", "x"], &text),
        ("SETRANGE in 64 bytes", &["SETRANGE", "k", "9", "x"], &text),
        ("EXPIRE of 64 bytes", &["EXPIRE", "k", "60"], &text),
    ] {
        let mut request = Vec::new();
        reply::array_head(&mut request, words.len());
        words.iter().for_each(|word| reply::bulk(&mut request, word.as_bytes()));
        let change = encode_update(&request, NOW, VALUE_BYTES_MAX).expect("it is a change of one key");
        let content = Content::string(value, None);
        let current = Some(Cell { version: Version::default(), content });
        let input = ChangeInput {
            edits: None,
            key: b"k",
            change: &change,
            current,
            version: Version::default(),
            wall: NOW,
            known: Default::default(),
        };
        group.bench_function(name, |bencher| {
            let mut decision = Evaluated::default();
            bencher.iter(|| {
                decision.reply.clear();
                decision.value.clear();
                black_box(decide(
                    &input,
                    VALUE_BYTES_MAX,
                    |value| Shareable(None).share(value),
                    &mut decision,
                ))
            });
        });
    }
    group.finish();
}

fn patch(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("patch");
    group.throughput(Throughput::Elements(1));
    for value_bytes in [16 * KIB, 1024 * KIB] {
        group.bench_function(format!("a byte of {value_bytes}, promised and accepted"), |bencher| {
            let store = Store::new(&StoreConfig::default());
            let mut clock = HybridClock::new(WriterId(1));
            clock.observe(NOW);
            let mut base = clock.issue_ballot_above(Default::default());
            let value = vec![b'v'; value_bytes];
            let cell = Cell { version: base, content: Content::string(&value, None) };
            store.prepare(b"k", base, |promised| assert!(promised.is_ok()));
            assert!(matches!(store.accept(b"k", cell, None, NOW), Ok(Accepted::Stored { .. })));
            let mut edits = Edits::default();
            edits.reset(value_bytes);
            Draft::new(&value, &mut edits).write(9, b"x");
            let patch_chain = PatchChain::encode(edits.patch(&value, &mut Vec::new()));
            bencher.iter(|| {
                let version = clock.issue_ballot_above(base.stamp);
                let cell = Cell { version, content: Content::string(&patch_chain, None) };
                assert_eq!(
                    store.accept_patch(b"k", base, cell, None),
                    Ok(Accepted::Stored { promises_next: false })
                );
                base = version;
            });
        });
    }
    group.finish();
}

criterion_group! {
    name = benches;
    config = arguments::sampling(20, Duration::from_secs(1));
    targets = evaluate, patch
}
criterion_main!(benches);

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
