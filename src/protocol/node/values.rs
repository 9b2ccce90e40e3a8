//! Values of settings as text: sizes, durations and log levels, in options and in CONFIG SET.
//!
//! Invariant: they have the same meaning everywhere. Units of sizes are those of Redis.

use std::time::Duration;

use serde::Serialize;

use crate::message::settings::row::Unit;
use annulus_core::notification::EventClasses;

/// The least severe level that is logged.
#[cfg_attr(feature = "cli", derive(clap::ValueEnum))]
#[derive(Serialize, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
#[serde(rename_all = "kebab-case")]
pub enum LogLevel {
    /// Errors that stop the node or lose data.
    Error,
    /// Problems that need an operator's attention.
    Warn,
    /// Changes of links, members, leaders and epochs.
    #[default]
    Info,
    /// Details for debugging.
    Debug,
}

impl LogLevel {
    /// All levels, most severe first.
    pub const ALL: [Self; 4] = [Self::Error, Self::Warn, Self::Info, Self::Debug];

    /// The level of this name, as CONFIG SET loglevel accepts it: a name of Redis or of `--log-level`, in
    /// upper or lower case.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Some(match &*name.to_ascii_lowercase() {
            "nothing" | "error" => Self::Error,
            "warning" | "warn" => Self::Warn,
            "notice" | "info" => Self::Info,
            "verbose" | "debug" => Self::Debug,
            _ => return None,
        })
    }

    /// The name that CONFIG GET loglevel returns.
    #[must_use]
    pub const fn redis_name(self) -> &'static str {
        match self {
            Self::Error => "nothing",
            Self::Warn => "warning",
            Self::Info => "notice",
            Self::Debug => "debug",
        }
    }
}

/// The prefixes of sizes, for the first to the sixth power.
const PREFIXES: &str = "kmgtpe";

/// The names of each unit of time, and its microseconds.
const TIME_UNITS: [(&[&str], u128); 7] = [
    (&["us", "µs", "μs", "microsecond", "microseconds"], 1),
    (&["ms", "msec", "millisecond", "milliseconds"], 1_000),
    (&["s", "sec", "secs", "second", "seconds"], 1_000_000),
    (&["m", "min", "mins", "minute", "minutes"], 60_000_000),
    (&["h", "hr", "hour", "hours"], 3_600_000_000),
    (&["d", "day", "days"], 86_400_000_000),
    (&["w", "week", "weeks"], 604_800_000_000),
];

/// A number that may have a decimal point, and the unit behind it.
struct Quantity<'t> {
    /// The number without its point.
    digits: u128,
    /// The power of ten by which that is too large.
    divisor: u128,
    unit: &'t str,
}

impl<'t> Quantity<'t> {
    /// Reads the quantity at the beginning of `text`; returns it with the rest.
    fn read(text: &'t str) -> Option<(Self, &'t str)> {
        let split = |text: &'t str, belongs: fn(char) -> bool| {
            let (part, rest) = text.split_at(text.find(|next| !belongs(next)).unwrap_or(text.len()));
            (part, rest.trim_start())
        };
        let (number, rest) = split(text, |next| next.is_ascii_digit() || next == '.');
        let (unit, rest) = split(rest, char::is_alphabetic);
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        let digits = [whole, fraction].concat().parse().ok()?;
        let divisor = 10_u128.checked_pow(fraction.len().try_into().ok()?)?;
        Some((Self { digits, divisor, unit }, rest))
    }
}

/// The bytes of a unit: `kb`, `Ki` and `KiB` are 1024, and `k` is 1000.
fn unit_bytes(unit: &str) -> Option<u128> {
    let unit = unit.to_ascii_lowercase();
    if unit.is_empty() || unit == "b" {
        return Some(1);
    }
    let (prefix, ending) = unit.split_at_checked(1)?;
    let base: u128 = match ending {
        "" => 1000,
        "b" | "i" | "ib" => 1024,
        _ => return None,
    };
    Some(base.pow(PREFIXES.find(prefix)? as u32 + 1))
}

/// The number of bytes in a text such as `64mb`, `4Gi` or `1.5 GB`, rounded down; `None` if it is invalid.
#[must_use]
pub fn parse_size(text: &str) -> Option<u64> {
    let (Quantity { digits, divisor, unit }, rest) = Quantity::read(text.trim())?;
    // In `1.5` the unit was forgotten, and in `1.024` the point may separate thousands.
    let bytes = unit_bytes(unit).filter(|bytes| rest.is_empty() && (*bytes > 1 || divisor == 1))?;
    (digits.checked_mul(bytes)? / divisor).try_into().ok()
}

/// How many times `unit` fits into a duration such as `90s`, `1.5 min` or `1h30m`. A whole number alone counts in
/// `unit`. `None` if the text is invalid, or would have to be rounded: `500ms` must not become 0 seconds, which means
/// "never" in many settings.
#[must_use]
pub fn parse_duration(text: &str, unit: Duration) -> Option<u64> {
    let mut rest = text.trim();
    if let Ok(count) = rest.parse() {
        return Some(count);
    }
    let exactly = |amount: u128, divisor: u128| amount.is_multiple_of(divisor).then(|| amount / divisor);
    let mut total_us = 0_u128;
    loop {
        let (part, further) = Quantity::read(rest)?;
        let is_named = |names: &[&str]| names.iter().any(|name| name.eq_ignore_ascii_case(part.unit));
        // Some programs write `M` for months.
        let (_, unit_us) = TIME_UNITS.into_iter().find(|(names, _)| is_named(names) && part.unit != "M")?;
        total_us = total_us.checked_add(exactly(part.digits.checked_mul(unit_us)?, part.divisor)?)?;
        if further.is_empty() {
            return exactly(total_us, unit.as_micros())?.try_into().ok();
        }
        rest = further;
    }
}

/// The number of a setting in a text as the command line takes it, such as `64mb` or `1.5s`.
#[must_use]
pub fn parse_number(text: &str, unit: Unit) -> Option<i64> {
    match unit {
        Unit::Bytes => parse_size(text)?.try_into().ok(),
        Unit::Count => text.trim().parse().ok(),
        Unit::Time(unit_us) => {
            parse_duration(text, Duration::from_micros(unit_us.unsigned_abs()))?.try_into().ok()
        }
        Unit::Names(names) => {
            names.iter().position(|name| name.eq_ignore_ascii_case(text.trim()))?.try_into().ok()
        }
        Unit::EventClasses => Some(EventClasses::parse(text.trim().as_bytes())?.bits().into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn units_are_those_of_redis() {
        for (text, bytes) in [
            ("0", 0),
            ("5b", 5),
            ("1k", 1000),
            ("1kb", 1024),
            ("1KiB", 1024),
            ("2M", 2_000_000),
            ("2mb", 2 << 20),
            ("4Gi", 4 << 30),
            ("1.5GB", 3 << 29),
            (".5 GiB", 1 << 29),
            ("0.1kb", 102),
            ("1PiB", 1 << 50),
        ] {
            assert_eq!(parse_size(text), Some(bytes), "{text}");
        }
        let too_large = ["99999999999999999999", "99999999TiB"];
        for text in
            ["", "mb", "-1", "1.5", "1,5gb", "1.2.3k", "1g2m", "1x", "1é", "1 000"].iter().chain(&too_large)
        {
            assert_eq!(parse_size(text), None, "{text}");
        }
    }

    #[test]
    fn durations_are_exact_or_invalid() {
        let seconds = |text| parse_duration(text, Duration::from_secs(1));
        for (text, count) in
            [("0", 0), ("90", 90), ("1.5m", 90), ("1h 30min", 5400), ("2000ms", 2), ("1D", 86_400)]
        {
            assert_eq!(seconds(text), Some(count), "{text}");
        }
        for text in ["", "s", "-1s", "500ms", "1.5", "1m30", "1M", "1y", "99999999999999999999w"] {
            assert_eq!(seconds(text), None, "{text}");
        }
    }
}
