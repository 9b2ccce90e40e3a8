//! `annulus restore`: writes the keys of a backup, an RDB file or the directories of nodes to a running cluster.
//!
//! Invariant: a damaged source changes nothing. The exit code is 0 only if every key of the source that has not expired
//! exists in the cluster afterwards, or was left out on request. The same holds for its libraries and scripts.

use std::collections::HashSet;
use std::error::Error;
use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use serde_json::json;

use crate::backup::omissions::Omissions;
use crate::backup::progress::Progress;
use crate::backup::reading::{Keys, read_ahead};
use crate::backup::settings::{self, SavedSettings};
use crate::backup::source::{Chosen, FileContents, KeySource, Selection};
use crate::backup::users::{UserRestoration, are_initial};
use crate::clock::wall_time;
use crate::database::{check_offered, parse_database};
use crate::info::Info;
use crate::moving::follow::Follow;
use crate::output::{CliError, EXIT_PART, show};
use crate::target::Target;
use crate::times::TypedTime;
use annulus_backup::{
    Existing, KEYS_AT_ONCE, Restored, RestoredLibraries, Restorer, SavedLibrary, find_absent,
    restore_libraries, restore_scripts,
};
use annulus_client::{ClusterClient, CommandReply};
use annulus_core::config::KEY_BYTES_MAX;
use annulus_core::space::Space;
use annulus_core::types::Level;
use annulus_protocol::message::Refusal;
use annulus_value::glob::Pattern;

/// Options of the `restore` command.
#[derive(Args, Clone, Debug)]
pub struct Restore {
    /// The file, `-` for standard input, or the directory of an incremental backup. Or the `--data-dir` of one or more
    /// stopped nodes: then the newest version of each key counts.
    #[arg(required_unless_present_any = ["follow", "finish"])]
    file: Vec<PathBuf>,
    /// Keys, libraries and users that exist are replaced by those of the file. Without this option they stay as they
    /// are.
    #[arg(long)]
    replace: bool,
    /// Restore the users too, with their passwords.
    #[arg(long)]
    users: bool,
    /// Restore the settings of the whole cluster too, before the keys.
    #[arg(long)]
    settings: bool,
    /// Restore the state of this time from the log in a `--data-dir`, whose node may run: for example `2026-03-01
    /// 14:05:30`, `14:05`, `10m ago`, or the time of a flush as `annulus inspect --log` lists it.
    #[arg(long, value_name = "TIME", conflicts_with = "accept_loss", allow_hyphen_values = true)]
    until: Option<TypedTime>,
    /// Restore only the keys whose names match this pattern, as in SCAN. It can be given several times.
    #[arg(long = "match", value_name = "PATTERN")]
    patterns: Vec<OsString>,
    /// Restore only the keys of this database of the source, into database 0. Without this option, each of the
    /// databases 0 to 15 is restored into itself.
    #[arg(long, short = 'n', value_name = "NUMBER")]
    database: Option<u64>,
    /// Restore the keys of `--database` into this database instead of 0.
    #[arg(long, value_name = "NUMBER", requires = "database", value_parser = parse_database)]
    into: Option<Space>,
    /// Exit with 0 although keys of other types or databases, libraries of functions, or loaded scripts were left out.
    #[arg(long)]
    skip_other: bool,
    /// Import the hashes of an RDB file without the expiry times of their fields: fields that have expired are dropped,
    /// and the others never expire.
    #[arg(long)]
    drop_field_expiry: bool,
    /// Restore what can still be read of damaged or incomplete directories of nodes. Some keys may be old, or were
    /// removed.
    #[arg(long)]
    accept_loss: bool,
    /// Which node to ask, and how.
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    following: Follow,
}

impl Restore {
    fn selection(&self) -> Selection {
        Selection {
            chosen: self.database.map(|from| Chosen { from, into: self.into.unwrap_or_default() }),
            patterns: self.patterns.iter().map(|text| Pattern::new(text.as_bytes(), KEY_BYTES_MAX)).collect(),
        }
    }

    /// Opens and checks the source, and checks that the target can take it.
    fn open(&self) -> Result<(KeySource, FileContents), CliError> {
        let selection = self.selection();
        let mut source = match &self.until {
            Some(until) => KeySource::until(&self.file, until, &selection, self.target.json)?,
            None => KeySource::of_selected(&self.file, self.accept_loss, &selection, self.target.json)?,
        };
        if self.drop_field_expiry {
            source.drop_field_expiry();
        }
        let contents = source.check_for_copy(&selection, self.target.json)?;
        if contents.keys == 0 && contents.left_out.is_empty() && !self.patterns.is_empty() {
            return Err(CliError::NotDone("no key of the source matches: nothing was written".into()));
        }
        if contents.has_databases() {
            check_offered(&self.target)?;
        }
        if contents.types.has_collections() {
            check_collections(&self.target)?;
        }
        Ok((source, contents))
    }

    pub(crate) fn run(&self) -> Result<ExitCode, CliError> {
        if self.following.is_wanted() {
            return self.following.run(&self.target, self.skip_other);
        }
        let (source, contents) = self.open()?;
        let (users, mut remarks) = match &source {
            KeySource::Directories { users, remarks, .. } => (users.as_ref(), contents.remarks() + remarks),
            _ => (contents.description.as_ref().and_then(|it| it.users.as_ref()), contents.remarks()),
        };
        let plan = match users {
            Some(users) if self.users => Some(UserRestoration::plan(users, &self.target, self.replace)?),
            None if self.users => {
                return Err(CliError::NotDone("the source has no users: leave out --users".into()));
            }
            _ => None,
        };
        let none = SavedSettings::new();
        let mut missing = Omissions::default();
        let saved = contents.description.as_ref().map_or(&none, |description| &description.settings);
        let settings = settings::restore(saved, &self.target, self.settings)?;
        let (restored, evicted) = self.write_keys(&source, &contents, &mut missing)?;
        let libraries = self.write_libraries(&contents.libraries, &mut remarks)?;
        let scripts = self.write_scripts(&contents.scripts, &mut remarks);
        remarks = missing.lines("missing") + &remarks + &settings.remarks;
        let written = restored.written.saturating_sub(evicted);
        let users_written = plan.as_ref().map(|plan| plan.run(&self.target)).transpose();
        let users_written =
            users_written.map_err(|why| CliError::Part(format!("{why}, and {written} keys")))?;
        if let Some((written, plan)) = users_written.zip(plan.as_ref()) {
            remarks += &format!("\n{written} users restored, {} exist and were kept", plan.kept);
        } else if users.is_some_and(|users| !are_initial(users)) {
            remarks += "\nthe users were not restored: --users does that";
        }
        let value = json!({
            "restored": written,
            "kept": restored.kept,
            "expired": restored.expired,
            "too_large": restored.too_large,
            "evicted": evicted,
            "left_out": contents.left_out,
            "left_out_keys": contents.named.json(),
            "passed_over": contents.passed_over.json(),
            "missing_keys": missing.json(),
            "missing_permille": source.missing_permille(&contents),
            "libraries_restored": libraries.written,
            "libraries_kept": libraries.kept,
            "libraries_missing": libraries.failed.iter().map(|(name, _)| name).collect::<Vec<_>>(),
            "scripts_restored": scripts,
            "settings_restored": settings.written,
            "settings_refused": settings.refused,
            "moment": source.moment(&contents),
            "users_restored": users_written,
            "users_kept": plan.map(|plan| plan.kept),
        });
        show(self.target.json, &value, || summary(restored, evicted) + &remarks)?;
        let has_all = restored.too_large == 0
            && evicted == 0
            && !source.is_short(&contents)
            && !contents.hides_times
            && settings.refused.is_empty();
        let has_others =
            contents.left_out.is_empty() && libraries.failed.is_empty() && scripts == contents.scripts.len();
        let is_whole = has_all && (has_others || self.skip_other);
        Ok(if is_whole { ExitCode::SUCCESS } else { EXIT_PART.into() })
    }

    const fn existing(&self) -> Existing {
        if self.replace { Existing::Replace } else { Existing::Keep }
    }

    /// Loads the libraries of a source, and adds lines about them to `remarks`.
    fn write_libraries(
        &self,
        libraries: &[SavedLibrary],
        remarks: &mut String,
    ) -> Result<RestoredLibraries, CliError> {
        if libraries.is_empty() {
            return Ok(RestoredLibraries::default());
        }
        let unreached =
            |error| CliError::Part(format!("the keys were restored, but not the libraries: {error}"));
        let restored =
            restore_libraries(&self.target.connect().map_err(unreached)?, libraries, self.existing());
        *remarks +=
            &format!("\n{} libraries restored, {} exist and were kept", restored.written, restored.kept);
        for (name, error) in &restored.failed {
            *remarks += &format!("\nmissing, library of functions {name:?}: {error}");
        }
        Ok(restored)
    }

    /// Loads the scripts of a source, and returns their number. A failure adds a line to `remarks`.
    fn write_scripts(&self, scripts: &[SavedLibrary], remarks: &mut String) -> usize {
        let load = || Ok::<_, CliError>(restore_scripts(&self.target.connect()?, scripts)?);
        match if scripts.is_empty() { Ok(()) } else { load() } {
            Ok(()) => scripts.len(),
            Err(error) => {
                *remarks += &format!(
                    "\nthe scripts were not loaded, so clients must do that after NOSCRIPT: {error}"
                );
                0
            }
        }
    }

    /// Writes the keys of a source. Also returns how many of them a cache has evicted again. Those, and
    /// the keys that are too large, are added to `missing`.
    fn write_keys(
        &self,
        source: &KeySource,
        contents: &FileContents,
        missing: &mut Omissions,
    ) -> Result<(Restored, u64), CliError> {
        let mut client = self.target.connect()?.with_level(Level::Quorum);
        let memory = self.target.commands().ok().and_then(|mut it| it.call(&[b"INFO", b"memory"]).ok());
        let may_evict = memory.is_none_or(|it| Info::of(&it).get("maxmemory_policy") != Some("noeviction"));
        let mut progress = Progress::until_signal(self.target.json)?;
        let selection = self.selection();
        let keys = || source.checked_keys(&selection, contents);
        let total = contents.keys;
        let mut restorer = Restorer::new(&mut client, self.existing(), wall_time());
        let mut noted = None;
        let mut write_all = || -> Result<(), Box<dyn Error>> {
            read_ahead(keys, |key| -> Result<(), Box<dyn Error>> {
                restorer.add(key)?;
                let Restored { written, kept, expired, too_large, .. } = restorer.restored();
                let done = written + kept + expired + too_large;
                if noted.replace(done) != Some(done)
                    && progress.note("restored", done, Some(total)).is_break()
                {
                    return Err("it was interrupted".into());
                }
                Ok(())
            })?;
            Ok(restorer.finish()?)
        };
        let written = write_all();
        let restored = restorer.restored();
        let too_large = restorer.take_too_large();
        too_large.iter().for_each(|(limit, key)| missing.add_key(limit, key));
        let too_large: HashSet<_> = too_large.into_iter().map(|(_, key)| key).collect();
        let absent = written.and_then(|()| {
            if may_evict {
                evicted_keys(keys()?, &too_large, &mut client, &mut progress, missing)
            } else {
                Ok(0)
            }
        });
        let absent = absent.map_err(|error| match restored.written {
            0 if !restored.in_doubt => CliError::NotDone(error.to_string()),
            done => {
                let bound = if may_evict {
                    "up to "
                } else if restored.in_doubt {
                    "at least "
                } else {
                    ""
                };
                CliError::Part(format!(
                    "{error}; {bound}{done} of {total} keys were restored: repeat the command to go on"
                ))
            }
        })?;
        Ok((restored, absent))
    }
}

/// The first line of the output.
fn summary(restored: Restored, evicted: u64) -> String {
    let others = [
        (restored.kept, "exist and were kept"),
        (restored.expired, "have expired"),
        (restored.too_large, "exceed the limits of the cluster"),
        (evicted, "are gone again, because the cluster evicts keys at its memory limit"),
    ];
    let others = others.into_iter().filter(|(count, _)| *count > 0);
    let others: String = others.map(|(count, why)| format!(", {count} {why}")).collect();
    format!("{} keys restored{others}", restored.written.saturating_sub(evicted))
}

/// Refuses nodes that have only strings, and a cluster that still has such nodes.
fn check_collections(target: &Target) -> Result<(), CliError> {
    match target.commands()?.call(&[b"LLEN", b""])? {
        CommandReply::Error(text)
            if text.contains("unknown command") || text.contains("upgrade all nodes") =>
        {
            let why = "the source has collections and these nodes have only strings, so nothing was changed";
            Err(CliError::NotDone(format!("{why}: upgrade all nodes first")))
        }
        _ => Ok(()),
    }
}

/// Counts the written keys that the cluster lacks, and adds them to `missing`. A cache accepts every write, and evicts
/// earlier ones for it.
fn evicted_keys(
    entries: Keys<'_>,
    unwritten: &HashSet<Vec<u8>>,
    client: &mut ClusterClient,
    progress: &mut Progress,
    missing: &mut Omissions,
) -> Result<u64, Box<dyn Error>> {
    let mut entries = entries.peekable();
    let mut absent = 0;
    let mut checked = 0;
    while entries.peek().is_some() {
        let mut keys = Vec::new();
        let mut expiring = Vec::new();
        for found in entries.by_ref().take(KEYS_AT_ONCE) {
            let saved = found?;
            if !unwritten.contains(&saved.key) && saved.expires_at.is_none_or(|at| at > wall_time()) {
                keys.push(saved.key);
                expiring.push(saved.expires_at);
            }
        }
        let found_absent = match find_absent(client, &keys) {
            // A user that may only write cannot find out.
            Err(annulus_client::Error::Refused { reason: Refusal::NotPermitted, .. }) => return Ok(absent),
            counted => counted?,
        };
        for index in
            found_absent.into_iter().filter(|index| expiring[*index].is_none_or(|at| at > wall_time()))
        {
            missing.add_key("evicted again", &keys[index]);
            absent += 1;
        }
        checked += keys.len() as u64;
        if progress.note("read back", checked, None).is_break() {
            return Err("it was interrupted".into());
        }
    }
    Ok(absent)
}
