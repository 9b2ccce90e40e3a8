//! The keys of the workload, and the *parts* that stand for them in the checker.
//!
//! Invariant: a string, a list and a stream are one part, which is a list of tokens. The other collections have no
//! order, so each of their [`FIELDS`] is a part with one token.

use annulus::history::Key;

/// The strings that any client reads and writes.
pub(super) const STRINGS: [&str; 4] = ["string:0", "string:1", "string:2", "string:3"];

/// The only key that expires as a whole. Nothing is appended to it, because that would keep its expiry time.
pub(super) const EXPIRING: &str = "expiring";

/// The collections that have fields. `places` is a geospatial index, and `sketch` a HyperLogLog.
pub(super) const UNORDERED: [&str; 5] = ["hash", "set", "zset", "places", "sketch"];
pub(super) const FIELDS: [&str; 2] = ["f", "g"];

/// The other keys that all clients use. `slot` is a list of at most one element, so that a pop takes its whole value.
const OTHERS: [&str; 4] = ["stream", "list", "slot", EXPIRING];

/// The channel is a list of the messages that were published.
pub(super) const CHANNEL: &str = "channel";

/// The number of the first part that only stands for an order between requests.
const ORDER_FROM: u64 = 10_000;

/// The keys that all clients use.
pub(super) fn shared() -> impl Iterator<Item = &'static str> {
    STRINGS.into_iter().chain(UNORDERED).chain(OTHERS)
}

/// The key that only this client writes, and through which it moves values. Others count it.
pub(super) fn own(client: u32) -> String {
    format!("own:{client}")
}

/// The first part of a key.
pub(super) fn part(name: &str) -> Key {
    let own =
        name.strip_prefix("own:").and_then(|client| client.parse().ok()).map(|client: usize| 100 + client);
    let place = own.or_else(|| shared().chain([CHANNEL]).position(|known| known == name));
    Key((place.expect("it is a key of the workload") * FIELDS.len()) as u64)
}

/// The part of a field.
pub(super) fn field(name: &str, field: &str) -> Key {
    Key(part(name).0 + FIELDS.iter().position(|known| *known == field).expect("it is a field") as u64)
}

/// All parts of a key.
pub(super) fn parts(name: &str) -> Vec<Key> {
    if UNORDERED.contains(&name) { FIELDS.map(|it| field(name, it)).into() } else { vec![part(name)] }
}

/// The part that a transaction writes so that others can follow it.
pub(super) fn order_after(transaction: usize) -> Key {
    Key(ORDER_FROM + transaction as u64)
}

/// What the numbers in a verdict of the checker mean.
pub(super) fn legend() -> String {
    let names: Vec<String> =
        shared().chain([CHANNEL]).map(|name| format!("{} {name}", part(name).0)).collect();
    format!(
        "Keys: {}; those of clients from {} on. Key {ORDER_FROM} + N orders requests behind TN: the next one of its \
         connection, and those that were told a later time.",
        names.join(", "),
        part("own:0").0
    )
}
