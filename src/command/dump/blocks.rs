//! DUMPBLOCKS: copies a value that is too long for one reply, although it keeps changing.
//!
//! Invariant: the node remembers nothing between calls. The client sends the digests of the blocks that it has, and
//! gets the blocks that differ. If one call begins at block 0 and reaches the end, the client has the value exactly as
//! it was during that call. A command changes few blocks of a collection, so the client catches up.

use xxhash_rust::xxh3::xxh3_64;

use crate::collections::refusal;
use crate::parse::integer;
use crate::{CommandError, Reply};
use annulus_core::patch::View;
use annulus_protocol::codec::resp::request::Arguments;
use annulus_value::mutation::Current;

/// The length of each block of a value but the last.
pub const BLOCK_BYTES: usize = 8 << 10;

/// Maximum number of blocks in a reply.
pub const BLOCKS_MAX: usize = 1024;

/// What stands for a block in a request.
pub type Digest = [u8; 8];

pub fn digest(block: &[u8]) -> Digest {
    xxh3_64(block).to_le_bytes()
}

/// The reply: the number of the type, the expiry time or -1, the length of the value, the first block that differs and
/// is not in the reply or -1, and then the number and the bytes of each returned block.
pub(super) fn reply(
    found: Option<(Current<'_>, View<'_>)>,
    arguments: &Arguments<'_>,
) -> Result<Reply<'static>, CommandError> {
    let first = usize::try_from(integer(&arguments[2])?);
    let count = usize::try_from(integer(&arguments[3])?);
    let (Ok(first), Ok(count @ ..=BLOCKS_MAX), (digests, [])) = (first, count, arguments[4].as_chunks())
    else {
        return Err(refusal(format!(
            "ERR expected the number of a block, a count of 0 to {BLOCKS_MAX}, and digests of 8 bytes each"
        )));
    };
    let Some((Current { value_type, expires_at, .. }, value)) = found else { return Ok(Reply::Nil) };
    let block = |number: usize| value.get(number * BLOCK_BYTES..value.len().min((number + 1) * BLOCK_BYTES));
    let blocks =
        (first..value.len().div_ceil(BLOCK_BYTES)).filter_map(|number| Some((number, block(number)?)));
    let mut differing = blocks
        .filter(|(number, block)| digests.get(number - first).is_none_or(|known| *known != digest(block)));
    let returned: Vec<_> = differing.by_ref().take(count).collect();
    let head = [
        value_type as i64,
        expires_at.map_or(-1, |at| i64::try_from(at.0).unwrap_or(i64::MAX)),
        value.len() as i64,
        differing.next().map_or(-1, |(number, _)| number as i64),
    ];
    let returned =
        returned.into_iter().flat_map(|(number, block)| [Reply::Integer(number as i64), Reply::text(block)]);
    Ok(Reply::array(head.map(Reply::Integer).into_iter().chain(returned)))
}
