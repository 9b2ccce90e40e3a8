//! Hashes: fields with values.
//!
//! A hash is a [collection](crate::collection) whose sequence 0, in any order, has one entry for each field. The key
//! of the entry is the field, and its value is the field's value. Sequence 1 is empty. These bytes are stored.

mod change;
mod read;

use crate::collection::{Collection, Entry, Order, SEQUENCES, Sequence};

pub(crate) use change::{hdel, hgetdel, hincrby, hincrbyfloat, hmset, hset, hsetnx};
pub(crate) use read::{hexists, hget, hgetall, hkeys, hlen, hmget, hrandfield, hscan, hstrlen, hvals};

/// The fields with their values.
pub(crate) const FIELDS: Sequence = Sequence { number: 0, order: Order::Any };

/// The orders of the sequences of a hash.
pub(crate) const ORDERS: [Order; SEQUENCES] = [FIELDS.order, Order::Any];

/// Valkey keeps a hash in a listpack up to so many fields, and up to this length of a field or value.
const LISTPACK_FIELDS_MAX: usize = 512;
const LISTPACK_STRING_BYTES_MAX: usize = 64;

/// Number of fields.
pub(crate) fn length(collection: Collection<'_>) -> usize {
    collection.len(FIELDS)
}

/// The encoding that Valkey would give a new hash with these fields.
pub(crate) fn encoding(collection: Collection<'_>) -> &'static str {
    let is_short = |entry: Entry<'_>| entry.key.len().max(entry.value.len()) <= LISTPACK_STRING_BYTES_MAX;
    let is_small = length(collection) <= LISTPACK_FIELDS_MAX
        && collection.all(FIELDS).all(|entry| entry.is_ok_and(is_short));
    if is_small { "listpack" } else { "hashtable" }
}
