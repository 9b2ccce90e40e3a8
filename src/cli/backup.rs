//! `annulus backup`: all keys, users, settings, scripts and libraries of a cluster in a file.
//!
//! Invariant: a backup has a name only when it is complete, and no file is overwritten. The exit code is 0 only if
//! the backup is all of one moment, or the operator has allowed less. The submodules have `annulus restore`, and what
//! both commands share.

mod destination;
pub(crate) mod omissions;
pub(crate) mod progress;
pub(crate) mod reading;
mod rotation;
pub(crate) mod settings;
pub(crate) mod source;
mod survivors;
pub(crate) mod undo;
pub(crate) mod users;

use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use bytesize::ByteSize;
use clap::Args;
use serde_json::json;

use super::clock::now_in_utc;
use super::output::{CliError, EXIT_PART, note, print};
use super::target::Target;
use super::times::in_utc;
use annulus_backup::{
    AllKeys, BackupDescription, BackupError, Copied, Earlier, FileDraft, MergedKeys, Torn, Unmet, back_up,
    back_up_changes, directory_of, is_incremental, read_libraries, read_scripts, remove_abandoned,
};
use annulus_client::{ClusterClient, Error, NamedAddress, Operations};
use annulus_core::types::Level;
use annulus_durability::DiskFile;
use annulus_protocol::message::Refusal;
pub(crate) use destination::Destination;
pub(crate) use progress::Progress;
pub(crate) use source::{KeySource, Selection, TypeCounts, each_cell, is_data_dir};

/// Options of the `backup` command.
#[derive(Args, Clone, Debug)]
pub struct Backup {
    /// The new file; a directory, in which it is named by its time; or `-` for standard output.
    file: PathBuf,
    /// Write only what has changed since the last such backup in that directory. The new one is a directory that
    /// shares the other files by hard links, and is complete by itself.
    #[arg(long)]
    incremental: bool,
    /// Afterwards, remove all but this many backups from that directory. One that has more than twice the keys or the
    /// bytes of the new one stays, and the exit code is 5.
    #[arg(long, value_name = "COUNT")]
    keep: Option<NonZeroUsize>,
    /// Let --keep remove backups although they are much larger than the new one.
    #[arg(long, requires = "keep")]
    allow_smaller: bool,
    /// Save what the nodes that still answer hold, although they are too few for a quorum. Keys may be missing or old,
    /// and are not of one moment. This includes --allow-incomplete.
    #[arg(long, conflicts_with_all = ["incremental", "keep"])]
    accept_loss: bool,
    /// Read the keys one after another, and hold no writes. The backup may then have half of a transaction, or lack a
    /// key that was moved meanwhile. This includes --allow-incomplete.
    #[arg(long)]
    allow_torn: bool,
    /// Exit with 0, and let --keep remove old backups, although the users, the libraries of functions or the loaded
    /// scripts could not be read.
    #[arg(long)]
    allow_incomplete: bool,
    /// Which node to ask, and how.
    #[command(flatten)]
    target: Target,
}

/// How often a backup to a file begins again, because a node was lost meanwhile.
const REPETITIONS_MAX: u32 = 2;

/// A backup that is about to be written.
struct Job {
    client: ClusterClient,
    /// The first node that the operator has named.
    named: Option<NamedAddress>,
    description: BackupDescription,
    /// What the surviving nodes hold, with `--accept-loss`.
    rescued: Option<MergedKeys>,
    /// Why the backup is not the state of one moment, if that is so.
    torn: Option<Torn>,
    /// Whether the user may not read the libraries of functions.
    lacks_libraries: bool,
    /// The same for the loaded scripts.
    lacks_scripts: bool,
    progress: Progress,
}

const NO_LIBRARIES: &str = "\nlibraries of functions were not saved: that needs +function|dump";
const NO_SCRIPTS: &str =
    "\nloaded scripts were not saved: that needs +script|show, and a node that tells them";

impl Job {
    /// Fixes the moment, and completes the description. Temporary files lie in `scratch`.
    fn keys(&mut self, scratch: &Path, earlier: &Unmet) -> Result<AllKeys, BackupError> {
        let Self { client, named, description, progress, .. } = self;
        let keys = match (&mut self.rescued, &self.torn) {
            (Some(rescued), _) => AllKeys::Merged(std::mem::take(&mut rescued.keys)),
            (None, Some(Torn::Allowed)) => AllKeys::Scanned,
            (None, _) => {
                let done = &mut |keys| progress.note("read", keys, None);
                AllKeys::of_one_moment(client, named.clone(), scratch, earlier, done)?
            }
        };
        description.moment = keys.moment().ok().map(in_utc);
        self.torn = keys.moment().err();
        let libraries = match &self.rescued {
            Some(rescued) => Some(rescued.libraries.clone()),
            None => read_libraries(client)?,
        };
        self.lacks_libraries = libraries.is_none();
        description.libraries = libraries.unwrap_or_default();
        Ok(keys)
    }

    fn write(&mut self, file: impl DiskFile, scratch: &Path) -> Result<Copied, BackupError> {
        let keys = self.keys(scratch, &Unmet::default())?;
        let done = &mut |keys| self.progress.note("saved", keys, None);
        back_up(keys, &mut self.client, file, &self.description, done)
    }

    /// Runs `write` again if a node that it needs is lost meanwhile.
    fn repeat<R>(
        &mut self,
        mut write: impl FnMut(&mut Self) -> Result<R, BackupError>,
    ) -> Result<R, BackupError> {
        for _ in 0..REPETITIONS_MAX {
            match write(self) {
                Err(BackupError::Broken(_)) => {}
                written => return written,
            }
        }
        write(self)
    }

    /// A line about the moment, after a first one.
    fn remark_on_moment(&self) -> String {
        match (&self.description.moment, &self.torn) {
            (Some(moment), _) => format!("\nit has the state of {moment}"),
            (None, torn) => {
                torn.iter().map(|torn| format!("\nit is not the state of one moment: {torn}")).collect()
            }
        }
    }

    /// Whether it lacks anything besides keys.
    const fn is_incomplete(&self) -> bool {
        self.description.users.is_none() || self.lacks_libraries || self.lacks_scripts
    }
}

/// Words after an error that name the option with which keys can be read all the same.
const fn advice_on_moment(error: &BackupError) -> &'static str {
    match error {
        BackupError::Torn(_) => {
            "; --allow-torn reads the keys one after another, so transactions may be there in part"
        }
        _ => "",
    }
}

impl Backup {
    pub(crate) fn run(&self) -> Result<ExitCode, CliError> {
        if (self.keep.is_some() || self.incremental) && !self.file.is_dir() {
            let option = if self.incremental { "--incremental" } else { "--keep" };
            return Err(CliError::Usage(format!("{option} needs a directory that exists")));
        }
        let destination = Destination::of(&self.file)?;
        let mut job = self.prepare()?;
        let copied = self.write(&mut job, &destination).map_err(|error| {
            let advice = match &error {
                BackupError::Client(
                    Error::Refused { reason: Refusal::Unavailable, .. } | Error::Unknown { .. },
                ) => "; if nodes are lost for good, --accept-loss saves what the others hold",
                other => advice_on_moment(other),
            };
            let left = if let Destination::New(_) = destination { ", and no file was left" } else { "" };
            CliError::NotDone(format!("the backup is not complete{left}: {error}{advice}"))
        })?;
        let mut remarks = job.remark_on_moment();
        let is_short = job.is_incomplete() && !(self.allow_incomplete || self.allow_torn || self.accept_loss);
        let Job { description, rescued, progress, lacks_libraries, lacks_scripts, .. } = job;
        drop(progress);
        remarks.extend(rescued.map(|rescued| survivors::remarks(&rescued, &description.nodes)));
        self.report(&destination, copied, &description, lacks_libraries, lacks_scripts, &remarks)?;
        if is_short {
            let kept = if self.keep.is_some() { ", so no old backup was removed" } else { "" };
            return Err(CliError::Part(format!(
                "the backup has all keys, but lacks users, libraries or scripts{kept}: give this user the rights to \
                 read them, or accept that with --allow-incomplete"
            )));
        }
        if let (Some(keep), Destination::New(path)) = (self.keep, &destination) {
            rotation::remove_old(path, keep, self.allow_smaller)?;
        }
        Ok(if description.missing_permille == 0 { ExitCode::SUCCESS } else { EXIT_PART.into() })
    }

    /// Connects, and reads all but the keys; with `--accept-loss`, the keys too.
    fn prepare(&self) -> Result<Job, CliError> {
        // The default level of the cluster may be `one`, which is not enough here.
        let made_at = now_in_utc();
        let mut client = self.target.connect()?.with_level(Level::Quorum);
        let cluster = client.cluster().map_err(|error| {
            CliError::NotDone(format!(
                "the backup is not complete: cannot ask which cluster this is: {error}"
            ))
        })?;
        let mut description = BackupDescription {
            made_at,
            moment: None,
            cluster: cluster.as_ref().map(|cluster| cluster.id.clone()),
            nodes: match &cluster {
                Some(cluster) => cluster.nodes.iter().map(|node| node.name.clone()).collect(),
                None => self.target.addresses()?.iter().map(ToString::to_string).collect(),
            },
            release: env!("CARGO_PKG_VERSION").into(),
            users: users::list(&mut self.target.commands()?)?,
            missing_permille: 0,
            libraries: Vec::new(),
            scripts: Vec::new(),
            settings: settings::read(&self.target, cluster.as_ref()),
        };
        let mut progress = Progress::until_signal(self.target.json)?;
        let mut rescued = None;
        let mut lacks_scripts = false;
        if let Some(cluster) = cluster.as_ref().filter(|_| self.accept_loss) {
            let (merged, names) = survivors::read_nodes(cluster, &self.target, &mut progress)?;
            description.nodes = names;
            description.missing_permille = merged.missing_permille;
            description.scripts.clone_from(&merged.scripts);
            rescued = Some(merged);
        } else {
            let scripts = read_scripts(&client, cluster.as_ref());
            lacks_scripts = scripts.is_none();
            description.scripts = scripts.unwrap_or_default();
        }
        let named = self.target.addresses()?.into_iter().next();
        let torn = self.allow_torn.then_some(Torn::Allowed);
        Ok(Job { client, named, description, rescued, torn, lacks_libraries: false, lacks_scripts, progress })
    }

    fn write(&self, job: &mut Job, destination: &Destination) -> Result<Copied, BackupError> {
        let path = match destination {
            Destination::New(path) => path,
            Destination::Stream(stream) => return job.write(stream.share()?, &std::env::temp_dir()),
        };
        let directory = directory_of(path);
        remove_abandoned(directory);
        job.repeat(|job| {
            if self.incremental {
                let earlier = earlier(&self.file)?;
                let keys = job.keys(directory, &earlier.keys)?;
                let done = &mut |keys| job.progress.note("saved", keys, None);
                return back_up_changes((keys, &mut job.client), earlier, path, &job.description, done);
            }
            let draft = FileDraft::create(directory)?;
            let copied = job.write(draft.file()?, directory)?;
            draft.publish(path)?;
            Ok(copied)
        })
    }

    fn report(
        &self,
        destination: &Destination,
        Copied { keys, bytes, written_bytes }: Copied,
        description: &BackupDescription,
        lacks_libraries: bool,
        lacks_scripts: bool,
        remarks: &str,
    ) -> Result<(), CliError> {
        let file = if let Destination::New(path) = destination { path } else { &self.file }.to_string_lossy();
        let users = description.users.as_ref().map(std::collections::BTreeMap::len);
        let libraries = (!lacks_libraries).then_some(description.libraries.len());
        let value = json!({
            "keys": keys,
            "bytes": bytes,
            "written_bytes": written_bytes,
            "file": file,
            "users": users,
            "libraries": libraries,
            "scripts": description.scripts.len(),
            "lacks_scripts": lacks_scripts,
            "settings": description.settings,
            "made_at": description.made_at,
            "moment": description.moment,
            "cluster": description.cluster,
            "missing_permille": description.missing_permille,
        });
        let [size, new] = [bytes, written_bytes].map(|bytes| ByteSize(bytes).display().iec());
        let new = if self.incremental { format!(", {new} of them new") } else { String::new() };
        let no_users = if users.is_none() { "\nusers were not saved: that needs +acl|list" } else { "" };
        let libraries = match libraries {
            None => NO_LIBRARIES.into(),
            Some(0) => String::new(),
            Some(count) => format!("\n{count} libraries of functions"),
        };
        let scripts = match description.scripts.len() {
            _ if lacks_scripts => NO_SCRIPTS.into(),
            0 => String::new(),
            count => format!("\n{count} loaded scripts"),
        };
        let words = format!(
            "{keys} keys, {size}{new}: restore them with `annulus restore {file}`{no_users}\
             {libraries}{scripts}{remarks}"
        );
        match destination {
            Destination::Stream(stream) if stream.is_standard_output() => {
                note(&if self.target.json { value.to_string() } else { words });
                Ok(())
            }
            _ => print(self.target.json, &value, || words).map(drop),
        }
    }
}

/// A backup of a cluster in a file without a name, and lines about what it lacks.
pub(crate) fn temporary_backup(target: &Target, allow_torn: bool) -> Result<(KeySource, String), CliError> {
    let file = std::env::temp_dir();
    let target = target.clone();
    let backup = Backup {
        file,
        incremental: false,
        keep: None,
        allow_smaller: false,
        accept_loss: false,
        allow_torn,
        allow_incomplete: false,
        target,
    };
    let mut job = backup.prepare()?;
    let written = job.repeat(|job| {
        let file = FileDraft::create(&backup.file)?.file()?;
        job.write(file.try_clone()?, &backup.file).map(|_| file)
    });
    let failed = |error: BackupError| {
        format!(
            "cannot copy the keys to {} (TMPDIR): {error}{}",
            backup.file.display(),
            advice_on_moment(&error)
        )
    };
    let file = written.map_err(|error| CliError::NotDone(failed(error)))?;
    let remarks = String::from(if job.lacks_libraries { NO_LIBRARIES } else { "" });
    Ok((KeySource::File { path: backup.file, file, _copy: None, persists_fields_at: None }, remarks))
}

/// The newest incremental backup in a directory, if it is intact.
fn earlier(directory: &Path) -> std::io::Result<Earlier> {
    let Some(path) = rotation::backups_in(directory)?.into_iter().find(|path| is_incremental(path)) else {
        return Ok(Earlier::default());
    };
    Ok(Earlier::read(&path).unwrap_or_else(|error| {
        note(&format!("{}; this backup has all keys again", source::unreadable(&path, &error)));
        Earlier::default()
    }))
}
