//! `annulus inspect`: what a node has saved, or what is in a backup.

mod collections;
mod log;

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::process::ExitCode;

use bytesize::ByteSize;
use clap::Args;
use serde_json::json;

use super::backup::undo::Past;
use super::backup::{KeySource, Progress, Selection, TypeCounts, each_cell, is_data_dir};
use super::database::parse_database;
use super::output::{CliError, EXIT_PART, note, print, write};
use super::times::{TypedTime, in_utc};
use annulus_backup::{FileEntry, SavedKey};
use annulus_command::keyspace::held::is_position;
use annulus_core::space::Space;
use annulus_core::types::{ValueType, WallTime};
use annulus_disk::locks::resolve_locks;
use annulus_disk::shortfall::Shortfall;
use annulus_protocol::message::peer::Content;
use annulus_server::{ValuesError, adopt_values, read_metadata, read_values};
use annulus_store::{Store, Wanted};
use collections::{Contents, put_command, shown};

/// Options of the `inspect` command.
#[derive(Args, Clone, Debug)]
pub struct Inspect {
    /// The `--data-dir` of a stopped node, a copy of it, a backup, or an RDB file; `-` is standard input.
    path: PathBuf,
    /// Print all keys as commands of the Redis protocol, for `redis-cli --pipe`.
    #[arg(long, conflicts_with = "json")]
    commands: bool,
    /// Print a line of JSON for each key. Keys and values that are not UTF-8 are lists of their bytes.
    #[arg(long, conflicts_with_all = ["json", "commands"])]
    dump: bool,
    /// Tell how far back the log in a `--data-dir` reaches, and list its flushes. The node may run.
    #[arg(long, conflicts_with_all = NOT_OF_LOG)]
    log: bool,
    /// The same, and list the changes of this key.
    #[arg(long, conflicts_with_all = NOT_OF_LOG)]
    key: Option<OsString>,
    /// The database of that key.
    #[arg(long, short = 'n', value_name = "NUMBER", requires = "key", value_parser = parse_database)]
    database: Option<Space>,
    /// Read the keys of a `--data-dir` as they were at this time, as `annulus restore` can. The node may run.
    #[arg(long, value_name = "TIME", conflicts_with_all = ["adopt", "accept_loss"], allow_hyphen_values = true)]
    until: Option<TypedTime>,
    /// Let a node of a cluster use this copy of its files. They must be its last ones: what was written later is lost.
    #[arg(long)]
    adopt: bool,
    /// Print the keys that can still be read of a node's damaged files. Some may be outdated, or were removed.
    #[arg(long, conflicts_with = "adopt")]
    accept_loss: bool,
    /// Read the hashes of an RDB file without the expiry times of their fields, as `annulus import` can.
    #[arg(long)]
    drop_field_expiry: bool,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

const NOT_OF_LOG: [&str; 5] = ["commands", "dump", "until", "adopt", "accept_loss"];

/// How keys are printed.
#[derive(Clone, Copy)]
enum KeyFormat {
    /// As commands; it has the database that they have selected.
    Commands(Space),
    Lines,
}

/// A stored key with what it holds.
#[derive(Clone, Copy)]
struct Key<'a> {
    key: &'a [u8],
    value_type: ValueType,
    value: &'a [u8],
    expires_at: Option<WallTime>,
}

impl KeyFormat {
    /// Appends a key of a database, and prints `out` when it has grown long.
    fn put(&mut self, out: &mut Vec<u8>, key: Key<'_>) -> Result<(), CliError> {
        let (database, name) = Space::of(key.key);
        let damaged = || {
            let name = String::from_utf8_lossy(name);
            let number = database.number();
            CliError::NotDone(format!(
                "the {} {name:?} of database {number} is damaged",
                key.value_type.name()
            ))
        };
        let contents = key.value_type.is_collection().then(|| Contents::of(key.value_type, key.value));
        let contents = contents.map(|contents| contents.ok_or_else(damaged)).transpose()?;
        match self {
            Self::Lines => put_line(out, key, contents),
            Self::Commands(selected) => {
                if std::mem::replace(selected, database) != database {
                    put_command(out, &[b"SELECT", database.number().to_string().as_bytes()]);
                }
                put_commands(out, key, contents);
            }
        }
        if out.len() >= PART_BYTES {
            write(&std::mem::take(out))?;
        }
        Ok(())
    }
}

/// How much is written at once.
const PART_BYTES: usize = 1 << 20;

impl Inspect {
    /// How keys are printed, if they are.
    fn format(&self) -> Option<KeyFormat> {
        if self.dump {
            Some(KeyFormat::Lines)
        } else {
            self.commands.then_some(KeyFormat::Commands(Space::DEFAULT))
        }
    }

    pub(crate) fn run(&self) -> Result<ExitCode, CliError> {
        let is_file = !is_data_dir(&self.path);
        if self.accept_loss && (is_file || self.format().is_none()) {
            return Err(CliError::Usage("--accept-loss needs a --data-dir, and --commands or --dump".into()));
        }
        if is_file {
            return self.inspect_file();
        }
        if self.log || self.key.is_some() {
            let key = self.key.as_ref().map(|name| self.database.unwrap_or_default().key(name.as_bytes()));
            let (value, words, code) = log::describe(&self.path, key.as_deref(), self.json)?;
            return print(self.json, &value, || words).map(|_| code);
        }
        self.inspect_values()
    }

    fn inspect_values(&self) -> Result<ExitCode, CliError> {
        let failed = |error: ValuesError| match error {
            ValuesError::InUse(_) => {
                CliError::NotDone(format!("{error}; --log and --until work while it runs"))
            }
            _ => CliError::NotDone(error.to_string()),
        };
        let find = |until| Past::find(std::slice::from_ref(&self.path), until, &mut Progress::new(self.json));
        let past = self.until.as_ref().map(find).transpose()?;
        let read = past.as_ref().map_or_else(
            || read_values(&self.path, self.accept_loss),
            |past| past.values(0, &|_| Wanted::Value),
        );
        let (store, loaded) = read.map_err(failed)?;
        let is_checked = past.is_none() && !self.accept_loss;
        let shortfall = if is_checked { Shortfall::unless_cut(&self.path).map_err(failed)? } else { None };
        if self.adopt {
            if let Some(behind @ Shortfall::Behind(_)) = &shortfall {
                return Err(CliError::NotDone(format!("{behind}; stop the node, and copy its files again")));
            }
            adopt_values(&self.path).map_err(failed)?;
        }
        let is_behind = matches!(shortfall, Some(Shortfall::Behind(_)));
        let code = if is_behind { EXIT_PART.into() } else { ExitCode::SUCCESS };
        if let Some(resolved) = resolve_locks(&store).filter(|_| !self.json) {
            note(&resolved.to_string());
        }
        if let Some(mut format) = self.format() {
            shortfall.iter().for_each(|shortfall| note(&shortfall.to_string()));
            past.iter().flat_map(|past| past.doubts.lines().skip(1)).for_each(note);
            let mut out = Vec::new();
            each_key(&store, &mut |key| format.put(&mut out, key))?;
            write(&out)?;
            return Ok(code);
        }
        let mut types = TypeCounts::default();
        each_key(&store, &mut |key| {
            types.count(key.value_type);
            Ok(())
        })?;
        let keys = store.live_len();
        let expiring = store.expiring_len();
        let counted = format!("{keys} keys, {expiring} of them with an expiry time{}", types.remark());
        if let Some(past) = past {
            let moment = in_utc(past.time);
            let values = json!({ "keys": keys, "keys_expiring": expiring, "types": types, "moment": moment });
            return print(self.json, &values, || counted + &past.remark());
        }
        read_metadata(&self.path).map_err(|error| CliError::NotDone(error.to_string()))?;
        // The old files are no part of the values, so their state does not decide the exit code.
        let described = log::describe(&self.path, None, self.json);
        let verdict = verdict(loaded.has_ended, shortfall.is_some(), described.is_ok());
        let (log, of_log) = described.map_or_else(|it| (json!(null), it.to_string()), |it| (it.0, it.1));
        let values = json!({
            "keys": keys,
            "keys_expiring": expiring,
            "types": types,
            "log": log,
            "snapshot_bytes": loaded.snapshot.bytes(),
            "commit_log_bytes": loaded.log_bytes,
            "stopped_cleanly": loaded.has_ended,
        });
        print(self.json, &values, || {
            format!(
                "{counted}\nsnapshot: {}, commit log: {}\n{of_log}\n{verdict}",
                ByteSize(loaded.snapshot.bytes()).display().iec(),
                ByteSize(loaded.log_bytes).display().iec(),
            )
        })
        .map(|_| code)
    }

    fn inspect_file(&self) -> Result<ExitCode, CliError> {
        let options = [
            ("adopt", self.adopt),
            ("log", self.log),
            ("key", self.key.is_some()),
            ("until", self.until.is_some()),
        ];
        if let Some((option, _)) = options.into_iter().find(|(_, is_given)| *is_given) {
            return Err(CliError::Usage(format!("--{option} is for the --data-dir of a node")));
        }
        let mut source = KeySource::of_file(&self.path)?;
        if self.drop_field_expiry {
            source.drop_field_expiry();
        }
        let all = Selection::default();
        let contents = source.check(&all, self.json)?;
        let Some(mut format) = self.format() else {
            return print(self.json, &contents.json(), || format!("{contents}\nthe file is intact"));
        };
        if contents.has_omissions() {
            note(contents.remarks().trim_start());
        }
        let mut out = Vec::new();
        for found in source.keys(&all)? {
            if let FileEntry::Key(SavedKey { ref key, value_type, ref value, expires_at, .. }) = found? {
                format.put(&mut out, Key { key, value_type, value, expires_at })?;
            }
        }
        write(&out)?;
        Ok(if contents.left_out.is_empty() { ExitCode::SUCCESS } else { EXIT_PART.into() })
    }
}

/// The last line about a directory whose values could be loaded.
fn verdict(has_ended: bool, has_shortfall: bool, has_history: bool) -> String {
    let intact =
        if has_history { "all files are intact" } else { "the values can be read, but not their history" };
    match (has_shortfall, has_ended) {
        (true, _) => "the files can be read, but the last writes may be missing".into(),
        (false, true) => format!("{intact}; the node was stopped"),
        (false, false) => format!("{intact}; the node was killed or lost power"),
    }
}

/// Appends the commands that replace a key. A collection has `contents`.
fn put_commands(out: &mut Vec<u8>, Key { key, value, expires_at, .. }: Key<'_>, contents: Option<Contents>) {
    let name = Space::of(key).1;
    let expiry = expires_at.map(|at| at.0.to_string());
    match (contents, expiry.as_ref().map(String::as_bytes)) {
        (None, None) => put_command(out, &[b"SET", name, value]),
        (None, Some(expiry)) => put_command(out, &[b"SET", name, value, b"PXAT", expiry]),
        (Some(contents), expiry) => {
            put_command(out, &[b"DEL", name]);
            contents.put_commands(out, name);
            if let Some(expiry) = expiry {
                put_command(out, &[b"PEXPIREAT", name, expiry]);
            }
        }
    }
}

/// Appends a line of JSON.
fn put_line(out: &mut Vec<u8>, key: Key<'_>, contents: Option<Contents>) {
    let (database, name) = Space::of(key.key);
    let mut line = json!({ "key": shown(name), "expires_ms": key.expires_at.map(|at| at.0) });
    if let Some(times) = contents.as_ref().and_then(Contents::times_json) {
        line["field_expires_ms"] = times;
    }
    line["value"] = contents.map_or_else(|| shown(key.value), |contents| contents.json());
    if key.value_type.is_collection() {
        line["type"] = key.value_type.name().into();
    }
    if database != Space::DEFAULT {
        line["database"] = database.number().into();
    }
    out.extend_from_slice(format!("{line}\n").as_bytes());
}

/// Visits the keys of the databases.
fn each_key(store: &Store, visit: &mut dyn FnMut(Key<'_>) -> Result<(), CliError>) -> Result<(), CliError> {
    each_cell(store, |key, cell| match cell.content {
        Content::Value { value, value_type, expires_at }
            if Space::of(key).0.is_database() && !is_position(key, value) =>
        {
            visit(Key { key, value_type, value, expires_at: expires_at.map(WallTime::unheld) })
        }
        _ => Ok(()),
    })
}
