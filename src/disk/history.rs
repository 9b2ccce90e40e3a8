//! Keeps the snapshots and the log that later snapshots replace, so that an earlier state can be restored.
//!
//! Invariant: the directory `history` has only links to files that will not change any more, and no node loads it. It
//! loses its oldest snapshot first, with the log up to the next one. It never takes space that values may need.

use std::collections::BTreeMap;
use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::files::Directory;
use annulus_core::types::WallTime;
use annulus_durability::{Disk, Manifest, precedes, snapshot_in};
use annulus_machine::files::create_directory;
use annulus_protocol::message::settings::of_node::NodeSettings;

/// The name of the directory, beside that of the values.
pub(super) const HISTORY: &str = "history";

/// How much is kept. Without either limit, nothing is.
#[derive(Clone, Copy)]
pub(super) struct Keeping {
    time: Option<Duration>,
    bytes_max: Option<u64>,
}

impl Keeping {
    pub(super) fn of(settings: &NodeSettings) -> Self {
        Self {
            time: settings.keep_log_for(),
            bytes_max: Some(settings.keep_log_bytes() as u64).filter(|it| *it > 0),
        }
    }

    pub(super) const fn is_on(self) -> bool {
        self.time.is_some() || self.bytes_max.is_some()
    }

    /// Whether the oldest of so many `bytes` must go, which were `replaced` at this time.
    pub(super) fn is_exceeded(self, bytes: u64, replaced: WallTime, now: WallTime) -> bool {
        self.time.is_some_and(|time| replaced.after(time) <= now)
            || self.bytes_max.is_some_and(|max| bytes > max)
    }
}

/// The files of the history, and the snapshots that follow its oldest one, each with the time of its completion.
pub(super) struct KeptFiles {
    path: PathBuf,
    files: BTreeMap<String, Metadata>,
    later: Vec<(Manifest, WallTime)>,
}

/// A time by which a file was written.
pub(super) fn completed_at(file: &Metadata) -> WallTime {
    WallTime(file.mtime().max(0) as u64 * 1000 + 1000)
}

pub(super) fn files_in(path: &Path) -> io::Result<BTreeMap<String, Metadata>> {
    let describe =
        |entry: fs::DirEntry| Some((entry.file_name().into_string().ok()?, entry.metadata().ok()?));
    Ok(path.read_dir()?.flatten().filter_map(describe).collect())
}

impl Directory {
    /// Removes the oldest part of the history; returns whether there was one.
    pub(super) fn give_up_oldest_history(&self) -> bool {
        let oldest = self.history().map(|history| history.oldest()).unwrap_or_default();
        remove(&oldest);
        oldest.first().is_some_and(|path| !path.exists())
    }

    fn history_path(&self) -> PathBuf {
        self.path().with_file_name(HISTORY)
    }

    pub(super) fn has_history(&self) -> bool {
        self.history_path().exists() || !self.earlier().is_empty()
    }

    /// Links the files that a snapshot which begins with `segment` is going to replace.
    pub(super) fn add_to_history(&self, segment: u64) -> io::Result<()> {
        let history = self.history_path();
        create_directory(&history)?;
        for name in self.names()?.iter().filter(|name| precedes(name, segment)) {
            // A file of that name may be from before the values were replaced by a copy.
            let _ = fs::remove_file(history.join(name));
            fs::hard_link(self.path().join(name), history.join(name))?;
        }
        Ok(())
    }

    pub(super) fn forget_history(&self) -> io::Result<()> {
        match fs::remove_dir_all(self.history_path()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }

    pub(super) fn history(&self) -> io::Result<KeptFiles> {
        let path = self.history_path();
        let mut later = BTreeMap::new();
        let files = files_in(&path)?;
        for (directory, files) in [(&*path, &files), (self.path(), &files_in(self.path())?)] {
            for (name, metadata) in files.iter().filter(|(name, _)| snapshot_in(name).is_some()) {
                // Without this snapshot, more would be removed than the limits ask for.
                let snapshot = match File::open(directory.join(name)).map(Manifest::read) {
                    Err(error) if annulus_durability::is_shortage(&error) => return Err(error),
                    Ok(Ok(snapshot)) => snapshot,
                    _ => continue,
                };
                later.insert(snapshot.segment, (snapshot, completed_at(metadata)));
            }
        }
        let later =
            later.into_values().filter(|(it, _)| it.outdates(files.keys()).next().is_some()).collect();
        Ok(KeptFiles { path, files, later })
    }
}

impl KeptFiles {
    fn paths(&self, oldest: &Manifest) -> Vec<PathBuf> {
        // A snapshot goes before its log, so what is left at any time is of use.
        oldest.outdates(self.files.keys().rev()).map(|name| self.path.join(name)).collect()
    }

    /// The files of the oldest snapshot and its log.
    pub(super) fn oldest(&self) -> Vec<PathBuf> {
        self.later.first().map(|(next, _)| self.paths(next)).unwrap_or_default()
    }

    /// The files that are not to be kept at `now`.
    pub(super) fn outdated(&self, keeping: Keeping, now: WallTime) -> Vec<PathBuf> {
        // A file that the values have too takes no further space.
        let bytes =
            |name: &String| Some(&self.files[name]).filter(|it| it.nlink() == 1).map_or(0, Metadata::len);
        let all: u64 = self.files.keys().map(bytes).sum();
        let mut oldest = None;
        let mut kept = all;
        for (snapshot, completed) in &self.later {
            if keeping.is_exceeded(kept, *completed, now) {
                oldest = Some(snapshot);
                kept = all - snapshot.outdates(self.files.keys()).map(bytes).sum::<u64>();
            }
        }
        oldest.map(|oldest| self.paths(oldest)).unwrap_or_default()
    }
}

/// Removes files of the history. One that stays is found again the next time.
pub(super) fn remove(paths: &[PathBuf]) {
    paths.iter().for_each(|path| _ = fs::remove_file(path));
}
