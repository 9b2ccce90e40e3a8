//! Commands that read one key.

use super::{Bounds, Parsed, bit_offset, integer, word};
use crate::command::Command;
use crate::command::error::CommandError;
use crate::command::read::{Read, Unit};
use crate::command::subcommand::Subcommands;
use crate::protocol::resp::request::Arguments;

/// A read of the key in the first argument.
#[inline(always)]
fn read<'a>(arguments: &Arguments<'a>, read: Read) -> Parsed<'a> {
    Ok(Command::Read { key: word(arguments, 1), read })
}

/// GET key
#[inline(always)]
pub(crate) fn get<'a>(arguments: &Arguments<'a>, _: &Bounds) -> Parsed<'a> {
    read(arguments, Read::Value)
}

/// GETRANGE key start end
pub(crate) fn getrange<'a>(arguments: &Arguments<'a>, _: &Bounds) -> Parsed<'a> {
    read(arguments, Read::Range { start: integer(&arguments[2])?, end: integer(&arguments[3])? })
}

/// STRLEN key
pub(crate) fn strlen<'a>(arguments: &Arguments<'a>, _: &Bounds) -> Parsed<'a> {
    read(arguments, Read::Length)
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

/// `BIT` or `BYTE`.
fn unit(argument: Option<&[u8]>) -> Result<Unit, CommandError> {
    match argument {
        None => Ok(Unit::Byte),
        Some(name) if name.eq_ignore_ascii_case(b"byte") => Ok(Unit::Byte),
        Some(name) if name.eq_ignore_ascii_case(b"bit") => Ok(Unit::Bit),
        Some(_) => Err(CommandError::Syntax),
    }
}

/// GETBIT key offset
pub(crate) fn getbit<'a>(arguments: &Arguments<'a>, bounds: &Bounds) -> Parsed<'a> {
    read(arguments, Read::Bit { offset: bit_offset(&arguments[2], bounds.value_bytes_max)? })
}

/// BITCOUNT key [start end [BYTE | BIT]]
pub(crate) fn bitcount<'a>(arguments: &Arguments<'a>, _: &Bounds) -> Parsed<'a> {
    let (start, end) = match arguments.len() {
        2 => (0, -1),
        4 | 5 => (integer(&arguments[2])?, integer(&arguments[3])?),
        _ => return Err(CommandError::Syntax),
    };
    read(arguments, Read::BitCount { start, end, unit: unit(arguments.get(4))? })
}

/// BITPOS key bit [start [end [BYTE | BIT]]]
pub(crate) fn bitpos<'a>(arguments: &Arguments<'a>, _: &Bounds) -> Parsed<'a> {
    let on = match integer(&arguments[2])? {
        bit @ (0 | 1) => bit == 1,
        _ => return Err(CommandError::BitArgument),
    };
    if arguments.len() > 6 {
        return Err(CommandError::Syntax);
    }
    let start = arguments.get(3).map_or(Ok(0), integer)?;
    let unit = unit(arguments.get(5))?;
    let end = arguments.get(4).map(integer).transpose()?;
    read(arguments, Read::BitPosition { on, start, end, unit })
}

/// The subcommands of OBJECT and MEMORY.
#[derive(Clone, Copy)]
enum Asked {
    Help,
    Read(Read),
    Usage,
}

const OBJECT: Subcommands<Asked> = Subcommands::new(
    "object",
    &[
        ("encoding", 3..=3, Asked::Read(Read::Encoding)),
        ("freq", 3..=3, Asked::Read(Read::Frequency)),
        ("help", 2..=2, Asked::Help),
        ("idletime", 3..=3, Asked::Read(Read::IdleTime)),
        ("refcount", 3..=3, Asked::Read(Read::References)),
    ],
);

const MEMORY: Subcommands<Asked> =
    Subcommands::new("memory", &[("help", 2..=2, Asked::Help), ("usage", 3..=usize::MAX, Asked::Usage)]);

/// OBJECT ENCODING | REFCOUNT | IDLETIME | FREQ key, OBJECT HELP
pub(crate) fn object<'a>(arguments: &Arguments<'a>, _: &Bounds) -> Parsed<'a> {
    match OBJECT.choose(arguments)? {
        Asked::Read(read) => Ok(Command::Read { key: word(arguments, 2), read }),
        Asked::Help | Asked::Usage => Ok(Command::Help(OBJECT_HELP)),
    }
}

/// MEMORY USAGE key [SAMPLES count], MEMORY HELP
pub(crate) fn memory<'a>(arguments: &Arguments<'a>, _: &Bounds) -> Parsed<'a> {
    if let Asked::Help = MEMORY.choose(arguments)? {
        return Ok(Command::Help(MEMORY_HELP));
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
    "HELP",
    "    Prints this help.",
];
