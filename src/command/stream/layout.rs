//! Where a stream keeps its parts.
//!
//! A stream is a collection whose sequences are both ordered by key. Keys and values consist of numbers, whose
//! encoding keeps their order (`record.rs`), and may end with a name. An id is two numbers.
//!
//! Sequence 0 has the entries: the key is the id, and the value has the fields (`fields.rs`). Sequence 1 is the ledger:
//!
//! | key | value |
//! |---|---|
//! | 0 | the head: a bound of the last id, the highest deleted id, and three counts (`entries.rs`) |
//! | 1 | the table of field names, unless it is empty |
//! | 2, name | a group: its number `g`, its last delivered id, and its count of read entries plus 1, or 0 if unknown |
//! | 3, `g`, 0, name | a consumer: its number `c`, when it was seen, and when it was active plus 1, or 0 if never |
//! | 3, `g`, 1, `c` | the name of the consumer |
//! | 3, `g`, 2, id | a pending entry: `c`, the time of its last delivery, and the number of its deliveries |
//! | 3, `g`, 3, `c`, id | nothing: the key lists the pending entry under its consumer |
//!
//! Invariant: every stream has a head, so one without entries stays a key. Numbers of groups, consumers and pending
//! entries are differences of ranks, and are not stored.

use annulus_value::collection::{Collection, Order, SEQUENCES, Sequence};

/// The order of each sequence of a stream.
pub(crate) const ORDERS: [Order; SEQUENCES] = [Order::Key; SEQUENCES];

pub(super) const ENTRIES: Sequence = Sequence { number: 0, order: ORDERS[0] };
pub(super) const LEDGER: Sequence = Sequence { number: 1, order: ORDERS[1] };

// The first numbers of the keys in the ledger.
pub(super) const HEAD: u8 = 0;
pub(super) const FIELD_NAMES: u8 = 1;
pub(super) const GROUP: u64 = 2;
pub(super) const OF_GROUP: u64 = 3;

/// The name of its form for OBJECT ENCODING.
pub(crate) fn encoding(_: Collection<'_>) -> &'static str {
    "stream"
}

/// Number of entries.
pub(crate) fn length(collection: Collection<'_>) -> usize {
    collection.len(ENTRIES)
}
