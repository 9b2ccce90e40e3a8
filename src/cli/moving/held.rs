//! Holds the expiry times of a target while it follows.
//!
//! Invariant: only the source decides when a key expires, as for a replica. Otherwise a key would expire in the target
//! while the command that extends its life is still on its way. So every time is written as a
//! [held](WallTime::unheld) one, and the target removes a key when the source says so.

use annulus_command::dump::payload;
use annulus_command::keyspace::held::with_field_times;
use annulus_core::types::WallTime;

/// Later times, from the year 2248 on, stand for "never", and stay as they are. The span of the held times is twice as
/// long, because a number that is held may count from now.
pub(super) const NEAR_MS: u64 = WallTime::HELD_SPAN_MS / 2;

/// How an import holds its times.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Holding {
    /// What is added to a time.
    pub(super) by_ms: u64,
}

impl Holding {
    /// An import of release 0.6.4 adds 1,584 years, which nodes take for ordinary times.
    pub(super) const FORMAT_1: Self = Self { by_ms: 50_000_000_000_000 };
    pub(super) const FORMAT_2: Self = Self { by_ms: WallTime::HELD_MS };

    pub(super) const fn hold(self, ms: u64) -> u64 {
        if ms < NEAR_MS { ms + self.by_ms } else { ms }
    }
}

/// The time that a time of a target stands for, in either format.
pub(super) const fn released(ms: u64) -> u64 {
    let earlier = ms.wrapping_sub(Holding::FORMAT_1.by_ms);
    if earlier < WallTime::HELD_SPAN_MS { earlier } else { WallTime(ms).unheld().0 }
}

/// Holds the times of the fields in the payload of a RESTORE. Returns whether it has any.
fn hold_in_payload(holding: Holding, bytes: &mut Vec<u8>) -> bool {
    let hold = |(value_type, value): (_, Vec<u8>)| {
        let mut held = with_field_times(value_type, &value, |at| WallTime(holding.hold(at.0)))?;
        payload::seal(value_type, &mut held);
        Some(held)
    };
    payload::foreign_hash(bytes).and_then(hold).map(|held| *bytes = held).is_some()
}

/// Holds the times in a command whose name is in capitals. Returns whether it may give a field a time.
pub(super) fn hold_in_command(holding: Holding, words: &mut Vec<Vec<u8>>) -> bool {
    // The source sends only what has met its condition.
    if words[0] == b"PEXPIREAT" {
        words.truncate(3);
    }
    let name = words[0].clone();
    let count = |word: &Vec<u8>| str::from_utf8(word).ok()?.parse::<u32>().ok();
    let option = |first: usize| {
        let mut place = first;
        loop {
            match &words.get(place)?.to_ascii_uppercase()[..] {
                b"EX" | b"EXAT" => return Some((place + 1, 1000)),
                b"PX" | b"PXAT" => return Some((place + 1, 1)),
                b"FIELDS" => return None,
                condition => place += 1 + usize::from(condition.starts_with(b"IF")),
            }
        }
    };
    let found = match &name[..] {
        b"EXPIRE" | b"EXPIREAT" | b"SETEX" | b"HEXPIRE" | b"HEXPIREAT" => Some((2, 1000)),
        b"PEXPIRE" | b"PEXPIREAT" | b"PSETEX" | b"HPEXPIRE" | b"HPEXPIREAT" | b"RESTORE" => Some((2, 1)),
        b"SET" => option(3),
        b"GETEX" | b"HGETEX" | b"HSETEX" => option(2),
        b"MSETEX" => words.get(1).and_then(count).and_then(|keys| option(2 + 2 * keys as usize)),
        _ => None,
    };
    let Some((word, unit_ms)) = found.and_then(|(place, unit_ms)| Some((words.get_mut(place)?, unit_ms)))
    else {
        return false;
    };
    let ms = str::from_utf8(word).ok().and_then(|text| text.parse::<u64>().ok()?.checked_mul(unit_ms));
    if let Some(ms @ 1..) = ms {
        *word = (holding.hold(ms) / unit_ms).to_string().into();
    }
    name.starts_with(b"H")
        || name == b"RESTORE" && words.get_mut(3).is_some_and(|it| hold_in_payload(holding, it))
}

#[test]
fn the_time_of_each_command_is_held_and_nothing_else() {
    for (before, after, is_of_field) in [
        ("SET k PX PXAT 5", "SET k PX PXAT 7371000000000005", false),
        ("SET k v IFEQ ex ex 5", "SET k v IFEQ ex ex 7371000000005", false),
        ("MSETEX 2 PX 1 b 2 NX PX 5", "MSETEX 2 PX 1 b 2 NX PX 7371000000000005", false),
        ("RESTORE k 0 payload", "RESTORE k 0 payload", false),
        ("PEXPIREAT k 253402300800000 GT", "PEXPIREAT k 253402300800000", false),
        ("HSETEX k FIELDS 1 PX 5", "HSETEX k FIELDS 1 PX 5", false),
        ("HPEXPIREAT k 5 FIELDS 1 f", "HPEXPIREAT k 7371000000000005 FIELDS 1 f", true),
        ("EXPIRE k", "EXPIRE k", false),
    ] {
        let mut words: Vec<Vec<u8>> = before.split(' ').map(Vec::from).collect();
        assert_eq!(hold_in_command(Holding::FORMAT_2, &mut words), is_of_field, "{before}");
        assert_eq!(words.join(&b' '), after.as_bytes(), "{before}");
    }
    for holding in [Holding::FORMAT_1, Holding::FORMAT_2] {
        assert_eq!([0, NEAR_MS - 1, NEAR_MS].map(|ms| released(holding.hold(ms))), [0, NEAR_MS - 1, NEAR_MS]);
    }
}
