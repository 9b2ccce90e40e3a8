//! Looks at the cells of a shard that a cache may evict, and changes nothing.

use super::{Table, sample, signed};
use crate::config::store::SAMPLED_SLOTS_MAX;
use crate::store::cell::Cell;

impl Table {
    /// Bytes of the cells of a shard that `fit`, counted from a slot on until there are `enough`; 0 if it is locked.
    pub(crate) fn evictable_bytes(
        &self,
        index: usize,
        from: usize,
        fit: fn(&Cell) -> bool,
        enough: i64,
    ) -> i64 {
        let Some(shard) = self.lock(index).try_read() else { return 0 };
        let (mut cells, mut bytes) = (sample(&shard, from, usize::MAX, fit), 0);
        while bytes < enough
            && let Some((_, cell)) = cells.next()
        {
            bytes += signed(cell.charged_bytes());
        }
        bytes
    }

    /// Passes the next `count` cells that `fit`, from a slot of a shard on, to `visit` under the shared lock.
    pub(crate) fn sample(
        &self,
        index: usize,
        from: usize,
        fit: fn(&Cell) -> bool,
        count: usize,
        mut visit: impl FnMut(&Cell),
    ) {
        sample(&self.lock(index).read(), from, SAMPLED_SLOTS_MAX, fit)
            .take(count)
            .for_each(|(_, cell)| visit(cell));
    }
}
