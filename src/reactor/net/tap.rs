//! Records the reads and writes of a connection that is traced.
//!
//! Invariant: positions count the bytes of requests and replies since the connection was accepted, without those of
//! TLS, so the client can count the same.

use std::io;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::net::stream::Read;
use annulus_core::types::Timestamp;
use annulus_machine::clock::Clock;
use annulus_protocol::message::trace::{ConnectionStep, TraceRecord};

/// Encoded records of one worker. Only that worker takes the lock.
#[derive(Clone, Default)]
pub struct Recording(Arc<Mutex<Vec<u8>>>);

impl Recording {
    pub fn add(&self, record: &TraceRecord) {
        record.encode(&mut self.0.lock());
    }

    /// Passes the records on, and forgets them.
    pub fn drain(&self, take: impl FnOnce(&[u8])) {
        let mut records = self.0.lock();
        take(&records);
        records.clear();
    }
}

/// The state of a traced connection.
pub struct Tap {
    connection: u64,
    clock: Clock,
    recording: Recording,
    read_bytes: u64,
    written_bytes: u64,
    /// Since when the socket may hold bytes that the worker has not read.
    unseen_since: Option<Timestamp>,
}

impl Tap {
    pub const fn new(connection: u64, clock: Clock, recording: Recording) -> Self {
        // The first bytes may have waited for any time before the connection was accepted.
        let unseen_since = Some(Timestamp(0));
        Self { connection, clock, recording, read_bytes: 0, written_bytes: 0, unseen_since }
    }

    pub fn add(&self, step: ConnectionStep) {
        self.recording.add(&TraceRecord::Connection(self.connection, step));
    }

    /// Records that the socket is readable, possibly `since` this time.
    pub fn record_readable(&mut self, since: Timestamp) {
        self.unseen_since.get_or_insert(since);
    }

    pub fn record_read(&mut self, read: &io::Result<Read>) {
        let since = self.unseen_since.take();
        let Ok(Read { bytes: count @ 1.., is_full }) = *read else { return };
        let at = self.clock.now();
        let bytes = self.read_bytes..self.read_bytes + count as u64;
        self.read_bytes = bytes.end;
        self.unseen_since = since.filter(|_| is_full);
        self.add(ConnectionStep::Read { bytes, at, unseen_ns: at.nanos_since(since.unwrap_or(at)) });
    }

    /// Counts bytes that were read before the trace began, together with a proxied session. They may have waited
    /// `since` this time.
    pub fn record_earlier_read(&mut self, bytes: usize, since: Timestamp) {
        if bytes > 0 {
            self.unseen_since = Some(since);
            self.record_read(&Ok(Read { bytes, is_full: false }));
        }
    }

    /// Records that the primary gets all requests that have not run, and that its replies follow the unwritten ones.
    pub fn record_proxied(&self, unexecuted_bytes: usize, unwritten_bytes: usize) {
        self.add(ConnectionStep::Proxied {
            requests_from: self.read_bytes.saturating_sub(unexecuted_bytes as u64),
            replies_from: self.written_bytes + unwritten_bytes as u64,
        });
    }

    /// Times a write.
    pub fn write(&mut self, write: impl FnOnce() -> io::Result<usize>) -> io::Result<usize> {
        let begun = self.clock.now();
        let count = write()?;
        let bytes = self.written_bytes..self.written_bytes + count as u64;
        self.written_bytes = bytes.end;
        self.add(ConnectionStep::Wrote { bytes, time: begun..self.clock.now() });
        Ok(count)
    }
}
