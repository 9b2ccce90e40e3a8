//! The one or two keys of a command, under the locks of their shards, each looked up once.
//!
//! Invariant: the slots stay with the locks under which they were found. A slot serves one change, and only as the
//! first one in its shard, because a change may move the others.
#![allow(unsafe_code)]

use super::entry::Entry;
use super::shard::Found;
use super::writer::Writer;
use super::{Access, Locked, ShardGuards};
use crate::cell::CellRef;
use crate::observe::flags::Observers;
use annulus_core::types::KeyHash;

/// The most keys that they can be.
pub const FOUND_KEYS_MAX: usize = 2;

/// What is known of a key.
#[derive(Clone, Copy, Default)]
struct Place<'t> {
    shard: usize,
    found: Option<Found<'t>>,
    /// Whether its shard was changed since the lookup.
    is_outdated: bool,
}

/// The keys, which their numbers name.
pub(crate) struct FoundKeys<'l, 't> {
    locked: &'l mut Locked<'t>,
    keys: &'l [(KeyHash, &'l [u8])],
    places: [Place<'l>; FOUND_KEYS_MAX],
}

impl<'l, 't> FoundKeys<'l, 't> {
    /// Looks up keys whose shards are locked, and tells the observers.
    #[inline(always)]
    pub(crate) fn find(locked: &'l mut Locked<'t>, keys: &'l [(KeyHash, &'l [u8])]) -> Self {
        let table = locked.table();
        let mut places = [Place::default(); FOUND_KEYS_MAX];
        for (place, &(hash, key)) in places[..keys.len()].iter_mut().zip(keys) {
            let index = table.shard_of(hash.token());
            // SAFETY: the shard belongs to the table, and its lock is borrowed for as long.
            let shard = unsafe { &*std::ptr::from_ref(locked.shard(index)) };
            if table.has(Observers::OF_LOOKUPS) {
                match locked.access {
                    Access::Shared => table.notify_of_read(hash, key),
                    Access::Exclusive => table.notify_of_entry(shard, hash, key),
                }
            }
            *place = Place { shard: index, found: shard.find(hash, key), is_outdated: false };
        }
        Self { locked, keys, places }
    }

    #[inline(always)]
    pub(crate) const fn keys(&self) -> &'l [(KeyHash, &'l [u8])] {
        self.keys
    }

    #[inline(always)]
    fn found(&self, number: usize) -> Option<Found<'_>> {
        let Place { shard, found, is_outdated } = self.places[number];
        if is_outdated { self.find_again(shard, number) } else { found }
    }

    #[cold]
    fn find_again(&self, shard: usize, number: usize) -> Option<Found<'_>> {
        let (hash, key) = self.keys[number];
        self.locked.shard(shard).find(hash, key)
    }

    #[inline(always)]
    pub(crate) fn cell(&self, number: usize) -> Option<CellRef<'_>> {
        self.found(number).map(|found| found.cell)
    }

    /// Bytes by which a table would grow if this key got a cell.
    #[inline(always)]
    pub(crate) fn growth_bytes(&self, number: usize) -> i64 {
        match self.found(number) {
            Some(_) => 0,
            None => self.locked.shard(self.places[number].shard).growth_bytes(self.keys[number].0),
        }
    }

    /// Has a cache count a use of a key that is not changed.
    #[inline(always)]
    pub(crate) fn count_use(&self, number: usize) {
        let table = self.locked.table();
        if table.has(Observers::USES)
            && let Some(found) = self.found(number)
        {
            table.uses.count(self.keys[number].0, found);
        }
    }

    /// The slot of a key for a change. The locks must be exclusive.
    #[inline(always)]
    pub(crate) fn entry(&mut self, number: usize) -> Entry<'_, Writer<'_>> {
        let Place { shard, found, is_outdated } = self.places[number];
        let (hash, key) = self.keys[number];
        self.places.iter_mut().for_each(|place| place.is_outdated |= place.shard == shard);
        let table = self.locked.table();
        let writer = self.locked.writer(shard);
        let found = if is_outdated { writer.shard().find(hash, key) } else { found };
        // SAFETY: it was found under this lock, and the shard has not changed since.
        unsafe { Entry::of(table, writer, hash, found) }
    }
}
