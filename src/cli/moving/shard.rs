//! The connection on which `annulus export --follow` writes to one server, within the limits of that server.
//!
//! Invariant: no command is sent that is too long for the server, or that is meant for a database which it lacks. A
//! long value is not copied.

use std::mem;

use super::comparing::libraries_of;
use super::server::{Server, Session};
use super::write_count::mark_as_own;
use crate::output::{CliError, note};
use annulus_client::CommandReply;
use annulus_core::space::{Space, Spaces};

/// So many commands, or so many bytes of them, are sent together. Their replies are short, and the smallest query
/// buffer of Redis has room for four times as much.
const COMMANDS_AT_ONCE: usize = 1000;
const BYTES_AT_ONCE: usize = 256 << 10;

/// A longer transaction is divided, because the reply to its EXEC takes memory here.
const TRANSACTION_BYTES_MAX: usize = 64 << 20;

/// What a server counts for a word beside its bytes, at most.
const WORD_BYTES: usize = 32;

/// The settings that limit a word and a request, with the defaults of Redis for a server that does not tell them.
const WORD_LIMIT: (&str, usize) = ("proto-max-bulk-len", 512 << 20);
const REQUEST_LIMIT: (&str, usize) = ("client-query-buffer-limit", 1 << 30);

/// A server with some of the keys, and the commands that it was not sent yet.
pub(super) struct Shard {
    pub(super) server: Server,
    session: Session,
    /// The databases that it has.
    pub(super) databases: Spaces,
    /// The number of libraries that it had at the beginning.
    pub(super) earlier_libraries: usize,
    selected: Space,
    pub(super) word_bytes_max: usize,
    request_bytes_max: usize,
    waiting: Vec<Vec<Vec<u8>>>,
    waiting_bytes: usize,
    /// The length of the transaction that has begun.
    transaction_bytes: Option<usize>,
}

/// The first error in a reply, which may be that of EXEC.
fn error_in(reply: &CommandReply) -> Option<&str> {
    if let CommandReply::Error(text) = reply { Some(text) } else { reply.items().iter().find_map(error_in) }
}

fn bytes_of(words: &[&[u8]]) -> usize {
    words.iter().map(|word| word.len() + WORD_BYTES).sum()
}

/// The beginning of a command, for a message.
fn named(words: &[&[u8]]) -> String {
    let words: Vec<_> =
        words.iter().take(2).map(|word| word[..word.len().min(100)].escape_ascii().to_string()).collect();
    words.join(" ").replacen(&words[0], &words[0].to_uppercase(), 1)
}

impl Shard {
    /// Connects to a server, which must be empty.
    pub(super) fn connect(server: Server) -> Result<Self, CliError> {
        let mut session = server.connect()?;
        let has = |database: &Space| {
            *database == Space::DEFAULT || session.select(database.number().into()).is_ok()
        };
        let databases =
            Spaces::DATABASES.iter().filter(has).fold(0, |bits, it| bits | Spaces::from(it).bits());
        session.check_is_empty()?;
        let earlier_libraries = libraries_of(&mut session).map_or(0, |libraries| libraries.len());
        if earlier_libraries > 0 {
            note(&format!(
                "{} has libraries of functions, and keeps those that the source lacks",
                server.name
            ));
        }
        let [word_bytes_max, request_bytes_max] = [WORD_LIMIT, REQUEST_LIMIT]
            .map(|(name, default)| session.client.setting(name).unwrap_or(default));
        Ok(Self {
            server,
            session,
            databases: Spaces::from_bits(databases),
            earlier_libraries,
            selected: Space::DEFAULT,
            word_bytes_max,
            request_bytes_max,
            waiting: Vec::new(),
            waiting_bytes: 0,
            transaction_bytes: None,
        })
    }

    /// Tells an Annulus that the writes of this connection are the export's.
    pub(super) fn mark_as_own(&mut self) {
        mark_as_own(&mut self.session);
    }

    /// Refuses the keys of a database that the server lacks.
    pub(super) fn check_has(&self, database: Space) -> Result<(), CliError> {
        let setting =
            if self.server.slots.is_empty() { "`databases`" } else { "`cluster-databases` of Valkey 9" };
        self.databases.contains(database).then_some(()).ok_or_else(|| {
            self.session.failure(&format_args!(
                "the source has keys in database {}, which cannot be selected here: raise {setting}, grant +select, \
                 or move those keys",
                database.number()
            ))
        })
    }

    fn check_fits(&self, words: &[&[u8]]) -> Result<(), CliError> {
        let longest = words.iter().map(|word| word.len()).max().unwrap_or(0);
        let limits = [
            (WORD_LIMIT.0, longest, self.word_bytes_max),
            (REQUEST_LIMIT.0, bytes_of(words), self.request_bytes_max),
        ];
        limits.iter().find(|(_, bytes, most)| bytes > most).map_or(Ok(()), |(setting, bytes, most)| {
            let command = named(words);
            Err(self
                .session
                .failure(&format_args!("{command} needs {bytes} bytes: raise {setting}, which is {most}")))
        })
    }

    /// Sends a command, now or with later ones.
    pub(super) fn add(&mut self, database: Space, words: &[&[u8]], is_atomic: bool) -> Result<(), CliError> {
        self.check_has(database).and_then(|()| self.check_fits(words))?;
        // A server counts queued commands as its query buffer, and closes the connection when that is full. Half is
        // left for those that it has not parsed yet.
        if self.transaction_bytes.is_some_and(|queued| {
            queued + bytes_of(words) > TRANSACTION_BYTES_MAX.min(self.request_bytes_max / 2)
        }) {
            self.finish()?;
        }
        if is_atomic && self.transaction_bytes.is_none() {
            self.push(&[b"MULTI"])?;
            self.transaction_bytes = Some(0);
        }
        if mem::replace(&mut self.selected, database) != database {
            self.push(&[b"SELECT", database.number().to_string().as_bytes()])?;
        }
        self.push(words)
    }

    pub(super) fn push(&mut self, words: &[&[u8]]) -> Result<(), CliError> {
        let bytes = bytes_of(words);
        self.transaction_bytes = self.transaction_bytes.map(|queued| queued + bytes);
        if self.waiting.len() >= COMMANDS_AT_ONCE || self.waiting_bytes + bytes > BYTES_AT_ONCE {
            self.send()?;
        }
        if bytes > BYTES_AT_ONCE {
            return self.call_all(&[words.to_vec()]);
        }
        self.waiting_bytes += bytes;
        self.waiting.push(words.iter().map(|word| word.to_vec()).collect());
        Ok(())
    }

    /// Returns when the server has answered all commands; those of a transaction are only queued then.
    pub(super) fn send(&mut self) -> Result<(), CliError> {
        let (waiting, _) = (mem::take(&mut self.waiting), mem::take(&mut self.waiting_bytes));
        self.call_all(
            &waiting.iter().map(|words| words.iter().map(Vec::as_slice).collect()).collect::<Vec<_>>(),
        )
    }

    /// Returns when the server has run all commands.
    pub(super) fn finish(&mut self) -> Result<(), CliError> {
        if self.transaction_bytes.take().is_some() {
            self.push(&[b"EXEC"])?;
        }
        self.send()
    }

    fn call_all(&mut self, commands: &[Vec<&[u8]>]) -> Result<(), CliError> {
        let replies = self.session.call_all(commands)?;
        let refused =
            commands.iter().zip(&replies).find_map(|(words, reply)| Some((words, error_in(reply)?)));
        refused.map_or(Ok(()), |(words, why)| {
            Err(self.session.failure(&format_args!("{}: {why}", named(words))))
        })
    }
}
