//! Backups: copies all keys of a running cluster to a file, and writes the keys of a file to a running cluster.
//!
//! Invariants: for each key, a backup has a value that the key had while the backup was made, and everything that was
//! acknowledged before. It has [pages](crate::durability) of values only. Keys are restored by new writes, so a
//! backup cannot change what a cluster knows about versions and removals.
//!
//! ```text
//! cluster ── scan, get ──► back_up ──► file ──► KeyFile ──► Restorer ── put ──► cluster
//!                          an RDB file of Redis ───┘
//! ```

mod copy;
mod crc64;
mod file;
mod incremental;
mod layers;
mod rdb;
mod restore;
mod saved_key;

pub use copy::{BackupError, Copied, back_up};
pub use file::{Found, KeyFile, KeyFileError, LeftOut};
pub use incremental::{Earlier, back_up_changes, create_new, is_incremental, open_incremental};
pub use rdb::{RdbError, RdbReader};
pub use restore::{Existing, RestoreError, Restored, Restorer};
pub use saved_key::SavedKey;
