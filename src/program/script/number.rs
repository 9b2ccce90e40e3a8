//! Converts Lua's numbers to integers and to text, with the results that Valkey has on x86-64.

use std::io::Write;

/// Drops the fraction. What does not fit becomes the lowest integer.
pub(super) fn truncate(number: f64) -> i64 {
    if number < -(i64::MIN as f64) { number as i64 } else { i64::MIN }
}

/// Splits Rust's scientific notation into its significant digits and its exponent.
fn split(scientific: &str) -> (String, i32) {
    let (mantissa, exponent) = scientific.split_once('e').unwrap_or((scientific, "0"));
    let mut digits = mantissa.replace('.', "");
    digits.truncate(digits.trim_end_matches('0').len().max(1));
    (digits, exponent.parse().unwrap_or(0))
}

fn positional(digits: &str, exponent: i32) -> String {
    match usize::try_from(exponent) {
        Err(_) => format!("0.{}{digits}", "0".repeat(exponent.unsigned_abs() as usize - 1)),
        Ok(last) if last + 1 >= digits.len() => format!("{digits:0<width$}", width = last + 1),
        Ok(last) => format!("{}.{}", &digits[..=last], &digits[last + 1..]),
    }
}

/// Appends the shortest text that reads back as `number`: the form of a command's argument.
pub(super) fn put_shortest(out: &mut Vec<u8>, number: f64) {
    if number.abs() <= (1_u64 << 62) as f64 && number == number as i64 as f64 {
        return out.extend_from_slice(itoa::Buffer::new().format(number as i64).as_bytes());
    }
    if number.is_sign_negative() {
        out.push(b'-');
    }
    if !number.is_finite() {
        return out.extend_from_slice(if number.is_nan() { b"nan" } else { b"inf" });
    }
    let (digits, exponent) = split(&format!("{:e}", number.abs()));
    let zeros = exponent + 1 - digits.len() as i32;
    let is_positional = if zeros >= 0 { zeros < 8 } else { zeros > -7 || exponent.abs() < 4 };
    let written = if is_positional {
        write!(out, "{}", positional(&digits, exponent))
    } else {
        write!(out, "{}e{exponent:+}", positional(&digits, 0))
    };
    written.expect("a vector takes any bytes");
}

/// Formats like C's `%.{precision}g`.
pub(super) fn general(number: f64, precision: usize) -> String {
    if number != 0.0 && number.fract() == 0.0 && number.abs() < 10_f64.powi(precision as i32) {
        return itoa::Buffer::new().format(number as i64).to_owned();
    }
    let sign = if number.is_sign_negative() { "-" } else { "" };
    if !number.is_finite() {
        return format!("{sign}{}", if number.is_nan() { "nan" } else { "inf" });
    }
    let (digits, exponent) = split(&format!("{:.*e}", precision - 1, number.abs()));
    if (-4..precision as i32).contains(&exponent) {
        format!("{sign}{}", positional(&digits, exponent))
    } else {
        format!("{sign}{}e{exponent:+03}", positional(&digits, 0))
    }
}
