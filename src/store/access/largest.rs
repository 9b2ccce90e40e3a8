//! Finds the largest keys without a walk through all cells.
//!
//! Invariant: no cell of a shard with [`LARGE_BYTES_MIN`] or more is larger than the shard's note. Writers only raise
//! the note, and a walk sets it to what it has found. So the shards are walked by their notes, until no other can have
//! a larger key. A shard that is being written is left out.

use std::cmp::Reverse;

use crate::Store;
use crate::config::LARGE_BYTES_MIN;
use annulus_core::types::ValueType;

/// A search for the largest keys ends after so many cells.
const LARGEST_WALKED_MAX: usize = 200_000;

/// A stored key, with its type and the length of its name and value.
type LargeCell = (Vec<u8>, ValueType, usize);

impl Store {
    /// The `count` largest keys of the databases that have at least [`LARGE_BYTES_MIN`], the largest first.
    #[must_use]
    pub fn largest_keys(&self, count: usize) -> Vec<LargeCell> {
        let noted = (0..self.table.shards()).map(|shard| (self.table.notes.largest(shard), shard));
        let mut shards: Vec<_> = noted.filter(|(bytes, _)| *bytes >= LARGE_BYTES_MIN).collect();
        shards.sort_unstable_by_key(|(bytes, _)| Reverse(*bytes));
        let mut found = Vec::<LargeCell>::new();
        let mut walked = 0;
        for (noted, shard) in shards {
            // A note counts the spare room of a cell too, so keys of nearly the same size may be left out.
            let is_complete = found.get(count - 1).is_some_and(|(.., least)| *least >= noted / 4 * 3);
            if is_complete || walked > LARGEST_WALKED_MAX {
                break;
            }
            self.table.try_for_each(shard, |cells| {
                let mut largest = 0;
                for (_, cell) in cells.inspect(|_| walked += 1).filter(|(_, cell)| !cell.is_dead()) {
                    let bytes = cell.key().len() + cell.value().len();
                    largest = largest.max(cell.charged_bytes());
                    if bytes >= LARGE_BYTES_MIN && cell.space().is_database() {
                        let place = found.partition_point(|(.., other)| *other >= bytes);
                        if place < count {
                            found.insert(place, (cell.key().into(), cell.value_type(), bytes));
                            found.truncate(count);
                        }
                    }
                }
                self.table.notes.set_largest(shard, largest);
            });
        }
        found
    }
}
