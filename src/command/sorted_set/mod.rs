//! The commands of sorted sets, which are refused so far.

use crate::collection::Collection;
use crate::command::CommandError;
use crate::command::collections::{Call, refusal};

pub(crate) use {
    refuse as bzmpop, refuse as bzpopmax, refuse as bzpopmin, refuse as zadd, refuse as zcard,
    refuse as zcount, refuse as zdiff, refuse as zdiffstore, refuse as zincrby, refuse as zinter,
    refuse as zintercard, refuse as zinterstore, refuse as zlexcount, refuse as zmpop, refuse as zmscore,
    refuse as zpopmax, refuse as zpopmin, refuse as zrandmember, refuse as zrange, refuse as zrangebylex,
    refuse as zrangebyscore, refuse as zrangestore, refuse as zrank, refuse as zrem,
    refuse as zremrangebylex, refuse as zremrangebyrank, refuse as zremrangebyscore, refuse as zrevrange,
    refuse as zrevrangebylex, refuse as zrevrangebyscore, refuse as zrevrank, refuse as zscan,
    refuse as zscore, refuse as zunion, refuse as zunionstore,
};

pub(crate) fn refuse(_: &mut Call<'_>) -> Result<(), CommandError> {
    Err(refusal("ERR sorted sets are not offered"))
}

/// The encoding that Valkey would report.
pub(crate) const fn encoding(_: Collection<'_>) -> &'static str {
    "listpack"
}
