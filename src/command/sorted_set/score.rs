//! Scores: how they are parsed, and their stored bytes. A score is a double that is not NaN.
//!
//! Invariant: the bytes of two scores compare like the scores, with -0 below 0, and neither is a prefix of the other.
//!
//! | score | first byte | further bytes |
//! |---|---|---|
//! | 0 | `80` | none |
//! | below 2^-60 | `81` | the 8 bytes of the double, the highest first |
//! | below 2^65 | `BE` plus its binary exponent | its fraction in groups of 7 bits, without trailing groups of zeros |
//! | any other | `FF` | the 8 bytes of the double |
//!
//! There is at least one group. Its bits are the high ones of a byte, whose lowest bit says that another group follows.
//! A negative score has the inverted bytes of its magnitude. An integer below 256 thus takes 2 bytes, one below 32,768
//! at most 3, and a time in milliseconds at most 7.

use crate::string::parse_integer;
use annulus_value::collection::Damaged;

/// Maximum length of a stored score.
pub(super) const BYTES_MAX: usize = 9;

const ZERO: u8 = 0x80;
const TINY: u8 = 0x81;
const HUGE: u8 = 0xFF;

/// The exponent field of a double exceeds the first byte by this.
const EXPONENT_OFFSET: u64 = 1023 - 0xBE;
const FRACTION_BITS: u32 = 52;

/// Parses a score or a weight. A number that would be rounded to an infinity or to zero is refused.
pub(crate) fn parse(text: &[u8]) -> Option<f64> {
    let score = parse_rounded(text)?;
    let mut mantissa = text.iter().take_while(|byte| !byte.eq_ignore_ascii_case(&b'e'));
    let is_lost = (score == 0.0 || score.is_infinite()) && mantissa.any(|byte| matches!(byte, b'1'..=b'9'));
    (!is_lost).then_some(score)
}

/// Parses an end of a range. Like Valkey, it reads up to a zero byte, takes nothing for 0, and rounds any number.
pub(super) fn parse_bound(text: &[u8]) -> Option<f64> {
    match text.split(|byte| *byte == 0).next() {
        None | Some([]) => Some(0.0),
        Some(text) => parse_rounded(text),
    }
}

fn parse_rounded(text: &[u8]) -> Option<f64> {
    match parse_integer(text) {
        Some(number) => Some(number as f64),
        None => std::str::from_utf8(text).ok()?.parse().ok().filter(|score: &f64| !score.is_nan()),
    }
}

/// The stored bytes of a score.
#[derive(Clone, Copy, Debug)]
pub(super) struct Stored {
    bytes: [u8; BYTES_MAX],
    length: usize,
}

impl AsRef<[u8]> for Stored {
    fn as_ref(&self) -> &[u8] {
        self.bytes()
    }
}

impl Stored {
    pub(super) fn of(score: f64) -> Self {
        let bits = score.abs().to_bits();
        let first =
            (bits >> FRACTION_BITS).saturating_sub(EXPONENT_OFFSET).clamp(TINY.into(), HUGE.into()) as u8;
        let mut bytes = [first; BYTES_MAX];
        let mut length = 1;
        if bits == 0 {
            bytes[0] = ZERO;
        } else if first == TINY || first == HUGE {
            bytes[1..].copy_from_slice(&bits.to_be_bytes());
            length = BYTES_MAX;
        } else {
            // The fraction is filled up to eight groups, and each of them is moved into a byte of its own.
            let fraction = bits << (64 - FRACTION_BITS);
            let mut groups = fraction >> 8;
            for (low, shift) in [(0x0FFF_FFFF, 4), (0x3FFF_0000_3FFF, 2), (0x007F_007F_007F_007F, 1)] {
                groups = groups & low | (groups & !low) << shift;
            }
            let followed = (63 - fraction.trailing_zeros().min(63)) / 7;
            let marks = 0x0101_0101_0101_0101 & !(u64::MAX >> (8 * followed));
            bytes[1..].copy_from_slice(&(groups << 1 | marks).to_be_bytes());
            length = 2 + followed as usize;
        }
        Self { bytes: if score.is_sign_negative() { bytes.map(|byte| !byte) } else { bytes }, length }
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.bytes[..self.length]
    }
}

/// The score at the beginning of stored bytes, and the bytes that follow it.
#[inline]
pub(super) fn split(bytes: &[u8]) -> Result<(f64, &[u8]), Damaged> {
    let (&first, mut rest) = bytes.split_first().ok_or(Damaged)?;
    let inverter = if first < ZERO { 0xFF } else { 0 };
    let magnitude = match first ^ inverter {
        ZERO => 0.0,
        TINY | HUGE => {
            let (double, others) = rest.split_first_chunk().ok_or(Damaged)?;
            rest = others;
            f64::from_be_bytes(double.map(|byte| byte ^ inverter))
        }
        exponent => {
            let mut fraction = 0;
            for shift in (0..8).rev().map(|group| 7 * group + 7) {
                let (byte, others) = rest.split_first().ok_or(Damaged)?;
                rest = others;
                fraction |= u64::from((byte ^ inverter) & !1) << shift;
                if (byte ^ inverter) & 1 == 0 {
                    break;
                }
            }
            let exponent = u64::from(exponent) + EXPONENT_OFFSET;
            f64::from_bits(exponent << FRACTION_BITS | fraction >> (64 - FRACTION_BITS))
        }
    };
    if magnitude.is_nan() {
        Err(Damaged)
    } else {
        Ok((if first < ZERO { -magnitude } else { magnitude }, rest))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_bytes_stay_as_they_are() {
        let samples: [(f64, &[u8]); 9] = [
            (0.0, b"\x80"),
            (-0.0, b"\x7f"),
            (1.0, b"\xbe\x00"),
            (-1.0, b"\x41\xff"),
            (255.0, b"\xc5\xfe"),
            (257.0, b"\xc6\x01\x80"),
            (0.1, b"\xba\x99\xcd\x67\x33\x99\xcd\x67\x40"),
            (f64::MIN_POSITIVE, b"\x81\x00\x10\0\0\0\0\0\0"),
            (f64::INFINITY, b"\xff\x7f\xf0\0\0\0\0\0\0"),
        ];
        for (score, bytes) in samples {
            assert_eq!(Stored::of(score).bytes(), bytes, "{score}");
        }
    }

    #[test]
    fn stored_scores_read_back_and_keep_their_order_whatever_follows() {
        let random = &mut fastrand::Rng::with_seed(1);
        let mut scores = vec![0.0, f64::INFINITY];
        for _ in 0..if cfg!(miri) { 20 } else { 5000 } {
            let exponent = if random.bool() { random.u64(..2047) } else { random.u64(955..1095) };
            let score = f64::from_bits(exponent << 52 | (random.u64(..) << random.u32(12..64)) >> 12);
            scores.extend([score, score.next_up(), score.next_down()]);
        }
        scores.extend(scores.clone().iter().map(|score| -score));
        scores.sort_by(f64::total_cmp);
        scores.dedup_by_key(|score| score.to_bits());
        for pair in scores.windows(2) {
            let lower = [Stored::of(pair[0]).bytes(), &[0xFF; 9]].concat();
            assert!(*lower < *Stored::of(pair[1]).bytes(), "{pair:?}");
            let (score, rest) = split(&lower).unwrap();
            assert_eq!((score.to_bits(), rest.len()), (pair[0].to_bits(), 9), "{pair:?}");
        }
    }

    #[test]
    fn a_cut_score_and_nan_are_damage() {
        for bytes in [&b""[..], b"\xbe", b"\xbe\x01", b"\xff\x7f\xf0", b"\xff\x7f\xf8\0\0\0\0\0\0"] {
            assert_eq!(split(bytes), Err(Damaged), "{bytes:?}");
        }
    }
}
