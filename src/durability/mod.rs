//! Values on disk: a commit log of all changes, and snapshots that replace its older part.
//!
//! Invariants: files consist of checksummed blocks, and each group of changes is one block, so a group is there as a
//! whole or not at all. A snapshot with the number N and the segments of the log from N on contain everything that was
//! saved. What was saved and cannot be read is an error; what was cut off while it was being written is dropped. This
//! module has no threads and no clocks, and uses files through [`Disk`], so that tests can let a disk fail.
//!
//! ```text
//! journal ─► CommitLog ─► log-00000007, log-00000008, …          ┐
//! store ───► write_snapshot ─► snapshot-00000007                 ┴─► load ─► store
//! ```

mod block;
mod commit_log;
mod disk;
mod load;
mod scrub;
mod snapshot;

pub use block::bytes_on_disk;
pub use commit_log::CommitLog;
pub use disk::{Disk, DiskFile};
pub use load::{LoadError, Loaded, Replay, load};
pub use scrub::scrub;
pub use snapshot::{
    NO_SEGMENT, SnapshotError, SnapshotReader, SnapshotWriter, WrittenSnapshot, write_snapshot,
};

/// The name of a segment of the commit log.
fn segment_name(number: u64) -> String {
    format!("log-{number:08}")
}

/// The name of a snapshot, which has everything that is in the segments before `number`.
fn snapshot_name(number: u64) -> String {
    format!("snapshot-{number:08}")
}

/// The name of a file until it is complete.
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

/// Removes everything that a complete snapshot has replaced.
fn remove_before<D: Disk>(disk: &D, number: u64) -> std::io::Result<()> {
    for name in disk.names()? {
        let old = number_in(&name, "log-").or_else(|| number_in(&name, "snapshot-"));
        if old.is_some_and(|old| old < number) {
            disk.remove(&name)?;
        }
    }
    Ok(())
}
