//! Values as bytes: a number, and behind it filler whose length the number decides.
//!
//! Invariant: who reads a value knows whether all of it is there and nothing else. Most are short; the longest are as
//! long as the cluster lets values be.

/// Values of this many bytes and more count as long.
pub(crate) const LONG_BYTES_MIN: usize = 1 << 20;

/// The filler begins after this.
const SEPARATOR: u8 = b' ';

/// How long the value of a number is at least, filler included.
fn length(number: u64, bytes_max: usize) -> usize {
    let bytes = match number.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32 & 0xffff {
        0..48 => bytes_max,
        48..400 => 1 << 20,
        400..2000 => 64 << 10,
        2000..8000 => 4 << 10,
        _ => 64,
    };
    bytes.min(bytes_max)
}

fn filler(number: u64) -> u8 {
    b'a' + (number % 26) as u8
}

/// The value of a number, of `bytes_max` bytes at most or of its digits.
pub(crate) fn bytes_of(number: u64, bytes_max: usize) -> Vec<u8> {
    let mut bytes = number.to_string().into_bytes();
    let length = length(number, bytes_max);
    if length > bytes.len() {
        bytes.push(SEPARATOR);
        bytes.resize(length.max(bytes.len()), filler(number));
    }
    bytes
}

/// The number whose value this is; none if it is that of none, as when a part of it is missing.
pub(crate) fn number_of(bytes: &[u8], bytes_max: usize) -> Option<u64> {
    let digits = bytes.iter().position(|&byte| byte == SEPARATOR).unwrap_or(bytes.len());
    let number = std::str::from_utf8(&bytes[..digits]).ok()?.parse().ok()?;
    (bytes == bytes_of(number, bytes_max)).then_some(number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_of_which_a_part_is_missing_or_wrong_is_no_value() {
        let lengths: Vec<usize> = (0..100_000).map(|number| length(number, 16 << 20)).collect();
        for bytes in [64, 4 << 10, 64 << 10, 1 << 20, 16 << 20] {
            let number = lengths.iter().position(|&length| length == bytes).expect("some have each") as u64;
            let mut value = bytes_of(number, 16 << 20);
            assert_eq!((value.len(), number_of(&value, 16 << 20)), (bytes, Some(number)));
            assert_eq!(number_of(&value[..bytes - 1], 16 << 20), None);
            value[bytes - 1] ^= 1;
            assert_eq!(number_of(&value, 16 << 20), None);
        }
        assert_eq!(number_of(b"12", 2), Some(12));
        assert_eq!(number_of(b"", 64), None);
    }
}
