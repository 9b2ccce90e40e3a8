//! The writer of the commit log, which a node and an engine share: it takes groups, writes and syncs them, and notes
//! how far the log reaches.
//!
//! Invariant: a group that has met a passing error is written before the next one is taken. No other work fails with
//! such an error once the log has begun. The system reports a failed sync only once, so no sync may report success
//! while another one, which may have received the error, has not ended.
//!
//! The caller provides the threads and the time, and decides what an error means for its users.

use std::io;

use crate::commit_log::{BackgroundSync, CommitLog};
use crate::disk::{DiskFile, LogDirectory, final_sync_error, unless_passing};
use crate::load::Loaded;
use crate::note::Note;
use annulus_core::config::SYNC_INTERVAL;
use annulus_core::types::Timestamp;
use annulus_store::Records;
use annulus_store::config::DOMAINS;

/// The writer of one directory's log.
pub struct LogWriter<D: LogDirectory> {
    log: CommitLog<D>,
    note: NoteFile<D::File>,
    /// The group that was taken and not written yet, and its records.
    unwritten: Option<Group>,
    records: [Records; DOMAINS],
    /// When the next background sync is due.
    sync_at: Timestamp,
    is_syncing_in_background: bool,
}

/// A group that was taken.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Group {
    /// Its number.
    pub number: u64,
    /// The length of its records.
    pub bytes: u64,
}

struct NoteFile<F> {
    file: F,
    seed: u64,
    /// Whether groups are noted before they are synced.
    notes_unsynced: bool,
    written: Note,
}

impl<D: LogDirectory> LogWriter<D> {
    /// Continues the log behind what was loaded, and returns when its new end is noted on disk. `seed` determines the
    /// ids of files.
    ///
    /// With `notes_unsynced`, groups are noted before they are synced. That costs a write for each group, and only a
    /// node of a cluster needs it, because the other nodes rely on its having all groups after a kill.
    ///
    /// # Errors
    /// An I/O error. If the disk [is full](crate::is_full), the call can be repeated.
    pub fn begin(disk: &D, loaded: &Loaded, notes_unsynced: bool, seed: u64) -> io::Result<Self> {
        let log = CommitLog::begin(disk.clone(), loaded, seed)?;
        let (file, seed) = disk.open_note()?;
        let mut note = NoteFile { file, seed, notes_unsynced, written: Note::default() };
        note.write(Note::of(&log, notes_unsynced))?;
        note.file.sync()?;
        Ok(Self {
            log,
            note,
            unwritten: None,
            records: Default::default(),
            sync_at: Timestamp::default(),
            is_syncing_in_background: false,
        })
    }

    /// The segments.
    #[must_use]
    pub const fn log(&self) -> &CommitLog<D> {
        &self.log
    }

    /// The segments, to begin the next one or to record that a snapshot has replaced some.
    pub const fn log_mut(&mut self) -> &mut CommitLog<D> {
        &mut self.log
    }

    /// The group that is written next, if there is one. That is the group which was left unwritten before, or otherwise
    /// the one that `take` puts into the empty records, and whose number it returns.
    pub fn take_next(&mut self, take: impl FnOnce(&mut [Records; DOMAINS]) -> Option<u64>) -> Option<Group> {
        self.unwritten = self.unwritten.or_else(|| {
            let number = take(&mut self.records)?;
            Some(Group { number, bytes: self.records.iter().map(Records::bytes).sum::<usize>() as u64 })
        });
        self.unwritten
    }

    /// Takes that group, and writes it.
    ///
    /// # Errors
    /// An I/O error. If it [is passing](crate::is_passing), the call can be repeated.
    pub fn write_next(
        &mut self,
        take: impl FnOnce(&mut [Records; DOMAINS]) -> Option<u64>,
    ) -> io::Result<Option<Group>> {
        let Some(group) = self.take_next(take) else { return Ok(None) };
        self.log.write(group.number, &self.records)?;
        self.records.iter_mut().for_each(Records::clear);
        Ok(self.unwritten.take())
    }

    /// Whether a group was taken, and waits for the next [`write_next`](Self::write_next).
    #[must_use]
    pub const fn has_unwritten(&self) -> bool {
        self.unwritten.is_some()
    }

    /// Waits until all written groups are on disk. Returns whether that needed a sync.
    ///
    /// # Errors
    /// An I/O error. The content of the disk is then unknown, and the writer must not be used any more.
    ///
    /// # Panics
    /// If a background sync has not ended.
    pub fn sync(&mut self, now: Timestamp) -> io::Result<bool> {
        assert!(!self.is_syncing_in_background, "the background sync may have received this sync's error");
        if !self.log.is_dirty() {
            return Ok(false);
        }
        self.sync_at = now.after(SYNC_INTERVAL);
        self.log.sync().map(|()| true)
    }

    /// When the next background sync is due, if a group is written by then.
    #[must_use]
    pub const fn sync_at(&self) -> Timestamp {
        self.sync_at
    }

    /// Returns a sync for which no write has to wait, if one is due and none is running.
    pub fn begin_background_sync(&mut self, now: Timestamp) -> Option<BackgroundSync<D::File>> {
        (!self.is_syncing_in_background && self.log.is_dirty() && now >= self.sync_at).then(|| {
            self.sync_at = now.after(SYNC_INTERVAL);
            self.is_syncing_in_background = true;
            self.log.begin_sync()
        })
    }

    /// Has the next background sync be due at once, because somebody waits for it.
    ///
    /// # Errors
    /// That of [`sync`](Self::sync).
    pub fn hasten_sync(&mut self) -> io::Result<()> {
        self.sync_at = Timestamp::default();
        self.log.hasten_sync()
    }

    /// Takes the result of [`BackgroundSync::run`].
    ///
    /// # Errors
    /// The sync has failed. The content of the disk is then unknown, and the writer must not be used any more.
    ///
    /// # Panics
    /// If no background sync has begun.
    pub fn end_background_sync(&mut self, synced: io::Result<BackgroundSync<D::File>>) -> io::Result<()> {
        assert!(self.is_syncing_in_background, "a background sync ends once");
        let synced = synced.map_err(|error| final_sync_error(&error))?;
        self.is_syncing_in_background = false;
        self.log.end_sync(synced);
        Ok(())
    }

    /// Whether [`write_note`](Self::write_note) would write anything.
    #[must_use]
    pub fn has_note_to_write(&self) -> bool {
        Note::of(&self.log, self.note.notes_unsynced) != self.note.written
    }

    /// Records the end of the log. Its groups may be acknowledged afterwards.
    ///
    /// # Errors
    /// An I/O error.
    pub fn write_note(&mut self) -> io::Result<()> {
        // The earlier note is still true, and the next call writes this one again.
        unless_passing(self.note.write(Note::of(&self.log, self.note.notes_unsynced))).map(drop)
    }

    /// Ends the log, with a note that is valid in copies of the directory too.
    ///
    /// # Errors
    /// An I/O error.
    ///
    /// # Panics
    /// If a written group was not synced.
    pub fn end(mut self) -> io::Result<()> {
        assert!(!self.log.is_dirty() && !self.is_syncing_in_background, "the log is synced before it ends");
        self.note.seed = Note::SEED_OF_LAST;
        self.note.written = Note::default();
        self.write_note()?;
        self.log.end()
    }
}

impl<F: DiskFile> NoteFile<F> {
    fn write(&mut self, note: Note) -> io::Result<()> {
        if note != self.written {
            self.file.write(0, &[note.encode(self.seed).as_flattened()])?;
            self.written = note;
        }
        Ok(())
    }
}
