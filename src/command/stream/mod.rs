//! The commands of streams, which are refused so far.

use crate::collection::Collection;
use crate::command::CommandError;
use crate::command::collections::{Call, refusal};

pub(crate) use {
    refuse as xack, refuse as xadd, refuse as xautoclaim, refuse as xclaim, refuse as xdel, refuse as xgroup,
    refuse as xinfo, refuse as xlen, refuse as xpending, refuse as xrange, refuse as xread,
    refuse as xreadgroup, refuse as xrevrange, refuse as xsetid, refuse as xtrim,
};

pub(crate) fn refuse(_: &mut Call<'_>) -> Result<(), CommandError> {
    Err(refusal("ERR streams are not offered"))
}

/// The encoding that Valkey would report.
pub(crate) const fn encoding(_: Collection<'_>) -> &'static str {
    "listpack"
}
