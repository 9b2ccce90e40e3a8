//! A small file system that a check or a test can fill, under the names that this crate has for it.

use std::io;
use std::path::PathBuf;

/// A file system in memory, which ends with its owner.
pub struct SmallDisk {
    disk: annulus_client::local::SmallDisk,
    /// Where other processes of this user reach it.
    pub path: PathBuf,
}

impl SmallDisk {
    /// Mounts one of so many MiB.
    pub fn try_mount(mib: u64) -> io::Result<Self> {
        let disk = annulus_client::local::SmallDisk::mount(mib)?;
        Ok(Self { path: disk.path.clone(), disk })
    }

    /// Takes all of the free space with the file `filler`, as another program may.
    pub fn try_fill(&self) -> io::Result<()> {
        self.disk.fill()
    }
}
