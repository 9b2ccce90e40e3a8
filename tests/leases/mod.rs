//! The leases of shards, run through the orders in which their threads can meet: no reader overlaps a writer, a reader
//! sees what was written before, and no writer waits for ever.
//!
//! The code is the node's own, `src/store/leases.rs`, on the atomics of the model checker loom. Not modelled: the
//! inside of DashMap's lock, which a count of readers stands for.

use std::sync::atomic::Ordering;

use annulus::store::leases::{Leases, Word};
use loom::cell::Cell;
use loom::sync::atomic::{self, AtomicU32};
use loom::sync::{Condvar, Mutex};
use loom::thread;

#[derive(Default)]
struct Modelled(AtomicU32);

impl Word for Modelled {
    fn load(&self, order: Ordering) -> u32 {
        self.0.load(order)
    }

    fn store(&self, value: u32, order: Ordering) {
        self.0.store(value, order);
    }

    fn replace(&self, present: u32, value: u32) -> bool {
        self.0.compare_exchange(present, value, Ordering::AcqRel, Ordering::Relaxed).is_ok()
    }

    fn add(&self, amount: u32) {
        self.0.fetch_add(amount, Ordering::Relaxed);
    }

    fn fence() {
        atomic::fence(Ordering::SeqCst);
    }

    fn wait(is_over: impl Fn() -> bool) {
        while !is_over() {
            thread::yield_now();
        }
    }
}

const SHARD: usize = 5;
/// A shard whose lease takes the place of that of [`SHARD`].
const RIVAL: usize = SHARD + 64;

struct Shard {
    leases: Leases<Modelled>,
    /// The number of shared locks. A writer holds the mutex.
    readers: Mutex<u32>,
    released: Condvar,
    /// The model checker fails if a read of it is not ordered with a write.
    value: Cell<u32>,
}

impl Shard {
    fn release(&self, shard: usize) {
        if shard == SHARD {
            *self.readers.lock().expect("no thread panics with it") -= 1;
            self.released.notify_all();
        }
    }

    fn lease(&self) {
        *self.readers.lock().expect("no thread panics with it") += 1;
        self.leases.grant(SHARD, |shard| self.release(shard));
    }

    fn displace(&self) {
        self.leases.grant(RIVAL, |shard| self.release(shard));
    }

    fn read(&self) {
        if let Some(_visit) = self.leases.visit(SHARD, 0) {
            self.value.get();
        }
    }

    fn read_under_two_leases(&self) {
        self.read();
        self.lease();
        self.read();
    }

    fn write(&self) {
        let lock = || {
            let mut readers = self.readers.lock().expect("no thread panics with it");
            while *readers > 0 {
                readers = self.released.wait(readers).expect("no thread panics with it");
            }
            readers
        };
        let _guard = self.leases.without(SHARD, |shard| self.release(shard), lock);
        self.value.set(self.value.get() + 1);
    }
}

/// Runs the `threads` beside each other, on a shard that `is_leased` at first or not.
fn check(is_leased: bool, threads: &'static [fn(&Shard)]) {
    let mut model = loom::model::Builder::new();
    model.preemption_bound = Some(3);
    model.check(move || {
        let (readers, released) = (Mutex::new(0), Condvar::new());
        // The threads of the model take turns on one thread.
        let shard =
            std::rc::Rc::new(Shard { leases: Leases::new(1), readers, released, value: Cell::new(0) });
        if is_leased {
            shard.lease();
            assert!(shard.leases.visit(SHARD, 0).is_some() && shard.leases.visit(RIVAL, 0).is_none());
        }
        let spawn = |work: &'static fn(&Shard)| {
            let shard = std::rc::Rc::clone(&shard);
            thread::spawn(move || work(&shard))
        };
        let others: Vec<_> = threads[1..].iter().map(spawn).collect();
        threads[0](&shard);
        others.into_iter().for_each(|thread| thread.join().expect("it does not panic"));
        shard.leases.end(SHARD, |it| shard.release(it));
        assert_eq!(*shard.readers.lock().expect("no thread panics with it"), 0, "a lock is left");
    });
}

#[test]
fn a_writer_waits_for_the_reader_of_a_lease_whoever_ends_it() {
    check(true, &[Shard::read, Shard::write]);
    check(true, &[Shard::read, Shard::write, Shard::displace]);
}

#[test]
fn a_lease_that_begins_beside_a_writer_neither_blocks_it_nor_lets_a_reader_overlap_it() {
    check(false, &[Shard::read, Shard::write, Shard::lease]);
    check(true, &[Shard::read_under_two_leases, Shard::write]);
}

#[test]
fn readers_that_share_a_word_are_both_waited_for() {
    check(true, &[Shard::read, Shard::read, Shard::write]);
}
