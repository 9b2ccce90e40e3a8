//! The table of RESP commands, one row per command. To add a command, add a row and the code that evaluates it.
//!
//! Invariant: the row has everything that must be known before a command runs. The arity is checked and the first key
//! hashed by it, so code can index the arguments that the arity guarantees. Nothing runs here.

use std::iter::StepBy;
use std::num::NonZeroUsize;
use std::ops::Range;

use crate::command::keyspace::{parse as keyspace, scan};
use crate::command::parse::Parser;
use crate::command::string::parse as string;
use crate::command::users::categories::Categories;
use crate::config::work;
use crate::protocol::resp::request::Arguments;

/// The index of a command in the table.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct CommandId(pub(crate) u8);

/// What a command concerns.
#[derive(Clone, Copy)]
pub(crate) enum Subject {
    /// The connection, the node or the cluster.
    Node(NodeCommand),
    /// Keys; this function parses its arguments.
    Keys(Parser),
    /// Another command, run at a consistency level.
    AtLevel,
}

/// Commands about the connection, the node or the cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum NodeCommand {
    Acl,
    Auth,
    Client,
    Cluster,
    Command,
    Config,
    Consistency,
    Echo,
    Hello,
    Info,
    Latency,
    /// Publishing and subscribing.
    Messages,
    Ping,
    Quit,
    Readonly,
    Reset,
    Select,
    Slowlog,
    Time,
    Wait,
}

/// The positions of keys among the arguments.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Keys {
    pub(crate) first: Option<NonZeroUsize>,
    /// If negative, counted from the end.
    pub(crate) last: i8,
    pub(crate) step: u8,
}

const NO_KEYS: Keys = Keys { first: None, last: 0, step: 0 };
const ONE_KEY: Keys = Keys { first: NonZeroUsize::new(1), last: 1, step: 1 };
const ALL_KEYS: Keys = Keys { first: NonZeroUsize::new(1), last: -1, step: 1 };
const TWO_KEYS: Keys = Keys { first: NonZeroUsize::new(1), last: 2, step: 1 };
const FROM_SECOND: Keys = Keys { first: NonZeroUsize::new(2), last: -1, step: 1 };
const KEY_VALUE_PAIRS: Keys = Keys { first: NonZeroUsize::new(1), last: -1, step: 2 };
/// The key after a subcommand.
const SUBCOMMAND_KEY: Keys = Keys { first: NonZeroUsize::new(2), last: 2, step: 1 };

/// What a command does with the value of a key, or what a rule for users allows it to do.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct KeyAccess(u8);

impl KeyAccess {
    /// The command only needs to know of the key.
    pub(crate) const NONE: Self = Self(0);
    pub(crate) const READ: Self = Self(1);
    pub(crate) const WRITE: Self = Self(2);
    pub(crate) const BOTH: Self = Self(3);

    /// Reads `R`, `W` or both, in upper or lower case.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        match text.to_ascii_uppercase().as_str() {
            "R" => Some(Self::READ),
            "W" => Some(Self::WRITE),
            "RW" | "WR" => Some(Self::BOTH),
            _ => None,
        }
    }

    /// What stands before `~` in a rule.
    pub(crate) const fn prefix(self) -> &'static str {
        match self {
            Self::READ => "%R",
            Self::WRITE => "%W",
            _ => "",
        }
    }

    pub(crate) const fn and(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// Whether it includes everything that is `needed`.
    pub(crate) const fn has(self, needed: Self) -> bool {
        self.0 & needed.0 == needed.0
    }
}

/// What a command does with its first key, and with the others.
type Accesses = [KeyAccess; 2];

/// For commands without keys, and those that do not access the values of their keys.
const NAMES: Accesses = [KeyAccess::NONE; 2];
const READS: Accesses = [KeyAccess::READ; 2];
const WRITES: Accesses = [KeyAccess::WRITE; 2];
const BOTH: Accesses = [KeyAccess::BOTH; 2];
const COPIES: Accesses = [KeyAccess::READ, KeyAccess::WRITE];
const MOVES: Accesses = [KeyAccess::BOTH, KeyAccess::WRITE];
const STORES: Accesses = [KeyAccess::WRITE, KeyAccess::READ];

const SERVER: Categories = Categories::NONE;
const SESSION: Categories = Categories::CONNECTION;
const STRING: Categories = Categories::STRING;
const BITMAP: Categories = Categories::BITMAP;
const KEYSPACE: Categories = Categories::KEYSPACE;
const PUBSUB: Categories = Categories::PUBSUB;
const DANGEROUS: Categories = Categories::DANGEROUS;
/// For commands that concern all keys.
const SCANS: Categories = KEYSPACE.and(DANGEROUS);

/// The row of a command.
pub(crate) struct Spec {
    pub(crate) name: &'static str,
    /// Number of arguments including the name; if negative, the minimum.
    pub(crate) arity: i8,
    /// Number of further arguments that are allowed.
    further: usize,
    pub(crate) flags: Flags,
    /// The categories that do not follow from its flags.
    pub(crate) group: Categories,
    pub(crate) keys: Keys,
    accesses: Accesses,
    pub(crate) subject: Subject,
}

const fn command(
    name: &'static str,
    arity: i8,
    flags: Flags,
    group: Categories,
    keys: Keys,
    accesses: Accesses,
    subject: Subject,
) -> Spec {
    let further = match arity {
        0.. => 0,
        _ if keys.last < 0 || group.overlaps(PUBSUB) => usize::MAX / 2,
        _ => work::OPTIONS_MAX,
    };
    Spec { name, arity, further, flags, group, keys, accesses, subject }
}

impl Spec {
    /// Whether it accepts `given` arguments, including the name.
    #[inline(always)]
    pub(crate) const fn fits(&self, given: usize) -> bool {
        // With too few arguments, the difference wraps around and exceeds `further`.
        given.wrapping_sub(self.arity.unsigned_abs() as usize) <= self.further
    }

    /// Whether it may take long, because it concerns many keys.
    #[inline(always)]
    pub(crate) const fn may_take_long(&self) -> bool {
        self.keys.last < 0 || self.keys.first.is_none() && self.is_about_keys()
    }

    /// Whether it concerns keys.
    pub(crate) const fn is_about_keys(&self) -> bool {
        matches!(self.subject, Subject::Keys(_))
    }

    /// The indexes of its keys among `arguments`, in ascending order.
    pub(crate) fn key_places(&self, arguments: &Arguments<'_>) -> StepBy<Range<usize>> {
        let (count, Keys { first, last, step }) = (arguments.len(), self.keys);
        let end = if last < 0 { count } else { count.min(last as usize + 1) };
        (first.map_or(end, NonZeroUsize::get)..end).step_by(usize::from(step).max(1))
    }

    /// Its keys among `arguments`, each with what is done with its value.
    pub(crate) fn accessed_keys<'a>(
        &self,
        arguments: &Arguments<'a>,
    ) -> impl Iterator<Item = (KeyAccess, &'a [u8])> + Clone + use<'a> {
        let [of_first, of_others] = match self.subject {
            Subject::Keys(_) if self.name == "set" && tells_value(arguments) => BOTH,
            _ => self.accesses,
        };
        let (whole, access) = (*arguments, move |number| if number == 0 { of_first } else { of_others });
        let places = self.key_places(arguments).enumerate();
        places.filter_map(move |(number, index)| Some((access(number), whole.get(index)?)))
    }

    /// Whether an unauthenticated client may send it.
    pub(crate) const fn is_allowed_unauthenticated(&self) -> bool {
        self.flags.has(Flags::NO_AUTH)
    }
}

/// Whether the reply to a SET depends on the present value: it is that value with GET, and tells with IFEQ whether the
/// client knows it.
fn tells_value(set: &Arguments<'_>) -> bool {
    let tells = |option: &[u8]| [&b"get"[..], b"ifeq"].iter().any(|name| option.eq_ignore_ascii_case(name));
    set.iter_from(3, 1).any(tells)
}

/// Properties of a command that do not depend on its arguments.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Flags(u8);

impl Flags {
    pub(crate) const READONLY: Self = Self(1);
    pub(crate) const WRITE: Self = Self(1 << 1);
    const DENYOOM: Self = Self(1 << 2);
    pub(crate) const FAST: Self = Self(1 << 3);
    const NOSCRIPT: Self = Self(1 << 4);
    const LOADING: Self = Self(1 << 5);
    const STALE: Self = Self(1 << 6);
    const NO_AUTH: Self = Self(1 << 7);

    /// Their names in Redis, in the order of their bits.
    const NAMES: [&str; 8] =
        ["readonly", "write", "denyoom", "fast", "noscript", "loading", "stale", "no_auth"];

    const fn with(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// Whether `flag` is set.
    pub(crate) const fn has(self, flag: Self) -> bool {
        self.0 & flag.0 != 0
    }

    /// The names of the flags that are set.
    pub(crate) fn names(self) -> impl Iterator<Item = &'static str> {
        Self::NAMES
            .into_iter()
            .enumerate()
            .filter(move |(bit, _)| self.0 >> bit & 1 == 1)
            .map(|(_, name)| name)
    }
}

const READ: Flags = READ_SLOW.with(Flags::FAST);
const READ_SLOW: Flags = Flags::READONLY;
const WRITE: Flags = WRITE_SLOW.with(Flags::FAST);
const WRITE_SLOW: Flags = Flags::WRITE.with(Flags::DENYOOM);
/// Writes that are allowed when memory is full.
const OOM_OK: Flags = OOM_SLOW.with(Flags::FAST);
const OOM_SLOW: Flags = Flags::WRITE;
const CONNECTION: Flags = ADMIN.with(Flags::NOSCRIPT).with(Flags::FAST);
/// For commands that unauthenticated clients may send.
const PRE_AUTH: Flags = CONNECTION.with(Flags::NO_AUTH);
const SUBSCRIBES: Flags = ADMIN.with(Flags::NOSCRIPT);
const PUBLISHES: Flags = ADMIN.with(Flags::FAST);
const ADMIN: Flags = Flags::LOADING.with(Flags::STALE);

/// All commands, sorted by name.
#[rustfmt::skip]
pub(crate) static COMMANDS: &[Spec] = &[
    command("acl",         -2, ADMIN,      SERVER,    NO_KEYS,         NAMES,  Subject::Node(NodeCommand::Acl)),
    command("append",      3,  WRITE,      STRING,    ONE_KEY,         WRITES, Subject::Keys(string::append)),
    command("at",          -3, CONNECTION, SESSION,   NO_KEYS,         NAMES,  Subject::AtLevel),
    command("auth",        -2, PRE_AUTH,   SESSION,   NO_KEYS,         NAMES,  Subject::Node(NodeCommand::Auth)),
    command("bitcount",    -2, READ_SLOW,  BITMAP,    ONE_KEY,         READS,  Subject::Keys(string::bitcount)),
    command("bitop",       -4, WRITE_SLOW, BITMAP,    FROM_SECOND,     STORES, Subject::Keys(string::bitop)),
    command("bitpos",      -3, READ_SLOW,  BITMAP,    ONE_KEY,         READS,  Subject::Keys(string::bitpos)),
    command("client",      -2, ADMIN,      SESSION,   NO_KEYS,         NAMES,  Subject::Node(NodeCommand::Client)),
    command("cluster",     -2, ADMIN,      SERVER,    NO_KEYS,         NAMES,  Subject::Node(NodeCommand::Cluster)),
    command("command",     -1, ADMIN,      SESSION,   NO_KEYS,         NAMES,  Subject::Node(NodeCommand::Command)),
    command("config",      -2, ADMIN,      SERVER,    NO_KEYS,         NAMES,  Subject::Node(NodeCommand::Config)),
    command("consistency", -1, CONNECTION, SESSION,   NO_KEYS,         NAMES,  Subject::Node(NodeCommand::Consistency)),
    command("copy",        -3, WRITE_SLOW, KEYSPACE,  TWO_KEYS,        COPIES, Subject::Keys(keyspace::copy)),
    command("dbsize",      1,  READ,       KEYSPACE,  NO_KEYS,         NAMES,  Subject::Keys(scan::dbsize)),
    command("decr",        2,  WRITE,      STRING,    ONE_KEY,         BOTH,   Subject::Keys(string::decr)),
    command("decrby",      3,  WRITE,      STRING,    ONE_KEY,         BOTH,   Subject::Keys(string::decrby)),
    command("del",         -2, OOM_SLOW,   KEYSPACE,  ALL_KEYS,        WRITES, Subject::Keys(keyspace::del)),
    command("delifeq",     3,  OOM_OK,     STRING,    ONE_KEY,         BOTH,   Subject::Keys(string::delifeq)),
    command("echo",        2,  CONNECTION, SESSION,   NO_KEYS,         NAMES,  Subject::Node(NodeCommand::Echo)),
    command("exists",      -2, READ,       KEYSPACE,  ALL_KEYS,        NAMES,  Subject::Keys(keyspace::exists)),
    command("expire",      -3, OOM_OK,     KEYSPACE,  ONE_KEY,         WRITES, Subject::Keys(keyspace::expire)),
    command("expireat",    -3, OOM_OK,     KEYSPACE,  ONE_KEY,         WRITES, Subject::Keys(keyspace::expireat)),
    command("expiretime",  2,  READ,       KEYSPACE,  ONE_KEY,         READS,  Subject::Keys(keyspace::expiretime)),
    command("flushall",    -1, OOM_SLOW,   SCANS,     NO_KEYS,         NAMES,  Subject::Keys(scan::flushall)),
    command("flushdb",     -1, OOM_SLOW,   SCANS,     NO_KEYS,         NAMES,  Subject::Keys(scan::flushdb)),
    command("get",         2,  READ,       STRING,    ONE_KEY,         READS,  Subject::Keys(string::get)),
    command("getbit",      3,  READ,       BITMAP,    ONE_KEY,         READS,  Subject::Keys(string::getbit)),
    command("getdel",      2,  OOM_OK,     STRING,    ONE_KEY,         BOTH,   Subject::Keys(string::getdel)),
    command("getex",       -2, OOM_OK,     STRING,    ONE_KEY,         BOTH,   Subject::Keys(string::getex)),
    command("getrange",    4,  READ_SLOW,  STRING,    ONE_KEY,         READS,  Subject::Keys(string::getrange)),
    command("getset",      3,  WRITE,      STRING,    ONE_KEY,         BOTH,   Subject::Keys(string::getset)),
    command("hello",       -1, PRE_AUTH,   SESSION,   NO_KEYS,         NAMES,  Subject::Node(NodeCommand::Hello)),
    command("incr",        2,  WRITE,      STRING,    ONE_KEY,         BOTH,   Subject::Keys(string::incr)),
    command("incrby",      3,  WRITE,      STRING,    ONE_KEY,         BOTH,   Subject::Keys(string::incrby)),
    command("incrbyfloat", 3,  WRITE,      STRING,    ONE_KEY,         BOTH,   Subject::Keys(string::incrbyfloat)),
    command("info",        -1, ADMIN,      DANGEROUS, NO_KEYS,         NAMES,  Subject::Node(NodeCommand::Info)),
    command("keys",        2,  READ_SLOW,  SCANS,     NO_KEYS,         NAMES,  Subject::Keys(scan::keys)),
    command("latency",     -2, ADMIN,      SERVER,    NO_KEYS,         NAMES,  Subject::Node(NodeCommand::Latency)),
    command("memory",      -2, READ_SLOW,  SERVER,    SUBCOMMAND_KEY,  NAMES,  Subject::Keys(keyspace::memory)),
    command("mget",        -2, READ,       STRING,    ALL_KEYS,        READS,  Subject::Keys(string::mget)),
    command("mset",        -3, WRITE_SLOW, STRING,    KEY_VALUE_PAIRS, WRITES, Subject::Keys(string::mset)),
    command("msetnx",      -3, WRITE_SLOW, STRING,    KEY_VALUE_PAIRS, WRITES, Subject::Keys(string::msetnx)),
    command("object",      -2, READ_SLOW,  SERVER,    SUBCOMMAND_KEY,  NAMES,  Subject::Keys(keyspace::object)),
    command("persist",     2,  OOM_OK,     KEYSPACE,  ONE_KEY,         WRITES, Subject::Keys(keyspace::persist)),
    command("pexpire",     -3, OOM_OK,     KEYSPACE,  ONE_KEY,         WRITES, Subject::Keys(keyspace::pexpire)),
    command("pexpireat",   -3, OOM_OK,     KEYSPACE,  ONE_KEY,         WRITES, Subject::Keys(keyspace::pexpireat)),
    command("pexpiretime", 2,  READ,       KEYSPACE,  ONE_KEY,         READS,  Subject::Keys(keyspace::pexpiretime)),
    command("ping",        -1, CONNECTION, SESSION,   NO_KEYS,         NAMES,  Subject::Node(NodeCommand::Ping)),
    command("psetex",      4,  WRITE_SLOW, STRING,    ONE_KEY,         WRITES, Subject::Keys(string::psetex)),
    command("psubscribe",  -2, SUBSCRIBES, PUBSUB,    NO_KEYS,         NAMES,  Subject::Node(NodeCommand::Messages)),
    command("pttl",        2,  READ,       KEYSPACE,  ONE_KEY,         READS,  Subject::Keys(keyspace::pttl)),
    command("publish",     3,  PUBLISHES,  PUBSUB,    NO_KEYS,         NAMES,  Subject::Node(NodeCommand::Messages)),
    command("pubsub",      -2, ADMIN,      SERVER,    NO_KEYS,         NAMES,  Subject::Node(NodeCommand::Messages)),
    command("punsubscribe", -1, SUBSCRIBES, PUBSUB,    NO_KEYS,         NAMES,  Subject::Node(NodeCommand::Messages)),
    command("quit",        -1, PRE_AUTH,   SESSION,   NO_KEYS,         NAMES,  Subject::Node(NodeCommand::Quit)),
    command("randomkey",   1,  READ_SLOW,  KEYSPACE,  NO_KEYS,         NAMES,  Subject::Keys(scan::randomkey)),
    command("readonly",    1,  CONNECTION, SESSION,   NO_KEYS,         NAMES,  Subject::Node(NodeCommand::Readonly)),
    command("readwrite",   1,  CONNECTION, SESSION,   NO_KEYS,         NAMES,  Subject::Node(NodeCommand::Readonly)),
    command("rename",      3,  OOM_SLOW,   KEYSPACE,  TWO_KEYS,        MOVES,  Subject::Keys(keyspace::rename)),
    command("renamenx",    3,  OOM_OK,     KEYSPACE,  TWO_KEYS,        MOVES,  Subject::Keys(keyspace::renamenx)),
    command("reset",       1,  PRE_AUTH,   SESSION,   NO_KEYS,         NAMES,  Subject::Node(NodeCommand::Reset)),
    command("scan",        -2, READ_SLOW,  KEYSPACE,  NO_KEYS,         NAMES,  Subject::Keys(scan::scan)),
    command("select",      2,  CONNECTION, SESSION,   NO_KEYS,         NAMES,  Subject::Node(NodeCommand::Select)),
    command("set",         -3, WRITE_SLOW, STRING,    ONE_KEY,         WRITES, Subject::Keys(string::set)),
    command("setbit",      4,  WRITE_SLOW, BITMAP,    ONE_KEY,         BOTH,   Subject::Keys(string::setbit)),
    command("setex",       4,  WRITE_SLOW, STRING,    ONE_KEY,         WRITES, Subject::Keys(string::setex)),
    command("setnx",       3,  WRITE,      STRING,    ONE_KEY,         WRITES, Subject::Keys(string::setnx)),
    command("setrange",    4,  WRITE_SLOW, STRING,    ONE_KEY,         WRITES, Subject::Keys(string::setrange)),
    command("slowlog",     -2, ADMIN,      SERVER,    NO_KEYS,         NAMES,  Subject::Node(NodeCommand::Slowlog)),
    command("spublish",    3,  PUBLISHES,  PUBSUB,    NO_KEYS,         NAMES,  Subject::Node(NodeCommand::Messages)),
    command("ssubscribe",  -2, SUBSCRIBES, PUBSUB,    NO_KEYS,         NAMES,  Subject::Node(NodeCommand::Messages)),
    command("strlen",      2,  READ,       STRING,    ONE_KEY,         NAMES,  Subject::Keys(string::strlen)),
    command("subscribe",   -2, SUBSCRIBES, PUBSUB,    NO_KEYS,         NAMES,  Subject::Node(NodeCommand::Messages)),
    command("substr",      4,  READ_SLOW,  STRING,    ONE_KEY,         READS,  Subject::Keys(string::getrange)),
    command("sunsubscribe", -1, SUBSCRIBES, PUBSUB,    NO_KEYS,         NAMES,  Subject::Node(NodeCommand::Messages)),
    command("time",        1,  CONNECTION, SERVER,    NO_KEYS,         NAMES,  Subject::Node(NodeCommand::Time)),
    command("touch",       -2, READ,       KEYSPACE,  ALL_KEYS,        NAMES,  Subject::Keys(keyspace::exists)),
    command("ttl",         2,  READ,       KEYSPACE,  ONE_KEY,         READS,  Subject::Keys(keyspace::ttl)),
    command("type",        2,  READ,       KEYSPACE,  ONE_KEY,         NAMES,  Subject::Keys(keyspace::kind)),
    command("unlink",      -2, OOM_OK,     KEYSPACE,  ALL_KEYS,        WRITES, Subject::Keys(keyspace::del)),
    command("unsubscribe", -1, SUBSCRIBES, PUBSUB,    NO_KEYS,         NAMES,  Subject::Node(NodeCommand::Messages)),
    command("wait",        3,  ADMIN,      SESSION,   NO_KEYS,         NAMES,  Subject::Node(NodeCommand::Wait)),
];
const _: () = assert!(COMMANDS.len() < NOWHERE as usize);

/// Names up to this length are packed into an integer and found by hashing; the few longer ones are searched.
const PACKED_BYTES_MAX: usize = 8;
const INDEX_SLOTS: usize = 256;
const NOWHERE: u8 = u8::MAX;

/// A hash table with open addressing from packed names to commands, computed at compile time.
static INDEX: [(u64, u8); INDEX_SLOTS] = index();

const fn index() -> [(u64, u8); INDEX_SLOTS] {
    let mut slots = [(0, NOWHERE); INDEX_SLOTS];
    let mut number = 0;
    while number < COMMANDS.len() {
        let name = COMMANDS[number].name.as_bytes();
        if name.len() <= PACKED_BYTES_MAX {
            let mut packed: u64 = 0;
            let mut at = 0;
            while at < name.len() {
                packed |= (name[at] as u64) << (8 * at);
                at += 1;
            }
            let mut slot = slot_of(packed);
            while slots[slot].1 != NOWHERE {
                slot = (slot + 1) % INDEX_SLOTS;
            }
            slots[slot] = (packed, number as u8);
        }
        number += 1;
    }
    slots
}

#[inline]
const fn slot_of(packed: u64) -> usize {
    (packed.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 56) as usize
}

/// Bit 5 of every byte distinguishes lower-case from upper-case letters.
const SMALL: u64 = 0x2020_2020_2020_2020;

/// Finds a command by its name, in upper or lower case.
#[inline]
pub(crate) fn find(name: &[u8]) -> Option<CommandId> {
    let Some(packed) = pack(name) else { return search(name) };
    // Names consist of letters, and only an upper-case letter becomes a lower-case one when this bit is set.
    let packed = packed | (SMALL >> (8 * (PACKED_BYTES_MAX - name.len())));
    let mut slot = slot_of(packed);
    loop {
        let (present, number) = INDEX[slot];
        if present == packed || number == NOWHERE {
            return (number != NOWHERE).then_some(CommandId(number));
        }
        slot = (slot + 1) % INDEX_SLOTS;
    }
}

/// Packs a name of 1 to 8 bytes into an integer, with overlapping loads instead of a loop.
#[inline]
fn pack(name: &[u8]) -> Option<u64> {
    match *name {
        [one] => Some(u64::from(one)),
        [first, .., last] if name.len() < 4 => {
            let middle = u64::from(name[1]) << 8;
            Some(u64::from(first) | middle | u64::from(last) << (8 * (name.len() - 1)))
        }
        _ if name.len() > PACKED_BYTES_MAX => None,
        _ => {
            let (front, back) = (name.first_chunk::<4>()?, name.last_chunk::<4>()?);
            let back = u64::from(u32::from_le_bytes(*back)) << (8 * (name.len() - 4));
            Some(u64::from(u32::from_le_bytes(*front)) | back)
        }
    }
}

/// Finds a command whose name is too long to be packed.
#[cold]
fn search(name: &[u8]) -> Option<CommandId> {
    let number = COMMANDS.iter().position(|command| command.name.as_bytes().eq_ignore_ascii_case(name))?;
    Some(CommandId(number as u8))
}

/// The most frequent commands, as constants.
pub(crate) const GET: CommandId = named("get");
/// See [`GET`].
pub(crate) const SET: CommandId = named("set");

/// Finds a command by name at compile time; the name must exist.
pub(crate) const fn named(name: &str) -> CommandId {
    let mut number = 0;
    loop {
        let (found, wanted) = (COMMANDS[number].name.as_bytes(), name.as_bytes());
        let mut at = 0;
        while at < found.len() && at < wanted.len() && found[at] == wanted[at] {
            at += 1;
        }
        if at == found.len() && at == wanted.len() {
            return CommandId(number as u8);
        }
        number += 1;
    }
}

/// The row of a command.
#[inline]
pub(crate) fn entry(id: CommandId) -> &'static Spec {
    &COMMANDS[usize::from(id.0)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_is_found_in_every_case_and_nothing_else_is() {
        for (number, entry) in COMMANDS.iter().enumerate() {
            let id = Some(CommandId(number as u8));
            assert_eq!(find(entry.name.as_bytes()), id);
            assert_eq!(find(entry.name.to_uppercase().as_bytes()), id);
            assert!(entry.name.bytes().all(|byte| byte.is_ascii_lowercase()), "{}", entry.name);
        }
        for name in ["", "ge", "gett", "g\0t", "\u{7}et", "getgetgetgetgetget", "@et"] {
            assert_eq!(find(name.as_bytes()), None, "{name:?}");
        }
    }

    #[test]
    fn the_table_is_sorted_so_that_an_entry_has_one_place() {
        assert!(COMMANDS.is_sorted_by(|left, right| left.name < right.name));
    }
}
