//! The events of a store that has all keys, until a worker publishes them as keyspace notifications.
//!
//! Invariant: an event is added under the lock of its key's shard, after the journal has its change. So the events
//! of a key have the order of its changes, and a message that waits for all changes so far waits for its own.

use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use annulus_core::message::notification::{EventClasses, EventList, KeyEvent};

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
    pub fn set(&self, classes: EventClasses) {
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

    /// Adds an event of a stored key, if its class is published.
    #[inline]
    pub fn add(&self, key: &[u8], event: KeyEvent) {
        if self.classes().include(event) {
            self.push(key, event);
        }
    }

    #[inline(never)]
    fn push(&self, key: &[u8], event: KeyEvent) {
        let mut events = self.events();
        events.push(key, event, None);
        self.waiting.is_filled.store(true, Ordering::Release);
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
