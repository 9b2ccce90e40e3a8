//! Formats figures and users' text for people to read.
//!
//! Invariant: a figure has three significant digits and its unit, and text cannot act on a terminal.

pub use annulus_core::terminal::printable;

/// A time given in microseconds, in the unit that suits it: `17.6 us`, `1.43 ms`, `2.10 s`.
#[must_use]
pub fn latency(us: f64) -> String {
    match us.abs() {
        999_500.0.. => format!("{} s", significant(us / 1e6)),
        999.5.. => format!("{} ms", significant(us / 1e3)),
        _ => format!("{} us", significant(us)),
    }
}

/// An exact number, with commas between thousands.
#[must_use]
pub fn count(count: u64) -> String {
    match count {
        0..1000 => count.to_string(),
        _ => format!("{},{:03}", self::count(count / 1000), count % 1000),
    }
}

/// A number per second: `0.50/s`, `49,980/s`.
#[must_use]
pub fn rate(per_second: f64) -> String {
    if per_second < 100.0 && per_second.fract() != 0.0 {
        format!("{}/s", significant(per_second))
    } else {
        format!("{}/s", count(per_second.round() as u64))
    }
}

/// A multiple of a recording's speed: `12.5x`.
#[must_use]
pub fn speed(times: f64) -> String {
    format!("{}x", significant(times))
}

/// A share of 1 as a percentage: `12.5%`.
#[must_use]
pub fn percent(share: f64) -> String {
    format!("{:.1}%", share * 100.0)
}

/// A relative change as a percentage with its sign: `+9.8%`.
#[must_use]
pub fn change(share: f64) -> String {
    format!("{:+.1}%", share * 100.0)
}

fn significant(value: f64) -> String {
    let decimals = match value.abs() {
        99.95.. | 0.0 => 0,
        9.995.. => 1,
        0.9995.. => 2,
        _ => 3,
    };
    format!("{value:.decimals$}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_latency_has_three_digits_and_the_unit_that_suits_it() {
        let found = [0.0, 0.4567, 9.996, 17.63, 999.4, 999.6, 455_300.0, 999_600.0, 7.2e9].map(latency);
        let expected =
            ["0 us", "0.457 us", "10.0 us", "17.6 us", "999 us", "1.00 ms", "455 ms", "1.00 s", "7200 s"];
        assert_eq!(found, expected);
    }

    #[test]
    fn counts_and_rates_are_grouped() {
        assert_eq!([0, 999, 1000, 12_003_045].map(count), ["0", "999", "1,000", "12,003,045"]);
        assert_eq!([0.5, 20.0, 49_979.6].map(rate), ["0.500/s", "20/s", "49,980/s"]);
    }
}
