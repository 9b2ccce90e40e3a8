//! The clients that read the node's trace, and the records that each has not taken yet.
//!
//! Invariant: the node traces only while such a client is connected. Readers and their records are bounded: a reader
//! that is too slow loses its records, and finds a note of that instead.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::{Mutex, MutexGuard};

use crate::config::READERS_MAX;
use annulus_core::types::Timestamp;
use annulus_protocol::message::trace::{EventKind, TraceRecord};

/// Maximum size of the records that one of them has not taken. A request that is not pipelined adds about 70 bytes.
const UNREAD_BYTES_MAX: usize = 16 << 20;

/// The encoded records of one reader, which its session owns.
type Unread = Mutex<Vec<u8>>;

/// The readers of a node.
#[derive(Default)]
pub struct Traces {
    readers: Mutex<Vec<Weak<Unread>>>,
    /// Whether there were readers when they were last counted.
    had_readers: AtomicBool,
}

impl Traces {
    fn readers(&self) -> MutexGuard<'_, Vec<Weak<Unread>>> {
        let mut readers = self.readers.lock();
        readers.retain(|reader| reader.strong_count() > 0);
        self.had_readers.store(!readers.is_empty(), Ordering::Relaxed);
        readers
    }

    /// Whether any client reads the trace.
    pub fn is_on(&self) -> bool {
        self.had_readers.load(Ordering::Relaxed) && !self.readers().is_empty()
    }

    /// Adds a reader, unless there are too many.
    pub fn add_reader(&self) -> Option<Arc<Unread>> {
        let mut readers = self.readers();
        let unread = Arc::default();
        (readers.len() < READERS_MAX).then(|| {
            readers.push(Arc::downgrade(&unread));
            self.had_readers.store(true, Ordering::Relaxed);
            unread
        })
    }

    /// Gives encoded records to every reader.
    pub fn publish(&self, records: &[u8]) {
        for reader in self.readers().iter().filter_map(Weak::upgrade) {
            let mut unread = reader.lock();
            if unread.len() + records.len() > UNREAD_BYTES_MAX {
                unread.clear();
                TraceRecord::Lost.encode(&mut unread);
            } else {
                unread.extend_from_slice(records);
            }
        }
    }

    /// Tells the readers of an event.
    pub fn record(&self, time: Range<Timestamp>, kind: EventKind, text: &str) {
        self.add(|| TraceRecord::Event(time, kind, text.to_owned()));
    }

    /// Gives the readers a record, if there are any.
    pub fn add(&self, record: impl FnOnce() -> TraceRecord) {
        if self.is_on() {
            let mut encoded = Vec::new();
            record().encode(&mut encoded);
            self.publish(&encoded);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn readers_and_their_records_are_bounded_and_the_last_one_ends_the_trace() {
        let traces = Traces::default();
        assert!(!traces.is_on());
        let mut readers: Vec<_> = std::iter::from_fn(|| traces.add_reader()).take(100).collect();
        assert_eq!(readers.len(), READERS_MAX);
        readers.truncate(1);
        assert!(traces.is_on());
        traces.publish(&vec![0; UNREAD_BYTES_MAX]);
        assert_eq!(readers[0].lock().len(), UNREAD_BYTES_MAX);
        traces.publish(&[0]);
        let mut lost = Vec::new();
        TraceRecord::Lost.encode(&mut lost);
        assert!(*readers[0].lock() == lost);
        readers.clear();
        assert!(!traces.is_on());
    }
}
