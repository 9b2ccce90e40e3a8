//! The table of key locks, as an accessor sees it.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Wake, Waker};

use super::store;
use crate::access::accessor::Precedence;
use crate::key_locks::{Ticket, WakeLock, WouldBlock};
use crate::{Access, LockMode, Need, Store};
use annulus_core::space::Space;
use annulus_core::types::{KeyHash, WallTime};

#[derive(Default)]
struct Wakes(AtomicUsize);

impl Wake for Wakes {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

impl Wakes {
    fn take(&self) -> usize {
        self.0.swap(0, Ordering::Relaxed)
    }
}

fn waker() -> (Arc<Wakes>, Waker) {
    let wakes = Arc::new(Wakes::default());
    (Arc::clone(&wakes), wakes.into())
}

fn check(store: &Store, hash: u64, precedence: Precedence) -> [Result<(), WouldBlock>; 2] {
    let keys = store.accessor(LockMode::Spins, precedence);
    [Access::Shared, Access::Exclusive].map(|access| keys.check((KeyHash(hash), b"key"), access))
}

#[test]
fn a_large_command_stops_only_writers_and_lets_those_go_first_that_came_before_it() {
    let store = store(4, None);
    let (wakes, waker) = waker();
    let [mut first, writer, mut second, mut elsewhere] = [&[1, 2][..], &[2], &[2, 3], &[4]].map(|keys| {
        let mut ticket = Ticket::new(&store);
        ticket.join(keys.iter().copied().map(KeyHash));
        ticket
    });
    let owned = WouldBlock::Owned(KeyHash(2));
    assert!(!writer.sleep_on(&store, owned, &waker), "nothing is locked yet");
    assert!(
        !second.lock_keys(None, &waker) && first.lock_keys(None, &waker) && elsewhere.lock_keys(None, &waker)
    );
    assert_eq!(check(&store, 2, Precedence::Normal), [Ok(()), Err(owned)]);
    assert_eq!([check(&store, 2, Precedence::Ahead), check(&store, 3, Precedence::Normal)], [[Ok(()); 2]; 2]);
    assert!(writer.sleep_on(&store, owned, &waker));
    drop(elsewhere);
    assert_eq!(wakes.take(), 0);
    drop(first);
    assert_eq!(wakes.take(), 2);
    assert!(!writer.sleep_on(&store, owned, &waker) && !second.lock_keys(None, &waker), "the writer is next");
    drop(writer);
    assert!(wakes.take() == 1 && second.lock_keys(None, &waker));
    drop(second);
    store.settle_key_locks();
    assert!(!store.accessor(LockMode::Spins, Precedence::Normal).may_block());
}

#[test]
fn a_woken_client_stops_everyone_but_woken_clients_at_its_keys() {
    let store = store(4, None);
    let (wakes, waker) = waker();
    let [source, destination, other] =
        [&b"source"[..], b"destination", b"other"].map(|key| (store.hash(key), key));
    let keys = store.accessor(LockMode::Spins, Precedence::Ahead);
    let read = |key| keys.read(key, (WallTime(0), Need::Value), |_| ());
    let mut locks = [Some(destination.0), None].map(|moves_to| WakeLock::new(&store, source.0, moves_to));
    assert_eq!((read(source), keys.count(Space::DEFAULT)), (Ok(()), Ok(0)));
    for lock in &mut locks {
        store.key_locks().begin_commit();
        lock.grant();
    }
    assert_eq!(locks[0].rank(), locks[1].rank(), "the key has been locked since the first wake-up");
    assert_eq!(
        [source, destination].map(read),
        [source, destination].map(|key| Err(WouldBlock::Woken(key.0)))
    );
    assert_eq!((read(other), keys.count(Space::DEFAULT)), (Ok(()), Err(WouldBlock::AnyWoken)));
    assert_eq!(check(&store, source.0.0, Precedence::Woken), [Ok(()); 2]);
    let mut reader = Ticket::new(&store);
    reader.join([source.0]);
    assert!(reader.sleep_on(&store, WouldBlock::Woken(source.0), &waker));
    for (lock, woken) in locks.into_iter().zip([0, 1]) {
        drop(lock);
        store.key_locks().wake_due();
        assert_eq!((wakes.take(), read(source).is_ok(), read(destination)), (woken, woken == 1, Ok(())));
    }
}
