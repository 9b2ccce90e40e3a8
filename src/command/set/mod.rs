//! The commands of sets, which are refused so far.

use crate::collection::Collection;
use crate::command::CommandError;
use crate::command::collections::{Call, refusal};

pub(crate) use {
    refuse as sadd, refuse as scard, refuse as sdiff, refuse as sdiffstore, refuse as sinter,
    refuse as sintercard, refuse as sinterstore, refuse as sismember, refuse as smembers,
    refuse as smismember, refuse as smove, refuse as spop, refuse as srandmember, refuse as srem,
    refuse as sscan, refuse as sunion, refuse as sunionstore,
};

pub(crate) fn refuse(_: &mut Call<'_>) -> Result<(), CommandError> {
    Err(refusal("ERR sets are not offered"))
}

/// The encoding that Valkey would report.
pub(crate) const fn encoding(_: Collection<'_>) -> &'static str {
    "listpack"
}
