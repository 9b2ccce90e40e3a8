//! What a row says in the table of a cluster's settings and in the table of a node's.
//!
//! Invariant: in text, every setting is a whole number of its unit. The command line and CONFIG SET parse it
//! themselves, because each has its own wording of errors.

use std::ops::RangeInclusive;
use std::time::Duration;

use super::redis_mode::ModeSetting;
use annulus_core::notification::EventClasses;
use annulus_core::types::{Durability, Level};

/// The name of a setting, its values and its flag.
pub struct SettingRow {
    /// Its name as a flag, in the environment and in the configuration file.
    pub name: &'static str,
    /// What the bounds and the default count.
    pub unit: Unit,
    /// The values that are accepted.
    pub bounds: RangeInclusive<i64>,
    /// The value if none is given.
    pub default: i64,
    /// The option that `--help` shows after this one; `None` if the row makes no flag.
    pub flag_before: Option<&'static str>,
    /// The help of the flag, without the default.
    pub help: &'static str,
}

/// What the number of a setting counts.
#[derive(Clone, Copy)]
pub enum Unit {
    /// Things without a unit, such as connections.
    Count,
    /// Bytes of memory or of a file.
    Bytes,
    /// Spans of this many microseconds.
    Time(i64),
    /// The number is the index of one of these names.
    Names(&'static [&'static str]),
    /// The number has a bit for each letter of `notify-keyspace-events`.
    EventClasses,
}

#[cfg(feature = "node")]
pub(crate) const MICROSECONDS: Unit = Unit::Time(1);
pub(crate) const MILLISECONDS: Unit = Unit::Time(1_000);
#[cfg(feature = "node")]
pub(crate) const SECONDS: Unit = Unit::Time(1_000_000);

impl Unit {
    /// The word that follows a number, if there is one.
    pub const fn word(self) -> Option<&'static str> {
        match self {
            Self::Count | Self::Names(_) | Self::EventClasses => None,
            Self::Bytes => Some("bytes"),
            Self::Time(1) => Some("microseconds"),
            Self::Time(1_000) => Some("milliseconds"),
            Self::Time(_) => Some("seconds"),
        }
    }

    /// A value as CONFIG GET and the log show it.
    pub fn text(self, number: i64) -> String {
        match self {
            Self::Names(names) => names[number as usize].into(),
            Self::EventClasses => EventClasses::of(number, self).to_string(),
            Self::Count | Self::Bytes | Self::Time(_) => number.to_string(),
        }
    }

    const fn microseconds(self) -> i64 {
        if let Self::Time(microseconds) = self { microseconds } else { 1 }
    }
}

/// A type that holds a setting. The bounds of the row keep the number within the type.
pub(crate) trait Number {
    fn of(number: i64, unit: Unit) -> Self;
    fn number(self, unit: Unit) -> i64;
}

macro_rules! whole_numbers {
    ($($type:ty),+) => {$(
        impl Number for $type {
            #[inline]
            fn of(number: i64, _: Unit) -> Self {
                number as Self
            }
            fn number(self, _: Unit) -> i64 {
                self.try_into().unwrap_or(i64::MAX)
            }
        }
    )+};
}
whole_numbers!(u8, u32, usize, i64);

impl Number for bool {
    fn of(number: i64, _: Unit) -> Self {
        number != 0
    }
    fn number(self, _: Unit) -> i64 {
        self.into()
    }
}

/// 0 stands for never.
impl Number for Option<Duration> {
    #[inline]
    fn of(number: i64, unit: Unit) -> Self {
        (number > 0).then(|| Duration::from_micros(number.saturating_mul(unit.microseconds()) as u64))
    }
    fn number(self, unit: Unit) -> i64 {
        self.and_then(|time| i64::try_from(time.as_micros()).ok()).unwrap_or(0) / unit.microseconds()
    }
}

/// 0 stands for [`Duration::MAX`], which is no limit.
impl Number for Duration {
    #[inline]
    fn of(number: i64, unit: Unit) -> Self {
        Option::of(number, unit).unwrap_or(Self::MAX)
    }
    fn number(self, unit: Unit) -> i64 {
        Some(self).number(unit)
    }
}

macro_rules! choices {
    ($($type:ty),+) => {$(
        impl Number for $type {
            fn of(number: i64, _: Unit) -> Self {
                Self::ALL[number as usize]
            }
            fn number(self, _: Unit) -> i64 {
                self as i64
            }
        }
    )+};
}
choices!(Durability, Level, ModeSetting);

impl Number for EventClasses {
    fn of(number: i64, _: Unit) -> Self {
        Self::of_bits(number as u16)
    }
    fn number(self, _: Unit) -> i64 {
        self.bits().into()
    }
}
