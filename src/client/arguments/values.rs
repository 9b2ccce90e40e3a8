//! Parses the values of options.
//!
//! Invariant: a value of these types is within its range; an error contains the range.

use std::any::TypeId;
use std::ffi::OsStr;
use std::fmt;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use bytesize::ByteSize;
use clap::builder::{PathBufValueParser, PossibleValue, StringValueParser, TypedValueParser};
use clap::{Arg, Command, ValueEnum};

use annulus_protocol::message::settings::row::Unit;
use annulus_protocol::node::{parse_number, parse_size};

/// An invalid value.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct OutOfBounds(String);

/// A whole number on the command line, without a unit.
pub fn whole_number<T: FromStr>(text: &str) -> Result<T, &'static str> {
    text.parse().map_err(|_| "expected a whole number, without a unit")
}

/// Parses a number of `unit`.
pub fn number(text: &str, unit: Unit, bounds: &RangeInclusive<i64>) -> Result<i64, OutOfBounds> {
    let least = *bounds.start();
    let greatest = *bounds.end();
    let expected = match unit {
        Unit::Bytes => return size(text, least as u64, greatest as u64).map(u64::cast_signed),
        Unit::Count => format!("a whole number from {least} to {greatest}, without a unit"),
        Unit::Time(unit_us) => {
            let example = match unit_us {
                1 => "200us",
                1_000 => "500ms or 1.5s",
                _ => "90s or 1h30m",
            };
            let range = format!("whole {} from {least} to {greatest}", unit.word().unwrap_or_default());
            format!("{range}, as a number or with a unit, such as {example}")
        }
        Unit::Names(names) => names.join(", "),
        Unit::EventClasses => "letters of Ag$lshzxeKEtmdn".into(),
    };
    let number = parse_number(text, unit).filter(|number| bounds.contains(number));
    number.ok_or_else(|| OutOfBounds(format!("expected {expected}")))
}

/// A number of `unit` as people write it.
pub fn in_words(number: i64, unit: Unit) -> String {
    if let Unit::Bytes = unit {
        Size::<0, { u64::MAX }>(number as u64).to_string()
    } else if let (Unit::EventClasses, 0) = (unit, number) {
        "\"\"".into()
    } else {
        unit.text(number)
    }
}

fn size(text: &str, least: u64, greatest: u64) -> Result<u64, OutOfBounds> {
    Err(OutOfBounds(match parse_size(text) {
        Some(bytes) if (least..=greatest).contains(&bytes) => return Ok(bytes),
        Some(bytes) if bytes < least && least > 1 => {
            format!("expected {} or more", ByteSize(least).display().iec())
        }
        Some(_) if greatest < u64::MAX => {
            format!("expected a size up to {}", ByteSize(greatest).display().iec())
        }
        _ => "expected a number and a unit, such as 512MiB or 1.5GiB".into(),
    }))
}

/// A whole number from `MIN` to `MAX`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Whole<const MIN: i64, const MAX: i64>(i64);

impl<const MIN: i64, const MAX: i64> Whole<MIN, MAX> {
    /// Converts the number to another type, which must contain all values from `MIN` to `MAX`.
    pub fn get<T: TryFrom<i64>>(self) -> T {
        T::try_from(self.0).unwrap_or_else(|_| unreachable!("{MIN} to {MAX} fit"))
    }
}

impl<const MIN: i64, const MAX: i64> FromStr for Whole<MIN, MAX> {
    type Err = OutOfBounds;

    fn from_str(text: &str) -> Result<Self, OutOfBounds> {
        number(text, Unit::Count, &(MIN..=MAX)).map(Self)
    }
}

/// A duration of `MIN` to `MAX` units of `UNIT_US` microseconds: a number of those, or a text such as `1h30m`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Time<const UNIT_US: u64, const MIN: i64, const MAX: i64>(Whole<MIN, MAX>);

/// A duration of `MIN` to `MAX` seconds.
pub type Seconds<const MIN: i64, const MAX: i64> = Time<1_000_000, MIN, MAX>;
/// A duration of `MIN` to `MAX` milliseconds.
pub type Milliseconds<const MIN: i64, const MAX: i64> = Time<1_000, MIN, MAX>;
/// A duration of `MIN` to `MAX` microseconds.
pub type Microseconds<const MIN: i64, const MAX: i64> = Time<1, MIN, MAX>;

impl<const UNIT_US: u64, const MIN: i64, const MAX: i64> Time<UNIT_US, MIN, MAX> {
    /// The number of units, in a type that must contain all values from `MIN` to `MAX`.
    pub fn get<T: TryFrom<i64>>(self) -> T {
        self.0.get()
    }

    /// The duration.
    #[must_use]
    pub fn duration(self) -> Duration {
        Duration::from_micros(self.get::<u64>().saturating_mul(UNIT_US))
    }
}

impl<const UNIT_US: u64, const MIN: i64, const MAX: i64> FromStr for Time<UNIT_US, MIN, MAX> {
    type Err = OutOfBounds;

    fn from_str(text: &str) -> Result<Self, OutOfBounds> {
        number(text, Unit::Time(UNIT_US.cast_signed()), &(MIN..=MAX)).map(Whole).map(Self)
    }
}

/// Parses a name with the function that CONFIG SET uses. The help shows the main name of each value.
#[derive(Clone)]
pub struct Named<T>(pub fn(&str) -> Option<T>);

impl<T: ValueEnum + Send + Sync + 'static> TypedValueParser for Named<T> {
    type Value = T;

    fn parse_ref(&self, command: &Command, argument: Option<&Arg>, text: &OsStr) -> Result<T, clap::Error> {
        let named = self.0;
        let parse = move |text: String| {
            let values = T::value_variants().iter().filter_map(T::to_possible_value);
            let names: Vec<String> = values.map(|value| value.get_name().to_owned()).collect();
            named(text.trim()).ok_or_else(|| format!("expected {}", names.join(", ")))
        };
        StringValueParser::new().try_map(parse).parse_ref(command, argument, text)
    }

    fn possible_values(&self) -> Option<Box<dyn Iterator<Item = PossibleValue> + '_>> {
        Some(Box::new(T::value_variants().iter().filter_map(T::to_possible_value)))
    }
}

/// Lets every path of a command and its subcommands begin with `~`. No shell expands that in a configuration file, in a
/// service's environment or in `--option=~/file`, and a node would otherwise create a directory named `~`.
pub fn with_home_in_paths(command: Command) -> Command {
    let with_home = |argument: Arg| match argument.get_value_parser().type_id() == TypeId::of::<PathBuf>() {
        true => argument.value_parser(PathBufValueParser::new().try_map(expand_home)),
        false => argument,
    };
    command.mut_args(with_home).mut_subcommands(with_home_in_paths)
}

fn expand_home(path: PathBuf) -> Result<PathBuf, &'static str> {
    let Ok(below) = path.strip_prefix("~") else { return Ok(path) };
    let home = std::env::home_dir().ok_or("this user has no home directory for `~`: give the whole path")?;
    Ok(home.join(below))
}

/// A size from `MIN` to `MAX` bytes: a number with a unit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Size<const MIN: u64, const MAX: u64>(u64);

impl<const MIN: u64, const MAX: u64> Size<MIN, MAX> {
    /// Parses a size that may also be 0, which stands for the default.
    pub fn or_zero(text: &str) -> Result<Self, OutOfBounds> {
        if parse_size(text) == Some(0) { Ok(Self(0)) } else { text.parse() }
    }

    /// The number of bytes.
    #[must_use]
    pub fn bytes(self) -> u64 {
        self.0
    }
}

impl<const MIN: u64, const MAX: u64> FromStr for Size<MIN, MAX> {
    type Err = OutOfBounds;

    fn from_str(text: &str) -> Result<Self, OutOfBounds> {
        size(text, MIN, MAX).map(Self)
    }
}

impl<const MIN: u64, const MAX: u64> fmt::Display for Size<MIN, MAX> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Without rounding, so that the text can be parsed again.
        let units = [(30, "GiB"), (20, "MiB"), (10, "KiB")];
        let whole = units.iter().find(|(shift, _)| self.0 > 0 && self.0.is_multiple_of(1 << shift));
        match whole {
            Some((shift, unit)) => write!(formatter, "{}{unit}", self.0 >> shift),
            None => write!(formatter, "{}B", self.0),
        }
    }
}
