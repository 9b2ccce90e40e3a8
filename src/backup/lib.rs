//! Backups: copies all keys of a running cluster to a file, and writes the keys of a file to a running cluster.
//!
//! Invariants: a backup is the state of one moment while it was made, unless its description has no moment. After the
//! description it has [pages](annulus_durability) of values only. Keys are restored by new writes, so a backup
//! cannot change what a cluster knows about versions and removals.
//!
//! ```text
//! node or mirror ── capture ───────────┐
//! ring ── scan, changes ──► spool ─────┼─► file ──► KeyFile ──► Restorer ── put ──► cluster
//! surviving nodes ──► Merge ───────────┘              ▲            ▲
//!                                                  RDB file        │
//! directories of nodes ──► Merge ──────────────────────────────────┘
//! ```
//! The native protocol has only strings, so collections are read and written with the commands in `command::dump`.

mod blocks;
mod capture;
mod change;
mod checksummed;
mod commands;
mod copy;
mod decoded;
mod description;
mod dialect;
mod draft;
mod fetch;
mod file;
mod incremental;
mod known;
mod layers;
mod libraries;
mod members;
mod merge;
mod rdb;
mod reader;
mod restore;
mod ring;
mod saved_key;
mod scripts;
mod source;
mod spool;
mod store;
mod transfer;

pub use change::Change;
pub use change::{BackupError, KeysDone, Torn};
pub use commands::{Commands, is_of_collection};
pub use copy::Copied;
pub use copy::back_up;
pub use decoded::{DecodedKeys, DecodedKeysWriter};
pub use description::{BackupDescription, SavedUsers};
pub use dialect::for_clients;
pub use draft::{BACKUP_PREFIX, FileDraft, directory_of, remove_abandoned, remove_backup};
pub use file::{
    BEGINNING_BYTES, FileEntry, Found, KeyFile, KeyFileError, LeftOut, PassedOver, check_beginning,
    is_rdb_file,
};
pub use incremental::back_up_changes;
pub use incremental::{Earlier, is_incremental, open_incremental};
pub use layers::Unmet;
pub use libraries::{RestoredLibraries, SavedLibrary, read_libraries, restore_libraries};
pub use members::{Members, at_once};
pub use merge::{CellOrigin, DifferentClusters, MemberOrigin, Merge, MergeStanding, MergedKeys};
pub use rdb::{RdbError, RdbReader};
pub use restore::{Existing, KEYS_AT_ONCE, Limit, RestoreError, Restored, Restorer, find_absent};
pub use saved_key::SavedKey;
pub use scripts::{read_scripts, restore_scripts};
pub use source::{AllKeys, FollowedKeys};
pub use transfer::{read_command, receive_line, receive_snapshot};
