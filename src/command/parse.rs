//! What the parsers of RESP commands share. Each data type has its parsers in its own folder.
//!
//! Invariant: all arguments are checked before any key is accessed. The arity was checked before, so the arguments that
//! it guarantees can be indexed. Relative expiry times are converted into absolute ones here, once.

use crate::error::CommandError;
use crate::{Command, MultiKey, PerKey, Read, Update, string};
use annulus_core::space::Space;
use annulus_core::types::WallTime;
use annulus_protocol::codec::resp::request::Arguments;

pub use crate::argument::integer;
pub(crate) use crate::argument::word;
pub use crate::bounds::Bounds;

/// Maximum number of keys of an atomic command. Their shards are locked together, and other workers wait.
const KEYS_LOCKED_MAX: usize = 16 << 10;

/// The result of parsing.
pub(crate) type Parsed<'a> = Result<Command<'a>, CommandError>;

/// The parser of a command about keys.
pub type Parser = for<'a> fn(&Arguments<'a>, &Bounds) -> Parsed<'a>;

/// Parses a command with its `parser`, and checks its sizes.
#[inline(always)]
pub fn parse<'a>(parser: Parser, arguments: &Arguments<'a>, bounds: &Bounds) -> Parsed<'a> {
    let command = parser(arguments, bounds)?;
    check_sizes(&command, bounds).map(|()| command)
}

/// Checks the lengths of key and value of a command about one key. A frequent caller checks the command where its
/// parser has put it, because the move out of [`parse`] costs more than the check.
#[inline(always)]
pub fn check_sizes(command: &Command<'_>, bounds: &Bounds) -> Result<(), CommandError> {
    let (key, value_bytes) = match command {
        Command::Read { key, .. } => (key, 0),
        Command::Update { key, update } => (key, update.profile().added_bytes.unwrap_or(0)),
        // Their parsers have checked all keys and values.
        Command::PerKey { .. }
        | Command::MultiKey { .. }
        | Command::Scan(_)
        | Command::Help(_)
        | Command::Memory(_) => {
            return Ok(());
        }
    };
    bounds.check_key(key)?;
    if value_bytes > bounds.value_bytes_max { Err(CommandError::ValueTooLarge) } else { Ok(()) }
}

/// Parses the offset of a bit within the longest value.
pub(crate) fn bit_offset(argument: &[u8], value_bytes_max: usize) -> Result<u64, CommandError> {
    let offset = string::parse_integer(argument).and_then(|offset| u64::try_from(offset).ok());
    offset.filter(|&offset| offset < 8 * value_bytes_max as u64).ok_or(CommandError::BitOffset)
}

/// Parses the number of a database.
pub fn database(argument: &[u8]) -> Result<Space, CommandError> {
    let number = i32::try_from(integer(argument)?).map_err(|_| CommandError::DatabaseNumber)?;
    Space::database(number.into()).ok_or(CommandError::NoSuchDatabase)
}

/// A read of the key in the first argument.
#[inline(always)]
pub(crate) fn read<'a>(arguments: &Arguments<'a>, read: Read) -> Parsed<'a> {
    Ok(Command::Read { key: word(arguments, 1), read })
}

/// An update of the key in the first argument.
#[inline(always)]
pub fn update<'a>(arguments: &Arguments<'a>, update: Update<'a>) -> Parsed<'a> {
    Ok(Command::Update { key: word(arguments, 1), update })
}

/// The command that does the same with each of the keys in `arguments`.
///
/// # Errors
/// A key has no value, or a key or value is too long.
pub(crate) fn each<'a>(each: PerKey, arguments: &Arguments<'a>, bounds: &Bounds) -> Parsed<'a> {
    let step = each.step();
    let value_bytes_max = bounds.value_bytes_max;
    if !(arguments.len() - 1).is_multiple_of(step) {
        return Err(CommandError::Arity);
    }
    arguments.iter_from(1, step).try_for_each(|key| bounds.check_key(key))?;
    if each == PerKey::Put && arguments.iter_from(2, step).any(|value| value.len() > value_bytes_max) {
        return Err(CommandError::ValueTooLarge);
    }
    let keys = (arguments.len() - 1) / step;
    Ok(Command::PerKey { each, keys, arguments: *arguments })
}

/// The command that is atomic across these keys of its `arguments`.
///
/// # Errors
/// A key is too long, or there are too many.
pub(crate) fn multi_key<'a>(
    multi_key: MultiKey,
    keys: impl Iterator<Item = &'a [u8]>,
    arguments: &Arguments<'a>,
    bounds: &Bounds,
) -> Parsed<'a> {
    for (before, key) in keys.enumerate() {
        if before == KEYS_LOCKED_MAX {
            return Err(CommandError::TooManyKeys(KEYS_LOCKED_MAX));
        }
        bounds.check_key(key)?;
    }
    Ok(Command::MultiKey { multi_key, arguments: *arguments })
}

/// Returns `base` plus `amount` units; `None` before 1970 or beyond 63 bits.
pub(crate) fn moment(base: WallTime, amount: i64, unit_ms: i64) -> Option<WallTime> {
    let at_ms = amount.checked_mul(unit_ms)?.checked_add(i64::try_from(base.0).ok()?)?;
    u64::try_from(at_ms).ok().map(WallTime)
}
