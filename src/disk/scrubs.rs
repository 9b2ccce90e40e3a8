//! Checks the saved files now and then, and has a snapshot replace them if one is damaged.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::files::Directory;
use crate::snapshots::Snapshots;
use annulus_core::config::durability::LOG_BYTES_MIN;
use annulus_core::types::Timestamp;
use annulus_durability::{CommitLog, LoadError, is_full, scrub};
use annulus_machine::threads::{self, JoinHandle};

/// The check that is running, and when the last one ended.
pub(super) struct Scrubs {
    pub(super) running: Option<JoinHandle<Result<(), LoadError>>>,
    pub(super) ended_at: Timestamp,
}

impl Scrubs {
    /// Checks the files now and then, between two snapshots.
    pub(super) fn poll(
        &mut self,
        snapshots: &mut Snapshots,
        log: &mut CommitLog<Directory>,
        is_saving: bool,
    ) -> io::Result<()> {
        let saving = &snapshots.shared.saving;
        let now = snapshots.clock.now();
        if let Some(thread) = self.running.take_if(|thread| thread.is_finished()) {
            self.ended_at = now;
            let Ok(Err(error)) = thread.join() else { return Ok(()) };
            let found = error.finding();
            tracing::error!(
                "{}: {found}: writing all values again; check the disk",
                snapshots.disk.path().display()
            );
            saving.scrubs_failed.fetch_add(1, Ordering::Relaxed);
            snapshots.policy.on_damage();
        }
        let is_due = now >= self.ended_at.after(snapshots.shared.settings.scrub_interval());
        if !is_due
            || !is_saving
            || snapshots.policy.is_damaged()
            || self.running.is_some()
            || snapshots.policy.is_writing()
        {
            return Ok(());
        }
        self.ended_at = now;
        let open = match log.begin_segment() {
            Err(error) if is_full(&error) => return Ok(()),
            begun => begun?,
        };
        let disk = snapshots.disk.clone();
        let mut pace = snapshots.pace();
        // Beyond this, a snapshot may be waiting for the end of the check.
        let log_bytes_max = LOG_BYTES_MIN.max(snapshots.policy.manifest().bytes());
        let shared = Arc::clone(&snapshots.shared);
        let check = move || {
            disk.forget_cached();
            scrub(&disk, open, || {
                pace.rest(if shared.saving.requests.are_pending() { 0 } else { log_bytes_max })
            })
        };
        self.running = Some(threads::spawn("scrub", check)?);
        Ok(())
    }
}
