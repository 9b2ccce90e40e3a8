//! INCRBYFLOAT: adds decimal numbers in extended precision (64-bit mantissa) like redis-server on x86-64, so that 0.1
//! and 0.2 make 0.3, not 0.30000000000000004.
//!
//! Invariant: no text causes a panic, and the length of the result is bounded by the format's range (about 4,950
//! digits). Reading and adding round to nearest, ties to even; writing uses at most 17 decimal places.

use rustc_apfloat::ieee::X87DoubleExtended;
use rustc_apfloat::{Float, Status};

use annulus_value::mutation::{Current, Mutation, NewValue, Rejection};

/// Maximum length of a number, as in redis-server: enough for every number of the format.
pub(crate) const TEXT_BYTES_MAX: usize = 5 * 1024 - 1;

/// A text of this length holds nearly every number.
pub(crate) const USUAL_BYTES: usize = 40;

/// Maximum number of decimal places.
const PLACES: u32 = 17;

/// Adds `delta` to the number at the key; a missing key counts as 0. The expiry time stays. Returns the sum.
///
/// `text` is a buffer for the sum.
///
/// # Errors
/// [`Rejection::NotAFloat`], [`Rejection::NotFinite`], or [`Rejection::ValueTooLarge`] if the text would exceed
/// `value_bytes_max`.
pub fn increment_float<'v>(
    current: Option<Current<'_>>,
    delta: &[u8],
    value_bytes_max: usize,
    text: &'v mut String,
) -> Result<(Mutation<'v>, &'v str), Rejection> {
    let before = match current {
        None => X87DoubleExtended::ZERO,
        Some(current) => parse(current.value).ok_or(Rejection::NotAFloat)?,
    };
    let delta = parse(delta).ok_or(Rejection::NotAFloat)?;
    let sum = (before + delta).value;
    if !sum.is_finite() {
        return Err(Rejection::NotFinite);
    }
    text.clear();
    text.reserve(USUAL_BYTES);
    write(sum, text);
    if text.len() > value_bytes_max {
        return Err(Rejection::ValueTooLarge);
    }
    let expires_at = current.and_then(|current| current.expires_at);
    Ok((Mutation::string(NewValue::Bytes(text.as_bytes()), expires_at), text))
}

/// Parses a number like C's `strtold`: an optional sign, then decimal or hexadecimal digits with a point and an
/// exponent, or an infinity. NaN and numbers beyond the range are refused.
pub(crate) fn parse(text: &[u8]) -> Option<X87DoubleExtended> {
    if text.is_empty() || text.len() > TEXT_BYTES_MAX || !text.is_ascii() {
        return None;
    }
    let (negative, magnitude) = match text {
        [b'-', magnitude @ ..] => (true, magnitude),
        [b'+', magnitude @ ..] => (false, magnitude),
        magnitude => (false, magnitude),
    };
    let value = match magnitude {
        _ if magnitude.eq_ignore_ascii_case(b"inf") || magnitude.eq_ignore_ascii_case(b"infinity") => {
            X87DoubleExtended::INFINITY
        }
        [b'0', b'x' | b'X', digits @ ..] => parse_digits(digits, true)?,
        digits => parse_short(digits).or_else(|| parse_digits(digits, false))?,
    };
    Some(if negative { -value } else { value })
}

/// Parses up to 19 digits with an optional point. They and their power of ten are exact in this format, so one
/// division rounds as the general way does.
fn parse_short(text: &[u8]) -> Option<X87DoubleExtended> {
    let point = text.iter().position(|byte| *byte == b'.').unwrap_or(text.len());
    let (whole, fraction) = (&text[..point], text.get(point + 1..).unwrap_or_default());
    if !(1..=19).contains(&(whole.len() + fraction.len())) {
        return None;
    }
    let add = |sum: u64, digit: &u8| digit.is_ascii_digit().then(|| 10 * sum + u64::from(digit - b'0'));
    let digits = exactly(whole.iter().chain(fraction).try_fold(0, add)?);
    Some(if fraction.is_empty() {
        digits
    } else {
        (digits / exactly(10_u64.pow(fraction.len() as u32))).value
    })
}

/// An integer in this format, whose mantissa has as many bits.
fn exactly(number: u64) -> X87DoubleExtended {
    let Some(log) = number.checked_ilog2() else { return X87DoubleExtended::ZERO };
    X87DoubleExtended::from_bits(u128::from(16383 + log) << 64 | u128::from(number << (63 - log)))
}

/// Parses digits, a point, digits and an exponent. The library would accept more than that.
fn parse_digits(text: &[u8], hexadecimal: bool) -> Option<X87DoubleExtended> {
    let marker = if hexadecimal { b'p' } else { b'e' };
    let is_digit = |byte: &u8| if hexadecimal { byte.is_ascii_hexdigit() } else { byte.is_ascii_digit() };
    let exponent_at = text.iter().position(|byte| byte.to_ascii_lowercase() == marker).unwrap_or(text.len());
    let (mantissa, exponent) = text.split_at(exponent_at);
    let digits = mantissa.iter().filter(|byte| is_digit(byte)).count();
    let points = mantissa.iter().filter(|&&byte| byte == b'.').count();
    if digits == 0 || points > 1 || digits + points != mantissa.len() {
        return None;
    }
    let exponent = match exponent {
        [] => 0,
        [_, sign @ (b'+' | b'-'), digits @ ..] => {
            parse_exponent(digits)? * if *sign == b'-' { -1 } else { 1 }
        }
        [_, digits @ ..] => parse_exponent(digits)?,
    };
    let mantissa = std::str::from_utf8(mantissa).ok()?;
    let canonical =
        if hexadecimal { format!("0x{mantissa}p{exponent}") } else { format!("{mantissa}e{exponent}") };
    let read = X87DoubleExtended::from_str_r(&canonical, rustc_apfloat::Round::NearestTiesToEven).ok()?;
    // Beyond either end of the range, as C reports it.
    let lost = read.status.intersects(Status::OVERFLOW) || read.status.intersects(Status::UNDERFLOW);
    if lost { None } else { Some(read.value) }
}

/// Parses an exponent. Exponents far beyond the range are treated alike.
fn parse_exponent(digits: &[u8]) -> Option<i32> {
    if digits.is_empty() || !digits.iter().all(u8::is_ascii_digit) {
        return None;
    }
    Some(digits.iter().fold(0, |number: i32, digit| (number * 10 + i32::from(digit - b'0')).min(100_000)))
}

/// Writes a finite number without an exponent, rounded to [`PLACES`] decimal places, without trailing zeros.
pub(crate) fn write(number: X87DoubleExtended, text: &mut String) {
    let bits = number.to_bits();
    let mantissa = bits as u64;
    let exponent = (bits >> 64) as i32 & 0x7FFF;
    // The number is the integer mantissa times 2 to this power. Denormal numbers have the lowest exponent.
    let power = exponent.max(1) - 16383 - 63;
    let (whole, places) = if power >= 0 { (mantissa, 0) } else { split(mantissa, -power) };
    // Zero is written without a sign, also if a tiny number was rounded to it.
    if number.is_negative() && (places != 0 || whole != 0) {
        text.push('-');
    }
    let mut digits = itoa::Buffer::new();
    if power > 0 {
        text.push_str(&shifted(whole, power as u32));
    } else {
        text.push_str(digits.format(whole));
    }
    if places != 0 {
        text.push('.');
        // The leading one keeps the zeros behind it.
        text.push_str(digits.format(10_u64.pow(PLACES) + places)[1..].trim_end_matches('0'));
    }
}

/// The integer part of `mantissa / 2^shift`, and the fraction in units of the last decimal place, rounded to nearest,
/// ties to even.
fn split(mantissa: u64, shift: i32) -> (u64, u64) {
    let unit = 10_u64.pow(PLACES);
    let (mut whole, fraction) = match shift {
        0..64 => (mantissa >> shift, mantissa & ((1 << shift) - 1)),
        _ => (0, mantissa),
    };
    // This is less than 2^64 times 10^17, which is below 2^121.
    let scaled = u128::from(fraction) * u128::from(unit);
    let mut places = match shift {
        0 => 0,
        1..=127 => {
            let floor = (scaled >> shift) as u64;
            let rest = scaled & ((1 << shift) - 1);
            let half = 1_u128 << (shift - 1);
            floor + u64::from(rest > half || (rest == half && floor % 2 == 1))
        }
        _ => 0,
    };
    if places == unit {
        whole += 1;
        places = 0;
    }
    (whole, places)
}

/// Returns `mantissa * 2^shift` in decimal.
fn shifted(mantissa: u64, shift: u32) -> String {
    const BASE: u64 = 1_000_000_000;
    /// With this step, the product with a digit stays below 2^64.
    const STEP: u32 = 32;
    // Digits in base 10^9, the least significant first.
    let mut digits = vec![mantissa % BASE, mantissa / BASE % BASE, mantissa / BASE / BASE];
    let mut rest = shift;
    while rest > 0 {
        let step = rest.min(STEP);
        let mut carry = 0;
        for digit in &mut digits {
            let product = (*digit << step) + carry;
            *digit = product % BASE;
            carry = product / BASE;
        }
        while carry > 0 {
            digits.push(carry % BASE);
            carry /= BASE;
        }
        rest -= step;
    }
    while digits.len() > 1 && digits.last() == Some(&0) {
        digits.pop();
    }
    let (highest, lower) = digits.split_last().expect("it began with three");
    lower.iter().rev().fold(highest.to_string(), |text, digit| format!("{text}{digit:09}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sum(before: &str, delta: &str) -> Result<String, Rejection> {
        let current = Current::string(Default::default(), None, before.as_bytes());
        let mut text = String::new();
        increment_float(Some(current), delta.as_bytes(), 4933, &mut text)?;
        Ok(text)
    }

    #[test]
    fn sums_are_those_of_extended_precision() {
        for (before, delta, expected) in [
            ("0.1", "0.2", "0.3"),
            ("10.50", "0.1", "10.6"),
            ("5.0e3", "2.0e2", "5200"),
            ("3", "-3", "0"),
            ("-0", "0", "0"),
            ("-1", "0.999999999999999999999", "0"),
            ("1.5", "-3", "-1.5"),
            ("0x10", ".5", "16.5"),
            ("0x1p-3", "+1.", "1.125"),
            ("1e-4000", "1", "1"),
            ("9223372036854775807", "1", "9223372036854775808"),
            ("18446744073709551616", "0", "18446744073709551616"),
            ("1e30", "0", "1000000000000000000024696061952"),
            ("0.99999999999999999999", "0", "1"),
        ] {
            assert_eq!(sum(before, delta).as_deref(), Ok(expected), "{before} + {delta}");
        }
    }

    #[test]
    fn a_short_number_is_rounded_as_any_other() {
        let random = &mut fastrand::Rng::with_seed(1);
        for _ in 0..20_000 {
            let mut text: Vec<u8> = (0..random.usize(1..=19)).map(|_| random.u8(b'0'..=b'9')).collect();
            if random.bool() {
                text.insert(random.usize(..=text.len()), b'.');
            }
            let short = parse_short(&text).map(Float::to_bits);
            assert!(short.is_some(), "{}", text.escape_ascii());
            assert_eq!(short, parse_digits(&text, false).map(Float::to_bits), "{}", text.escape_ascii());
        }
    }

    #[test]
    fn the_largest_number_is_written_whole() {
        let text = sum("1e4932", "0").unwrap();
        assert_eq!(text.len(), 4933);
        assert!(text.starts_with("1000000000000000000006018949387963891323837"), "{text}");
    }

    #[test]
    fn what_is_no_number_or_has_no_finite_sum_is_refused() {
        for text in [
            "", " 1", "1 ", "1e", "e1", ".", "1.2.3", "0x", "nan", "abc", "1e5000", "1e-5000", "--1", "1e+-1",
        ] {
            assert_eq!(sum(text, "1"), Err(Rejection::NotAFloat), "{text:?}");
        }
        assert_eq!(sum("1", "inf"), Err(Rejection::NotFinite));
        assert_eq!(sum("inf", "-inf"), Err(Rejection::NotFinite));
        assert_eq!(sum("1.1e4932", "1.1e4932"), Err(Rejection::NotFinite));
        assert_eq!(sum("-1e4932", "0"), Err(Rejection::ValueTooLarge));
    }
}
