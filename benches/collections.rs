//! The structure of collections by their size, without commands and sockets: to find an entry, to read a range, and to
//! make a change with its patch. Hashes and sets keep their entries in any order, sorted sets and streams by key, and
//! lists by position. Keys and values have 16 bytes; the smallest size is packed.
#![allow(missing_docs)]

mod arguments;

use std::cell::LazyCell;
use std::hint::black_box;
use std::time::Duration;

use annulus::collection::{Collection, CollectionResult, Editor, Order, Sequence};
use annulus::patch::{Draft, Edits, View};
use criterion::{BenchmarkId, Criterion, criterion_group, criterion_main};
use fastrand::Rng;

const SIZES: [u64; 3] = [16, 1000, 100_000];
const ORDERS: [(&str, Order); 3] = [("hash", Order::Any), ("sorted", Order::Key), ("list", Order::Position)];
const RANGE_ENTRIES: usize = 10;

type Member = [u8; 16];

/// A collection as the store holds it, with the buffers of a change.
struct Stored {
    sequence: Sequence,
    members: Vec<Member>,
    bytes: Vec<u8>,
    edits: Edits,
    patch: Vec<u8>,
}

impl Stored {
    fn new(order: Order, size: u64) -> Self {
        let sequence = Sequence { number: 0, order };
        let mut random = Rng::with_seed(1);
        let members: Vec<Member> = (0..size).map(|_| random.u128(..).to_le_bytes()).collect();
        let (bytes, edits, patch) = Default::default();
        let mut stored = Self { sequence, members: members.clone(), bytes, edits, patch };
        members.iter().for_each(|member| stored.add(member));
        assert_eq!(stored.read().len(sequence), members.len());
        stored
    }

    fn read(&self) -> Collection<'_> {
        Collection::new(View::from(&self.bytes[..])).expect("it is intact")
    }

    /// Makes a change as one command does: on a draft, whose patch is then applied.
    fn change(&mut self, change: impl FnOnce(&mut Editor<'_>, Sequence) -> CollectionResult<()>) {
        self.edits.reset(self.bytes.len());
        let mut editor = Editor::new(Draft::new(&self.bytes, &mut self.edits)).expect("it is intact");
        change(&mut editor, self.sequence).expect("it is intact");
        assert_eq!(editor.finish(), Ok(true));
        self.edits.patch(&self.bytes, &mut self.patch).apply(&mut self.bytes);
    }

    fn add(&mut self, member: &Member) {
        self.change(|editor, sequence| match sequence.order {
            Order::Position => editor.insert_at(sequence, editor.read().len(sequence), member),
            _ => editor.put(sequence, member, member).map(drop),
        });
    }

    fn find(&mut self, at: usize) {
        let is_found = match self.sequence.order {
            Order::Position => self.read().at(self.sequence, at).map(|entry| black_box(entry).is_some()),
            _ => self.read().get(self.sequence, &self.members[at]).map(|value| black_box(value).is_some()),
        };
        assert_eq!(is_found, Ok(true));
    }

    fn range(&mut self, at: usize) {
        let first = at.min(self.members.len() - RANGE_ENTRIES);
        let entries = self.read().range(self.sequence, first..first + RANGE_ENTRIES);
        assert_eq!(entries.flatten().map(black_box).count(), RANGE_ENTRIES);
    }

    /// Two commands that leave the size as it is. A list is used as a queue.
    fn remove_and_add(&mut self, at: usize) {
        let member = self.members[at];
        self.change(|editor, sequence| match sequence.order {
            Order::Position => editor.remove_range(sequence, 0..1),
            _ => editor.remove(sequence, &member).map(drop),
        });
        self.add(&member);
    }
}

fn operations(criterion: &mut Criterion) {
    let find: fn(&mut Stored, usize) = Stored::find;
    for (name, operation) in
        [("find", find), ("range", Stored::range), ("remove_and_add", Stored::remove_and_add)]
    {
        let mut group = criterion.benchmark_group(format!("collections/{name}"));
        for (kind, order) in ORDERS {
            for size in SIZES {
                let mut stored = LazyCell::new(|| Stored::new(order, arguments::size(size)));
                group.bench_function(BenchmarkId::new(kind, size), |bencher| {
                    let stored = &mut *stored;
                    let mut random = Rng::with_seed(2);
                    let entries = stored.members.len();
                    bencher.iter(|| operation(stored, random.usize(..entries)));
                });
            }
        }
        group.finish();
    }
}

criterion_group! {
    name = benches;
    config = arguments::sampling(20, Duration::from_secs(1)).nresamples(10_000);
    targets = operations
}
criterion_main!(benches);

#[global_allocator]
static ALLOCATOR: annulus::Allocator = annulus::Allocator;
