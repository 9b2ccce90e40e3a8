//! The commands of lists, which are refused so far.

use crate::collection::Collection;
use crate::command::CommandError;
use crate::command::collections::{Call, refusal};

pub(crate) use {
    refuse as blmove, refuse as blmpop, refuse as blpop, refuse as brpop, refuse as brpoplpush,
    refuse as lindex, refuse as linsert, refuse as llen, refuse as lmove, refuse as lmpop, refuse as lpop,
    refuse as lpos, refuse as lpush, refuse as lpushx, refuse as lrange, refuse as lrem, refuse as lset,
    refuse as ltrim, refuse as rpop, refuse as rpoplpush, refuse as rpush, refuse as rpushx,
};

pub(crate) fn refuse(_: &mut Call<'_>) -> Result<(), CommandError> {
    Err(refusal("ERR lists are not offered"))
}

/// The encoding that Valkey would report.
pub(crate) const fn encoding(_: Collection<'_>) -> &'static str {
    "listpack"
}
