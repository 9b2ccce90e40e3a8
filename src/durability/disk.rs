//! What the commit log and snapshots need of a disk.
//!
//! Invariant: after an error the content of a file is unknown, and it is not used any more. In particular a failed sync
//! is not repeated, because later ones may report success without the data: Rebello et al., "Can Applications Recover
//! from fsync Failures?" (2020).

use std::io;

/// A place in the commit log.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct LogEnd {
    /// The segment that was being written.
    pub segment: u64,
    /// The last group, which may be in an earlier segment.
    pub group: u64,
}

/// A directory of files.
pub trait Disk {
    /// An open file.
    type File: DiskFile;

    /// The names of all files.
    ///
    /// # Errors
    /// An I/O error, here and below.
    fn names(&self) -> io::Result<Vec<String>>;

    /// Creates an empty file, in the place of one with the same name. When this returns, its name is on disk.
    ///
    /// # Errors
    /// An I/O error.
    fn create(&self, name: &str) -> io::Result<Self::File>;

    /// Opens a file.
    ///
    /// # Errors
    /// An I/O error.
    fn open(&self, name: &str) -> io::Result<Self::File>;

    /// Renames a file. When this returns, the new name is on disk.
    ///
    /// # Errors
    /// An I/O error.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Removes a file. It may be there again after a loss of power.
    ///
    /// # Errors
    /// An I/O error.
    fn remove(&self, name: &str) -> io::Result<()>;

    /// How far the log reaches at least, if that was noted outside of it. The log cannot prove its own end.
    fn noted_end(&self) -> LogEnd {
        LogEnd::default()
    }
}

/// The directory of a running log, whose writer also needs to know the space that is left.
pub trait LogDirectory: Disk + Clone {
    /// Opens or creates the file of the [`Note`](crate::Note), and returns it with the seed of its checksum. When this
    /// returns, its name is on disk.
    ///
    /// # Errors
    /// An I/O error.
    fn open_note(&self) -> io::Result<(Self::File, u64)>;

    /// The bytes that the log and the snapshots can still take.
    ///
    /// # Errors
    /// An I/O error.
    fn available_bytes(&self) -> io::Result<u64>;

    /// The length of the snapshots and the log together.
    ///
    /// # Errors
    /// An I/O error.
    fn file_bytes(&self) -> io::Result<u64>;

    /// Removes the oldest of the files that are kept only while there is space. Returns whether there was one.
    fn give_up_oldest(&self) -> bool {
        false
    }
}

/// An open file.
pub trait DiskFile: Sized {
    /// Its length in bytes.
    ///
    /// # Errors
    /// An I/O error, here and below.
    fn length(&self) -> io::Result<u64>;

    /// Fills `bytes` from `offset` on.
    ///
    /// # Errors
    /// An I/O error, also if the file is too short.
    fn read(&self, offset: u64, bytes: &mut [u8]) -> io::Result<()>;

    /// Writes `parts` one after the other, from `offset` on.
    ///
    /// # Errors
    /// An I/O error.
    fn write(&mut self, offset: u64, parts: &[&[u8]]) -> io::Result<()>;

    /// Writes so many zeros, which short writes will replace.
    ///
    /// # Errors
    /// An I/O error.
    fn write_zeros(&mut self, offset: u64, length: usize) -> io::Result<()> {
        self.write(offset, &[&vec![0; length]])
    }

    /// Drops the file from the system's cache, so that the next reads come from the disk. It is only advice.
    fn forget_cached(&self) {}

    /// Cuts the file to this length.
    ///
    /// # Errors
    /// An I/O error.
    fn truncate(&mut self, length: u64) -> io::Result<()>;

    /// Another handle of the same file.
    ///
    /// # Errors
    /// An I/O error.
    fn share(&self) -> io::Result<Self>;

    /// Waits until everything that was written is on disk.
    ///
    /// # Errors
    /// An I/O error.
    fn sync(&mut self) -> io::Result<()>;
}

/// Whether an operation has failed because the disk has no space.
#[must_use]
pub fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Whether an operation has failed for a lack of descriptors, threads or the system's memory.
#[must_use]
pub fn is_shortage(error: &io::Error) -> bool {
    matches!(
        error.raw_os_error(),
        Some(libc::EMFILE | libc::ENFILE | libc::ENOMEM | libc::ENOBUFS | libc::EAGAIN)
    )
}

/// Whether an operation has failed for a lack of space or in a [shortage](is_shortage), so that it can be repeated. The
/// log never reports a failed sync of its groups as such an error.
#[must_use]
pub fn is_passing(error: &io::Error) -> bool {
    is_full(error) || is_shortage(error)
}

/// The result of work that can be left out or done later: `None` after a [passing](is_passing) error.
///
/// # Errors
/// Any other error.
pub fn unless_passing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if is_passing(&error) => Ok(None),
        result => result.map(Some),
    }
}

/// The error of a sync that the system has refused. It is no [shortage](is_shortage), whatever its number says.
#[must_use]
pub fn sync_error(error: io::Error) -> io::Error {
    if is_shortage(&error) { io::Error::new(error.kind(), error) } else { error }
}

/// The error of a sync whose data is not written again. It does not even count as a full disk, because a repeated sync
/// would report success without the data.
#[must_use]
pub fn final_sync_error(error: &io::Error) -> io::Error {
    io::Error::other(format!("a sync has failed: {error}"))
}

/// Whether an operation has failed because the disk cannot read a sector, or the file system has found it damaged.
#[must_use]
pub(crate) fn is_unreadable(error: &io::Error) -> bool {
    error.raw_os_error() == Some(libc::EIO)
}
