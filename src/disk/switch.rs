//! Begins and ends saving while the node runs.
//!
//! Invariant: a node loads files only if they have every value. So its files are void from the moment that a change is
//! acknowledged without being written to them, and until a snapshot is complete that began after that has ended. No
//! saved value is removed before a newer snapshot of the same store is complete.
//!
//! ```text
//! none ── empty void files, record changes ──► first snapshot ── complete ──► interval or always
//!   ▲                                                                                │
//!   └──────────────────── stop recording, and set the files aside ◄──────────────────┘
//! ```

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::config::TICK;
use crate::files::Directory;
use crate::history::Keeping;
use crate::keeper::Keeper;
use crate::log_writer::{run_syncs, run_writes};
use crate::node_log::NodeLog;
use crate::quarantine::OUTDATED;
use crate::{Opened, Remedies, ValuesError};
use annulus_cluster::kept_values::KeptValues;
use annulus_core::config::Durability;
use annulus_core::config::RESERVE_BYTES_LEAST;
use annulus_core::types::Timestamp;
use annulus_durability::{Loaded, LogWriter, Manifest, is_passing, is_shortage, retry_pause};
use annulus_machine::clock::Clock;
use annulus_machine::files::VALUES;
use annulus_machine::shortage::outlast;
use annulus_machine::threads;
use annulus_shared::Shared;
use annulus_shared::mirror::handover::{Handover, LeftFiles};
use annulus_shared::saving::SavingThreads;
use annulus_store::Records;

/// Runs the thread `files`, which has changes saved whenever the settings ask for it, until the node stops. `opened`
/// are the files that were loaded.
///
/// # Errors
/// An I/O error. The content of the disk is then unknown, and the node must stop.
pub fn save_while_wanted(
    shared: &Arc<Shared>,
    clock: Clock,
    data_dir: &Path,
    opened: Option<Opened>,
) -> io::Result<()> {
    let log = Arc::new(NodeLog::new(clock));
    let spawn = |name, run: fn(&NodeLog, &Shared)| {
        outlast(
            "start a thread for the commit log",
            || shared.saving.ends(),
            || {
                let (log, shared) = (Arc::clone(&log), Arc::clone(shared));
                threads::spawn(name, move || run(&log, &shared))
            },
        )
    };
    let spawned = [spawn("saver", run_writes), spawn("sync", run_syncs)];
    let saved = match &spawned {
        [Ok(log_writer), Ok(sync)] => {
            let (log_writer, sync) = (log_writer.thread().to_owned(), sync.thread().to_owned());
            let (same, node) = (Arc::clone(&log), Arc::downgrade(shared));
            let write_short =
                Box::new(move || node.upgrade().is_some_and(|shared| same.write_short(&shared)));
            shared.saving.begin(SavingThreads { log_writer, sync, files: threads::current(), write_short });
            switch(shared, &log, data_dir, opened)
        }
        _ => Ok(()),
    };
    log.has_ended.store(true, Ordering::SeqCst);
    spawned.iter().flatten().for_each(|thread| thread.thread().unpark());
    // After an error, one of them may still wait for the disk.
    saved?;
    spawned
        .into_iter()
        .try_for_each(|thread| thread?.join().map_err(|_| io::Error::other("a thread has panicked")))
}

fn switch(
    shared: &Arc<Shared>,
    log: &NodeLog,
    data_dir: &Path,
    mut opened: Option<Opened>,
) -> io::Result<()> {
    let clock = log.clock;
    if let Some(mirror) = &shared.mirror {
        mirror.handover.set_directory(&data_dir.join(VALUES));
    }
    let failed = |error| {
        tracing::error!("cannot save values, so this node stops: {error}");
        io::Error::other(format!("cannot save values: {error}"))
    };
    // Whether the store has everything that the files have, or what clients have made of it.
    let mut has_loaded = false;
    while let Some(opened) = opened.take().or_else(|| wait_until_wanted(shared, clock, data_dir, has_loaded))
    {
        has_loaded = true;
        let files = opened.disk.clone();
        let saved =
            Keeper::new(Arc::clone(shared), log, opened).run().inspect_err(|error| doubt(&files, error));
        let Some(disk) = saved.map_err(failed)? else { break };
        let journal = shared.store.journal();
        let handover = shared.mirror.as_ref().map(|it| &it.handover);
        // A member of a mirror that gets a copy keeps its files until the copy is on disk.
        if handover.is_none_or(Handover::is_taking) || shared.saving.wanted() == Durability::None {
            outlast("leave the saved values", || shared.saving.ends(), || leave(&disk, shared))
                .map_err(failed)?;
            if let Some(handover) = handover {
                handover.record_left_files_gone();
            }
        }
        match handover {
            Some(handover) => {
                handover.stop_taking(journal);
                journal.forget_disk();
                journal.set_partial(false);
            }
            None => journal.end(),
        }
        shared.saving.forget_files();
        shared.saving.set_durability(Durability::None, clock.wall());
    }
    Ok(())
}

/// Leaves files to which no change will be added.
fn leave(disk: &Directory, shared: &Shared) -> io::Result<()> {
    disk.reserve().shrink_to(RESERVE_BYTES_LEAST);
    if shared.mirror.is_some() {
        disk.restore_previous()?;
    }
    if !disk.has_values()? {
        tracing::warn!("changed durability to none before all values were saved");
        return disk.void();
    }
    let quarantine = disk.set_aside()?;
    tracing::warn!(
        "changed durability to none: the saved values stay in {}, until you remove it",
        quarantine.display()
    );
    // An engine refuses a void directory, and may open that of a standalone node.
    if shared.cluster.is_none() { disk.validate() } else { Ok(()) }
}

/// Tells the next process that the last writes may be missing: after an error, the system may drop what it has not
/// written. Under `always` these were not acknowledged.
pub(super) fn doubt(disk: &Directory, error: &io::Error) {
    // What has met a passing error was neither written nor acknowledged.
    if !is_passing(error)
        && let Err(error) = outlast("mark the saved values", || true, || disk.doubt())
    {
        let path = disk.path().display();
        tracing::error!(
            "{path} may lack writes, and cannot be marked: {error}; remove it before this node starts"
        );
    }
}

/// Waits until values are to be saved, and begins to record changes; `None` if the node stops before.
fn wait_until_wanted(shared: &Shared, clock: Clock, data_dir: &Path, has_loaded: bool) -> Option<Opened> {
    let path = &data_dir.join(VALUES);
    let saving = &shared.saving;
    let journal = shared.store.journal();
    let mut try_at = Timestamp::default();
    while !saving.ends() {
        // Changes that were in progress when recording ended.
        if shared.mirror.is_none() {
            let recorded = journal.last();
            let taken = journal.take(&mut std::array::from_fn(|_| Records::default()));
            journal.set_saved(taken.unwrap_or(recorded).max(journal.saved()));
            saving.answer(&shared.mailboxes);
        }
        let left_files = shared.mirror.as_ref().map_or(LeftFiles::Replace, |it| it.handover.left_files());
        if left_files == LeftFiles::Load {
            if let Some(opened) = load_again(shared, clock, data_dir) {
                return Some(opened);
            }
        } else if saving.wanted() != Durability::None
            && left_files != LeftFiles::Keep
            && clock.now() >= try_at
        {
            match begin(shared, path, has_loaded && left_files == LeftFiles::Replace) {
                Ok(Some(opened)) => return Some(opened),
                Ok(None) => continue,
                Err(error) => {
                    let pause = retry_pause(&error);
                    let path = path.display();
                    let seconds = pause.as_secs();
                    tracing::error!(
                        "cannot begin to save values in {path}: {error}; the next try is in {seconds} s"
                    );
                    try_at = clock.now().after(pause);
                }
            }
        } else if saving.wanted() == Durability::None
            && clock.now() >= try_at
            && let Err(error) = give_up_left_files(shared, path)
        {
            tracing::error!("cannot set {} aside, so this member does not count: {error}", path.display());
            try_at = clock.now().after(retry_pause(&error));
        }
        if !saving.ends() {
            threads::park_timeout(TICK);
        }
    }
    None
}

/// Sets aside the files that a member of a mirror has left for a copy, because it saves nothing any more.
fn give_up_left_files(shared: &Shared, path: &Path) -> io::Result<()> {
    let Some(mirror) = shared.mirror.as_ref().filter(|it| it.handover.has_left_files()) else {
        return Ok(());
    };
    leave(&lock(path)?, shared)?;
    mirror.handover.record_left_files_gone();
    Ok(())
}

fn lock(path: &Path) -> io::Result<Directory> {
    Directory::open(path)?.ok_or_else(|| io::Error::other("another process uses it"))
}

/// Loads the files that a member of a mirror has left for a copy that never came.
fn load_again(shared: &Shared, clock: Clock, data_dir: &Path) -> Option<Opened> {
    let mirror = shared.mirror.as_ref()?;
    let remedies = Remedies { has_replicas: true, accepts_loss: false };
    let opened = super::open(data_dir, shared, remedies, clock);
    if opened.as_ref().is_err_and(ValuesError::is_shortage) {
        // The files are still to be loaded, so the caller tries again.
        drop(shared.store.clear());
        return None;
    }
    let opened = opened.unwrap_or_else(|error| {
        tracing::error!("cannot return to the saved values: {error}");
        drop(shared.store.clear());
        None
    });
    match opened {
        Some(_) => {
            shared.saving.set_durability(shared.saving.wanted(), clock.wall());
            shared.saving.mark_again();
        }
        None => mirror.handover.record_nothing_loaded(),
    }
    mirror.wake();
    opened
}

/// Begins new files; `None` if the store of a mirror's member has just been given up for a copy.
fn begin(shared: &Shared, path: &Path, has_loaded: bool) -> io::Result<Option<Opened>> {
    let disk = lock(path)?;
    disk.restore_previous()?;
    if shared.mirror.is_some()
        && Keeping::of(&shared.settings).is_on()
        && disk.has_values()?
        && let Err(error) = disk.add_to_earlier()
    {
        if is_shortage(&error) {
            return Err(error);
        }
        tracing::error!("cannot keep the log that the next snapshot replaces: {error}");
    }
    if disk.has_values()? && has_loaded {
        disk.keep_previous()?;
    } else if disk.has_values()? {
        let quarantine = disk.quarantine(OUTDATED)?;
        tracing::warn!(
            "saved values that this process has not loaded stay in {}, until you remove it",
            quarantine.display()
        );
    }
    disk.void()?;
    let journal = shared.store.journal();
    let handover = shared.mirror.as_ref().map(|mirror| &mirror.handover);
    let Some(group) = handover.map_or(Some(journal.saved()), |it| it.begin_taking(journal)) else {
        return Ok(None);
    };
    let loaded = Loaded { group, ..Loaded::default() };
    let log =
        LogWriter::begin(&disk, &loaded, shared.cluster.is_some(), fastrand::u64(..)).inspect_err(|_| {
            if let Some(handover) = handover {
                handover.stop_taking(journal);
            }
        })?;
    journal.set_partial(true);
    journal.set_syncs_later();
    if handover.is_none() {
        journal.begin(group);
    }
    shared.saving.mark_again();
    tracing::info!("writing all values to {}: they are durable when that is done", path.display());
    Ok(Some(Opened { disk, log, snapshot: Manifest::default(), kept: KeptValues::Nothing, group }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use annulus_cluster::kept_values::Owners;

    #[test]
    fn writes_may_be_missing_after_any_error_but_a_passing_one() {
        let temporary = tempfile::tempdir().expect("there is space");
        let path = temporary.path().join("data");
        let disk = Directory::open(&path).expect("it can be created").expect("no other process uses it");
        let all = KeptValues::All(Owners::default());
        let most = KeptValues::Most(Owners::default());
        for (error, kept) in [
            (libc::ENOSPC, all),
            (libc::EDQUOT, all),
            (libc::EMFILE, all),
            (libc::EIO, most),
            (libc::EROFS, most),
        ] {
            disk.mark(all, Durability::Interval).expect("there is space");
            doubt(&disk, &io::Error::from_raw_os_error(error));
            assert_eq!(disk.kept_values(true).expect("it is there"), kept, "{error}");
        }
    }
}
