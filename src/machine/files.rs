//! Files to which only the user of the node has access.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use super::simulate;
pub use annulus_durability::layout::{DIRECTORY_MODE, VALUES, check_format, open_if_there, open_private};
use annulus_durability::{DiskFile, is_shortage, sync_error};

/// Creates a directory to which only the node's user has access, and those above it that are missing. When this
/// returns, their names are on disk.
pub fn create_directory(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    create_directory(parent)?;
    match DirBuilder::new().mode(DIRECTORY_MODE).create(path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists && path.is_dir() => {}
        created => created?,
    }
    sync_path(parent)
}

/// Waits until a file, or the names in a directory, are on disk.
pub fn sync_path(path: &Path) -> io::Result<()> {
    sync_all(&File::open(path)?)
}

/// The same for a file or directory that is open.
pub fn sync_all(file: &File) -> io::Result<()> {
    simulate!(kernel => kernel.sync(file));
    file.sync_all().map_err(sync_error)
}

/// Waits until what was written to a file is on disk.
pub fn sync_data(file: &File) -> io::Result<()> {
    simulate!(kernel => kernel.sync(file));
    file.sync_data().map_err(sync_error)
}

/// Announces a write, which a simulated disk may refuse now or lose later.
#[cfg_attr(not(all(feature = "simulation", debug_assertions)), expect(unused_variables))]
pub fn before_write(file: &File, offset: u64, length: usize) -> io::Result<()> {
    simulate!(kernel => kernel.before_write(file, offset, length));
    Ok(())
}

/// The id of this start of the system; empty if it has none.
pub fn boot_id() -> io::Result<String> {
    simulate!(kernel => Ok(kernel.boot_id()));
    match fs::read_to_string("/proc/sys/kernel/random/boot_id") {
        Err(error) if is_shortage(&error) => Err(error),
        read => Ok(read.unwrap_or_default().trim().into()),
    }
}

/// Whether an error of a file recurs until an operator acts. A full or failing disk may work at the next attempt.
pub fn is_permanent(error: &io::Error) -> bool {
    use io::ErrorKind::{
        AlreadyExists, InvalidData, IsADirectory, NotADirectory, PermissionDenied, ReadOnlyFilesystem,
        Unsupported,
    };
    matches!(
        error.kind(),
        AlreadyExists
            | InvalidData
            | IsADirectory
            | NotADirectory
            | PermissionDenied
            | ReadOnlyFilesystem
            | Unsupported
    )
}

/// A file that a node writes. The simulator sees each write and sync.
#[derive(Debug)]
pub struct NodeFile(pub File);

impl DiskFile for NodeFile {
    fn length(&self) -> io::Result<u64> {
        self.0.length()
    }

    fn read(&self, offset: u64, bytes: &mut [u8]) -> io::Result<()> {
        DiskFile::read(&self.0, offset, bytes)
    }

    fn write(&mut self, offset: u64, parts: &[&[u8]]) -> io::Result<()> {
        before_write(&self.0, offset, parts.iter().map(|part| part.len()).sum())?;
        DiskFile::write(&mut self.0, offset, parts)
    }

    fn write_zeros(&mut self, offset: u64, length: usize) -> io::Result<()> {
        // Linux caches a long write in large pages, and counts a whole one as written whenever a part of it changes.
        const ZEROS: &[u8] = &[0; 16 << 10];
        (0..length).step_by(ZEROS.len()).try_for_each(|done| {
            DiskFile::write(self, offset + done as u64, &[&ZEROS[..ZEROS.len().min(length - done)]])
        })
    }

    fn forget_cached(&self) {
        self.0.forget_cached();
    }

    fn truncate(&mut self, length: u64) -> io::Result<()> {
        self.0.set_len(length)
    }

    fn share(&self) -> io::Result<Self> {
        self.0.try_clone().map(Self)
    }

    fn sync(&mut self) -> io::Result<()> {
        sync_data(&self.0)
    }
}
