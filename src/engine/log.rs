//! Drives the [writer of the log](LogWriter) in an engine, whose callers write their changes themselves.
//!
//! Invariant: one thread at a time has the writer. It saves what all threads have changed so far, so those that wait
//! meanwhile share the next write and the next sync. After a [passing](is_passing) error the write is repeated, and
//! values are refused until it succeeds. After any other error the content of the files is unknown, so nothing more is
//! written to them, and all writes are refused. The child of a `fork` takes none of the locks here.

use std::io;
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::time::Instant;

use crate::directory::Directory;
use crate::error::EngineError;
use crate::fork::Origin;
use annulus_core::config::Durability;
use annulus_core::types::Timestamp;
use annulus_core::unpoisoned::Unpoisoned;
use annulus_durability::{BackgroundSync, Disk, Loaded, LogState, LogWriter, is_full, is_passing};
use annulus_store::Store;

type Writer = LogWriter<Directory>;
type LogSync = BackgroundSync<<Directory as Disk>::File>;

pub(crate) struct Log {
    turn: Mutex<Turn>,
    turn_ended: Condvar,
    /// Locked during a background sync, for whose result any other sync must wait.
    syncing: Mutex<()>,
    durability: Durability,
    begun: Instant,
    directory: Directory,
    origin: Origin,
}

struct Turn {
    /// It is missing while a thread has it, and after a failure.
    writer: Option<Box<Writer>>,
    failure: Option<Arc<io::Error>>,
    /// The passing error for which values are refused, unless it is a full disk.
    shortage: Option<Arc<io::Error>>,
    /// The number of threads that wait for the writer. To wake nobody would cost a system call too.
    waiting: usize,
}

impl Log {
    /// Continues the log behind what was loaded.
    pub(crate) fn begin(
        directory: &Directory,
        loaded: &Loaded,
        durability: Durability,
        origin: Origin,
    ) -> io::Result<Self> {
        let writer = Box::new(LogWriter::begin(directory, loaded, false, fastrand::u64(..))?);
        let turn = Mutex::new(Turn { writer: Some(writer), failure: None, shortage: None, waiting: 0 });
        Ok(Self {
            turn,
            turn_ended: Condvar::new(),
            syncing: Mutex::new(()),
            durability,
            begun: Instant::now(),
            directory: directory.clone(),
            origin,
        })
    }

    /// The time of the writer and of the policy of snapshots.
    pub(crate) fn now(&self) -> Timestamp {
        Timestamp::default().after(self.begun.elapsed())
    }

    /// Writes all changes so far, and syncs them if asked to.
    fn write(&self, writer: &mut Writer, store: &Store, syncs: bool) -> io::Result<()> {
        if writer.has_unwritten() {
            writer.write_next(|_| None)?;
        }
        writer.write_next(|records| store.journal().take(records))?;
        if syncs && writer.sync(self.now())? {
            writer.write_note()?;
        }
        store.journal().set_saved(writer.log().written().group);
        Ok(())
    }

    fn turn(&self) -> MutexGuard<'_, Turn> {
        self.turn.lock().unpoisoned()
    }

    /// Waits for the writer, and takes it, unless the caller's work `is_done` before.
    fn take(&self, is_done: impl Fn() -> bool) -> Result<Option<Box<Writer>>, EngineError> {
        let mut turn = self.turn();
        while !is_done() {
            if let Some(failure) = &turn.failure {
                return Err(EngineError::Unsaved(Arc::clone(failure)));
            }
            if turn.writer.is_some() {
                return Ok(turn.writer.take());
            }
            turn.waiting += 1;
            turn = self.turn_ended.wait(turn).unpoisoned();
            turn.waiting -= 1;
        }
        Ok(None)
    }

    /// Gives the writer back after work with this result.
    fn give_back<T>(
        &self,
        store: &Store,
        writer: Box<Writer>,
        result: io::Result<T>,
    ) -> Result<T, EngineError> {
        let result = result.map_err(Arc::new);
        let mut turn = self.turn();
        if let Err(error) = &result {
            if !is_passing(error) {
                turn.failure = Some(Arc::clone(error));
                self.directory.lock.bar();
            }
            if turn.failure.is_some() || is_full(error) || writer.has_unwritten() {
                // The journal must not grow while nothing is taken from it.
                store.memory().set_disk_full(true);
                turn.shortage = (!is_full(error)).then(|| Arc::clone(error));
            }
        }
        turn.writer = turn.failure.is_none().then_some(writer);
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
        work: impl FnOnce(&mut Writer) -> io::Result<T>,
    ) -> Result<T, EngineError> {
        let mut writer = self.take(|| false)?.expect("it is never done before");
        let result = work(&mut writer);
        self.give_back(store, writer, result)
    }

    /// Whether nothing is saved any more, after a failure or in the child of a `fork`.
    #[inline(always)]
    pub(crate) fn is_barred(&self) -> bool {
        self.directory.lock.is_barred()
    }

    fn check_process(&self) -> Result<(), EngineError> {
        if self.origin.is_ancestor() { Err(EngineError::Forked) } else { Ok(()) }
    }

    /// The error for a write that has changed nothing, because it could not have been saved.
    #[cold]
    #[inline(never)]
    pub(crate) fn refusal(&self) -> EngineError {
        if let Err(forked) = self.check_process() {
            return forked;
        }
        let turn = self.turn();
        match (&turn.failure, &turn.shortage) {
            (Some(failure), _) => EngineError::Stopped(Arc::clone(failure)),
            (None, Some(shortage)) => {
                let why = format!("{shortage}: try again when that shortage has ended");
                self.directory.failure(io::Error::new(shortage.kind(), why))
            }
            (None, None) => EngineError::DiskFull,
        }
    }

    /// Refuses values for a lack of space, or takes them again. After a failure they stay refused.
    pub(crate) fn set_disk_full(&self, store: &Store, is_full: bool) {
        let mut turn = self.turn();
        turn.shortage = None;
        store.memory().set_disk_full(is_full || turn.failure.is_some());
    }

    /// Fails for good if files of the directory are gone. Writes and syncs of such files succeed, and save nothing.
    pub(crate) fn check_files(&self, store: &Store) -> Result<(), EngineError> {
        self.directory.check_files().or_else(|gone| self.with(store, |_| Err(gone)))
    }

    /// Returns when this group is saved.
    pub(crate) fn save(&self, store: &Store, group: u64) -> Result<(), EngineError> {
        self.check_process()?;
        let Some(mut writer) = self.take(|| store.journal().saved() >= group)? else { return Ok(()) };
        let result = self.write(&mut writer, store, self.durability == Durability::Always);
        self.give_back(store, writer, result)
    }

    /// Returns when all changes so far are on disk.
    pub(crate) fn sync(&self, store: &Store) -> Result<(), EngineError> {
        self.check_process()?;
        self.write_and_sync(store, true)?;
        self.check_files(store)
    }

    /// Syncs if that is due. Returns how far the log has come, and when the next sync is due.
    pub(crate) fn sync_in_background(&self, store: &Store) -> Result<(LogState, Timestamp), EngineError> {
        self.write_and_sync(store, false)
    }

    fn write_and_sync(&self, store: &Store, is_awaited: bool) -> Result<(LogState, Timestamp), EngineError> {
        let _syncing = self.syncing.lock().unpoisoned();
        let sync = self.with(store, |writer| {
            self.write(writer, store, self.durability == Durability::Always)?;
            self.begin_sync(writer, is_awaited)
        })?;
        self.end_sync(store, sync)
    }

    /// Returns a sync during which writers go on. Under `Always` this call syncs, so that no caller's sync meets one.
    fn begin_sync(&self, writer: &mut Writer, is_awaited: bool) -> io::Result<Option<LogSync>> {
        if self.durability == Durability::Always {
            return writer.sync(self.now()).map(|_| None);
        }
        if is_awaited {
            writer.hasten_sync()?;
        }
        Ok(writer.begin_background_sync(self.now()))
    }

    fn end_sync(&self, store: &Store, sync: Option<LogSync>) -> Result<(LogState, Timestamp), EngineError> {
        let synced = sync.map(LogSync::run);
        self.with(store, |writer| {
            if let Some(synced) = synced {
                writer.end_background_sync(synced)?;
            }
            writer.write_note()?;
            Ok((writer.log().state(), writer.sync_at()))
        })
    }

    /// Begins the next segment while writers go on, and returns how far the log had come then. Only one thread calls
    /// this.
    pub(crate) fn begin_segment(&self, store: &Store) -> Result<LogState, EngineError> {
        let prepared = self.with(store, |writer| Ok(writer.log_mut().next_segment()))?.prepare();
        let _syncing = self.syncing.lock().unpoisoned();
        let (state, sync) = self.with(store, |writer| {
            writer.log_mut().switch_to(prepared?)?;
            let state = writer.log().state();
            self.begin_sync(writer, true).map(|sync| (state, sync))
        })?;
        self.end_sync(store, sync).map(|_| state)
    }

    /// Whether the present segment is long enough.
    pub(crate) fn wants_segment(&self, store: &Store) -> Result<bool, EngineError> {
        self.with(store, |writer| Ok(writer.log().wants_segment()))
    }

    /// Whether the log would gain by overwriting the segments that a snapshot replaces.
    pub(crate) fn take_wants_spares(&self, store: &Store) -> Result<bool, EngineError> {
        self.with(store, |writer| Ok(writer.log_mut().take_wants_spares()))
    }

    /// Records that a snapshot has replaced so many bytes, and returns how far the log has come.
    pub(crate) fn on_replaced(&self, store: &Store, bytes: u64) -> Result<LogState, EngineError> {
        self.with(store, |writer| {
            writer.log_mut().record_replaced(bytes);
            Ok(writer.log().state())
        })
    }

    /// Ends the log, which no other thread uses any more.
    pub(crate) fn end(&self, store: &Store) -> Result<(), EngineError> {
        self.sync(store)?;
        let writer = self.take(|| false)?.expect("it is never done before");
        writer.end().map_err(|error| EngineError::Unsaved(Arc::new(error)))
    }
}
