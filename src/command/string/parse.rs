//! Parses the commands about strings.

use crate::config::OPTIONS_MAX;
use crate::error::{CommandError, capitals};
use crate::multi_key::PutAll;
use crate::parse::{Bounds, Parsed, bit_offset, each, integer, moment, multi_key, read, update, word};
use crate::string::bits::{Combination, Operator, Unit};
use crate::string::comparison::Comparison;
use crate::string::error::StringError;
use crate::string::subsequence::Subsequence;
use crate::string::{parse_integer, versions};
use crate::update::SetReply;
use crate::{MultiKey, PerKey, Read, Update};
use annulus_core::types::WallTime;
use annulus_protocol::codec::resp::request::Arguments;
use annulus_protocol::message::{Condition, ExpiryChange};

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

/// How an option such as `EX` counts an expiry time.
#[derive(Clone, Copy, PartialEq, Eq)]
struct TimeUnit {
    is_seconds: bool,
    is_absolute: bool,
}

impl TimeUnit {
    const EX: Self = Self { is_seconds: true, is_absolute: false };
    const PX: Self = Self { is_seconds: false, is_absolute: false };

    #[inline(always)]
    const fn of(option: &[u8]) -> Option<Self> {
        let [first @ (b'E' | b'e' | b'P' | b'p'), b'X' | b'x', rest @ ..] = option else { return None };
        match rest {
            [] | [b'A' | b'a', b'T' | b't'] => {
                Some(Self { is_seconds: matches!(first, b'E' | b'e'), is_absolute: !rest.is_empty() })
            }
            _ => None,
        }
    }
}

/// Parses the amount of such an option.
#[inline]
fn expiry_of(unit: TimeUnit, amount: &[u8], now: WallTime) -> Result<ExpiryChange, CommandError> {
    let amount = integer(amount)?;
    let base = if unit.is_absolute { WallTime(0) } else { now };
    match moment(base, amount, if unit.is_seconds { 1000 } else { 1 }) {
        Some(at) if amount > 0 => Ok(ExpiryChange::until(at, now)),
        _ => Err(CommandError::ExpireTime),
    }
}

/// Parses the options from the argument `first` on, and returns the change of the expiry time that they ask for. The
/// option `flag` stands for the change beside it, and excludes a time; `other` gets every other option, in capitals,
/// and the arguments after it.
#[inline(always)]
fn expiry_options<'a>(
    arguments: &Arguments<'a>,
    first: usize,
    (flag, of_flag): (&[u8], ExpiryChange),
    now: WallTime,
    mut other: impl FnMut(&[u8], &mut dyn Iterator<Item = &'a [u8]>) -> Option<()>,
) -> Result<Option<ExpiryChange>, CommandError> {
    let mut words = arguments.iter_from(first, 1);
    let mut time = None::<(TimeUnit, _)>;
    let mut has_flag = false;
    while let Some(word) = words.next() {
        let is_valid = match TimeUnit::of(word) {
            Some(unit) if !has_flag && time.is_none_or(|(earlier, _)| earlier == unit) => {
                time = words.next().map(|amount| (unit, amount));
                time.is_some()
            }
            _ if time.is_none() && word.eq_ignore_ascii_case(flag) => {
                has_flag = true;
                true
            }
            _ => other(&capitals(word), &mut words).is_some(),
        };
        if !is_valid {
            return Err(CommandError::Syntax);
        }
    }
    time.map_or(Ok(has_flag.then_some(of_flag)), |(unit, amount)| expiry_of(unit, amount, now).map(Some))
}

/// SET key value [NX | XX | IFEQ value | IFNE value | IFDEQ digest | IFDNE digest] \[GET\]
/// [EX seconds | PX ms | EXAT seconds | PXAT ms | KEEPTTL]
pub fn set<'a>(arguments: &Arguments<'a>, bounds: &Bounds) -> Parsed<'a> {
    let mut condition = Condition::Always;
    let mut equal_to = None;
    let mut reply = SetReply::Status;
    let mut comparison = None;
    let expiry = expiry_options(arguments, 3, (b"KEEPTTL", ExpiryChange::Keep), bounds.now, |name, rest| {
        let conditional = condition != Condition::Always || equal_to.is_some() || comparison.is_some();
        match name {
            b"NX" if !conditional || condition == Condition::Absent => condition = Condition::Absent,
            b"XX" if !conditional || condition == Condition::Present => condition = Condition::Present,
            b"IFEQ" if !conditional => equal_to = Some(rest.next()?),
            b"IFNE" | b"IFDEQ" | b"IFDNE" if !conditional => {
                comparison = Some(Comparison::parse(name, rest.next()?));
            }
            b"GET" => reply = SetReply::Previous,
            _ => return None,
        }
        Some(())
    })?;
    let value = word(arguments, 2);
    let expiry = expiry.unwrap_or(ExpiryChange::Clear);
    match comparison.transpose()? {
        None => update(arguments, Update::Set { value, condition, equal_to, expiry, reply }),
        Some(comparison) => update(arguments, Update::SetIf { value, comparison, expiry, reply }),
    }
}

/// A SET without conditions.
fn set_until(value: &[u8], expiry: ExpiryChange) -> Update<'_> {
    Update::Set { value, condition: Condition::Always, equal_to: None, expiry, reply: SetReply::Status }
}

/// SETEX key seconds value
pub(crate) fn setex<'a>(arguments: &Arguments<'a>, bounds: &Bounds) -> Parsed<'a> {
    update(arguments, set_until(word(arguments, 3), expiry_of(TimeUnit::EX, &arguments[2], bounds.now)?))
}

/// PSETEX key ms value
pub(crate) fn psetex<'a>(arguments: &Arguments<'a>, bounds: &Bounds) -> Parsed<'a> {
    update(arguments, set_until(word(arguments, 3), expiry_of(TimeUnit::PX, &arguments[2], bounds.now)?))
}

/// SETNX key value
pub(crate) fn setnx<'a>(arguments: &Arguments<'a>, _: &Bounds) -> Parsed<'a> {
    let condition = Condition::Absent;
    let reply = SetReply::Flag;
    let value = word(arguments, 2);
    update(arguments, Update::Set { value, condition, equal_to: None, expiry: ExpiryChange::Clear, reply })
}

/// GETSET key value
pub(crate) fn getset<'a>(arguments: &Arguments<'a>, _: &Bounds) -> Parsed<'a> {
    let condition = Condition::Always;
    let reply = SetReply::Previous;
    let value = word(arguments, 2);
    update(arguments, Update::Set { value, condition, equal_to: None, expiry: ExpiryChange::Clear, reply })
}

/// GETDEL key
pub(crate) fn getdel<'a>(arguments: &Arguments<'a>, _: &Bounds) -> Parsed<'a> {
    update(arguments, Update::GetAndRemove)
}

/// DELIFEQ key value
pub(crate) fn delifeq<'a>(arguments: &Arguments<'a>, _: &Bounds) -> Parsed<'a> {
    update(arguments, Update::RemoveIfEqual { value: word(arguments, 2) })
}

/// DELEX key [IFEQ value | IFNE value | IFDEQ digest | IFDNE digest]
pub(crate) fn delex<'a>(arguments: &Arguments<'a>, bounds: &Bounds) -> Parsed<'a> {
    let (name, operand) = match arguments.len() {
        2 => return each(PerKey::Remove, arguments, bounds),
        4 => (capitals(&arguments[2]), word(arguments, 3)),
        _ => return Err(CommandError::Arity),
    };
    match name.as_slice() {
        b"IFEQ" => update(arguments, Update::RemoveIfEqual { value: operand }),
        name => update(arguments, Update::RemoveIf { comparison: Comparison::parse(name, operand)? }),
    }
}

/// DIGEST key
pub fn digest<'a>(arguments: &Arguments<'a>, _: &Bounds) -> Parsed<'a> {
    read(arguments, Read::Digest)
}

/// GETEX key [EX seconds | PX ms | EXAT seconds | PXAT ms | PERSIST]
pub(crate) fn getex<'a>(arguments: &Arguments<'a>, bounds: &Bounds) -> Parsed<'a> {
    let expiry = expiry_options(arguments, 2, (b"PERSIST", ExpiryChange::Clear), bounds.now, |_, _| None)?;
    update(arguments, Update::GetAndExpire { expiry: expiry.unwrap_or(ExpiryChange::Keep) })
}

/// APPEND key value
pub(crate) fn append<'a>(arguments: &Arguments<'a>, _: &Bounds) -> Parsed<'a> {
    update(arguments, Update::Append { suffix: word(arguments, 2) })
}

/// SETRANGE key offset value
pub(crate) fn setrange<'a>(arguments: &Arguments<'a>, _: &Bounds) -> Parsed<'a> {
    let offset = u64::try_from(integer(&arguments[2])?).map_err(|_| CommandError::Offset)?;
    update(arguments, Update::SetRange { offset, part: word(arguments, 3) })
}

/// SETBIT key offset 0 | 1
pub(crate) fn setbit<'a>(arguments: &Arguments<'a>, bounds: &Bounds) -> Parsed<'a> {
    let offset = bit_offset(&arguments[2], bounds.value_bytes_max)?;
    match integer(&arguments[3]) {
        Ok(bit @ (0 | 1)) => update(arguments, Update::SetBit { offset, on: bit == 1 }),
        _ => Err(CommandError::BitValue),
    }
}

/// INCR key
#[inline(always)]
pub(crate) fn incr<'a>(arguments: &Arguments<'a>, _: &Bounds) -> Parsed<'a> {
    update(arguments, Update::Add { delta: 1 })
}

/// DECR key
#[inline(always)]
pub(crate) fn decr<'a>(arguments: &Arguments<'a>, _: &Bounds) -> Parsed<'a> {
    update(arguments, Update::Add { delta: -1 })
}

/// INCRBY key increment
#[inline(always)]
pub(crate) fn incrby<'a>(arguments: &Arguments<'a>, _: &Bounds) -> Parsed<'a> {
    update(arguments, Update::Add { delta: integer(&arguments[2])? })
}

/// DECRBY key decrement
#[inline(always)]
pub(crate) fn decrby<'a>(arguments: &Arguments<'a>, _: &Bounds) -> Parsed<'a> {
    let delta = integer(&arguments[2])?.checked_neg().ok_or(CommandError::DecrementOverflow)?;
    update(arguments, Update::Add { delta })
}

/// INCRBYFLOAT key increment
pub(crate) fn incrbyfloat<'a>(arguments: &Arguments<'a>, _: &Bounds) -> Parsed<'a> {
    update(arguments, Update::AddFloat { delta: word(arguments, 2) })
}

/// MGET key [key …]
pub(crate) fn mget<'a>(arguments: &Arguments<'a>, bounds: &Bounds) -> Parsed<'a> {
    each(PerKey::Get, arguments, bounds)
}

/// MSET key value [key value …]
pub(crate) fn mset<'a>(arguments: &Arguments<'a>, bounds: &Bounds) -> Parsed<'a> {
    each(PerKey::Put, arguments, bounds)
}

/// MSETNX key value [key value …]
pub(crate) fn msetnx<'a>(arguments: &Arguments<'a>, bounds: &Bounds) -> Parsed<'a> {
    if arguments.len().is_multiple_of(2) {
        return Err(CommandError::Arity);
    }
    if arguments.iter_from(2, 2).any(|value| value.len() > bounds.value_bytes_max) {
        return Err(CommandError::ValueTooLarge);
    }
    multi_key(MultiKey::PutIfNone, arguments.iter_from(1, 2), arguments, bounds)
}

/// MSETEX count key value [key value …] [NX | XX] [EX seconds | PX ms | EXAT seconds | PXAT ms | KEEPTTL]
pub(crate) fn msetex<'a>(arguments: &Arguments<'a>, bounds: &Bounds) -> Parsed<'a> {
    let count = parse_integer(&arguments[1]).filter(|count| (1..=i32::MAX.into()).contains(count));
    let count = count.ok_or(StringError::KeyCount)? as usize;
    let options = (arguments.len() - 2).checked_sub(2 * count).ok_or(CommandError::Syntax)?;
    if options > OPTIONS_MAX {
        return Err(CommandError::Syntax);
    }
    let mut condition = Condition::Always;
    let keep = (&b"KEEPTTL"[..], ExpiryChange::Keep);
    let expiry = expiry_options(arguments, 2 + 2 * count, keep, bounds.now, |name, _| {
        match name {
            b"NX" if condition != Condition::Present => condition = Condition::Absent,
            b"XX" if condition != Condition::Absent => condition = Condition::Present,
            _ => return None,
        }
        Some(())
    })?;
    let put = PutAll { count, condition, expiry: expiry.unwrap_or(ExpiryChange::Clear) };
    if put.pairs(arguments).any(|(_, value)| value.len() > bounds.value_bytes_max) {
        return Err(CommandError::ValueTooLarge);
    }
    multi_key(MultiKey::PutAll(put), put.pairs(arguments).map(|(key, _)| key), arguments, bounds)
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

/// BITCOUNT key [start [end [BYTE | BIT]]]
pub(crate) fn bitcount<'a>(arguments: &Arguments<'a>, _: &Bounds) -> Parsed<'a> {
    let (start, end) = match arguments.len() {
        2 => (0, -1),
        3 => (integer(&arguments[2])?, -1),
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

/// BITOP operation destination source…
pub(crate) fn bitop<'a>(arguments: &Arguments<'a>, bounds: &Bounds) -> Parsed<'a> {
    let with_others =
        |operator, name| if arguments.len() > 4 { Ok(operator) } else { Err(StringError::OneSource(name)) };
    let operator = match capitals(&arguments[1]).as_slice() {
        b"AND" => Operator::OfAll(Combination::And),
        b"OR" => Operator::OfAll(Combination::Or),
        b"XOR" => Operator::OfAll(Combination::ExclusiveOr),
        b"NOT" if arguments.len() > 4 => {
            return Err(CommandError::SeveralSources);
        }
        b"NOT" => Operator::Not,
        b"DIFF" => with_others(Operator::OnlyFirst, "DIFF")?,
        b"DIFF1" => with_others(Operator::OnlyOthers, "DIFF1")?,
        b"ANDOR" => with_others(Operator::FirstAndOthers, "ANDOR")?,
        b"ONE" => Operator::One,
        _ => return Err(CommandError::Syntax),
    };
    multi_key(MultiKey::Combine(operator), arguments.iter_from(2, 1), arguments, bounds)
}

/// LCS key key [LEN] [IDX] [MINMATCHLEN bytes] [WITHMATCHLEN]
pub(crate) fn lcs<'a>(arguments: &Arguments<'a>, bounds: &Bounds) -> Parsed<'a> {
    let mut length = false;
    let mut indexes = false;
    let mut with_lengths = false;
    let mut bytes_min = 0;
    let mut words = arguments.iter_from(3, 1);
    while let Some(name) = words.next().map(capitals) {
        match name.as_slice() {
            b"LEN" => length = true,
            b"IDX" => indexes = true,
            b"WITHMATCHLEN" => with_lengths = true,
            b"MINMATCHLEN" => {
                bytes_min = usize::try_from(integer(words.next().ok_or(CommandError::Syntax)?)?).unwrap_or(0);
            }
            _ => return Err(CommandError::Syntax),
        }
    }
    let asked = match (length, indexes) {
        (true, true) => return Err(StringError::LengthAndIndexes.into()),
        (true, false) => Subsequence::Length,
        (false, true) => Subsequence::Runs { bytes_min, with_lengths },
        (false, false) => Subsequence::Text,
    };
    multi_key(MultiKey::Compare(asked), [1, 2].map(|at| word(arguments, at)).into_iter(), arguments, bounds)
}

/// GETV key
pub(crate) fn getv<'a>(arguments: &Arguments<'a>, _: &Bounds) -> Parsed<'a> {
    read(arguments, Read::Versioned)
}

/// SETV key value [NX | XX | IFV version] [EX seconds | PX ms | EXAT seconds | PXAT ms | KEEPTTL]
pub(crate) fn setv<'a>(arguments: &Arguments<'a>, bounds: &Bounds) -> Parsed<'a> {
    let mut condition = None;
    let expiry = expiry_options(arguments, 3, (b"KEEPTTL", ExpiryChange::Keep), bounds.now, |name, rest| {
        let given = match name {
            b"NX" => Ok(Condition::Absent),
            b"XX" => Ok(Condition::Present),
            b"IFV" => versions::condition(rest.next()?),
            _ => return None,
        };
        condition.replace(given).is_none().then_some(())
    })?;
    let condition = condition.unwrap_or(Ok(Condition::Always))?;
    let expiry = expiry.unwrap_or(ExpiryChange::Clear);
    let value = word(arguments, 2);
    update(arguments, Update::Set { value, condition, equal_to: None, expiry, reply: SetReply::Version })
}

/// DELV key version
pub(crate) fn delv<'a>(arguments: &Arguments<'a>, _: &Bounds) -> Parsed<'a> {
    update(arguments, Update::Remove { condition: versions::condition(&arguments[2])? })
}
