//! The queue of a shard under the model checker loom, around a stand-in for DashMap's lock that prefers readers too.
//!
//! Each test has a weakness of the queue with which it must fail. The primitives bring it in, so the queue is the real
//! code in both runs.

use std::cell::Cell;
use std::ops::DerefMut;
use std::panic::catch_unwind;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use annulus::store::shard_lock::shard_queue::{CLOSED, OPEN, Primitives, ShardQueue};
use loom::sync::atomic::AtomicU32;
use loom::sync::{Condvar, Mutex};
use loom::thread::{self, JoinHandle};

const PASSES: u32 = 1;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Weakness {
    /// The first sleeper does not close the gate.
    NeverCloses,
    /// The last sleeper does not open it again.
    NeverOpens,
    /// The gate stays closed while the next sleeper wakes up.
    AllowsNoPasses,
    /// The tries that pass meanwhile are not counted.
    CountsNoPasses,
    /// A sleeper does not wait for the one before it.
    KeepsNoOrder,
}

thread_local! {
    /// The model's threads all run on the thread of their test.
    static WEAKNESS: Cell<Option<Weakness>> = const { Cell::new(None) };
}

fn has(weakness: Weakness) -> bool {
    WEAKNESS.get() == Some(weakness)
}

/// A value whose changes other threads can wait for.
#[derive(Default)]
struct Monitor<T>(Mutex<T>, Condvar);

impl<T> Monitor<T> {
    /// Waits until the value `is_ready`, and changes it.
    fn when<R>(&self, is_ready: impl Fn(&T) -> bool, change: impl FnOnce(&mut T) -> R) -> R {
        let mut value = self.0.lock().unwrap();
        while !is_ready(&value) {
            value = self.1.wait(value).unwrap();
        }
        self.1.notify_all();
        change(&mut value)
    }

    fn now<R>(&self, change: impl FnOnce(&mut T) -> R) -> R {
        self.when(|_| true, change)
    }
}

/// What the sleepers that wait for an earlier one have done, and whether they may wake up.
#[derive(Default)]
struct Followers {
    queued: usize,
    are_held: bool,
}

loom::lazy_static! {
    static ref FOLLOWERS: Monitor<Followers> = Monitor::default();
}

struct Model;

impl Primitives for Model {
    type Gate = AtomicU32;
    type Mutex<T: Default> = Mutex<T>;
    type Signal = Monitor<bool>;

    fn load(gate: &AtomicU32) -> u32 {
        gate.load(Relaxed)
    }

    fn store(gate: &AtomicU32, value: u32) {
        let weakness = match value {
            OPEN => Weakness::NeverOpens,
            CLOSED => Weakness::NeverCloses,
            _ => Weakness::AllowsNoPasses,
        };
        if !has(weakness) {
            gate.store(value, Relaxed);
        }
    }

    fn update(gate: &AtomicU32, change: impl FnMut(u32) -> Option<u32>) {
        if !has(Weakness::CountsNoPasses) {
            let _ = gate.fetch_update(Relaxed, Relaxed, change);
        }
    }

    fn lock<T: Default>(mutex: &Mutex<T>) -> impl DerefMut<Target = T> {
        mutex.lock().unwrap()
    }

    fn wait(signal: &Monitor<bool>) {
        FOLLOWERS.now(|followers| followers.queued += 1);
        if !has(Weakness::KeepsNoOrder) {
            signal.when(|is_given| *is_given, |_| ());
        }
        FOLLOWERS.when(|followers| !followers.are_held, |_| ());
    }

    fn give(signal: &Monitor<bool>) {
        signal.now(|is_given| *is_given = true);
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Access {
    Read,
    Write,
}

/// The state of the lock. A reader gets it whenever no writer holds it.
#[derive(Default)]
struct Lock {
    holders: Vec<Access>,
    /// Whether any thread has begun to wait in it.
    was_awaited: bool,
    /// The names of the threads that have got it.
    order: String,
}

impl Lock {
    fn admits(&self, access: Access) -> bool {
        self.holders.iter().all(|holder| *holder == Access::Read && access == Access::Read)
    }

    fn take(&mut self, access: Access, name: char) {
        self.holders.push(access);
        self.order.push(name);
    }
}

#[derive(Default)]
struct Shard {
    queue: ShardQueue<Model, PASSES>,
    lock: Monitor<Lock>,
}

impl Shard {
    fn try_lock(&self, access: Access, name: char) -> bool {
        let try_lock = || self.lock.now(|lock| lock.admits(access).then(|| lock.take(access, name)));
        self.queue.try_pass(try_lock).is_some()
    }

    fn unlock(&self) {
        self.lock.now(|lock| lock.holders.pop());
    }

    /// Locks and unlocks the shard if it can.
    fn pass(&self, access: Access, name: char) -> bool {
        self.try_lock(access, name).then(|| self.unlock()).is_some()
    }

    /// Starts a thread that sleeps until it has the lock, and releases it.
    fn spawn_sleeper(self: &Arc<Self>, access: Access, name: char) -> JoinHandle<()> {
        let shard = Arc::clone(self);
        thread::spawn(move || {
            shard.queue.wait(|| {
                shard.lock.now(|lock| lock.was_awaited = true);
                shard.lock.when(|lock| lock.admits(access), |lock| lock.take(access, name));
            });
            shard.unlock();
        })
    }

    /// Takes the lock as `0`, and has a sleeper `a` wait for it.
    fn hold_before_sleeper(self: &Arc<Self>, held: Access, wanted: Access) -> JoinHandle<()> {
        assert!(self.try_lock(held, '0'));
        let first = self.spawn_sleeper(wanted, 'a');
        self.lock.when(|lock| lock.was_awaited, |_| ());
        first
    }

    /// Starts a second sleeper `b`, and waits until it has its place.
    fn add_follower(self: &Arc<Self>, access: Access) -> JoinHandle<()> {
        let second = self.spawn_sleeper(access, 'b');
        FOLLOWERS.when(|followers| followers.queued == 1, |_| ());
        second
    }

    fn order(&self) -> String {
        self.lock.now(|lock| lock.order.clone())
    }
}

/// Asserts that a scenario gives `true` in all orders of its threads, and with each of these weaknesses not in all.
fn check(weaknesses: &[Weakness], scenario: impl Fn(&Arc<Shard>) -> bool + Copy + Send + Sync + 'static) {
    let holds = |weakness| {
        WEAKNESS.set(weakness);
        let mut model = loom::model::Builder::new();
        model.preemption_bound = Some(2);
        let run = move || {
            FOLLOWERS.now(|followers| assert_eq!(followers.queued, 0));
            assert!(scenario(&Arc::default()), "the scenario has failed, with the weakness {weakness:?}");
        };
        catch_unwind(std::panic::AssertUnwindSafe(|| model.check(run))).is_ok()
    };
    assert!(holds(None));
    for weakness in weaknesses {
        assert!(!holds(Some(*weakness)), "{weakness:?} is not found");
    }
}

#[test]
fn no_try_passes_the_first_sleeper() {
    use Access::{Read, Write};
    for (held, wanted) in [(Read, Write), (Write, Read), (Write, Write)] {
        check(&[Weakness::NeverCloses], move |shard| {
            let first = shard.hold_before_sleeper(held, wanted);
            shard.pass(held, 'x');
            shard.unlock();
            shard.pass(held, 'x');
            first.join().unwrap();
            shard.order().starts_with("0a")
        });
    }
}

#[test]
fn sleepers_keep_their_order() {
    use Access::{Read, Write};
    for (held, first, second) in [(Read, Write, Read), (Write, Read, Write)] {
        check(&[Weakness::KeepsNoOrder], move |shard| {
            let first = shard.hold_before_sleeper(held, first);
            let second = shard.add_follower(second);
            shard.unlock();
            first.join().unwrap();
            second.join().unwrap();
            shard.order() == "0ab"
        });
    }
}

#[test]
fn a_bounded_number_of_tries_pass_a_sleeper_that_is_slow_to_wake_up() {
    check(&[Weakness::AllowsNoPasses, Weakness::CountsNoPasses], |shard| {
        FOLLOWERS.now(|followers| followers.are_held = true);
        let first = shard.hold_before_sleeper(Access::Read, Access::Write);
        let second = shard.add_follower(Access::Write);
        shard.unlock();
        first.join().unwrap();
        let passes = (0..=PASSES).filter(|_| shard.pass(Access::Read, 'x')).count();
        FOLLOWERS.now(|followers| followers.are_held = false);
        second.join().unwrap();
        passes == PASSES as usize
    });
}

#[test]
fn sleepers_that_come_and_go_all_get_the_lock_and_leave_it_open() {
    check(&[Weakness::NeverOpens], |shard| {
        let sleepers = [shard.spawn_sleeper(Access::Write, 'a'), shard.spawn_sleeper(Access::Read, 'b')];
        shard.pass(Access::Write, 'x');
        for sleeper in sleepers {
            sleeper.join().unwrap();
        }
        (0..=PASSES).all(|_| shard.pass(Access::Write, 'x'))
    });
}

#[test]
fn a_sleeper_that_arrives_as_the_last_one_leaves_is_not_passed() {
    check(&[Weakness::NeverCloses], |shard| {
        assert!(shard.try_lock(Access::Read, '0'));
        let reader = shard.spawn_sleeper(Access::Read, 'a');
        shard.lock.when(|lock| lock.order == "0a", |lock| lock.was_awaited = false);
        let writer = shard.spawn_sleeper(Access::Write, 'b');
        shard.lock.when(|lock| lock.was_awaited, |_| ());
        reader.join().unwrap();
        let has_passed = shard.pass(Access::Read, 'x');
        shard.unlock();
        writer.join().unwrap();
        !has_passed
    });
}
