//! Saves the changes of the store: writes the commit log, begins snapshots, and loads both when the node starts.
//!
//! Invariant: only this crate uses the files of values, and an event loop waits for nothing but a quick write of a
//! short group. After an error of the disk its content is unknown: nothing further is acknowledged, and the node stops.
//!
//! ```text
//! workers ─► journal ─┬─► a short group: the worker itself ──┬─► commit log ◄─ sync: syncs it now and then
//!    ▲                └─► any other group: the log writer ───┘       ▲
//!    └── wake ◄──────────────────────────────┘                      files: segments, snapshots, checks, markers
//! ```

#![expect(missing_docs, reason = "no user sees this crate, and its fields and accessors name themselves")]

mod backlog;
pub mod config;
mod damage;
mod earlier;
mod files;
mod gathering;
mod history;
mod history_limits;
pub mod inspect;
mod keeper;
mod loading;
pub mod locks;
pub mod log_catch_up;
mod log_writer;
mod node_log;
mod open_log;
mod pace;
mod quarantine;
mod scrubs;
pub mod shortfall;
mod snapshots;
mod switch;
mod write_pace;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use annulus_cluster::kept_values::KeptValues;
use annulus_core::config::Durability;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::WallTime;
use annulus_durability::layout::{check_formats, names_in};
use annulus_durability::{Disk, LoadError, LogDirectory, LogWriter, Manifest, is_shortage, newest_snapshot};
use annulus_machine::clock::Clock;
use annulus_machine::files::{VALUES, is_permanent};
use annulus_shared::Shared;
use annulus_shared::mirror::handover::LeftFiles;
use annulus_shared::saving::Doubt;

pub use damage::Remedies;
pub use files::Directory;
pub use history_limits::resume_history_limits;
pub use inspect::{PastState, PastValues, adopt_values, read_values};
pub use loading::expired_in_ring;
pub use switch::save_while_wanted;

/// How often a starting node logs how much it has loaded.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// Why a node cannot use its values.
#[derive(Debug, thiserror::Error)]
pub enum ValuesError {
    /// The directory cannot be used.
    #[error("cannot use {path}: {source}")]
    Directory {
        /// The directory.
        path: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
    /// The directory has none.
    #[error("{0} has no values: give the --data-dir of a node that has saved its values")]
    NoValues(PathBuf),
    /// Another process uses it.
    #[error("{0} is in use by another process: stop that one, or give this node another --data-dir")]
    InUse(PathBuf),
    /// Its values cannot be loaded.
    #[error("{path}: {source}")]
    Load {
        /// The directory.
        path: PathBuf,
        /// The error.
        source: LoadError,
    },
    /// The state of a time cannot be put together, for this reason.
    #[error("{0}")]
    NotKept(String),
    /// The directory is a copy of one that was in use.
    #[error(
        "{0} was copied while its node ran or after it was killed, so writes may be missing. Put the original back, or \
         remove the directory: then the node gets its data from the others. If nothing was written since, run `annulus \
         inspect --adopt` for this --data-dir"
    )]
    Copied(PathBuf),
    /// A node of a cluster that saves nothing has values, which may be the only copy.
    #[error(
        "{0} has saved values, and this node would neither load nor save them: its cluster's durability is none, and \
         CONFIG SET lasts only until a node stops. To keep them, start it with --durability always or interval. To do \
         without them, move {0} away: the node then recovers from the other replicas, so check first that `annulus \
         cluster status` shows them as active"
    )]
    Unused(PathBuf),
}

impl ValuesError {
    /// Whether the system has lacked descriptors, threads or memory, which says nothing about the values.
    fn is_shortage(&self) -> bool {
        match self {
            Self::Directory { source, .. } => is_shortage(source),
            Self::Load { source, .. } => source.is_shortage(),
            _ => false,
        }
    }
}

/// The files of a store that was loaded.
pub struct Opened {
    disk: Directory,
    log: LogWriter<Directory>,
    snapshot: Manifest,
    /// What a node of a cluster has of the values that it acknowledged.
    pub kept: KeptValues,
    /// The last group that was loaded.
    pub group: u64,
}

/// Notes in `percent` how much was loaded of so many bytes, and logs it now and then.
fn progress(clock: Clock, total: u64, percent: &AtomicU64) -> impl FnMut(usize) {
    let mut loaded = 0;
    let mut logged_at = clock.now();
    move |bytes| {
        loaded += bytes as u64;
        percent.store(loaded * 100 / total.max(1), Ordering::Relaxed);
        if clock.now() >= logged_at.after(PROGRESS_INTERVAL) {
            logged_at = clock.now();
            tracing::info!("loading values: {} of {} MiB", loaded >> 20, total >> 20);
        }
    }
}

/// The hash seed of the snapshot in a node's directory. With the same one the store is filled shard after shard, which
/// is faster, and the next snapshot can keep parts. Errors are left to [`open`].
pub fn saved_hash_seed(directory: &Path) -> Option<u64> {
    let path = Some(directory.join(VALUES)).filter(|path| path.is_dir())?;
    newest_snapshot(&Directory::open(&path).ok()??).ok()?.hash_seed
}

/// Makes the refusals of [`open`] that need no loading. Changes nothing.
///
/// # Errors
/// [`ValuesError`].
pub fn check(directory: &Path, durability: Durability, is_member: bool) -> Result<(), ValuesError> {
    let path = directory.join(VALUES);
    let failed = |source| ValuesError::Directory { path: path.clone(), source };
    check_formats(&path).map_err(failed)?;
    let is_expected = !path.exists() || Directory::is_void(&path) || Directory::is_paused(&path);
    if is_member
        && durability == Durability::None
        && !is_expected
        && !names_in(&path).map_err(failed)?.is_empty()
    {
        return Err(ValuesError::Unused(path));
    }
    Ok(())
}

/// Loads the store from the node's directory, and begins to record its changes; `None` if nothing is to be saved.
/// Values that lack changes, or are going to, are set aside.
///
/// # Errors
/// [`ValuesError`].
pub fn open(
    directory: &Path,
    shared: &Shared,
    remedies: Remedies,
    clock: Clock,
) -> Result<Option<Opened>, ValuesError> {
    let store = &shared.store;
    let durability = shared.saving.wanted();
    let percent = &shared.saving.loaded_percent;
    let process = shared.cluster.as_ref().map(|cluster| cluster.own.process_id);
    let path = directory.join(VALUES);
    let failed = |source| ValuesError::Directory { path: path.clone(), source };
    check(directory, durability, process.is_some())?;
    let saves = durability != Durability::None;
    // The directory of a node that saves nothing may be read-only.
    if !saves && !has_values(directory) {
        return Ok(None);
    }
    let disk = Directory::open(&path).map_err(failed)?.ok_or_else(|| ValuesError::InUse(path.clone()))?;
    // The previous files of a mirror's member lack only a copy.
    let is_stale =
        disk.restore_previous().map_err(failed)? && shared.mirror.is_none() || Directory::is_paused(&path);
    if is_stale || !saves {
        let why = if is_stale { "they lack later changes" } else { "this node has --durability none" };
        let quarantine = disk.set_aside().map_err(failed)?;
        tracing::warn!(
            "set the saved values aside, because {why}: `annulus restore {}` writes them to a node",
            quarantine.display()
        );
    }
    if Directory::is_void(&path) {
        disk.void().and_then(|()| disk.validate()).map_err(failed)?;
    }
    if !saves {
        return Ok(None);
    }
    let begun = clock.now();
    let is_new = disk.names().map_err(failed)?.is_empty();
    if is_new {
        disk.forget_history().map_err(failed)?;
    } else {
        if process.is_none() && !remedies.accepts_loss {
            shortfall::check_copy(directory)?;
        }
        shortfall::warn_of_copy(directory, &disk);
    }
    let progress = progress(clock, disk.file_bytes().map_err(failed)?, percent);
    let backlog_bytes = backlog::loaded_bytes_max(shared);
    let now = clock.wall();
    let (loaded, backlog) =
        loading::load_on_all_cores(&disk, loading::loader(shared, now), backlog_bytes, progress)
            .inspect_err(|error| doubt_if_unsaved(&disk, error))
            .or_else(|error| {
                damage::go_on(error, &disk, shared, remedies, now).map(|it| (it, Default::default()))
            })
            .map_err(|source| ValuesError::Load { path: path.clone(), source })?;
    seeded_bug!(ExpiredDroppedAtLoad =>
        store.expiry().sweep(&mut annulus_store::Sweeper::new(0, 1), clock.wall(), usize::MAX));
    if !is_new {
        let seconds = clock.now().nanos_since(begun) as f64 / 1e9;
        tracing::info!("loaded {} keys from {} in {seconds:.1} s", store.live_len(), path.display());
    }
    if process.is_some() && !loaded.has_ended && disk.is_copy().map_err(failed)? {
        return Err(ValuesError::Copied(path));
    }
    let kept = match process {
        Some(_) => disk.kept_values(loaded.has_ended).map_err(failed)?,
        None => KeptValues::Nothing,
    };
    if !record_member(&disk, shared, kept, remedies).map_err(failed)? {
        disk.validate().map_err(failed)?;
        drop((disk, store.clear()));
        return open(directory, shared, remedies, clock);
    }
    // From now on it depends on the setting of this process what a loss of power costs. What is missing stays missing,
    // however this process ends.
    disk.mark(kept.loaded_by(process), durability).map_err(failed)?;
    let begin = || LogWriter::begin(&disk, &loaded, process.is_some(), fastrand::u64(..));
    let log = disk.reserve().spend(0, begin).map_err(failed)?;
    match &shared.mirror {
        Some(mirror) => mirror.handover.continue_loaded(loaded.group, backlog, store.journal()),
        None => store.journal().begin(loaded.group),
    }
    if durability == Durability::Interval {
        store.journal().set_syncs_later();
    }
    settle_loaded(&disk, shared, now);
    Ok(Some(Opened { disk, log, snapshot: loaded.snapshot, kept, group: loaded.group }))
}

/// Makes the changes of loaded values that the journal must get.
fn settle_loaded(disk: &Directory, shared: &Shared, now: WallTime) {
    let store = &shared.store;
    if shared.has_all_keys()
        && let Some(resolved) = locks::resolve_locks(store)
    {
        tracing::warn!("{}: {resolved}", disk.path().display());
    }
    if shared.cluster.is_none() {
        store.loading().remove_expired(now);
    }
}

/// Loading syncs what a killed process has left in the system's cache. If that has failed, the system may drop it.
fn doubt_if_unsaved(disk: &Directory, error: &LoadError) {
    if let LoadError::Unusable { source, .. } = error
        && !is_permanent(source)
    {
        switch::doubt(disk, source);
    }
}

/// Whether a node's directory has files of values that a start would load.
pub fn has_values(directory: &Path) -> bool {
    let path = directory.join(VALUES);
    !Directory::is_void(&path)
        && !Directory::is_paused(&path)
        && names_in(&path).is_ok_and(|names| !names.is_empty())
}

/// Prepares for the recovery of a cluster's node, which may drop the values that it has loaded. Returns `false` if it
/// must drop them now, and has set them aside.
fn record_member(
    disk: &Directory,
    shared: &Shared,
    kept: KeptValues,
    remedies: Remedies,
) -> io::Result<bool> {
    let Some(cluster) = &shared.cluster else { return Ok(true) };
    if disk.is_salvaged()? {
        let doubt = Doubt { is_damaged: true, accepts_loss: remedies.accepts_loss, ..Doubt::default() };
        shared.saving.set_doubt(doubt);
    }
    if shared.mirror.as_ref().is_some_and(|mirror| mirror.handover.left_files() == LeftFiles::Load) {
        return Ok(true);
    }
    // Values without a mark are those of an unfinished recovery, which other nodes have too, or of a standalone node.
    let topology = &cluster.snapshot().topology;
    let is_new =
        topology.nodes.get(&cluster.own.node).is_some_and(|node| node.process_id == cluster.own.process_id);
    // Loading has made dead cells of expired values.
    let has_no_keys = shared.store.live_len() + shared.store.dead_len() == 0;
    if kept != KeptValues::Nothing || !is_new && remedies.has_replicas || has_no_keys {
        return Ok(true);
    }
    // The nodes with which a cluster opens count as complete at once. If one of them brought keys, a majority of empty
    // replicas would answer that these do not exist.
    let is_foreign = !topology.open || is_new && topology.nodes.len() > 1;
    let path = disk.path().display();
    let quarantine = if is_foreign { disk.set_aside()? } else { disk.quarantine(quarantine::OUTDATED)? };
    let quarantine = quarantine.display();
    if is_foreign {
        tracing::warn!(
            "{path} has values that are not of this cluster: the node starts without them, and `annulus restore \
             {quarantine}` writes them to the cluster"
        );
    } else {
        tracing::warn!(
            "{path} has values that this node may drop, because it has not saved them for this cluster: the files stay \
             in {quarantine}, until you remove it"
        );
    }
    Ok(!is_foreign)
}
