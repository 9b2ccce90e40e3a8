//! What a transaction does: its keys and commands, and the steps that they are for the checker.
//!
//! Invariant: a value is a list of tokens, and no token is written twice.

use std::cell::Cell;
use std::ops::Range;

use annulus::history::Key;
use annulus::history::serializability::KeyStep;
use support::harness::Reply;

/// Keys that are changed only by transactions and by consensus. The first one may also expire.
pub(super) const SERIAL: Range<u64> = 0..5;
/// Keys that are also written plainly, and that may expire or be evicted.
pub(super) const LOOSE: Range<u64> = 5..7;
pub(super) const KEYS: Range<u64> = 0..7;
/// This key is a list with an element for each token. All others are strings.
pub(super) const LIST: Key = Key(3);
/// The tokens of these keys have many leading zeros, so that their values are changed by patches and are not sent to
/// transactions.
const LONG: [Key; 4] = [Key(0), LIST, Key(4), Key(6)];

/// A command on one key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Act {
    Get,
    Append(u64),
    /// Writes a token, which may expire after so many milliseconds.
    Set(u64, Option<u64>),
    Remove,
}

/// The commands of a request.
pub(super) type Plan = Vec<(Key, Act)>;

/// Draws plans.
pub(super) struct Planner {
    last_token: Cell<u64>,
    /// A cache would evict a value that expires, and may do that at some replicas only.
    evicts: bool,
}

impl Planner {
    pub(super) const fn new(evicts: bool) -> Self {
        Self { last_token: Cell::new(0), evicts }
    }

    pub(super) fn token(&self) -> u64 {
        self.last_token.replace(self.last_token.get() + 1)
    }

    pub(super) fn write(&self, key: Key) -> Act {
        let may_expire = LOOSE.contains(&key.0) || key.0 == SERIAL.start && !self.evicts;
        match fastrand::u8(..8) {
            0 => Act::Remove,
            _ if key == LIST => Act::Append(self.token()),
            1 => Act::Remove,
            2 => Act::Set(self.token(), may_expire.then(|| fastrand::u64(1..600))),
            3 => Act::Set(self.token(), None),
            _ => Act::Append(self.token()),
        }
    }

    /// Reads each key, and writes some. Now and then a key is read again.
    pub(super) fn program(&self, keys: &[Key]) -> Plan {
        let mut plan: Plan = keys.iter().map(|key| (*key, Act::Get)).collect();
        for &key in keys.iter().filter(|_| fastrand::u8(..3) > 0) {
            plan.push((key, self.write(key)));
            plan.extend((fastrand::u8(..8) == 0).then_some((key, Act::Get)));
        }
        plan
    }
}

/// So many different keys.
pub(super) fn draw_keys(count: usize) -> Vec<Key> {
    let mut keys: Vec<Key> = KEYS.map(Key).collect();
    fastrand::shuffle(&mut keys);
    keys.truncate(count);
    keys
}

pub(super) fn name_of(key: Key) -> String {
    format!("list:{}", key.0)
}

pub(super) fn words(text: &str) -> Vec<String> {
    text.split(' ').map(String::from).collect()
}

pub(super) fn command_of(&(key, act): &(Key, Act)) -> Vec<String> {
    let name = name_of(key);
    let padded = |token: u64| {
        let zeros = if LONG.contains(&key) { [0, 100, 1100, 2100][token as usize % 4] } else { 0 };
        format!("{}{token},", "0".repeat(zeros))
    };
    words(&match act {
        Act::Get if key == LIST => format!("LRANGE {name} 0 -1"),
        Act::Append(token) if key == LIST => format!("RPUSH {name} {}", padded(token)),
        Act::Get => format!("GET {name}"),
        Act::Append(token) => format!("APPEND {name} {}", padded(token)),
        Act::Set(token, None) => format!("SET {name} {}", padded(token)),
        Act::Set(token, Some(ms)) => format!("SET {name} {} PX {ms}", padded(token)),
        Act::Remove => format!("DEL {name}"),
    })
}

/// The tokens in a string.
fn tokens_in(reply: &Reply) -> Vec<u64> {
    let text = if let Reply::Bulk(value) = reply { std::str::from_utf8(value).ok() } else { None };
    let text = text.and_then(|text| text.strip_suffix(','));
    let tokens = text.and_then(|text| text.split(',').map(|token| token.parse().ok()).collect());
    tokens.unwrap_or_else(|| panic!("no client has written {reply:?}"))
}

/// The step of a command, whose `reply` may be unknown.
///
/// # Panics
/// If the reply does not fit the command. That includes a value with the bytes of a lock.
pub(super) fn step_of(&(key, act): &(Key, Act), reply: Option<&Reply>) -> Option<KeyStep> {
    match (act, reply) {
        (Act::Get, None) => None,
        (Act::Get, Some(Reply::Null)) => Some(KeyStep::Read(key, Vec::new())),
        (Act::Get, Some(value @ Reply::Bulk(_))) => Some(KeyStep::Read(key, tokens_in(value))),
        (Act::Get, Some(Reply::List(elements))) => {
            Some(KeyStep::Read(key, elements.iter().flat_map(tokens_in).collect()))
        }
        (Act::Append(token), None | Some(Reply::Integer(_))) => Some(KeyStep::Append(key, token)),
        (Act::Set(token, _), None | Some(Reply::Simple(_))) => Some(KeyStep::Replace(key, token)),
        (Act::Remove, None | Some(Reply::Integer(_))) => Some(KeyStep::Remove(key)),
        _ => panic!("{reply:?} is no reply to {act:?}"),
    }
}
