//! Passes evicted and expired keys to a user's listener, through a bounded queue and on a thread of its own.
//!
//! Invariant: nobody waits for the listener. Its thread has the queue's lock only to take the events, and has no part
//! of the engine. The child of a `fork` lacks that thread, and never takes that lock.

use std::panic::{AssertUnwindSafe, RefUnwindSafe, UnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::{io, mem, thread};

use bytes::Bytes;

use crate::fork::Origin;
use annulus_core::unpoisoned::Unpoisoned;

/// Events are dropped while so many bytes of them wait for the listener, …
const QUEUED_EVENT_BYTES_MAX: usize = 4 << 20;

/// … where each counts as its key, its value if that is wanted, and so many bytes more.
const EVENT_BYTES: usize = 64;

/// What a [listener](crate::EngineBuilder::listener) learns.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum EngineEvent {
    /// This key was removed to make room.
    Evicted(Vec<u8>),
    /// The lifetime of this key has ended, or its time to idle.
    Expired(Vec<u8>),
    /// So many events are missing at this place, because the listener was too slow.
    Dropped(u64),
}

/// The closure of a user.
#[derive(Clone)]
pub(crate) struct Listener {
    pub(crate) call: Arc<Call>,
    pub(crate) wants_values: bool,
}

type Call = dyn Fn(EngineEvent, Option<Vec<u8>>) + Send + Sync;

/// A long value is copied only by the listener's thread.
type EventWithValue = (EngineEvent, Option<Bytes>);

// Only the listener's own thread calls it, so a panic of a builder's owner leaves nothing of it half done.
impl RefUnwindSafe for Listener {}
impl UnwindSafe for Listener {}

impl std::fmt::Debug for Listener {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Listener").finish_non_exhaustive()
    }
}

/// The engine's end of the queue. When it is dropped, the listener gets what is left, and its thread ends.
pub(crate) struct EventSender {
    queue: Arc<Queue>,
    origin: Origin,
    dropped: AtomicU64,
    wants_values: bool,
}

#[derive(Default)]
struct Queue {
    waiting: Mutex<Waiting>,
    has_changed: Condvar,
}

#[derive(Default)]
struct Waiting {
    events: Vec<EventWithValue>,
    bytes: usize,
    /// The number of events that were dropped behind those.
    dropped: u64,
    is_closed: bool,
}

impl Queue {
    fn waiting(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock().unpoisoned()
    }

    /// Waits for events, and takes all. Returns `None` when no more can come.
    fn take(&self) -> Option<Vec<EventWithValue>> {
        let is_idle = |waiting: &mut Waiting| waiting.events.is_empty() && !waiting.is_closed;
        let waiting = self.has_changed.wait_while(self.waiting(), is_idle);
        let mut waiting = waiting.unpoisoned();
        let mut events = mem::take(&mut waiting.events);
        waiting.bytes = 0;
        if waiting.dropped > 0 {
            events.push((EngineEvent::Dropped(mem::take(&mut waiting.dropped)), None));
        }
        (!events.is_empty()).then_some(events)
    }
}

impl EventSender {
    /// Starts the thread of a listener.
    pub(crate) fn start(listener: Listener, origin: Origin) -> io::Result<Self> {
        let queue = Arc::new(Queue::default());
        let sender = Self {
            queue: Arc::clone(&queue),
            origin,
            dropped: AtomicU64::new(0),
            wants_values: listener.wants_values,
        };
        thread::Builder::new().name("annulus-events".into()).spawn(move || {
            for (event, value) in std::iter::from_fn(|| queue.take()).flatten() {
                // The panic hook has reported a panic, which costs only this event.
                let _ = catch_unwind(AssertUnwindSafe(|| (listener.call)(event, value.map(Vec::from))));
            }
        })?;
        Ok(sender)
    }

    pub(crate) const fn wants_values(&self) -> bool {
        self.wants_values
    }

    /// Adds the event that `make` makes of a key, or drops it.
    pub(crate) fn send(&self, key: &[u8], value: Option<Bytes>, make: fn(Vec<u8>) -> EngineEvent) {
        if self.origin.is_ancestor() {
            self.dropped.fetch_add(1, Ordering::Relaxed);
            return;
        }
        let mut waiting = self.queue.waiting();
        // A queue that is full stays so until it is taken, so that all its drops are at its end.
        if waiting.bytes >= QUEUED_EVENT_BYTES_MAX {
            waiting.dropped += 1;
            self.dropped.fetch_add(1, Ordering::Relaxed);
            return;
        }
        let was_empty = waiting.events.is_empty();
        waiting.bytes += key.len() + value.as_ref().map_or(0, Bytes::len) + EVENT_BYTES;
        waiting.events.push((make(key.to_vec()), value));
        drop(waiting);
        if was_empty {
            self.queue.has_changed.notify_one();
        }
    }

    /// The number of events that were dropped so far.
    pub(crate) fn dropped(&self) -> u64 {
        self.dropped.load(Ordering::Relaxed)
    }
}

impl Drop for EventSender {
    fn drop(&mut self) {
        if !self.origin.is_ancestor() {
            self.queue.waiting().is_closed = true;
            self.queue.has_changed.notify_one();
        }
    }
}
