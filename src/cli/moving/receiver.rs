//! The server that `annulus export --follow` writes to: Redis, Valkey, a Redis Cluster, or another Annulus.
//!
//! Invariant: it is empty at the beginning. One Redis or Valkey gets each later pass as one transaction, so it always
//! has a state that the source has had.

use std::mem;

use super::server::{Server, Session};
use crate::backup::{Change, Restorer, SavedKey, SavedLibrary};
use crate::cli::clock::wall_time;
use crate::cli::output::CliError;
use crate::client::CommandReply;
use crate::command::hash::times::Outlook;
use crate::command::rdb::RdbFormat;
use crate::message::peer::Content;
use crate::protocol::resp::slot::slot_of;
use crate::space::{Space, Spaces};
use crate::types::ValueType;

/// So many commands, or so many bytes of them, are sent together. Their replies are short.
const COMMANDS_AT_ONCE: usize = 1000;
const BYTES_AT_ONCE: usize = 1 << 20;

type Command = Vec<Vec<u8>>;

/// A server with some of the keys, and the commands that it was not sent yet.
struct Shard {
    server: Server,
    session: Session,
    database: Space,
    /// The databases in which it may have keys.
    used: Spaces,
    waiting: Vec<Command>,
    waiting_bytes: usize,
    is_in_transaction: bool,
}

/// The first error in a reply, which may be that of EXEC.
fn error_in(reply: &CommandReply) -> Option<&str> {
    if let CommandReply::Error(text) = reply { Some(text) } else { reply.items().iter().find_map(error_in) }
}

impl Shard {
    fn push(&mut self, words: &[&[u8]]) {
        self.waiting_bytes += words.iter().map(|word| word.len()).sum::<usize>();
        self.waiting.push(words.iter().map(|word| word.to_vec()).collect());
    }

    fn add(&mut self, database: Space, words: &[&[u8]], is_atomic: bool) -> Result<(), CliError> {
        if is_atomic && !mem::replace(&mut self.is_in_transaction, true) {
            self.push(&[b"MULTI"]);
        }
        if mem::replace(&mut self.database, database) != database {
            self.push(&[b"SELECT", database.number().to_string().as_bytes()]);
        }
        self.used = Spaces::from_bits(self.used.bits() | Spaces::from(database).bits());
        self.push(words);
        if self.waiting.len() >= COMMANDS_AT_ONCE || self.waiting_bytes >= BYTES_AT_ONCE {
            self.send()
        } else {
            Ok(())
        }
    }

    fn send(&mut self) -> Result<(), CliError> {
        let (waiting, _) = (mem::take(&mut self.waiting), mem::take(&mut self.waiting_bytes));
        let commands: Vec<Vec<&[u8]>> =
            waiting.iter().map(|words| words.iter().map(Vec::as_slice).collect()).collect();
        let replies = self.session.call_all(&commands)?;
        let refused =
            commands.iter().zip(&replies).find_map(|(words, reply)| Some((words, error_in(reply)?)));
        refused.map_or(Ok(()), |(words, why)| {
            let words: Vec<_> = words
                .iter()
                .take(2)
                .map(|word| word[..word.len().min(100)].escape_ascii().to_string())
                .collect();
            Err(self.session.failure(&format_args!("{}: {why}", words.join(" "))))
        })
    }
}

pub(super) struct Receiver<'c> {
    shards: Vec<Shard>,
    /// What writes the values, if it is Annulus. Otherwise they are sent in the format of the server.
    restorer: Option<Restorer<'c>>,
    format: RdbFormat,
    libraries: Vec<SavedLibrary>,
    /// Whether the next pass is one transaction.
    is_atomic: bool,
}

impl<'c> Receiver<'c> {
    pub(super) fn connect(server: &Server, restorer: Option<Restorer<'c>>) -> Result<Self, CliError> {
        let info = server.connect()?.info("server")?;
        let release = |name| {
            info.get(name).map(|it| it.split('.').filter_map(|part| part.parse().ok()).collect::<Vec<u32>>())
        };
        let format =
            RdbFormat::of_server(release("valkey_version").as_deref(), release("redis_version").as_deref());
        let mut shards = Vec::new();
        for server in if restorer.is_some() { vec![server.clone()] } else { server.shards()? } {
            let mut session = server.connect()?;
            session.check_is_empty(server.slots.is_empty())?;
            let (database, waiting) = (Space::DEFAULT, Vec::new());
            let used = if restorer.is_some() { Spaces::DATABASES } else { Spaces::default() };
            shards.push(Shard {
                server,
                session,
                database,
                used,
                waiting,
                waiting_bytes: 0,
                is_in_transaction: false,
            });
        }
        Ok(Self { shards, restorer, format, libraries: Vec::new(), is_atomic: false })
    }

    fn write(&mut self, key: &[u8], command: &[u8], rest: &[&[u8]]) -> Result<(), CliError> {
        let (database, name) = Space::of(key);
        let has = |shard: &&mut Shard| {
            let slots = &shard.server.slots;
            slots.is_empty() || slots.iter().any(|range| range.contains(&slot_of(name)))
        };
        let no_shard =
            || CliError::Part(format!("no node has the slot {} of the destination", slot_of(name)));
        let shard = self.shards.iter_mut().find(has).ok_or_else(no_shard)?;
        shard.add(database, &[&[command, name], rest].concat(), self.is_atomic)
    }

    pub(super) fn add(&mut self, change: Change<'_>) -> Result<(), CliError> {
        let (key, content) = match change {
            Change::Value(key, cell) => (key, cell.content),
            Change::Absent(key) | Change::AsBefore(key) => (key, Content::Tombstone),
            Change::Flushed(databases) => {
                self.finish_restorer()?;
                return self.shards.iter_mut().try_for_each(|shard| {
                    // The server may lack the other databases.
                    for database in databases.intersection(shard.used).iter() {
                        shard.add(database, &[b"FLUSHDB"], self.is_atomic)?;
                    }
                    shard.send()
                });
            }
        };
        let (value, value_type, expires_at) = match (content, wall_time()) {
            (Content::Value { value, value_type, expires_at }, now)
                if expires_at.is_none_or(|at| at > now) && !Outlook::of(value_type, value, now).is_gone =>
            {
                (value, value_type, expires_at)
            }
            _ => return self.write(key, b"DEL", &[]),
        };
        if let Some(restorer) = &mut self.restorer {
            let saved =
                SavedKey { key: key.into(), value_type, value: value.into(), expires_at, version: None };
            return restorer.add(saved).map_err(|error| CliError::Part(error.to_string()));
        }
        let expiry = expires_at.map_or(0, |at| at.0.min(i64::MAX as u64)).to_string();
        let refused = |why: &dyn std::fmt::Display| {
            CliError::Part(format!("the key \"{}\" {why}", Space::of(key).1.escape_ascii()))
        };
        match (value_type, expires_at) {
            (ValueType::String, None) => self.write(key, b"SET", &[value]),
            (ValueType::String, Some(_)) => self.write(key, b"SET", &[value, b"PXAT", expiry.as_bytes()]),
            _ => {
                self.format.check(value_type, value).map_err(|why| refused(&why))?;
                let payload = self.format.payload(value_type, value).map_err(|_| refused(&"is damaged"))?;
                self.write(key, b"RESTORE", &[expiry.as_bytes(), &payload, b"REPLACE", b"ABSTTL"])
            }
        }
    }

    fn finish_restorer(&mut self) -> Result<(), CliError> {
        let Some(restorer) = &mut self.restorer else { return Ok(()) };
        restorer.finish().map_err(|error| CliError::Part(error.to_string()))?;
        restorer.take_too_large().first().map_or(Ok(()), |(limit, key)| {
            Err(CliError::Part(format!(
                "the destination refuses \"{}\": {limit}",
                Space::of(key).1.escape_ascii()
            )))
        })
    }

    /// Returns when the server has all that was added.
    pub(super) fn end_pass(&mut self) -> Result<(), CliError> {
        self.finish_restorer()?;
        for shard in &mut self.shards {
            if mem::take(&mut shard.is_in_transaction) {
                shard.push(&[b"EXEC"]);
            }
            shard.send()?;
        }
        self.is_atomic = self.restorer.is_none() && self.shards[0].server.slots.is_empty();
        Ok(())
    }

    /// Gives the server these libraries of functions, if they are others than the last time. That also shows that the
    /// connections still work, and keeps them from being closed as idle.
    pub(super) fn set_libraries(&mut self, libraries: Vec<SavedLibrary>) -> Result<(), CliError> {
        for shard in &mut self.shards {
            shard.push(&[b"PING"]);
            for gone in
                self.libraries.iter().filter(|old| libraries.iter().all(|new| new.name() != old.name()))
            {
                shard.push(&[b"FUNCTION", b"DELETE", gone.name().as_bytes()]);
            }
            for library in libraries.iter().filter(|new| !self.libraries.contains(new)) {
                shard.push(&[b"FUNCTION", b"LOAD", b"REPLACE", &library.0]);
            }
            shard.send()?;
        }
        self.libraries = libraries;
        Ok(())
    }
}
