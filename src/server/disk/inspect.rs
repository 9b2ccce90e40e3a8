//! Reads the values of a stopped node, or a copy of them.
//!
//! Invariant: nothing in the directory is changed, not even what a starting node would repair.

use std::fs::File;
use std::io;
use std::path::Path;

use crate::config::StoreConfig;
use crate::durability::{Disk, DiskFile, LoadError, Loaded, load, salvage};
use crate::server::disk::ValuesError;
use crate::server::disk::files::Directory;
use crate::server::machine::files::VALUES;
use crate::store::{Loader, Store};

/// A directory in which all changes are left out.
struct ReadOnly(Directory);

/// A file in which all changes are left out.
struct ReadOnlyFile(File);

impl Disk for ReadOnly {
    type File = ReadOnlyFile;

    fn names(&self) -> io::Result<Vec<String>> {
        self.0.names()
    }

    fn create(&self, _: &str) -> io::Result<ReadOnlyFile> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn open(&self, name: &str) -> io::Result<ReadOnlyFile> {
        self.0.open_to_read(name).map(ReadOnlyFile)
    }

    fn rename(&self, _: &str, _: &str) -> io::Result<()> {
        Ok(())
    }

    fn remove(&self, _: &str) -> io::Result<()> {
        Ok(())
    }
}

impl DiskFile for ReadOnlyFile {
    fn length(&self) -> io::Result<u64> {
        self.0.length()
    }

    fn read(&self, offset: u64, bytes: &mut [u8]) -> io::Result<()> {
        self.0.read(offset, bytes)
    }

    fn write(&mut self, _: u64, _: &[&[u8]]) -> io::Result<()> {
        Ok(())
    }

    fn truncate(&mut self, _: u64) -> io::Result<()> {
        Ok(())
    }

    fn share(&self) -> io::Result<Self> {
        self.0.share().map(Self)
    }

    fn sync(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Lets the node of this `--data-dir` use its values, although they were copied there.
///
/// # Errors
/// [`ValuesError`].
pub fn adopt_values(data_dir: &Path) -> Result<(), ValuesError> {
    let path = data_dir.join(VALUES);
    let failed = |source| ValuesError::Directory { path: path.clone(), source };
    let directory = Directory::open(&path).map_err(failed)?;
    directory.ok_or_else(|| ValuesError::InUse(path.clone()))?.adopt().map_err(failed)
}

/// Loads and checks the values in the `--data-dir` of a node that is not running. With `accepts_loss`, what is damaged
/// or missing is left out.
///
/// # Errors
/// [`ValuesError`].
pub fn read_values(data_dir: &Path, accepts_loss: bool) -> Result<(Store, Loaded), ValuesError> {
    let path = data_dir.join(VALUES);
    let failed = |source| ValuesError::Directory { path: path.clone(), source };
    if !path.is_dir() || Directory::is_void(&path) {
        return Err(ValuesError::NoValues(data_dir.into()));
    }
    let directory =
        Directory::open(&path).map_err(failed)?.ok_or_else(|| ValuesError::InUse(path.clone()))?;
    let store = Store::new(&StoreConfig::default());
    let mut loader = Loader::new(&store, false);
    let disk = ReadOnly(directory);
    let loaded = if accepts_loss {
        salvage(&disk, &mut loader).map_err(LoadError::Io)
    } else {
        load(&disk, &mut loader)
    };
    let loaded = loaded.map_err(|source| ValuesError::Load { path: path.clone(), source })?;
    loader.finish();
    Ok((store, loaded))
}
