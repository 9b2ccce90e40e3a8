//! A leaf: a slot for each record in the order of the sequence, and the records wherever there was room.
//!
//! Invariant: a change moves slots, but records only if no gap is wide enough for a new one. That keeps patches short.
//! A leaf is read as one range, and changed as one but for a few values, so that hardly any edit begins or ends in it.
//!
//! ```text
//! records 2 | floor 2 | used bytes 2 | stubs 1 | slot 2 | slot 2 | … free … | records and gaps, from the floor on
//! ```
//! A slot has the offset of its record in the low ten bits, and its length in the high six. The length 63 says that the
//! record begins with a tag, which has the length in its low seven bits, and the highest bit set for a stub. The free
//! bytes behind the slots often still name a record that was removed. That is only a guess of where a gap is.

use std::ops::Range;

use super::heap;
use super::record::{BODY_BYTES_MAX, Record};
use crate::collection::bytes::{Chunk, chunk_mut, require, set_u16, u16_at, u64_at};
use crate::collection::{CollectionResult, Damaged};
use annulus_core::patch::{Draft, View};

/// With the word of its block, a leaf takes 1 KiB.
pub(super) const LEAF_BYTES: usize = 1020;
const HEAD_BYTES: usize = 7;
/// The bytes for slots and records.
pub(super) const CAPACITY_BYTES: usize = LEAF_BYTES - HEAD_BYTES;

const FLOOR: usize = 2;
const USED: usize = 4;
const STUBS: usize = 6;
const SLOT_BYTES: usize = 2;
const OFFSET_BITS: usize = 10;
const TAGGED: usize = 63;
const STUB_TAG: u8 = 0x80;

const fn is_tagged(record: Record<'_>) -> bool {
    record.is_stub || record.body.len() >= TAGGED
}

/// The bytes that a record takes of a leaf, with its slot.
pub(super) const fn cost(record: Record<'_>) -> usize {
    SLOT_BYTES + is_tagged(record) as usize + record.body.len()
}

const fn slot_offset(index: usize) -> usize {
    HEAD_BYTES + SLOT_BYTES * index
}

/// The offset of a record behind its tag.
#[inline]
const fn body_offset(slot: [u8; SLOT_BYTES]) -> usize {
    let slot = u16::from_le_bytes(slot) as usize;
    slot % (1 << OFFSET_BITS) + (slot >= TAGGED << OFFSET_BITS) as usize
}

/// A leaf whose head is plausible.
pub(super) struct Leaf<B>(pub(super) B);

pub(super) type LeafView<'a> = Leaf<Chunk<'a, LEAF_BYTES>>;

/// A leaf that does not borrow the collection, and so can be read while another one is changed.
pub(super) type LeafCopy = Leaf<[u8; LEAF_BYTES]>;

impl<'a> LeafView<'a> {
    #[inline]
    pub(super) fn read(view: View<'a>, place: usize) -> Result<Self, Damaged> {
        Self(Chunk::read(view, place)?).checked()
    }
}

impl<B: AsRef<[u8]>> Leaf<B> {
    #[inline]
    fn checked(self) -> Result<Self, Damaged> {
        let floor = self.field(FLOOR);
        require(slot_offset(self.len()) <= floor && floor + self.field(USED) <= LEAF_BYTES)?;
        Ok(self)
    }

    #[inline]
    fn field(&self, offset: usize) -> usize {
        u16_at(self.0.as_ref(), offset).unwrap_or(0)
    }

    /// Number of records.
    #[inline]
    pub(super) fn len(&self) -> usize {
        self.field(0)
    }

    /// The sum of the costs of its records.
    #[inline]
    pub(super) fn used_bytes(&self) -> usize {
        SLOT_BYTES * self.len() + self.field(USED)
    }

    #[inline]
    pub(super) fn room_bytes(&self) -> usize {
        CAPACITY_BYTES.saturating_sub(self.used_bytes())
    }

    pub(super) fn has_stubs(&self) -> bool {
        self.0.as_ref()[STUBS] != 0
    }

    /// A record, and the offset of its body.
    #[inline]
    pub(super) fn locate(&self, index: usize) -> Result<(Record<'_>, usize), Damaged> {
        let bytes = self.0.as_ref();
        require(index < self.len())?;
        let slot = u16_at(bytes, slot_offset(index))?;
        let mut offset = slot % (1 << OFFSET_BITS);
        let mut body_bytes = slot >> OFFSET_BITS;
        let mut is_stub = false;
        if body_bytes == TAGGED {
            let tag = *bytes.get(offset).ok_or(Damaged)?;
            offset += 1;
            body_bytes = usize::from(tag & !STUB_TAG);
            is_stub = tag & STUB_TAG != 0;
            require(is_stub || body_bytes >= TAGGED)?;
        }
        Ok((Record { body: bytes.get(offset..offset + body_bytes).ok_or(Damaged)?, is_stub }, offset))
    }

    #[inline]
    pub(super) fn record(&self, index: usize) -> Result<Record<'_>, Damaged> {
        Ok(self.locate(index)?.0)
    }

    /// The range of a record with its tag.
    #[inline]
    fn extent(&self, index: usize) -> Result<Range<usize>, Damaged> {
        let (record, offset) = self.locate(index)?;
        Ok(offset - usize::from(is_tagged(record))..offset + record.body.len())
    }

    pub(super) fn copy(&self) -> LeafCopy {
        let mut bytes = [0; LEAF_BYTES];
        bytes.copy_from_slice(self.0.as_ref());
        Leaf(bytes)
    }

    #[inline]
    fn slots(&self) -> &[[u8; SLOT_BYTES]] {
        self.0.as_ref().get(HEAD_BYTES..slot_offset(self.len())).unwrap_or_default().as_chunks().0
    }

    /// The key of a record that has one and is no stub.
    #[inline]
    pub(super) fn short_key(&self, index: usize) -> Result<&[u8], Damaged> {
        let start = body_offset(*self.slots().get(index).ok_or(Damaged)?);
        let (length, rest) = self.0.as_ref().get(start..).and_then(<[u8]>::split_first).ok_or(Damaged)?;
        rest.get(..usize::from(*length)).ok_or(Damaged)
    }

    /// Looks at each record for a key, from the index `first` on and then at the others: that is quicker than a binary
    /// search, which hashes keys and guesses wrongly at every other step. Returns the index of the record, if any;
    /// `None` if this search is not possible.
    #[inline]
    pub(super) fn look_for(&self, key: &[u8], first: usize) -> Option<Option<usize>> {
        // Keys often share a prefix, so their last bytes are compared first.
        let last = key.last_chunk::<4>().filter(|_| !self.has_stubs())?;
        let bytes = self.0.as_ref();
        let has_key = |slot: &[u8; SLOT_BYTES]| {
            let start = body_offset(*slot);
            bytes.get(start..=start + key.len()).is_some_and(|found| {
                found.last_chunk() == Some(last) && usize::from(found[0]) == key.len() && found[1..] == *key
            })
        };
        let (before, behind) = self.slots().split_at_checked(first)?;
        Some(
            behind
                .iter()
                .position(has_key)
                .map(|index| first + index)
                .or_else(|| before.iter().rposition(has_key)),
        )
    }

    /// The offset of the record that was removed when the leaf last had one more, if so many bytes are free there.
    #[inline]
    fn last_gap(&self, bytes: usize) -> Option<usize> {
        let start = u16_at(self.0.as_ref(), slot_offset(self.len())).ok()? % (1 << OFFSET_BITS);
        let gap = start as i16..(start + bytes) as i16;
        // Without a branch, several slots are compared at once. A record with a tag counts as the longest.
        let is_taken = self.slots().iter().fold(false, |is_taken, slot| {
            let slot = u16::from_le_bytes(*slot);
            let offset = (slot % (1 << OFFSET_BITS)) as i16;
            let length = (slot >> OFFSET_BITS) as i16;
            let length = if length == TAGGED as i16 { 1 + BODY_BYTES_MAX as i16 } else { length };
            is_taken | (offset < gap.end) & (gap.start < offset + length)
        });
        (!is_taken && start >= self.field(FLOOR) && start + bytes <= LEAF_BYTES).then_some(start)
    }

    /// The offset of the lowest gap of so many bytes above the floor.
    fn find_gap(&self, bytes: usize) -> Option<usize> {
        // The length of the record that begins at each offset, and a word more for the reads below.
        let mut lengths = [0; (1 << OFFSET_BITS) + 8];
        for slot in self.slots().iter().map(|slot| usize::from(u16::from_le_bytes(*slot))) {
            lengths[slot % (1 << OFFSET_BITS)] = (slot >> OFFSET_BITS) as u8;
        }
        let mut gap = self.field(FLOOR);
        let mut offset = self.field(FLOOR);
        while offset < LEAF_BYTES && offset < gap + bytes {
            match usize::from(lengths[offset]) {
                0 => offset += u64_at(&lengths, offset).ok()?.trailing_zeros() as usize / 8,
                length => {
                    offset += if length == TAGGED {
                        1 + usize::from(self.0.as_ref()[offset] & !STUB_TAG)
                    } else {
                        length
                    };
                    gap = offset;
                }
            }
        }
        Some(gap).filter(|gap| gap + bytes <= LEAF_BYTES)
    }

    /// Checks that the head agrees with the records, and that they do not overlap.
    pub(super) fn check(&self) -> Result<(), Damaged> {
        let mut is_taken = [false; LEAF_BYTES];
        let mut used_bytes = 0;
        let mut stubs = 0;
        for index in 0..self.len() {
            let record = self.record(index)?;
            let extent = self.extent(index)?;
            require(record.body.len() <= BODY_BYTES_MAX)?;
            require(if extent.is_empty() { extent.start == 0 } else { extent.start >= self.field(FLOOR) })?;
            require(!is_taken[extent.clone()].contains(&true))?;
            is_taken[extent].fill(true);
            used_bytes += cost(record);
            stubs += usize::from(record.is_stub);
        }
        require(used_bytes == self.used_bytes() && stubs == usize::from(self.0.as_ref()[STUBS]))
    }
}

impl<'d> Leaf<&'d mut [u8; LEAF_BYTES]> {
    #[inline]
    pub(super) fn edit(draft: &'d mut Draft<'_>, place: usize) -> Result<Self, Damaged> {
        Self(chunk_mut(draft, place)?).checked()
    }

    /// A new leaf without records, and its place.
    pub(super) fn create(draft: &'d mut Draft<'_>) -> CollectionResult<(Self, usize)> {
        let place = heap::allocate(draft, LEAF_BYTES)?;
        let mut leaf = Self(chunk_mut(draft, place)?);
        leaf.clear();
        Ok((leaf, place))
    }

    fn clear(&mut self) {
        self.0[..HEAD_BYTES].fill(0);
        set_u16(self.0, FLOOR, LEAF_BYTES);
    }

    /// Inserts a record, for which there must be room.
    pub(super) fn insert(&mut self, index: usize, record: Record<'_>) -> Result<(), Damaged> {
        let len = self.len();
        require(index <= len && cost(record) <= self.room_bytes())?;
        let offset = self.take(cost(record) - SLOT_BYTES)?;
        self.0.copy_within(slot_offset(index)..slot_offset(len), slot_offset(index + 1));
        set_u16(self.0, 0, len + 1);
        self.write(index, offset, record);
        Ok(())
    }

    /// Inserts the records of another leaf that have these indexes. There must be room for them.
    pub(super) fn insert_from(
        &mut self,
        index: usize,
        source: &LeafCopy,
        indexes: Range<usize>,
    ) -> Result<(), Damaged> {
        indexes.zip(index..).try_for_each(|(from, to)| self.insert(to, source.record(from)?))
    }

    /// Replaces a record. There must be room for the new one once the old one is gone.
    pub(super) fn replace(&mut self, index: usize, record: Record<'_>) -> Result<(), Damaged> {
        let extent = self.extent(index)?;
        if cost(record) - SLOT_BYTES > extent.len() {
            self.remove(index..index + 1)?;
            return self.insert(index, record);
        }
        self.forget(index)?;
        self.write(index, extent.start, record);
        Ok(())
    }

    pub(super) fn remove(&mut self, indexes: Range<usize>) -> Result<(), Damaged> {
        let len = self.len();
        require(indexes.start <= indexes.end && indexes.end <= len)?;
        indexes.clone().try_for_each(|index| self.forget(index))?;
        let removed = u16_at(self.0, slot_offset(indexes.start))?;
        self.0.copy_within(slot_offset(indexes.end)..slot_offset(len), slot_offset(indexes.start));
        if !indexes.is_empty() {
            set_u16(self.0, slot_offset(len - indexes.len()), removed);
        }
        set_u16(self.0, 0, len - indexes.len());
        Ok(())
    }

    /// Takes a record out of the sums of the head.
    #[inline]
    fn forget(&mut self, index: usize) -> Result<(), Damaged> {
        let record = self.record(index)?;
        let used_bytes = self.field(USED).checked_sub(cost(record) - SLOT_BYTES).ok_or(Damaged)?;
        self.0[STUBS] = self.0[STUBS].wrapping_sub(u8::from(record.is_stub));
        set_u16(self.0, USED, used_bytes);
        Ok(())
    }

    /// Writes a record and its slot, and adds it to the sums of the head.
    #[inline]
    fn write(&mut self, index: usize, mut offset: usize, record: Record<'_>) {
        let body_bytes = record.body.len();
        let used_bytes = self.field(USED) + cost(record) - SLOT_BYTES;
        let slot = if is_tagged(record) {
            self.0[offset] = body_bytes as u8 | if record.is_stub { STUB_TAG } else { 0 };
            offset += 1;
            TAGGED << OFFSET_BITS | (offset - 1)
        } else if body_bytes == 0 {
            0
        } else {
            body_bytes << OFFSET_BITS | offset
        };
        self.0[offset..offset + body_bytes].copy_from_slice(record.body);
        set_u16(self.0, slot_offset(index), slot);
        set_u16(self.0, USED, used_bytes);
        self.0[STUBS] = self.0[STUBS].wrapping_add(u8::from(record.is_stub));
    }

    /// Makes room for one more slot and so many bytes, and returns their offset.
    #[inline]
    fn take(&mut self, bytes: usize) -> Result<usize, Damaged> {
        let slots_end = slot_offset(self.len() + 1);
        if slots_end + bytes > self.field(FLOOR) {
            let gap_bytes = LEAF_BYTES.saturating_sub(self.field(FLOOR) + self.field(USED));
            if slots_end <= self.field(FLOOR)
                && gap_bytes >= bytes
                && let Some(offset) = self.last_gap(bytes).or_else(|| self.find_gap(bytes))
            {
                return Ok(offset);
            }
            self.close_gaps()?;
            require(slots_end + bytes <= self.field(FLOOR))?;
        }
        let floor = self.field(FLOOR) - bytes;
        set_u16(self.0, FLOOR, floor);
        Ok(floor)
    }

    fn close_gaps(&mut self) -> Result<(), Damaged> {
        /// Most records are copied with the bytes before them, as a piece of this length, which needs no call.
        const PIECE_BYTES: usize = 32;
        let slots_end = slot_offset(self.len());
        // The pieces of the lowest records begin below the floor.
        let mut closed = [0; PIECE_BYTES + LEAF_BYTES];
        let mut floor = LEAF_BYTES;
        for place in (HEAD_BYTES..slots_end.min(LEAF_BYTES - 1)).step_by(SLOT_BYTES) {
            let slot = u16_at(self.0, place)?;
            let offset = slot % (1 << OFFSET_BITS);
            let mut length = slot >> OFFSET_BITS;
            if (1..=PIECE_BYTES).contains(&length)
                && let Some(piece) = self.0.get(..offset + length).and_then(<[u8]>::last_chunk::<PIECE_BYTES>)
            {
                closed[floor..floor + PIECE_BYTES].copy_from_slice(piece);
            } else if length == 0 {
                continue;
            } else {
                let extent = self.extent((place - HEAD_BYTES) / SLOT_BYTES)?;
                length = extent.len();
                let start = (PIECE_BYTES + floor).checked_sub(length).ok_or(Damaged)?;
                closed[start..PIECE_BYTES + floor].copy_from_slice(&self.0[extent]);
            }
            floor = floor.checked_sub(length).ok_or(Damaged)?;
            set_u16(self.0, place, slot - offset + floor);
        }
        require(slots_end <= floor)?;
        self.0[floor..].copy_from_slice(&closed[PIECE_BYTES + floor..]);
        require(floor + self.field(USED) == LEAF_BYTES)?;
        set_u16(self.0, FLOOR, floor);
        Ok(())
    }
}
