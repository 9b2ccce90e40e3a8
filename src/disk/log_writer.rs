//! The *log writer*, which writes the groups that the event loops leave to it, and the thread `sync`.
//!
//! Invariant: what arrives while a group is being written and synced is the next group, so the cost of a sync is shared
//! by all clients that wait for it. While the disk is full, new values are refused, and what was recorded before waits.
//! In a shortage of the system's memory, a group that cannot be written waits too. Both threads leave errors to the
//! thread `files`, which finds them in the log.

use std::io;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::config::{GATHERING_PAUSE, SHORT_GROUP_BYTES};
use crate::gathering::Gathering;
use crate::node_log::NodeLog;
use crate::open_log::OpenLog;
use annulus_core::config::RESERVE_BYTES_LEAST;
use annulus_core::space::Spaces;
use annulus_durability::config::SPACE_INTERVAL;
use annulus_durability::{Group, is_full, is_passing};
use annulus_machine::clock::pause;
use annulus_machine::shortage::outlast;
use annulus_machine::threads;
use annulus_shared::Shared;
use annulus_store::config::CROWDED_BYTES;

/// How long the log writer sleeps if it is not woken.
const IDLE: Duration = Duration::from_millis(100);

/// The same for a thread that is woken for all its work.
const LONG_IDLE: Duration = Duration::from_secs(60);

/// How often the log writer looks whether the space on the disk was measured, if it waits for that.
const MEASUREMENT_PAUSE: Duration = Duration::from_millis(1);

/// Runs the log writer.
pub(super) fn run_writes(log: &NodeLog, shared: &Shared) {
    let mut gathering = Gathering::default();
    // Elsewhere, nobody wakes this thread for changes that no reply waits for, such as expiries.
    let idle = if shared.mirror.is_some() { LONG_IDLE } else { IDLE };
    while !log.has_ended.load(Ordering::SeqCst) {
        match save(log, shared, &mut gathering) {
            // More may have gathered meanwhile. After a short group, the next one is left to the loops.
            Ok(bytes) if bytes > SHORT_GROUP_BYTES => {}
            Ok(_) => threads::park_timeout(idle),
            Err(_) => {
                // Without a log, that thread answers for the changes that were still recorded.
                shared.saving.wake_files();
                threads::park_timeout(LONG_IDLE);
            }
        }
    }
}

/// Saves what has changed, and returns its bytes.
pub(super) fn save(log: &NodeLog, shared: &Shared, gathering: &mut Gathering) -> io::Result<u64> {
    // Changes may have been recorded behind a group that a loop has taken and left.
    let mut is_left = log.with(shared, |log| Ok(log.writer.has_unwritten()))?;
    let mut bytes = 0;
    while let Some(group) = write_next(log, shared)? {
        bytes += group.bytes;
        // The groups that a mirror has made meanwhile share one sync.
        if bytes > CROWDED_BYTES as u64 || shared.mirror.is_none() && !std::mem::take(&mut is_left) {
            break;
        }
    }
    let (owes_sync, syncs_all) = log.with(shared, |log| Ok((log.owes_sync(), log.syncs_all)))?;
    if owes_sync { log.sync(shared) } else { log.answer(shared) }?;
    if bytes > 0 && syncs_all && gathering.pauses_after(bytes, log.clock.now()) {
        pause(GATHERING_PAUSE);
    }
    Ok(bytes)
}

/// Writes the next group, if there is one, as soon as there is space for it and no shortage prevents it.
fn write_next(log: &NodeLog, shared: &Shared) -> io::Result<Option<Group>> {
    let ends = || shared.saving.ends();
    while !ends() && log.with(shared, |log| Ok(log.awaits_measurement()))? {
        shared.saving.wake_files();
        pause(MEASUREMENT_PAUSE);
    }
    loop {
        // FLUSHALL needs a little space before it frees any, also after removals have used up the rest.
        let is_flushed = || shared.store.counts(Spaces::DATABASES).cells == 0;
        let is_blocked = log.full_writes.load(Ordering::Relaxed) > 0;
        let kept_bytes = if is_blocked && is_flushed() { 0 } else { RESERVE_BYTES_LEAST };
        let spend = |log: &mut OpenLog| match log.write_next(shared) {
            Err(error) if is_full(&error) => {
                log.disk.reserve().clone().spend(kept_bytes, || log.write_next(shared))
            }
            written => written,
        };
        let write = || {
            let written = log.with(shared, spend);
            // The earlier groups must not wait for this one.
            if written.as_ref().is_err_and(is_passing) {
                log.sync(shared)?;
            }
            written
        };
        match outlast("write the commit log", ends, write) {
            Err(error) if is_full(&error) && !ends() => {
                log.full_writes.fetch_add(1, Ordering::Relaxed);
                shared.saving.wake_files();
                pause(SPACE_INTERVAL);
            }
            written => {
                if log.full_writes.swap(0, Ordering::Relaxed) > 0 {
                    shared.saving.wake_files();
                }
                return written;
            }
        }
    }
}

/// Runs the thread `sync`, which makes the syncs that no reply waits for.
pub(super) fn run_syncs(log: &NodeLog, shared: &Shared) {
    while !log.has_ended.load(Ordering::SeqCst) {
        let due_at = log.sync_if_due(shared).and_then(|()| log.with(shared, |log| Ok(log.plan_sync())));
        let idle = due_at.ok().flatten().map(|at| Duration::from_nanos(at.nanos_since(log.clock.now())));
        threads::park_timeout(idle.unwrap_or(LONG_IDLE));
    }
}
