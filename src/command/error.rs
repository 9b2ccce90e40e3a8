//! Errors of commands, and their texts for RESP clients.
//!
//! Invariant: arguments of clients are quoted only up to a limit. Nothing is written here.

use crate::admin_error::AdminError;
use crate::channels::error::ChannelError;
use crate::config::{NAMES_MAX, QUOTED_BYTES_MAX, QUOTED_OPTION_BYTES_MAX};
use crate::program_error::ProgramError;
use crate::string::error::StringError;
use crate::tracking_error::TrackingError;
use crate::users::error::{RuleError, UserError};
use annulus_core::types::Version;
use annulus_protocol::codec::ProtocolError;
use annulus_protocol::config::CLIENT_NAME_BYTES_MAX;
use annulus_protocol::message::Refusal;
use annulus_protocol::message::failure::{Cause, Failure};
use annulus_protocol::message::topology::Denial;
use annulus_protocol::metrics::ErrorKind;
use annulus_value::demand::OutOfMemory;
use annulus_value::glob::Pattern;
use annulus_value::mutation::Rejection;

/// Maximum length of a pattern for names of settings or commands.
const NAME_PATTERN_BYTES_MAX: usize = 256;

/// Maximum number of bytes that are compared of an option, subcommand, section or setting. All known ones are shorter.
const WORD_BYTES_MAX: usize = 64;

/// The error for a key of another type.
pub const WRONG_TYPE: &str = "WRONGTYPE Operation against a key holding the wrong kind of value";

/// The error for a collection whose bytes are wrong.
pub(crate) const DAMAGED: &str = "ERR nothing was changed: the bytes of a collection are damaged: keep a copy of \
                                  the node's files, and restore the key from a backup";

/// The part of `bytes` to quote. Like Redis, it ends at a zero byte.
pub fn quoted(bytes: &[u8], bytes_max: usize) -> &[u8] {
    let end = bytes.iter().position(|byte| *byte == 0).unwrap_or(bytes.len());
    &bytes[..end.min(bytes_max)]
}

/// Why a command failed. Nothing was changed, unless the text says that a part was done.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum CommandError {
    #[error("ERR wrong number of arguments")]
    Arity,
    #[error("ERR syntax error")]
    Syntax,
    #[error("ERR value is not an integer or out of range")]
    NotAnInteger,
    #[error("ERR value is not a valid float")]
    NotAFloat,
    #[error("ERR increment would produce NaN or Infinity")]
    NotFinite,
    #[error("ERR bit offset is not an integer or out of range")]
    BitOffset,
    #[error("ERR offset is out of range")]
    Offset,
    #[error("ERR increment or decrement would overflow")]
    Overflow,
    #[error("ERR decrement would overflow")]
    DecrementOverflow,
    #[error("ERR invalid expire time")]
    ExpireTime,
    #[error("ERR invalid cursor")]
    Cursor,
    #[error("ERR The bit argument must be 1 or 0.")]
    BitArgument,
    #[error("ERR bit is not an integer or out of range")]
    BitValue,
    #[error("ERR DB index is out of range")]
    NoSuchDatabase,
    #[error("ERR value is out of range, value must between -2147483648 and 2147483647")]
    DatabaseNumber,
    #[error("ERR source and destination objects are the same")]
    SameKey,
    #[error("ERR BITOP NOT must be called with a single source key.")]
    SeveralSources,
    #[error(transparent)]
    String(#[from] StringError),
    #[error("ERR NX and XX, GT or LT options at the same time are not compatible")]
    ExpiryOptions,
    #[error("ERR GT and LT options at the same time are not compatible")]
    ExpiryBounds,
    #[error("ERR AT cannot stand behind AT: give one level")]
    LevelTwice,
    #[error("{WRONG_TYPE}")]
    WrongType,
    #[error("{DAMAGED}")]
    Damaged,
    /// An error of a command about collections, with this text.
    #[error("{0}")]
    Collection(std::borrow::Cow<'static, str>),
    #[error("ERR no such key")]
    NoSuchKey,
    #[error("ERR key is longer than the limit of {0} bytes")]
    KeyTooLarge(usize),
    #[error(
        "ERR in database 0 a key cannot begin with the bytes ff df c0 de 5a dc f5 dd: they mark other databases"
    )]
    ReservedKey,
    #[error("ERR string exceeds maximum allowed size (proto-max-bulk-len)")]
    ValueTooLarge,
    #[error("ERR the reply is longer than the limit of {0} bytes: ask for less at once")]
    AnswerTooLarge(usize),
    #[error("ERR the pattern is longer than the limit of {0} bytes")]
    PatternTooLong(usize),
    #[error("ERR a command that is atomic across its keys takes {0} of them at most: ask for fewer at once")]
    TooManyKeys(usize),
    #[error("ERR at most {0} names or patterns at once")]
    TooManyNames(usize),
    #[error("ERR matching so many keys with this pattern would hold up all writes for too long: use SCAN")]
    PatternTooSlow,
    /// For a command on several keys in a ring, where all keys are handled concurrently.
    #[error(
        "TIMEOUT {done} of {} keys done, {refused} refused, {unknown} unknown: {reason}",
        .done + .refused + .unknown
    )]
    DoneAtReplicas { done: u32, refused: u32, unknown: u32, reason: Box<CommandError> },
    /// The replicas of the key, or its proposer, reported a failure.
    #[error("{code} {0}", code = code_of(*.0))]
    Replicas(#[from] Failure),
    #[error("UNAVAILABLE {0}")]
    ScanEnded(ScanEnd),
    /// The bytes of a request in a batch are malformed.
    #[error("ERR {0}")]
    NoRequest(ProtocolError),
    #[error("ERR a batch in a cluster holds requests about single keys only: ask in a request of its own")]
    NotInBatch,
    #[error(
        "ERR in a cluster, a batch asks nothing else about a key that it changes: ask in a request of its own"
    )]
    TwiceInBatch,
    #[error("UNAVAILABLE nothing was changed: DURABLE needs a node that saves its values, with --durability")]
    NotDurable,
    #[error(
        "UNAVAILABLE nothing was changed: this node reaches no primary: try again or use another node, and look at \
         annulus cluster status"
    )]
    NoPrimary,
    #[error("OOM command not allowed when used memory > 'maxmemory': remove keys or raise --memory-max")]
    OutOfMemory,
    #[error("OOM the disk is full, or slower than the writes: look at that of --data-dir")]
    DiskFull,
    /// Only for the native protocol; in RESP this is a normal reply.
    #[error("ERR the condition does not hold")]
    ConditionFailed { current: Option<Version> },
    #[error(
        "ERR the node that proposes for the key runs another release, which lacks this command: upgrade it"
    )]
    Unknown,
    /// An unknown command, with its arguments up to the limit for quotations.
    #[error("{}", String::from_utf8_lossy(&[quoting(&WrongWord::Command, name), arguments.clone()].concat()))]
    NoCommand { name: Vec<u8>, arguments: Vec<u8> },
    /// An invalid word in a command.
    #[error("{}", String::from_utf8_lossy(&quoting(wrong, said)))]
    Word { wrong: WrongWord, said: Vec<u8> },
    #[error("ERR wrong number of arguments for '{command}|{given}' command")]
    SubcommandArity { command: &'static str, given: String },

    #[error(transparent)]
    Channel(#[from] ChannelError),
    #[error(transparent)]
    Program(#[from] ProgramError),
    #[error(transparent)]
    User(#[from] UserError),
    #[error("NOAUTH Authentication required.")]
    NotAuthenticated,
    #[error(
        "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> AUTH <user> \
         <pass> option can be used to authenticate the client and select the RESP protocol version at the same time"
    )]
    HelloFirst,
    #[error("WRONGPASS invalid username-password pair or user is disabled.")]
    WrongPassword,
    #[error(
        "LOADING this node is starting, and the users that it knows so far do not allow this: try again, or check \
         the login and its rules"
    )]
    UsersLoading,
    #[error(
        "ERR AUTH <password> called without any password configured for the default user. Are you sure your \
         configuration is correct?"
    )]
    NoPassword,
    #[error("NOPROTO unsupported protocol version")]
    ProtocolVersion,
    #[error("ERR Protocol version is not an integer or out of range")]
    NoProtocolVersion,
    #[error("ERR {0} cannot contain spaces, newlines or special characters.")]
    NameCharacters(&'static str),
    #[error("ERR {0} cannot be longer than {CLIENT_NAME_BYTES_MAX} bytes")]
    NameTooLong(&'static str),
    #[error(transparent)]
    Admin(#[from] AdminError),
    #[error(transparent)]
    Tracking(#[from] TrackingError),
    #[error("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR")]
    UnblockReason,
    #[error("ERR Invalid client ID")]
    ClientId,
    #[error("ERR client-id should be greater than 0")]
    ClientIdZero,
    #[error("ERR No such client")]
    NoSuchClient,

    #[error("ERR Invalid command specified")]
    NoSuchCommand,
    #[error("ERR The command has no key arguments")]
    NoKeys,
    #[error("ERR Invalid number of arguments specified for command")]
    CommandArguments,
    #[error("ERR Invalid arguments specified for command")]
    KeyArguments,
    #[error("ERR timeout is not an integer or out of range")]
    Timeout,
    #[error("ERR timeout is negative")]
    NegativeTimeout,
    #[error("ERR No samples available for event '{0}'")]
    NoStalls(String),
    #[error("ERR {0} clients read the trace of this node already: try again when one has ended")]
    TraceReaders(usize),
    #[error("ERR count should be greater than or equal to -1")]
    SlowLogCount,
    #[error("ERR The server is running without a config file")]
    NoConfigFile,
    #[error("ERR CONFIG SET failed (possibly related to argument '{name}') - {reason}")]
    Setting { name: String, reason: SettingError },
    #[error("ERR CONFIG SET failed - a setting of the whole cluster is set by itself, and FORCE is for one")]
    ClusterSetting,

    #[error("ERR This instance has cluster support disabled")]
    NoCluster,
    #[error("ERR syntax: CLUSTER RECOVER ACCEPT-LOSS CONFIRM-STOPPED node [node ...]")]
    RecoverSyntax,
    #[error(
        "ERR syntax: CLUSTER [PLAN] LEAVE node [node ...] | REMOVE node [node ...] | WEIGHT node virtual-nodes | \
         ZONE node zone | REBALANCE; CLUSTER PLAN REPLICAS count"
    )]
    RingSyntax,
    #[error("ERR nothing was cancelled: no keys move")]
    NothingMoves,
    #[error("ERR no node is dead, as far as this one knows: nothing is given up")]
    NoDeadNode,
    #[error(
        "ERR acknowledged writes that only dead nodes have ({0}) would be lost for good; make sure that their \
         processes have ended, then use CLUSTER RECOVER ACCEPT-LOSS CONFIRM-STOPPED {0} (annulus cluster recover \
         --accept-loss --confirm-stopped {0})"
    )]
    RecoverUnconfirmed(String),

    #[error("ERR {0}")]
    Denied(Denial),
    #[error("UNAVAILABLE nothing was changed: {0}")]
    NotAsked(NotAsked),
    #[error(
        "TIMEOUT the leader has not confirmed it in time: it may or may not be carried out; look at CONFIG GET or \
         annulus cluster status"
    )]
    Unconfirmed,
    #[error("OVERLOADED nothing was changed: this node has too much to do, try again")]
    ControlOverloaded,
    #[error("OVERLOADED read replies while you send")]
    RepliesUnread,
    #[error("ERR max number of clients reached")]
    TooManyClients,
    #[error("OVERLOADED too many bytes are buffered for clients, most of them for this one: try again later")]
    BuffersFull,
}

/// What is wrong with a word. The text quotes the word in place of the zero byte.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum WrongWord {
    #[error("ERR Unsupported option \0")]
    ExpiryOption,
    #[error("ERR member \0 does not exist")]
    Member,
    #[error("ERR unknown level '\0': use one, quorum, all or linearizable")]
    Level,
    #[error("ERR unknown command '\0' behind AT level")]
    CommandAtLevel,
    #[error("ERR unknown command '\0': {0}")]
    CommandNotOffered(&'static str),
    #[error("ERR unknown command '\0', with args beginning with: ")]
    Command,
    #[error("ERR unknown subcommand '\0'. Try {} HELP.", .0.to_uppercase())]
    Subcommand(&'static str),
    #[error("ERR Syntax error in HELLO option '\0'")]
    HelloOption,
    #[error("ERR Unrecognized option '\0'")]
    ClientAttribute,
    #[error("ERR No such user '\0'")]
    User,
    #[error("ERR User '\0' not found")]
    NoUser,
    #[error("ERR Command '\0' not found")]
    NoCommand,
    #[error("ERR unknown subcommand or wrong number of arguments for '\0'. Try ACL HELP.")]
    AclArguments,
    #[error("ERR Unknown category '\0'")]
    Category,
    #[error("ERR Unmatched parenthesis in acl selector starting at '\0'.")]
    Parenthesis,
    #[error("ERR Error in ACL SETUSER modifier '\0': {0}")]
    UserRule(RuleError),
    #[error("ERR Unknown client type '\0'")]
    ClientType,
    #[error("ERR Unknown {0} found in the provided filter: \0")]
    ClientLetters(&'static str),
    #[error("ERR Unknown option or number of arguments for CONFIG SET - '\0'")]
    Setting,
    #[error("ERR nothing is given up: \0 is not a dead node; these are dead: {0}")]
    DeadNode(String),
}

/// Why a change of the whole cluster was not requested from a leader.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum NotAsked {
    #[error("too many clients request it")]
    TooManyClients,
    #[error("an earlier change of the same setting is still in progress")]
    BehindEarlier,
    #[error("too many changes are in progress")]
    TooMuch,
    #[error("no leader can be reached; most of the voters ({voters}) have to run and reach each other")]
    NoLeader { voters: String },
    #[error("this node has not joined its cluster yet; try again, or ask another node")]
    Starting,
}

/// Why a value of a setting is invalid.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum SettingError {
    #[error("argument couldn't be parsed into an integer")]
    NotAnInteger,
    #[error("argument must be between {least} and {greatest} inclusive")]
    OutOfRange { least: i64, greatest: i64 },
    #[error("Invalid event class character. Use 'Ag$lshzxeKEtmdn'.")]
    EventClass,
    #[error("duplicate parameter")]
    Duplicate,
    #[error("argument(s) must be one of the following: debug, verbose, notice, warning")]
    LogLevel,
    #[error("argument(s) must be one of the following: noeviction, allkeys, volatile, or a policy of Redis")]
    Eviction,
    #[error("argument must be a memory value")]
    NotASize,
    #[error("argument must be a memory value of 1mb or more, or 0 for a quarter of maxmemory")]
    DeadBytes,
    #[error("argument is more than this machine has")]
    MoreThanMachine,
    #[error("the system lets this process open too few files for so many clients: raise that limit")]
    TooFewFiles,
    #[error("argument(s) must be one of the following: always, everysec")]
    Sync,
    #[error("argument(s) must be one of the following: {}", .0.join(", "))]
    OneOf(&'static [&'static str]),
    #[error("argument must be 'yes' or 'no'")]
    NotYesOrNo,
    #[error("this node saves nothing: set durability, or start it with --durability interval")]
    SavesNothing,
    #[error("this node has no directory for its values: start it with --data-dir")]
    NoDirectory,
    #[error("the cluster's setting is stricter: change that with `annulus cluster settings durability`")]
    ClusterIsStricter,
    #[error("can't set immutable config")]
    Immutable,
}

/// Returns the text of an error with the quoted word.
fn quoting(wrong: &WrongWord, said: &[u8]) -> Vec<u8> {
    let text = wrong.to_string();
    let (before, behind) = text.split_once('\0').expect("a zero byte stands where the word is quoted");
    [before.as_bytes(), said, behind.as_bytes()].concat()
}

/// Why a command about all keys of a cluster ended early.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ScanEnd {
    #[error("it was cancelled, because its client has closed the connection")]
    GivenUp,
    #[error("too few owners of some keys can be reached")]
    TooFewReachable,
    #[error("a transaction has held one of the keys all the time: try again")]
    Locked,
}

/// The error code for RESP clients.
const fn code_of(failure: Failure) -> &'static str {
    let Failure::Refused(cause) = failure else { return "TIMEOUT" };
    if matches!(cause, Cause::NotOpen) {
        return "LOADING";
    }
    match cause.refusal() {
        Refusal::Overloaded => "OVERLOADED",
        Refusal::OutOfMemory | Refusal::DeadCells => "OOM",
        _ => "UNAVAILABLE",
    }
}

/// The word in upper case, truncated to the length that is compared.
#[inline]
pub fn capitals(word: &[u8]) -> Capitals {
    let mut capitals = Capitals { bytes: [0; WORD_BYTES_MAX], length: word.len().min(WORD_BYTES_MAX) };
    capitals.bytes.iter_mut().zip(word).for_each(|(capital, byte)| *capital = byte.to_ascii_uppercase());
    capitals
}

/// The result of [`capitals`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Capitals {
    bytes: [u8; WORD_BYTES_MAX],
    length: usize,
}

impl Capitals {
    #[inline]
    pub fn as_slice(&self) -> &[u8] {
        &self.bytes[..self.length]
    }
}

impl std::ops::Deref for Capitals {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        self.as_slice()
    }
}

/// The word in lower case, truncated to the length that is compared.
pub fn small_letters(word: &[u8]) -> String {
    String::from_utf8_lossy(&word[..word.len().min(WORD_BYTES_MAX)]).to_lowercase()
}

/// Compiles a lower-case pattern for names of at most `longest` bytes.
pub fn name_pattern(pattern: &[u8], longest: usize) -> Result<Pattern, CommandError> {
    if pattern.len() > NAME_PATTERN_BYTES_MAX {
        return Err(CommandError::PatternTooLong(NAME_PATTERN_BYTES_MAX));
    }
    Ok(Pattern::new(&pattern.to_ascii_lowercase(), longest))
}

/// Refuses more names, patterns or numbers than a command about the node allows.
pub fn check_names(given: usize) -> Result<(), CommandError> {
    if given > NAMES_MAX { Err(CommandError::TooManyNames(NAMES_MAX)) } else { Ok(()) }
}

impl From<Rejection> for CommandError {
    fn from(rejection: Rejection) -> Self {
        match rejection {
            Rejection::NotAnInteger => Self::NotAnInteger,
            Rejection::Overflow => Self::Overflow,
            Rejection::ValueTooLarge => Self::ValueTooLarge,
            Rejection::NotAFloat => Self::NotAFloat,
            Rejection::NotFinite => Self::NotFinite,
            Rejection::OutOfMemory => Self::OutOfMemory,
            Rejection::ConditionFailed => Self::ConditionFailed { current: None },
            Rejection::Unsupported => Self::Unknown,
            Rejection::WrongType => Self::WrongType,
        }
    }
}

impl CommandError {
    pub const fn kind(&self) -> ErrorKind {
        match self {
            Self::NotAnInteger
            | Self::NotAFloat
            | Self::NotFinite
            | Self::Overflow
            | Self::DecrementOverflow
            | Self::WrongType
            | Self::ConditionFailed { .. } => ErrorKind::State,
            Self::KeyTooLarge(_)
            | Self::ValueTooLarge
            | Self::AnswerTooLarge(_)
            | Self::PatternTooLong(_)
            | Self::PatternTooSlow
            | Self::String(StringError::TooManyFields | StringError::TooLongToCompare(..))
            | Self::TooManyKeys(_)
            | Self::TooManyNames(_) => ErrorKind::TooLarge,
            Self::OutOfMemory | Self::DiskFull => ErrorKind::OutOfMemory,
            Self::DoneAtReplicas { .. } | Self::Replicas(Failure::Unknown(_)) => ErrorKind::Unknown,
            Self::Admin(AdminError::SilentMember(_)) => ErrorKind::Unknown,
            Self::NotDurable | Self::NoPrimary | Self::ScanEnded(_) => ErrorKind::Unavailable,
            Self::Replicas(Failure::Refused(cause)) => match cause.refusal() {
                Refusal::OutOfMemory | Refusal::DeadCells => ErrorKind::OutOfMemory,
                Refusal::Overloaded => ErrorKind::Overloaded,
                _ => ErrorKind::Unavailable,
            },
            Self::Program(error) => error.kind(),
            _ => ErrorKind::Command,
        }
    }

    /// How a refusal by the users begins, for the statistics of errors; empty for other errors.
    pub const fn code_of_refusal(&self) -> &'static [u8] {
        match self {
            Self::NotAuthenticated => b"-NOAUTH",
            Self::WrongPassword => b"-WRONGPASS",
            Self::User(UserError::Forbidden(_)) => b"-NOPERM",
            Self::UsersLoading => b"-LOADING",
            _ => b"",
        }
    }

    /// The reason in the native protocol.
    pub const fn refusal(&self) -> Refusal {
        match self {
            Self::ConditionFailed { current } => Refusal::ConditionFailed { current: *current },
            Self::NotAnInteger | Self::NotAFloat | Self::NotFinite => Refusal::NotAnInteger,
            Self::Overflow | Self::DecrementOverflow => Refusal::Overflow,
            Self::KeyTooLarge(_) => Refusal::KeyTooLarge,
            Self::ValueTooLarge => Refusal::ValueTooLarge,
            Self::AnswerTooLarge(_) => Refusal::AnswerTooLarge,
            Self::OutOfMemory | Self::DiskFull => Refusal::OutOfMemory,
            Self::NotDurable | Self::NoPrimary | Self::Unknown | Self::ScanEnded(_) => Refusal::Unavailable,
            Self::Replicas(Failure::Refused(cause)) => cause.refusal(),
            Self::NoRequest(error) => error.refusal(),
            Self::NotAuthenticated => Refusal::AuthenticationRequired,
            Self::UsersLoading => Refusal::Loading,
            Self::WrongPassword => Refusal::AuthenticationFailed,
            Self::User(UserError::Forbidden(_)) => Refusal::NotPermitted,
            Self::NoCluster => Refusal::Standalone,
            Self::RepliesUnread | Self::TooManyClients | Self::BuffersFull => Refusal::Overloaded,
            _ => Refusal::BadRequest,
        }
    }

    /// The message in the native protocol, if it differs from Redis's text.
    pub(crate) const fn native_text(&self) -> Option<&'static str> {
        Some(match self {
            Self::NotAnInteger | Self::NotAFloat | Self::NotFinite => {
                "the value is not a 64-bit signed decimal number"
            }
            Self::Overflow | Self::DecrementOverflow => "the sum does not fit 64 bits",
            Self::ValueTooLarge => "the value would be longer than the limit",
            Self::OutOfMemory => "the memory limit is reached: remove keys or raise --memory-max",
            Self::DiskFull => "the disk is full, or slower than the writes: look at that of --data-dir",
            Self::AnswerTooLarge(_) => "the answer does not fit a frame: ask for less at once",
            Self::WrongType => WRONG_TYPE,
            Self::NotAuthenticated => "the password comes first: send Authenticate",
            Self::WrongPassword => "the password is wrong",
            Self::NoCluster => "this node is standalone: it was started without --id",
            _ => return None,
        })
    }

    /// The text for RESP clients; `name` is the name of the command.
    pub fn text(&self, name: &str) -> Vec<u8> {
        match self {
            Self::Arity => format!("ERR wrong number of arguments for '{name}' command").into(),
            Self::ExpireTime => format!("ERR invalid expire time in '{name}' command").into(),
            Self::Word { wrong, said } => quoting(wrong, said),
            Self::NoCommand { name, arguments } => {
                [quoting(&WrongWord::Command, name), arguments.clone()].concat()
            }
            other => other.to_string().into(),
        }
    }

    /// Returns an error about a word, which is quoted up to the limit for options.
    pub fn word(wrong: WrongWord, said: &[u8]) -> Self {
        Self::Word { wrong, said: quoted(said, QUOTED_OPTION_BYTES_MAX).into() }
    }

    /// Returns an error about a name, which is quoted up to a lower limit.
    pub fn name(wrong: WrongWord, said: &[u8]) -> Self {
        Self::Word { wrong, said: quoted(said, QUOTED_BYTES_MAX).into() }
    }
}

impl From<OutOfMemory> for CommandError {
    fn from(full: OutOfMemory) -> Self {
        if full == OutOfMemory::Disk { Self::DiskFull } else { Self::OutOfMemory }
    }
}
