//! The directory of an engine, which is laid out like that of a standalone node.
//!
//! Invariant: one engine or node uses it. A directory that is refused keeps its values as they were. A new name is on
//! disk before the call returns. No file is created, renamed or removed in another directory that has taken its path.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};

use crate::error::EngineError;
use crate::lock::DirectoryLock;
use annulus_core::config::StoreConfig;
use annulus_core::types::WallTime;
use annulus_core::unpoisoned::Unpoisoned;
use annulus_durability::layout::{
    ACKNOWLEDGED, DIRECTORY_MODE, LOCK, MARKER, METADATA, PAUSED, VALUES, VOID, check_formats, file_bytes,
    free_bytes, names_in, open_private,
};
use annulus_durability::{
    Disk, LoadError, Loaded, LogDirectory, LogEnd, Note, final_sync_error, holds_values, load,
    newest_snapshot,
};
use annulus_store::{ExpiredValues, Loader, Store};

/// The directory; clones share it.
#[derive(Clone)]
pub(crate) struct Directory {
    /// The path as the user has given it.
    given: PathBuf,
    /// The absolute path of the values, because the process may change its working directory.
    values: PathBuf,
    pub(crate) lock: Arc<DirectoryLock>,
    /// The directory itself. It stays open, so that no lack of descriptors comes between a new name and its sync.
    handle: Arc<File>,
    /// The files without which the next process would lack values.
    needed: Arc<Mutex<BTreeSet<String>>>,
}

impl Directory {
    /// Creates the directory if needed, and locks it.
    pub(crate) fn open(path: &Path) -> Result<Self, EngineError> {
        let failed = |source| EngineError::Directory { directory: path.into(), source };
        let values = std::path::absolute(path.join(VALUES)).map_err(failed)?;
        if METADATA.iter().any(|name| path.join(name).exists()) || values.join(MARKER).exists() {
            return Err(EngineError::OfCluster(path.into()));
        }
        if path.join(LOCK).exists() && path.file_name().is_some_and(|name| name == VALUES) {
            return Err(failed(io::Error::other("it is a part of the directory above it: open that one")));
        }
        create(&values).and_then(|()| check_formats(&values)).map_err(failed)?;
        let lock = DirectoryLock::take(values.join(LOCK)).map_err(failed)?;
        let lock = lock.ok_or_else(|| EngineError::InUse(path.into()))?;
        if values.join(VOID).exists() {
            let why = "a node has stopped before it had saved all its values: start it once with --durability interval";
            return Err(failed(io::Error::other(why)));
        }
        let handle = Arc::new(File::open(&values).map_err(failed)?);
        let names = names_in(&values).map_err(failed)?;
        let needed = Arc::new(Mutex::new(names.into_iter().filter(|name| holds_values(name)).collect()));
        Ok(Self { given: path.into(), values, lock: Arc::new(lock), handle, needed })
    }

    pub(crate) fn failure(&self, source: io::Error) -> EngineError {
        EngineError::Directory { directory: self.given.clone(), source }
    }

    /// A store with all that was saved, apart from some values that have expired by `now`.
    pub(crate) fn load(&self, config: &StoreConfig, now: WallTime) -> Result<(Store, Loaded), EngineError> {
        let failed = |error| match error {
            LoadError::Io(source) => self.failure(source),
            LoadError::Unusable { name, source } => {
                self.failure(io::Error::new(source.kind(), format!("{name}: {source}")))
            }
            damage => EngineError::Damaged { directory: self.given.clone(), finding: damage.finding() },
        };
        // With the same seed, the next snapshot can keep parts of the last one.
        let hash_seed = newest_snapshot(self).map_err(failed)?.hash_seed.unwrap_or(config.hash_seed);
        let store = Store::new(&StoreConfig { hash_seed, ..config.clone() });
        let mut loader = Loader::new(&store, false).freeing(ExpiredValues::Removed { now }).defragmenting();
        let loaded = load(self, &mut loader).map_err(failed)?;
        loader.keeping_last_expired().finish();
        // A node without durability would otherwise start, and take the files for outdated ones.
        if self.values.join(PAUSED).exists() {
            self.remove(PAUSED).and_then(|()| self.sync()).map_err(|error| self.failure(error))?;
        }
        Ok((store, loaded))
    }

    fn sync(&self) -> io::Result<()> {
        self.handle.sync_all().map_err(|error| final_sync_error(&error))
    }

    fn needed(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.needed.lock().unpoisoned()
    }

    fn record_name(&self, name: &str) {
        if holds_values(name) {
            self.needed().insert(name.into());
        }
    }

    /// Fails if the next process would not find all files at the directory's path.
    pub(crate) fn check_files(&self) -> io::Result<()> {
        self.check_place()?;
        for name in self.needed().iter() {
            let path = self.values.join(name);
            if fs::symlink_metadata(&path).is_err_and(|error| is_absence(&error)) {
                return Err(io::Error::other(format!("{} was removed", path.display())));
            }
        }
        Ok(())
    }

    /// Fails if the path no longer leads to the directory that was locked.
    fn check_place(&self) -> io::Result<()> {
        if self.lock.is_in_place().unwrap_or_else(|error| !is_absence(&error)) {
            return Ok(());
        }
        let lock = self.values.join(LOCK);
        Err(io::Error::other(format!("{} was removed, moved or replaced", lock.display())))
    }
}

/// Whether an error proves that a file is not at its path.
fn is_absence(error: &io::Error) -> bool {
    use io::ErrorKind::{NotADirectory, NotFound, StaleNetworkFileHandle};
    matches!(error.kind(), NotFound | NotADirectory | StaleNetworkFileHandle)
}

/// Creates a directory and those above it. A process may have ended before it has synced their names.
fn create(values: &Path) -> io::Result<()> {
    let missing = values.ancestors().take_while(|path| !path.is_dir()).count();
    DirBuilder::new().recursive(true).mode(DIRECTORY_MODE).create(values)?;
    values.ancestors().skip(1).take(missing.max(1)).try_for_each(|parent| File::open(parent)?.sync_all())
}

impl Disk for Directory {
    type File = File;

    fn names(&self) -> io::Result<Vec<String>> {
        names_in(&self.values)
    }

    fn create(&self, name: &str) -> io::Result<File> {
        self.check_place()?;
        let file = open_private(&self.values.join(name), true)?;
        self.record_name(name);
        file.set_len(0)?;
        self.sync().map(|()| file)
    }

    fn open(&self, name: &str) -> io::Result<File> {
        self.check_place()?;
        open_private(&self.values.join(name), false)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.check_place()?;
        self.needed().remove(from);
        fs::rename(self.values.join(from), self.values.join(to))?;
        self.record_name(to);
        self.sync()
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.check_place()?;
        self.needed().remove(name);
        fs::remove_file(self.values.join(name))
    }

    fn noted_end(&self) -> LogEnd {
        Note::read(&self.values, Some(self.lock.file())).unwrap_or_default().synced()
    }
}

impl LogDirectory for Directory {
    fn open_note(&self) -> io::Result<(File, u64)> {
        let file = open_private(&self.values.join(ACKNOWLEDGED), true)?;
        self.sync()?;
        Ok((file, Note::seed_of(self.lock.file())?))
    }

    fn available_bytes(&self) -> io::Result<u64> {
        Ok(free_bytes(&self.values)?.unwrap_or(u64::MAX))
    }

    fn file_bytes(&self) -> io::Result<u64> {
        file_bytes(&self.values)
    }
}
