//! Brings a server to the start of a recording: its functions, its scripts and its keys.
//!
//! Invariant: each key gets the lifetime that it had left then, in a form that the target can read, whichever server
//! has written the snapshot. Anything that the target refuses is an error. Memory holds one batch, or one large key.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::slice::Chunks;
use std::time::{Duration, SystemTime};

use annulus_backup::{FileEntry, LeftOut, SavedKey, for_clients, read_command};
use annulus_command::dump::payload::seal;
use annulus_command::rdb::RdbFormat;
use annulus_core::config::VALUE_BYTES_MAX_DEFAULT;
use annulus_core::space::Space;
use annulus_core::types::{ValueType, WallTime};
use indicatif::ProgressBar;

use super::folder::{CHANGES, Folder, Snapshot};
use super::lifetimes::{LIFETIME_MS_MAX, make_relative};
use super::{Replay, number};
use crate::load::dialect::push_command;
use crate::load::pool::Failure;
use crate::load::settings::Settings;
use crate::load::stop::Stop;
use crate::load::watch::progress_bar;
use crate::readable::printable;
use crate::resp::{Connection, Reply};
use crate::targets::Target;

/// Maximum number and length of the commands that are sent before their replies are read.
const BATCH_MAX: usize = 512;
const BATCH_BYTES_MAX: usize = 1 << 20;
/// Keys with a shorter lifetime are written last, so that little of it is spent before the replay.
const BRIEF_MS: u64 = 60_000;
/// The least wait for a reply. FLUSHALL of a large server takes long.
const PATIENCE_MIN: Duration = Duration::from_secs(120);

/// Brings each target to the start of the recording, if there is one. Only a folder has keys, which replace all others.
///
/// # Errors
/// The recording is damaged, a target has refused a part of it, or a signal has come.
pub(crate) fn restore(settings: &Settings, stop: &Stop) -> Result<(), Failure> {
    let Some(replay) = &settings.replay else { return Ok(()) };
    // The targets may be nodes of one cluster, so each is emptied right before it is filled.
    settings.targets.iter().try_for_each(|target| {
        restore_on(target, replay, settings, stop).map_err(|reason| match stop.is_interrupted() {
            true => Failure::Interrupted,
            false => Failure::Recording(printable(&format!(
                "cannot restore the recording on {}: {reason}",
                target.name
            ))),
        })
    })
}

fn restore_on(target: &Target, replay: &Replay, settings: &Settings, stop: &Stop) -> Result<(), String> {
    let folder = replay.folder.as_deref().filter(|_| settings.share().index == 0);
    let scripts = replay.scripts.texts();
    if folder.is_none() && scripts.is_empty() {
        return Ok(());
    }
    let patience = settings.reply_timeout.max(PATIENCE_MIN);
    let server = Connection::with_patience(target.address, &settings.login.to(target), patience);
    let server = server.map_err(|error| error.to_string())?;
    let mut writer = Writer { server, stop, database: 0, batch: Vec::new(), subjects: Vec::new() };
    for (digest, text) in scripts {
        writer.add(0, &[b"SCRIPT", &b"LOAD"[..], &text], format!("the script {digest}"))?;
    }
    let loaded = writer.flush();
    // The traffic of a plain file has the texts too, so its user need not have the right to load them.
    let Some(folder) = folder else { return Ok(()) };
    loaded?;
    writer.empty()?;
    for library in folder.libraries()? {
        let subject = format!("the library {}", library.name());
        writer.add(0, &[b"FUNCTION", &b"LOAD"[..], b"REPLACE", &library.0], subject)?;
    }
    writer.flush()?;
    let bar = progress_bar("restoring", Some(folder.manifest.keys), settings.is_program);
    let form = writer.form()?;
    let database = Keys { folder, form, writer: &mut writer, bar }.write_all()?;
    write_changes(folder, database, &mut writer)?;
    writer.flush()
}

/// Sends commands in batches, none of which may fail.
struct Writer<'a> {
    server: Connection,
    stop: &'a Stop,
    database: u64,
    batch: Vec<u8>,
    /// What each command of the batch restores.
    subjects: Vec<String>,
}

impl Writer<'_> {
    fn add(&mut self, database: u64, words: &[impl AsRef<[u8]>], subject: String) -> Result<(), String> {
        if database != self.database {
            // Behind a refused SELECT, the commands of the batch would write to another database.
            self.database = database;
            self.add(database, &["SELECT", &database.to_string()], format!("database {database}"))?;
            self.flush()?;
        }
        push_command(&mut self.batch, words);
        self.subjects.push(subject);
        if self.subjects.len() < BATCH_MAX && self.batch.len() < BATCH_BYTES_MAX {
            Ok(())
        } else {
            self.flush()
        }
    }

    fn flush(&mut self) -> Result<(), String> {
        if self.stop.is_interrupted() {
            return Err("interrupted".to_owned());
        }
        // A server that refuses a long request closes the connection, and its reply tells more than the failed write.
        let sent = self.server.send(&self.batch);
        self.batch.clear();
        for subject in self.subjects.drain(..) {
            match self.server.receive() {
                Ok(Reply::Error(error)) => return Err(format!("it refuses {subject}: {error}")),
                Ok(_) => {}
                Err(error) => return Err(format!("it has not answered for {subject}: {error}")),
            }
        }
        sent.map_err(|error| error.to_string())
    }

    fn empty(&mut self) -> Result<(), String> {
        self.add(0, &["FLUSHALL", "SYNC"], "FLUSHALL".to_owned())?;
        self.flush()?;
        // A server without functions refuses both commands.
        let listed = self.server.call(&[vec!["FUNCTION", "LIST"]]).map_err(|error| error.to_string())?;
        if matches!(&listed[..], [Reply::Array(libraries)] if !libraries.is_empty()) {
            self.add(0, &["FUNCTION", "FLUSH"], "FUNCTION FLUSH".to_owned())?;
        }
        Ok(())
    }

    fn form(&mut self) -> Result<Form, String> {
        let info = self.server.ask(&["INFO", "server"]).map_err(|error| error.to_string())?;
        let release = |field: &str| {
            let release = info.lines().find_map(|line| line.strip_prefix(field))?;
            Some(release.split('.').filter_map(|part| part.parse().ok()).collect::<Vec<u32>>())
        };
        if release("annulus_version:").is_none() {
            let [valkey, redis] = ["valkey_version:", "redis_version:"].map(release);
            return Ok(Form::Rdb(RdbFormat::of_server(valkey.as_deref(), redis.as_deref())));
        }
        let limit = self.server.call(&[vec!["CONFIG", "GET", "proto-max-bulk-len"]]);
        let limit = match &limit.map_err(|error| error.to_string())?[..] {
            [Reply::Array(pair)] => pair.get(1).and_then(|bytes| bytes.text().parse().ok()),
            _ => None,
        };
        Ok(Form::OfNode {
            value_bytes_max: limit.filter(|bytes| *bytes > 0).unwrap_or(VALUE_BYTES_MAX_DEFAULT),
        })
    }
}

/// How a target takes a collection.
#[derive(Clone, Copy)]
enum Form {
    Rdb(RdbFormat),
    /// In the bytes that a node stores, and in parts if they are longer than a value may be.
    OfNode {
        value_bytes_max: usize,
    },
}

/// Writes the keys of a snapshot.
struct Keys<'a, 'w> {
    folder: &'a Folder,
    form: Form,
    writer: &'a mut Writer<'w>,
    bar: ProgressBar,
}

/// A reading of the snapshot: whether it writes the keys with a brief lifetime or the others, and its only database.
type Pass = (bool, Option<u64>);

impl Keys<'_, '_> {
    /// Returns the database in which the changes begin.
    fn write_all(&mut self) -> Result<u64, String> {
        let mut passes = BTreeSet::from([(false, None)]);
        let mut stream_database = 0;
        while let Some(pass) = passes.pop_first() {
            stream_database = self.write_pass(pass, &mut passes)?;
        }
        Ok(stream_database)
    }

    /// Writes the keys of one pass, and adds the `later` passes that it finds to be needed.
    fn write_pass(&mut self, (is_brief, only): Pass, later: &mut BTreeSet<Pass>) -> Result<u64, String> {
        let began_ms = self.folder.manifest.began_ms;
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64;
        let mut snapshot = Snapshot::open(&self.folder.path, only)?;
        let never = began_ms.saturating_add(LIFETIME_MS_MAX);
        snapshot.reader.delay_fields(WallTime(never), now.saturating_sub(began_ms));
        while let Some(entry) = snapshot.next()? {
            match entry {
                FileEntry::Key(saved) => {
                    let lifetime = saved.expires_at.map(|at| at.0.saturating_sub(began_ms));
                    if lifetime.is_some_and(|ms| ms < BRIEF_MS) == is_brief {
                        self.write(saved, only, lifetime)?;
                    } else if !is_brief {
                        later.insert((true, only));
                    }
                }
                // The reader returns a database above 15 only if it is the only one.
                FileEntry::LeftOut { why: LeftOut::Database(database), .. }
                    if !is_brief && only.is_none() =>
                {
                    later.insert((false, Some(database)));
                }
                _ => {}
            }
        }
        Ok(snapshot.reader.stream_database)
    }

    fn write(&mut self, saved: SavedKey, only: Option<u64>, lifetime: Option<u64>) -> Result<(), String> {
        let SavedKey { key, value_type, mut value, expires_at, .. } = saved;
        self.bar.inc(1);
        let (space, name) = Space::of(&key);
        let database = only.unwrap_or(space.number().into());
        let subject = format!("the key \"{}\"", name[..name.len().min(200)].escape_ascii());
        let (time, is_absolute) = match lifetime {
            Some(0) => return Ok(()),
            Some(LIFETIME_MS_MAX..) => (expires_at.map(|at| at.0), true),
            _ => (lifetime, false),
        };
        let ms = time.unwrap_or(0).to_string();
        match self.form {
            _ if value_type == ValueType::String => {
                let mut words: Vec<&[u8]> = vec![b"SET", name, &value];
                if time.is_some() {
                    words.extend([if is_absolute { &b"PXAT"[..] } else { b"PX" }, ms.as_bytes()]);
                }
                return self.writer.add(database, &words, subject);
            }
            Form::Rdb(format) => {
                format.check(value_type, &value).map_err(|unfit| format!("{subject} {unfit}"))?;
                value = format.payload(value_type, &value).map_err(|error| format!("{subject}: {error}"))?;
            }
            Form::OfNode { value_bytes_max } => {
                seal(value_type, &mut value);
                if value.len() > value_bytes_max {
                    self.write_in_parts(database, name, value.chunks(value_bytes_max), &subject)?;
                    let verb = if is_absolute { &b"PEXPIREAT"[..] } else { b"PEXPIRE" };
                    return time.map_or(Ok(()), |_| {
                        self.writer.add(database, &[verb, name, ms.as_bytes()], subject)
                    });
                }
            }
        }
        let mut words: Vec<&[u8]> = vec![b"RESTORE", name, ms.as_bytes(), &value, b"REPLACE"];
        words.extend(is_absolute.then_some(&b"ABSTTL"[..]));
        self.writer.add(database, &words, subject)
    }

    fn write_in_parts(
        &mut self,
        database: u64,
        name: &[u8],
        parts: Chunks<'_, u8>,
        subject: &str,
    ) -> Result<(), String> {
        let id = fastrand::u64(..);
        let names = Vec::from_iter((0..parts.len()).map(|number| format!("annulus-load:{id:016x}:{number}")));
        let names = Vec::from_iter(names.iter().map(String::as_bytes));
        let mut add = |words: &[&[u8]]| self.writer.add(database, words, subject.to_owned());
        names.iter().zip(parts).try_for_each(|(name, part)| add(&[b"AT", b"quorum", b"SET", name, part]))?;
        add(&[&[&b"RESTOREPARTS"[..], b"REPLACE", b"0", name][..], &names[..]].concat())?;
        add(&[&[&b"DEL"[..]][..], &names[..]].concat())
    }
}

/// Sends the writes between the snapshot and the first request, which begin in this `database`.
fn write_changes(folder: &Folder, mut database: u64, writer: &mut Writer<'_>) -> Result<(), String> {
    let path = folder.path.join(CHANGES);
    let unreadable = |error: std::io::Error| format!("cannot read {}: {error}", path.display());
    let mut input = BufReader::new(File::open(&path).map_err(unreadable)?);
    while !input.fill_buf().map_err(unreadable)?.is_empty() {
        let mut words = read_command(&mut input, &mut 0).map_err(unreadable)?;
        words[0].make_ascii_uppercase();
        match &words[0][..] {
            b"SELECT" => database = words.get(1).and_then(|word| number(word)).unwrap_or(database),
            // No other client is there yet, so a transaction need not be one.
            b"MULTI" | b"EXEC" | b"PING" | b"REPLCONF" | b"PUBLISH" | b"SPUBLISH" => {}
            _ => {
                for mut words in for_clients(words) {
                    make_relative(&mut words, folder.manifest.began_ms);
                    writer.add(database, &words, format!("the command {}", words[0].escape_ascii()))?;
                }
            }
        }
    }
    Ok(())
}
