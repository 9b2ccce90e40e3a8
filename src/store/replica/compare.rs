//! The store in anti-entropy rounds: digests and lists of recent cells, and the collection of dead ones.
//!
//! Invariant: a cell that was dropped here is one that every replica of its key had, dead, below the same floor. Shards
//! that have nothing above the requested version are not walked.

use crate::Store;
use crate::cell::peer_cell::{describe, rank};
use crate::cell::{Cell, DeadCellKind};
use crate::expiry::cursor::{Step, Sweeper};
use crate::replica::Replica;
use annulus_core::cells::ComparedCells;
use annulus_core::cells::cell::Cell as PeerCell;
use annulus_core::cells::ranges::{CollectionFloor, SliceDigest};
use annulus_core::types::{KeyHash, Stamp, Token, TokenSpan, WriterId};

/// A process collects so many bytes of dead cells without a record. They are not worth a write to the disk.
const UNRECORDED_BYTES_MAX: u64 = 1 << 20;
/// Nor more than this part of the limit of dead cells, so that a restart finds room for them in a small store too.
const UNRECORDED_PART: u64 = 16;

/// Whether a floor covers a dead cell: every replica may drop it.
fn is_collected(cell: &Cell, floor: CollectionFloor) -> bool {
    cell.version().stamp <= floor.stamp
        && match cell.dead_kind() {
            None => false,
            Some(DeadCellKind::Hollow { expires_at }) => expires_at <= floor.expired,
            Some(DeadCellKind::Tombstone | DeadCellKind::Expired) => true,
        }
}

/// The contribution of a cell to a digest.
pub(crate) fn hash_of(hash: KeyHash, cell: &Cell) -> u64 {
    let rank = rank(cell);
    let WriterId(writer) = rank.version.writer;
    let mut bytes = [0; 21];
    bytes[..8].copy_from_slice(&hash.0.to_le_bytes());
    bytes[8..16].copy_from_slice(&rank.version.stamp.0.to_le_bytes());
    bytes[16..20].copy_from_slice(&writer.to_le_bytes());
    bytes[20] = u8::from(rank.expired);
    KeyHash::of(&bytes, 0).0
}

impl ComparedCells for Store {
    fn fence_clients(&self, until: Stamp) {
        self.floors.raise_fence(until);
    }

    fn lowest_floor(&self, span: TokenSpan) -> Stamp {
        self.floors.lowest(span)
    }

    fn raise_floor(&self, span: TokenSpan, floor: CollectionFloor) {
        self.floors.raise(span, floor);
    }

    fn token(&self, key: &[u8]) -> Token {
        self.hash(key).token()
    }

    fn digest(
        &self,
        span: TokenSpan,
        above: Stamp,
        until: Stamp,
        bits: u8,
        cells_max: usize,
    ) -> Vec<SliceDigest> {
        let shift = u64::BITS - u32::from(bits);
        let first_slice = span.first.0 >> shift;
        let mut digests = Vec::new();
        let mut shard = self.table.shard_of(span.first);
        let mut seen = 0;
        loop {
            let end = self.table.last_token(shard).min(span.last);
            let slices = (end.0 >> shift) - first_slice + 1;
            digests.resize(slices as usize, SliceDigest::default());
            seen += self.table.for_each_above(shard, above, |hash, cell| {
                let token = hash.token();
                let stamp = cell.version().stamp;
                let is_meant = (span.first..=span.last).contains(&token) && stamp <= until;
                if is_meant && !(cell.is_dead() && is_collected(cell, self.floors.of(token))) {
                    let slice = &mut digests[((token.0 >> shift) - first_slice) as usize];
                    slice.cells = slice.cells.saturating_add(1);
                    slice.sum = slice.sum.wrapping_add(hash_of(hash, cell));
                }
            });
            if end == span.last {
                return digests;
            }
            // A digest is complete if the next token belongs to another slice.
            let ends_slice = (end.0 + 1) >> shift != end.0 >> shift;
            if ends_slice && seen >= cells_max {
                return digests;
            }
            // Many arcs in a row may end within slices. The next call then walks this shard again.
            if digests.len() > 1 && seen >= cells_max.saturating_mul(2) {
                digests.pop();
                return digests;
            }
            shard += 1;
        }
    }

    fn list(
        &self,
        span: TokenSpan,
        above: Stamp,
        cells_max: usize,
        mut visit: impl FnMut(&[u8], PeerCell<'_>) -> bool,
    ) -> Option<Token> {
        let mut seen = 0;
        for shard in self.table.shard_of(span.first)..=self.table.shard_of(span.last) {
            let mut cells = Vec::new();
            let mut next = None;
            seen += self.table.for_each_above(shard, above, |hash, cell| {
                let token = hash.token();
                let is_meant = (span.first..=span.last).contains(&token);
                if is_meant && !(cell.is_dead() && is_collected(cell, self.floors.of(token))) {
                    cells.push((token, Box::<[u8]>::from(cell.key()), describe(cell).summary()));
                }
            });
            cells.sort_unstable_by(|one, other| (one.0, &one.1).cmp(&(other.0, &other.1)));
            let mut enough_at = None;
            for (token, key, summary) in cells {
                // Keys with the same token are never separated.
                if enough_at.is_some_and(|enough_at| enough_at < token) {
                    next = Some(token);
                    break;
                }
                if !visit(&key, summary.with(&[])) {
                    enough_at.get_or_insert(token);
                }
            }
            let behind = self.table.last_token(shard);
            if next.is_some() {
                return next;
            }
            if (enough_at.is_some() || seen >= cells_max) && behind < span.last {
                return Some(Token(behind.0 + 1));
            }
        }
        None
    }

    fn store_copy(&self, key: &[u8], cell: PeerCell<'_>) -> bool {
        self.replica().merge_chosen(self.hash(key), key, cell)
    }
}

impl<'s> Replica<'s> {
    /// Drops dead cells up to the collection floors, in some of the sweeper's shards, until about `slots_max` slots
    /// were visited or the whole share. Returns their number.
    ///
    /// Once there were many, the journal gets their removal, because a restart would otherwise load all that the log
    /// has. That is as safe as a snapshot, which lacks them too. A full disk keeps its space for clients' removals.
    pub fn collect(self, sweeper: &mut Sweeper, slots_max: usize) -> u64 {
        let part = self.store.memory().dead_bytes_max().map_or(u64::MAX, |bytes| bytes / UNRECORDED_PART);
        let records = self.store.floors.collected_bytes() > part.min(UNRECORDED_BYTES_MAX)
            && self.store.journal().is_on()
            && self.store.journal().check_space().is_ok();
        let is_due = |shard| self.store.table.notes.dead(shard) > 0;
        sweeper.advance(self.store.shard_count(), slots_max, is_due, |shard, lock_mode| {
            let (swept, table_bytes) = self.store.table.collect(shard, lock_mode, |token, cell| {
                let is_gone = is_collected(cell, self.store.floors.of(token));
                if is_gone && records {
                    self.store.journal().record_dropped(
                        self.store.hash(cell.key()),
                        cell.key(),
                        cell.version().stamp,
                    );
                }
                is_gone
            })?;
            self.store.floors.record_collected(swept.bytes.unsigned_abs());
            self.store.memory.release_dead(-swept.bytes);
            self.store.memory.release(-table_bytes);
            Ok(Step { slots: swept.slots, cells: swept.cells, stopped: false })
        })
    }

    /// Forgets all floors, because this node begins to receive cells: it may lack some below them.
    pub fn forget_floors(self) {
        self.store.floors.forget();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use super::*;
    use crate::tests::store;
    use annulus_core::types::Version;

    #[test]
    fn digests_come_in_short_steps_wherever_the_arcs_of_shards_end() {
        let store = store(4096, None);
        let version = Version { stamp: Stamp(5), writer: WriterId(1) };
        for key in (0..if cfg!(miri) { 100 } else { 20_000_u32 }).map(u32::to_le_bytes) {
            let entry = store.table.entry(store.hash(&key), &key);
            entry.record_written();
            entry.put(Cell::new(version, None, &key, &[], b"v"));
        }
        let digests = |slice: usize, cells_max| {
            let span = TokenSpan { first: Token((slice as u64) << 54), last: Token(u64::MAX) };
            store.digest(span, Stamp(0), Stamp(9), 10, cells_max)
        };
        let whole = digests(0, usize::MAX);
        let mut joined = Vec::new();
        while joined.len() < whole.len() {
            let step = digests(joined.len(), 50);
            assert!(
                !step.is_empty() && step.iter().map(|digest| digest.cells).sum::<u32>() < 130,
                "{step:?}"
            );
            joined.extend(step);
        }
        assert_eq!(joined, whole);
    }

    #[test]
    fn a_cell_that_is_about_to_be_stored_is_waited_for() {
        let store = store(64, None);
        let span = TokenSpan { first: Token(0), last: Token(u64::MAX) };
        let entry = store.table.entry(store.hash(b"k"), b"k");
        std::thread::scope(|scope| {
            let (reported, heard) = mpsc::channel();
            let store = &store;
            scope.spawn(move || reported.send(store.digest(span, Stamp(0), Stamp(9), 12, usize::MAX)));
            assert!(heard.recv_timeout(Duration::from_millis(50)).is_err(), "its shard is locked");
            entry.record_written();
            let version = Version { stamp: Stamp(5), writer: WriterId(1) };
            entry.put(Cell::new(version, None, b"k", &[], b"v"));
            let digests = heard.recv().expect("it ends");
            assert_eq!(digests.iter().map(|digest| digest.cells).sum::<u32>(), 1);
        });
    }
}
