//! Keeps files of values that a node is about to replace: for the operator, or until their successors are complete.
//!
//! Invariant: the files are linked elsewhere before they are removed, and what was kept for the operator is never
//! replaced. A process that ends in between leaves the originals, and the next one continues with the same directory.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use crate::files::Directory;
use crate::history::HISTORY;
use annulus_core::seeded_bug::seeded_bug;
use annulus_durability::layout::{ACKNOWLEDGED, MARKER, PREVIOUS, names_in};
use annulus_durability::{Disk, backlog_in};
use annulus_machine::files::{VALUES, create_directory, sync_path};

/// The directories in that of a node for files that are damaged, and for intact ones that it does not use any more.
pub(super) const DAMAGED: &str = "damaged";
pub(super) const OUTDATED: &str = "outdated";

impl Directory {
    /// Links all files into the directory `name` beside this one, or into `name-2`, `name-3`, … if that has other
    /// files. Returns a path that can be inspected like a `--data-dir`.
    pub(super) fn quarantine(&self, name: &str) -> io::Result<PathBuf> {
        let mut quarantine = self.path().with_file_name(name);
        let mut number = 1;
        while !has_only_links(&quarantine.join(VALUES), self.path())? {
            number += 1;
            quarantine.set_file_name(format!("{name}-{number}"));
        }
        link(names_in(self.path())?, self.path(), &quarantine.join(VALUES)).map(|()| quarantine)
    }

    /// Moves values that are not to be loaded again to [`OUTDATED`], with their history, and leaves this directory
    /// void. Returns where they are.
    pub(super) fn set_aside(&self) -> io::Result<PathBuf> {
        let quarantine = self.reserve().spend(0, || self.quarantine(OUTDATED))?;
        let history = self.path().with_file_name(HISTORY);
        if history.exists() {
            self.reserve().spend(0, || fs::rename(&history, quarantine.join(HISTORY)))?;
            sync_path(&quarantine)?;
        }
        self.void().map(|()| quarantine)
    }

    /// Keeps the files, with their marks, until the next [`validate`](Self::validate).
    pub(super) fn keep_previous(&self) -> io::Result<()> {
        self.forget_previous()?;
        link_with_marks(self.path(), &self.path().join(PREVIOUS))
    }

    /// Puts those files back if their successors are incomplete; returns whether it did.
    pub(super) fn restore_previous(&self) -> io::Result<bool> {
        let previous = self.path().join(PREVIOUS);
        if !Self::is_void(self.path()) || !previous.exists() {
            return self.forget_previous().map(|()| false);
        }
        self.void()?;
        link_with_marks(&previous, self.path())?;
        self.validate().map(|()| true)
    }

    pub(super) fn forget_previous(&self) -> io::Result<()> {
        match fs::remove_dir_all(self.path().join(PREVIOUS)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed.and_then(|()| self.sync()),
        }
    }

    /// Whether there are files that a process would load.
    pub(super) fn has_values(&self) -> io::Result<bool> {
        Ok(!Self::is_void(self.path()) && !self.names()?.is_empty())
    }
}

/// Whether each file in `directory`, if there is one, is a link to the file of the same name in `originals`.
fn has_only_links(directory: &Path, originals: &Path) -> io::Result<bool> {
    let identity = |path: PathBuf| fs::metadata(path).ok().map(|file| (file.dev(), file.ino()));
    let is_link = |name: &String| identity(directory.join(name)) == identity(originals.join(name));
    Ok(!directory.exists() || names_in(directory)?.iter().all(is_link))
}

/// Links the files of values, and those that tell a member of a mirror that these have all groups for which it counted.
fn link_with_marks(from: &Path, to: &Path) -> io::Result<()> {
    seeded_bug!(PreviousFilesUnmarked => return link(names_in(from)?, from, to));
    let marks = [ACKNOWLEDGED, MARKER].into_iter().filter(|name| from.join(name).exists());
    link(names_in(from)?.into_iter().chain(marks.map(String::from)).collect(), from, to)
}

/// Links those of these files in `from` that `to` lacks, and returns when that is on disk.
fn link(names: Vec<String>, from: &Path, to: &Path) -> io::Result<()> {
    create_directory(to)?;
    // The backlog must stay where it can be given up for its space.
    for name in names.into_iter().filter(|name| backlog_in(name).is_none()) {
        let from = from.join(&name);
        let to = to.join(&name);
        // Some file systems have no links.
        if !to.exists() && fs::hard_link(&from, &to).is_err() {
            fs::copy(&from, &to).and_then(|_| sync_path(&to))?;
        }
    }
    sync_path(to)
}
