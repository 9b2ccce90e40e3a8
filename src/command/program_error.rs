//! Errors of transactions and scripts.

use crate::config::{LOADED_SCRIPTS_MAX, PASSES_MAX, TIME_MAX_IN_CLUSTER};
use crate::error::DAMAGED;
use annulus_protocol::metrics::ErrorKind;

/// Why a program, or a command in it, failed. The texts that Valkey has too are the same as there.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ProgramError {
    #[error("ERR {0} without MULTI")]
    NoTransaction(&'static str),
    #[error("ERR Command '{0}' not allowed inside a transaction")]
    InTransaction(&'static str),
    #[error("EXECABORT Transaction discarded because of previous errors.")]
    EarlierErrors,
    /// EXEC itself was refused, with this text.
    #[error("EXECABORT Transaction discarded because of: {0}")]
    Discarded(String),
    #[error("EXECABORT Transaction discarded: its MULTI was refused, and nothing of it was carried out")]
    MultiRefused,
    #[error("ERR not carried out: it stands behind a MULTI, which was refused, and before EXEC or DISCARD")]
    BehindRefusedMulti,
    /// The commands of a transaction would take more than so many bytes, which follow from this setting.
    #[error("ERR a transaction takes at most {0} bytes: send fewer commands at once, or raise {1}")]
    TooLong(usize, &'static str),
    #[error("ERR the watched keys take at most {0} bytes: send UNWATCH, or raise {1}")]
    TooManyWatched(usize, &'static str),
    #[error(
        "ERR nothing was changed: the transaction or script needs more than {0} bytes of memory: do less at once, or \
         raise program-memory-max"
    )]
    TooMuchMemory(usize),
    #[error("ERR nothing was changed: a transaction or script writes at most {0} bytes: write less at once")]
    WritesTooMuch(usize),
    #[error(
        "ERR nothing was changed: a transaction or script uses at most {0} keys: use fewer at once, or raise \
         program-keys-max"
    )]
    TooManyKeys(usize),
    #[error(
        "ERR nothing was changed: a collection would have more than {0} bytes: remove elements, or raise \
         collection-max"
    )]
    CollectionTooLarge(usize),
    #[error("{DAMAGED}")]
    Damaged,
    /// No client gets this text, because a helper evaluates the program again.
    #[error("ERR nothing was changed: the command needs more work than a worker does at once")]
    MeterSpent,
    /// No client gets this text, because the command that was evaluated directly runs again as a program.
    #[error("ERR nothing was changed: the command must run as a program")]
    NeedsProgram,
    #[error("ERR nothing was changed: the reply is longer than the limit of {0} bytes: ask for less at once")]
    ReplyTooLong(usize),
    #[error(
        "ERR nothing was changed: the transaction or script has run for more than {0} ms: do less at once, or raise \
         program-time-max, which counts up to {limit} ms in a cluster",
        limit = TIME_MAX_IN_CLUSTER.as_millis()
    )]
    TooSlow(u64),
    /// The text names SCRIPT for a script, and FUNCTION for a function.
    #[error("ERR Script killed by user with {0} KILL; nothing was changed")]
    Killed(&'static str),
    #[error(
        "ERR nothing was changed: the script has found further keys or pages in each of {PASSES_MAX} passes: name \
         the keys that it reads in KEYS, or let it follow fewer keys at once"
    )]
    TooManyPasses,
    /// The interpreter has ended a script at a limit, with this text.
    #[error("{0}")]
    Stopped(String),
    #[error("UNAVAILABLE nothing was changed: other transactions on its keys took all its time: try again")]
    Contended,
    #[error("ERR the version of a key is not known inside a transaction or script: ask for it outside")]
    NoVersion,
    #[error("ERR a script is durable as a whole or not at all: send AT linearizable DURABLE EVAL ...")]
    DurableInScript,

    #[error("ERR Number of keys can't be negative")]
    NegativeKeyCount,
    #[error("ERR Number of keys can't be greater than number of args")]
    KeyCount,
    #[error("NOSCRIPT No matching script.")]
    NoScript,
    #[error("NOTBUSY No scripts in execution right now.")]
    NotBusy,
    #[error("ERR SCRIPT FLUSH only support SYNC|ASYNC option")]
    FlushOption,
    #[error("ERR {LOADED_SCRIPTS_MAX} scripts are loaded, which is the limit: remove them with SCRIPT FLUSH")]
    TooManyScripts,
    #[error("ERR scripts cannot be debugged: each may be evaluated several times, on any node")]
    NoDebugger,
    #[error("ERR Can not execute a script with write flag using *_ro command.")]
    ScriptWrites,
    #[error("ERR Write commands are not allowed from read-only scripts.")]
    ReadOnly,
    #[error("ERR Unknown command called from script")]
    UnknownInScript,
    #[error("ERR Wrong number of args calling command from script")]
    ArityInScript,
    #[error("ERR This Valkey command is not allowed from script")]
    NotInScript,
    #[error("ERR ACL failure in script: {0}")]
    ForbiddenInScript(String),
    #[error("EXECABORT a command of an import has failed: {0}")]
    InImport(String),
}

impl ProgramError {
    pub const fn kind(&self) -> ErrorKind {
        match self {
            Self::TooLong(..)
            | Self::TooManyWatched(..)
            | Self::TooMuchMemory(_)
            | Self::WritesTooMuch(_)
            | Self::TooManyKeys(_)
            | Self::CollectionTooLarge(_)
            | Self::ReplyTooLong(_)
            | Self::TooManyScripts => ErrorKind::TooLarge,
            Self::Contended => ErrorKind::Unavailable,
            _ => ErrorKind::Command,
        }
    }
}
