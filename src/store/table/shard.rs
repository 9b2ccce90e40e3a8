//! The hash table of one shard: an array of groups, each a cache line with seven slots and a tag for each.
//!
//! ```text
//! group, 64 bytes: | 7 tags | passed | 7 pointers to cells |
//! ```
//! A cell is in the *home* group of its hash or, if that was full, in the next one that was not. Each group that it has
//! passed has a bit of `passed` set, which the hash chooses, so that a search for an absent key ends early.
//!
//! Invariant: the number of groups need not be a power of two, so a table grows by a fifth to a third and is never much
//! larger than its cells need. A removal only empties a slot: its tag and the bits stay until the table is rebuilt.
//! This file knows no locks, and of a cell only its key.

use crate::config::store::SHRINK_SLOTS_MIN;
use crate::store::cell::Cell;
use crate::store::table::{equal_bytes, prefetch};
use crate::types::KeyHash;

const SLOTS: usize = 7;
/// A table grows when it has this many cells for each group.
const CELLS_MAX: usize = 6;

pub(crate) const GROUP_BYTES: usize = 64;
const _: () = assert!(size_of::<Group>() == GROUP_BYTES);

#[derive(Default)]
#[repr(C, align(64))]
struct Group {
    /// The tag of each slot, and then `passed`.
    marks: [u8; SLOTS + 1],
    slots: [Option<Cell>; SLOTS],
}

impl Group {
    /// A bit for each slot that has the tag of this hash.
    #[inline]
    fn candidates(&self, hash: KeyHash) -> u32 {
        equal_bytes(self.marks, tag(hash)) & ((1 << SLOTS) - 1)
    }

    #[inline]
    fn first_candidate(&self, hash: KeyHash) -> Option<usize> {
        Some(equal_bytes(self.marks, tag(hash)).trailing_zeros() as usize).filter(|slot| *slot < SLOTS)
    }

    /// Whether a cell with this hash may have found the group full.
    #[inline]
    const fn may_be_passed(&self, hash: KeyHash) -> bool {
        self.marks[SLOTS] & passed_bit(hash) != 0
    }
}

/// The bits of the hash that neither the shard nor the group depends on.
#[inline]
const fn tag(hash: KeyHash) -> u8 {
    (hash.0 >> 32) as u8
}

#[inline]
const fn passed_bit(hash: KeyHash) -> u8 {
    1 << (tag(hash) % 8)
}

/// The home group of a hash in a table of so many groups.
#[inline]
pub(crate) const fn home(hash: KeyHash, groups: usize) -> usize {
    ((hash.0 as u32 as u64).wrapping_mul(groups as u64) >> 32) as usize
}

/// The least number of groups for so many cells. Above 8, it is 4, 5 or 6 times a power of two, so that large tables
/// fill a size class of the allocator.
fn groups_for(cells: usize) -> usize {
    let least = cells.div_ceil(CELLS_MAX);
    let power = least.next_power_of_two();
    let groups = least.next_multiple_of((power / 8).max(1));
    if groups * 8 == power * 7 { power } else { groups }
}

/// The cells of a shard.
#[derive(Default)]
pub(crate) struct Shard {
    groups: Box<[Group]>,
    len: usize,
    /// Number of cells that were stored outside their home since the table was built.
    displaced: usize,
}

impl Shard {
    pub(crate) fn with_capacity(cells: usize) -> Self {
        Self { groups: (0..groups_for(cells)).map(|_| Group::default()).collect(), len: 0, displaced: 0 }
    }

    #[inline]
    pub(crate) const fn len(&self) -> usize {
        self.len
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(crate) const fn slots(&self) -> usize {
        self.groups.len() * SLOTS
    }

    /// The size of the table, without its cells.
    #[inline]
    pub(crate) const fn bytes(&self) -> usize {
        self.groups.len() * GROUP_BYTES
    }

    /// The address of the groups, and their number.
    pub(crate) fn extent(&self) -> (usize, usize) {
        (self.groups.as_ptr().addr(), self.groups.len())
    }

    /// The first cell that may have this hash and that `is_it`.
    #[inline]
    pub(crate) fn get(&self, hash: KeyHash, is_it: impl Fn(&Cell) -> bool) -> Option<&Cell> {
        let group = self.groups.get(home(hash, self.groups.len()))?;
        match group.first_candidate(hash) {
            Some(slot) if group.slots[slot].as_ref().is_some_and(&is_it) => group.slots[slot].as_ref(),
            None if !group.may_be_passed(hash) => None,
            _ => self.search(hash, is_it).and_then(|(group, slot)| self.groups[group].slots[slot].as_ref()),
        }
    }

    /// The cell that most likely has this hash. Reads no cell, and only the groups that are prefetched.
    #[inline]
    pub(crate) fn guess(&self, hash: KeyHash) -> Option<&Cell> {
        let index = home(hash, self.groups.len());
        let mut group = self.groups.get(index)?;
        if group.first_candidate(hash).is_none() {
            group = self.groups.get(index + 1)?;
        }
        group.slots[group.first_candidate(hash)?].as_ref()
    }

    /// The slot of the cell that [`get`](Self::get) returns. Whoever empties it calls `note_emptied`.
    #[inline]
    pub(crate) fn slot_of(
        &mut self,
        hash: KeyHash,
        is_it: impl Fn(&Cell) -> bool,
    ) -> Option<&mut Option<Cell>> {
        let index = home(hash, self.groups.len());
        let group = self.groups.get(index)?;
        match group.first_candidate(hash) {
            Some(slot) if group.slots[slot].as_ref().is_some_and(&is_it) => {
                Some(&mut self.groups[index].slots[slot])
            }
            None if !group.may_be_passed(hash) => None,
            _ => self.search(hash, is_it).map(|(group, slot)| &mut self.groups[group].slots[slot]),
        }
    }

    /// The group and the slot of that cell. Most lookups end at the first candidate, and need fewer registers without
    /// these loops.
    #[cold]
    #[inline(never)]
    fn search(&self, hash: KeyHash, is_it: impl Fn(&Cell) -> bool) -> Option<(usize, usize)> {
        let first = home(hash, self.groups.len());
        let mut index = first;
        loop {
            let group = &self.groups[index];
            let mut candidates = group.candidates(hash);
            while candidates != 0 {
                let slot = candidates.trailing_zeros() as usize;
                if group.slots[slot].as_ref().is_some_and(&is_it) {
                    return Some((index, slot));
                }
                candidates &= candidates - 1;
            }
            index = if index + 1 == self.groups.len() { 0 } else { index + 1 };
            if !group.may_be_passed(hash) || index == first {
                return None;
            }
        }
    }

    #[inline]
    pub(crate) const fn note_emptied(&mut self) {
        self.len -= 1;
    }

    #[inline]
    const fn is_full(&self) -> bool {
        self.len == self.groups.len() * CELLS_MAX
    }

    /// Bytes by which the table grows for one more cell.
    #[inline]
    pub(crate) fn growth_bytes(&self) -> usize {
        if self.is_full() { groups_for(self.len + 1) * GROUP_BYTES - self.bytes() } else { 0 }
    }

    /// Adds the cell of a key that has none; returns whether the table was rebuilt for that.
    #[inline]
    pub(crate) fn insert(&mut self, hash: KeyHash, cell: Cell, seed: u64) -> bool {
        // Where keys come and go, ever more bits of `passed` are set, and searches for absent keys become long.
        let rebuilds = self.is_full() || self.displaced > self.slots() / 2;
        if rebuilds {
            self.rebuild((self.len + 1).max(self.groups.len() * CELLS_MAX), seed);
        }
        self.displaced += usize::from(self.place(hash, cell));
        rebuilds
    }

    /// Puts a cell into the first free slot from its home on; returns whether that is in another group.
    #[inline]
    fn place(&mut self, hash: KeyHash, cell: Cell) -> bool {
        let first = home(hash, self.groups.len());
        let mut index = first;
        loop {
            let group = &mut self.groups[index];
            if let Some(slot) = group.slots.iter().position(Option::is_none) {
                (group.marks[slot], group.slots[slot]) = (tag(hash), Some(cell));
                self.len += 1;
                return index != first;
            }
            group.marks[SLOTS] |= passed_bit(hash);
            index = if index + 1 == self.groups.len() { 0 } else { index + 1 };
        }
    }

    /// Moves the cells to a new table for so many.
    #[cold]
    fn rebuild(&mut self, cells: usize, seed: u64) {
        const GROUPS_AHEAD: usize = 2;
        let mut old = std::mem::replace(self, Self::with_capacity(cells)).groups;
        for index in 0..old.len() {
            let ahead = old.get(index + GROUPS_AHEAD).into_iter().flat_map(|group| &group.slots);
            ahead.flatten().for_each(|cell| prefetch(cell.address()));
            for cell in old[index].slots.iter_mut().filter_map(Option::take) {
                self.place(KeyHash::of(cell.key(), seed), cell);
            }
        }
    }

    /// Makes the table smaller if it is mostly empty; returns whether it has.
    #[inline]
    pub(crate) fn shrink_if_sparse(&mut self, seed: u64) -> bool {
        let is_sparse = self.slots() > SHRINK_SLOTS_MIN && self.len * 16 <= self.slots();
        if is_sparse {
            self.rebuild(self.len * 2, seed);
        }
        is_sparse
    }

    /// All cells. The groups are visited in long strides: cells that are saved or sent in the order of their groups
    /// would pile up in the first groups of the table that takes them, while that is still small.
    pub(crate) fn cells(&self) -> impl Iterator<Item = &Cell> {
        let count = self.groups.len();
        // The number of groups has no other prime factors, so each group is reached once.
        let is_coprime = |stride: &usize| [2, 3, 5].iter().all(|factor| !stride.is_multiple_of(*factor));
        let stride = (count * 618 / 1000..count).find(is_coprime).unwrap_or(1);
        let next = move |index: &usize| Some(index + stride - if index + stride < count { 0 } else { count });
        let indexes = std::iter::successors(Some(0), next).take(count);
        indexes.flat_map(|index| &self.groups[index].slots).flatten()
    }

    pub(crate) fn cells_mut(&mut self) -> impl Iterator<Item = &mut Cell> {
        self.groups.iter_mut().flat_map(|group| &mut group.slots).flatten()
    }

    /// Removes and yields the cells that `fit`, as far as the iterator is advanced.
    pub(crate) fn extract(&mut self, fit: impl Fn(&Cell) -> bool) -> impl Iterator<Item = Cell> {
        let slots = self.groups.iter_mut().flat_map(|group| &mut group.slots);
        slots.filter_map(move |slot| slot.take_if(|cell| fit(cell))).inspect(|_| self.len -= 1)
    }

    /// The cells in all slots, with the numbers of those, beginning with the group that `from` selects.
    pub(crate) fn cells_from(&mut self, from: u32) -> impl Iterator<Item = (usize, &mut Cell)> {
        let first = home(KeyHash(from.into()), self.groups.len());
        let (before, after) = self.groups.split_at_mut(first);
        let groups = (first..).zip(after).chain((0..).zip(before));
        let slots = groups.flat_map(|(index, group)| (index * SLOTS..).zip(&mut group.slots));
        slots.filter_map(|(number, slot)| Some((number, slot.as_mut()?)))
    }

    /// The cell in the slot with this number.
    pub(crate) fn cell_at(&self, number: usize) -> Option<&Cell> {
        self.groups[number / SLOTS].slots[number % SLOTS].as_ref()
    }

    /// Removes the cell in the slot with this number.
    pub(crate) fn take_at(&mut self, number: usize) -> Option<Cell> {
        self.groups[number / SLOTS].slots[number % SLOTS].take().inspect(|_| self.len -= 1)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::types::Version;

    fn add(shard: &mut Shard, key: &[u8]) {
        let (growth, before) = (shard.growth_bytes(), shard.bytes());
        shard.insert(KeyHash::of(key, 0), Cell::new(Version::default(), None, key, b"", b""), 0);
        assert_eq!(shard.bytes(), before + growth);
    }

    #[test]
    fn it_holds_what_a_set_holds_while_keys_come_and_go() {
        for keys in if cfg!(miri) { &[12][..] } else { &[3, 12, 24, 70, 500, 3000] } {
            let (mut random, mut shard) = (fastrand::Rng::with_seed(u64::from(*keys)), Shard::default());
            let mut model = BTreeSet::new();
            for step in 0..keys * 30 {
                let key = (step / 8 + random.u32(..keys)).to_le_bytes();
                let slot = shard.slot_of(KeyHash::of(&key, 0), |cell| cell.has_key(&key));
                assert_eq!(slot.is_some(), model.remove(&key[..]), "{keys} keys, step {step}");
                if slot.and_then(Option::take).is_some() {
                    shard.note_emptied();
                    shard.shrink_if_sparse(0);
                } else {
                    add(&mut shard, &key);
                    model.insert(key.to_vec());
                }
                if step % keys == 0 {
                    let mut held: Vec<_> = shard.cells().map(Cell::key).collect();
                    held.sort_unstable();
                    assert!(held.iter().eq(&model) && shard.len() == model.len(), "{keys} keys, step {step}");
                }
            }
        }
    }

    #[test]
    #[cfg_attr(miri, ignore = "it takes long, and nothing in it is unsafe")]
    fn a_table_is_small_and_its_searches_stay_short() {
        const KEYS: u32 = 6 * 256;
        let passed = |shard: &Shard| {
            let bits: u32 = shard.groups.iter().map(|group| group.marks[SLOTS].count_ones()).sum();
            f64::from(bits) / (8 * shard.groups.len()) as f64
        };
        let (mut shard, mut copy) = (Shard::default(), Shard::default());
        for key in 0..KEYS {
            add(&mut shard, &key.to_le_bytes());
            assert!(key < 24 || shard.bytes() * 10 <= shard.len() * 143, "{} bytes for {key}", shard.bytes());
        }
        for cell in shard.cells() {
            add(&mut copy, cell.key());
            assert!(copy.len() < 200 || passed(&copy) < 0.4, "a copy piles up at {} cells", copy.len());
        }
        for key in 0..20 * KEYS {
            let old = key.to_le_bytes();
            shard.slot_of(KeyHash::of(&old, 0), |cell| cell.has_key(&old)).unwrap().take();
            shard.note_emptied();
            add(&mut shard, &(key + KEYS).to_le_bytes());
        }
        assert_eq!(shard.groups.len(), 256, "keys that come and go do not make it grow");
        assert!(passed(&shard) < 0.8, "{}", passed(&shard));
    }
}
