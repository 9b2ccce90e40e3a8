//! Where a backup is written: to a new file, or to a pipe.
//!
//! Invariant: nothing that exists is overwritten, neither a file nor a disk.

use std::fs::{File, OpenOptions};
use std::io::{self, IsTerminal, Write};
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use crate::clock::wall_time;
use crate::output::CliError;
use annulus_backup::{BACKUP_PREFIX, directory_of};
use annulus_durability::DiskFile;

/// Where a backup is written.
pub(crate) enum Destination {
    /// A path that does not exist yet.
    New(PathBuf),
    /// Something that is open already, or that passes bytes on.
    Stream(Sequential),
}

fn standard_output() -> io::Result<File> {
    io::stdout().as_fd().try_clone_to_owned().map(File::from)
}

impl Destination {
    /// What the argument of `annulus backup` names.
    pub(crate) fn of(path: &Path) -> Result<Self, CliError> {
        let failed = |why: &dyn std::fmt::Display| {
            CliError::NotDone(format!("cannot write {}: {why}", path.display()))
        };
        // The shell has opened these, and they may stand for regular files.
        let is_open = ["/dev/stdout", "/dev/fd", "/proc/self/fd"].iter().any(|open| path.starts_with(open));
        let stream = match path.metadata().map(|metadata| metadata.file_type()) {
            _ if path == Path::new("-") || path == Path::new("/dev/stdout") => standard_output(),
            Ok(kind) if kind.is_dir() => {
                return Ok(Self::New(path.join(format!("{BACKUP_PREFIX}{}", wall_time().0))));
            }
            Ok(kind) if is_open || kind.is_fifo() || kind.is_char_device() => {
                OpenOptions::new().append(true).open(path)
            }
            _ if path.symlink_metadata().is_ok() => return Err(failed(&"it exists, and is not overwritten")),
            _ if path.as_os_str().as_bytes().ends_with(b"/") || !directory_of(path).is_dir() => {
                return Err(failed(&"the directory does not exist"));
            }
            _ => return Ok(Self::New(path.into())),
        };
        let stream = stream.map_err(|error| failed(&error))?;
        if stream.is_terminal() {
            return Err(CliError::Usage(
                "a backup is not written to a terminal: name a file, or use a pipe".into(),
            ));
        }
        Ok(Self::Stream(Sequential(stream)))
    }
}

/// A file that is only appended to, as a backup is.
pub(crate) struct Sequential(File);

impl Sequential {
    /// Whether the result of the command would be printed into the backup.
    pub(crate) fn is_standard_output(&self) -> bool {
        let identity = |file: &File| file.metadata().ok().map(|metadata| (metadata.dev(), metadata.ino()));
        standard_output().is_ok_and(|output| identity(&output) == identity(&self.0))
    }
}

impl DiskFile for Sequential {
    fn length(&self) -> io::Result<u64> {
        Err(io::ErrorKind::NotSeekable.into())
    }

    fn read(&self, _: u64, _: &mut [u8]) -> io::Result<()> {
        Err(io::ErrorKind::NotSeekable.into())
    }

    fn write(&mut self, _: u64, parts: &[&[u8]]) -> io::Result<()> {
        parts.iter().try_for_each(|part| self.0.write_all(part))
    }

    fn truncate(&mut self, _: u64) -> io::Result<()> {
        Err(io::ErrorKind::NotSeekable.into())
    }

    fn share(&self) -> io::Result<Self> {
        self.0.try_clone().map(Self)
    }

    fn sync(&mut self) -> io::Result<()> {
        if self.0.metadata()?.is_file() { self.0.sync_data() } else { Ok(()) }
    }
}
