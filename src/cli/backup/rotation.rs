//! The backups in a directory, and which of them `--keep` removes.
//!
//! Invariant: a backup is removed only after the new one was read back, and unasked only if the new one has at least
//! half of its keys and of its bytes. A cluster that has lost its data still answers, and its nightly backups would
//! otherwise replace all good ones within days.

use std::collections::BTreeMap;
use std::io;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};

use bytesize::ByteSize;

use super::source::{KeySource, Selection};
use crate::clock::wall_time;
use crate::output::CliError;
use annulus_backup::{BACKUP_PREFIX, FileEntry, directory_of, remove_backup};

/// The backups in a directory, the newest first. They are named by their times in milliseconds since 1970.
pub(super) fn backups_in(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let dated =
        |path: PathBuf| Some((path.file_name()?.to_str()?.strip_prefix(BACKUP_PREFIX)?.parse().ok()?, path));
    let paths = directory.read_dir()?.flatten().map(|entry| entry.path());
    Ok(paths.filter_map(dated).collect::<BTreeMap<u64, _>>().into_values().rev().collect())
}

/// What a backup would restore now: keys that have expired do not count.
#[derive(Default)]
struct Worth {
    keys: u64,
    bytes: u64,
}

impl Worth {
    /// Adds the keys of a backup, up to an error.
    fn add(&mut self, path: &Path) -> Result<(), CliError> {
        let now = wall_time();
        for found in KeySource::of_file(path)?.keys(&Selection::default())? {
            if let FileEntry::Key(saved) = found?
                && saved.expires_at.is_none_or(|at| at > now)
            {
                self.keys += 1;
                self.bytes += (saved.key.len() + saved.value.len()) as u64;
            }
        }
        Ok(())
    }
}

impl std::fmt::Display for Worth {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(out, "{} keys with {}", self.keys, ByteSize(self.bytes).display().iec())
    }
}

/// Removes the oldest backups beside the `new` one until `keep` are left; never that one, whatever the clock says.
pub(super) fn remove_old(new: &Path, keep: NonZeroUsize, allows_smaller: bool) -> Result<(), CliError> {
    let remain = |why: &dyn std::fmt::Display| {
        CliError::Part(format!("the backup was written, but old ones remain: {why}"))
    };
    let backups = backups_in(directory_of(new)).map_err(|error| remain(&error))?;
    let surplus: Vec<_> =
        backups.iter().filter(|path| path.file_name() != new.file_name()).skip(keep.get() - 1).collect();
    let mut present = Worth::default();
    let mut reasons = Vec::new();
    if !surplus.is_empty() {
        present.add(new).map_err(|error| remain(&error))?;
    }
    for path in surplus {
        let mut old = Worth::default();
        // A damaged backup counts as far as it can be read. One that cannot be opened may be of a later release.
        let unread = if allows_smaller { None } else { old.add(path).err() };
        if old.keys > 2 * present.keys || old.bytes > 2 * present.bytes {
            reasons.push(format!("{} has {old}, and the new one only {present}", path.display()));
        } else if let Some(error) = unread.filter(|_| old.keys == 0) {
            reasons.push(error.to_string());
        } else {
            remove_backup(path)
                .map_err(|error| remain(&format!("cannot remove {}: {error}", path.display())))?;
        }
    }
    match reasons.first() {
        None => Ok(()),
        Some(reason) => Err(remain(&format!(
            "{reason}. If the cluster has lost keys, restore them; if all is well, run this once with --allow-smaller"
        ))),
    }
}
