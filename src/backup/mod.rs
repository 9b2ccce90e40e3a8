//! Backups: copies all keys of a running cluster to a file, and writes the keys of a file to a running cluster.
//!
//! Invariants: for each key, a backup has a value that the key had while the backup was made, and everything that was
//! acknowledged before, unless it was merged from the survivors of a lost majority. After its description it has
//! [pages](crate::durability) of values only. Keys are restored by new writes, so a backup cannot change what a cluster
//! knows about versions and removals.
//!
//! ```text
//! cluster ── scan, get ──► back_up ──► file ──► KeyFile ──► Restorer ── put ──► cluster
//!                                       ▲         ▲            ▲
//! surviving nodes ──► Merge ────────────┘     RDB file         │
//! their directories ──► Merge ─────────────────────────────────┘
//! ```
//! The native protocol has only strings, so collections are read and written with the commands in `command::dump`.

mod checksummed;
mod commands;
mod copy;
mod description;
mod draft;
mod fetch;
mod file;
mod incremental;
mod layers;
mod libraries;
mod merge;
mod rdb;
mod restore;
mod saved_key;
mod store;

pub(crate) use commands::{Commands, is_of_collection};
pub use copy::{BackupError, Copied, KeysDone, back_up, back_up_keys};
pub use description::{BackupDescription, SavedUsers};
pub use draft::{BACKUP_PREFIX, FileDraft, directory_of, remove_abandoned, remove_backup};
pub use file::{
    BEGINNING_BYTES, FileEntry, Found, KeyFile, KeyFileError, LeftOut, PassedOver, check_beginning,
};
pub use incremental::{Earlier, back_up_changes, is_incremental, open_incremental};
pub use libraries::{RestoredLibraries, SavedLibrary, read_libraries, restore_libraries};
pub use merge::{CellOrigin, DifferentClusters, MemberOrigin, Merge, MergeStanding, MergedKeys};
pub use rdb::{RdbError, RdbReader};
pub use restore::{
    Existing, KEYS_AT_ONCE, Limit, RestoreError, Restored, Restorer, count_absent, find_absent,
};
pub use saved_key::SavedKey;
