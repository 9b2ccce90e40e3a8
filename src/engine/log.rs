//! The commit log of an engine, which its callers write themselves.
//!
//! Invariant: one thread at a time has the files. It saves what all threads have changed so far, so those that wait
//! meanwhile share the next write and the next sync. After any error but a full disk, the content of the files is
//! unknown, and nothing more is written to them.

use std::fs::File;
use std::io;
use std::mem;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

use crate::directory::Directory;
use crate::error::EngineError;
use annulus_core::config::Durability;
use annulus_durability::layout::{ACKNOWLEDGED, open_private};
use annulus_durability::{CommitLog, DiskFile, Loaded, Note, is_full};
use annulus_store::config::store::DOMAINS;
use annulus_store::{Records, Store};

pub(crate) struct Log {
    turn: Mutex<Turn>,
    turn_ended: Condvar,
    durability: Durability,
}

struct Turn {
    /// They are missing while a thread has them, and after a failure.
    files: Option<Box<Files>>,
    failure: Option<Arc<io::Error>>,
    /// The number of threads that wait for the files. To wake nobody would cost a system call too.
    waiting: usize,
}

struct Files {
    log: CommitLog<Directory>,
    /// The group that was taken from the journal and has found no space.
    unwritten: Option<u64>,
    records: [Records; DOMAINS],
    note: NoteFile,
}

struct NoteFile {
    file: File,
    seed: u64,
    noted: Note,
}

impl NoteFile {
    fn write(&mut self, log: &CommitLog<Directory>) -> io::Result<()> {
        let note = Note::of(log, false);
        if mem::replace(&mut self.noted, note) == note {
            return Ok(());
        }
        match self.file.write(0, &[note.encode(self.seed).as_flattened()]) {
            // Only a file system that copies on write needs space for this. The earlier note is still true.
            Err(error) if is_full(&error) => Ok(()),
            written => written,
        }
    }
}

impl Files {
    /// Writes all changes so far, and syncs them if asked to.
    fn save(&mut self, store: &Store, syncs: bool) -> io::Result<()> {
        self.write_unwritten()?;
        self.unwritten = store.journal().take(&mut self.records);
        self.write_unwritten()?;
        if syncs && self.log.is_dirty() {
            self.log.sync()?;
            self.note.write(&self.log)?;
        }
        store.journal().set_saved(self.log.written().group);
        Ok(())
    }

    fn write_unwritten(&mut self) -> io::Result<()> {
        if let Some(group) = self.unwritten {
            self.log.write(group, &self.records)?;
            self.records.iter_mut().for_each(Records::clear);
            self.unwritten = None;
        }
        Ok(())
    }
}

impl Log {
    /// Continues the log behind what was loaded.
    pub(crate) fn begin(directory: &Directory, loaded: &Loaded, durability: Durability) -> io::Result<Self> {
        let log = CommitLog::begin(directory.clone(), loaded, fastrand::u64(..))?;
        let file = open_private(&directory.values.join(ACKNOWLEDGED), true)?;
        let mut note = NoteFile { file, seed: Note::seed_of(&directory.lock)?, noted: Note::default() };
        note.write(&log)?;
        note.file.sync()?;
        directory.sync()?;
        let files = Box::new(Files { log, unwritten: None, records: Default::default(), note });
        let turn = Mutex::new(Turn { files: Some(files), failure: None, waiting: 0 });
        Ok(Self { turn, turn_ended: Condvar::new(), durability })
    }

    fn turn(&self) -> MutexGuard<'_, Turn> {
        self.turn.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits for the files, and takes them, unless the caller's work `is_done` before.
    fn take(&self, is_done: impl Fn() -> bool) -> Result<Option<Box<Files>>, EngineError> {
        let mut turn = self.turn();
        while !is_done() {
            if let Some(failure) = &turn.failure {
                return Err(EngineError::Unsaved(Arc::clone(failure)));
            }
            if turn.files.is_some() {
                return Ok(turn.files.take());
            }
            turn.waiting += 1;
            turn = self.turn_ended.wait(turn).unwrap_or_else(PoisonError::into_inner);
            turn.waiting -= 1;
        }
        Ok(None)
    }

    /// Gives the files back after work with this result.
    fn give_back<T>(
        &self,
        store: &Store,
        files: Box<Files>,
        result: io::Result<T>,
    ) -> Result<T, EngineError> {
        let (result, mut turn) = (result.map_err(Arc::new), self.turn());
        match &result {
            Err(error) if !is_full(error) => turn.failure = Some(Arc::clone(error)),
            _ => turn.files = Some(files),
        }
        if result.is_err() {
            // The journal must not grow while nothing is taken from it.
            store.set_disk_full(true);
        }
        let is_awaited = turn.waiting > 0;
        drop(turn);
        if is_awaited {
            self.turn_ended.notify_all();
        }
        result.map_err(EngineError::Unsaved)
    }

    fn with<T>(
        &self,
        store: &Store,
        work: impl FnOnce(&mut Files) -> io::Result<T>,
    ) -> Result<T, EngineError> {
        let mut files = self.take(|| false)?.expect("it is never done before");
        let result = work(&mut files);
        self.give_back(store, files, result)
    }

    /// The error after which nothing is saved any more, if there was one.
    pub(crate) fn check(&self) -> Result<(), EngineError> {
        self.turn().failure.clone().map_or(Ok(()), |failure| Err(EngineError::Unsaved(failure)))
    }

    /// Returns when this group is saved.
    #[inline(never)]
    pub(crate) fn save(&self, store: &Store, group: u64) -> Result<(), EngineError> {
        let Some(mut files) = self.take(|| store.journal().saved() >= group)? else { return Ok(()) };
        let result = files.save(store, self.durability == Durability::Always);
        self.give_back(store, files, result)
    }

    /// Returns when all changes so far are on disk.
    pub(crate) fn sync(&self, store: &Store) -> Result<(), EngineError> {
        self.with(store, |files| files.save(store, true))
    }

    /// Does the same while writers go on. Returns the last group on disk, and the length of the log.
    pub(crate) fn sync_beside(&self, store: &Store) -> Result<(u64, u64), EngineError> {
        let begun = self.with(store, |files| {
            files.save(store, self.durability == Durability::Always)?;
            files.log.is_dirty().then(|| files.log.begin_sync()).transpose()
        })?;
        let synced = begun.map(|(mut file, group)| file.sync().map(|()| group)).transpose();
        self.with(store, |Files { log, note, .. }| {
            // A disk that was full may have lost what it was to sync, so this is never to be repeated.
            let group = synced.map_err(|error| io::Error::other(format!("a sync has failed: {error}")))?;
            log.note_synced(group.unwrap_or(0));
            note.write(log).map(|()| (log.synced(), log.bytes()))
        })
    }

    /// Begins the segment with which a snapshot begins. Returns its number, and the length of the log before it.
    pub(crate) fn begin_segment(&self, store: &Store) -> Result<(u64, u64), EngineError> {
        self.with(store, |Files { log, .. }| Ok((log.begin_segment()?, log.bytes())))
    }

    /// Records that a snapshot has replaced so many bytes.
    pub(crate) fn note_replaced(&self, store: &Store, bytes: u64) -> Result<(), EngineError> {
        self.with(store, |files| {
            files.log.note_replaced(bytes);
            Ok(())
        })
    }

    /// Ends the log, which no other thread uses any more.
    pub(crate) fn end(&self, store: &Store) -> Result<(), EngineError> {
        self.sync(store)?;
        let Files { log, note, .. } = *self.take(|| false)?.expect("it is never done before");
        let mut last = NoteFile { seed: Note::SEED_OF_LAST, noted: Note::default(), ..note };
        last.write(&log).and_then(|()| log.end()).map_err(|error| EngineError::Unsaved(Arc::new(error)))
    }
}
