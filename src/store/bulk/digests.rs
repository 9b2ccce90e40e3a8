//! The pages and digests with which a mirror's primary copies its store to a follower, and compares the two.

use crate::bulk::pages::BulkReader;
use crate::cell::Cell;
use crate::cell::peer_cell::describe;
use crate::replica::compare::hash_of;
use crate::{CellPage, Records};
use annulus_core::encoding::record::Record;
use annulus_core::types::{KeyHash, Token, TokenSpan};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// A digest covers the length of a value, and so many bytes at each of its ends.
const DIGESTED_BYTES: usize = 2 << 10;

fn and_cell(digest: u64, token: Token, cell: &Cell) -> u64 {
    let value = cell.value();
    let ends =
        [&value[..value.len().min(DIGESTED_BYTES)], &value[value.len().saturating_sub(DIGESTED_BYTES)..]];
    let seed =
        hash_of(KeyHash(token.0), cell) ^ value.len() as u64 ^ cell.expires_at().map_or(0, |at| at.0 << 20);
    digest.wrapping_add(ends.into_iter().fold(seed, |seed, end| xxh3_64_with_seed(end, seed)))
}

impl BulkReader<'_> {
    /// Adds the cell of a key to `records`, if there is one.
    pub fn record_key(self, key: &[u8], records: &mut Records) {
        self.store.table.read(self.store.hash(key), key, |cell| {
            if let Some(cell) = cell {
                records.push_shared(&Record::Stored { key, cell: describe(cell) }, cell.shareable());
            }
        });
    }

    /// The tokens and the digest of a shard, whose number is taken modulo the number of shards. `while_locked` runs
    /// before any of its cells can change. `None` if the shard is being written, which may take long.
    pub fn digest_shard(self, shard: usize, while_locked: impl FnOnce()) -> Option<(TokenSpan, u64)> {
        let shard = shard % self.store.table.shards();
        let mut digest = 0;
        let is_read = self.store.table.try_for_each(shard, |cells| {
            while_locked();
            digest = cells.fold(0, |digest, (token, cell)| and_cell(digest, token, &cell));
        });
        is_read.then(|| {
            (
                TokenSpan {
                    first: self.store.table.first_token(shard),
                    last: self.store.table.last_token(shard),
                },
                digest,
            )
        })
    }

    /// A page with the cells from `first` on, a whole shard at a time, until it has `bytes_max` bytes or a shard is
    /// being written. Also returns the first token that was not read; `None` at the end of the ring.
    #[must_use]
    pub fn record_shards(self, first: Token, bytes_max: usize) -> (CellPage, Option<Token>) {
        let mut page = self.store.captures().empty_page();
        let unread = (self.store.table.shard_of(first)..self.store.table.shards()).find(|shard| {
            page.bytes() >= bytes_max
                || !self
                    .store
                    .table
                    .try_for_each(*shard, |cells| cells.for_each(|(_, cell)| page.push_cell(&cell)))
        });
        (page, unread.map(|shard| self.store.table.first_token(shard)))
    }

    /// The same digest for any tokens, in a store that does not change meanwhile.
    #[must_use]
    pub fn digest_span(self, span: TokenSpan) -> u64 {
        let mut digest = 0;
        for shard in self.store.table.shard_of(span.first)..=self.store.table.shard_of(span.last) {
            self.store.table.for_each(shard, |cells| {
                let within = cells.filter(|(token, _)| (span.first..=span.last).contains(token));
                digest = within.fold(digest, |digest, (token, cell)| and_cell(digest, token, &cell));
            });
        }
        digest
    }
}
