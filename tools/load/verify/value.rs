//! The values of a run that is verified, as in `key:000000000042/5f3a9c01/17/3/64/ijklm…`.
//!
//! Invariant: a value names its key, its run, its writer, its sequence among the writes of the key, and its length. The
//! rest follows from the length, so each byte of a value can be checked without keeping it.

use std::io::Write;

/// Maximum length of the names behind the key: 8 digits of the run, 5 of the writer, 10 of the sequence, 8 of the
/// length, and the slashes.
pub(super) const HEAD_BYTES_MAX: usize = 8 + 5 + 10 + 8 + 5;
/// Maximum length of a value.
pub(super) const BYTES_MAX: usize = 16 << 20;

/// What a read has returned.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Found {
    Nothing,
    /// The value of this run with this sequence. The preload has 0.
    Written(u32),
    /// A value that another run or another part has written to this key.
    OfOtherRun,
    /// A value that does not have this format.
    Unknown,
    /// A value that is damaged, or of another key.
    Wrong,
}

/// The names in a value, besides its key.
#[derive(Clone, Copy)]
pub(super) struct Head {
    pub(super) run: u32,
    pub(super) writer: u32,
    pub(super) sequence: u32,
}

impl Head {
    /// Replaces `value` by the `plain` one, whose beginning becomes the names.
    pub(super) fn write(self, key: &[u8], plain: &[u8], value: &mut Vec<u8>) {
        let Self { run, writer, sequence } = self;
        value.clear();
        value.extend_from_slice(key);
        write!(value, "/{run:08x}/{writer}/{sequence}/{}/", plain.len()).expect("a vector takes everything");
        value.extend_from_slice(&plain[value.len()..]);
    }
}

/// What the `value` of `key` is to this `run`.
pub(super) fn judge(key: &[u8], run: u32, value: &[u8]) -> Found {
    let mut fields = value.splitn(6, |byte| *byte == b'/');
    let named = fields.next();
    let mut number = |radix| u32::from_str_radix(str::from_utf8(fields.next()?).ok()?, radix).ok();
    let (Some(its_run), Some(_), Some(sequence), Some(length)) =
        (number(16), number(10), number(10), number(10))
    else {
        let is_cut = value.strip_prefix(key).is_some_and(|rest| rest.starts_with(b"/"));
        return if is_cut { Found::Wrong } else { Found::Unknown };
    };
    let is_plain = |rest: &[u8]| {
        rest.iter().zip(value.len() - rest.len()..).all(|(byte, place)| *byte == b'a' + (place % 26) as u8)
    };
    if named != Some(key) || length as usize != value.len() || !fields.next().is_some_and(is_plain) {
        return Found::Wrong;
    }
    if its_run == run { Found::Written(sequence) } else { Found::OfOtherRun }
}

#[test]
fn a_value_is_known_by_its_run_and_any_damage_is_found() {
    use crate::load::values::{Lengths, Values};
    let values = Values::new(Lengths::Fixed(2 + HEAD_BYTES_MAX + 30));
    let plain = values.draw(&mut fastrand::Rng::with_seed(0));
    let mut value = Vec::new();
    Head { run: 0xab, writer: 65_535, sequence: u32::MAX }.write(b"k1", plain, &mut value);
    assert!(value.starts_with(b"k1/000000ab/65535/4294967295/68/") && value.len() == plain.len());
    assert_eq!([0xab, 1].map(|run| judge(b"k1", run, &value)), [Found::Written(u32::MAX), Found::OfOtherRun]);
    assert_eq!([judge(b"k2", 0xab, &value), judge(b"k1", 0xab, plain)], [Found::Wrong, Found::Unknown]);
    assert!((3..value.len()).all(|length| judge(b"k1", 0xab, &value[..length]) == Found::Wrong));
    value[60] ^= 1;
    assert_eq!(judge(b"k1", 0xab, &value), Found::Wrong);
}
