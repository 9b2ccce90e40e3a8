//! Checks the saved files now and then, and has a snapshot replace them if one is damaged.
//!
//! Invariant: a shortage of descriptors, threads or memory is no damage. A check that meets one is repeated soon.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::node_log::NodeLog;
use crate::snapshots::Snapshots;
use annulus_core::config::{FULL_SNAPSHOT_RETRY_PAUSE, LOG_BYTES_MIN};
use annulus_core::types::Timestamp;
use annulus_durability::config::SPACE_INTERVAL;
use annulus_durability::{LoadError, scrub, segment_name, unless_passing};
use annulus_machine::threads::{self, JoinHandle};

/// The check that is running, and when the last one ended.
pub(super) struct Scrubs {
    pub(super) running: Option<JoinHandle<Result<(), LoadError>>>,
    ended_at: Timestamp,
    /// Whether a passing error has prevented that one.
    is_owed: bool,
    /// When the segment that is being written is looked for next.
    look_at: Timestamp,
}

fn record_damage(snapshots: &mut Snapshots, error: &LoadError) {
    let path = snapshots.disk.path().display();
    tracing::error!("{path}: {}: writing all values again; check the disk", error.finding());
    snapshots.shared.saving.scrubs_failed.fetch_add(1, Ordering::Relaxed);
    snapshots.policy.on_damage();
}

impl Scrubs {
    pub(super) const fn new(now: Timestamp) -> Self {
        Self { running: None, ended_at: now, is_owed: false, look_at: now }
    }

    /// Checks the files now and then, between two snapshots.
    pub(super) fn poll(
        &mut self,
        snapshots: &mut Snapshots,
        log: &NodeLog,
        is_saving: bool,
    ) -> io::Result<()> {
        let now = snapshots.clock.now();
        if let Some(thread) = self.running.take_if(|thread| thread.is_finished()) {
            self.ended_at = now;
            match thread.join() {
                Ok(Err(error)) if error.is_shortage() => self.is_owed = true,
                Ok(Err(error)) => record_damage(snapshots, &error),
                Ok(Ok(())) | Err(_) => {}
            }
        }
        if !is_saving
            || snapshots.policy.is_damaged()
            || self.running.is_some()
            || snapshots.policy.is_writing()
        {
            return Ok(());
        }
        if now >= self.look_at {
            self.look_at = now.after(SPACE_INTERVAL);
            // Writes and syncs of a file that was removed succeed, and save nothing.
            let name = segment_name(log.state(&snapshots.shared)?.segment);
            if snapshots.disk.path().join(&name).try_exists().is_ok_and(|exists| !exists) {
                record_damage(snapshots, &LoadError::Missing(name));
                return Ok(());
            }
        }
        let is_due = now >= self.ended_at.after(snapshots.shared.settings.scrub_interval())
            || self.is_owed && now >= self.ended_at.after(FULL_SNAPSHOT_RETRY_PAUSE);
        if is_due {
            self.ended_at = now;
            self.running = unless_passing(Self::begin(snapshots, log))?;
            self.is_owed = self.running.is_none();
        }
        Ok(())
    }

    fn begin(snapshots: &Snapshots, log: &NodeLog) -> io::Result<JoinHandle<Result<(), LoadError>>> {
        let open = log.begin_segment(&snapshots.shared)?.segment;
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
        threads::spawn("scrub", check)
    }
}
