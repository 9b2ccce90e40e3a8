//! Brings servers back to the start of a recording, so that it can be replayed on them again.
//!
//! A folder has a snapshot of that start. For a plain file, the keys that it writes are first copied from the servers.
//! Invariant: such a copy has no other key, so rewinding changes nothing that the replay may not change too. The copy
//! lies in a private file without a name, and takes bounded memory.

use std::collections::{HashMap, HashSet};
use std::fmt::Display;
use std::fs::File;
use std::io::{BufRead, BufReader, BufWriter, Seek, Write};

use annulus_client::CommandReply;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::ordered::Command;
use super::session::Session;
use super::{Replay, restore};
use crate::Protocol;
use crate::load::dialect::push_command;
use crate::load::pool::Failure;
use crate::load::settings::Settings;
use crate::load::stop::Stop;

/// Maximum number of keys that are known to be copied. Copying one twice does no harm.
const KNOWN_MAX: usize = 1 << 19;
/// Maximum number of keys, and of bytes, in one pipeline.
const BATCH_MAX: usize = 128;
const BATCH_BYTES_MAX: usize = 32 << 10;

/// The start of a recording on the servers of a load.
pub(crate) struct Start<'a> {
    settings: &'a Settings,
    /// For each target of a plain file that writes, the commands that put its keys back.
    copies: Vec<File>,
    /// Whether the recording may write.
    pub(crate) is_written: bool,
}

impl<'a> Start<'a> {
    /// Takes the servers as they are for the start, unless the recording has a snapshot. So many of its `requests`
    /// will be replayed.
    pub(crate) fn note(settings: &'a Settings, requests: u64, stop: &Stop) -> Result<Self, Failure> {
        let mut start = Self { settings, copies: Vec::new(), is_written: false };
        let Some(replay) = settings.replay.as_ref().filter(|_| settings.protocol == Protocol::Resp) else {
            return Ok(start);
        };
        let mut recording = replay.ordered(requests).map_err(Failure::Recording)?;
        let mut flushes = false;
        while !stop.is_interrupted()
            && let Some(request) = recording.next().map_err(Failure::Recording)?
        {
            start.is_written |= request.all().any(Command::may_write);
            flushes |= request.all().any(|it| ["flushall", "flushdb", "swapdb"].contains(&&*it.name()));
        }
        for target in settings.targets.iter().filter(|_| start.is_written && !replay.has_snapshot()) {
            let copied = Session::open(settings, target)
                .and_then(|session| KeyCopy::new(session, flushes)?.of(replay, requests, stop));
            start.copies.push(copied.map_err(|cause| failure(&cause, stop))?);
        }
        Ok(start)
    }

    /// Brings the servers back to the start.
    pub(crate) fn rewind(&self, stop: &Stop) -> Result<(), Failure> {
        restore(self.settings, stop)?;
        for (copy, target) in self.copies.iter().zip(&self.settings.targets) {
            let put = Session::open(self.settings, target).and_then(|session| put_back(copy, session));
            put.map_err(|cause| failure(&cause, stop))?;
        }
        Ok(())
    }
}

fn failure(cause: &str, stop: &Stop) -> Failure {
    if stop.is_interrupted() {
        return Failure::Interrupted;
    }
    Failure::Recording(format!("cannot reset the recording's keys between its replays: {cause}"))
}

fn of_file(error: impl Display) -> String {
    format!("a file in {}: {error}", std::env::temp_dir().display())
}

/// The copying of keys from one server.
struct KeyCopy {
    session: Session,
    file: BufWriter<File>,
    /// Whether the recording flushes, so that it changes the keys which it only reads too.
    flushes: bool,
    database: u32,
    known: HashSet<u64>,
    /// The keys whose values have been asked for.
    asked: Vec<Vec<u8>>,
    /// Whether each command of a module writes.
    of_modules: HashMap<String, bool>,
}

impl KeyCopy {
    fn new(session: Session, flushes: bool) -> Result<Self, String> {
        let file = BufWriter::new(tempfile::tempfile().map_err(of_file)?);
        let (known, asked, of_modules) = Default::default();
        Ok(Self { session, file, flushes, database: 0, known, asked, of_modules })
    }

    fn of(mut self, replay: &Replay, requests: u64, stop: &Stop) -> Result<File, String> {
        let mut recording = replay.ordered(requests)?;
        while let Some(request) = recording.next()? {
            if stop.is_interrupted() {
                return Err("interrupted".to_owned());
            }
            for command in request.all() {
                if self.is_changed_by(command)? {
                    command.keys().into_iter().try_for_each(|key| self.ask(command.database, key))?;
                }
            }
        }
        self.receive()?;
        self.file.into_inner().map_err(|error| of_file(error.into_error()))
    }

    fn is_changed_by(&mut self, command: &Command) -> Result<bool, String> {
        if self.flushes || command.is_known() {
            return Ok(self.flushes || command.may_write());
        }
        let name = command.name();
        if let Some(writes) = self.of_modules.get(&name) {
            return Ok(*writes);
        }
        self.receive()?;
        let described = self.session.call(&["COMMAND", "INFO", &name])?;
        let writes = described.item(0).item(2).items().iter().any(|flag| flag.bytes() == b"write");
        if self.of_modules.len() < BATCH_MAX {
            self.of_modules.insert(name, writes);
        }
        Ok(writes)
    }

    fn ask(&mut self, database: u32, key: &[u8]) -> Result<(), String> {
        if self.known.len() == KNOWN_MAX {
            self.known.clear();
        }
        if !self.known.insert(xxh3_64_with_seed(key, database.into())) {
            return Ok(());
        }
        if self.asked.len() == BATCH_MAX
            || self.session.unsent_bytes() > BATCH_BYTES_MAX
            || database != self.database
        {
            self.receive()?;
        }
        if std::mem::replace(&mut self.database, database) != database {
            let number = database.to_string();
            self.session.add(&["SELECT", &number]);
            self.session.accepted("SELECT")?;
            self.write(&[b"SELECT", number.as_bytes()])?;
        }
        self.session.add(&[b"PTTL", key]);
        self.session.add(&[b"DUMP", key]);
        self.asked.push(key.to_vec());
        Ok(())
    }

    fn receive(&mut self) -> Result<(), String> {
        for key in std::mem::take(&mut self.asked) {
            // RESTORE takes 0 for no lifetime.
            let lifetime_ms =
                self.session.accepted("PTTL")?.integer().map_or(0, |ms| if ms < 0 { 0 } else { ms.max(1) });
            match self.session.accepted("DUMP")? {
                CommandReply::Bulk(value) => {
                    self.write(&[b"RESTORE", &key, lifetime_ms.to_string().as_bytes(), &value, b"REPLACE"])?;
                }
                _ => self.write(&[b"DEL", &key])?,
            }
        }
        Ok(())
    }

    fn write(&mut self, words: &[&[u8]]) -> Result<(), String> {
        let mut bytes = Vec::new();
        push_command(&mut bytes, words);
        self.file.write_all(&bytes).map_err(of_file)
    }
}

/// Sends the commands of a `copy`. A signal does not end that, because the keys would be left half reset.
fn put_back(mut copy: &File, mut session: Session) -> Result<(), String> {
    copy.rewind().map_err(of_file)?;
    let mut commands = BufReader::new(copy);
    let mut sent = 0;
    loop {
        let is_finished = commands.fill_buf().map_err(of_file)?.is_empty();
        if is_finished || sent == BATCH_MAX || session.unsent_bytes() > BATCH_BYTES_MAX {
            (0..std::mem::take(&mut sent)).try_for_each(|_| session.accepted("RESTORE or DEL").map(drop))?;
        }
        if is_finished {
            return Ok(());
        }
        let command = CommandReply::read(&mut commands).map_err(of_file)?;
        let command = command.ok_or_else(|| of_file("it is damaged"))?;
        session.add(&Vec::from_iter(command.items().iter().map(CommandReply::bytes)));
        sent += 1;
    }
}
