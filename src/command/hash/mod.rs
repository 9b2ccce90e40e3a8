//! The commands of hashes, which are refused so far.

use crate::collection::Collection;
use crate::command::CommandError;
use crate::command::collections::{Call, refusal};

pub(crate) use {
    refuse as hdel, refuse as hexists, refuse as hget, refuse as hgetall, refuse as hgetdel,
    refuse as hincrby, refuse as hincrbyfloat, refuse as hkeys, refuse as hlen, refuse as hmget,
    refuse as hmset, refuse as hrandfield, refuse as hscan, refuse as hset, refuse as hsetnx,
    refuse as hstrlen, refuse as hvals,
};

pub(crate) fn refuse(_: &mut Call<'_>) -> Result<(), CommandError> {
    Err(refusal("ERR hashes are not offered"))
}

/// The encoding that Valkey would report.
pub(crate) const fn encoding(_: Collection<'_>) -> &'static str {
    "listpack"
}
