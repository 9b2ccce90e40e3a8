//! Tells which key a sampled request uses.
//!
//! Invariant: a request is parsed with the hash of its key's name, which is that of the stored key only in database 0.
//! The difference is made up here, for the few requests that are sampled, and before any of the turn has run.

use crate::worker::batch::{Batch, Kind, Source};
use crate::worker::connections::Connections;
use annulus_command::spec::entry;
use annulus_core::protocol::resp::request::Arguments;
use annulus_core::space::Space;
use annulus_core::types::KeyHash;

/// The hash of the first stored key of the request with this index. `arena` is the worker's input buffer.
#[cold]
pub(super) fn stored_hash(
    batch: &Batch,
    index: usize,
    arena: &[u8],
    connections: &Connections,
    seed: u64,
) -> Option<KeyHash> {
    let (request, span) =
        (&batch.requests[index], &batch.spans[batch.spans.partition_point(|it| it.end <= index)]);
    let connection = connections.slab.get(span.connection)?;
    let (Kind::Command(id), database) = (request.kind, connection.session.database()) else {
        return request.hash;
    };
    if database == Space::DEFAULT {
        return request.hash;
    }
    let input =
        if let Source::Arena(start) = span.source { &arena[start..] } else { connection.input.bytes() };
    let list = &batch.arguments[request.first_argument..request.end_argument];
    let name =
        Arguments::new(&input[request.start..], &batch.scratch, list).get(entry(id).keys.first?.get())?;
    Some(KeyHash::of(&database.key(name), seed))
}
