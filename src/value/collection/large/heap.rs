//! Divides a large collection into blocks, and keeps the free ones in lists by their size.
//!
//! Invariant: the blocks cover the value behind its head without a gap. No free block follows another, and the last
//! block is in use. Taking or freeing a block writes a few words, however long the block is.
//!
//! ```text
//! head | free bytes 4 | first block of each list 4 × 57 | block | block | …
//! used: size and flags 4 | content
//! free: size and flags 4 | next 4 | previous 4 | … | size 4
//! ```

use std::collections::BTreeMap;
use std::ops::Range;

use crate::collection::bytes::{Chunk, chunk_mut, require, set_u32, u32_at};
use crate::collection::head::LARGE_HEAD_BYTES;
use crate::collection::{CollectionError, CollectionResult, Damaged};
use annulus_core::patch::{Draft, View};

const WORD_BYTES: usize = 4;
const LISTS: usize = 57;
const TABLE: Range<usize> = LARGE_HEAD_BYTES..FIRST_BLOCK;
pub(super) const FIRST_BLOCK: usize = LARGE_HEAD_BYTES + WORD_BYTES * (1 + LISTS);
const BLOCK_BYTES_MIN: usize = 4 * WORD_BYTES;

const FREE: usize = 1;
const FOLLOWS_FREE: usize = 2;
const FLAGS: usize = FREE | FOLLOWS_FREE;
const NEXT: usize = WORD_BYTES;
const PREVIOUS: usize = 2 * WORD_BYTES;

/// So many blocks are tried in a list. They may be too small, or too near the end of the value.
const TRIES: usize = 4;

/// A compaction looks at so many of the largest free blocks.
const LARGEST_BLOCKS: usize = 64;

/// The list of the free blocks of a size. Each doubling has four lists from 64 bytes to 64 KiB, and one above.
const fn list_of(size: usize) -> usize {
    match size.ilog2() as usize {
        ..6 => 0,
        power @ 6..16 => 1 + 4 * (power - 6) + (size >> (power - 2) & 3),
        power => 25 + power,
    }
}

/// The offset in the table of the word that names the first block of a list.
const fn list_offset(list: usize) -> usize {
    WORD_BYTES * (1 + list)
}

fn size_for(content_bytes: usize) -> usize {
    (WORD_BYTES + content_bytes).next_multiple_of(WORD_BYTES).max(BLOCK_BYTES_MIN)
}

#[inline]
fn word(view: View<'_>, offset: usize) -> Result<usize, Damaged> {
    Ok(u32::from_le_bytes(*Chunk::read(view, offset)?) as usize)
}

#[inline]
fn set_word(draft: &mut Draft<'_>, offset: usize, word: usize) -> Result<(), Damaged> {
    chunk_mut(draft, offset).map(|bytes| *bytes = (word as u32).to_le_bytes())
}

/// The size and the flags of a block.
#[inline]
fn size_and_flags(view: View<'_>, block: usize) -> Result<(usize, usize), Damaged> {
    split_word(view, block, word(view, block)?)
}

#[inline]
fn split_word(view: View<'_>, block: usize, word: usize) -> Result<(usize, usize), Damaged> {
    let size = word & !FLAGS;
    require(block >= FIRST_BLOCK && size >= BLOCK_BYTES_MIN && block + size <= view.len())?;
    Ok((size, word & FLAGS))
}

/// The bytes in free blocks.
#[inline]
pub(super) fn free_bytes(view: View<'_>) -> Result<usize, Damaged> {
    word(view, TABLE.start)
}

/// The bytes that are not in free blocks.
#[inline]
pub(in crate::collection) fn used_bytes(view: View<'_>) -> Result<usize, Damaged> {
    view.len().checked_sub(free_bytes(view)?).ok_or(Damaged)
}

/// The offset beyond which a compaction empties a value. It leaves a quarter of the free bytes, as room to move in.
pub(super) const fn limit(value_bytes: usize, free_bytes: usize) -> usize {
    value_bytes.saturating_sub(free_bytes - free_bytes / 4) & !FLAGS
}

/// Offers `accepts` the [largest](LARGEST_BLOCKS) free blocks, about in descending order, and returns the one it takes.
fn find_largest(
    view: View<'_>,
    mut accepts: impl FnMut(&Range<usize>) -> bool,
) -> Result<Option<Range<usize>>, Damaged> {
    let table = view.get(TABLE).ok_or(Damaged)?;
    let mut tries = 0;
    for list in (0..LISTS).rev() {
        let mut block = u32_at(&table, list_offset(list))?;
        while block != 0 && tries < LARGEST_BLOCKS {
            let range = block..block + size_and_flags(view, block)?.0;
            if accepts(&range) {
                return Ok(Some(range));
            }
            block = word(view, block + NEXT)?;
            tries += 1;
        }
    }
    Ok(None)
}

/// Whether most of the free bytes lie outside the largest free blocks. The lists then hide the low ones among others.
pub(in crate::collection) fn is_scattered(view: View<'_>) -> Result<bool, Damaged> {
    let mut missing_bytes = free_bytes(view)? / 2;
    let last = find_largest(view, |block| {
        missing_bytes = missing_bytes.saturating_sub(block.len());
        missing_bytes == 0
    })?;
    Ok(last.is_none())
}

/// Takes a block for so many bytes below `limit`, if one is found, and returns its place. It comes from the top of a
/// large free block, and new entries come from the bottom, so the two do not mix.
pub(super) fn allocate_below(
    draft: &mut Draft<'_>,
    content_bytes: usize,
    limit: usize,
) -> Result<Option<usize>, Damaged> {
    let size = size_for(content_bytes);
    let Some(free) = find_largest(draft.view(), |free| free.start + size <= free.end.min(limit))? else {
        return Ok(None);
    };
    let end = if free.end < limit + BLOCK_BYTES_MIN { free.end } else { limit };
    let block = end - size;
    if block < free.start + BLOCK_BYTES_MIN {
        return take(draft, free.start, size).map(Some);
    }
    unlink(draft, free.start)?;
    if end < free.end {
        link(draft, end, free.end - end)?;
    } else {
        set_word(draft, end, word(draft.view(), end)? & !FOLLOWS_FREE)?;
    }
    link(draft, free.start, block - free.start)?;
    set_word(draft, block, size | FOLLOWS_FREE)?;
    Ok(Some(block + WORD_BYTES))
}

/// Takes a block for so many bytes, and returns its place. The content is whatever was there before.
pub(super) fn allocate(draft: &mut Draft<'_>, content_bytes: usize) -> CollectionResult<usize> {
    let size = size_for(content_bytes);
    u32::try_from(size).map_err(|_| CollectionError::TooLarge)?;
    let Some(block) = find(draft.view(), size)? else {
        let block = draft.view().len();
        u32::try_from(block + size).map_err(|_| CollectionError::TooLarge)?;
        draft.resize(block + size);
        set_word(draft, block, size)?;
        return Ok(block + WORD_BYTES);
    };
    Ok(take(draft, block, size)?)
}

/// Takes a block of this size from the bottom of a free one, and returns its place.
fn take(draft: &mut Draft<'_>, block: usize, size: usize) -> Result<usize, Damaged> {
    let found = unlink(draft, block)?;
    if found.checked_sub(size).ok_or(Damaged)? >= BLOCK_BYTES_MIN {
        set_word(draft, block, size)?;
        link(draft, block + size, found - size)?;
    } else {
        set_word(draft, block, found)?;
        set_word(draft, block + found, word(draft.view(), block + found)? & !FOLLOWS_FREE)?;
    }
    Ok(block + WORD_BYTES)
}

/// A free block of at least this size. One below the [`limit`] is preferred, so that the end of the value empties.
fn find(view: View<'_>, size: usize) -> Result<Option<usize>, Damaged> {
    let table = view.get(TABLE).ok_or(Damaged)?;
    let free_bytes = u32_at(&table, 0)?;
    if free_bytes < size {
        return Ok(None);
    }
    let limit = limit(view.len(), free_bytes);
    let mut high = None;
    let lists = table[list_offset(list_of(size))..].as_chunks().0;
    for mut block in lists.iter().map(|block| u32::from_le_bytes(*block) as usize).filter(|block| *block != 0)
    {
        for _ in 0..TRIES {
            if size_and_flags(view, block)?.0 >= size {
                if block < limit {
                    return Ok(Some(block));
                }
                high = high.or(Some(block));
            }
            block = word(view, block + NEXT)?;
            if block == 0 {
                break;
            }
        }
    }
    Ok(high)
}

/// Frees the block of a place and joins it with its free neighbours. At the end of the value it is cut off.
pub(super) fn free(draft: &mut Draft<'_>, place: usize) -> Result<(), Damaged> {
    let block = place.checked_sub(WORD_BYTES).ok_or(Damaged)?;
    let (size, flags) = size_and_flags(draft.view(), block)?;
    require(flags & FREE == 0)?;
    let mut start = block;
    let end = block + size;
    if flags & FOLLOWS_FREE != 0 {
        start = block.checked_sub(word(draft.view(), block - WORD_BYTES)?).ok_or(Damaged)?;
        require(start + unlink(draft, start)? == block)?;
    }
    if end == draft.view().len() {
        draft.resize(start);
        return Ok(());
    }
    let following = word(draft.view(), end)?;
    let joined_bytes = if following & FREE == 0 {
        set_word(draft, end, following | FOLLOWS_FREE)?;
        0
    } else {
        unlink(draft, end)?
    };
    link(draft, start, end + joined_bytes - start)
}

/// Makes a range a free block, and the first one of its list.
fn link(draft: &mut Draft<'_>, block: usize, size: usize) -> Result<(), Damaged> {
    require(size <= u32::MAX as usize)?;
    let table = draft.get_mut(TABLE).ok_or(Damaged)?;
    let next = u32_at(table, list_offset(list_of(size)))?;
    set_u32(table, list_offset(list_of(size)), block);
    set_u32(table, 0, u32_at(table, 0)? + size);
    let words = draft.get_mut(block..block + PREVIOUS + WORD_BYTES).ok_or(Damaged)?;
    set_u32(words, 0, size | FREE);
    set_u32(words, NEXT, next);
    set_u32(words, PREVIOUS, 0);
    set_word(draft, block + size - WORD_BYTES, size)?;
    if next == 0 { Ok(()) } else { set_word(draft, next + PREVIOUS, block) }
}

/// Takes a free block out of its list, and returns its size.
fn unlink(draft: &mut Draft<'_>, block: usize) -> Result<usize, Damaged> {
    let view = draft.view();
    let words = *Chunk::<{ PREVIOUS + WORD_BYTES }>::read(view, block)?;
    let (size, flags) = split_word(view, block, u32_at(&words, 0)?)?;
    require(flags == FREE)?;
    let next = u32_at(&words, NEXT)?;
    let previous = u32_at(&words, PREVIOUS)?;
    let table = draft.get_mut(TABLE).ok_or(Damaged)?;
    set_u32(table, 0, u32_at(table, 0)?.checked_sub(size).ok_or(Damaged)?);
    if previous == 0 {
        set_u32(table, list_offset(list_of(size)), next);
    } else {
        set_word(draft, previous + NEXT, next)?;
    }
    if next != 0 {
        set_word(draft, next + PREVIOUS, previous)?;
    }
    Ok(size)
}

/// The blocks in use that nothing has claimed yet, while a collection is checked. They ascend, each with its size.
pub(super) struct Unclaimed(Vec<(u32, u32)>);

impl Unclaimed {
    /// Checks all blocks and lists.
    pub(super) fn new(view: View<'_>) -> Result<Self, Damaged> {
        require(view.len() <= u32::MAX as usize)?;
        let mut used = Vec::new();
        let mut free = BTreeMap::new();
        let mut block = FIRST_BLOCK;
        let mut follows_free = false;
        while block < view.len() {
            let (size, flags) = size_and_flags(view, block)?;
            require(flags != FLAGS && (flags == FOLLOWS_FREE) == follows_free)?;
            follows_free = flags == FREE;
            if follows_free {
                require(word(view, block + size - WORD_BYTES)? == size)?;
                free.insert(block, size);
            } else {
                used.push((block as u32, size as u32));
            }
            block += size;
        }
        require(!follows_free && free_bytes(view)? == free.values().sum::<usize>())?;
        for list in 0..LISTS {
            let mut previous = 0;
            let mut block = word(view, TABLE.start + list_offset(list))?;
            while block != 0 {
                require(free.remove(&block).map(list_of) == Some(list))?;
                require(word(view, block + PREVIOUS)? == previous)?;
                (previous, block) = (block, word(view, block + NEXT)?);
            }
        }
        require(free.is_empty())?;
        Ok(Self(used))
    }

    /// Claims the block of a place, which must have been taken for so many bytes.
    pub(super) fn claim(&mut self, place: usize, content_bytes: usize) -> Result<(), Damaged> {
        let index = self.0.binary_search_by_key(&place, |(block, _)| *block as usize + WORD_BYTES);
        let size = std::mem::take(&mut self.0[index.map_err(|_| Damaged)?].1) as usize;
        require(size.checked_sub(size_for(content_bytes)).is_some_and(|spare| spare < BLOCK_BYTES_MIN))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.iter().all(|(_, size)| *size == 0)
    }
}
