//! The events of a store that has all keys, until a worker publishes them as keyspace notifications.
//!
//! Invariant: an event is added under the lock of its key's shard, after the journal has its change, and at the moment
//! at which that takes effect. So events have the order of their changes, and a message that waits for all changes so
//! far waits for its own.

use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use annulus_core::notification::{EventClasses, EventList, KeyEvent};

/// The setting of keyspace notifications, and the events that wait.
#[derive(Default)]
pub struct Announcements {
    setting: AtomicU16,
    in_effect: AtomicU16,
    /// In a box, so that the threads which add events do not write the cache line of the setting.
    waiting: Box<Waiting>,
}

#[derive(Default)]
struct Waiting {
    is_filled: AtomicBool,
    events: Mutex<EventList>,
}

impl Announcements {
    pub(crate) fn set(&self, classes: EventClasses) {
        self.setting.store(classes.bits(), Ordering::Relaxed);
        self.in_effect.store(classes.in_effect().bits(), Ordering::Relaxed);
    }

    /// The setting as it was given.
    pub fn setting(&self) -> EventClasses {
        EventClasses::of_bits(self.setting.load(Ordering::Relaxed))
    }

    /// What is published; empty while notifications are off.
    #[inline]
    pub fn classes(&self) -> EventClasses {
        EventClasses::of_bits(self.in_effect.load(Ordering::Relaxed))
    }

    #[inline]
    pub fn are_on(&self) -> bool {
        !self.classes().is_empty()
    }

    fn events(&self) -> MutexGuard<'_, EventList> {
        self.waiting.events.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds the event of a change that has taken effect, or of an expired cell, which is read under its lock.
    #[inline]
    pub fn add(&self, key: &[u8], event: KeyEvent) {
        self.add_showing(key, [Some(event)], || ());
    }

    /// Adds the events of a stored key whose classes are published. If there are any, it calls `show` before anybody
    /// can take them, or add later ones.
    #[inline]
    pub(crate) fn add_showing<const N: usize>(
        &self,
        key: &[u8],
        events: [Option<KeyEvent>; N],
        show: impl FnOnce(),
    ) {
        let classes = self.classes();
        let mut events = events.into_iter().flatten().filter(|event| classes.include(*event)).peekable();
        if events.peek().is_some() {
            let mut waiting = self.events();
            events.for_each(|event| waiting.push(key, event, None));
            self.waiting.is_filled.store(true, Ordering::Release);
            show();
        }
    }

    /// Whether events wait.
    #[inline]
    pub fn are_waiting(&self) -> bool {
        self.waiting.is_filled.load(Ordering::Acquire)
    }

    /// Exchanges the events that wait for an `empty` list.
    pub fn take(&self, empty: &mut EventList) {
        let mut events = self.events();
        std::mem::swap(&mut *events, empty);
        self.waiting.is_filled.store(false, Ordering::Release);
    }
}
