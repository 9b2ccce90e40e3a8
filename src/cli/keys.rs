//! The commands for keys: get, put, remove, cas, incr and scan.

use std::ffi::OsString;
use std::io::{self, IsTerminal, Read};
use std::os::unix::ffi::OsStrExt;
use std::process::ExitCode;

use bytesize::ByteSize;
use clap::{Args, Subcommand};
use serde_json::{Map, Value, json};

use super::database::Database;
use super::output::{CliError, EXIT_NO, bytes_as_json, print, show, write};
use super::target::Target;
use annulus_backup::{Commands, is_of_collection};
use annulus_client::arguments::values::{Milliseconds, whole_number};
use annulus_client::{ClusterClient, ConditionalWrite, Error, Operations};
use annulus_core::config::VALUE_BYTES_MAX_BOUND;
use annulus_core::terminal::printable_bytes;
use annulus_core::types::{Level, Version};
use annulus_protocol::message::{Condition, ExpiryChange};

/// Options of requests for a key.
#[derive(Args, Debug)]
pub struct RequestOptions {
    #[command(flatten)]
    target: Target,

    #[command(flatten)]
    database: Database,

    /// Consistency level: one, quorum, all or linearizable [default: quorum]. `incr`, `cas` and `--if-absent` are
    /// always linearizable.
    #[arg(long, value_parser = parse_level)]
    level: Option<Level>,
}

/// Commands for keys.
#[derive(Subcommand, Debug)]
pub enum KeyCommand {
    /// Prints the value of a key.
    #[command(after_help = "Example:\n  annulus get user:1 --json")]
    Get {
        /// The key.
        key: OsString,
        /// Which node to ask, and how.
        #[command(flatten)]
        options: RequestOptions,
    },
    /// Stores a value.
    #[command(
        visible_alias = "set",
        after_help = "Examples:\n  annulus put user:1 Ada --ttl-ms 60000\n  annulus put user:1 - --if-absent"
    )]
    Put {
        /// The key.
        key: OsString,
        /// The value; `-` reads it from standard input.
        value: OsString,
        /// Time to live in milliseconds, or with a unit, such as `90s`.
        #[arg(long, value_name = "MILLISECONDS")]
        ttl_ms: Option<Milliseconds<0, { i64::MAX }>>,
        /// Only if the key does not exist.
        #[arg(long)]
        if_absent: bool,
        /// Which node to ask, and how.
        #[command(flatten)]
        options: RequestOptions,
    },
    /// Removes a key.
    #[command(visible_alias = "del", after_help = "Example:\n  annulus remove user:1")]
    Remove {
        /// The key.
        key: OsString,
        /// Which node to ask, and how.
        #[command(flatten)]
        options: RequestOptions,
    },
    /// Stores a value if the key has exactly this version, which `get --json` and `put` print.
    #[command(after_help = "Example:\n  annulus cas user:1 115904312320001-3 Grace")]
    Cas {
        /// The key.
        key: OsString,
        /// The expected version.
        expected: Version,
        /// The new value; `-` reads it from standard input.
        value: OsString,
        /// Which node to ask, and how.
        #[command(flatten)]
        options: RequestOptions,
    },
    /// Adds to the number in a key; a missing key counts as 0.
    #[command(after_help = "Example:\n  annulus incr visits 5")]
    Incr {
        /// The key.
        key: OsString,
        /// The number to add.
        #[arg(default_value_t = 1, allow_negative_numbers = true, value_parser = whole_number::<i64>)]
        delta: i64,
        /// Which node to ask, and how.
        #[command(flatten)]
        options: RequestOptions,
    },
    /// Prints all keys of a database, one per line.
    #[command(after_help = "Example:\n  annulus scan --prefix user:")]
    Scan {
        /// Only keys with this prefix.
        #[arg(long, default_value = "")]
        prefix: OsString,
        /// Which database to list.
        #[command(flatten)]
        database: Database,
        /// Which node to ask.
        #[command(flatten)]
        target: Target,
    },
}

fn parse_level(text: &str) -> Result<Level, &'static str> {
    Level::named(text.as_bytes()).ok_or("expected one, quorum, all or linearizable")
}

impl RequestOptions {
    /// The stored key of a name.
    fn key(&self, name: &OsString) -> Result<Vec<u8>, CliError> {
        self.database.key(name.as_bytes(), &self.target)
    }

    fn connect(&self) -> Result<ClusterClient, CliError> {
        let mut client = self.target.connect()?;
        client.set_level(self.level);
        Ok(client)
    }

    /// Makes a request that needs a string. If the key holds a collection, the error says which.
    fn on_string<R>(
        &self,
        key: &[u8],
        request: impl FnOnce(&mut ClusterClient) -> Result<R, Error>,
    ) -> Result<R, CliError> {
        let mut client = self.connect()?;
        request(&mut client).map_err(|error| {
            if !is_of_collection(&error) {
                return error.into();
            }
            let held =
                Commands::beside(&client).describe(key).ok().flatten().map_or("collection".into(), |head| {
                    format!("{} of {}", head.value_type.name(), ByteSize(head.bytes as u64).display().iec())
                });
            CliError::NotDone(format!(
                "the key holds a {held}, and this command is for strings: use a Redis client"
            ))
        })
    }
}

impl KeyCommand {
    pub(crate) fn run(&self) -> Result<ExitCode, CliError> {
        match self {
            Self::Get { key, options } => get(&options.key(key)?, options),
            Self::Put { key, value, ttl_ms, if_absent, options } => {
                let condition = if *if_absent { Condition::Absent } else { Condition::Always };
                let expiry = ttl_ms.map_or(ExpiryChange::Clear, |ttl| ExpiryChange::AfterMs(ttl.get()));
                put(&options.key(key)?, value, condition, expiry, options)
            }
            Self::Cas { key, expected, value, options } => {
                put(&options.key(key)?, value, Condition::VersionIs(*expected), ExpiryChange::Keep, options)
            }
            Self::Remove { key, options } => {
                let existed = options.connect()?.remove(&options.key(key)?)?;
                let words = if existed { "removed" } else { "there was no such key" };
                show(options.target.json, &json!({ "existed": existed }), || words.into())?;
                Ok(if existed { ExitCode::SUCCESS } else { EXIT_NO.into() })
            }
            Self::Incr { key, delta, options } => {
                let key = options.key(key)?;
                let sum = options.on_string(&key, |client| client.increment(&key, *delta))?;
                print(options.target.json, &json!({ "value": sum }), || sum.to_string())
            }
            Self::Scan { prefix, database, target } => scan(prefix.as_bytes(), database, target),
        }
    }
}

fn get(key: &[u8], options: &RequestOptions) -> Result<ExitCode, CliError> {
    let Some(entry) = options.on_string(key, |client| client.get(key))? else {
        if options.target.json {
            show(true, &Value::Null, String::new)?;
        } else {
            eprintln!("no such key");
        }
        return Ok(EXIT_NO.into());
    };
    if options.target.json {
        let mut found = Map::new();
        found.extend([bytes_as_json("value", &entry.value)]);
        found.insert("version".into(), entry.version.to_string().into());
        found.insert("expires_at_ms".into(), entry.expires_at.map(|at| at.0).into());
        return print(true, &found, String::new);
    }
    write(&[&entry.value, &b"\n"[..]].concat())?;
    Ok(ExitCode::SUCCESS)
}

fn put(
    key: &[u8],
    value: &OsString,
    condition: Condition,
    expiry: ExpiryChange,
    options: &RequestOptions,
) -> Result<ExitCode, CliError> {
    let value = if value == "-" { read_value()? } else { value.as_bytes().to_vec() };
    match options.connect()?.put_with(key, &value, condition, expiry)? {
        ConditionalWrite::Written(version) => {
            let version = version.to_string();
            print(options.target.json, &json!({ "written": true, "version": version }), || {
                format!("written: {version}")
            })
        }
        ConditionalWrite::NotWritten { current } => {
            let current = current.map(|version| version.to_string());
            show(options.target.json, &json!({ "written": false, "current": current }), || match &current {
                Some(version) => format!("not written: the key holds version {version}"),
                None => "not written: there is no such key".into(),
            })?;
            Ok(EXIT_NO.into())
        }
    }
}

/// Reads standard input, but no more than any node could store.
fn read_value() -> Result<Vec<u8>, CliError> {
    const SHORT_BYTES: usize = 16 << 20;
    let mut input = io::stdin().take(VALUE_BYTES_MAX_BOUND as u64 + 1);
    let mut bytes = Vec::new();
    if (&mut input).take(SHORT_BYTES as u64).read_to_end(&mut bytes)? == SHORT_BYTES {
        // A buffer that doubles would need several times the memory. Pages that stay unused cost nothing.
        bytes.try_reserve_exact(VALUE_BYTES_MAX_BOUND).map_err(io::Error::from)?;
        input.read_to_end(&mut bytes)?;
    }
    if bytes.len() > VALUE_BYTES_MAX_BOUND {
        let mebibytes = VALUE_BYTES_MAX_BOUND >> 20;
        return Err(CliError::NotDone(format!(
            "standard input has more than {mebibytes} MiB, which is the highest --value-max: nothing was written"
        )));
    }
    Ok(bytes)
}

fn scan(prefix: &[u8], database: &Database, target: &Target) -> Result<ExitCode, CliError> {
    let mut client = target.connect()?;
    let mut page = Vec::new();
    let is_terminal = io::stdout().is_terminal();
    for key in client.scan().of_database(database.space(target)?) {
        let key = key?;
        if !key.starts_with(prefix) {
            continue;
        }
        if target.json {
            let line: Map<String, Value> = [bytes_as_json("key", &key)].into_iter().collect();
            page.extend_from_slice(&serde_json::to_vec(&line).map_err(io::Error::from)?);
        } else if is_terminal {
            // A key with a line break must not look like two.
            page.extend_from_slice(printable_bytes(&key).as_bytes());
        } else {
            page.extend_from_slice(&key);
        }
        page.push(b'\n');
        if page.len() > 1 << 16 {
            write(&page)?;
            page.clear();
        }
    }
    write(&page)?;
    Ok(ExitCode::SUCCESS)
}
