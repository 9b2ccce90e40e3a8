//! The rate of an open loop over time: steady, in ramps and steps, and with bursts.
//!
//! Invariant: time counts from the start of the measurement. The warm-up has the first rate, and the last rate holds
//! beyond the end. The times of single requests are derived elsewhere.

use std::fmt::{self, Display, Formatter};
use std::str::FromStr;
use std::time::Duration;

use humantime::format_duration;

use crate::quantities::{self, DURATION_MAX};

/// The shortest stretch, burst, and pause between bursts.
const LENGTH_MIN: Duration = Duration::from_millis(1);

/// A time in which the rate is steady or changes evenly.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) struct Stretch {
    /// Requests per second at its start and at its end.
    pub(crate) from: f64,
    pub(crate) to: f64,
    /// `None` if it lasts as long as the measurement.
    pub(crate) length: Option<Duration>,
}

impl Stretch {
    /// Change of the rate per second.
    pub(crate) fn slope(&self) -> f64 {
        let length = self.length.filter(|length| !length.is_zero());
        length.map_or(0.0, |length| (self.to - self.from) / length.as_secs_f64())
    }

    /// Number of requests within the first `seconds`.
    pub(crate) fn requests_within(&self, seconds: f64) -> f64 {
        (self.from + self.slope() * seconds / 2.0) * seconds
    }
}

/// The value of `--burst`: another rate at the end of each period.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) struct Burst {
    rate: f64,
    length: Duration,
    period: Duration,
}

impl FromStr for Burst {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, &'static str> {
        const FORM: &str = "expected a rate, a length and a period, as in '100k for 200ms every 5s'";
        let (rate, rest) = text.split_once(" for ").ok_or(FORM)?;
        let (length, period) = rest.split_once(" every ").ok_or(FORM)?;
        let length = quantities::duration(length)?;
        let period = quantities::duration(period)?;
        if length < LENGTH_MIN || period < length + LENGTH_MIN {
            return Err("a burst and the pause before it last at least 1ms each");
        }
        Ok(Self { rate: quantities::rate(rate)?, length, period })
    }
}

/// The values of `--rate` and `--burst`.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Rates {
    /// At least one. If there are several, each has a length.
    stretches: Vec<Stretch>,
    burst: Option<Burst>,
}

impl FromStr for Rates {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, &'static str> {
        let rate = |text: &str| if text.trim() == "0" { Ok(0.0) } else { quantities::rate(text) };
        let stretch = |text: &str| {
            let (rates, length) =
                text.split_once(" for ").map_or((text, None), |(rates, length)| (rates, Some(length)));
            let (from, to) = rates.split_once("..").unwrap_or((rates, rates));
            match length.map(quantities::duration).transpose()? {
                Some(length) if length < LENGTH_MIN => Err("a rate lasts at least 1ms"),
                length => Ok(Stretch { from: rate(from)?, to: rate(to)?, length }),
            }
        };
        let rates = Self { stretches: text.split(',').map(stretch).collect::<Result<_, _>>()?, burst: None };
        match rates.length() {
            None if rates.stretches.len() > 1 => {
                Err("expected one rate as in 50k, a ramp as in 1k..50k, or several with their lengths as in \
                 '1k..50k for 1m, 50k for 5m'")
            }
            Some(length) if length > DURATION_MAX => Err("the lengths add up to more than a day"),
            _ => Ok(rates),
        }
    }
}

impl Display for Rates {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> fmt::Result {
        for (place, Stretch { from, to, length }) in self.stretches.iter().enumerate() {
            write!(formatter, "{}{from}", if place == 0 { "" } else { ", " })?;
            if from != to {
                write!(formatter, "..{to}")?;
            }
            if let Some(length) = length {
                write!(formatter, " for {}", format_duration(*length))?;
            }
        }
        let Some(Burst { rate, length, period }) = self.burst else { return Ok(()) };
        let length = format_duration(length);
        let period = format_duration(period);
        write!(formatter, ", with bursts of {rate} for {length} every {period}")
    }
}

impl Rates {
    pub(crate) fn steady(rate: f64) -> Self {
        Self { stretches: vec![Stretch { from: rate, to: rate, length: None }], burst: None }
    }

    /// The rate, if it never changes.
    pub(crate) fn as_steady(&self) -> Option<f64> {
        let rate = self.first();
        let is_steady = self.stretches.iter().all(|stretch| stretch.from == rate && stretch.to == rate);
        (is_steady && self.burst.is_none()).then_some(rate)
    }

    /// The rate at the start.
    pub(crate) fn first(&self) -> f64 {
        self.stretches[0].from
    }

    /// The sum of the lengths, if they are given.
    pub(crate) fn length(&self) -> Option<Duration> {
        self.stretches.iter().map(|stretch| stretch.length).sum()
    }

    /// The rates of a measurement of this `length`, with bursts; `None` if it ends before the first burst begins.
    pub(crate) fn over(mut self, length: Duration, burst: Option<Burst>) -> Option<Self> {
        self.stretches[0].length.get_or_insert(length);
        self.burst = burst;
        burst.is_none_or(|burst| burst.period - burst.length < length).then_some(self)
    }

    /// The mean rate of a measurement of this `length`.
    pub(crate) fn mean(&self, length: Duration) -> f64 {
        let mut at = Duration::ZERO;
        let mut requests = 0.0;
        while at < length {
            let stretch = self.stretch_from(at);
            let part = stretch.length.map_or(length - at, |own| own.min(length - at));
            requests += stretch.requests_within(part.as_secs_f64());
            at += part;
        }
        requests / length.as_secs_f64()
    }

    /// The stretch from `at` until the rate next jumps or bends.
    pub(crate) fn stretch_from(&self, at: Duration) -> Stretch {
        let plain = self.without_bursts_from(at);
        let Some(Burst { rate, length, period }) = self.burst else { return plain };
        let left = period - Duration::from_nanos((at.as_nanos() % period.as_nanos()) as u64);
        if left <= length {
            return Stretch { from: rate, to: rate, length: Some(left) };
        }
        let length = plain.length.map_or(left - length, |own| own.min(left - length));
        Stretch { to: plain.from + plain.slope() * length.as_secs_f64(), length: Some(length), ..plain }
    }

    fn without_bursts_from(&self, mut at: Duration) -> Stretch {
        let mut last = 0.0;
        for stretch in &self.stretches {
            match stretch.length {
                Some(length) if at >= length => (at, last) = (at - length, stretch.to),
                Some(length) => {
                    let from = stretch.from + stretch.slope() * at.as_secs_f64();
                    return Stretch { from, to: stretch.to, length: Some(length - at) };
                }
                None => return *stretch,
            }
        }
        Stretch { from: last, to: last, length: None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_are_read_and_written() {
        let rates: Rates = "0..2k for 1m, 2k for 30s".parse().unwrap();
        assert_eq!((rates.length(), rates.as_steady()), (Some(Duration::from_secs(90)), None));
        let rates = rates.over(Duration::from_secs(90), "9k for 200ms every 5s".parse().ok()).unwrap();
        assert_eq!(rates.to_string(), "0..2000 for 1m, 2000 for 30s, with bursts of 9000 for 200ms every 5s");
        assert_eq!("50k".parse::<Rates>().unwrap().as_steady(), Some(50_000.0));
        for text in ["", "1k..", "1,000", "1k for 1s, 2k", "1k for 0s", "1k for 1d, 1k for 1s", "1..2..3"] {
            assert!(text.parse::<Rates>().is_err(), "{text}");
        }
        for text in ["", "9k", "9k for 1s", "9k for 1s every 1s", "0 for 1s every 2s", "9k for 0s every 1s"] {
            assert!(text.parse::<Burst>().is_err(), "{text}");
        }
    }

    #[test]
    fn the_mean_counts_ramps_and_bursts() {
        let length = Duration::from_secs(10);
        let over =
            |rates: &str, burst: &str| rates.parse::<Rates>().unwrap().over(length, burst.parse().ok());
        assert!((over("100..300", "").unwrap().mean(length) - 200.0).abs() < 1e-9);
        assert!((over("100", "1100 for 500ms every 5s").unwrap().mean(length) - 200.0).abs() < 1e-9);
        assert_eq!(over("100", "1100 for 1s every 11s"), None, "no burst would come");
    }
}
