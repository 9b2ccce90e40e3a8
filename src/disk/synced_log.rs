//! Syncs the commit log: at once if an answer waits for that, and otherwise now and then in another thread.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::files::Directory;
use annulus_core::config::durability::SYNC_INTERVAL;
use annulus_core::types::Timestamp;
use annulus_durability::{CommitLog, DiskFile};
use annulus_machine::clock::Clock;
use annulus_machine::threads::{self, JoinHandle};
use annulus_protocol::message::trace::EventKind;
use annulus_shared::Shared;
use annulus_shared::config::trace::SLOW_SYNC;

/// A sync that writers do not wait for.
struct Syncing {
    thread: JoinHandle<io::Result<()>>,
    /// The last group that it covers.
    group: u64,
    begun: Timestamp,
}

pub(super) struct SyncedLog {
    pub(super) file: CommitLog<Directory>,
    shared: Arc<Shared>,
    clock: Clock,
    synced_at: Timestamp,
    syncing: Option<Syncing>,
}

fn trace_if_slow(shared: &Shared, begun: Timestamp, ended: Timestamp) {
    if ended >= begun.after(SLOW_SYNC) {
        shared.traces.note(begun..ended, EventKind::SlowSync, "A sync of the commit log was slow.");
    }
}

impl SyncedLog {
    pub(super) fn new(file: CommitLog<Directory>, shared: Arc<Shared>, clock: Clock) -> Self {
        Self { file, shared, clock, synced_at: Timestamp::default(), syncing: None }
    }

    pub(super) fn sync(&mut self) -> io::Result<()> {
        // The system reports an error once, and the other thread may have received it.
        if let Some(syncing) = self.syncing.take() {
            self.end_sync(syncing)?;
        }
        if self.file.is_dirty() {
            let begun = self.clock.now();
            self.file.sync()?;
            self.synced_at = self.clock.now();
            trace_if_slow(&self.shared, begun, self.synced_at);
            let took = self.synced_at.nanos_since(begun);
            self.shared.saving.sync_ns.store(took, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Syncs now and then in a thread of its own, so that no answer waits for it.
    pub(super) fn sync_beside(&mut self) -> io::Result<()> {
        let now = self.clock.now();
        if let Some(syncing) = self.syncing.take_if(|syncing| syncing.thread.is_finished()) {
            self.end_sync(syncing)?;
        }
        if self.syncing.is_none() && self.file.is_dirty() && now >= self.synced_at.after(SYNC_INTERVAL) {
            let (mut file, group) = self.file.begin_sync()?;
            let (shared, clock) = (Arc::clone(&self.shared), self.clock);
            let sync = move || file.sync().inspect(|()| trace_if_slow(&shared, now, clock.now()));
            let thread = threads::spawn("sync", sync)?;
            self.syncing = Some(Syncing { thread, group, begun: now });
            self.synced_at = now;
        }
        Ok(())
    }

    fn end_sync(&mut self, Syncing { thread, group, begun }: Syncing) -> io::Result<()> {
        thread.join().unwrap_or_else(|_| Err(io::Error::other("its thread has panicked")))?;
        self.file.note_synced(group);
        self.shared.saving.sync_ns.store(self.clock.now().nanos_since(begun), Ordering::Relaxed);
        Ok(())
    }
}
