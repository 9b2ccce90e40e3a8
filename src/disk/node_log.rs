//! The commit log of a node, at which its threads take turns.
//!
//! Invariants: no thread syncs, creates a file or sleeps during its turn, and an event loop only tries to get one.
//! Syncs have a lock of their own, because the system reports a failure to only one of two that overlap. After an error
//! that is not passing, nobody gets a turn, so nothing further is acknowledged.

use std::io;
use std::mem;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use crate::open_log::OpenLog;
use annulus_durability::{LogState, is_passing};
use annulus_machine::clock::Clock;
use annulus_machine::threads;
use annulus_protocol::message::trace::EventKind;
use annulus_shared::Shared;

/// The time from which a sync of the commit log is an event.
const SLOW_SYNC: Duration = Duration::from_millis(10);

enum State {
    Closed,
    Open(Box<OpenLog>),
    Failed(io::Error),
}

impl State {
    /// Works on the log, unless it is closed or has failed.
    fn work<T>(
        &mut self,
        shared: &Shared,
        work: impl FnOnce(&mut OpenLog) -> io::Result<T>,
    ) -> io::Result<T> {
        let copy = |error: &io::Error| io::Error::new(error.kind(), error.to_string());
        let result = match self {
            Self::Closed => return Err(io::ErrorKind::NotConnected.into()),
            Self::Failed(error) => return Err(copy(error)),
            Self::Open(log) => work(log),
        };
        if let Some(error) = result.as_ref().err().filter(|error| !is_passing(error)) {
            *self = Self::Failed(copy(error));
            shared.saving.wake_files();
        }
        result
    }
}

pub(super) struct NodeLog {
    state: Mutex<State>,
    syncing: Mutex<()>,
    pub(super) clock: Clock,
    /// How often in a row the log writer has found the disk full.
    pub(super) full_writes: AtomicU64,
    /// Tells the log writer and the thread `sync` to end.
    pub(super) has_ended: AtomicBool,
}

impl NodeLog {
    pub(super) const fn new(clock: Clock) -> Self {
        Self {
            state: Mutex::new(State::Closed),
            syncing: Mutex::new(()),
            clock,
            full_writes: AtomicU64::new(0),
            has_ended: AtomicBool::new(false),
        }
    }

    pub(super) fn open(&self, shared: &Shared, log: OpenLog) {
        shared.saving.synced_group.store(log.writer.log().synced(), Ordering::Relaxed);
        shared.saving.log_bytes.store(log.writer.log().bytes(), Ordering::Relaxed);
        self.full_writes.store(0, Ordering::Relaxed);
        *threads::lock(&self.state) = State::Open(Box::new(log));
        shared.saving.wake();
    }

    /// Takes the log from all threads. If it has not failed, it `is_completed` on the disk.
    pub(super) fn close(&self, is_completed: bool) -> io::Result<()> {
        let _syncing = threads::lock(&self.syncing);
        let state = mem::replace(&mut *threads::lock(&self.state), State::Closed);
        match state {
            State::Open(mut log) if is_completed => {
                log.writer.sync(self.clock.now()).and_then(|_| log.writer.end())
            }
            State::Failed(error) => Err(error),
            State::Open(_) | State::Closed => Ok(()),
        }
    }

    /// Waits for a turn, and works on the log.
    ///
    /// # Errors
    /// That of the work, or the log is closed or has failed.
    pub(super) fn with<T>(
        &self,
        shared: &Shared,
        work: impl FnOnce(&mut OpenLog) -> io::Result<T>,
    ) -> io::Result<T> {
        threads::lock(&self.state).work(shared, work)
    }

    pub(super) fn state(&self, shared: &Shared) -> io::Result<LogState> {
        self.with(shared, |log| Ok(log.writer.log().state()))
    }

    /// Tells whoever waits which groups are saved.
    pub(super) fn answer(&self, shared: &Shared) -> io::Result<()> {
        if self.with(shared, |log| log.answer(shared))?
            && let Some(mirror) = &shared.mirror
        {
            mirror.wake();
        }
        Ok(())
    }

    /// Returns when all groups that were written are on disk.
    pub(super) fn sync(&self, shared: &Shared) -> io::Result<()> {
        self.sync_beside_writers(shared, true)
    }

    pub(super) fn sync_if_due(&self, shared: &Shared) -> io::Result<()> {
        self.sync_beside_writers(shared, false)
    }

    fn sync_beside_writers(&self, shared: &Shared, is_awaited: bool) -> io::Result<()> {
        let syncing = threads::lock(&self.syncing);
        if let Some(sync) = self.with(shared, |log| log.begin_sync(is_awaited))? {
            let begun = self.clock.now();
            let synced = sync.run();
            let ended = self.clock.now();
            self.with(shared, |log| log.end_sync(shared, synced))?;
            shared.saving.sync_ns.store(ended.nanos_since(begun), Ordering::Relaxed);
            if ended >= begun.after(SLOW_SYNC) {
                shared.traces.record(begun..ended, EventKind::SlowSync, "A sync of the commit log was slow.");
            }
        }
        drop(syncing);
        self.answer(shared)
    }

    /// Begins the next segment while groups are written, and returns how far the log had come then. The segments before
    /// it are complete on disk afterwards. Only one thread calls this.
    pub(super) fn begin_segment(&self, shared: &Shared) -> io::Result<LogState> {
        let prepared = self.with(shared, |log| Ok(log.writer.log_mut().next_segment()))?.prepare()?;
        let state = self.with(shared, |log| {
            log.writer.log_mut().switch_to(prepared).map(|()| log.writer.log().state())
        })?;
        self.sync(shared).map(|()| state)
    }

    /// Has an event loop write what waits, unless it would have to wait itself. Returns whether all of it is saved.
    pub(super) fn write_short(&self, shared: &Shared) -> bool {
        let Some(mut state) = self.state.try_lock() else { return false };
        // The log writer repeats a write after a passing error, and the thread `files` stops the node after any other.
        shared.saving.holding_loop(self.clock.now(), || {
            state.work(shared, |log| log.write_short(shared)).unwrap_or(false)
        })
    }
}
