//! Prints scores with the digits that Valkey prints.
//!
//! Invariant: the text reads back as the same score. Its digits are those of Loitsch's algorithm Grisu2, which Valkey
//! uses. The standard library finds other digits for some scores: 1e+23, where Valkey has 99999999999999990000000.

use std::sync::LazyLock;

use rustc_apfloat::ieee::X87DoubleExtended;
use rustc_apfloat::{Float, Round};

/// A score as text.
#[derive(Default, Debug)]
pub(super) struct Digits {
    bytes: [u8; 32],
    length: usize,
}

impl Digits {
    /// The usual form, with few digits.
    #[inline]
    pub(super) fn of(score: f64) -> Self {
        let mut text = Self::with_sign(score);
        let whole = score.abs() as u64;
        if whole as f64 == score.abs() && whole <= 1 << 62 {
            text.push(itoa::Buffer::new().format(whole));
        } else {
            text.push_few_digits(score.abs());
        }
        text
    }

    /// The form of C's `%.17g`, which ZSCAN has for a large sorted set.
    pub(super) fn with_seventeen(score: f64) -> Self {
        if score.is_infinite() || (score.fract() == 0.0 && score.abs() < 1e17) {
            return Self::of(score);
        }
        let scientific = format!("{:.16e}", score.abs()).replace('.', "");
        let (digits, exponent) = scientific.split_once('e').expect("the format has an exponent");
        let digits = digits.trim_end_matches('0');
        let exponent = exponent.parse().expect("it is a number");
        let mut text = Self::with_sign(score);
        match exponent {
            -4..17 => text.push_positional(digits, exponent),
            _ => text.push_scientific(digits, exponent, 2),
        }
        text
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.bytes[..self.length]
    }

    fn with_sign(score: f64) -> Self {
        Self { bytes: [b'-'; 32], length: score.is_sign_negative().into() }
    }

    fn push(&mut self, text: &str) {
        self.bytes[self.length..][..text.len()].copy_from_slice(text.as_bytes());
        self.length += text.len();
    }

    fn push_zeros(&mut self, count: usize) {
        (0..count).for_each(|_| self.push("0"));
    }

    fn push_few_digits(&mut self, magnitude: f64) {
        if magnitude.is_infinite() {
            return self.push("inf");
        }
        let (digits, power) = grisu2(magnitude);
        let mut buffer = itoa::Buffer::new();
        let digits = buffer.format(digits);
        let exponent = power + digits.len() as i32 - 1;
        if (-6..8).contains(&power) || (power < 0 && exponent.abs() < 4) {
            self.push_positional(digits, exponent);
        } else {
            self.push_scientific(digits, exponent, 1);
        }
    }

    /// The `exponent` is that of the first digit.
    fn push_positional(&mut self, digits: &str, exponent: i32) {
        if exponent < 0 {
            self.push("0.");
            self.push_zeros(exponent.unsigned_abs() as usize - 1);
            return self.push(digits);
        }
        let (whole, fraction) = digits.split_at(digits.len().min(exponent as usize + 1));
        self.push(whole);
        self.push_zeros(exponent as usize + 1 - whole.len());
        if !fraction.is_empty() {
            self.push(".");
            self.push(fraction);
        }
    }

    fn push_scientific(&mut self, digits: &str, exponent: i32, exponent_digits_min: usize) {
        let mut buffer = itoa::Buffer::new();
        let exponent_digits = buffer.format(exponent.abs());
        self.push_positional(digits, 0);
        self.push(if exponent < 0 { "e-" } else { "e+" });
        self.push_zeros(exponent_digits_min.saturating_sub(exponent_digits.len()));
        self.push(exponent_digits);
    }
}

/// Ten to the power `decimal`, as `significand` times two to the power `binary`.
struct Power {
    decimal: i32,
    significand: u64,
    binary: i32,
}

/// Every eighth power of ten that scaling a double can need, rounded to 64 bits.
static POWERS: LazyLock<Vec<Power>> = LazyLock::new(|| {
    let power = |decimal| {
        let number = X87DoubleExtended::from_str_r(&format!("1e{decimal}"), Round::NearestTiesToEven);
        let bits = number.expect("the text is a number").value.to_bits();
        Power { decimal, significand: bits as u64, binary: (bits >> 64) as i32 - 16383 - 63 }
    };
    (-348..=340).step_by(8).map(power).collect()
});

/// Digits for a positive, finite double, and the power of ten by which they are multiplied.
fn grisu2(number: f64) -> (u64, i32) {
    const HIDDEN_BIT: u64 = 1 << 52;
    let field = (number.to_bits() >> 52) as i32;
    let fraction = number.to_bits() % HIDDEN_BIT;
    let significand = if field == 0 { fraction } else { fraction + HIDDEN_BIT };
    // The number and the midpoints to its neighbours, in quarters of its last place. Below a power of two, the
    // neighbour is half as far away.
    let middle = 4 * significand;
    let low = middle - if significand == HIDDEN_BIT { 1 } else { 2 };
    let high = middle + 2;
    let shift = high.leading_zeros();
    let binary = field.max(1) - 1075 - 2 - shift as i32;

    // After scaling, the three are fixed-point numbers with at most 60 binary places.
    let power = &POWERS[POWERS.partition_point(|power| binary + power.binary + 64 < -60)];
    let places = (binary + power.binary + 64).unsigned_abs();
    let scale =
        |value: u64| ((u128::from(value << shift) * u128::from(power.significand) + (1 << 63)) >> 64) as u64;
    let low = scale(low) + 1;
    let middle = scale(middle);
    let high = scale(high) - 1;

    // Takes digits of `high` until what they leave out is within the interval. `unit` is the worth of the last digit.
    let mut width = u128::from(high - low);
    let mut distance = u128::from(high - middle);
    let mut exponent = (high >> places).ilog10() as i32;
    let mut unit = 10_u64.pow(exponent as u32) << places;
    let mut digits = high / unit;
    let mut rest = high % unit;
    while u128::from(rest) + u128::from(exponent < 0) > width {
        if exponent > 0 {
            unit /= 10;
        } else {
            rest *= 10;
            width *= 10;
            distance *= 10;
        }
        digits = 10 * digits + rest / unit;
        rest %= unit;
        exponent -= 1;
    }

    // Lowers the last digit as long as that stays within the interval and gets closer to the number.
    let mut rest = u128::from(rest);
    let unit = u128::from(unit);
    while rest + unit <= width && 2 * rest + unit < 2 * distance {
        digits -= 1;
        rest += unit;
    }
    (digits, exponent - power.decimal)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(digits: &Digits) -> &str {
        std::str::from_utf8(digits.bytes()).unwrap()
    }

    #[test]
    fn scores_have_the_texts_that_valkey_gives_them() {
        for (score, usual, seventeen) in [
            (-0.0, "-0", "-0"),
            (f64::NEG_INFINITY, "-inf", "-inf"),
            (0.1, "0.1", "0.10000000000000001"),
            (-12_345_678.5, "-12345678.5", "-12345678.5"),
            (1.5e-7, "1.5e-7", "1.4999999999999999e-07"),
            (1e18, "1000000000000000000", "1e+18"),
            (5e18, "5e+18", "5e+18"),
            (1e23, "99999999999999990000000", "9.9999999999999992e+22"),
        ] {
            assert_eq!((text(&Digits::of(score)), text(&Digits::with_seventeen(score))), (usual, seventeen));
        }
    }

    #[test]
    fn every_text_reads_back_as_its_score() {
        let random = &mut fastrand::Rng::with_seed(1);
        let scores = (0..if cfg!(miri) { 20 } else { 20_000 }).map(|_| f64::from_bits(random.u64(..)));
        for score in scores.filter(|score| !score.is_nan()).chain([f64::MAX, f64::MIN_POSITIVE, 5e-324]) {
            for digits in [Digits::of(score), Digits::with_seventeen(score)] {
                assert_eq!(text(&digits).parse(), Ok(score));
            }
        }
    }
}
