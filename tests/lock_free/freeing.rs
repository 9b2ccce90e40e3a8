//! Memory is freed only when no reader can have it, in all orders and with all the stale reads that loom knows.
//!
//! One thread unlinks a value and begins a period, a second one reads, and a third one frees the value if the reader's
//! seat allows that. loom reports a read that is not ordered before the freeing.
#![allow(unsafe_code)]

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::{Relaxed, Release};

use annulus::store::lock_free::seat::{PERIOD_STEP, Seat};
use annulus::store::lock_free::word::Word;
use loom::cell::UnsafeCell;

use super::model::{BARRIER, CLAUSES, Modelled, is_weakened};

#[derive(Default)]
struct World {
    begun: Modelled,
    seat: Seat<Modelled>,
    is_unlinked: Modelled,
    value: UnsafeCell<()>,
}

// SAFETY: the cell has no bytes, and loom checks the accesses to it.
unsafe impl Sync for World {}

impl World {
    /// Reads the value if it is linked. If it `lightens`, the seat needs no fence afterwards.
    fn read(&self, lightens: bool) {
        let period = self.seat.pin(&self.begun, || {
            lightens.then(|| self.seat.lighten());
            Seat::<Modelled>::fence();
        });
        if self.is_unlinked.0.load(Relaxed) == 0 {
            self.value.with(|_| ());
        }
        self.seat.unpin(period);
    }

    fn unlink(&self) {
        self.is_unlinked.0.store(1, Relaxed);
        self.begun.0.store(PERIOD_STEP, Release);
    }

    fn revoke(&self) {
        if self.seat.revoke() {
            (!is_weakened(CLAUSES[8])).then(Modelled::await_barrier);
            self.seat.trust();
        }
    }

    fn free(&self) -> bool {
        let begun = Seat::begin_look(&self.begun);
        let has_passed = begun == PERIOD_STEP && self.seat.lag(begun, false).is_none();
        has_passed.then(|| self.value.with_mut(|_| ())).is_some()
    }
}

/// Runs the three threads, and asserts that some order frees the value.
fn meet(is_light: bool, read: fn(&World), unlink: fn(&World)) {
    let freed = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&freed);
    let mut model = loom::model::Builder::new();
    model.preemption_bound = Some(3);
    model.check(move || {
        BARRIER.set(Some(Arc::default()));
        let world = Arc::new(World::default());
        is_light.then(|| world.seat.lighten());
        let [reader, freer] = [(); 2].map(|()| Arc::clone(&world));
        let reader = loom::thread::spawn(move || read(&reader));
        let freer = loom::thread::spawn(move || freer.free());
        unlink(&world);
        reader.join().unwrap();
        counted.fetch_add(usize::from(freer.join().unwrap()), Relaxed);
        BARRIER.set(None);
    });
    assert!(freed.load(Relaxed) > 0);
}

fn read_twice(world: &World) {
    world.read(false);
    world.read(false);
}

#[test]
fn a_seat_that_fences_is_believed() {
    meet(false, read_twice, World::unlink);
}

#[test]
fn a_period_passes_for_a_light_seat_when_it_pins_again() {
    meet(true, read_twice, World::unlink);
}

#[test]
fn a_seat_may_become_light_at_any_time() {
    let read = |world: &World| {
        world.read(true);
        world.read(false);
    };
    meet(false, read, World::unlink);
}

#[test]
fn a_light_seat_is_believed_after_a_barrier() {
    meet(true, read_twice, |world| {
        world.unlink();
        world.revoke();
    });
    meet(true, read_twice, |world| {
        world.revoke();
        world.unlink();
    });
}

/// Meets each ordering of a seat.
pub(super) fn all() {
    a_light_seat_is_believed_after_a_barrier();
}
