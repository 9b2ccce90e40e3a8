//! Commands that read one key, such as GET, GETRANGE, STRLEN and TTL.
//!
//! Invariant: the reply is a function of the command, the key's value and the given time, so standalone nodes and
//! coordinators reply alike.

#![warn(clippy::wildcard_enum_match_arm, reason = "a new command must not get a default")]

use std::borrow::Cow;

use crate::config::UNMETERED_BYTES_MAX;
use crate::encoding::of_collection;
use crate::error::{DAMAGED, WRONG_TYPE};
use crate::reply::Reply;
use crate::string::bits::{self, Unit};
use crate::string::{self, comparison, versions};
use annulus_core::cell_size::{SLOT_BYTES, cell_bytes};
use annulus_core::patch::View;
use annulus_core::types::WallTime;
use annulus_value::mutation::Current;

/// Values up to this length are reported as `embstr`, longer ones as `raw`.
const EMBEDDED_BYTES_MAX: usize = 44;

/// What to read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Read {
    /// The value.
    Value,
    /// The same, but nil for a collection.
    ValueOrNil,
    /// The bytes from `start` to `end`, both inclusive; negative numbers count from the end.
    Range { start: i64, end: i64 },
    /// The length of the value in bytes.
    Length,
    /// Whether the key exists: 1 or 0.
    Exists,
    /// The name of its type.
    Type,
    /// The expiry time or the remaining time, in units of `unit_ms` milliseconds.
    Expiry { unit_ms: u32, remaining: bool },
    /// One bit.
    Bit { offset: u64 },
    /// The number of 1 bits in a range.
    BitCount { start: i64, end: i64, unit: Unit },
    /// The first bit with this value in a range. Without `end`, the value continues with zeros.
    BitPosition { on: bool, start: i64, end: Option<i64>, unit: Unit },
    /// The encoding that Redis would report for such a value.
    Encoding,
    /// The number of references to the value, which is always 1.
    References,
    /// Seconds since the key was written.
    IdleTime,
    /// The access frequency, which only the node of a cache knows.
    Frequency,
    /// That frequency, once the node has found it.
    KnownFrequency(u8),
    /// The memory that the key takes, in bytes.
    MemoryUsage { key_bytes: u32 },
    /// The digest of the value.
    Digest,
    /// The value and its version.
    Versioned,
}

impl Read {
    /// Whether it may read every byte of the value.
    #[inline(always)]
    pub const fn looks_at_all(self) -> bool {
        match self {
            Self::BitCount { .. } | Self::BitPosition { .. } | Self::Digest => true,
            Self::Value | Self::Range { .. } | Self::Length | Self::Bit { .. } | Self::Encoding => false,
            Self::Exists | Self::Type | Self::Expiry { .. } | Self::MemoryUsage { .. } => false,
            Self::References
            | Self::IdleTime
            | Self::Frequency
            | Self::KnownFrequency(_)
            | Self::Versioned
            | Self::ValueOrNil => false,
        }
    }

    /// How many bytes of a long string it examines or returns, about.
    #[cold]
    pub fn touched_bytes(self, value: View<'_>) -> usize {
        match self {
            Self::Value | Self::ValueOrNil | Self::Versioned | Self::Digest => value.len(),
            Self::Range { start, end } => string::offsets(value.len(), start, end).len(),
            Self::BitCount { start, end, unit } => bits::range_bytes(value, start, end, unit),
            Self::BitPosition { on, start, end, unit } => {
                let bytes = bits::range_bytes(value, start, end.unwrap_or(-1), unit);
                let ends_soon = bytes <= UNMETERED_BYTES_MAX
                    || bits::is_found_within(value, on, start, unit, UNMETERED_BYTES_MAX);
                if ends_soon { 0 } else { bytes }
            }
            Self::Length | Self::Bit { .. } | Self::Encoding | Self::Exists | Self::Type => 0,
            Self::Expiry { .. } | Self::MemoryUsage { .. } => 0,
            Self::References | Self::IdleTime | Self::Frequency | Self::KnownFrequency(_) => 0,
        }
    }

    /// Whether it needs the bytes of a collection, and not only its type, version and expiry time.
    pub const fn looks_into_collections(self) -> bool {
        matches!(self, Self::Encoding | Self::MemoryUsage { .. })
    }

    /// Whether it refuses a collection.
    const fn is_for_strings(self) -> bool {
        match self {
            Self::Value | Self::Range { .. } | Self::Length | Self::Digest | Self::Versioned => true,
            Self::Bit { .. } | Self::BitCount { .. } | Self::BitPosition { .. } => true,
            Self::ValueOrNil | Self::Exists | Self::Type | Self::Expiry { .. } | Self::Encoding => false,
            Self::References
            | Self::IdleTime
            | Self::Frequency
            | Self::KnownFrequency(_)
            | Self::MemoryUsage { .. } => false,
        }
    }

    /// Returns the reply at the time `now`; `current` is the cell of the key.
    #[inline(always)]
    pub fn evaluate<'c>(self, current: Option<Current<'c>>, now: WallTime) -> Reply<'c> {
        match (self, current) {
            (Self::Value | Self::ValueOrNil, Some(current)) if !current.value_type.is_collection() => {
                Reply::Value(current.value)
            }
            (Self::Value | Self::ValueOrNil, None) => Reply::Nil,
            _ => self.evaluate_other(current, now),
        }
    }

    fn evaluate_other<'c>(self, current: Option<Current<'c>>, now: WallTime) -> Reply<'c> {
        self.evaluate_view(current, current.map_or(&[][..], |current| current.value).into(), now)
    }

    /// The same for a `value` that may have edits. It reads only the bytes that the command asks for.
    #[inline(always)]
    pub(crate) fn evaluate_view<'c>(
        self,
        current: Option<Current<'_>>,
        value: View<'c>,
        now: WallTime,
    ) -> Reply<'c> {
        let is_collection = Current::check_string(current).is_err();
        match (self, current) {
            _ if is_collection && self.is_for_strings() => Reply::Error(WRONG_TYPE),
            (Self::ValueOrNil, _) if is_collection => Reply::Nil,
            (Self::Encoding, Some(current)) if is_collection => {
                let encoding = of_collection(current.value_type, value);
                encoding.map_or(Reply::Error(DAMAGED), |encoding| Reply::Value(encoding.as_bytes()))
            }
            (Self::Range { start, end }, _) => {
                of_bytes(value.get(string::offsets(value.len(), start, end)).unwrap_or_default())
            }
            (Self::Length, _) => Reply::Integer(value.len() as i64),
            (Self::Exists, _) => Reply::Integer(i64::from(current.is_some())),
            (Self::Type, _) => Reply::Status(current.map_or("none", |current| current.value_type.name())),
            (Self::Bit { offset }, _) => Reply::Integer(i64::from(bits::bit(value, offset))),
            (Self::BitCount { start, end, unit }, _) => {
                Reply::Integer(bits::count(value, start, end, unit) as i64)
            }
            // A missing key counts as endless zeros.
            (Self::BitPosition { on, .. }, None) => Reply::Integer(if on { -1 } else { 0 }),
            (Self::BitPosition { on, start, end, unit }, _) => {
                Reply::Integer(bit_position(value, on, start, end, unit))
            }
            (Self::Expiry { .. }, None) => Reply::Integer(-2),
            (Self::Expiry { unit_ms, remaining }, Some(current)) => Reply::Integer(
                current.expires_at.map_or(-1, |at| expiry(at.unheld(), now, unit_ms, remaining)),
            ),
            (Self::Value | Self::ValueOrNil | Self::Encoding | Self::References | Self::Frequency, None) => {
                Reply::Nil
            }
            (Self::IdleTime | Self::MemoryUsage { .. } | Self::Digest | Self::Versioned, None) => Reply::Nil,
            (Self::KnownFrequency(count), _) => current.map_or(Reply::Nil, |_| Reply::Integer(count.into())),
            (Self::Digest, _) => Reply::text(comparison::digest(&value.whole())),
            (Self::Versioned, Some(current)) => {
                Reply::array([Reply::text(value.whole()), Reply::text(versions::text(current.version))])
            }
            (Self::Value | Self::ValueOrNil, _) => of_bytes(value.whole()),
            (Self::Encoding, _) => Reply::Value(encoding(value).as_bytes()),
            (Self::References, _) => Reply::Integer(1),
            (Self::IdleTime, Some(current)) => {
                Reply::Integer((now.0.saturating_sub(current.version.stamp.wall().0) / 1000) as i64)
            }
            (Self::MemoryUsage { key_bytes }, Some(current)) => {
                let cell = cell_bytes(key_bytes as usize, value.len(), current.expires_at.is_some());
                Reply::Integer((cell + SLOT_BYTES) as i64)
            }
            (Self::Frequency, _) => Reply::Error(
                "ERR An LFU maxmemory policy is not selected, access frequency not tracked. Please note that when \
                 switching between policies at runtime LRU and LFU data will take some time to adjust.",
            ),
        }
    }
}

/// The reply with bytes of a value, which are not copied again.
#[inline]
fn of_bytes(bytes: Cow<'_, [u8]>) -> Reply<'_> {
    match bytes {
        Cow::Borrowed(bytes) => Reply::Value(bytes),
        Cow::Owned(bytes) => Reply::Text(bytes.into_iter().collect()),
    }
}

/// The position of the first bit with the value `on`, or -1.
fn bit_position(value: View<'_>, on: bool, start: i64, end: Option<i64>, unit: Unit) -> i64 {
    let zeros_follow = !on && end.is_none() && !bits::is_empty_from(value, start, unit);
    match bits::position(value, on, start, end.unwrap_or(-1), unit) {
        Some(position) => position as i64,
        None if zeros_follow => 8 * value.len() as i64,
        None => -1,
    }
}

/// A time, or the remaining time, rounded to the nearest unit as in Redis.
fn expiry(at: WallTime, now: WallTime, unit_ms: u32, remaining: bool) -> i64 {
    let unit_ms = u64::from(unit_ms);
    let ms = if remaining { at.0.saturating_sub(now.0) } else { at.0 };
    i64::try_from(ms.saturating_add(unit_ms / 2) / unit_ms).unwrap_or(i64::MAX)
}

fn encoding(value: View<'_>) -> &'static str {
    match value.len() {
        0..=EMBEDDED_BYTES_MAX if string::parse_integer(&value.whole()).is_some() => "int",
        0..=EMBEDDED_BYTES_MAX => "embstr",
        _ => "raw",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use annulus_core::types::{Stamp, Version};

    const NOW: WallTime = WallTime(10_400);

    fn current(value: &[u8], expires_at: Option<u64>) -> Option<Current<'_>> {
        let version = Version { stamp: Stamp::at(WallTime(3_000)), ..Version::default() };
        Some(Current::string(version, expires_at.map(WallTime), value))
    }

    #[test]
    fn a_key_that_is_present() {
        let lasting = current(b"This is a string", None);
        let expiring = current(b"17", Some(12_000));
        let expiry = |unit_ms, remaining| Read::Expiry { unit_ms, remaining };
        for (read, current, reply) in [
            (Read::Value, lasting, Reply::Value(b"This is a string")),
            (Read::Range { start: -6, end: -1 }, lasting, Reply::Value(b"string")),
            (Read::Length, lasting, Reply::Integer(16)),
            (Read::Exists, lasting, Reply::Integer(1)),
            (Read::Type, lasting, Reply::Status("string")),
            (expiry(1000, true), lasting, Reply::Integer(-1)),
            (expiry(1000, true), expiring, Reply::Integer(2)),
            (expiry(1, true), expiring, Reply::Integer(1600)),
            (expiry(1000, false), current(b"", Some(11_600)), Reply::Integer(12)),
            (expiry(1, false), expiring, Reply::Integer(12_000)),
            (Read::Bit { offset: 3 }, lasting, Reply::Integer(1)),
            (Read::Bit { offset: 1 << 40 }, lasting, Reply::Integer(0)),
            (Read::BitCount { start: 0, end: 0, unit: Unit::Byte }, lasting, Reply::Integer(3)),
            (Read::Encoding, expiring, Reply::Value(b"int")),
            (Read::Encoding, lasting, Reply::Value(b"embstr")),
            (Read::References, lasting, Reply::Integer(1)),
            (Read::IdleTime, lasting, Reply::Integer(7)),
        ] {
            assert_eq!(read.evaluate(current, NOW), reply, "{read:?}");
        }
        assert!(
            matches!(Read::Frequency.evaluate(lasting, NOW), Reply::Error(text) if text.starts_with("ERR "))
        );
        let usage = |current| Read::MemoryUsage { key_bytes: 3 }.evaluate(current, NOW);
        assert!(matches!(usage(lasting), Reply::Integer(16..100)));
    }

    #[test]
    fn a_bit_is_found_behind_the_value_only_where_no_end_is_given() {
        let find = |on, start, end| {
            Read::BitPosition { on, start, end, unit: Unit::Byte }.evaluate(current(b"\xff\xff", None), NOW)
        };
        assert_eq!(find(false, 0, None), Reply::Integer(16));
        assert_eq!(find(false, 0, Some(-1)), Reply::Integer(-1));
        assert_eq!(find(false, 7, None), Reply::Integer(-1));
        assert_eq!(find(true, 1, None), Reply::Integer(8));
    }

    #[test]
    fn a_key_that_is_absent() {
        for (read, reply) in [
            (Read::Value, Reply::Nil),
            (Read::Range { start: 0, end: -1 }, Reply::Value(b"")),
            (Read::Length, Reply::Integer(0)),
            (Read::Exists, Reply::Integer(0)),
            (Read::Type, Reply::Status("none")),
            (Read::Expiry { unit_ms: 1, remaining: true }, Reply::Integer(-2)),
            (Read::Bit { offset: 0 }, Reply::Integer(0)),
            (Read::BitCount { start: 0, end: -1, unit: Unit::Bit }, Reply::Integer(0)),
            (Read::BitPosition { on: true, start: 0, end: None, unit: Unit::Bit }, Reply::Integer(-1)),
            (Read::BitPosition { on: false, start: 0, end: None, unit: Unit::Bit }, Reply::Integer(0)),
            (Read::Encoding, Reply::Nil),
            (Read::Frequency, Reply::Nil),
            (Read::MemoryUsage { key_bytes: 1 }, Reply::Nil),
        ] {
            assert_eq!(read.evaluate(None, NOW), reply, "{read:?}");
        }
    }
}
