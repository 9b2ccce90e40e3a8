//! Shards for the model checker loom, with the store's own slots, undo records and readers.
//!
//! A cell is a stand-in with a key and a value in two halves. Writers take turns, so no lock is needed. Nothing is
//! freed before all threads have ended; [`freeing`](super::freeing) checks the rules for that.
#![allow(unsafe_code)]

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::panic::Location;
use std::sync::atomic::Ordering::{self, Relaxed};
use std::sync::{Arc, LazyLock, Mutex};

use annulus::store::lock_free::reader::{Met, read, read_quiet};
use annulus::store::lock_free::slots::{
    ADDRESS_BITS, OwnedView, Published, View, table_of, with_fingerprint,
};
use annulus::store::lock_free::undo::{Before, SeqLock, Sequence, Undo};
use annulus::store::lock_free::word::Word;
use loom::sync::atomic::{self, AtomicU64};

/// The variable that names the ordering or the clause which this process weakens.
pub(super) const WEAKENED: &str = "LOCK_FREE_WEAKENED";

/// The places of all orderings that were met, and that are stronger than relaxed.
pub(super) static ORDERINGS: Mutex<BTreeSet<&Location<'_>>> = Mutex::new(BTreeSet::new());

static WEAKNESS: LazyLock<Option<String>> = LazyLock::new(|| std::env::var(WEAKENED).ok());

pub(super) fn is_weakened(name: &str) -> bool {
    WEAKNESS.as_deref() == Some(name)
}

#[track_caller]
fn in_effect(order: Ordering) -> Ordering {
    let place = Location::caller();
    if order != Relaxed {
        ORDERINGS.lock().unwrap().insert(place);
    }
    if WEAKNESS.is_some() && order != Relaxed && is_weakened(&place.to_string()) { Relaxed } else { order }
}

thread_local! {
    /// A barrier of the process orders its caller with one point of each other thread, as changes of this word do. All
    /// threads of a model share a real one.
    pub(super) static BARRIER: RefCell<Option<Arc<AtomicU64>>> = const { RefCell::new(None) };
}

#[derive(Default)]
pub(super) struct Modelled(pub(super) AtomicU64);

impl Word for Modelled {
    #[track_caller]
    fn load(&self, order: Ordering) -> u64 {
        self.0.load(in_effect(order))
    }

    #[track_caller]
    fn store(&self, value: u64, order: Ordering) {
        self.0.store(value, in_effect(order));
    }

    #[track_caller]
    fn fence(order: Ordering) {
        Some(in_effect(order)).filter(|order| *order != Relaxed).into_iter().for_each(atomic::fence);
    }

    fn await_barrier() {
        if let Some(barrier) = BARRIER.with_borrow(Clone::clone) {
            barrier.fetch_add(1, Ordering::AcqRel);
        }
    }
}

struct Cell {
    key: Modelled,
    halves: [Modelled; 2],
}

fn cell_of<'c>(word: u64) -> &'c Cell {
    // SAFETY: the writer keeps each cell until the end.
    unsafe { &*std::ptr::with_exposed_provenance((word & ((1 << ADDRESS_BITS) - 1)) as usize) }
}

fn has_key(key: u64) -> impl Fn(u64) -> bool + Copy {
    move |word| cell_of(word).key.0.load(Relaxed) == key
}

/// Two shards. A key is its own hash, and its lowest bit is its shard.
#[derive(Default)]
pub(super) struct Shards {
    marks: [SeqLock<Modelled>; 2],
    views: [Published<Modelled>; 2],
    removals: [Modelled; 2],
    /// The last commit of which the journal knows.
    pub(super) journal: Modelled,
}

impl Shards {
    /// Reads a key as the store does, and asserts that its value is whole.
    pub(super) fn get(&self, key: u64) -> Option<u64> {
        self.read(key).0.ok()
    }

    /// The value of a key, which is its version too, or else the number of removals in its shard.
    fn read(&self, key: u64) -> (Result<u64, u64>, Sequence) {
        let index = key as usize % 2;
        let shard = (&self.marks[index], &self.views[index]);
        let copy = |met: Option<Met<'_, Modelled>>| {
            let Met { word, saved, .. } = met.ok_or_else(|| self.removals[index].0.load(Relaxed))?;
            let halves = if saved.is_empty() { &cell_of(word).halves } else { saved };
            Ok([halves[0].0.load(Relaxed), halves[1].0.load(Relaxed)])
        };
        let copy_first = |slot: Option<(&Modelled, u64)>| {
            let met = slot.map(|(_, word)| Met { word, slot: None, saved: &[] });
            met.is_none_or(|met| has_key(key)(met.word)).then(|| copy(met))
        };
        // SAFETY: they belong to one shard, and nothing is freed.
        let read =
            unsafe { read_quiet(shard, key, copy_first).or_else(|| read(shard, (key, has_key(key)), copy)) };
        let (halves, sequence) = read.expect("the reader needs no lock");
        let whole = |[value, other_half]: [u64; 2]| {
            assert_eq!(value, other_half, "a value is torn");
            value
        };
        (halves.map(whole), sequence)
    }

    /// Reads two keys as MGET does. Returns `None` if its second look finds a change.
    pub(super) fn get_both(&self, keys: [u64; 2], mut before_look: impl FnMut()) -> Option<[Option<u64>; 2]> {
        let first = keys.map(|key| {
            before_look();
            self.read(key)
        });
        let is_unchanged = |(key, (state, sequence)): (u64, (Result<u64, u64>, Sequence))| {
            before_look();
            self.marks[key as usize % 2].is_as_at(sequence) || self.read(key).0 == state
        };
        (is_weakened(CLAUSES[6]) || keys.into_iter().zip(first).all(is_unchanged))
            .then(|| first.map(|it| it.0.ok()))
    }

    /// Stores the word of a key again, as an eviction does that lowers its count of uses.
    fn age(&self, key: u64) {
        // SAFETY: nothing is freed.
        let view = unsafe { self.views[key as usize % 2].view() }.expect("it was not flushed");
        let (slot, word) = view.find(key, has_key(key)).expect("it exists");
        View::exchange(slot, word);
    }
}

/// Does what the store's writer and its commits do, unless one of the [`CLAUSES`] is weakened.
pub(super) struct Writer<'s> {
    shards: &'s Arc<Shards>,
    undo: Undo<Modelled>,
    opened: Vec<usize>,
    kept: Vec<Box<dyn std::any::Any>>,
}

pub(super) const CLAUSES: [&str; 11] = [
    "an overwrite is saved",
    "a new key is saved",
    "a removal is saved",
    "a flush is saved",
    "marks are closed after the commit is shown",
    "the journal knows of a commit before it is shown",
    "several keys get a second look",
    "a removal is counted",
    "a barrier comes between revoking a seat and trusting it",
    "an overwrite on the short path is saved",
    "the journal knows of such an overwrite before its seqlock is closed",
];

impl<'s> Writer<'s> {
    /// Gives each of these keys the value 1. A page has room for one record.
    pub(super) fn of(shards: &'s Arc<Shards>, keys: &[u64]) -> Self {
        let mut writer = Self { shards, undo: Undo::new(7), opened: Vec::new(), kept: Vec::new() };
        (0..2).for_each(|index| writer.publish(index, Some(OwnedView::of(table_of(4)))));
        keys.iter().for_each(|key| writer.replace(*key, 1));
        writer.commit(1);
        writer
    }

    fn view(&self, key: u64) -> &'s View<Modelled> {
        // SAFETY: nothing is freed.
        unsafe { self.shards.views[key as usize % 2].view() }.expect("it was not flushed")
    }

    fn publish(&mut self, index: usize, view: Option<OwnedView<Modelled>>) {
        // SAFETY: no other writer runs, and the former view is kept.
        let former = unsafe { self.shards.views[index].publish(view) };
        self.kept.push(Box::new(former));
    }

    fn save(&mut self, clause: &str, key: u64, before: &Before<'_, Modelled>) {
        if !is_weakened(clause) && self.undo.save(&self.shards.marks[key as usize % 2], key, before) {
            self.opened.push(key as usize % 2);
        }
    }

    pub(super) fn overwrite(&mut self, key: u64, value: u64) {
        let (_, word) = self.view(key).find(key, has_key(key)).expect("it exists");
        self.save(CLAUSES[0], key, &Before::Cell(word, &cell_of(word).halves));
        cell_of(word).halves.iter().for_each(|half| half.0.store(value, Relaxed));
    }

    /// A whole commit, with the number `value`, that only overwrites a key.
    pub(super) fn overwrite_alone(&mut self, key: u64, value: u64) {
        let (_, word) = self.view(key).find(key, has_key(key)).expect("it exists");
        let seq_lock = &self.shards.marks[key as usize % 2];
        if !is_weakened(CLAUSES[9]) {
            self.undo.save_only(seq_lock, key, word, &cell_of(word).halves);
        }
        cell_of(word).halves.iter().for_each(|half| half.0.store(value, Relaxed));
        if is_weakened(CLAUSES[10]) {
            seq_lock.close();
        }
        self.shards.journal.0.store(value, Relaxed);
        seq_lock.close();
    }

    /// Gives a key a new cell.
    pub(super) fn replace(&mut self, key: u64, value: u64) {
        let (view, number) = (self.view(key), |number| Modelled(AtomicU64::new(number)));
        let cell = Box::new(Cell { key: number(key), halves: [number(value), number(value)] });
        let word = with_fingerprint(std::ptr::from_ref(&*cell).expose_provenance() as u64, key);
        self.kept.push(cell);
        if let Some((slot, former)) = view.find(key, has_key(key)) {
            self.save(CLAUSES[0], key, &Before::Cell(former, &[]));
            View::exchange(slot, word);
        } else {
            self.save(CLAUSES[1], key, &Before::Absent(word));
            view.fill(view.vacancy(key).expect("there is room"), word);
        }
    }

    pub(super) fn remove(&mut self, key: u64) {
        let (slot, word) = self.view(key).find(key, has_key(key)).expect("it exists");
        self.save(CLAUSES[2], key, &Before::Cell(word, &[]));
        let removals = &self.shards.removals[key as usize % 2].0;
        removals.store(removals.load(Relaxed) + u64::from(!is_weakened(CLAUSES[7])), Relaxed);
        self.view(key).clear(slot);
    }

    /// Has the shard of a key settle.
    pub(super) fn settle(&mut self, key: u64) {
        let table = self.view(key).settle(4, |_| true, |word| cell_of(word).key.0.load(Relaxed));
        self.publish(key as usize % 2, Some(OwnedView::of(table)));
    }

    /// Lets another thread have the lock, which ages a key.
    pub(super) fn age_in_another_thread(&self, key: u64) {
        let shards = Arc::clone(self.shards);
        loom::thread::spawn(move || shards.age(key)).join().unwrap();
    }

    pub(super) fn flush(&mut self) {
        for index in 0..2 {
            self.save(CLAUSES[3], index as u64, &Before::View(self.shards.views[index].address()));
            self.publish(index, None);
        }
    }

    pub(super) fn commit(&mut self, number: u64) {
        let (journal_is_late, show_is_late) = (is_weakened(CLAUSES[5]), is_weakened(CLAUSES[4]));
        (!journal_is_late).then(|| self.shards.journal.0.store(number, Relaxed));
        (!show_is_late).then(|| self.undo.show());
        self.opened.drain(..).for_each(|index| self.shards.marks[index].close());
        journal_is_late.then(|| self.shards.journal.0.store(number, Relaxed));
        self.undo.reset(|page| self.kept.push(Box::new(page)));
    }
}

impl Drop for Writer<'_> {
    fn drop(&mut self) {
        (0..2).for_each(|index| self.publish(index, None));
    }
}
