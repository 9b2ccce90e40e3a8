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

use crate::collection::bytes::{require, set_u32, u32_at};
use crate::collection::head::LARGE_HEAD_BYTES;
use crate::collection::{CollectionError, CollectionResult, Damaged};
use annulus_core::patch::{Draft, View};

const WORD_BYTES: usize = 4;
const LISTS: usize = 57;
const TABLE: std::ops::Range<usize> = LARGE_HEAD_BYTES..FIRST_BLOCK;
pub(super) const FIRST_BLOCK: usize = LARGE_HEAD_BYTES + WORD_BYTES * (1 + LISTS);
const BLOCK_BYTES_MIN: usize = 4 * WORD_BYTES;

const FREE: usize = 1;
const FOLLOWS_FREE: usize = 2;
const FLAGS: usize = FREE | FOLLOWS_FREE;
const NEXT: usize = WORD_BYTES;
const PREVIOUS: usize = 2 * WORD_BYTES;

/// So many blocks are tried in the list of the wanted size, whose blocks may be too small.
const TRIES: usize = 4;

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
    u32_at(&view.get(offset..offset + WORD_BYTES).ok_or(Damaged)?, 0)
}

fn set_word(draft: &mut Draft<'_>, offset: usize, word: usize) -> Result<(), Damaged> {
    draft.get_mut(offset..offset + WORD_BYTES).map(|bytes| set_u32(bytes, 0, word)).ok_or(Damaged)
}

/// The size and the flags of a block.
fn size_and_flags(view: View<'_>, block: usize) -> Result<(usize, usize), Damaged> {
    let word = word(view, block)?;
    let size = word & !FLAGS;
    require(block >= FIRST_BLOCK && size >= BLOCK_BYTES_MIN && block + size <= view.len())?;
    Ok((size, word & FLAGS))
}

/// The bytes in free blocks.
#[inline]
pub(in crate::collection) fn free_bytes(view: View<'_>) -> Result<usize, Damaged> {
    word(view, TABLE.start)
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

/// A free block of at least this size.
fn find(view: View<'_>, size: usize) -> Result<Option<usize>, Damaged> {
    let (table, list) = (view.get(TABLE).ok_or(Damaged)?, list_of(size));
    if u32_at(&table, 0)? < size {
        return Ok(None);
    }
    let mut block = u32_at(&table, list_offset(list))?;
    for _ in 0..TRIES {
        if block == 0 {
            break;
        } else if size_and_flags(view, block)?.0 >= size {
            return Ok(Some(block));
        }
        block = word(view, block + NEXT)?;
    }
    let larger = table[list_offset(list + 1)..].as_chunks().0;
    Ok(larger.iter().map(|block| u32::from_le_bytes(*block) as usize).find(|block| *block != 0))
}

/// Frees the block of a place and joins it with its free neighbours. At the end of the value it is cut off.
pub(super) fn free(draft: &mut Draft<'_>, place: usize) -> Result<(), Damaged> {
    let block = place.checked_sub(WORD_BYTES).ok_or(Damaged)?;
    let (size, flags) = size_and_flags(draft.view(), block)?;
    require(flags & FREE == 0)?;
    let (mut start, end) = (block, block + size);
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
    let (size, flags) = size_and_flags(view, block)?;
    require(flags == FREE)?;
    let (next, previous) = (word(view, block + NEXT)?, word(view, block + PREVIOUS)?);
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
        let (mut used, mut free) = (Vec::new(), BTreeMap::new());
        let (mut block, mut follows_free) = (FIRST_BLOCK, false);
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
            let (mut previous, mut block) = (0, word(view, TABLE.start + list_offset(list))?);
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
