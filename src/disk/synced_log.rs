//! Syncs the commit log: at once if an answer waits for that, and otherwise now and then in another thread.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::files::Directory;
use annulus_core::types::Timestamp;
use annulus_durability::LogWriter;
use annulus_machine::clock::Clock;
use annulus_machine::threads::{self, JoinHandle};
use annulus_protocol::message::trace::EventKind;
use annulus_shared::Shared;
use annulus_shared::config::trace::SLOW_SYNC;

/// A sync that writers do not wait for.
struct Syncing {
    thread: JoinHandle<io::Result<u64>>,
    begun: Timestamp,
}

pub(super) struct SyncedLog {
    pub(super) writer: LogWriter<Directory>,
    shared: Arc<Shared>,
    clock: Clock,
    syncing: Option<Syncing>,
}

fn trace_if_slow(shared: &Shared, begun: Timestamp, ended: Timestamp) {
    if ended >= begun.after(SLOW_SYNC) {
        shared.traces.record(begun..ended, EventKind::SlowSync, "A sync of the commit log was slow.");
    }
}

impl SyncedLog {
    pub(super) fn new(writer: LogWriter<Directory>, shared: Arc<Shared>, clock: Clock) -> Self {
        Self { writer, shared, clock, syncing: None }
    }

    pub(super) fn sync(&mut self) -> io::Result<()> {
        if let Some(syncing) = self.syncing.take() {
            self.end_sync(syncing)?;
        }
        let begun = self.clock.now();
        if self.writer.sync(begun)? {
            let ended = self.clock.now();
            trace_if_slow(&self.shared, begun, ended);
            self.shared.saving.sync_ns.store(ended.nanos_since(begun), Ordering::Relaxed);
        }
        Ok(())
    }

    /// Syncs now and then in a thread of its own, so that no answer waits for it.
    pub(super) fn sync_in_background(&mut self) -> io::Result<()> {
        let begun = self.clock.now();
        if let Some(syncing) = self.syncing.take_if(|syncing| syncing.thread.is_finished()) {
            self.end_sync(syncing)?;
        }
        if let Some(sync) = self.writer.begin_background_sync(begun)? {
            let shared = Arc::clone(&self.shared);
            let clock = self.clock;
            let run = move || sync.run().inspect(|_| trace_if_slow(&shared, begun, clock.now()));
            self.syncing = Some(Syncing { thread: threads::spawn("sync", run)?, begun });
        }
        Ok(())
    }

    fn end_sync(&mut self, Syncing { thread, begun }: Syncing) -> io::Result<()> {
        let synced = thread.join().unwrap_or_else(|_| Err(io::Error::other("its thread has panicked")));
        self.writer.end_background_sync(synced)?;
        self.shared.saving.sync_ns.store(self.clock.now().nanos_since(begun), Ordering::Relaxed);
        Ok(())
    }
}
