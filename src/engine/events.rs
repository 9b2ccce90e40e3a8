//! Takes the events of keys from the store, counts the expirations, and sends them all to the listener.
//!
//! Invariant: the store's list of events has no bound, so whoever may have added some collects them as soon as it has
//! unlocked its shards.

use std::sync::{Mutex, MutexGuard};

use crate::listener::{EngineEvent, EventSender};
use annulus_core::notification::{EventClasses, EventList, KeyEvent};
use annulus_core::space::Space;
use annulus_core::unpoisoned::Unpoisoned;
use annulus_store::Store;

pub(crate) struct Events {
    collected: Mutex<Collected>,
    sender: Option<EventSender>,
}

#[derive(Default)]
struct Collected {
    /// It is empty between two collections, and kept for its memory.
    list: EventList,
    expirations: u64,
}

impl Events {
    /// Has the store announce its events from now on.
    pub(crate) fn begin(store: &Store, sender: Option<EventSender>) -> Self {
        // The store counts evictions by itself, so only a listener needs their events.
        let classes: &[u8] = if sender.is_some() { b"Exe" } else { b"Ex" };
        store.listeners().set_announced(EventClasses::parse(classes).expect("these classes exist"));
        if sender.as_ref().is_some_and(EventSender::wants_values) {
            store.listeners().announcements().keep_values();
        }
        Self { collected: Mutex::default(), sender }
    }

    fn collected(&self) -> MutexGuard<'_, Collected> {
        self.collected.lock().unpoisoned()
    }

    /// Takes the events that wait in the store.
    #[cold]
    #[inline(never)]
    pub(crate) fn collect(&self, store: &Store) {
        let announcements = store.listeners().announcements();
        if !announcements.are_waiting() {
            return;
        }
        let Collected { list, expirations } = &mut *self.collected();
        let mut values = announcements.take_with_values(list).into_iter();
        list.drain(|key, event, _| {
            let value = values.next().flatten();
            if Space::of(key).0 != Space::DEFAULT {
                return;
            }
            let is_expired = event == KeyEvent::Expired;
            *expirations += u64::from(is_expired);
            if let Some(sender) = &self.sender {
                sender.send(key, value, if is_expired { EngineEvent::Expired } else { EngineEvent::Evicted });
            }
        });
    }

    /// The number of collected events that the listener does not get.
    pub(crate) fn dropped(&self) -> u64 {
        self.sender.as_ref().map_or(0, EventSender::dropped)
    }

    /// The number of collected expirations.
    pub(crate) fn expirations(&self) -> u64 {
        self.collected().expirations
    }
}
