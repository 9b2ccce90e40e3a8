//! Values on disk: a commit log of all changes, and snapshots that replace its older part.
//!
//! Invariants: files consist of checksummed blocks, and each group of changes is one block, so a group is there as a
//! whole or not at all. A snapshot with the number N and the segments of the log from N on contain everything that was
//! saved. What was saved and cannot be read is an error; what was cut off while it was being written is dropped. This
//! module has no threads and no clocks, and uses files through [`Disk`], so that tests can let a disk fail.
//!
//! ```text
//! journal ─► CommitLog ─► log-00000007, log-00000008, …          ┐
//! store ───► Snapshot ─► part-…, listed by snapshot-00000007     ┴─► load ─► store
//! ```

mod block;
mod commit_log;
mod disk;
mod load;
mod manifest;
mod pages;
mod scrub;
mod snapshot;

pub use block::bytes_on_disk;
pub use commit_log::CommitLog;
pub use disk::{Disk, DiskFile};
pub use load::{LoadError, Loaded, Replay, load, load_log, newest_snapshot, read_part};
pub use manifest::{Manifest, Part};
pub use pages::{NO_SEGMENT, PageError, PageReader, PageWriter};
pub use scrub::scrub;
pub use snapshot::{Progress, Snapshot, SnapshotSizes};

/// The name of a segment of the commit log.
fn segment_name(number: u64) -> String {
    format!("log-{number:08}")
}

/// The name of the manifest of a snapshot, which has everything that is in the segments before `number`.
fn snapshot_name(number: u64) -> String {
    format!("snapshot-{number:08}")
}

/// What the names of parts begin with.
const PART: &str = "part-";

/// The name of a part that a snapshot has written.
fn part_name(snapshot: u64, index: u64) -> String {
    format!("{PART}{snapshot:08}-{index:04}")
}

/// The name of a manifest until it is complete.
const UNFINISHED: &str = "unfinished";

/// The number in a file's name.
fn number_in(name: &str, prefix: &str) -> Option<u64> {
    let number = name.strip_prefix(prefix)?.parse().ok()?;
    (format!("{prefix}{number:08}") == name).then_some(number)
}

/// Whether an operation has failed because the disk has no space.
#[must_use]
pub fn is_full(error: &std::io::Error) -> bool {
    matches!(error.kind(), std::io::ErrorKind::StorageFull | std::io::ErrorKind::QuotaExceeded)
}

/// Removes everything that a complete snapshot has replaced, and what incomplete ones have left.
fn remove_replaced<D: Disk>(disk: &D, snapshot: &Manifest) -> std::io::Result<()> {
    let listed: std::collections::BTreeSet<String> = snapshot.parts.iter().map(Part::name).collect();
    for name in disk.names()? {
        let old = number_in(&name, "log-").or_else(|| number_in(&name, "snapshot-"));
        let is_unlisted = name.starts_with(PART) && !listed.contains(&name);
        if old.is_some_and(|old| old < snapshot.segment) || is_unlisted || name == UNFINISHED {
            disk.remove(&name)?;
        }
    }
    Ok(())
}
