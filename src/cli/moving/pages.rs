//! Lists the keys of a database in pages that are as long as is safe, because each takes round trips.
//!
//! Invariant: the length of a page follows from the pages before it. Long names come in short pages, and so do keys
//! that take long to compare, so that the progress is reported and no connection is idle for long.

use std::time::{Duration, Instant};

use super::server::Session;
use crate::clock::now;
use crate::output::CliError;
use annulus_client::CommandReply;

/// The first page has so many keys, and so has one after a slow page.
const COUNT_LOW: usize = 500;

/// A longer page would delay the other clients of a server by several milliseconds.
const COUNT_MAX: usize = 4000;

const NAMES_BYTES_HIGH: usize = 1 << 20;

/// Pages grow while they follow each other within this time.
const QUICK: Duration = Duration::from_secs(1);

/// A reply of SCAN.
pub(super) struct Page {
    reply: CommandReply,
    count: usize,
    asked_at: Instant,
}

impl Page {
    pub(super) fn first(session: &mut Session) -> Result<Self, CliError> {
        Self::at(session, b"0", COUNT_LOW)
    }

    /// `None` after the last page.
    pub(super) fn next(&self, session: &mut Session) -> Result<Option<Self>, CliError> {
        let cursor = self.reply.item(0).bytes();
        let wanted = if now() < self.asked_at + QUICK { COUNT_MAX.min(2 * self.count) } else { COUNT_LOW };
        let name_bytes = self.keys().map(<[u8]>::len).sum::<usize>() / self.keys().len().max(1);
        let count = (NAMES_BYTES_HIGH / (name_bytes + 1)).clamp(1, wanted);
        (cursor != b"0").then(|| Self::at(session, cursor, count)).transpose()
    }

    fn at(session: &mut Session, cursor: &[u8], count: usize) -> Result<Self, CliError> {
        let asked_at = now();
        let reply = session.ask(&[b"SCAN", cursor, b"COUNT", count.to_string().as_bytes()])?;
        Ok(Self { reply, count, asked_at })
    }

    pub(super) fn keys(&self) -> impl ExactSizeIterator<Item = &[u8]> {
        self.reply.item(1).items().iter().map(CommandReply::bytes)
    }
}
