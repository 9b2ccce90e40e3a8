//! The counts of uses on their way from the primary of a mirror, which sees all reads, to its followers.
//!
//! Invariant: counts are hints, so nothing here waits for a lock, and a shard that is locked is left out. Reads go on
//! meanwhile. A key is named by a part of its hash, in a word whose low bits are its count.

use crate::cache::pressure::Cache;
use crate::cell::USES_MAX;
use annulus_core::types::{KeyHash, TokenSpan};

const COUNT_MASK: u32 = USES_MAX as u32;

/// The word of a key, without a count.
const fn name_of(hash: KeyHash) -> u32 {
    hash.0 as u32 & !COUNT_MASK
}

/// The counts of the keys with some tokens.
#[derive(Debug)]
pub struct ShownUses {
    /// The tokens.
    pub span: TokenSpan,
    /// A word of four bytes for each key that was used.
    pub words: Vec<u8>,
    /// The number of shards and cells that were passed for it.
    pub steps: usize,
}

impl Cache<'_> {
    /// The counts in the shards from `next_shard` on, until they have taken `steps` or a shard is locked. Advances
    /// `next_shard`. `None` if no shard was read, or this store evicts nothing.
    #[must_use]
    pub fn shown_uses(self, next_shard: &mut usize, steps: usize) -> Option<ShownUses> {
        if !self.store.evictor.evicts() || self.store.memory.limits().0 == i64::MAX {
            return None;
        }
        let table = &self.store.table;
        let mut shown = None::<ShownUses>;
        for index in *next_shard % table.shards()..table.shards() {
            *next_shard = index + 1;
            let Some(shard) = table.try_reading(index) else { break };
            let span = TokenSpan { first: table.first_token(index), last: table.last_token(index) };
            let shown = shown.get_or_insert(ShownUses { span, words: Vec::new(), steps: 0 });
            for cell in shard.cells().filter(|cell| cell.uses() > 0) {
                shown
                    .words
                    .extend((name_of(self.store.hash(cell.key())) | u32::from(cell.uses())).to_le_bytes());
            }
            shown.span.last = span.last;
            shown.steps = shown.steps + 1 + shard.len();
            if shown.steps >= steps {
                break;
            }
        }
        shown
    }

    /// Gives the keys with these tokens the counts that `words` has for them, and the others none.
    pub fn adopt_uses(self, span: TokenSpan, words: &[u8]) {
        let mut words: Vec<u32> = words.as_chunks().0.iter().copied().map(u32::from_le_bytes).collect();
        words.sort_unstable();
        let shards = self.store.table.shard_of(span.first)..=self.store.table.shard_of(span.last);
        for shard in shards.filter_map(|index| self.store.table.try_reading(index)) {
            for found in shard.slots().filter(|found| !found.cell.is_dead()) {
                let hash = self.store.hash(found.cell.key());
                let word = words.get(words.partition_point(|word| *word < name_of(hash)));
                let word = word.filter(|word| *word & !COUNT_MASK == name_of(hash));
                let uses = word.map_or(0, |word| (word & COUNT_MASK) as u8);
                if uses != found.cell.uses() && (span.first..=span.last).contains(&hash.token()) {
                    found.set_uses(uses);
                }
            }
        }
    }
}
