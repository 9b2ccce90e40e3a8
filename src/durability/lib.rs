//! Values on disk: a commit log of all changes, and snapshots that replace its older part.
//!
//! Invariants: files consist of checksummed blocks, and each group of changes is one block, so a group is there as a
//! whole or not at all. A snapshot with the number N and the segments of the log from N on contain everything that was
//! saved. What was saved and cannot be read is an error; what was cut off while it was being written is dropped. This
//! crate has no threads and no clocks, and uses files through [`Disk`], so that tests can let a disk fail.
//!
//! ```text
//! journal ─► LogWriter ─► CommitLog ─► log-00000007, log-00000008, …          ┐
//! store ───► SnapshotPolicy ─► SnapshotWriter ─► part-…, snapshot-00000007    ┴─► load ─► store
//! ```
//!
//! A node drives the writer and the policy from the threads of `disk`, and an engine from its callers and its one
//! thread.

mod block;
mod cell_file;
mod commit_log;
pub mod config;
mod disk;
mod format;
pub mod layout;
mod load;
mod log_reader;
mod manifest;
mod names;
mod note;
mod past;
mod policy;
mod rewinds;
mod salvage;
mod scrub;
mod segment;
mod snapshot;
mod space;
mod spares;
mod system_file;
mod tail;
mod writer;

pub use cell_file::{CellFileError, CellFileReader, CellFileWriter, NO_SEGMENT};
pub use commit_log::{BackgroundSync, CommitLog, LogState};
pub use disk::{
    Disk, DiskFile, LogDirectory, LogEnd, final_sync_error, is_full, is_passing, is_shortage, sync_error,
    unless_passing,
};
pub use load::{
    LoadError, Loaded, Replay, check_patched, has_ended, load, load_log, newest_snapshot, read_part,
};
pub use log_reader::LogReader;
pub use manifest::{Manifest, Part};
pub use names::{backlog_in, backlog_name, holds_values, segment_in, segment_name};
pub use note::Note;
pub use past::{KeptLog, LogCut, LoggedFlush, precedes, snapshot_in, stamp_of};
pub use policy::{SnapshotPolicy, retry_pause};
pub use salvage::salvage;
pub use scrub::scrub;
pub use segment::{NextSegment, PreparedSegment};
pub use snapshot::{SnapshotSizes, SnapshotStep, SnapshotWriter};
pub use space::Space;
pub use spares::{keep_as_spare, remove_spares};
pub use tail::{LogEnding, LogTail};
pub use writer::{Group, LogWriter};
