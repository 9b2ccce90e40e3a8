//! Values of any type as bytes: DUMP and RESTORE, and their forms for values that exceed a request or a reply.
//!
//! Invariant: a key is read or written in one atomic step, and bytes from a client are checked before they are stored.

pub mod blocks;
pub mod contents;
pub mod payload;
mod restore;

use crate::cells::Cells;
use crate::config::STEPS_PER_PAYLOAD_BYTE;
use crate::multi_key::Dump;
use crate::parse::{Bounds, Parsed, multi_key, word};
use crate::{CommandError, MultiKey, Reply};
use annulus_protocol::codec::resp::request::Arguments;

use restore::Restoring;
pub use restore::TOO_LARGE;

impl Dump {
    fn parse<'a>(self, arguments: &Arguments<'a>, bounds: &Bounds) -> Parsed<'a> {
        multi_key(MultiKey::Dump(self), self.keys(arguments), arguments, bounds)
    }

    /// Evaluates the command.
    pub fn evaluate(
        self,
        arguments: &Arguments<'_>,
        cells: &mut impl Cells,
        bounds: &Bounds,
    ) -> Result<Reply<'static>, CommandError> {
        match self {
            Self::Whole => {
                let key = word(arguments, 1);
                let bytes = cells.read_view(key, |found| found.map_or(0, |(_, value)| value.len()));
                cells.spend(bytes * STEPS_PER_PAYLOAD_BYTE)?;
                cells.read_view(key, |found| {
                    found.map_or(Ok(Reply::Nil), |(cell, value)| {
                        payload::reply(cell.value_type, value, bounds)
                    })
                })
            }
            Self::Blocks => cells.read_view(word(arguments, 1), |found| blocks::reply(found, arguments)),
            Self::Restore => Restoring::of_payload(arguments, bounds)?.store(&arguments[3], cells, bounds),
            Self::RestoreParts => Restoring::of_parts(arguments)?.store_parts(arguments, cells, bounds),
        }
    }
}

/// DUMP key.
pub fn dump<'a>(arguments: &Arguments<'a>, bounds: &Bounds) -> Parsed<'a> {
    Dump::Whole.parse(arguments, bounds)
}

/// DUMPBLOCKS key first count digests.
pub(crate) fn dumpblocks<'a>(arguments: &Arguments<'a>, bounds: &Bounds) -> Parsed<'a> {
    Dump::Blocks.parse(arguments, bounds)
}

/// RESTORE key ttl payload \[REPLACE\] \[ABSTTL\] \[IDLETIME seconds | FREQ frequency\].
pub(crate) fn restore<'a>(arguments: &Arguments<'a>, bounds: &Bounds) -> Parsed<'a> {
    Dump::Restore.parse(arguments, bounds)
}

/// RESTOREPARTS KEEP|REPLACE unix-time-milliseconds key part \[part …\].
pub(crate) fn restoreparts<'a>(arguments: &Arguments<'a>, bounds: &Bounds) -> Parsed<'a> {
    Dump::RestoreParts.parse(arguments, bounds)
}
