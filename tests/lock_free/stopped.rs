//! A writer is stopped at random instructions, while another thread reads its keys.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use annulus::command::mutation::{Mutation, NewValue};
use annulus::config::{ShardCount, StoreConfig};
use annulus::hybrid_clock::HybridClock;
use annulus::space::Space;
use annulus::store::access::accessor::Precedence;
use annulus::store::{LockMode, Shareable, Store};
use annulus::types::{WallTime, WriterId};
use support::stops::while_stopped;

const STOPS: usize = 10_000;
const NOW: WallTime = WallTime(1);

/// Keys that one commit writes together, and the numbers of keys that stay and that come and go.
const TOGETHER: [&[u8]; 3] = [b"one", b"two", b"three"];
const STAYING: u64 = 50;
const PASSING: u64 = 200;

/// The value of a step. Most keep the length of the last one, and some are long.
fn value_of(step: u64) -> Vec<u8> {
    step.to_le_bytes().repeat([1, 8, 8, 8, 9, 120, 300][(step / 5 % 7) as usize])
}

/// The step that has written a key, if its value is whole.
fn step_of(store: &Store, key: &[u8]) -> Option<u64> {
    let value = store.get(store.hash(key), key, NOW, |cell| cell.map(|cell| cell.value().to_vec()))?;
    let step = u64::from_le_bytes(*value.first_chunk().unwrap());
    assert!(value == value_of(step), "a value is torn");
    Some(step)
}

fn write_step(store: &Store, clock: &mut HybridClock, step: u64) {
    let (value, flushed) = (value_of(step), Space::database(1).unwrap());
    let mut write =
        |key: &[u8], mutation| store.update(store.hash(key), key, clock, |_| (mutation, ())).unwrap();
    let put =
        Mutation::string(NewValue::Bytes(&value), (step % 100 < 50).then_some(WallTime(u32::MAX.into())));
    write(&(step % STAYING).to_le_bytes(), put);
    write(&(STAYING + step).to_le_bytes(), put);
    write(&(STAYING + step.saturating_sub(PASSING)).to_le_bytes(), Mutation::Remove);
    for space in [Space::DEFAULT, flushed] {
        let keys = TOGETHER.map(|name| space.key(name));
        let hashes = keys.each_ref().map(|key| store.hash(key));
        let pairs = keys.iter().map(|key| (&key[..], &value[..]));
        store
            .accessor(LockMode::Sleeps, Precedence::Normal)
            .put_all(&hashes, pairs, Shareable(None), clock)
            .unwrap()
            .unwrap();
    }
    if step.is_multiple_of(50) {
        drop(store.flush(flushed.into()));
    }
}

/// Asserts that the store has all of the step that is `done`, and of the next one only whole commits.
fn check(store: &Store, done: u64) {
    for space in [0, 1].map(|number| Space::database(number).unwrap()) {
        let [first, others @ ..] = TOGETHER.map(|name| step_of(store, &space.key(name)));
        assert_eq!(others, [first; 2], "a commit is seen in part");
        assert!(first.map_or(space != Space::DEFAULT, |step| step == done || step == done + 1));
    }
    for key in 0..STAYING {
        assert!(step_of(store, &key.to_le_bytes()).expect("it stays") + STAYING > done);
    }
    for step in (done + 2 - PASSING..=done).step_by(7) {
        assert_eq!(step_of(store, &(STAYING + step).to_le_bytes()), Some(step));
    }
    assert_eq!(step_of(store, &(STAYING + done - PASSING).to_le_bytes()), None);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn reads_go_on_and_are_right_wherever_a_writer_stands() {
    let store =
        Arc::new(Store::new(&StoreConfig { shards: ShardCount::new(4).unwrap(), ..StoreConfig::default() }));
    let (done, ends) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicBool::new(false)));
    let own = (Arc::clone(&store), Arc::clone(&done), Arc::clone(&ends));
    let writer = thread::spawn(move || {
        let ((store, done, ends), mut clock) = (own, HybridClock::new(WriterId(1)));
        for step in (0..).take_while(|_| !ends.load(Ordering::Relaxed)) {
            write_step(&store, &mut clock, step);
            done.store(step, Ordering::Release);
        }
    });
    let (mut last, mut locked) = (PASSING, 0);
    for stop in 0..STOPS {
        while done.load(Ordering::Acquire) <= last {
            #[expect(clippy::disallowed_methods, reason = "a yield would give up the core for milliseconds")]
            thread::sleep(Duration::from_micros(fastrand::u64(1..50)));
        }
        let read = || {
            last = done.load(Ordering::Acquire);
            check(&store, last);
            locked += usize::from(store.read_all_shards(LockMode::Spins).is_err());
        };
        assert!(while_stopped(&writer, Duration::from_secs(20), read).1, "a read has waited at stop {stop}");
    }
    ends.store(true, Ordering::Relaxed);
    writer.join().unwrap();
    println!("the writer had a lock in {locked} of {STOPS} stops");
    assert!(locked > STOPS / 10);
}
