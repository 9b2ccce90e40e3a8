//! Keeps the files that a mirror's member had before a copy, so that an undo reaches back across that copy.
//!
//! Invariant: each numbered directory in `earlier` has links to the history and the values up to one copy, and no node
//! loads it. These directories are older than the history, so they are the first to go, each as a whole.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use crate::files::Directory;
use crate::history::{HISTORY, Keeping, completed_at, files_in};
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::WallTime;
use annulus_durability::{Disk, is_shortage, precedes};
use annulus_machine::files::{VALUES, create_directory, sync_path};

/// The name of the directory, beside that of the values.
const EARLIER: &str = "earlier";

/// The name of a directory in it that is being filled or removed.
const UNFINISHED: &str = "unfinished";

fn numbers_in(earlier: &Path) -> io::Result<Vec<u64>> {
    let mut numbers: Vec<u64> = files_in(earlier)?.keys().filter_map(|name| name.parse().ok()).collect();
    numbers.sort_unstable();
    Ok(numbers)
}

/// The directories in a `--data-dir`, the oldest first. Each is laid out like a `--data-dir`.
pub(super) fn earlier_in(data_dir: &Path) -> Vec<PathBuf> {
    let earlier = data_dir.join(EARLIER);
    numbers_in(&earlier).into_iter().flatten().map(|number| earlier.join(number.to_string())).collect()
}

/// The space that only the files in a directory take.
fn bytes_in(directory: &Path) -> u64 {
    files_in(directory)
        .iter()
        .flatten()
        .filter(|(_, file)| file.nlink() == 1)
        .map(|(_, file)| file.len())
        .sum()
}

/// Removes one of the directories, so that no reader finds a part of it.
fn remove(path: &Path) -> io::Result<()> {
    let unfinished = path.with_file_name(UNFINISHED);
    let _ = fs::remove_dir_all(&unfinished);
    // A full disk may have no room for a new name.
    fs::remove_dir_all(if fs::rename(path, &unfinished).is_ok() { &unfinished } else { path })
}

impl Directory {
    pub(super) fn earlier(&self) -> Vec<PathBuf> {
        self.path().parent().map(earlier_in).unwrap_or_default()
    }

    /// Links the values and their history, which a copy is going to replace.
    pub(super) fn add_to_earlier(&self) -> io::Result<()> {
        seeded_bug!(CopyErasesHistory => return Ok(()));
        let earlier = self.path().with_file_name(EARLIER);
        let unfinished = earlier.join(UNFINISHED);
        let values = self.names()?;
        let _ = fs::remove_dir_all(&unfinished);
        let history = match files_in(&self.path().with_file_name(HISTORY)) {
            Err(error) if is_shortage(&error) => return Err(error),
            files => files.unwrap_or_default(),
        };
        let history: Vec<String> = history.into_keys().filter(|name| !values.contains(name)).collect();
        for (directory, names) in [(HISTORY, history), (VALUES, values)] {
            let from = self.path().with_file_name(directory);
            let to = unfinished.join(directory);
            create_directory(&to)?;
            for name in names.into_iter().filter(|name| precedes(name, u64::MAX)) {
                fs::hard_link(from.join(&name), to.join(&name))?;
            }
            sync_path(&to)?;
        }
        let number = numbers_in(&earlier)?.last().map_or(1, |last| last.saturating_add(1));
        fs::rename(unfinished, earlier.join(number.to_string()))?;
        sync_path(&earlier)
    }

    /// Removes the oldest directory; returns whether there was one.
    pub(super) fn give_up_earliest(&self) -> bool {
        self.earlier().first().is_some_and(|path| remove(path).is_ok())
    }

    /// Removes the directories that are not to be kept at `now`. One that stays is found again the next time.
    pub(super) fn shorten_earlier(&self, keeping: Keeping, now: WallTime) {
        let mut bytes = bytes_in(&self.path().with_file_name(HISTORY));
        for path in self.earlier().iter().rev() {
            bytes += bytes_in(&path.join(HISTORY)) + bytes_in(&path.join(VALUES));
            let Ok(made) = fs::metadata(path) else { continue };
            if !keeping.is_on() || keeping.is_exceeded(bytes, completed_at(&made), now) {
                let _ = remove(path);
            }
        }
    }
}
