//! What a starting node does if its files are damaged or missing.
//!
//! Invariant: it goes on without acknowledged writes only if other replicas have them, or the operator has accepted the
//! loss. The files are kept in another directory first. If the process ends meanwhile, the next one finds the damage
//! again.

use std::io;

use crate::cluster::kept_values::KeptValues;
use crate::durability::{CommitLog, LoadError, Loaded, SnapshotSizes, SnapshotStep, SnapshotWriter, salvage};
use crate::server::disk::files::Directory;
use crate::server::shared::Shared;
use crate::store::Loader;

/// What lets a node go on.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Remedies {
    /// Other nodes have its keys.
    pub(crate) has_replicas: bool,
    /// The operator has said so.
    pub(crate) accepts_loss: bool,
}

/// Goes on after loading has failed, if that is allowed. Returns where the log continues.
///
/// # Errors
/// That error, or an I/O error.
pub(super) fn go_on(
    error: LoadError,
    disk: &Directory,
    shared: &Shared,
    Remedies { has_replicas, accepts_loss }: Remedies,
) -> Result<Loaded, LoadError> {
    let goes_on = match &error {
        LoadError::Io(_) | LoadError::Unusable { .. } => false,
        // Somebody has removed it, and may be able to put it back.
        LoadError::Missing(_) => accepts_loss,
        LoadError::Damaged { .. } | LoadError::Unreadable(_) => accepts_loss || has_replicas,
    };
    if !goes_on {
        return Err(error);
    }
    let aside = disk.keep_aside()?;
    let (path, found, aside) = (disk.path().display(), error.finding(), aside.display());
    shared.store.drop_unowned(0, usize::MAX / 2, |_| false);
    if has_replicas {
        // What can be read may lack a removal whose tombstone the others have collected.
        tracing::error!(
            "{path}: {found}: recovering all values from other nodes; check the disk, then remove {aside}"
        );
        disk.void().and_then(|()| disk.validate())?;
        return Ok(Loaded::default());
    }
    let loaded = keep_what_is_left(disk, shared)?;
    tracing::error!(
        "{path}: {found}: going on with the {} keys that can be read, of which some may be outdated or were removed; \
         the old files are in {aside}",
        shared.store.live_len()
    );
    Ok(loaded)
}

/// Loads what can be read, and replaces the files by a snapshot of it.
fn keep_what_is_left(disk: &Directory, Shared { store, cluster, saving, .. }: &Shared) -> io::Result<Loaded> {
    if let KeptValues::All(owners) = disk.kept_values(true)? {
        disk.mark(KeptValues::Most(owners), saving.wanted())?;
    }
    let mut loader = Loader::new(store, cluster.is_some());
    let mut loaded = salvage(disk, &mut loader)?;
    loader.finish();
    CommitLog::begin(disk.clone(), &loaded, fastrand::u64(..))?.end()?;
    loaded.segment += 1;
    let (sizes, seed) = (SnapshotSizes::of(store), fastrand::u64(..));
    let mut snapshot =
        SnapshotWriter::begin(disk.clone(), store, &mut loaded.snapshot, loaded.segment, sizes, seed);
    loop {
        if let SnapshotStep::Complete(snapshot) = snapshot.advance(store, loaded.group)? {
            return Ok(Loaded { snapshot, has_ended: true, ..loaded });
        }
    }
}
