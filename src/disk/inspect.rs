//! Reads the files of a stopped node, or a copy of them; and the past in those of any node.
//!
//! Invariant: nothing in the directory is changed, not even what a starting node would repair.

use std::collections::HashSet;
use std::fs::{self, File, TryLockError};
use std::io;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use crate::ValuesError;
use crate::earlier::earlier_in;
use crate::files::Directory;
use crate::history::HISTORY;
use annulus_core::config::StoreConfig;
use annulus_core::encoding::record::Record;
use annulus_core::space::Space;
use annulus_core::types::{Stamp, WallTime};
use annulus_durability::layout::check_formats;
use annulus_durability::{
    Disk, DiskFile, KeptLog, LoadError, Loaded, LogCut, LogEnd, LoggedFlush, Manifest, Note, Replay,
    has_ended, load, load_log, newest_snapshot, precedes, read_part, salvage, snapshot_in, stamp_of,
};
use annulus_machine::files::VALUES;
use annulus_store::{ExpiredValues, KeyFilter, Loader, Store, Wanted};

/// A directory of values in which all changes are left out.
pub(super) struct ReadOnly {
    path: PathBuf,
    /// Keeps a node from starting on the files while they are read. A copy may have no lock file.
    lock: Option<File>,
}

impl ReadOnly {
    /// The files in any directory.
    pub(super) const fn at(path: PathBuf) -> Self {
        Self { path, lock: None }
    }

    /// Opens the values of a `--data-dir`, whose node may run.
    fn unlocked(data_dir: &Path) -> Result<Self, ValuesError> {
        let path = data_dir.join(VALUES);
        let failed = |source| ValuesError::Directory { path: path.clone(), source };
        match path.read_dir() {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(failed(error)),
            Ok(_) if !Directory::is_void(&path) => {}
            _ => return Err(ValuesError::NoValues(data_dir.into())),
        }
        check_formats(&path).map_err(failed)?;
        Ok(Self { path, lock: None })
    }

    /// Opens the values of a `--data-dir`. It needs no permission to write, so they may be on a snapshot of a volume.
    fn in_data_dir(data_dir: &Path) -> Result<Self, ValuesError> {
        let Self { path, .. } = Self::unlocked(data_dir)?;
        let lock = File::open(path.join("lock")).ok();
        // Where files cannot be locked, no node runs either.
        if let Some(Err(TryLockError::WouldBlock)) = lock.as_ref().map(File::try_lock_shared) {
            return Err(ValuesError::InUse(path));
        }
        Ok(Self { path, lock })
    }

    fn failed(&self, source: LoadError) -> ValuesError {
        ValuesError::Load { path: self.path.clone(), source }
    }
}

/// A file in which all changes are left out.
pub(super) struct ReadOnlyFile(File);

impl Disk for ReadOnly {
    type File = ReadOnlyFile;

    fn names(&self) -> io::Result<Vec<String>> {
        let names = fs::read_dir(&self.path)?.map(|entry| Ok(entry?.file_name().into_string().ok()));
        names.filter_map(Result::transpose).collect()
    }

    fn create(&self, _: &str) -> io::Result<ReadOnlyFile> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn open(&self, name: &str) -> io::Result<ReadOnlyFile> {
        File::open(self.path.join(name)).map(ReadOnlyFile)
    }

    fn rename(&self, _: &str, _: &str) -> io::Result<()> {
        Ok(())
    }

    fn remove(&self, _: &str) -> io::Result<()> {
        Ok(())
    }

    fn noted_end(&self) -> LogEnd {
        Note::read(&self.path, self.lock.as_ref()).unwrap_or_default().synced()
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

/// The values and the history of a node, as one directory.
struct WithHistory {
    values: ReadOnly,
    history: ReadOnly,
}

impl Disk for WithHistory {
    type File = ReadOnlyFile;

    fn names(&self) -> io::Result<Vec<String>> {
        let mut names = self.values.names()?;
        let present = names.iter().filter_map(|name| snapshot_in(name)).max().unwrap_or(0);
        names.extend(self.history.names().into_iter().flatten().filter(|name| precedes(name, present)));
        Ok(names)
    }

    fn create(&self, name: &str) -> io::Result<ReadOnlyFile> {
        self.values.create(name)
    }

    fn open(&self, name: &str) -> io::Result<ReadOnlyFile> {
        self.values.open(name).or_else(|error| self.history.open(name).map_err(|_| error))
    }

    fn rename(&self, _: &str, _: &str) -> io::Result<()> {
        Ok(())
    }

    fn remove(&self, _: &str) -> io::Result<()> {
        Ok(())
    }
}

/// The past in a `--data-dir`. A node that runs may replace files meanwhile, which is an error.
pub struct PastValues {
    /// The logs that the copies of a mirror's member have ended, the oldest first, and then the present one.
    logs: Vec<KeptLog<WithHistory>>,
    path: PathBuf,
}

/// What a directory has of one time.
pub enum PastState {
    /// The values.
    Kept(Box<Store>),
    /// No snapshot is that old.
    TooOld,
    /// The member of a mirror did not follow its primary during these times.
    Gap(RangeInclusive<WallTime>),
}

fn unreadable(path: &Path, error: &LoadError) -> ValuesError {
    let advice = "if its node runs and has just written a snapshot, repeat the command";
    ValuesError::NotKept(format!("cannot read the log in {}: {}; {advice}", path.display(), error.finding()))
}

impl PastValues {
    /// Looks which files there are.
    ///
    /// # Errors
    /// [`ValuesError`].
    pub fn open(data_dir: &Path) -> Result<Self, ValuesError> {
        let open = |path: PathBuf| {
            let values = ReadOnly::unlocked(&path)?;
            let history = ReadOnly::at(path.join(HISTORY));
            KeptLog::open(WithHistory { values, history }).map_err(|error| unreadable(&path, &error))
        };
        let logs = earlier_in(data_dir).into_iter().chain([data_dir.into()]).map(open);
        Ok(Self { logs: logs.collect::<Result<_, _>>()?, path: data_dir.into() })
    }

    /// Passes the records of each group to `each`, and returns the flushes.
    ///
    /// # Errors
    /// [`ValuesError`].
    pub fn read(&self, mut each: impl FnMut(&[u8])) -> Result<Vec<LoggedFlush>, ValuesError> {
        // A member that has returned to its files has the same groups in two logs.
        let mut flushes = Vec::new();
        let mut read_until = None;
        for log in &self.logs {
            let is_later = |time| Some(time) > read_until;
            let mut is_new = read_until.is_none();
            let found = log.read(|records| {
                is_new = is_new
                    || Record::all(records).filter_map(|it| stamp_of(&it?)).any(|it| is_later(it.wall()));
                if is_new {
                    each(records);
                }
            });
            let found = found.map_err(|error| unreadable(&self.path, &error))?;
            flushes.extend(found.into_iter().filter(|flush| is_later(flush.time)));
            read_until = read_until.max(Some(log.latest()));
        }
        Ok(flushes)
    }

    /// The earliest time that the kept logs reach back to, if any.
    pub fn earliest(&self) -> Result<Option<WallTime>, ValuesError> {
        let earliest = self.logs.iter().find_map(|log| log.earliest().transpose());
        earliest.transpose().map_err(|error| unreadable(&self.path, &error))
    }

    /// The values at a cut.
    ///
    /// # Errors
    /// [`ValuesError`].
    pub fn load(&self, cut: LogCut) -> Result<PastState, ValuesError> {
        self.load_selected(cut, &|_| Wanted::Value)
    }

    /// The same for some keys.
    pub fn load_selected(&self, cut: LogCut, filter: KeyFilter<'_>) -> Result<PastState, ValuesError> {
        let earlier = &self.logs[..self.logs.len() - 1];
        let failed = |error| unreadable(&self.path, &error);
        let ended = earlier.iter().take_while(|log| log.latest() < cut.time()).count();
        let log = &self.logs[ended];
        if let Some(left_at) = earlier[..ended].iter().map(KeptLog::latest).max()
            && let Some(copied_at) = log.earliest().map_err(failed)?.filter(|it| cut.time() < *it)
        {
            return Ok(PastState::Gap(left_at..=copied_at));
        }
        if let Some(gap) = log.gap_at(cut) {
            return Ok(PastState::Gap(gap));
        }
        let store = log.load(cut, filter, || Store::new(&StoreConfig::default())).map_err(failed)?;
        Ok(store.map_or(PastState::TooOld, |store| PastState::Kept(Box::new(store))))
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
    read_selected(data_dir, accepts_loss, &|_| Wanted::Value)
}

/// The same for some keys. All blocks are checked.
pub fn read_selected(
    data_dir: &Path,
    accepts_loss: bool,
    filter: KeyFilter<'_>,
) -> Result<(Store, Loaded), ValuesError> {
    let disk = ReadOnly::in_data_dir(data_dir)?;
    let store = Store::new(&StoreConfig::default());
    let mut loader = Loader::selecting(&store, filter);
    let loaded = if accepts_loss {
        salvage(&disk, &mut loader).map_err(LoadError::Io)
    } else {
        load(&disk, &mut loader)
    };
    let loaded = loaded.map_err(|source| disk.failed(source))?;
    loader.finish();
    Ok((store, loaded))
}

/// Checks the same, in the memory that the node needs to start.
pub fn check_values(data_dir: &Path, expired: ExpiredValues) -> Result<(), ValuesError> {
    let disk = ReadOnly::in_data_dir(data_dir)?;
    let store = Store::new(&StoreConfig::default());
    let reserves = matches!(expired, ExpiredValues::Hollowed { .. });
    let mut loader = Loader::new(&store, reserves).freeing(expired).defragmenting();
    load(&disk, &mut loader).map(drop).map_err(|source| disk.failed(source))
}

/// The manifest of the newest snapshot in a `--data-dir`.
pub fn read_manifest(data_dir: &Path) -> Result<Manifest, ValuesError> {
    let disk = ReadOnly::in_data_dir(data_dir)?;
    newest_snapshot(&disk).map_err(|source| disk.failed(source))
}

/// Whether the node of a `--data-dir` has stopped cleanly. Errors are left to [`read_values`].
pub fn has_stopped(data_dir: &Path) -> bool {
    ReadOnly::in_data_dir(data_dir).is_ok_and(|disk| has_ended(&disk).unwrap_or(false))
}

/// Follows which keys a standalone node has, to tell those that it has removed.
struct Removals<'f, F> {
    filter: KeyFilter<'f>,
    keys: HashSet<Box<[u8]>>,
    removed: F,
}

impl<F: FnMut(&[u8], Stamp)> Removals<'_, F> {
    fn apply(&mut self, records: &[u8]) -> Option<()> {
        let is_wanted = |key| (self.filter)(key) != Wanted::Nothing;
        // The records of a group have no order, so a key may be stored after its removal in it.
        for record in Record::all(records) {
            if let Record::Stored { key, .. } = record?
                && is_wanted(key)
            {
                self.keys.insert(key.into());
            }
        }
        for record in Record::all(records).flatten() {
            match record {
                Record::Dropped { key, until, .. } if is_wanted(key) => (self.removed)(key, until),
                Record::Cleared { until, spaces, .. } => {
                    let flushed = self.keys.iter().filter(|key| spaces.contains(Space::of(key).0));
                    flushed.for_each(|key| (self.removed)(key, until));
                }
                _ => {}
            }
        }
        Some(())
    }
}

impl<F: FnMut(&[u8], Stamp)> Replay for Removals<'_, F> {
    fn replay(&mut self, group: Vec<u8>) -> Option<()> {
        self.apply(&group)
    }
}

/// Passes each key that a standalone node has removed since its last snapshot to `removed`, with the stamp up to which
/// its values are gone. Such a node keeps no tombstones.
pub fn read_removals(
    data_dir: &Path,
    filter: KeyFilter<'_>,
    removed: impl FnMut(&[u8], Stamp),
) -> Result<(), ValuesError> {
    let disk = ReadOnly::in_data_dir(data_dir)?;
    // A node of a cluster drops cells that others keep. Its values have a mark, or were set aside within its directory.
    if disk.path.join("whole").exists() || data_dir.join("../metadata").exists() {
        return Ok(());
    }
    let mut removals = Removals { filter, keys: HashSet::new(), removed };
    let mut read = || {
        let snapshot = newest_snapshot(&disk)?;
        snapshot.parts.iter().try_for_each(|part| read_part(&disk, part, |page| removals.apply(page)))?;
        load_log(&disk, snapshot, &mut removals)
    };
    read().map(drop).map_err(|source| disk.failed(source))
}
