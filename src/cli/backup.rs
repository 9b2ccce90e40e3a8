//! `annulus backup` and `annulus restore`: all keys of a cluster in a file.
//!
//! Invariant: a backup that was interrupted is incomplete, and refused as such. No file is written twice.

use std::collections::BTreeMap;
use std::error::Error;
use std::fmt;
use std::fs::{self, DirBuilder, File};
use std::io;
use std::num::NonZeroUsize;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use bytesize::ByteSize;
use clap::Args;
use serde::Serialize;
use serde_json::json;

use super::clock::since_1970;
use super::output::{CliError, EXIT_PART, print};
use super::target::Target;
use crate::backup::{
    Copied, Earlier, Existing, Found, KeyFile, LeftOut, Restored, Restorer, back_up, back_up_changes,
    create_new, is_incremental, open_incremental,
};
use crate::client::ClusterClient;
use crate::types::{Level, WallTime};

/// Options of the `backup` command.
#[derive(Args, Clone, Debug)]
pub struct Backup {
    /// The new file; or a directory, in which it is named by its time.
    file: PathBuf,
    /// Write only what has changed since the last such backup in that directory. The new one is a directory that
    /// shares the other files by hard links, and is complete by itself.
    #[arg(long)]
    incremental: bool,
    /// Afterwards, remove all but this many backups from that directory.
    #[arg(long, value_name = "COUNT")]
    keep: Option<NonZeroUsize>,
    /// Which node to ask, and how.
    #[command(flatten)]
    target: Target,
}

/// Options of the `restore` command.
#[derive(Args, Clone, Debug)]
pub struct Restore {
    /// The file, or the directory of an incremental backup.
    file: PathBuf,
    /// Keys that exist get the value of the file. Without this option they stay as they are.
    #[arg(long)]
    replace: bool,
    /// The database of an RDB file whose keys are restored.
    #[arg(long, value_name = "NUMBER", default_value_t = 0)]
    database: u64,
    /// Exit with 0 although keys of other types or databases were left out.
    #[arg(long)]
    skip_other: bool,
    /// Which node to ask, and how.
    #[command(flatten)]
    target: Target,
}

/// Connects to a cluster. Its default level may be `one`, which is not enough here.
fn connect(target: &Target) -> Result<ClusterClient, CliError> {
    Ok(target.connect()?.with_level(Level::Quorum))
}

/// The name of a backup in a directory: this, then its time in milliseconds since 1970.
const PREFIX: &str = "annulus-backup-";

impl Backup {
    pub(super) fn run(&self) -> Result<ExitCode, CliError> {
        let (path, written) = if self.file.is_dir() {
            let path = self.file.join(format!("{PREFIX}{}", since_1970().as_millis()));
            // One that was interrupted must not count among those that are kept.
            (path.clone(), path.with_extension("unfinished"))
        } else if self.keep.is_some() || self.incremental {
            let option = if self.incremental { "--incremental" } else { "--keep" };
            return Err(CliError::Usage(format!("{option} needs a directory that exists")));
        } else {
            (self.file.clone(), self.file.clone())
        };
        let mut client = connect(&self.target)?;
        let failed = |error| CliError::NotDone(format!("cannot write {}: {error}", path.display()));
        let copied = if self.incremental {
            let earlier = self.earlier().map_err(failed)?;
            DirBuilder::new().mode(0o700).create(&written).map_err(failed)?;
            back_up_changes(&mut client, earlier, &written)
        } else {
            back_up(&mut client, create_new(&written).map_err(failed)?, fastrand::u64(..))
        };
        let Copied { keys, bytes, written_bytes } = copied.map_err(|error| {
            // The first error is reported.
            let _ = remove(&written);
            CliError::NotDone(format!("the backup is not complete, and was removed: {error}"))
        })?;
        fs::rename(&written, &path).map_err(failed)?;
        let directory =
            path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
        File::open(directory).and_then(|directory| directory.sync_all()).map_err(failed)?;
        if let Some(keep) = self.keep {
            let stay =
                |error| CliError::NotDone(format!("the backup is complete, but old ones remain: {error}"));
            remove_old(directory, &path, keep).map_err(stay)?;
        }
        let file = path.to_string_lossy();
        let value = json!({ "keys": keys, "bytes": bytes, "written_bytes": written_bytes, "file": file });
        print(self.target.json, &value, || {
            let [size, new] = [bytes, written_bytes].map(|bytes| ByteSize(bytes).display().iec());
            let new = if self.incremental { format!(", {new} of them new") } else { String::new() };
            format!("{keys} keys, {size}{new}: restore them with `annulus restore {file}`")
        })
    }

    /// The newest incremental backup in the directory, if it is intact.
    fn earlier(&self) -> io::Result<Earlier> {
        let Some(path) = backups_in(&self.file)?.into_iter().find(|path| is_incremental(path)) else {
            return Ok(Earlier::default());
        };
        Ok(Earlier::read(&path).unwrap_or_else(|error| {
            eprintln!("{}; this backup has all keys again", unreadable(&path, &error));
            Earlier::default()
        }))
    }
}

/// The backups in a directory, the newest first.
fn backups_in(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let dated = |path: PathBuf| Some((path.file_name()?.to_str()?.strip_prefix(PREFIX)?.parse().ok()?, path));
    let paths = directory.read_dir()?.flatten().map(|entry| entry.path());
    Ok(paths.filter_map(dated).collect::<BTreeMap<u64, _>>().into_values().rev().collect())
}

/// Removes the oldest backups from a directory until `keep` are left; never the `new` one, whatever the clock says.
fn remove_old(directory: &Path, new: &Path, keep: NonZeroUsize) -> io::Result<()> {
    let backups = backups_in(directory)?;
    backups.iter().filter(|path| *path != new).skip(keep.get() - 1).try_for_each(|path| remove(path))
}

/// Removes a backup. A symbolic link is not followed.
fn remove(path: &Path) -> io::Result<()> {
    if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) }
}

/// What a file has.
#[derive(Serialize, Default, Debug)]
pub(super) struct FileContents {
    keys: u64,
    keys_expiring: u64,
    /// The types of the keys that cannot be restored, and how many have each.
    left_out: BTreeMap<String, u64>,
}

impl FileContents {
    /// Reads a whole file, and so checks it.
    pub(super) fn of(path: &Path, database: u64) -> Result<Self, CliError> {
        let (mut contents, mut left_out) = (Self::default(), BTreeMap::<LeftOut, u64>::new());
        for found in open(path, database)? {
            match found.map_err(|error| unreadable(path, &error))? {
                Found::Key(key) => {
                    contents.keys += 1;
                    contents.keys_expiring += u64::from(key.expires_at.is_some());
                }
                Found::LeftOut(why) => *left_out.entry(why).or_default() += 1,
            }
        }
        contents.left_out = left_out.into_iter().map(|(why, count)| (why.to_string(), count)).collect();
        Ok(contents)
    }

    /// The keys that cannot be restored, in words; empty if there are none.
    pub(super) fn left_out(&self) -> String {
        let left_out = self.left_out.iter().map(|(why, count)| format!("{why}: {count}"));
        let left_out: Vec<_> = left_out.collect();
        if left_out.is_empty() { String::new() } else { format!("\nleft out: {}", left_out.join(", ")) }
    }
}

impl fmt::Display for FileContents {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { keys, keys_expiring, .. } = self;
        write!(out, "{keys} keys, {keys_expiring} of them with an expiry time{}", self.left_out())
    }
}

/// Opens a backup or an RDB file.
pub(super) fn open(path: &Path, database: u64) -> Result<KeyFile<File>, CliError> {
    let failed = |error| unreadable(path, &error);
    if is_incremental(path) {
        return open_incremental(path).map_err(|error| unreadable(path, &error));
    }
    if let Some(newest) = backups_in(path).unwrap_or_default().first() {
        return Err(failed(io::Error::other(format!(
            "name one of its backups, such as {}",
            newest.display()
        ))));
    }
    // Opening a pipe would wait, and a file is read twice.
    if !fs::metadata(path).map_err(failed)?.is_file() {
        return Err(failed(io::Error::other("it is no regular file")));
    }
    KeyFile::open(File::open(path).map_err(failed)?, database).map_err(|error| unreadable(path, &error))
}

/// A file that cannot be read.
pub(super) fn unreadable(path: &Path, error: &dyn Error) -> CliError {
    CliError::NotDone(format!("cannot read {}: {error}", path.display()))
}

impl Restore {
    pub(super) fn run(&self) -> Result<ExitCode, CliError> {
        // A damaged file changes nothing.
        let contents = FileContents::of(&self.file, self.database)?;
        let mut client = connect(&self.target)?;
        let restored = self.restore(&mut client)?;
        let value = json!({
            "restored": restored.written,
            "kept": restored.kept,
            "expired": restored.expired,
            "too_large": restored.too_large,
            "left_out": contents.left_out,
        });
        print(self.target.json, &value, || {
            let others = [
                (restored.kept, "exist and were kept"),
                (restored.expired, "have expired"),
                (restored.too_large, "exceed the limits of the cluster"),
            ];
            let others = others.into_iter().filter(|(count, _)| *count > 0);
            let others: String = others.map(|(count, why)| format!(", {count} {why}")).collect();
            format!("{} keys restored{others}{}", restored.written, contents.left_out())
        })?;
        let is_whole = restored.too_large == 0 && (contents.left_out.is_empty() || self.skip_other);
        Ok(if is_whole { ExitCode::SUCCESS } else { EXIT_PART.into() })
    }

    fn restore(&self, client: &mut ClusterClient) -> Result<Restored, CliError> {
        let existing = if self.replace { Existing::Replace } else { Existing::Keep };
        let mut restorer = Restorer::new(client, existing, WallTime(since_1970().as_millis() as u64));
        let mut write_all = || -> Result<(), Box<dyn Error>> {
            for found in open(&self.file, self.database)? {
                if let Found::Key(key) = found.map_err(|error| unreadable(&self.file, &error))? {
                    restorer.add(key)?;
                }
            }
            Ok(restorer.finish()?)
        };
        let written = write_all();
        let restored = restorer.restored();
        written.map(|()| restored).map_err(|error| match restored.written {
            0 if !restored.in_doubt => CliError::NotDone(error.to_string()),
            done => {
                CliError::Part(format!("{error}; {done} keys were restored: repeat the command to go on"))
            }
        })
    }
}
