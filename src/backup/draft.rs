//! Files and directories that get their names only when they are complete.
//!
//! Invariant: a draft that is dropped leaves nothing. A file has no name at all while it is written, so that not even
//! SIGKILL or a loss of power leaves one. A directory, and a file on a file system that cannot do without a name, has a
//! temporary name and is locked; [`remove_abandoned`] removes such drafts of processes that were killed.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, CWD, OFlags};

/// How the names of backups in a directory begin, and those of drafts.
pub const BACKUP_PREFIX: &str = "annulus-backup-";

/// How the names of drafts end.
const UNFINISHED: &str = ".unfinished";

/// The directory through which a file without a name can be given one.
const OPEN_FILES: &str = "/proc/self/fd";

/// A file or a directory that is being written. Only its owner can read it.
#[derive(Debug)]
pub struct FileDraft {
    file: File,
    temporary: Option<PathBuf>,
}

/// Creates a file that only its owner can read. It never overwrites a file or follows a link.
pub(crate) fn create_new(path: &Path) -> io::Result<File> {
    OpenOptions::new().read(true).write(true).create_new(true).mode(0o600).open(path)
}

/// The directory that has a path.
#[must_use]
pub fn directory_of(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

fn temporary_name(directory: &Path) -> PathBuf {
    directory.join(format!("{BACKUP_PREFIX}{:016x}{UNFINISHED}", fastrand::u64(..)))
}

impl FileDraft {
    /// Creates an empty file in a directory.
    ///
    /// # Errors
    /// An I/O error, here and below.
    pub fn create(directory: &Path) -> io::Result<Self> {
        let mut nameless = OpenOptions::new();
        nameless.read(true).write(true).mode(0o600).custom_flags(OFlags::TMPFILE.bits().cast_signed());
        if Path::new(OPEN_FILES).is_dir()
            && let Ok(file) = nameless.open(directory)
        {
            return Ok(Self { file, temporary: None });
        }
        let temporary = temporary_name(directory);
        Ok(Self::named(create_new(&temporary)?, temporary))
    }

    /// Creates an empty directory in another one, and returns its temporary path too.
    pub(crate) fn create_directory(parent: &Path) -> io::Result<(Self, PathBuf)> {
        let temporary = temporary_name(parent);
        DirBuilder::new().mode(0o700).create(&temporary)?;
        Ok((Self::named(File::open(&temporary)?, temporary.clone()), temporary))
    }

    fn named(file: File, temporary: PathBuf) -> Self {
        // Where files cannot be locked, `remove_abandoned` gets no lock either, and removes nothing.
        let _ = file.try_lock();
        Self { file, temporary: Some(temporary) }
    }

    /// A handle of the file.
    ///
    /// # Errors
    /// An I/O error.
    pub fn file(&self) -> io::Result<File> {
        self.file.try_clone()
    }

    /// Gives it a name that nothing has yet, and returns when that is on disk.
    ///
    /// # Errors
    /// An I/O error.
    pub fn publish(mut self, path: &Path) -> io::Result<()> {
        self.file.sync_all()?;
        match &self.temporary {
            None => {
                let open = format!("{OPEN_FILES}/{}", self.file.as_raw_fd());
                rustix::fs::linkat(CWD, open, CWD, path, AtFlags::SYMLINK_FOLLOW)?;
            }
            Some(_) if path.symlink_metadata().is_ok() => return Err(io::ErrorKind::AlreadyExists.into()),
            Some(temporary) => fs::rename(temporary, path)?,
        }
        self.temporary = None;
        File::open(directory_of(path))?.sync_all()
    }
}

impl Drop for FileDraft {
    fn drop(&mut self) {
        // The error that has ended the backup is the one to report.
        let _ = self.temporary.as_deref().map(remove_backup);
    }
}

/// Removes a backup, which is a file or a directory. A symbolic link is not followed.
///
/// # Errors
/// An I/O error.
pub fn remove_backup(path: &Path) -> io::Result<()> {
    if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) }
}

/// Removes the drafts in a directory that no process writes any more, as far as that is possible.
pub fn remove_abandoned(directory: &Path) {
    for entry in directory.read_dir().into_iter().flatten().flatten() {
        let name = entry.file_name();
        let is_draft =
            name.to_str().is_some_and(|name| name.starts_with(BACKUP_PREFIX) && name.ends_with(UNFINISHED));
        // Opening a pipe would wait.
        let is_plain = entry.file_type().is_ok_and(|kind| kind.is_file() || kind.is_dir());
        if is_draft && is_plain && File::open(entry.path()).is_ok_and(|draft| draft.try_lock().is_ok()) {
            let _ = remove_backup(&entry.path());
        }
    }
}
