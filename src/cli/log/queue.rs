//! The queue between the threads that log and the thread `log`, which alone waits for standard error.
//!
//! Invariant: lines are written whole and in their order. An ordinary line that has no room is dropped and counted, and
//! a warning takes the place of each gap. The audit line of a change is always queued; the node holds back the requests
//! that cause more of them.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, Write};
use std::time::Duration;

use parking_lot::{Condvar, Mutex, MutexGuard};

use crate::clock::pause;
use annulus_machine::log_queue::{AuditRoom, count_dropped_line, set_audit_room};

/// Bytes of ordinary lines that may wait. Errors have as much room again.
const ORDINARY_BYTES_MAX: usize = 1 << 20;

/// Bytes of audit lines of changes from which further changes wait.
const KEPT_BYTES_FULL: usize = 1 << 20;

/// Bytes of such lines from which scripts wait too. It is far more than other requests cause before they are held back.
const KEPT_BYTES_OVERFULL: usize = 64 << 20;

/// Interval of the attempts to write to a full pipe that its owner has made non-blocking.
const RETRY_INTERVAL: Duration = Duration::from_millis(5);

/// What becomes of a line if the queue is full.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Priority {
    Ordinary,
    /// It has room of its own, because it may say why the node ends.
    Error,
    /// It is never dropped.
    Kept,
}

/// The lines that are not written yet.
struct Lines {
    waiting: VecDeque<(Priority, Vec<u8>)>,
    /// These two include the line that is being written.
    droppable_bytes: usize,
    kept_bytes: usize,
    /// Lines that were dropped since the last warning.
    dropped: u64,
}

impl Lines {
    const fn new() -> Self {
        Self { waiting: VecDeque::new(), droppable_bytes: 0, kept_bytes: 0, dropped: 0 }
    }

    /// Returns whether the line had room.
    fn push(&mut self, priority: Priority, line: Vec<u8>) -> bool {
        let has_room = match priority {
            // A gap lasts until half of the room is free, so that a slow reader gets more than warnings.
            Priority::Ordinary if self.dropped > 0 => self.droppable_bytes < ORDINARY_BYTES_MAX / 2,
            Priority::Ordinary => self.droppable_bytes < ORDINARY_BYTES_MAX,
            Priority::Error => self.droppable_bytes < 2 * ORDINARY_BYTES_MAX,
            Priority::Kept => true,
        };
        if has_room {
            *self.bytes_of(priority) += line.len();
            self.waiting.push_back((priority, line));
        } else {
            self.dropped += 1;
        }
        has_room
    }

    const fn bytes_of(&mut self, priority: Priority) -> &mut usize {
        match priority {
            Priority::Kept => &mut self.kept_bytes,
            Priority::Ordinary | Priority::Error => &mut self.droppable_bytes,
        }
    }

    /// Ends the gap if there is room again after a line of `written_bytes`; returns the number of its lines, or 0.
    const fn end_gap(&mut self, written_bytes: usize) -> u64 {
        let has_room = self.droppable_bytes.saturating_sub(written_bytes) < ORDINARY_BYTES_MAX / 2;
        if has_room { std::mem::replace(&mut self.dropped, 0) } else { 0 }
    }

    const fn audit_room(&self) -> AuditRoom {
        match self.kept_bytes {
            ..KEPT_BYTES_FULL => AuditRoom::Enough,
            KEPT_BYTES_FULL..KEPT_BYTES_OVERFULL => AuditRoom::Full,
            _ => AuditRoom::Overfull,
        }
    }
}

static LINES: Mutex<Lines> = Mutex::new(Lines::new());
static HAS_LINES: Condvar = Condvar::new();
static IS_DRAINED: Condvar = Condvar::new();

/// No thread waits for a pipe or a disk while it holds this lock.
fn lines() -> MutexGuard<'static, Lines> {
    LINES.lock()
}

/// Queues a line, and never waits.
pub(super) fn push(priority: Priority, line: Vec<u8>) {
    let mut lines = lines();
    if !lines.push(priority, line) {
        return count_dropped_line();
    }
    set_audit_room(lines.audit_room());
    drop(lines);
    HAS_LINES.notify_one();
}

/// Waits until all lines are written, for at most `timeout`.
pub(super) fn drain(timeout: Duration) {
    IS_DRAINED.wait_while_for(&mut lines(), |it| it.droppable_bytes + it.kept_bytes > 0, timeout);
}

/// Writes the lines until the process ends. `report_gap` logs how many were dropped.
pub(super) fn write_all(report_gap: fn(u64)) {
    loop {
        let mut queued = lines();
        HAS_LINES.wait_while(&mut queued, |lines| lines.waiting.is_empty());
        let next = queued.waiting.pop_front();
        drop(queued);
        let Some((priority, line)) = next else { continue };
        if write(&line).is_err() {
            // A log that is closed, or whose disk is full, must not stop the node.
            count_dropped_line();
            lines().dropped += 1;
        } else {
            let dropped = lines().end_gap(line.len());
            if dropped > 0 {
                report_gap(dropped);
            }
        }
        let mut lines = lines();
        *lines.bytes_of(priority) -= line.len();
        set_audit_room(lines.audit_room());
        if lines.waiting.is_empty() {
            IS_DRAINED.notify_all();
        }
    }
}

/// Each line gets a write of its own, so that it does not mix with those of other processes in the same pipe.
fn write(mut line: &[u8]) -> io::Result<()> {
    while !line.is_empty() {
        match io::stderr().write(line) {
            Ok(0) => return Err(ErrorKind::WriteZero.into()),
            Ok(written) => line = &line[written..],
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {
                pause(RETRY_INTERVAL);
            }
            Err(error) => return Err(error),
        }
    }
    Ok(())
}
