//! The servers for which files and payloads are written, and what each of them can load.
//!
//! Invariant: servers share a format only if they read all of its bytes alike.

use crate::hash;
use annulus_core::types::{ValueType, WallTime};
use annulus_value::collection::Collection;
use annulus_value::hash::times::{self, Outlook};

/// The flags of a stream's entry.
pub(super) const DELETED: i64 = 1;
pub(super) const HAS_FIELDS_OF_NODE: i64 = 2;

/// The kinds of value from which on streams have counts of entries, times of consumers' activity, the ids of
/// producers' messages, and entries that consumers have given back.
pub(super) const WITH_COUNTS: u8 = 19;
pub(super) const WITH_ACTIVITY: u8 = 21;
pub(super) const WITH_PRODUCERS: u8 = 26;
pub(super) const WITH_GIVEN_BACK: u8 = 27;

/// Redis stores the expiry time of a field in 48 bits.
const FIELD_TIME_OF_REDIS_MAX: WallTime = WallTime((1 << 48) - 1);

/// Valkey sorts the times of a hash with more fields into windows of 8,192 ms. The end of the last window overflows, so
/// it loses those fields or does not start.
const UNSORTED_FIELDS_MAX: usize = 127;
const FIELD_TIME_OF_VALKEY_MAX: WallTime = WallTime(times::LATEST.0 - 8192);

/// The server that reads a file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[cfg_attr(feature = "cli", derive(clap::ValueEnum))]
pub enum RdbFormat {
    /// Redis 6.2. Fields cannot expire, there are no functions, and streams lose their counters.
    Redis6,
    /// Redis 7.0 to 8.6. Fields cannot expire, and consumers lose the time at which they were last active.
    Redis7,
    /// Redis 7.4 to 8.6.
    #[cfg_attr(feature = "cli", value(name = "redis7.4"))]
    Redis7_4,
    /// Redis 8.8 and later.
    Redis8,
    /// Valkey 7.2 to 9.0. Fields cannot expire.
    Valkey8,
    /// Valkey 9.0.
    #[cfg_attr(feature = "cli", value(name = "valkey9.0"))]
    Valkey9_0,
    /// Valkey 9.1 and later.
    Valkey9,
}

/// Why a key cannot be written.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Unfit {
    #[error("has fields that expire, which need Redis 7.4 or Valkey 9: remove their times with HPERSIST")]
    ExpiringFields,
    #[error("has a field that expires later than the server can store: remove its time with HPERSIST")]
    LateField,
    #[error("shows an import of release 0.6.4, whose expiry times are wrong until `annulus import --finish`")]
    EarlierImport,
    #[error("is damaged")]
    Damaged,
}

impl RdbFormat {
    /// The first bytes of a file.
    pub(super) const fn signature(self) -> &'static str {
        match self {
            Self::Redis6 => "REDIS0009",
            Self::Redis7 => "REDIS0010",
            Self::Valkey8 => "REDIS0011",
            Self::Redis7_4 | Self::Redis8 => "REDIS0012",
            Self::Valkey9_0 | Self::Valkey9 => "VALKEY080",
        }
    }

    /// The kind of a hash whose fields have expiry times.
    pub(super) const fn kind_with_field_times(self) -> Option<u8> {
        match self {
            Self::Redis6 | Self::Redis7 | Self::Valkey8 => None,
            Self::Redis7_4 | Self::Redis8 => Some(24),
            Self::Valkey9_0 | Self::Valkey9 => Some(22),
        }
    }

    /// Whether a [disputed](super::listpack) element ends with a further byte.
    pub(super) const fn pads_disputed(self) -> bool {
        !matches!(self, Self::Redis8 | Self::Valkey9)
    }

    /// Refuses a value that the server cannot load, or that would lose something in this format.
    pub fn check(self, value_type: ValueType, value: &[u8]) -> Result<(), Unfit> {
        let has_later = |time| Outlook::of(value_type, value, time).next.is_some();
        let is_sorted =
            || Collection::new(value.into()).is_ok_and(|it| hash::length(it) > UNSORTED_FIELDS_MAX);
        match self.kind_with_field_times() {
            None if times::are_in(value_type, value) => Err(Unfit::ExpiringFields),
            Some(22) if has_later(FIELD_TIME_OF_VALKEY_MAX) && is_sorted() => Err(Unfit::LateField),
            Some(24) if has_later(FIELD_TIME_OF_REDIS_MAX) => Err(Unfit::LateField),
            _ => Ok(()),
        }
    }
}

impl RdbFormat {
    /// The format of a server, given the numbers of `valkey_version` and `redis_version` in its INFO.
    pub fn of_server(valkey: Option<&[u32]>, redis: Option<&[u32]>) -> Self {
        match (valkey, redis) {
            (Some(release), _) if release >= &[9, 1][..] => Self::Valkey9,
            (Some([9, ..]), _) => Self::Valkey9_0,
            (Some(_), _) => Self::Valkey8,
            (_, Some(release)) if release >= &[8, 8][..] => Self::Redis8,
            (_, Some(release)) if release >= &[7, 4][..] => Self::Redis7_4,
            (_, Some([0..=6, ..])) => Self::Redis6,
            _ => Self::Redis7,
        }
    }

    /// Says why the server cannot load a library of functions, as far as its source shows that without being run. A
    /// server does not start on a file with such a library.
    pub fn check_library(self, source: &[u8]) -> Result<(), &'static str> {
        let text: String = String::from_utf8_lossy(source).split_whitespace().collect();
        let needs_valkey = text.contains("server.register_function")
            && !["redis.register_function", "localserver="].iter().any(|words| text.contains(words));
        match self {
            Self::Redis6 => Err("needs Redis 7 or Valkey: remove it with FUNCTION DELETE"),
            Self::Redis7 | Self::Redis7_4 | Self::Redis8 if needs_valkey => {
                Err("uses the name `server`, which only Valkey has: write `redis` instead")
            }
            _ => Ok(()),
        }
    }

    /// The warning for a file with a disputed element.
    pub const fn warning_if_disputed(self) -> &'static str {
        if self.pads_disputed() {
            "warning: a stream in this file crashes Redis from 8.8 on and Valkey from 9.1 on, which need --for redis8 \
             or --for valkey9"
        } else {
            "warning: a stream in this file is refused by Redis before 8.8 and can crash Valkey 9.0, which need --for \
             redis7.4 or --for valkey9.0"
        }
    }
}
