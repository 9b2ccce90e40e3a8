//! Reads the cells of ranges page by page, in token order, for a recovery, a rebalance or a snapshot.
//!
//! Invariant: a cell that exists from the first page to the last is visited, including dead ones. A page locks one
//! shard after another, each only while its cells are visited. It may leave out cells of which the receiver has
//! shown by a digest that it holds the same versions.

use crate::cell::peer_cell::describe;
use crate::cell::{Cell, CellRef};
use crate::config::{RECOVERY_PAGE_BYTES, SHARDS_PER_PAGE};
use crate::replica::compare::hash_of;
use crate::{CellPage, Store};
use annulus_core::cells::cell::Cell as PeerCell;
use annulus_core::cells::ranges::SpanDigest;
use annulus_core::config::SPAN_DIGESTS_MAX;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::space::{Space, Spaces};
use annulus_core::types::{KeyHash, Stamp, Token, TokenSpan, ValueType, Version};

/// Bytes of keys and values that one digest covers, approximately. It takes 16 bytes itself, and if one of its cells
/// differs, all are sent.
const DIGESTED_SPAN_BYTES: usize = 2 << 10;

/// Cells that the sender of a request looks at, approximately …
const DIGESTED_CELLS_MAX: usize = 4 << 10;

/// … and those that a source looks at for a page.
const PAGE_CELLS_MAX: usize = 4 * DIGESTED_CELLS_MAX;

/// The end of the ring.
const LAST: Token = Token(u64::MAX);

/// A digest with one more cell.
fn and_cell(digest: u64, token: Token, cell: &Cell) -> u64 {
    digest.wrapping_add(hash_of(KeyHash(token.0), cell))
}

/// Reads many cells of a store, for snapshots, copies and comparisons.
#[derive(Clone, Copy)]
pub struct BulkReader<'s> {
    pub(crate) store: &'s Store,
}

impl Store {
    /// Reads many cells of this store, for snapshots, copies and comparisons.
    #[inline(always)]
    #[must_use]
    pub const fn bulk(&self) -> BulkReader<'_> {
        BulkReader { store: self }
    }
}

impl BulkReader<'_> {
    /// Passes the spans to `changed` in which cells have changed since the last call. It knows of stored cells only if
    /// the journal has recorded them, or they were loaded from the commit log.
    pub fn take_changed(self, changed: impl FnMut(TokenSpan)) {
        let shards =
            (0..self.store.table.shards()).filter(|shard| self.store.table.notes.take_changed(*shard));
        let span = |shard| TokenSpan {
            first: self.store.table.first_token(shard),
            last: self.store.table.last_token(shard),
        };
        shards.map(span).for_each(changed);
    }

    /// The values of a space that never expire, and whose keys are `wanted`.
    pub fn lasting_values(self, space: Space, wanted: impl Fn(&[u8]) -> bool) -> Vec<Vec<u8>> {
        let mut values = Vec::new();
        for shard in
            (0..self.store.table.shards()).filter(|shard| !self.store.table.lacks(*shard, None, space.into()))
        {
            self.store.table.for_each_in(shard, None, space.into(), |cells| {
                let cells = cells.filter(|(_, cell)| cell.never_expires() && wanted(cell.key()));
                values.extend(cells.map(|(_, cell)| cell.value().to_vec()));
            });
        }
        values
    }

    /// Whether `holds` for any value of this type in the databases. It is called without a lock, and at no one moment.
    pub fn has_value(self, value_type: ValueType, holds: impl Fn(&[u8]) -> bool) -> bool {
        (0..self.store.table.shards()).any(|shard| {
            let mut values = Vec::new();
            self.store.table.for_each_in(shard, None, Spaces::DATABASES, |cells| {
                for (_, cell) in cells.filter(|(_, cell)| cell.value_type() == value_type) {
                    values.push(cell.shareable().share(cell.value()));
                }
            });
            values.iter().any(|value| holds(value))
        })
    }

    /// The highest stamp of a cell that was removed without a tombstone.
    #[must_use]
    pub fn removed_until(self) -> Stamp {
        self.store.table.notes.all_removed()
    }

    /// Visits the cells from `from` on whose tokens are wanted, until `visit` returns `false`. Cells with the same
    /// token are never separated. Returns the token to continue from; `None` at the end of the ring.
    pub fn stream(
        self,
        from: Token,
        wants: impl Fn(Token) -> bool,
        visit: impl FnMut(&[u8], PeerCell<'_>) -> bool,
    ) -> Option<Token> {
        self.stream_missing(from, &[], wants, visit)
    }

    /// A page of about `bytes_max` bytes with the cells of `span` as [`Self::stream`] visits them. Also returns the
    /// token to continue from, and the number of cells.
    pub fn record_page(self, span: TokenSpan, bytes_max: usize) -> (CellPage, Option<Token>, u64) {
        let wants = |token| token <= span.last;
        let mut page = self.store.captures().empty_page();
        let mut cells = 0;
        let last = self.in_order(span.first, LAST, PAGE_CELLS_MAX, wants, |_, cell| {
            page.push_cell_as(cell, self.store.journal().as_saved(cell.key(), describe(cell)));
            cells += 1;
            page.bytes() < bytes_max
        });
        (page, last.0.checked_add(1).map(Token), cells)
    }

    /// Streams cells without the spans in `held` that have the same cells here. It ends with the last of them.
    pub fn stream_missing(
        self,
        from: Token,
        held: &[SpanDigest],
        wants: impl Fn(Token) -> bool,
        mut visit: impl FnMut(&[u8], PeerCell<'_>) -> bool,
    ) -> Option<Token> {
        let place_of = |token| held.partition_point(|span| span.last < token);
        let mut digests = vec![0; held.len()];
        let mut last = held.last().map_or(LAST, |span| span.last);
        if let Some(filled) = held.iter().rfind(|span| span.digest != 0) {
            // Bytes that differ before the present span, and those of that span. More than a page is not compared.
            let mut place = 0;
            let mut differing_bytes = 0;
            let mut span_bytes = 0;
            let compared = self.in_order(from, filled.last, PAGE_CELLS_MAX, &wants, |token, cell| {
                if token > held[place].last {
                    differing_bytes += if digests[place] == held[place].digest { 0 } else { span_bytes };
                    place = place_of(token);
                    span_bytes = 0;
                }
                let has_room = differing_bytes + span_bytes < RECOVERY_PAGE_BYTES;
                digests[place] = and_cell(digests[place], token, cell);
                span_bytes += cell.key().len() + describe(cell).value().len();
                has_room
            });
            last = if compared < filled.last { compared } else { last };
        }
        seeded_bug!(HeldNotCompared => let digests = held.iter().map(|span| span.digest).collect());
        let is_held = |place: usize| {
            held.get(place).is_some_and(|span| span.digest != 0 && span.digest == digests[place])
        };
        let is_missing = |token| !is_held(place_of(token)) && wants(token);
        let visit = |_, cell: &Cell| visit(cell.key(), describe(cell));
        self.in_order(from, last, PAGE_CELLS_MAX, is_missing, visit).0.checked_add(1).map(Token)
    }

    /// The version of the cell with this token, if there is only one.
    #[must_use]
    pub fn version_at(self, token: Token) -> Option<Version> {
        let mut cells = Vec::new();
        self.in_order(
            token,
            token,
            DIGESTED_CELLS_MAX,
            |it| it == token,
            |_, cell| {
                cells.push(cell.version());
                true
            },
        );
        if let [version] = cells[..] { Some(version) } else { None }
    }

    /// Digests of the next cells from `from` on whose tokens are wanted, for [`Self::stream_missing`] on another node.
    pub fn span_digests(self, from: Token, wants: impl Fn(Token) -> bool) -> Vec<SpanDigest> {
        let mut spans = Vec::<SpanDigest>::new();
        let mut bytes = 0;
        let last = self.in_order(from, LAST, DIGESTED_CELLS_MAX, wants, |token, cell| {
            let open = spans.pop_if(|span| bytes < DIGESTED_SPAN_BYTES || span.last == token);
            bytes = open.map_or(0, |_| bytes) + cell.key().len() + describe(cell).value().len();
            spans.push(SpanDigest {
                last: token,
                digest: and_cell(open.map_or(0, |span| span.digest), token, cell),
            });
            spans.len() + 1 < SPAN_DIGESTS_MAX
        });
        if spans.last().is_none_or(|span| span.last < last) {
            spans.push(SpanDigest { last, digest: 0 });
        }
        spans
    }

    /// Visits the wanted cells of a span in the order of their tokens, until `visit` returns `false` or about
    /// `cells_max` cells were looked at. Returns the token up to which all were visited.
    fn in_order(
        self,
        from: Token,
        last: Token,
        cells_max: usize,
        wants: impl Fn(Token) -> bool,
        mut visit: impl FnMut(Token, &Cell) -> bool,
    ) -> Token {
        let mut seen = 0;
        let mut reached = last;
        for shard in (self.store.table.shard_of(from)..=self.store.table.shard_of(last)).take(SHARDS_PER_PAGE)
        {
            let mut enough_at = None;
            reached = self.store.table.last_token(shard).min(last);
            self.store.table.for_each(shard, |cells| {
                let wanted =
                    |(token, _): &(Token, CellRef<'_>)| (from..=last).contains(token) && wants(*token);
                let mut cells: Vec<_> = cells.inspect(|_| seen += 1).filter(wanted).collect();
                cells.sort_unstable_by_key(|&(token, _)| token);
                for (token, cell) in cells {
                    if enough_at.is_some_and(|enough_at| enough_at < token) {
                        reached = Token(token.0 - 1);
                        break;
                    }
                    if !visit(token, &cell) {
                        enough_at.get_or_insert(token);
                    }
                }
            });
            if enough_at.is_some() || seen >= cells_max {
                break;
            }
        }
        reached
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::tests::store;
    use annulus_core::cells::cell::Content;
    use annulus_core::types::{Stamp, Version, WallTime, WriterId};

    #[test]
    fn pages_have_all_that_the_receiver_lacks_and_little_else() {
        const KEYS: u32 = 30_000;
        let put = |store: &Store, key: u32, stamp| {
            let key = key.to_le_bytes();
            let version = Version { stamp: Stamp(stamp), writer: WriterId(1) };
            let cell = PeerCell { version, content: Content::string(&[0; 252], None) };
            store
                .replica()
                .merge_streamed(store.hash(&key), &key, cell, WallTime(0))
                .expect("there is no limit");
        };
        // Of so many keys, the receiver lacks one and has an older version of another.
        for period in [1, 3, 1000, KEYS] {
            let source = store(64, None);
            let receiver = store(1024, None);
            (0..KEYS).for_each(|key| put(&source, key, 2));
            (0..KEYS)
                .filter(|key| key % period > 0)
                .for_each(|key| put(&receiver, key, (key % period).min(2).into()));
            let mut sent = BTreeSet::new();
            let mut next = Some(Token(0));
            while let Some(from) = next {
                let held = receiver.bulk().span_digests(from, |_| true);
                assert!(held.len() <= SPAN_DIGESTS_MAX);
                next = source.bulk().stream_missing(
                    from,
                    &held,
                    |_| true,
                    |key, _| {
                        assert!(sent.insert(u32::from_le_bytes(key.try_into().unwrap())), "it is sent once");
                        sent.len() % 500 != 0
                    },
                );
            }
            let lacking: BTreeSet<u32> = (0..KEYS).filter(|key| key % period < 2).collect();
            assert!(
                sent.is_superset(&lacking) && sent.len() <= 9 * lacking.len(),
                "{period}: {}",
                sent.len()
            );
        }
    }
}
