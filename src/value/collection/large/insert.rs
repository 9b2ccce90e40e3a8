//! Inserts and replaces the entries of a tree, and makes room for them.
//!
//! Invariant: each step that makes room leaves a valid tree, and the search then starts again. Nodes at either end of
//! the sequence are left full, so that queues and ascending keys waste nothing.

use std::ops::Range;

use super::Writer;
use super::branch::{self, CHILDREN_MAX, Child};
use super::heap;
use super::leaf::{Leaf, LeafCopy, LeafView, cost};
use super::record::{NewRecord, Record};
use super::tree::{Aim, Path, Probe, Step};
use crate::collection::bytes::require;
use crate::collection::head::HEIGHT_MAX;
use crate::collection::{CollectionResult, Damaged, Order};

/// A full leaf is split unless a neighbour has this much room. Less would fill leaves better, but move records often.
const SHARED_ROOM_BYTES_MIN: usize = 160;

/// Where a record goes.
#[derive(Clone, Copy)]
enum Target<'k> {
    NewKey(Probe<'k>),
    Before(usize),
    InsteadOf(usize),
}

/// A value that is about to be replaced.
struct OldValue {
    /// Its range of the collection.
    range: Range<usize>,
    /// The place of its block, if it has one.
    block: Option<usize>,
}

impl OldValue {
    /// That of the entry at the end of a path.
    #[inline(always)]
    fn at(path: &Path, leaf: &LeafView<'_>, order: Order) -> Result<Self, Damaged> {
        let (record, offset) = leaf.locate(path.index)?;
        let value = record.parts(order)?.value;
        let block = record.place()?;
        let start = if block.is_some() { 0 } else { path.leaf + offset };
        Ok(Self { range: start + value.start..start + value.end, block })
    }
}

/// An end of the sequence.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Edge {
    Front,
    Back,
}

impl Writer<'_, '_> {
    pub(in crate::collection) fn put(&mut self, key: &[u8], value: &[u8]) -> CollectionResult<bool> {
        if self.root.entries == 0 {
            return self.plant(key, value).map(|()| true);
        }
        let probe = self.tree().probe(key);
        // Keys that decide the order are scores and ids, which are seldom put again.
        let aim = if self.root.order == Order::Any { Aim::EntryOrPlace } else { Aim::Place };
        let (path, leaf, is_found) = self.tree().search(probe, aim)?;
        let old = is_found.then(|| OldValue::at(&path, &leaf, self.root.order)).transpose()?;
        drop(leaf);
        match old {
            Some(old) => self.replace(&path, old, key, value).map(|()| false),
            None => self.insert(&path, Target::NewKey(probe), key, value).map(|()| true),
        }
    }

    /// The tree must have entries.
    #[inline]
    pub(in crate::collection) fn update<V: AsRef<[u8]>>(
        &mut self,
        key: &[u8],
        change: impl FnOnce(Option<&[u8]>) -> Option<V>,
    ) -> CollectionResult<()> {
        let tree = self.tree();
        let probe = self.tree().probe(key);
        let (path, leaf, is_found) = tree.search(probe, Aim::EntryOrPlace)?;
        if !is_found {
            drop(leaf);
            let target = Target::NewKey(probe);
            return change(None).map_or(Ok(()), |value| self.insert(&path, target, key, value.as_ref()));
        }
        let old = OldValue::at(&path, &leaf, self.root.order)?;
        let value = match old.block {
            Some(_) => change(Some(&tree.entry(&leaf, path.index)?.value)),
            None => change(Some(&leaf.0[old.range.start - path.leaf..old.range.end - path.leaf])),
        };
        drop(leaf);
        value.map_or(Ok(()), |value| self.replace(&path, old, key, value.as_ref()))
    }

    pub(in crate::collection) fn insert_at(&mut self, position: usize, value: &[u8]) -> CollectionResult<()> {
        if self.root.entries == 0 {
            return self.plant(&[], value);
        }
        self.insert(&self.tree().seek(position)?, Target::Before(position), &[], value)
    }

    pub(in crate::collection) fn set_at(&mut self, position: usize, value: &[u8]) -> CollectionResult<()> {
        let path = self.tree().seek(position)?;
        let old = OldValue::at(&path, &Leaf::read(self.draft.view(), path.leaf)?, self.root.order)?;
        self.replace(&path, old, &[], value)
    }

    /// Stores the first entry.
    fn plant(&mut self, key: &[u8], value: &[u8]) -> CollectionResult<()> {
        let (_, place) = Leaf::create(self.draft)?;
        self.root.place = place as u32;
        self.root.height = 0;
        self.root.entries = 1;
        let new = NewRecord::new(self.draft, self.root.order, key, value)?;
        Ok(Leaf::edit(self.draft, place)?.insert(0, new.record())?)
    }

    #[inline]
    fn insert(&mut self, path: &Path, target: Target<'_>, key: &[u8], value: &[u8]) -> CollectionResult<()> {
        let new = NewRecord::new(self.draft, self.root.order, key, value)?;
        if self.try_insert(path, new.record())? {
            Ok(())
        } else {
            self.store_in_full(*path, target, new.record())
        }
    }

    fn replace(&mut self, path: &Path, old: OldValue, key: &[u8], value: &[u8]) -> CollectionResult<()> {
        // This gives a leaf the same bytes as the way below, without copying it.
        if old.range.len() == value.len() && (old.block.is_some() || self.draft.has_few_edits()) {
            self.draft.get_mut(old.range).ok_or(Damaged)?.copy_from_slice(value);
            return Ok(());
        }
        // The old block is freed first, so that the new value can take it.
        if let Some(place) = old.block {
            heap::free(self.draft, place)?;
        }
        let new = NewRecord::new(self.draft, self.root.order, key, value)?;
        if self.try_replace(path, new.record())? {
            return Ok(());
        }
        let target = Target::InsteadOf(self.tree().position(path)?);
        self.store_in_full(*path, target, new.record())
    }

    fn try_insert(&mut self, path: &Path, record: Record<'_>) -> Result<bool, Damaged> {
        let mut leaf = Leaf::edit(self.draft, path.leaf)?;
        if cost(record) > leaf.room_bytes() {
            return Ok(false);
        }
        leaf.insert(path.index, record)?;
        self.add_entries(path.steps(), 1).map(|()| true)
    }

    fn try_replace(&mut self, path: &Path, record: Record<'_>) -> Result<bool, Damaged> {
        let mut leaf = Leaf::edit(self.draft, path.leaf)?;
        if cost(record) > leaf.room_bytes() + cost(leaf.record(path.index)?) {
            return Ok(false);
        }
        leaf.replace(path.index, record).map(|()| true)
    }

    /// Adds to the number of entries in the root and along these steps.
    #[inline]
    pub(super) fn add_entries(&mut self, steps: &[Step], added: isize) -> Result<(), Damaged> {
        let entries = (self.root.entries as usize).checked_add_signed(added).ok_or(Damaged)?;
        self.root.entries = u32::try_from(entries).map_err(|_| Damaged)?;
        steps.iter().try_for_each(|step| {
            branch::add_entries(self.draft, self.root.order, step.place(), step.index(), added)
        })
    }

    /// Stores a record for which the leaf at the end of the path has no room.
    fn store_in_full(
        &mut self,
        mut path: Path,
        target: Target<'_>,
        record: Record<'_>,
    ) -> CollectionResult<()> {
        for attempt in 0..HEIGHT_MAX + 4 {
            let leaf = Leaf::read(self.draft.view(), path.leaf)?.copy();
            let edge = edge_of(&path, leaf.len()).filter(|_| !matches!(target, Target::InsteadOf(_)));
            if attempt > 0 || edge.is_some() || !self.share(&path, &leaf, cost(record))? {
                match (path.steps().last().filter(|parent| parent.len() < CHILDREN_MAX), edge) {
                    (None, _) => self.split_branch(path.steps(), edge)?,
                    (Some(_), Some(edge)) => return self.extend(&path, &leaf, edge, record),
                    (Some(parent), None) => self.split_leaf(*parent, &leaf)?,
                }
            }
            path = match target {
                Target::NewKey(probe) => self.tree().search(probe, Aim::Place)?.0,
                Target::Before(position) | Target::InsteadOf(position) => self.tree().seek(position)?,
            };
            let is_stored = match target {
                Target::InsteadOf(_) => self.try_replace(&path, record)?,
                Target::NewKey(_) | Target::Before(_) => self.try_insert(&path, record)?,
            };
            if is_stored {
                return Ok(());
            }
        }
        Err(Damaged.into())
    }

    /// The lead that divides two neighbouring records. If possible it is that of neither, which spares ties.
    fn divider(&self, left: Record<'_>, right: Record<'_>) -> Result<u64, Damaged> {
        let left = left.lead(self.root.order)?;
        let right = right.lead(self.root.order)?;
        Ok(right - right.saturating_sub(left) / 2)
    }

    /// Puts a record into a new leaf at an end of the sequence.
    fn extend(
        &mut self,
        path: &Path,
        full: &LeafCopy,
        edge: Edge,
        record: Record<'_>,
    ) -> CollectionResult<()> {
        let (parent, above) = path.steps().split_last().ok_or(Damaged)?;
        let old = self.tree().branch(parent.place())?.child(parent.index())?;
        let (mut leaf, place) = Leaf::create(self.draft)?;
        leaf.insert(0, record)?;
        let new = Child { entries: 1, place, lead: old.lead };
        let children = match edge {
            Edge::Front => [new, Child { lead: self.divider(record, full.record(0)?)?, ..old }],
            Edge::Back => {
                [old, Child { lead: self.divider(full.record(full.len().wrapping_sub(1))?, record)?, ..new }]
            }
        };
        self.splice(*parent, 1, &children)?;
        Ok(self.add_entries(above, 1)?)
    }

    /// Moves records of a full leaf to the neighbour with more room, if that gives both the `wanted_bytes`.
    fn share(&mut self, path: &Path, full: &LeafCopy, wanted_bytes: usize) -> Result<bool, Damaged> {
        let Some(parent) = path.steps().last() else { return Ok(false) };
        let branch = self.tree().branch(parent.place())?;
        let room_of = |index: usize| match index < branch.len {
            true => Ok(Leaf::read(self.draft.view(), branch.place(index)?)?.room_bytes()),
            false => Ok(0),
        };
        let left_room = room_of(parent.index().wrapping_sub(1))?;
        let right_room = room_of(parent.index() + 1)?;
        let room_bytes = left_room.max(right_room);
        let goes_left = left_room > right_room;
        if room_bytes < SHARED_ROOM_BYTES_MIN {
            return Ok(false);
        }
        let mut moved = 0;
        let mut moved_bytes = 0;
        while moved + 1 < full.len() {
            let bytes = cost(full.record(if goes_left { moved } else { full.len() - 1 - moved })?);
            if full.room_bytes() + 2 * moved_bytes + bytes > room_bytes {
                break;
            }
            moved += 1;
            moved_bytes += bytes;
        }
        if moved == 0
            || full.room_bytes() + moved_bytes < wanted_bytes
            || moved_bytes + wanted_bytes > room_bytes
        {
            return Ok(false);
        }
        let first = parent.index() - usize::from(goes_left);
        let mut left = branch.child(first)?;
        let mut right = branch.child(first + 1)?;
        drop(branch);
        let cut = if goes_left { moved } else { full.len() - moved };
        right.lead = self.divider(full.record(cut - 1)?, full.record(cut)?)?;
        let (from, to, indexes) = if goes_left {
            (&mut right, &mut left, 0..cut)
        } else {
            (&mut left, &mut right, cut..full.len())
        };
        let index = if goes_left { to.entries } else { 0 };
        Leaf::edit(self.draft, to.place)?.insert_from(index, full, indexes.clone())?;
        Leaf::edit(self.draft, from.place)?.remove(indexes)?;
        from.entries = full.len() - moved;
        to.entries += moved;
        branch::splice(self.draft, self.root.order, parent.place(), first..first + 2, &[left, right])?;
        Ok(true)
    }

    /// Moves the second half of a full leaf to a new one. Its parent has room.
    fn split_leaf(&mut self, parent: Step, full: &LeafCopy) -> CollectionResult<()> {
        let old = self.tree().branch(parent.place())?.child(parent.index())?;
        let mut cut = 0;
        let mut kept_bytes = 0;
        while cut == 0 || kept_bytes < full.used_bytes() / 2 {
            (cut, kept_bytes) = (cut + 1, kept_bytes + cost(full.record(cut)?));
        }
        let lead = self.divider(full.record(cut - 1)?, full.record(cut)?)?;
        let (mut leaf, place) = Leaf::create(self.draft)?;
        leaf.insert_from(0, full, cut..full.len())?;
        Leaf::edit(self.draft, old.place)?.remove(cut..full.len())?;
        let halves = [Child { entries: cut, ..old }, Child { entries: full.len() - cut, place, lead }];
        Ok(self.splice(parent, 1, &halves)?)
    }

    /// Splits the highest of the full branches at the end of these steps. If that is the root, or if there is no
    /// branch, the tree gets a new root instead.
    fn split_branch(&mut self, steps: &[Step], edge: Option<Edge>) -> CollectionResult<()> {
        let order = self.root.order;
        let Some(parent) = steps.iter().rfind(|step| step.len() < CHILDREN_MAX) else {
            require(steps.len() < HEIGHT_MAX)?;
            let child =
                Child { entries: self.root.entries as usize, place: self.root.place as usize, lead: 0 };
            self.root.place = branch::create(self.draft, order, &[child])? as u32;
            self.root.height += 1;
            return Ok(());
        };
        let old = self.tree().branch(parent.place())?.child(parent.index())?;
        let children = self.tree().branch(old.place)?.children(old.entries)?;
        let cut = match edge {
            Some(Edge::Front) => 1,
            Some(Edge::Back) => CHILDREN_MAX - 1,
            None => CHILDREN_MAX / 2,
        };
        require(children.len() == CHILDREN_MAX)?;
        let entries = children[cut..].iter().map(|child| child.entries).sum();
        let new =
            Child { entries, place: branch::create(self.draft, order, &children[cut..])?, ..children[cut] };
        branch::splice(self.draft, order, old.place, cut..CHILDREN_MAX, &[])?;
        Ok(self.splice(*parent, 1, &[Child { entries: old.entries - entries, ..old }, new])?)
    }

    /// Replaces so many children of a branch, from that of the step on.
    pub(super) fn splice(&mut self, step: Step, replaced: usize, children: &[Child]) -> Result<(), Damaged> {
        let indexes = step.index()..step.index() + replaced;
        branch::splice(self.draft, self.root.order, step.place(), indexes, children)
    }
}

/// The end of the sequence to which a path leads, if its leaf has so many records.
fn edge_of(path: &Path, records: usize) -> Option<Edge> {
    if path.index == records && path.steps().iter().all(|step| step.index() + 1 == step.len()) {
        Some(Edge::Back)
    } else if path.index == 0 && path.steps().iter().all(|step| step.index() == 0) {
        Some(Edge::Front)
    } else {
        None
    }
}
