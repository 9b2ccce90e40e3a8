//! The names in the directory of a node, and how its files are opened. An engine has the same directory.
//!
//! Invariant: nothing here writes or syncs a file, so the simulator need not see it.

use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, Read};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::Path;
use std::time::UNIX_EPOCH;

use rustix::fs::OFlags;

/// Only the node's user has access to the files.
pub const FILE_MODE: u32 = 0o600;
/// The same holds for the directories.
pub const DIRECTORY_MODE: u32 = 0o700;

/// The directory of values in that of a node.
pub const VALUES: &str = "values";

/// The name of the lock file.
pub const LOCK: &str = "lock";

/// The name of the marker that says what the values of a cluster's node are: if they are whole, the setting of the
/// process that wrote them; then its owners, the identity of the lock file, the format, and the id of the system's
/// start or `salvaged`.
pub const MARKER: &str = "whole";

/// The name of a marker that says that the other files are not to be loaded: the node has begun to save its values
/// while it ran and does not have all of them on disk yet, or it has stopped to save them.
pub const VOID: &str = "void";

/// The name of a marker that says that a standalone node has stopped to save its values, and has left the files.
pub const PAUSED: &str = "paused";

/// The name of the [note](super::Note) of how far the commit log reaches.
pub const ACKNOWLEDGED: &str = "acknowledged";

/// The name of the directory that has those files while new ones are [`VOID`].
pub const PREVIOUS: &str = "previous";

/// The format of the markers.
pub const FORMAT: u32 = 1;

/// More than any mark takes; the rest of a longer file is not read.
const MARKER_BYTES_MAX: u64 = 4 << 10;

/// The names of the copies of a cluster's metadata, in the order in which they are written.
pub const METADATA: [&str; 2] = ["metadata", "metadata.copy"];

/// Opens a file to which only the node's user has access; `make` creates it. Symbolic links are refused.
pub fn open_private(path: &Path, make: bool) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.read(true).write(true).create(make).truncate(false).mode(FILE_MODE);
    // Opening a named pipe must not block; it is refused below.
    let flags = OFlags::NOFOLLOW | OFlags::NONBLOCK;
    let wrong = |why: &str| {
        io::Error::new(io::ErrorKind::InvalidData, format!("{} {why}: remove it", path.display()))
    };
    let opened = options.custom_flags(flags.bits() as i32).open(path);
    let file = opened.map_err(|error| match fs::symlink_metadata(path) {
        Ok(found) if found.is_symlink() => wrong("is a symbolic link, which is not followed"),
        _ => error,
    })?;
    let found = file.metadata()?;
    if !found.is_file() {
        return Err(wrong("is no regular file"));
    }
    if found.permissions().mode() & 0o077 != 0 {
        file.set_permissions(Permissions::from_mode(FILE_MODE))?;
    }
    Ok(file)
}

/// Opens a file to read it, and changes nothing; `None` if it is missing.
pub fn open_if_there(path: &Path) -> io::Result<Option<File>> {
    // Opening a named pipe must not block.
    let opened = OpenOptions::new().read(true).custom_flags(OFlags::NONBLOCK.bits() as i32).open(path);
    match opened {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Ok(file) if !file.metadata()?.is_file() => Err(io::Error::new(
            io::ErrorKind::InvalidData,
            format!("{} is no regular file: remove it", path.display()),
        )),
        opened => opened.map(Some),
    }
}

/// Refuses a text file of a format above `newest`. The word `format=N` in `words` names the format; files that were
/// written before formats had numbers lack it, and have the first one.
pub fn check_format(name: &str, words: &str, newest: u32) -> io::Result<()> {
    let found = words.split_whitespace().find_map(|word| word.strip_prefix("format="));
    match found.filter(|found| !found.parse().is_ok_and(|found: u32| found <= newest)) {
        None => Ok(()),
        Some(found) => Err(io::Error::new(
            io::ErrorKind::Unsupported,
            format!(
                "the file {name} has the format {}, and this release reads formats up to {newest}: use the release \
                 that wrote it",
                found.escape_debug()
            ),
        )),
    }
}

/// Refuses a directory of values with marks of a newer release. Changes nothing.
pub fn check_formats(path: &Path) -> io::Result<()> {
    let check = |name| check_format(name, &read_marker(path, name)?.unwrap_or_default(), FORMAT);
    [MARKER, VOID, PAUSED].into_iter().try_for_each(check)
}

/// Space that is free for this process on the disk of `path`, in bytes; `None` if the file system reports no size, as
/// ramfs and many in user space do.
pub fn free_bytes(path: &Path) -> io::Result<Option<u64>> {
    let system = match rustix::fs::statvfs(path) {
        Err(rustix::io::Errno::NOSYS) => return Ok(None),
        system => system?,
    };
    let has_size = system.f_blocks > 0 && system.f_frsize > 0;
    Ok(system.f_bavail.checked_mul(system.f_frsize).filter(|_| has_size))
}

/// The length of the snapshots and the log in a directory. A snapshot may remove some files meanwhile.
pub fn file_bytes(path: &Path) -> io::Result<u64> {
    let names = names_in(path)?.into_iter().filter(|name| crate::names::backlog_in(name).is_none());
    let files = names.filter_map(|name| fs::metadata(path.join(name)).ok());
    Ok(files.map(|file| file.len()).sum())
}

/// The identity of the directory with this lock file, which a copy does not share.
pub fn identity_of(lock: &File) -> io::Result<String> {
    let lock = lock.metadata()?;
    let created = lock.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    Ok(format!("{}:{}", lock.ino(), created.unwrap_or_default().as_nanos()))
}

/// The text of a marker in a directory; `None` if it is missing.
pub fn read_marker(directory: &Path, name: &str) -> io::Result<Option<String>> {
    open_if_there(&directory.join(name))?
        .map(|file| io::read_to_string(file.take(MARKER_BYTES_MAX)))
        .transpose()
}

/// The names of the files of values in a directory.
pub fn names_in(directory: &Path) -> io::Result<Vec<String>> {
    let names = fs::read_dir(directory)?.map(|entry| Ok(entry?.file_name().into_string()));
    let names = names.collect::<io::Result<Vec<_>>>()?;
    let others = [LOCK, MARKER, UNFINISHED_MARKER, VOID, PAUSED, PREVIOUS, ACKNOWLEDGED];
    Ok(names.into_iter().flatten().filter(|name| !others.contains(&name.as_str())).collect())
}

/// The name of the marker until it is complete.
pub const UNFINISHED_MARKER: &str = "whole.new";
