//! Parses the commands about given keys of any type.

use crate::error::{CommandError, capitals};
use crate::keyspace::MemoryTask;
use crate::keyspace::rule::expiry_rule;
use crate::multi_key::same_name_in;
use crate::parse::{Bounds, Parsed, database, each, integer, moment, multi_key, read, update, word};
use crate::subcommand::{Arities, Subcommands};
use crate::update::ExpiryRule;
use crate::{Command, MultiKey, PerKey, Read, Update};
use annulus_core::space::Space;
use annulus_core::types::WallTime;
use annulus_protocol::codec::resp::request::Arguments;
use annulus_protocol::message::ExpiryChange;

/// EXISTS key [key …], TOUCH key [key …]
pub(crate) fn exists<'a>(arguments: &Arguments<'a>, bounds: &Bounds) -> Parsed<'a> {
    each(PerKey::Count, arguments, bounds)
}

/// DEL key [key …], UNLINK key [key …]
pub(crate) fn del<'a>(arguments: &Arguments<'a>, bounds: &Bounds) -> Parsed<'a> {
    each(PerKey::Remove, arguments, bounds)
}

/// The first two arguments, for commands whose keys they are.
fn two_keys<'a>(arguments: &Arguments<'a>) -> impl Iterator<Item = &'a [u8]> + use<'a> {
    [word(arguments, 1), word(arguments, 2)].into_iter()
}

/// COPY source destination [DB number] [REPLACE]
pub(crate) fn copy<'a>(arguments: &Arguments<'a>, bounds: &Bounds) -> Parsed<'a> {
    let mut replace = false;
    let mut into = bounds.space;
    let mut index = 3;
    while let Some(option) = arguments.get(index) {
        match capitals(option).as_slice() {
            b"REPLACE" => replace = true,
            b"DB" => {
                index += 1;
                into = database(arguments.get(index).ok_or(CommandError::Syntax)?)?;
            }
            _ => return Err(CommandError::Syntax),
        }
        index += 1;
    }
    check_destination(&arguments[1], &arguments[2], into, bounds)?;
    multi_key(MultiKey::Copy { replace, into }, two_keys(arguments), arguments, bounds)
}

/// MOVE key number
pub(crate) fn relocate<'a>(arguments: &Arguments<'a>, bounds: &Bounds) -> Parsed<'a> {
    let key = word(arguments, 1);
    let into = database(&arguments[2])?;
    check_destination(key, key, into, bounds)?;
    multi_key(MultiKey::Relocate { into }, [key].into_iter(), arguments, bounds)
}

/// Checks that the name of the key `to` is valid in the database `into`, and is not the key `from` there.
fn check_destination(from: &[u8], to: &[u8], into: Space, bounds: &Bounds) -> Result<(), CommandError> {
    if from == to && into == bounds.space {
        return Err(CommandError::SameKey);
    }
    bounds.check_key(to)?;
    Bounds { space: into, ..*bounds }.check_key(&same_name_in(into, to))
}

/// RENAME key newkey
pub(crate) fn rename<'a>(arguments: &Arguments<'a>, bounds: &Bounds) -> Parsed<'a> {
    multi_key(MultiKey::Move { replace: true }, two_keys(arguments), arguments, bounds)
}

/// RENAMENX key newkey
pub(crate) fn renamenx<'a>(arguments: &Arguments<'a>, bounds: &Bounds) -> Parsed<'a> {
    multi_key(MultiKey::Move { replace: false }, two_keys(arguments), arguments, bounds)
}

/// EXPIRE key seconds [NX | XX | GT | LT]
pub(crate) fn expire<'a>(arguments: &Arguments<'a>, bounds: &Bounds) -> Parsed<'a> {
    expire_from(bounds.now, bounds.now, arguments, 1000)
}

/// PEXPIRE key ms [NX | XX | GT | LT]
pub(crate) fn pexpire<'a>(arguments: &Arguments<'a>, bounds: &Bounds) -> Parsed<'a> {
    expire_from(bounds.now, bounds.now, arguments, 1)
}

/// EXPIREAT key seconds [NX | XX | GT | LT]
pub(crate) fn expireat<'a>(arguments: &Arguments<'a>, bounds: &Bounds) -> Parsed<'a> {
    expire_from(WallTime(0), bounds.now, arguments, 1000)
}

/// PEXPIREAT key ms [NX | XX | GT | LT]
pub(crate) fn pexpireat<'a>(arguments: &Arguments<'a>, bounds: &Bounds) -> Parsed<'a> {
    expire_from(WallTime(0), bounds.now, arguments, 1)
}

fn expire_from<'a>(base: WallTime, now: WallTime, arguments: &Arguments<'a>, unit_ms: i64) -> Parsed<'a> {
    let rule = expiry_rule(arguments.iter_from(3, 1))?;
    let amount = integer(&arguments[2])?;
    let at = match moment(base, amount, unit_ms) {
        Some(at) => at,
        // This would be before 1970: the key expires at once.
        None if amount < 0 && amount.checked_mul(unit_ms).is_some() => WallTime(0),
        None => return Err(CommandError::ExpireTime),
    };
    update(arguments, Update::Expire { expiry: ExpiryChange::until(at, now), rule })
}

/// PERSIST key
pub(crate) fn persist<'a>(arguments: &Arguments<'a>, _: &Bounds) -> Parsed<'a> {
    let rule = ExpiryRule { only_again: true, ..ExpiryRule::default() };
    update(arguments, Update::Expire { expiry: ExpiryChange::Clear, rule })
}

/// TYPE key
pub(crate) fn kind<'a>(arguments: &Arguments<'a>, _: &Bounds) -> Parsed<'a> {
    read(arguments, Read::Type)
}

/// TTL key
pub(crate) fn ttl<'a>(arguments: &Arguments<'a>, _: &Bounds) -> Parsed<'a> {
    read(arguments, Read::Expiry { unit_ms: 1000, remaining: true })
}

/// PTTL key
pub(crate) fn pttl<'a>(arguments: &Arguments<'a>, _: &Bounds) -> Parsed<'a> {
    read(arguments, Read::Expiry { unit_ms: 1, remaining: true })
}

/// EXPIRETIME key
pub(crate) fn expiretime<'a>(arguments: &Arguments<'a>, _: &Bounds) -> Parsed<'a> {
    read(arguments, Read::Expiry { unit_ms: 1000, remaining: false })
}

/// PEXPIRETIME key
pub(crate) fn pexpiretime<'a>(arguments: &Arguments<'a>, _: &Bounds) -> Parsed<'a> {
    read(arguments, Read::Expiry { unit_ms: 1, remaining: false })
}

/// The subcommands of OBJECT and MEMORY.
#[derive(Clone, Copy)]
enum Subcommand {
    Help,
    Read(Read),
    Node(MemoryTask),
    Usage,
}

const OBJECT: Subcommands<Subcommand> = Subcommands::new(
    "object",
    &[
        ("encoding", 3..=3, Subcommand::Read(Read::Encoding)),
        ("freq", 3..=3, Subcommand::Read(Read::Frequency)),
        ("help", 2..=2, Subcommand::Help),
        ("idletime", 3..=3, Subcommand::Read(Read::IdleTime)),
        ("refcount", 3..=3, Subcommand::Read(Read::References)),
    ],
);

pub(crate) const OBJECT_ARITIES: &dyn Arities = &OBJECT;

const MEMORY: Subcommands<Subcommand> = Subcommands::new(
    "memory",
    &[
        ("doctor", 2..=2, Subcommand::Node(MemoryTask::Advice)),
        ("help", 2..=2, Subcommand::Help),
        ("malloc-stats", 2..=2, Subcommand::Node(MemoryTask::Allocator)),
        ("purge", 2..=2, Subcommand::Node(MemoryTask::Purge)),
        ("stats", 2..=2, Subcommand::Node(MemoryTask::Figures)),
        ("usage", 3..=usize::MAX, Subcommand::Usage),
    ],
);

pub(crate) const MEMORY_ARITIES: &dyn Arities = &MEMORY;

/// OBJECT ENCODING | REFCOUNT | IDLETIME | FREQ key, OBJECT HELP
pub(crate) fn object<'a>(arguments: &Arguments<'a>, _: &Bounds) -> Parsed<'a> {
    match OBJECT.choose(arguments)? {
        Subcommand::Read(read) => Ok(Command::Read { key: word(arguments, 2), read }),
        Subcommand::Help | Subcommand::Node(_) | Subcommand::Usage => Ok(Command::Help(OBJECT_HELP)),
    }
}

/// Whether a command is MEMORY with a subcommand about the node.
pub fn is_memory_task(name: &str, arguments: &Arguments<'_>) -> bool {
    name == "memory" && matches!(MEMORY.choose(arguments), Ok(Subcommand::Node(_)))
}

/// MEMORY USAGE key [SAMPLES count], MEMORY STATS | DOCTOR | PURGE | MALLOC-STATS | HELP
pub(crate) fn memory<'a>(arguments: &Arguments<'a>, _: &Bounds) -> Parsed<'a> {
    match MEMORY.choose(arguments)? {
        Subcommand::Help => return Ok(Command::Help(MEMORY_HELP)),
        Subcommand::Node(task) => return Ok(Command::Memory(task)),
        Subcommand::Read(_) | Subcommand::Usage => {}
    }
    match (arguments.get(3), arguments.get(4)) {
        (None, _) => {}
        (Some(option), Some(samples)) if option.eq_ignore_ascii_case(b"SAMPLES") => {
            // The number of samples has no effect, because values are not nested.
            if integer(samples)? < 0 || arguments.len() > 5 {
                return Err(CommandError::Syntax);
            }
        }
        _ => return Err(CommandError::Syntax),
    }
    let key = word(arguments, 2);
    Ok(Command::Read { key, read: Read::MemoryUsage { key_bytes: key.len() as u32 } })
}

const OBJECT_HELP: &[&str] = &[
    "OBJECT <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    "ENCODING <key>",
    "    Return how the value of <key> would be encoded: int, embstr or raw.",
    "IDLETIME <key>",
    "    Return the seconds since <key> was last written.",
    "REFCOUNT <key>",
    "    Return 1.",
    "HELP",
    "    Prints this help.",
];

const MEMORY_HELP: &[&str] = &[
    "MEMORY <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    "USAGE <key> [SAMPLES <count>]",
    "    Return the bytes that <key> takes, its value and its slot in the table included.",
    "STATS",
    "    Return figures about the memory of this node.",
    "PURGE",
    "    Return unused memory to the system now. A node also does that by itself.",
    "DOCTOR, MALLOC-STATS",
    "    Say that there is no such analysis.",
    "HELP",
    "    Prints this help.",
];
