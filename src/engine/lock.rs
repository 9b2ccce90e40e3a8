//! The lock of an engine's directory.
//!
//! Invariant: the lock ends when this is dropped or its process ends, whichever children that process has.

use std::fs::{self, File, TryLockError};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::fork::Postponement;
use annulus_durability::layout::open_private;

pub(crate) struct DirectoryLock {
    file: File,
    path: PathBuf,
    is_barred: Arc<AtomicBool>,
}

impl DirectoryLock {
    /// Locks the file at this path; `None` if an engine or a node has it.
    pub(crate) fn take(path: PathBuf) -> io::Result<Option<Self>> {
        let postponement = Postponement::begin();
        let file = open_private(&path, true)?;
        match file.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Ok(None),
            Err(TryLockError::Error(error)) => return Err(error),
        }
        let is_barred = Arc::default();
        postponement.add_lock_file(file.as_raw_fd(), Arc::clone(&is_barred));
        Ok(Some(Self { file, path, is_barred }))
    }

    pub(crate) const fn file(&self) -> &File {
        &self.file
    }

    /// Whether its path still leads to the locked file.
    pub(crate) fn is_in_place(&self) -> io::Result<bool> {
        let found = fs::symlink_metadata(&self.path)?;
        let locked = self.file.metadata()?;
        Ok(found.dev() == locked.dev() && found.ino() == locked.ino())
    }

    /// Whether this process may no longer write to the directory: it is a child of the owner, or was [told](Self::bar).
    #[inline(always)]
    pub(crate) fn is_barred(&self) -> bool {
        self.is_barred.load(Ordering::Relaxed)
    }

    pub(crate) fn bar(&self) {
        self.is_barred.store(true, Ordering::Relaxed);
    }
}

impl Drop for DirectoryLock {
    fn drop(&mut self) {
        let postponement = Postponement::begin();
        postponement.remove_lock_file(self.file.as_raw_fd());
        // A program that is being started has a copy of the descriptor until its `exec`, so closing is not enough. If
        // this fails, the lock ends with that copy.
        let _ = self.file.unlock();
    }
}
