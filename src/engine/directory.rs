//! The directory of an engine, which is laid out like that of a standalone node.
//!
//! Invariant: one engine or node uses it. A directory that is refused keeps its values as they were. A new name is on
//! disk before the call returns.

use std::fs::{self, DirBuilder, File, TryLockError};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::error::EngineError;
use annulus_core::config::StoreConfig;
use annulus_core::types::WallTime;
use annulus_durability::layout::{
    ACKNOWLEDGED, DIRECTORY_MODE, LOCK, MARKER, METADATA, PAUSED, VALUES, VOID, check_formats, file_bytes,
    free_bytes, names_in, open_private,
};
use annulus_durability::{Disk, LoadError, Loaded, LogDirectory, LogEnd, Note, load, newest_snapshot};
use annulus_store::{ExpiredValues, Loader, Store};

/// The directory; clones share it.
#[derive(Clone)]
pub(crate) struct Directory {
    /// The path as the user has given it.
    given: PathBuf,
    /// The absolute path of the values, because the process may change its working directory.
    values: PathBuf,
    lock: Arc<File>,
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
        let lock = open_private(&values.join(LOCK), true).map_err(failed)?;
        lock.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => EngineError::InUse(path.into()),
            TryLockError::Error(error) => failed(error),
        })?;
        if values.join(VOID).exists() {
            let why = "a node has stopped before it had saved all its values: start it once with --durability interval";
            return Err(failed(io::Error::other(why)));
        }
        Ok(Self { given: path.into(), values, lock: Arc::new(lock) })
    }

    pub(crate) fn failure(&self, source: io::Error) -> EngineError {
        EngineError::Directory { directory: self.given.clone(), source }
    }

    /// A store with all that was saved, apart from most values that have expired by `now`.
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
        loader.finish();
        // A node without durability would otherwise start, and take the files for outdated ones.
        if self.values.join(PAUSED).exists() {
            self.remove(PAUSED).and_then(|()| self.sync()).map_err(|error| self.failure(error))?;
        }
        Ok((store, loaded))
    }

    fn sync(&self) -> io::Result<()> {
        File::open(&self.values)?.sync_all()
    }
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
        let file = open_private(&self.values.join(name), true)?;
        file.set_len(0)?;
        self.sync().map(|()| file)
    }

    fn open(&self, name: &str) -> io::Result<File> {
        open_private(&self.values.join(name), false)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.values.join(from), self.values.join(to))?;
        self.sync()
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.values.join(name))
    }

    fn noted_end(&self) -> LogEnd {
        Note::read(&self.values, Some(&self.lock)).unwrap_or_default().synced()
    }
}

impl LogDirectory for Directory {
    fn open_note(&self) -> io::Result<(File, u64)> {
        let file = open_private(&self.values.join(ACKNOWLEDGED), true)?;
        self.sync()?;
        Ok((file, Note::seed_of(&self.lock)?))
    }

    fn available_bytes(&self) -> io::Result<u64> {
        Ok(free_bytes(&self.values)?.unwrap_or(u64::MAX))
    }

    fn file_bytes(&self) -> io::Result<u64> {
        file_bytes(&self.values)
    }
}
