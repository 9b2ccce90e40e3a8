//! Hashes: fields with values.
//!
//! A hash is a [collection](annulus_value::collection) whose sequence 0, in any order, has one entry for each field.
//! The key of the entry is the field, and its value is the field's value. Sequence 1 has the [expiry times](times) of
//! fields, and is empty if none has one. These bytes are stored.

mod change;
mod expire;
mod live;
mod options;
mod read;

use annulus_value::collection::{Collection, Entry};
pub use annulus_value::hash::times;

pub(crate) use annulus_value::hash::FIELDS;
pub(crate) use change::{hdel, hgetdel, hincrby, hincrbyfloat, hmset, hset, hsetnx};
pub(crate) use expire::{
    hexpire, hexpireat, hexpiretime, hgetex, hpersist, hpexpire, hpexpireat, hpexpiretime, hpttl, hsetex,
    httl,
};
pub(crate) use live::value;
pub(crate) use read::{hexists, hget, hgetall, hkeys, hlen, hmget, hrandfield, hscan, hstrlen, hvals};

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
        && !times::has_any(collection)
        && collection.all(FIELDS).all(|entry| entry.is_ok_and(is_short));
    if is_small { "listpack" } else { "hashtable" }
}
