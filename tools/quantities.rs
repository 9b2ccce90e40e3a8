//! Parses the counts, rates, shares and durations of the tools' options, such as `50k`, `5%` and `1h30m`.
//!
//! Invariant: a value is within its range, and an error gives the range and the form.

use std::fmt::Display;
use std::ops::RangeInclusive;
use std::time::Duration;

/// The highest rate, in requests per second.
pub const RATE_MAX: f64 = 1e8;
/// The longest duration.
pub const DURATION_MAX: Duration = Duration::from_hours(24);

/// The error for a number that [`is_grouped`].
const GROUPED: &str = "a dot does not separate thousands here; write 100000, 100_000 or 100k, and a fraction with more \
    or fewer digits than three";

/// Whether `text` is written as many countries write thousands, as in `100.000`.
pub(crate) fn is_grouped(text: &str) -> bool {
    let are_digits = |part: &str| part.bytes().all(|byte| byte.is_ascii_digit());
    text.trim().split_once('.').is_some_and(|(head, tail)| {
        (1..=3).contains(&head.len())
            && !head.starts_with('0')
            && tail.len() == 3
            && are_digits(head)
            && are_digits(tail)
    })
}

/// A number, which may have `_` between its digits and end in `k`, `M` or `G`.
fn number(text: &str) -> Option<f64> {
    let text = text.trim().replace('_', "").to_ascii_lowercase();
    // As an exponent the factor is exact, whereas 1.1 times 1000 is not 1100.
    let scaled = [('k', 3), ('m', 6), ('g', 9)]
        .into_iter()
        .find_map(|(suffix, exponent)| Some(format!("{}e{exponent}", text.strip_suffix(suffix)?.trim_end())));
    scaled.unwrap_or(text).parse().ok().filter(|number: &f64| number.is_finite() && *number >= 0.0)
}

/// A parser of whole numbers within `range`, such as `500`, `50k` or `1.5M`.
pub fn count<T>(range: RangeInclusive<T>) -> impl Fn(&str) -> Result<T, String> + Clone + Send + Sync
where
    T: TryFrom<u64> + PartialOrd + Display + Clone + Send + Sync,
{
    move |text| {
        if is_grouped(text) {
            return Err(GROUPED.to_owned());
        }
        let exact = |number: &f64| number.fract() == 0.0 && *number < 2_f64.powi(53);
        let whole = text.parse().ok().or_else(|| number(text).filter(exact).map(|number| number as u64));
        whole.and_then(|whole| T::try_from(whole).ok()).filter(|count| range.contains(count)).ok_or_else(
            || {
                format!(
                    "expected a whole number from {} to {}, which may end in k or M",
                    range.start(),
                    range.end()
                )
            },
        )
    }
}

/// Parses requests per second, such as `500`, `50k` or `1.5M/s`.
///
/// # Errors
/// The text is no rate from 0.001 to [`RATE_MAX`].
pub fn rate(text: &str) -> Result<f64, &'static str> {
    let text = text.trim().strip_suffix("/s").unwrap_or(text);
    if is_grouped(text) {
        return Err(GROUPED);
    }
    number(text)
        .filter(|rate| (0.001..=RATE_MAX).contains(rate))
        .ok_or("expected requests a second from 0.001 to 100M, as in 500 or 50k")
}

/// Parses a share of a whole, such as `0.05` or `5%`.
///
/// # Errors
/// The text is no share from 0 to 1.
pub fn share(text: &str) -> Result<f64, &'static str> {
    let share = match text.trim().strip_suffix('%') {
        Some(percent) => percent.trim_end().parse().map(|percent: f64| percent / 100.0),
        None => text.trim().parse(),
    };
    share
        .ok()
        .filter(|share| (0.0..=1.0).contains(share))
        .ok_or("expected a share from 0 to 1, as in 0.9 or 90%")
}

/// Parses a duration such as `500us`, `1.5s` or `1h30m`. A number alone counts seconds.
///
/// # Errors
/// The text is no duration up to [`DURATION_MAX`].
pub fn duration(text: &str) -> Result<Duration, &'static str> {
    let text = text.trim();
    let (amount, unit) = text.split_at(text.trim_end_matches(char::is_alphabetic).len());
    // humantime reads neither a number alone, nor amounts such as `.5` and `1e3`.
    let duration = match amount.trim_end().parse::<f64>() {
        Ok(amount) => humantime::parse_duration(&format!("1{}", if unit.is_empty() { "s" } else { unit }))
            .ok()
            .and_then(|unit| Duration::try_from_secs_f64(amount * unit.as_secs_f64()).ok()),
        Err(_) => humantime::parse_duration(text).ok(),
    };
    duration
        .filter(|duration| *duration <= DURATION_MAX)
        .ok_or("expected a duration up to a day, as in 500us, 500ms, 10s, 2m or 1h30m")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_are_whole_and_within_their_range() {
        let any = count(1..=u64::MAX);
        let read =
            [("7", 7), ("50k", 50_000), ("1.1K", 1100), ("2m", 2_000_000), ("1_000", 1000), ("1e3", 1000)];
        for (text, expected) in read.into_iter().chain([("18446744073709551615", u64::MAX)]) {
            assert_eq!(any(text), Ok(expected), "{text}");
        }
        for text in ["", "k", "0", "-1", "1.5", "1.0005k", "1kk", "1,000", "NaN", "inf", "1e30", "5s"] {
            assert!(any(text).is_err(), "{text}");
        }
        assert!(count(1..=65_536_u32)("66k").unwrap_err().contains("from 1 to 65536"));
    }

    #[test]
    fn a_dot_before_three_digits_is_not_taken_for_a_fraction() {
        for text in ["100.000", "1.000", "2.500"] {
            assert_eq!(count(1..=u64::MAX)(text).unwrap_err(), GROUPED);
            assert_eq!(rate(text), Err(GROUPED));
        }
        assert_eq!(["0.125", "2.5", "1.500k", "1234.500"].map(rate), [0.125, 2.5, 1500.0, 1234.5].map(Ok));
    }

    #[test]
    fn rates_and_shares() {
        assert_eq!(["0.5", "50k", "1.5M/s", "1e8"].map(rate), [0.5, 5e4, 1.5e6, 1e8].map(Ok));
        assert!(["0", "101M", "-5", "5/m", "NaN"].into_iter().all(|text| rate(text).is_err()));
        assert_eq!(["0.9", "5%", "0", "100 %"].map(share), [0.9, 0.05, 0.0, 1.0].map(Ok));
        assert!(["1.1", "101%", "NaN", "x", "%"].into_iter().all(|text| share(text).is_err()));
    }

    #[test]
    fn durations() {
        let read =
            [("250us", 250), ("250µs", 250), (".5ms", 500), ("1e3ms", 1_000_000), ("1.5 s", 1_500_000)];
        let longer = [("3", 3), ("0", 0), ("2m", 120), ("1h", 3600), ("1h30m", 5400), ("1d", 86_400)];
        for (text, us) in read.into_iter().chain(longer.map(|(text, seconds)| (text, seconds * 1_000_000))) {
            assert_eq!(duration(text), Ok(Duration::from_micros(us)), "{text}");
        }
        for text in ["", "s", "-1s", "25h", "1M", "1x", "NaN", "inf", "1e99"] {
            assert!(duration(text).is_err(), "{text}");
        }
    }
}
