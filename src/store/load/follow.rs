//! What the follower of a mirror does with its store beyond applying groups: it replaces cells, and compares digests.
//!
//! Invariant: a follower refuses nothing for memory, and its journal gets every change.

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::cell::Cell;
use crate::compare::hash_of;
use crate::load::{Followed, Loader, Purpose};
use crate::peer_cell::describe;
use crate::{CellPage, Garbage, Records, Store};
use annulus_core::config::mirror::DIGESTED_BYTES;
use annulus_core::protocol::record::Record;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{KeyHash, Stamp, Token, TokenSpan, WallTime};

impl<'s> Loader<'s> {
    /// Goes on applying the groups of a primary. Records of keys from the token `missing_from` on are skipped, because
    /// their page of a copy is still to come.
    #[must_use]
    pub fn following(store: &'s Store, followed: Followed, missing_from: Option<Token>) -> Self {
        let Followed { latest, unpatched } = followed;
        let purpose = Purpose::Following { missing_from, garbage: Vec::new() };
        Self { latest, unpatched, ..Self::for_purpose(store, purpose) }
    }

    /// Has a new loader change only the keys of a page, because the others have had the next groups already.
    pub fn confine_to_page(&mut self, span: TokenSpan) {
        seeded_bug!(PassingFlushRepeated => return);
        self.purpose = Purpose::CompletingPage(span);
    }

    /// Ends a batch. Also returns the cells that flushes have removed.
    #[must_use]
    pub fn pause(self) -> (Followed, Vec<Garbage>) {
        self.store.table.note_issued(self.latest);
        let garbage = match self.purpose {
            Purpose::Following { garbage, .. } => garbage,
            Purpose::Starting { .. } | Purpose::CompletingPage(_) | Purpose::Selecting(_) => Vec::new(),
        };
        (Followed { latest: self.latest, unpatched: self.unpatched }, garbage)
    }

    /// Removes the cell of a key, whatever its version.
    pub fn discard(&mut self, key: &[u8]) {
        let stamp = self.store.inspect(self.store.hash(key), key, |cell| Some(cell?.version.stamp));
        stamp.into_iter().for_each(|stamp| self.remove(key, stamp));
    }
}

impl Followed {
    /// Forgets the patches that have lacked their base, when the store is emptied.
    pub fn forget_keys(&mut self) {
        seeded_bug!(MissingBaseOutlivesStore => return);
        self.unpatched.clear();
    }

    /// Has new cells get versions above all that a primary has issued, when this node becomes the primary.
    pub fn end(&mut self, store: &Store) {
        store.table.note_latest(std::mem::take(self).latest);
    }
}

fn and_cell(digest: u64, token: Token, cell: &Cell) -> u64 {
    let value = cell.value();
    let ends =
        [&value[..value.len().min(DIGESTED_BYTES)], &value[value.len().saturating_sub(DIGESTED_BYTES)..]];
    let seed =
        hash_of(KeyHash(token.0), cell) ^ value.len() as u64 ^ cell.expires_at().map_or(0, |at| at.0 << 20);
    digest.wrapping_add(ends.into_iter().fold(seed, |seed, end| xxh3_64_with_seed(end, seed)))
}

impl Store {
    /// Has later snapshots say that keys were removed until this time. The cells of a copy show no removal, so an undo
    /// would take them for the state of an earlier time.
    pub fn assume_removals_before(&self, time: WallTime) {
        seeded_bug!(CopyUndated => return);
        self.table.notes.note_issued(0, Stamp::at(time));
    }

    /// Adds the cell of a key to `records`, if there is one.
    pub fn record_key(&self, key: &[u8], records: &mut Records) {
        self.table.read(self.hash(key), key, |cell| {
            if let Some(cell) = cell {
                records.push_shared(&Record::Stored { key, cell: describe(cell) }, cell.shareable());
            }
        });
    }

    /// The tokens and the digest of a shard, whose number is taken modulo the number of shards. `while_locked` runs
    /// before any of its cells can change. `None` if the shard is being written, which may take long.
    pub fn digest_shard(&self, shard: usize, while_locked: impl FnOnce()) -> Option<(TokenSpan, u64)> {
        let (shard, mut digest) = (shard % self.table.shards(), 0);
        let is_read = self.table.try_for_each(shard, |cells| {
            while_locked();
            digest = cells.fold(0, |digest, (token, cell)| and_cell(digest, token, &cell));
        });
        is_read.then(|| {
            (TokenSpan { first: self.table.first_token(shard), last: self.table.last_token(shard) }, digest)
        })
    }

    /// A page with the cells from `first` on, a whole shard at a time, until it has `bytes_max` bytes or a shard is
    /// being written. Also returns the first token that was not read; `None` at the end of the ring.
    #[must_use]
    pub fn record_shards(&self, first: Token, bytes_max: usize) -> (CellPage, Option<Token>) {
        let mut page = self.empty_page();
        let unread = (self.table.shard_of(first)..self.table.shards()).find(|shard| {
            page.bytes() >= bytes_max
                || !self.table.try_for_each(*shard, |cells| cells.for_each(|(_, cell)| page.push_cell(&cell)))
        });
        (page, unread.map(|shard| self.table.first_token(shard)))
    }

    /// The same digest for any tokens, in a store that does not change meanwhile.
    #[must_use]
    pub fn digest_span(&self, span: TokenSpan) -> u64 {
        let mut digest = 0;
        for shard in self.table.shard_of(span.first)..=self.table.shard_of(span.last) {
            self.table.for_each(shard, |cells| {
                let within = cells.filter(|(token, _)| (span.first..=span.last).contains(token));
                digest = within.fold(digest, |digest, (token, cell)| and_cell(digest, token, &cell));
            });
        }
        digest
    }
}
