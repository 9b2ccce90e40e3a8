//! What a starting node does if its files are damaged or missing.
//!
//! Invariant: it goes on without acknowledged writes only if other replicas have them, or the operator has accepted the
//! loss. The files are kept in another directory first. If the process ends meanwhile, the next one finds the damage
//! again. Whether other replicas have the writes is not known yet, so a node that has some keeps what it can read, and
//! its recovery decides about that.

use std::io;

use crate::files::Directory;
use crate::loading::loader;
use crate::quarantine::DAMAGED;
use annulus_cluster::kept_values::KeptValues;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::WallTime;
use annulus_durability::{
    CommitLog, LoadError, Loaded, SnapshotSizes, SnapshotStep, SnapshotWriter, salvage,
};
use annulus_shared::Shared;

/// What lets a node go on.
#[derive(Clone, Copy, Debug)]
pub struct Remedies {
    /// Other nodes have its keys.
    pub has_replicas: bool,
    /// The operator has said so.
    pub accepts_loss: bool,
}

impl Remedies {
    /// Whether a node goes on after loading has failed with this error.
    pub const fn get_over(self, error: &LoadError) -> bool {
        match error {
            LoadError::Io(_) | LoadError::Unusable { .. } => false,
            // Somebody has removed it, and may be able to put it back.
            LoadError::Missing(_) => self.accepts_loss,
            LoadError::Damaged { .. } | LoadError::Unreadable(_) | LoadError::Unpatched(_) => {
                self.accepts_loss || self.has_replicas
            }
        }
    }
}

/// Goes on after loading has failed, if that is allowed. Returns where the log continues.
///
/// # Errors
/// That error, or an I/O error.
pub(super) fn go_on(
    error: LoadError,
    disk: &Directory,
    shared: &Shared,
    remedies: Remedies,
    now: WallTime,
) -> Result<Loaded, LoadError> {
    if !remedies.get_over(&error) {
        return Err(error);
    }
    let quarantine = disk.quarantine(DAMAGED)?;
    let path = disk.path().display();
    let found = error.finding();
    let quarantine = quarantine.display();
    shared.store.replica().drop_unowned(0, usize::MAX / 2, |_| false);
    let kept = disk.kept_values(true)?;
    if remedies.has_replicas {
        tracing::error!(
            "{path}: {found}: recovering all values from other nodes; check the disk, then remove {quarantine}"
        );
        let (KeptValues::Most(owners) | KeptValues::All(owners)) = kept else {
            // The node was recovering, so nothing depends on these files.
            disk.void().and_then(|()| disk.validate())?;
            return Ok(Loaded::default());
        };
        seeded_bug!(DamagedTrusted => return Ok(keep_what_is_left(disk, shared, now)?));
        disk.mark_salvaged(owners)?;
        return Ok(keep_what_is_left(disk, shared, now)?);
    }
    if let KeptValues::All(owners) = kept {
        disk.mark(KeptValues::Most(owners), shared.saving.wanted())?;
    }
    let loaded = keep_what_is_left(disk, shared, now)?;
    tracing::error!(
        "{path}: {found}: going on with the {} keys that can be read, of which some may be outdated or were removed; \
         the old files are in {quarantine}",
        shared.store.live_len()
    );
    Ok(loaded)
}

/// Loads what can be read, and replaces the files by a snapshot of it.
fn keep_what_is_left(disk: &Directory, shared: &Shared, now: WallTime) -> io::Result<Loaded> {
    let store = &shared.store;
    let mut loader = loader(shared, now);
    let mut loaded = salvage(disk, &mut loader)?;
    loader.finish();
    CommitLog::begin(disk.clone(), &loaded, fastrand::u64(..))?.end()?;
    loaded.segment += 1;
    let sizes = SnapshotSizes::of(store);
    let seed = fastrand::u64(..);
    let mut snapshot =
        SnapshotWriter::begin(disk.clone(), store, &mut loaded.snapshot, loaded.segment, sizes, seed);
    loop {
        if let SnapshotStep::Complete(snapshot) = snapshot.advance(store, loaded.group)? {
            return Ok(Loaded { snapshot, has_ended: true, ..loaded });
        }
    }
}
