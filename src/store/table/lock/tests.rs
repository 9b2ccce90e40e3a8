//! The lock of a shard, run by the model checker loom through the orders in which its threads can meet: a writer is
//! alone, everybody sees what the last writer wrote, and no sleeper is forgotten.

use loom::cell::UnsafeCell;
use loom::sync::Arc;
use loom::sync::atomic::fence;

use super::*;

#[derive(Default)]
struct Modelled {
    mutex: loom::sync::Mutex<()>,
    released: loom::sync::Condvar,
}

loom::lazy_static! {
    static ref MODELLED_WORDS: [CachePadded<loom::sync::atomic::AtomicUsize>; 2] = Default::default();
}

loom::thread_local!(static OWN_WORD: std::cell::Cell<usize> = std::cell::Cell::new(0));

impl Parts for Modelled {
    type Word = loom::sync::atomic::AtomicUsize;
    const MEETINGS: usize = 1;
    const SPINS: bool = false;

    fn reader_words() -> &'static [CachePadded<Self::Word>] {
        &*MODELLED_WORDS
    }

    fn own_word() -> &'static Self::Word {
        &MODELLED_WORDS[OWN_WORD.with(std::cell::Cell::get)]
    }

    fn pause(_: &Backoff) {
        loom::thread::yield_now();
    }

    fn sleep_if(&self, is_blocked: impl FnOnce() -> bool) {
        let held = self.mutex.lock().unwrap();
        if is_blocked() {
            drop(self.released.wait(held));
        }
    }

    fn wake(&self, first: impl FnOnce()) {
        let held = self.mutex.lock();
        first();
        drop(held);
        self.released.notify_all();
    }
}

impl Word for loom::sync::atomic::AtomicUsize {
    fn load(&self, order: Ordering) -> usize {
        self.load(order)
    }

    fn fetch_sub(&self, amount: usize, order: Ordering) -> usize {
        self.fetch_sub(amount, order)
    }

    fn replace(&self, present: usize, new: usize, order: Ordering) -> bool {
        let is_replaced = self.compare_exchange(present, new, order, Relaxed).is_ok();
        // loom knows the total order only of fences.
        if order == SeqCst {
            fence(SeqCst);
        }
        is_replaced
    }
}

/// A number behind a lock. loom fails if a write of it is not ordered with any other access.
struct Guarded(RawLock<Modelled>, UnsafeCell<u32>);

impl Guarded {
    fn read(&self) {
        let word = self.0.read_briefly();
        self.1.with(|_| ());
        self.0.unlock_read(word);
    }

    fn read_twice(&self) {
        let word = self.0.read_briefly();
        self.read();
        self.1.with(|_| ());
        self.0.unlock_read(word);
    }

    fn write(&self) {
        self.0.write();
        self.1.with_mut(|_| ());
        self.0.unlock_write();
    }

    fn try_write(&self) {
        if self.0.try_write() {
            self.1.with_mut(|_| ());
            self.0.unlock_write();
        }
    }
}

/// Runs each of `threads` once, on a lock that is biased at first and on one that is not.
fn check(threads: &'static [fn(&Guarded)]) {
    for is_biased in [false, true] {
        let mut model = loom::model::Builder::new();
        model.preemption_bound = Some(if threads.len() > 2 { 1 } else { 4 });
        model.check(move || {
            let guarded = Arc::new(Guarded(RawLock::default(), UnsafeCell::new(0)));
            assert_eq!(Modelled::reader_words().len(), 2, "they exist before the threads do");
            if is_biased {
                guarded.read_twice();
                assert_eq!(guarded.0.state.load(Relaxed), BIASED);
            }
            let spawn = |(place, work): (usize, &'static fn(&Guarded))| {
                let guarded = Arc::clone(&guarded);
                loom::thread::spawn(move || {
                    OWN_WORD.with(|own| own.set(place % 2));
                    work(&guarded);
                })
            };
            let others: Vec<_> = threads.iter().enumerate().skip(1).map(spawn).collect();
            threads[0](&guarded);
            others.into_iter().for_each(|thread| thread.join().unwrap());
            assert!(guarded.0.try_write(), "everybody has left");
        });
    }
}

#[test]
#[cfg_attr(miri, ignore = "loom switches stacks")]
fn a_reader_and_a_writer_exclude_each_other_and_a_reader_may_lock_again() {
    check(&[Guarded::read, Guarded::write]);
    check(&[Guarded::read_twice, Guarded::write]);
    check(&[Guarded::read_twice, Guarded::try_write]);
}

#[test]
#[cfg_attr(miri, ignore = "loom switches stacks")]
fn three_threads_exclude_each_other_and_none_sleeps_for_ever() {
    check(&[Guarded::read, Guarded::write, Guarded::write]);
    check(&[Guarded::read, Guarded::write, Guarded::try_write]);
    check(&[Guarded::read, Guarded::read, Guarded::write]);
    // These readers have the same word.
    check(&[Guarded::read, Guarded::write, Guarded::read]);
}

#[test]
fn readers_that_have_met_often_leave_the_state_alone_until_a_write() {
    let lock = ShardLock::<u8>::default();
    let first = lock.read();
    (0..MEETINGS_BEFORE_BIAS).for_each(|_| drop(lock.read_briefly()));
    drop(first);
    let reader = lock.read_briefly();
    // Another test's thread may use the same word at this moment.
    let is_counted = std::ptr::eq(reader.word, &lock.raw.state);
    assert_eq!(lock.raw.state.load(Relaxed), BIASED + usize::from(is_counted) * READER);
    assert!(lock.try_write().is_none());
    drop(reader);
    drop(lock.try_write().expect("nobody holds it"));
    assert_eq!(lock.raw.state.load(Relaxed), 0);
}
