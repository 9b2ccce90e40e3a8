//! Turns the expiry time in a recorded command into the lifetime that it gave, so that a later replay gives the same.
//!
//! Invariant: a command whose time has passed, stands for "never" or is malformed stays as it is.

use super::number;

/// A longer lifetime stands for "never", and might overflow when a server adds its own time.
pub(super) const LIFETIME_MS_MAX: u64 = 100 * 365 * 24 * 3_600_000;

/// Rewrites a command that has run at `now_ms`.
pub(super) fn make_relative(words: &mut Vec<Vec<u8>>, now_ms: u64) {
    let is = |place: usize, name: &str| {
        words.get(place).is_some_and(|it| it.eq_ignore_ascii_case(name.as_bytes()))
    };
    let option = |mut place: usize| {
        while place < words.len() && !is(place, "fields") {
            if is(place, "exat") || is(place, "pxat") {
                return Some((place, "PX", place + 1, if is(place, "exat") { 1000 } else { 1 }));
            }
            // A comparison has an operand, which may look like an option.
            place += 1 + usize::from(["ifeq", "ifne", "ifdeq", "ifdne"].iter().any(|name| is(place, name)));
        }
        None
    };
    // The place of the word that makes the time absolute and its replacement, and the place and the unit of the time.
    let found = match () {
        () if is(0, "set") => option(3),
        () if is(0, "getex") || is(0, "hgetex") || is(0, "hsetex") => option(2),
        () if is(0, "msetex") => {
            words.get(1).and_then(|keys| number::<u32>(keys)).and_then(|keys| option(2 + 2 * keys as usize))
        }
        () if is(0, "expireat") => Some((0, "PEXPIRE", 2, 1000)),
        () if is(0, "pexpireat") => Some((0, "PEXPIRE", 2, 1)),
        () if is(0, "hexpireat") => Some((0, "HPEXPIRE", 2, 1000)),
        () if is(0, "hpexpireat") => Some((0, "HPEXPIRE", 2, 1)),
        () if is(0, "restore") => {
            (4..words.len()).find(|place| is(*place, "absttl")).map(|it| (it, "", 2, 1))
        }
        () => None,
    };
    let Some((marker, replacement, time, unit_ms)) = found else { return };
    let lifetime = || number::<u64>(words.get(time)?)?.checked_mul(unit_ms)?.checked_sub(now_ms);
    let Some(lifetime @ 1..=LIFETIME_MS_MAX) = lifetime() else { return };
    words[time] = lifetime.to_string().into();
    if replacement.is_empty() {
        words.remove(marker);
    } else {
        words[marker] = replacement.into();
    }
}

#[test]
fn a_time_to_come_becomes_a_lifetime_and_nothing_else_changes() {
    for (recorded, replayed) in [
        ("set k exat NX exat 12", "set k exat NX PX 2000"),
        ("SET k v IFEQ pxat PXAT 10001", "SET k v IFEQ pxat PX 1"),
        ("EXPIREAT k 11 GT", "PEXPIRE k 1000 GT"),
        ("HPEXPIREAT k 10500 FIELDS 1 f", "HPEXPIRE k 500 FIELDS 1 f"),
        ("MSETEX 2 PXAT 20000 b 2 PXAT 10002", "MSETEX 2 PXAT 20000 b 2 PX 2"),
        ("RESTORE k 10003 absttl ABSTTL REPLACE", "RESTORE k 3 absttl REPLACE"),
        ("HSETEX k FIELDS 1 PXAT 20000", ""),
        ("PEXPIREAT k 10000", ""),
        ("PEXPIREAT k 9223372036854775807", ""),
        ("RESTORE k 0 payload ABSTTL", ""),
        ("GETEX k PXAT", ""),
        ("EXPIREAT k", ""),
    ] {
        let mut words: Vec<Vec<u8>> = recorded.split(' ').map(Vec::from).collect();
        make_relative(&mut words, 10_000);
        let expected = if replayed.is_empty() { recorded } else { replayed };
        assert_eq!(String::from_utf8_lossy(&words.join(&b' ')), expected);
    }
}
