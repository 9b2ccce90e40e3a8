//! The waiters of one key, and which of them are woken.
//!
//! Invariant: in a wait queue whose waiters compete, only the first one is woken. The next one is woken when that one
//! has taken its share and left something, or is gone, so they are served in their order and no push wakes a crowd.

use std::collections::VecDeque;

use super::notices::{Notice, Notices};
use crate::config::LEASE;
use annulus_command::blocking::WaitQueue;
use annulus_core::types::{Timestamp, ValueType, Version};
use annulus_program::transaction::step::Blob;
use annulus_program::waiter::Waiter;
use annulus_store::key_locks::WakeLock;

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Asleep,
    Woken,
    /// There was a further reason to wake it, which another waiter gets if this one leaves.
    WokenAgain,
}

struct Entry {
    waiter: Waiter,
    state: State,
    /// The version for which it needs no wake-up.
    seen: Version,
    /// The end of its lease.
    until: Timestamp,
    /// On a node with all keys: it is granted when the waiter is woken, and ends with its next try.
    lock: Option<WakeLock>,
}

impl Entry {
    fn wake(&mut self, version: Version, waking: &mut Waking<'_>) {
        let waiter = self.waiter;
        if let Some(lock) = &mut self.lock {
            lock.grant();
        }
        waking
            .notices
            .add((waiter.node, waiter.worker), &Notice::Wake { key: Blob(waking.key), waiter, version });
        self.state = State::Woken;
    }
}

/// The key of a queue, and where its wake-ups go.
pub(super) struct Waking<'a> {
    pub(super) key: &'a [u8],
    pub(super) notices: &'a mut Notices,
}

/// The waiters of a key, by their wait queues and then by their ages.
#[derive(Default)]
pub(super) struct Queue(VecDeque<Entry>);

impl Queue {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    /// Adds a waiter or renews its lease. It is asleep afterwards. Returns the place of its lock.
    pub(super) fn keep(&mut self, waiter: Waiter, seen: Version, now: Timestamp) -> &mut Option<WakeLock> {
        let mut entry = Entry { waiter, state: State::Asleep, seen, until: now.after(LEASE), lock: None };
        let place = self.0.binary_search_by_key(&waiter, |entry| entry.waiter);
        if let Ok(place) = place {
            entry.lock = self.0[place].lock.take();
            self.0[place] = entry;
            return &mut self.0[place].lock;
        }
        &mut self.0.insert_mut(place.unwrap_or_else(|place| place), entry).lock
    }

    /// The key lock of a waiter.
    pub(super) fn lock_of(&mut self, waiter: Waiter) -> Option<&mut WakeLock> {
        let place = self.0.binary_search_by_key(&waiter, |entry| entry.waiter).ok()?;
        self.0[place].lock.as_mut()
    }

    /// Wakes the waiters again whose locks are granted, because a lost wake-up would make these last for ever.
    pub(super) fn wake_lock_owners(&mut self, waking: &mut Waking<'_>) {
        let is_due = |it: &&mut Entry| {
            it.state == State::Asleep && it.lock.as_ref().is_some_and(|lock| lock.rank().is_some())
        };
        self.0.iter_mut().filter(is_due).for_each(|entry| entry.wake(Version::default(), waking));
    }

    /// Removes a waiter, and returns its lock. Unless a change of the key will tell what it has left, its
    /// wake-up is passed on.
    pub(super) fn remove(&mut self, waiter: Waiter, waking: &mut Waking<'_>) -> Option<WakeLock> {
        let entry = self.0.remove(self.0.binary_search_by_key(&waiter, |entry| entry.waiter).ok()?)?;
        let passes_on = match waiter.wait_queue {
            WaitQueue::Stream => false,
            WaitQueue::Group(_) => entry.state != State::Asleep,
            WaitQueue::List | WaitQueue::SortedSet => entry.state == State::WokenAgain,
        };
        if passes_on {
            self.wake_wait_queue(waiter.wait_queue, waking);
        }
        entry.lock
    }

    /// Wakes the first waiter of a wait queue, or all readers of the stream.
    pub(super) fn wake_wait_queue(&mut self, wait_queue: WaitQueue, waking: &mut Waking<'_>) {
        self.wake(Version::default(), waking, |entry| entry.waiter.wait_queue == wait_queue);
    }

    /// Wakes those for whom a change may have brought something. It has left a value of this type, and `adds` says
    /// whether a stream may have got more to read. A list or a sorted set that exists always has an element.
    pub(super) fn on_change(&mut self, value_type: Option<ValueType>, adds: bool, waking: &mut Waking<'_>) {
        if adds || value_type != Some(ValueType::Stream) {
            self.wake(Version::default(), waking, |entry| entry.waiter.wait_queue.suits(value_type));
        }
    }

    /// Wakes those who have not been woken for the stored value, which has this type and version.
    pub(super) fn on_stored(&mut self, stored: Option<(ValueType, Version)>, waking: &mut Waking<'_>) {
        let (value_type, version) = stored.unzip();
        self.wake(version.unwrap_or_default(), waking, |entry| {
            entry.waiter.wait_queue.suits(value_type) && version.is_none_or(|version| version > entry.seen)
        });
    }

    /// Removes the waiters whose leases have ended, and passes their wake-ups on.
    pub(super) fn expire(&mut self, now: Timestamp, waking: &mut Waking<'_>) {
        let mut wait_queues = Vec::new();
        self.0.retain(|entry| {
            if entry.until <= now
                && entry.state != State::Asleep
                && entry.waiter.wait_queue != WaitQueue::Stream
            {
                wait_queues.push(entry.waiter.wait_queue);
            }
            entry.until > now
        });
        if !wait_queues.is_empty() {
            self.wake(Version::default(), waking, |entry| {
                wait_queues.binary_search(&entry.waiter.wait_queue).is_ok()
            });
        }
    }

    /// Wakes the first waiter of each wait queue and all readers of the stream, as far as they are `due`.
    fn wake(&mut self, version: Version, waking: &mut Waking<'_>, is_due: impl Fn(&Entry) -> bool) {
        let mut place = 0;
        while let Some(entry) = self.0.get_mut(place) {
            let waiter = entry.waiter;
            if is_due(entry) && entry.state == State::Asleep {
                entry.wake(version, waking);
            } else if is_due(entry) {
                entry.state = State::WokenAgain;
            }
            place = match waiter.wait_queue {
                WaitQueue::Stream => place + 1,
                wait_queue => self.0.partition_point(|entry| entry.waiter.wait_queue <= wait_queue),
            };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use annulus_core::types::{NodeNumber, Stamp};

    fn waiter(wait_queue: WaitQueue, since: u64) -> Waiter {
        Waiter { wait_queue, since, node: NodeNumber(0), worker: 0, session: since }
    }

    /// The ages of the waiters that `act` wakes.
    fn woken(act: impl FnOnce(&mut Waking<'_>)) -> Vec<u64> {
        let mut notices = Notices::default();
        act(&mut Waking { key: b"k", notices: &mut notices });
        let batch: Vec<u8> = notices.take().flat_map(|(_, batch)| batch).collect();
        let since = |notice| if let Notice::Wake { waiter, .. } = notice { waiter.since } else { 0 };
        Notice::all_in(&batch).map(since).collect()
    }

    #[test]
    fn one_waiter_of_a_list_is_woken_at_a_time_and_passes_on_what_it_does_not_use() {
        let mut queue = Queue::default();
        let list = Some(ValueType::List);
        for (wait_queue, since) in
            [(WaitQueue::List, 3), (WaitQueue::SortedSet, 1), (WaitQueue::List, 2), (WaitQueue::List, 4)]
        {
            queue.keep(waiter(wait_queue, since), Version::default(), Timestamp(since));
        }
        assert_eq!(woken(|waking| queue.on_change(list, true, waking)), [2]);
        assert_eq!(woken(|waking| queue.on_change(list, true, waking)), [0; 0]);
        assert_eq!(woken(|waking| drop(queue.remove(waiter(WaitQueue::List, 2), waking))), [3]);
        assert_eq!(woken(|waking| queue.expire(Timestamp(3).after(LEASE), waking)), [4]);
        let version = Version { stamp: Stamp(7), ..Version::default() };
        for (seen, expected) in [(version, &[][..]), (Version::default(), &[4])] {
            queue.keep(waiter(WaitQueue::List, 4), seen, Timestamp(9));
            assert_eq!(woken(|waking| queue.on_stored(Some((ValueType::List, version)), waking)), expected);
        }
    }

    #[test]
    fn a_new_entry_wakes_all_readers_and_one_consumer_of_each_group() {
        let mut queue = Queue::default();
        let stream = Some(ValueType::Stream);
        let wait_queues = [
            WaitQueue::Stream,
            WaitQueue::Stream,
            WaitQueue::Group(1),
            WaitQueue::Group(1),
            WaitQueue::Group(2),
        ];
        (1..).zip(wait_queues).for_each(|(since, wait_queue)| {
            _ = queue.keep(waiter(wait_queue, since), Version::default(), Timestamp(0));
        });
        assert_eq!(woken(|waking| queue.on_change(stream, false, waking)), [0; 0]);
        assert_eq!(woken(|waking| queue.on_change(stream, true, waking)), [1, 2, 3, 5]);
        assert_eq!(woken(|waking| drop(queue.remove(waiter(WaitQueue::Group(1), 3), waking))), [4]);
    }
}
