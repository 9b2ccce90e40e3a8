//! The transaction of a connection: the keys that it watches, the commands after its MULTI, and the reply to its EXEC.
//!
//! Invariant: nothing of a transaction runs before its EXEC, and nothing runs then if any of its commands or watches
//! was refused. Commands about the connection or the node are kept apart from the program, because the connection runs
//! them itself, after the commit.

use std::collections::BTreeMap;

use annulus_command::config::KEPT_BYTES_MAX;
use annulus_command::program_error::ProgramError;
use annulus_command::spec::{CommandId, SELECT};
use annulus_command::words::Commands;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::space::Space;
use annulus_core::types::{Level, Version};
use annulus_program::watch::{Seen, Watch};
use annulus_program::{Outcome, Program, selected};
use annulus_protocol::codec::resp::request::Arguments;
use annulus_store::Absence;

/// Bytes of memory that a watch takes beside its key, approximately.
const WATCH_BYTES: usize = 96;

/// What a watched key was like.
pub enum Watched {
    /// On a node with all keys.
    Version(Version),
    Absent(Absence),
    /// In a cluster.
    Seen(Seen),
}

/// The bytes that the commands of a transaction may take, and as many its watches.
#[derive(Clone, Copy)]
pub struct QueueLimit {
    pub bytes_max: usize,
    /// The name of the setting from which that follows.
    pub setting: &'static str,
}

/// The keys that a connection watches.
pub type Watches = BTreeMap<Box<[u8]>, Watched>;

/// What a connection does with its requests.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Stage {
    /// It runs them.
    #[default]
    None,
    /// It queues them, since a MULTI.
    Queuing,
    /// Its EXEC stays in the input until the program has ended, and then until the reply is complete.
    Running,
    Replying,
}

/// The part of the reply to EXEC that was not sent yet.
#[derive(Default)]
pub struct Unsent {
    pub outcome: Outcome,
    /// Number of the reply's bytes, of the effects, and of the connection's commands that are done.
    pub bytes: usize,
    pub effects: usize,
    pub commands: usize,
}

#[derive(Default)]
pub struct Transaction {
    pub program: Program,
    /// The commands that the connection runs itself.
    pub own_commands: Commands,
    /// The database of the last valid SELECT that was queued.
    pub(super) selected: Option<Space>,
    /// Whether one of them subscribes or unsubscribes.
    pub changes_subscriptions: bool,
    /// The level beyond `quorum` that MULTI or one of them has named, for which a mirror waits after EXEC.
    pub level: Option<Level>,
    /// Whether a command was refused since MULTI.
    pub is_broken: bool,
    pub watched: Watches,
    watched_bytes: usize,
    /// Whether a WATCH has failed, so that EXEC must fail too: clients send both at once.
    pub misses_watch: bool,
    pub unsent: Unsent,
}

impl std::fmt::Debug for Transaction {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_struct("Transaction")
            .field("commands", &self.program.commands.len())
            .finish_non_exhaustive()
    }
}

impl Transaction {
    /// Queues a command, as a part of the program if it `is_evaluated`.
    ///
    /// # Errors
    /// The transaction would take more than `bytes_max` bytes.
    pub fn queue(
        &mut self,
        id: CommandId,
        arguments: &Arguments<'_>,
        is_evaluated: bool,
        QueueLimit { bytes_max, setting }: QueueLimit,
    ) -> Result<(), ProgramError> {
        if id == SELECT {
            self.selected = selected(arguments).or(self.selected);
        }
        // It will not run, so it need not be kept.
        if self.is_broken {
            return Ok(());
        }
        let words = || arguments.iter_from(0, 1);
        let bytes = self.program.commands.bytes() + self.own_commands.bytes() + Commands::bytes_of(arguments);
        if bytes > bytes_max {
            self.forget_commands();
            return Err(ProgramError::TooLong(bytes_max, setting));
        }
        if is_evaluated && bytes <= KEPT_BYTES_MAX.min(bytes_max / 2) {
            // This is quicker, but takes more bytes.
            self.program.commands.push_request(id, arguments);
        } else if is_evaluated {
            self.program.commands.push(words());
        } else {
            self.program.commands.push([]);
            self.own_commands.push(words());
        }
        Ok(())
    }

    /// Checks that these keys can be watched too.
    ///
    /// # Errors
    /// They would take more than `bytes_max` bytes.
    pub fn check_watches<'k>(
        &self,
        keys: impl Iterator<Item = &'k [u8]>,
        QueueLimit { bytes_max, setting }: QueueLimit,
    ) -> Result<(), ProgramError> {
        let bytes = self.watched_bytes + keys.map(|key| key.len() + WATCH_BYTES).sum::<usize>();
        if bytes > bytes_max { Err(ProgramError::TooManyWatched(bytes_max, setting)) } else { Ok(()) }
    }

    /// Watches a key, unless it is watched already.
    pub fn watch(&mut self, key: Box<[u8]>, found: impl FnOnce(&[u8]) -> Watched) {
        self.watched.entry(key).or_insert_with_key(|key| {
            self.watched_bytes += key.len() + WATCH_BYTES;
            found(key)
        });
    }

    pub fn unwatch(&mut self) {
        if !self.watched.is_empty() {
            self.watched.clear();
        }
        self.watched_bytes = 0;
        self.misses_watch = false;
    }

    /// Takes the program for a cluster, with its watches.
    pub fn take_program(&mut self) -> Program {
        let watch = |(key, watched)| match watched {
            Watched::Seen(seen) => Some(Watch { key, seen: Some(seen) }),
            Watched::Version(_) | Watched::Absent(_) => None,
        };
        let watches = std::mem::take(&mut self.watched).into_iter().filter_map(watch).collect();
        self.unwatch();
        Program { watches, ..std::mem::take(&mut self.program) }
    }

    fn forget_commands(&mut self) {
        self.program.clear();
        self.own_commands.clear();
        self.changes_subscriptions = false;
        self.level = None;
    }

    /// Adds the level of a command. In a mirror, `all` includes `linearizable`.
    pub fn raise_level(&mut self, level: Level) {
        seeded_bug!(LateCommandForgetsAll => return);
        if matches!((level, self.level), (Level::All, _) | (Level::Linearizable, None)) {
            self.level = Some(level);
        }
    }

    /// Forgets commands and watches. Small buffers are kept for the next transaction.
    pub(crate) fn clear(&mut self) {
        self.forget_commands();
        self.unwatch();
        self.is_broken = false;
        self.selected = None;
        self.unsent = Unsent::default();
    }

    /// Bytes of memory that it takes.
    pub fn allocated_bytes(&self) -> usize {
        self.program.commands.bytes()
            + self.own_commands.bytes()
            + self.watched_bytes
            + self.unsent.outcome.reply.len()
    }
}
