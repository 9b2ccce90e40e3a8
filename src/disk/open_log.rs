//! The commit log of a node as the thread sees it whose turn it is: writes groups, and tells who waits for them.
//!
//! Invariant: nothing here waits for a sync. A group counts as saved when it is written, unless it or an earlier one
//! *owes* a sync, or a client has changed a setting that the files do not follow yet.

use std::io;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::config::SHORT_GROUP_BYTES;
use crate::files::Directory;
use crate::write_pace::WritePace;
use annulus_core::types::Timestamp;
use annulus_durability::config::{SEGMENT_BYTES, SPACE_INTERVAL_BYTES};
use annulus_durability::{BackgroundSync, Group, LogWriter, Space};
use annulus_machine::clock::Clock;
use annulus_machine::files::NodeFile;
use annulus_protocol::message::trace::EventKind;
use annulus_shared::Shared;
use annulus_store::Records;
use annulus_store::config::DOMAINS;

/// Behind a sync that has taken so long, at most a segment's bytes are acknowledged.
const HUNG_SYNC: Duration = Duration::from_secs(5);

pub(super) struct OpenLog {
    pub(super) writer: LogWriter<Directory>,
    pub(super) disk: Directory,
    clock: Clock,
    /// Whether every group owes a sync, as under `always`.
    pub(super) syncs_all: bool,
    /// The last group that owes a sync, and the last one that counts as saved.
    owed: u64,
    saved: u64,
    /// The last change of the settings that the files follow.
    pub(super) applied_settings: u64,
    /// Whether the thread `sync` will look at the log again without being woken.
    is_sync_planned: bool,
    /// When the running sync began, and the bytes that were written by then.
    syncing_since: Option<(Timestamp, u64)>,
    pace: WritePace,
    /// The bytes of all groups that were written, the same when the space was last measured, and the most before it
    /// must be measured again.
    pub(super) written_bytes: u64,
    measured_at_bytes: u64,
    allowed_bytes: u64,
}

impl OpenLog {
    pub(super) fn new(writer: LogWriter<Directory>, disk: Directory, clock: Clock, syncs_all: bool) -> Self {
        Self {
            saved: writer.log().written().group,
            writer,
            disk,
            clock,
            syncs_all,
            owed: 0,
            applied_settings: 0,
            is_sync_planned: false,
            syncing_since: None,
            pace: WritePace::default(),
            written_bytes: 0,
            measured_at_bytes: 0,
            allowed_bytes: SPACE_INTERVAL_BYTES,
        }
    }

    pub(super) const fn owes_sync(&self) -> bool {
        self.owed > self.writer.log().synced()
    }

    /// Whether further groups may take space that removals and a snapshot need, because the last measurement is old.
    pub(super) const fn awaits_measurement(&self) -> bool {
        self.written_bytes >= self.allowed_bytes
    }

    /// Records the space that was found after so many bytes were written.
    pub(super) fn record_space(&mut self, space: Space, written_bytes: u64) {
        let spare_bytes = space.free.saturating_sub(space.free_min());
        self.measured_at_bytes = written_bytes;
        // Half of it is left to a snapshot, and to the heads of the blocks.
        self.allowed_bytes = written_bytes.saturating_add(SPACE_INTERVAL_BYTES.max(spare_bytes / 2));
    }

    /// Has an event loop write what waits, if that is short and the disk is quick. Returns whether all of it is saved.
    pub(super) fn write_short(&mut self, shared: &Shared) -> io::Result<bool> {
        let journal = shared.store.journal();
        // A mirror's groups are cut already, and several may wait.
        let is_mirror = shared.mirror.is_some();
        if self.syncs_all || self.writer.has_unwritten() || !is_mirror && !journal.is_free() {
            return Ok(false);
        }
        let mut room_bytes = SHORT_GROUP_BYTES;
        while let Some(group) = self.writer.take_next(|records| take_group(shared, records)) {
            let is_free = self.pace.is_quick() && !self.owes_sync() && !self.awaits_measurement();
            if !is_free || group.bytes > room_bytes {
                return Ok(false);
            }
            room_bytes -= group.bytes;
            self.write_next(shared)?;
            if !is_mirror {
                break;
            }
        }
        if self.owes_sync() || !self.pace.is_quick() {
            return Ok(false);
        }
        self.answer(shared).map(|_| true)
    }

    /// Writes the next group, if there is one.
    pub(super) fn write_next(&mut self, shared: &Shared) -> io::Result<Option<Group>> {
        let Some(group) = self.writer.take_next(|records| take_group(shared, records)) else {
            return Ok(None);
        };
        let wanted_segment = self.writer.log().wants_segment();
        let begun = self.timed(shared, group.bytes, |writer| writer.write_next(|_| None).map(drop))?;
        self.written_bytes += group.bytes;
        // Behind a sync that hangs, what a loss of power would cost must not grow without a bound.
        let is_far_ahead = self.syncing_since.is_some_and(|(since, bytes)| {
            begun > since.after(HUNG_SYNC) && self.written_bytes > bytes + SEGMENT_BYTES
        });
        if self.syncs_all || is_far_ahead || shared.store.journal().is_relied_on(group.number) {
            self.owed = group.number;
        }
        let log = self.writer.log();
        shared.saving.log_bytes.store(log.bytes(), Ordering::Relaxed);
        let has_grown = self.written_bytes >= self.measured_at_bytes + SPACE_INTERVAL_BYTES;
        if has_grown || !wanted_segment && log.wants_segment() {
            shared.saving.wake_files();
        }
        Ok(Some(group))
    }

    /// Runs a write of so many bytes, and returns when it has begun.
    fn timed(
        &mut self,
        shared: &Shared,
        bytes: u64,
        write: impl FnOnce(&mut LogWriter<Directory>) -> io::Result<()>,
    ) -> io::Result<Timestamp> {
        let begun = self.clock.now();
        let written = write(&mut self.writer);
        let time = begun..self.clock.now();
        if self.pace.record(bytes, &time) {
            shared.traces.record(time, EventKind::SlowSync, "A write to the commit log was slow.");
        }
        written.map(|()| begun)
    }

    /// Tells whoever waits which groups are saved, and returns whether further ones are. In a mirror, replies wait for
    /// a majority, so the caller must have the member commit then.
    pub(super) fn answer(&mut self, shared: &Shared) -> io::Result<bool> {
        let Shared { mirror, store, saving, mailboxes, .. } = shared;
        if self.writer.has_note_to_write() {
            self.timed(shared, 0, LogWriter::write_note)?;
        }
        let log = self.writer.log();
        if log.is_dirty() && !self.owes_sync() && !std::mem::replace(&mut self.is_sync_planned, true) {
            saving.wake_sync();
        }
        let saved = if self.owes_sync() { log.synced() } else { log.written().group };
        let has_advanced = saved > self.saved && self.applied_settings >= saving.changed_settings();
        if has_advanced {
            self.saved = saved;
            match mirror {
                Some(mirror) => mirror.handover.set_saved(saved),
                None => store.journal().set_saved(saved),
            }
        }
        // A worker may also have asked for something that was saved already.
        if mirror.is_none() && (has_advanced || self.saved == log.written().group) {
            saving.answer(mailboxes);
        }
        Ok(has_advanced)
    }

    /// When the thread `sync` must sync; `None` if it can sleep until it is woken.
    pub(super) fn plan_sync(&mut self) -> Option<Timestamp> {
        let due_at = self.writer.sync_at();
        // Under a steady load, the next write comes before that time, and need not wake the thread.
        self.is_sync_planned = !self.syncs_all && (self.writer.log().is_dirty() || due_at > self.clock.now());
        self.is_sync_planned.then_some(due_at)
    }

    /// Returns a sync if one is due, or if it `is_awaited` and anything is not on disk.
    pub(super) fn begin_sync(&mut self, is_awaited: bool) -> io::Result<Option<BackgroundSync<NodeFile>>> {
        if is_awaited {
            self.writer.hasten_sync()?;
        }
        let now = self.clock.now();
        let sync = self.writer.begin_background_sync(now);
        self.syncing_since = sync.is_some().then_some((now, self.written_bytes));
        Ok(sync)
    }

    pub(super) fn end_sync(
        &mut self,
        shared: &Shared,
        synced: io::Result<BackgroundSync<NodeFile>>,
    ) -> io::Result<()> {
        self.writer.end_background_sync(synced)?;
        self.syncing_since = None;
        shared.saving.synced_group.store(self.writer.log().synced(), Ordering::Relaxed);
        Ok(())
    }
}

/// Takes the next group from the journal, or in a mirror from the thread that has made or received it.
fn take_group(shared: &Shared, records: &mut [Records; DOMAINS]) -> Option<u64> {
    let Some(mirror) = &shared.mirror else { return shared.store.journal().take(records) };
    let (group, handed_over) = mirror.handover.take()?;
    records[0] = handed_over;
    Some(group)
}
