//! Tells the keys that the generator has made by their names and contents. The filler that `valkey-benchmark` and
//! `redis-benchmark` leave under the same names counts as its own, because it is a constant and holds no data.
//!
//! Invariant: a name that a program might choose, or a value that it might store, is never enough by itself.

/// The keys with this prefix belong to the generator, whatever they hold.
pub(super) const OWN_PREFIX: &str = "annulus-load:";
/// A generated key with fewer digits, such as `key:42`, could be that of any program.
const DIGITS_MIN: usize = 8;
pub(super) const KEY_BYTES_MIN: usize = "key:".len() + DIGITS_MIN;
/// A shorter generated value, such as `abc`, could be that of any program.
const VALUE_BYTES_MIN: usize = 32;
/// The length of the benchmarks' default value.
const FILLER_BYTES_MIN: usize = 3;

/// Whether the generator has made the string `name`, whose value begins with `value`.
pub(super) fn is_string(name: &str, value: &str) -> bool {
    let is_verified = value.strip_prefix(name).and_then(|rest| rest.strip_prefix('/')).is_some_and(|rest| {
        rest.split_once('/').is_some_and(|(run, _)| run.len() == 8 && u32::from_str_radix(run, 16).is_ok())
    });
    // The generator's own mixes write no number to a key of values.
    let is_of_values =
        name.strip_prefix("key:").is_some_and(|rest| rest.bytes().all(|it| it.is_ascii_digit()));
    let is_counter = !is_of_values && value.trim_end().parse::<i64>().is_ok();
    let is_generated = is_value(value) || is_counter || is_of_values && is_benchmark_filler(value);
    is_verified || is_long_value(value) || has_generated_key(name) && is_generated
}

/// Whether a value is a beginning of the one pseudo-random sequence from which those benchmarks take all values.
fn is_benchmark_filler(text: &str) -> bool {
    let next = |state: &u32| Some(state.wrapping_mul(1_103_515_245).wrapping_add(12_345));
    let filler = std::iter::successors(Some(1234), next).skip(1).map(|state| b'0' + (state >> 16 & 63) as u8);
    text.len() >= FILLER_BYTES_MIN && text.bytes().zip(filler).all(|(byte, expected)| byte == expected)
}

/// Whether the generator has made the collection `name`, which has this `element`.
pub(super) fn is_collection(name: &str, element: &str) -> bool {
    has_generated_key(name) && is_long_value(element)
}

fn has_generated_key(name: &str) -> bool {
    let is_number = |rest: &str| rest.bytes().take_while(u8::is_ascii_digit).count() >= DIGITS_MIN;
    ["key:", "cnt:"].iter().any(|prefix| name.split(prefix).skip(1).any(is_number))
}

fn is_value(text: &str) -> bool {
    text.bytes().zip((b'a'..=b'z').cycle()).all(|(byte, letter)| byte == letter)
}

fn is_long_value(text: &str) -> bool {
    text.len() >= VALUE_BYTES_MIN && is_value(text)
}

#[test]
fn neither_a_usual_name_nor_a_usual_value_is_the_generators() {
    let long = "abcdefghijklmnopqrstuvwxyzabcdef";
    for (name, value) in [
        ("key:000000000042", "abc"),
        ("key:000000000042", "key:000000000042/5f3a9c01/17/3/64/ijklm"),
        ("cnt:000000000042", "7"),
        ("limit:key:000000000042", "7"),
        ("42", long),
        ("key:000000000042", "VXK"),
        ("key:000000000042", "VXKeHogKgJ=[5V9_X^b?48OKF2jGA<f:"),
    ] {
        assert!(is_string(name, value), "{name} {value}");
    }
    for (name, value) in [
        ("key:000000000042", "paid"),
        ("key:000000000042", "7"),
        ("page:key:000000000042", "<html>"),
        ("api:key:42", "7"),
        ("letters", "abc"),
        ("key:000000000042", "V"),
        ("key:000000000042", "VXKeHogKgJ, and a user's text"),
        ("airport", "VXK"),
        ("empty", ""),
    ] {
        assert!(!is_string(name, value), "{name} {value}");
    }
    assert!(is_collection("user:key:000000000042", long) && !is_collection("jobs", long));
}
