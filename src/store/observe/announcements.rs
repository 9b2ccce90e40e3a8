//! The events of a store that has all keys, until a worker publishes them as keyspace notifications.
//!
//! Invariant: an event is added under the lock of its key's shard, after the journal has its change, and at the moment
//! at which that takes effect. So events have the order of their changes, and a message that waits for all changes so
//! far waits for its own.

use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};
use std::sync::{Mutex, MutexGuard};

use bytes::Bytes;

use crate::cell::Cell;
use annulus_core::notification::{EventClasses, EventList, KeyEvent};
use annulus_core::unpoisoned::Unpoisoned;

/// The setting of keyspace notifications, and the events that wait.
#[derive(Default)]
pub struct Announcements {
    setting: AtomicU16,
    in_effect: AtomicU16,
    /// In a box, so that the threads which add events do not write the cache line of the setting.
    waiting: Box<Waiting>,
}

/// The value of each expired or evicted key, unless it is a collection.
type Values = Vec<Option<Bytes>>;

#[derive(Default)]
struct Waiting {
    is_filled: AtomicBool,
    keeps_values: AtomicBool,
    events: Mutex<(EventList, Values)>,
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

    fn events(&self) -> MutexGuard<'_, (EventList, Values)> {
        self.waiting.events.lock().unpoisoned()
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
            events.for_each(|event| waiting.0.push(key, event, None));
            self.waiting.is_filled.store(true, Ordering::Release);
            show();
        }
    }

    /// Does the same for the event of a cell that has expired or is evicted.
    #[inline]
    pub(crate) fn add_loss(&self, cell: &Cell, event: KeyEvent, show: impl FnOnce()) {
        if !self.classes().include(event) {
            return;
        }
        let keeps_values = self.waiting.keeps_values.load(Ordering::Relaxed);
        let value = keeps_values
            .then(|| (!cell.value_type().is_collection()).then(|| cell.share_value(cell.value())));
        let (events, values) = &mut *self.events();
        events.push(cell.key(), event, None);
        values.extend(value);
        self.waiting.is_filled.store(true, Ordering::Release);
        show();
    }

    /// Keeps the values of expired and evicted keys from now on, for [`take_with_values`](Self::take_with_values).
    pub fn keep_values(&self) {
        self.waiting.keeps_values.store(true, Ordering::Relaxed);
    }

    /// Whether events wait.
    #[inline]
    pub fn are_waiting(&self) -> bool {
        self.waiting.is_filled.load(Ordering::Acquire)
    }

    /// Exchanges the events that wait for an `empty` list.
    pub fn take(&self, empty: &mut EventList) {
        self.take_with_values(empty);
    }

    /// Does the same, and returns the values that were kept, in the order of their events.
    pub fn take_with_values(&self, empty: &mut EventList) -> Values {
        let (events, values) = &mut *self.events();
        std::mem::swap(events, empty);
        self.waiting.is_filled.store(false, Ordering::Release);
        std::mem::take(values)
    }
}
