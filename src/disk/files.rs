//! The directory of a node's values, as the commit log and snapshots use it.
//!
//! Invariant: one process uses the directory. A new name is on disk before the call returns.

use std::fs::{self, File, TryLockError};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use annulus_cluster::kept_values::{KeptValues, Owners};
use annulus_core::config::Durability;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::ProcessId;
use annulus_durability::layout::{
    ACKNOWLEDGED, FORMAT, LOCK, MARKER, PAUSED, UNFINISHED_MARKER, VOID, check_formats, file_bytes,
    identity_of, names_in, read_marker,
};
use annulus_durability::{Disk, DiskFile, LogDirectory, LogEnd, Note, final_sync_error, is_full};
use annulus_machine::files::{NodeFile, boot_id, create_directory, open_private, sync_all, sync_path};
use annulus_machine::reserve::{Reserve, free_bytes};

/// The last word of the marker if the values are what could be read of damaged files.
const SALVAGED: &str = "salvaged";

/// The place of the identity in the marker.
const IDENTITY: usize = 2;

/// What stands in place of the setting if the last writes are missing.
const MOST: &str = "most";

/// The directory; clones share it.
#[derive(Clone, Debug)]
pub struct Directory {
    path: PathBuf,
    /// Locked while the node runs.
    lock: Arc<Locked>,
    /// The directory itself. It stays open, so that no lack of descriptors comes between a new name and its sync.
    handle: Arc<File>,
    reserve: Reserve,
}

/// A file that is locked until this is dropped.
#[derive(Debug)]
struct Locked(File);

impl Drop for Locked {
    fn drop(&mut self) {
        // The host of an embedded node may have a child with a copy of the descriptor, so closing is not enough.
        let _ = self.0.unlock();
    }
}

impl Directory {
    /// Creates the directory if needed, and locks it; `None` if another process uses it.
    ///
    /// # Errors
    /// An I/O error.
    pub fn open(path: &Path) -> io::Result<Option<Self>> {
        check_formats(path)?;
        create_directory(path)?;
        // A process may have ended between the creation of the directory and the sync of its name.
        let data_dir = path.parent().unwrap_or(path);
        sync_path(data_dir)?;
        let lock = open_private(&path.join(LOCK), true)?;
        let handle = Arc::new(File::open(path)?);
        match lock.try_lock() {
            Ok(()) => Ok(Some(Self {
                path: path.into(),
                lock: Arc::new(Locked(lock)),
                handle,
                reserve: Reserve::of(data_dir),
            })),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(error)) => Err(error),
        }
    }

    pub(super) fn sync(&self) -> io::Result<()> {
        sync_all(&self.handle).map_err(|error| final_sync_error(&error))
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// The `--data-dir` that the directory is in.
    pub(super) fn data_dir(&self) -> &Path {
        self.path.parent().unwrap_or(&self.path)
    }

    pub(super) fn lock(&self) -> &File {
        &self.lock.0
    }

    /// Whether the files in a directory are not to be loaded.
    pub(super) fn is_void(path: &Path) -> bool {
        path.join(VOID).exists()
    }

    /// Removes all values, atomically. What is written afterwards counts only after [`validate`](Self::validate).
    pub(super) fn void(&self) -> io::Result<()> {
        self.set(VOID)?;
        // The next files count their segments from the first again.
        self.forget_history()?;
        self.unmark()?;
        self.unset(ACKNOWLEDGED)?;
        self.unset(PAUSED)?;
        self.names()?.iter().try_for_each(|name| self.remove(name))?;
        self.sync()
    }

    /// Lets the next process load the files.
    pub(super) fn validate(&self) -> io::Result<()> {
        self.unset(VOID)?;
        self.forget_previous()
    }

    /// Whether a release up to 0.8.0 has stopped to save its values in a directory, and has left the files.
    pub(super) fn is_paused(path: &Path) -> bool {
        path.join(PAUSED).exists()
    }

    /// Creates a marker whose presence is all that it says.
    fn set(&self, name: &str) -> io::Result<()> {
        let mut file = self.reserve().spend(0, || self.create(name))?;
        match DiskFile::write(&mut file, 0, &[format!("format={FORMAT}\n").as_bytes()]) {
            // An empty file has the first format too.
            Err(error) if is_full(&error) => Ok(()),
            written => written,
        }
    }

    fn unset(&self, name: &str) -> io::Result<()> {
        match self.remove(name) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed.and_then(|()| self.sync()),
        }
    }

    /// The reserve of the node.
    pub(super) const fn reserve(&self) -> &Reserve {
        &self.reserve
    }

    /// Opens a file that is not changed.
    pub(super) fn open_to_read(&self, name: &str) -> io::Result<File> {
        File::open(self.path.join(name))
    }

    /// Drops the files from the system's cache, so that the next reads come from the disk.
    pub(super) fn forget_cached(&self) {
        for file in self.names().into_iter().flatten().filter_map(|name| self.open_to_read(&name).ok()) {
            file.forget_cached();
        }
    }

    /// Marks what the values are, for the next process.
    pub(super) fn mark(&self, kept: KeptValues, durability: Durability) -> io::Result<()> {
        let numbers = |Owners { joined, loaded }| {
            let number =
                |process: Option<ProcessId>| process.map_or(0, |process| process.0.get()).to_string();
            [joined].into_iter().chain(loaded).map(number).collect::<Vec<_>>().join(",")
        };
        let text = match kept {
            KeptValues::Nothing => return self.unmark(),
            // What is salvaged stays so until the node has recovered.
            KeptValues::Most(owners) => {
                let salvaged = if self.is_salvaged()? { SALVAGED } else { "" };
                format!("{MOST} {} {} format={FORMAT} {salvaged}", numbers(owners), self.identity()?)
            }
            // Whether a loss of power costs the last of them depends on the setting.
            KeptValues::All(owners) => {
                let setting = durability.name();
                let boot_id = boot_id()?;
                format!("{setting} {} {} format={FORMAT} {boot_id}", numbers(owners), self.identity()?)
            }
        };
        self.write_marker(&text)
    }

    /// Marks the values as what can be read of damaged files.
    pub(super) fn mark_salvaged(&self, owners: Owners) -> io::Result<()> {
        self.mark(KeptValues::Most(owners), Durability::None)?;
        if self.is_salvaged()? {
            return Ok(());
        }
        self.write_marker(&(read_marker(&self.path, MARKER)?.unwrap_or_default() + SALVAGED))
    }

    /// Whether they are marked so.
    pub(super) fn is_salvaged(&self) -> io::Result<bool> {
        Ok(read_marker(&self.path, MARKER)?.is_some_and(|mark| mark.ends_with(SALVAGED)))
    }

    /// Changes a marker of `interval` to say that the last writes may be missing, without any need for space. If the
    /// change does not reach the disk, the system has started again, which says the same.
    pub(super) fn doubt(&self) -> io::Result<()> {
        let path = self.path.join(MARKER);
        let setting = Durability::Interval.name();
        if !read_marker(&self.path, MARKER)?.is_some_and(|mark| mark.starts_with(setting)) {
            return Ok(());
        }
        open_private(&path, false)?.write_all_at(format!("{MOST:0$}", setting.len()).as_bytes(), 0)
    }

    fn write_marker(&self, text: &str) -> io::Result<()> {
        self.reserve().spend(0, || {
            let mut file = NodeFile(open_private(&self.path.join(UNFINISHED_MARKER), true)?);
            file.truncate(0)?;
            DiskFile::write(&mut file, 0, &[text.as_bytes()])?;
            file.sync()?;
            self.rename(UNFINISHED_MARKER, MARKER)
        })
    }

    /// What the last process has left. `has_ended` says whether it has ended its commit log.
    pub(super) fn kept_values(&self, has_ended: bool) -> io::Result<KeptValues> {
        let Some(mark) = read_marker(&self.path, MARKER)? else { return Ok(KeptValues::Nothing) };
        let mut words = mark.split_whitespace();
        let setting = words.next().unwrap_or_default();
        let mut processes = words.next().unwrap_or_default().split(',');
        let mut process = || processes.next()?.parse().ok().map(ProcessId);
        let owners = Owners { joined: process(), loaded: std::array::from_fn(|_| process()) };
        let boot_id = boot_id()?;
        let same_boot = || !boot_id.is_empty() && mark.ends_with(&boot_id);
        let is_whole = setting != MOST && (has_ended || setting == Durability::Always.name() || same_boot());
        seeded_bug!(LostTailTrusted => let is_whole = true);
        Ok(if is_whole { KeptValues::All(owners) } else { KeptValues::Most(owners) })
    }

    fn identity(&self) -> io::Result<String> {
        identity_of(self.lock())
    }

    /// Whether the directory is a copy of one that is marked.
    pub(super) fn is_copy(&self) -> io::Result<bool> {
        let Some(mark) = read_marker(&self.path, MARKER)? else { return Ok(false) };
        Ok(mark.split_whitespace().nth(IDENTITY) != Some(&self.identity()?))
    }

    /// Marks a copied directory as the original, with the last values of its node.
    pub(super) fn adopt(&self) -> io::Result<()> {
        for name in self.names()? {
            sync_path(&self.path.join(name))?;
        }
        let mark = read_marker(&self.path, MARKER)?.ok_or(io::ErrorKind::NotFound)?;
        let mut words: Vec<&str> = mark.split_whitespace().collect();
        let identity = self.identity()?;
        if let Some(of) = words.get_mut(IDENTITY - 1..=IDENTITY) {
            of.copy_from_slice(&["0", &identity]);
        }
        self.write_marker(&words.join(" "))
    }

    fn unmark(&self) -> io::Result<()> {
        self.unset(MARKER)
    }
}

impl Disk for Directory {
    type File = NodeFile;

    fn names(&self) -> io::Result<Vec<String>> {
        names_in(&self.path)
    }

    fn create(&self, name: &str) -> io::Result<NodeFile> {
        let file = open_private(&self.path.join(name), true)?;
        file.set_len(0)?;
        self.sync()?;
        Ok(NodeFile(file))
    }

    fn open(&self, name: &str) -> io::Result<NodeFile> {
        open_private(&self.path.join(name), false).map(NodeFile)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.path.join(from), self.path.join(to))?;
        self.sync()
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.path.join(name))
    }

    fn noted_end(&self) -> LogEnd {
        let note = Note::read(&self.path, Some(self.lock())).unwrap_or_default();
        // A node that will claim to have everything must have what it had not synced too.
        if matches!(self.kept_values(false), Ok(KeptValues::All(_))) {
            note.acknowledged()
        } else {
            note.synced()
        }
    }
}

impl LogDirectory for Directory {
    fn open_note(&self) -> io::Result<(NodeFile, u64)> {
        let file = open_private(&self.path.join(ACKNOWLEDGED), true)?;
        self.sync()?;
        Ok((NodeFile(file), Note::seed_of(self.lock())?))
    }

    fn available_bytes(&self) -> io::Result<u64> {
        Ok(free_bytes(&self.path)?.saturating_add(self.reserve.bytes()))
    }

    fn file_bytes(&self) -> io::Result<u64> {
        file_bytes(&self.path)
    }

    /// The backlog goes first, and then the kept log.
    fn give_up_oldest(&self) -> bool {
        if self.give_up_oldest_backlog() {
            return true;
        }
        let is_removed = self.give_up_earliest() || self.give_up_oldest_history();
        if is_removed {
            tracing::warn!("space on the disk is short: the oldest part of the kept log was removed");
        }
        is_removed
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::num::NonZeroU64;

    #[test]
    fn a_mark_tells_the_next_process_what_is_missing_however_the_last_one_ended() {
        let temporary = tempfile::tempdir().expect("there is space");
        let path = temporary.path().join("data");
        let directory = Directory::open(&path).expect("it can be created").expect("no other process uses it");
        let process = |number| NonZeroU64::new(number).map(ProcessId);
        let owned = Owners { joined: process(7), loaded: [process(8), process(9), None, None] };
        let other = Owners::default();
        let after = |kept, durability, has_ended| {
            directory.mark(kept, durability).expect("there is space");
            directory.kept_values(has_ended).expect("it is there")
        };
        assert_eq!(after(KeptValues::Nothing, Durability::Always, true), KeptValues::Nothing);
        for has_ended in [false, true] {
            for kept in [KeptValues::Most(other), KeptValues::Most(owned), KeptValues::All(owned)] {
                assert_eq!(after(kept, Durability::Interval, has_ended), kept);
            }
        }
        directory.doubt().expect("it is there");
        assert_eq!(directory.kept_values(false).expect("it is there"), KeptValues::Most(owned));
        // The system has started again.
        for (setting, has_ended, kept) in [
            ("interval 7,8,9 it then", false, KeptValues::Most(owned)),
            ("interval 7,8,9 it then", true, KeptValues::All(owned)),
            ("always 7,8,9 it then", false, KeptValues::All(owned)),
        ] {
            fs::write(path.join(MARKER), setting).expect("there is space");
            assert_eq!(directory.kept_values(has_ended).expect("it is there"), kept, "{setting}");
        }
        assert!(directory.is_copy().expect("it is there"));
        directory.adopt().expect("there is space");
        assert!(!directory.is_copy().expect("it is there"));
        let adopted = KeptValues::All(Owners::default());
        assert_eq!(directory.kept_values(false).expect("it is there"), adopted);
        directory.mark(KeptValues::All(owned), Durability::Interval).expect("there is space");
        directory.adopt().expect("there is space");
        assert_eq!(
            directory.kept_values(false).expect("it is there"),
            adopted,
            "the system has not started again"
        );
    }
}
