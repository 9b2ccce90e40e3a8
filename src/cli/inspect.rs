//! `annulus inspect`: what a node has saved, or what is in a backup.

use std::io;
use std::path::PathBuf;
use std::process::ExitCode;

use bytesize::ByteSize;
use clap::Args;
use serde_json::json;

use super::backup::{KeySource, each_cell, is_data_dir};
use super::output::{CliError, print, write};
use crate::backup::{Found, SavedKey};
use crate::message::peer::Content;
use crate::protocol::resp::reply::{array_head, bulk};
use crate::server::{adopt_values, read_values};
use crate::space::Space;
use crate::store::Store;
use crate::types::WallTime;

/// Options of the `inspect` command.
#[derive(Args, Clone, Debug)]
pub struct Inspect {
    /// The `--data-dir` of a node that is not running, a copy of it, a backup, or an RDB file; `-` is standard input.
    path: PathBuf,
    /// Print all keys as SET commands of the Redis protocol, for `redis-cli --pipe`.
    #[arg(long, conflicts_with = "json")]
    commands: bool,
    /// Print a line of JSON for each key. Keys and values that are not UTF-8 are lists of their bytes.
    #[arg(long, conflicts_with_all = ["json", "commands"])]
    dump: bool,
    /// Let a node of a cluster use this copy of its files. They must be its last ones: what was written later is lost.
    #[arg(long)]
    adopt: bool,
    /// Print the keys that can still be read of a node's damaged files. Some may be outdated, or were removed.
    #[arg(long, conflicts_with = "adopt")]
    accept_loss: bool,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// How keys are printed.
#[derive(Clone, Copy)]
enum KeyFormat {
    /// As commands; it has the database that they have selected.
    Commands(Space),
    Lines,
}

impl KeyFormat {
    /// Appends a stored key with its value and expiry time, unless it belongs to an internal space.
    fn put(&mut self, out: &mut Vec<u8>, key: &[u8], value: &[u8], expires_at: Option<WallTime>) {
        let (database, name) = Space::of(key);
        match self {
            _ if !database.is_database() => {}
            Self::Lines => put_line(out, database, name, value, expires_at),
            Self::Commands(selected) => {
                if std::mem::replace(selected, database) != database {
                    array_head(out, 2);
                    bulk(out, b"SELECT");
                    bulk(out, database.number().to_string().as_bytes());
                }
                put_command(out, name, value, expires_at);
            }
        }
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

    pub(super) fn run(&self) -> Result<ExitCode, CliError> {
        let is_file = !is_data_dir(&self.path);
        if self.accept_loss && (is_file || self.format().is_none()) {
            return Err(CliError::Usage("--accept-loss needs a --data-dir, and --commands or --dump".into()));
        }
        if is_file {
            return self.inspect_file();
        }
        let failed = |error: &dyn std::error::Error| CliError::NotDone(error.to_string());
        let (store, loaded) = read_values(&self.path, self.accept_loss).map_err(|error| failed(&error))?;
        if self.adopt {
            adopt_values(&self.path).map_err(|error| failed(&error))?;
        }
        if let Some(format) = self.format() {
            print_keys(&store, format)?;
            return Ok(ExitCode::SUCCESS);
        }
        let (keys, expiring) = (store.live_len(), store.expiring_len());
        let values = json!({
            "keys": keys,
            "keys_expiring": expiring,
            "snapshot_bytes": loaded.snapshot.bytes(),
            "commit_log_bytes": loaded.log_bytes,
            "stopped_cleanly": loaded.has_ended,
        });
        print(self.json, &values, || {
            format!(
                "{keys} keys, {expiring} of them with an expiry time\nsnapshot: {}, commit log: {}\nall files are \
                 intact; the node {}",
                ByteSize(loaded.snapshot.bytes()).display().iec(),
                ByteSize(loaded.log_bytes).display().iec(),
                if loaded.has_ended { "was stopped" } else { "was killed or lost power" }
            )
        })
    }

    fn inspect_file(&self) -> Result<ExitCode, CliError> {
        if self.adopt {
            return Err(CliError::Usage("--adopt is for the --data-dir of a node".into()));
        }
        let source = KeySource::of_file(&self.path)?;
        let contents = source.check(None, self.json)?;
        let Some(mut format) = self.format() else {
            return print(self.json, &contents.json(), || format!("{contents}\nthe file is intact"));
        };
        let mut out = Vec::new();
        for found in source.keys(None)? {
            if let Found::Key(SavedKey { key, value, expires_at, .. }) = found? {
                format.put(&mut out, &key, &value, expires_at);
            }
            if out.len() >= PART_BYTES {
                write(&out)?;
                out.clear();
            }
        }
        write(&out)?;
        Ok(ExitCode::SUCCESS)
    }
}

/// Appends a SET command of the Redis protocol.
fn put_command(out: &mut Vec<u8>, key: &[u8], value: &[u8], expires_at: Option<WallTime>) {
    array_head(out, if expires_at.is_some() { 5 } else { 3 });
    [b"SET", key, value].into_iter().for_each(|argument| bulk(out, argument));
    if let Some(at) = expires_at {
        bulk(out, b"PXAT");
        bulk(out, at.0.to_string().as_bytes());
    }
}

/// Appends a line of JSON.
fn put_line(out: &mut Vec<u8>, database: Space, key: &[u8], value: &[u8], expires_at: Option<WallTime>) {
    let shown = |bytes| str::from_utf8(bytes).map_or_else(|_| json!(bytes), |text| json!(text));
    let mut line =
        json!({ "key": shown(key), "value": shown(value), "expires_ms": expires_at.map(|at| at.0) });
    if database != Space::DEFAULT {
        line["database"] = database.number().into();
    }
    out.extend_from_slice(format!("{line}\n").as_bytes());
}

fn print_keys(store: &Store, mut format: KeyFormat) -> io::Result<()> {
    let mut out = Vec::new();
    each_cell(store, |key, cell| {
        if let Content::Value { value, expires_at, .. } = cell.content {
            format.put(&mut out, key, value, expires_at);
        }
        if out.len() >= PART_BYTES { write(&std::mem::take(&mut out)) } else { Ok(()) }
    })?;
    write(&out)
}
