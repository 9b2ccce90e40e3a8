//! The metadata file of a node, in two copies that are synced to disk.
//!
//! Invariant: one process uses the directory. If one copy is damaged, the other has the last state, or the one before
//! if no message depended on the last. A copy gets its name when it is complete, so an empty file is damaged, and not
//! that of a new node. The copies are overwritten in place, one after the other, which needs no update of the
//! directory, so it does not wait for the file system's journal. It needs no free space either, unless the file system
//! insists on copying on write: then it is taken from the node's reserve. A write that has found no space may be
//! repeated. After any other error the content of the disk is unknown, and the node stops. After a failed fsync,
//! later ones may report success without the data: Rebello et al., "Can Applications Recover from fsync Failures?"
//! (2020).

use std::fs::{self, File, Permissions, TryLockError};
use std::io::{self, Read, Seek, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use rustix::fs::{FallocateFlags, IFlags, fallocate, ioctl_getflags, ioctl_setflags};

use annulus_cluster::topology::PersistentStateError;
use annulus_core::config::RESERVE_BYTES_LEAST;
use annulus_durability::layout::METADATA as COPIES;
use annulus_machine::files::{
    DIRECTORY_MODE, VALUES, before_write, create_directory, is_permanent, open_if_there, open_private,
    sync_data, sync_path,
};
use annulus_machine::reserve::{RESERVE, Reserve};
use annulus_protocol::codec::metadata::{MetadataError, decode_metadata, encode_metadata};
use annulus_protocol::message::consensus::Metadata;

/// The name of a copy until it is complete.
const UNFINISHED: &str = "metadata.new";

/// Free space that a new node must find: more than the metadata of a few nodes needs.
const ROOM_BYTES: usize = 8 << 10;

/// Space that each copy holds, so that it can grow on a full disk.
const ALLOCATED_BYTES: u64 = 128 << 10;

/// More than any metadata takes; the rest of a longer file is not read.
const READ_BYTES_MAX: u64 = 64 << 20;

/// The name of the lock file.
const LOCK: &str = "lock";

/// The metadata of a node.
pub(crate) struct MetadataFile {
    copies: [Place; 2],
    /// The copy that is written first: the one whose last write has failed, so that the other one stays sound.
    first: usize,
    reserve: Reserve,
    /// How often the metadata has been written.
    sequence: u64,
    /// Locked while the node runs.
    _lock: File,
}

/// The location of a copy, which may not exist yet.
struct Place {
    directory: PathBuf,
    name: &'static str,
    file: Option<File>,
}

/// Why the metadata cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum MetadataFileError {
    /// The directory cannot be created or read.
    #[error("cannot use --data-dir {path}: {source}")]
    Directory {
        /// The directory.
        path: String,
        /// The error of the operating system.
        source: io::Error,
    },
    /// Another process uses the directory.
    #[error(
        "--data-dir {0} is in use by another process: stop that one, or give this node another directory or --id"
    )]
    InUse(String),
    /// A file does not contain metadata.
    #[error("{path}: {source}")]
    Content {
        /// The file.
        path: String,
        /// The error.
        source: MetadataError,
    },
    /// The content is readable, but not a valid state.
    #[error(
        "{path}: the metadata is not usable: {source}; remove metadata and metadata.copy, and let the node \
         join anew, with --join and --replace"
    )]
    Impossible {
        /// The file.
        path: String,
        /// The fault.
        source: PersistentStateError,
    },
}

impl MetadataFileError {
    /// Whether the error recurs until an operator acts.
    pub fn is_permanent(&self) -> bool {
        match self {
            Self::Directory { source, .. } => is_permanent(source),
            Self::InUse(_) => false,
            Self::Content { .. } | Self::Impossible { .. } => true,
        }
    }
}

impl MetadataFile {
    /// Locks the directory, creates it if needed, and reads the metadata.
    ///
    /// # Errors
    /// [`MetadataFileError`].
    pub(crate) fn open(directory: &Path) -> Result<(Self, Option<Metadata>), MetadataFileError> {
        let path = directory.display().to_string();
        let failed = |source| MetadataFileError::Directory { path: path.clone(), source };
        make_private(directory).map_err(failed)?;
        let lock = open_private(&directory.join(LOCK), true).map_err(failed)?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Err(MetadataFileError::InUse(path)),
            Err(TryLockError::Error(error)) => return Err(failed(error)),
        }
        let [first, second] = COPIES.map(|name| Place::find(directory, name));
        let mut copies = [first.map_err(failed)?, second.map_err(failed)?];
        let reserve = Reserve::of(directory);
        let [first, second] = copies.each_ref().map(|copy| copy.file.as_ref());
        let Some(Newest { metadata, sequence, bytes, copy: first, is_alone }) =
            newest(directory, [first, second])?
        else {
            return Ok((Self { copies, first: 0, reserve, sequence: 0, _lock: lock }, None));
        };
        if is_alone {
            tracing::warn!("restored a lost or outdated copy of the metadata in {path}");
        }
        // The previous process may have stopped before the data was on disk, or because the disk failed. So the copies
        // are written again before any message depends on them. Writing the same bytes cannot damage them.
        for copy in [first, 1 - first] {
            reserve.spend(0, || copies[copy].write(&bytes)).map_err(failed)?;
        }
        reserve.fill(RESERVE_BYTES_LEAST);
        copies.iter_mut().for_each(|copy| copy.prepare_for_full_disk(&bytes));
        Ok((Self { copies, first: 0, reserve, sequence, _lock: lock }, Some(metadata)))
    }

    /// Checks that metadata can be written, before there is any.
    ///
    /// # Errors
    /// An I/O error.
    pub(crate) fn try_room(&self) -> io::Result<()> {
        let path = self.copies[0].directory.join(UNFINISHED);
        overwrite(&mut open_private(&path, true)?, &[0; ROOM_BYTES])?;
        fs::remove_file(path)
    }

    /// Replaces the metadata, and returns when it is on disk.
    ///
    /// # Errors
    /// An I/O error. Unless it is a passing one, the content of the disk is then unknown.
    pub(crate) fn write(&mut self, metadata: &Metadata) -> io::Result<()> {
        self.sequence += 1;
        let bytes = encode_metadata(metadata, self.sequence);
        for copy in [self.first, 1 - self.first] {
            self.reserve.spend(0, || self.copies[copy].write(&bytes)).inspect_err(|_| self.first = copy)?;
        }
        self.first = 0;
        self.reserve.fill(RESERVE_BYTES_LEAST);
        Ok(())
    }
}

/// The newer one of the sound copies.
struct Newest {
    metadata: Metadata,
    sequence: u64,
    bytes: Vec<u8>,
    /// Its place in [`COPIES`].
    copy: usize,
    /// Whether the other copy is missing, damaged or older.
    is_alone: bool,
}

/// Reads the copies that exist, and chooses one; `None` if there are none.
fn newest(directory: &Path, files: [Option<&File>; 2]) -> Result<Option<Newest>, MetadataFileError> {
    let failed = |source| MetadataFileError::Directory { path: directory.display().to_string(), source };
    let path_of = |copy: usize| directory.join(COPIES[copy]).display().to_string();
    let mut newest = None::<Newest>;
    let mut wrong = None;
    for (copy, file) in files.into_iter().enumerate() {
        let Some(file) = file else { continue };
        let mut bytes = Vec::new();
        file.take(READ_BYTES_MAX).read_to_end(&mut bytes).map_err(failed)?;
        match (decode_metadata(&bytes), &mut newest) {
            (Err(source), _) => {
                _ = wrong.get_or_insert(MetadataFileError::Content { path: path_of(copy), source });
            }
            (Ok((_, sequence)), Some(other)) if sequence <= other.sequence => {
                other.is_alone = sequence < other.sequence;
            }
            (Ok((metadata, sequence)), _) => {
                newest = Some(Newest { metadata, sequence, bytes, copy, is_alone: true });
            }
        }
    }
    let Some(newest) = newest else { return wrong.map_or(Ok(None), Err) };
    match newest.metadata.fault() {
        Some(source) => Err(MetadataFileError::Impossible { path: path_of(newest.copy), source }),
        None => Ok(Some(newest)),
    }
}

/// Whether a node runs with this directory. Changes nothing.
pub fn is_in_use(directory: &Path) -> bool {
    let lock = open_if_there(&directory.join(LOCK)).ok().flatten();
    lock.is_some_and(|lock| matches!(lock.try_lock_shared(), Err(TryLockError::WouldBlock)))
}

/// Reads the metadata that `MetadataFile::open` would return, but locks and changes nothing.
///
/// # Errors
/// [`MetadataFileError`].
pub fn read_metadata(directory: &Path) -> Result<Option<Metadata>, MetadataFileError> {
    let failed = |source| MetadataFileError::Directory { path: directory.display().to_string(), source };
    let [first, second] = COPIES.map(|name| open_if_there(&directory.join(name)));
    let first = first.map_err(failed)?;
    let second = second.map_err(failed)?;
    Ok(newest(directory, [first.as_ref(), second.as_ref()])?.map(|newest| newest.metadata))
}

impl Place {
    fn find(directory: &Path, name: &'static str) -> io::Result<Self> {
        let file = match open_private(&directory.join(name), false) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            found => Some(found?),
        };
        Ok(Self { directory: directory.into(), name, file })
    }

    /// Overwrites or creates the copy, and returns when it is on disk.
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        if let Some(file) = &mut self.file {
            return overwrite(file, bytes);
        }
        self.create(bytes)
    }

    fn create(&mut self, bytes: &[u8]) -> io::Result<()> {
        let unfinished = self.directory.join(UNFINISHED);
        let mut file = open_private(&unfinished, true)?;
        file.set_len(0)?;
        write_in_place(&file);
        overwrite(&mut file, bytes)?;
        fs::rename(unfinished, self.directory.join(self.name))?;
        self.file = None;
        // The directory must be on disk too, because it has the name of the file.
        sync_path(&self.directory)?;
        self.file = Some(file);
        Ok(())
    }

    /// Replaces a copy that Btrfs would copy on write, as one of an earlier release or of a backup. If that fails, the
    /// old one serves.
    fn prepare_for_full_disk(&mut self, bytes: &[u8]) {
        let Some(file) = &self.file else { return };
        let is_btrfs = rustix::fs::fstatfs(file).is_ok_and(|system| system.f_type == libc::BTRFS_SUPER_MAGIC);
        if is_btrfs && ioctl_getflags(file).is_ok_and(|flags| !flags.contains(IFlags::NOCOW)) {
            let _ = self.create(bytes);
        } else {
            let _ = fallocate(file, FallocateFlags::KEEP_SIZE, 0, ALLOCATED_BYTES);
        }
    }
}

/// Asks the file system to overwrite an empty file in place, and to hold space for it. Not all can do either.
fn write_in_place(file: &File) {
    let _ = ioctl_getflags(file).and_then(|flags| ioctl_setflags(file, flags | IFlags::NOCOW));
    let _ = fallocate(file, FallocateFlags::KEEP_SIZE, 0, ALLOCATED_BYTES);
}

/// Creates a directory to which only the node's user has access. An existing one is restricted only if it contains
/// nothing but a node's files.
fn make_private(directory: &Path) -> io::Result<()> {
    create_directory(directory)?;
    let mut names = fs::read_dir(directory)?.map(|entry| entry.map(|entry| entry.file_name()));
    let others = [LOCK, UNFINISHED, VALUES, RESERVE, "ended", "lost+found"];
    let own = |name: &str| others.contains(&name) || COPIES.contains(&name);
    let private = names.all(|name| name.is_ok_and(|name| name.to_str().is_some_and(own)));
    if private && fs::set_permissions(directory, Permissions::from_mode(DIRECTORY_MODE)).is_ok() {
        return Ok(());
    }
    // Kubernetes gives a volume to root and to the group of the process, which cannot change that.
    let found = fs::metadata(directory)?;
    let is_volume =
        found.uid() == 0 && found.gid() != 0 && found.gid() == rustix::process::getegid().as_raw();
    if found.mode() & if is_volume { 0o002 } else { 0o022 } != 0 {
        tracing::warn!(
            "--data-dir {}: others may write to this directory: run chmod 700",
            directory.display()
        );
    }
    Ok(())
}

/// Overwrites the beginning of a file, and waits until it is on disk.
fn overwrite(file: &mut File, bytes: &[u8]) -> io::Result<()> {
    before_write(file, 0, bytes.len())?;
    file.rewind()?;
    file.write_all(bytes)?;
    sync_data(file)
}

#[cfg(test)]
mod tests {
    use super::*;
    use annulus_core::types::{ClusterId, NodeNumber, WallTime};
    use annulus_durability::layout::FILE_MODE;
    use annulus_protocol::message::consensus::{PersistentState, Snapshot, VoterSet};
    use annulus_protocol::message::topology::Topology;

    fn metadata(clock_bound: u64) -> Metadata {
        let topology = Topology::new(ClusterId(7), 8, annulus_protocol::node::settings(3, None));
        let snapshot = Snapshot { index: 0, term: 0, voter_set: VoterSet::default(), topology };
        let persistent_state =
            PersistentState { term: 3, vote: None, commit: 0, snapshot, entries: Vec::new() };
        Metadata {
            name: "n1".parse().expect("a name"),
            number: NodeNumber(1),
            clock_bound: WallTime(clock_bound),
            persistent_state,
        }
    }

    /// Writes these states, changes the directory, and returns the clock bound that is read afterwards.
    fn found(written: &[u64], harm: impl FnOnce(&Path)) -> Result<Option<u64>, MetadataFileError> {
        let parent = tempfile::tempdir().expect("there is room");
        let directory = parent.path().join("data");
        let (mut file, nothing) = MetadataFile::open(&directory).expect("there is room");
        assert_eq!(nothing, None);
        written.iter().for_each(|&clock_bound| file.write(&metadata(clock_bound)).expect("there is room"));
        drop(file);
        harm(&directory);
        let found = MetadataFile::open(&directory).map(|(_, found)| found.map(|found| found.clock_bound.0));
        // The damaged copy was restored.
        if let Ok(Some(clock_bound)) = found {
            for copy in COPIES {
                let bytes = fs::read(directory.join(copy)).expect("it is there");
                assert_eq!(decode_metadata(&bytes).expect("it is whole").0.clock_bound.0, clock_bound);
            }
        }
        found
    }

    fn change(path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
        let mut bytes = fs::read(path).expect("it is there");
        change(&mut bytes);
        fs::write(path, bytes).expect("there is room");
    }

    #[test]
    fn what_was_written_last_is_found() {
        assert_eq!(found(&[], |_| {}).expect("nothing is wrong"), None);
        // The longer content leaves bytes after the shorter one.
        assert_eq!(found(&[u64::MAX, 2], |_| {}).expect("nothing is wrong"), Some(2));
    }

    #[test]
    fn one_copy_is_enough_whatever_happens_to_the_other() {
        for copy in COPIES {
            let damaged = |directory: &Path| change(&directory.join(copy), |bytes| bytes[40] ^= 1);
            assert_eq!(found(&[1, 2], damaged).expect("one is left"), Some(2));
            let cut = |directory: &Path| change(&directory.join(copy), |bytes| bytes.truncate(35));
            assert_eq!(found(&[1, 2], cut).expect("one is left"), Some(2));
            let gone = |directory: &Path| fs::remove_file(directory.join(copy)).expect("it is there");
            assert_eq!(found(&[1, 2], gone).expect("one is left"), Some(2));
        }
    }

    #[test]
    fn a_write_that_ended_between_the_copies_is_found_and_one_that_was_torn_is_not() {
        let between = |directory: &Path| {
            fs::write(directory.join(COPIES[0]), encode_metadata(&metadata(3), 3)).expect("there is room");
        };
        assert_eq!(found(&[1, 2], between).expect("one is newer"), Some(3));
        let torn = |directory: &Path| {
            let next = encode_metadata(&metadata(3), 3);
            change(&directory.join(COPIES[0]), |bytes| bytes[..34].copy_from_slice(&next[..34]));
        };
        assert_eq!(found(&[1, 2], torn).expect("one is as before"), Some(2));
    }

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).expect("it is there").permissions().mode() & 0o777
    }

    #[test]
    fn metadata_are_for_the_nodes_user_alone() {
        let parent = tempfile::tempdir().expect("there is room");
        let directory = parent.path().join("data");
        // Both for new files and for those that an earlier version left accessible.
        for _ in 0..2 {
            let (mut file, _) = MetadataFile::open(&directory).expect("there is room");
            file.write(&metadata(1)).expect("there is room");
            drop(file);
            assert_eq!(mode(&directory), DIRECTORY_MODE);
            for name in [LOCK, COPIES[0], COPIES[1]] {
                assert_eq!(mode(&directory.join(name)), FILE_MODE, "{name}");
                fs::set_permissions(directory.join(name), Permissions::from_mode(0o644)).expect("it is ours");
            }
            fs::set_permissions(&directory, Permissions::from_mode(0o755)).expect("it is ours");
        }
    }

    #[test]
    fn a_directory_with_other_files_keeps_its_mode() {
        let parent = tempfile::tempdir().expect("there is room");
        let directory = parent.path().join("data");
        fs::create_dir_all(&directory).expect("there is room");
        fs::write(directory.join("other"), b"").expect("there is room");
        fs::set_permissions(&directory, Permissions::from_mode(0o755)).expect("it is ours");
        let (mut file, _) = MetadataFile::open(&directory).expect("there is room");
        file.write(&metadata(1)).expect("there is room");
        assert_eq!((mode(&directory), mode(&directory.join(COPIES[0]))), (0o755, FILE_MODE));
    }

    #[test]
    fn links_are_not_followed_and_pipes_are_not_waited_for() {
        for name in [LOCK, COPIES[0], COPIES[1]] {
            let parent = tempfile::tempdir().expect("there is room");
            let directory = parent.path().join("data");
            fs::create_dir_all(&directory).expect("there is room");
            let target = directory.join("target");
            fs::write(&target, b"precious").expect("there is room");
            std::os::unix::fs::symlink(&target, directory.join(name)).expect("there is room");
            let error = MetadataFile::open(&directory).err().expect("it is refused").to_string();
            assert!(error.contains("symbolic link"), "{error}");
            assert_eq!(fs::read(&target).expect("it is there"), b"precious");
            fs::remove_file(directory.join(name)).expect("it is ours");
            rustix::fs::mkfifoat(rustix::fs::CWD, directory.join(name), rustix::fs::Mode::RWXU)
                .expect("there is room");
            let error = MetadataFile::open(&directory).err().expect("it is refused").to_string();
            assert!(error.contains("no regular file"), "{error}");
        }
    }

    #[test]
    fn metadata_that_no_node_can_go_on_from_are_an_error_that_says_what_to_do() {
        let impossible = |directory: &Path| {
            let mut metadata = metadata(1);
            metadata.persistent_state.term = u64::MAX;
            COPIES.iter().for_each(|copy| {
                fs::write(directory.join(copy), encode_metadata(&metadata, 9)).expect("there is room");
            });
        };
        let error = found(&[1], impossible).expect_err("no election could follow").to_string();
        for words in ["its term is 18446744073709551615", "remove metadata and metadata.copy", "--replace"] {
            assert!(error.contains(words), "{error}");
        }
    }

    #[test]
    fn two_damaged_copies_are_an_error() {
        let damages: [fn(&mut Vec<u8>); 3] = [|bytes| bytes[40] ^= 1, |bytes| bytes.truncate(9), Vec::clear];
        for damage in damages {
            let damaged =
                |directory: &Path| COPIES.iter().for_each(|copy| change(&directory.join(copy), damage));
            let error = found(&[1], damaged).expect_err("nothing is left");
            assert!(
                matches!(error, MetadataFileError::Content { source: MetadataError::Damaged, .. }),
                "{error}"
            );
        }
    }

    #[test]
    fn a_node_that_ended_before_its_first_metadata_were_whole_is_new() {
        let unfinished = |directory: &Path| {
            fs::write(directory.join(UNFINISHED), b"ANN").expect("there is room");
        };
        assert_eq!(found(&[], unfinished).expect("nothing is wrong"), None);
    }
}
