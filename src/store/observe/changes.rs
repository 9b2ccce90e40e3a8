//! The feed of changes: the names of the keys that have changed, for clients that cache.
//!
//! Invariant: while the feed is followed, every change of a key in a database is added to it at the moment at which it
//! takes effect. A change that a read has not seen is therefore added after that read. A list that grows too long says
//! that everything has changed.

use std::mem;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

use crossbeam::utils::CachePadded;

use crate::allocation::domain::own_domain;
use crate::config::{CHANGED_NAME_BYTES, CHANGES_BYTES_MAX, DOMAINS};
use annulus_core::space::Space;
use annulus_core::types::Version;
use annulus_core::unpoisoned::Unpoisoned;

/// A change of a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct KeyChange<'a> {
    /// The name of the key, without its database.
    pub name: &'a [u8],
    /// The new version; `None` if the key is gone without one.
    pub version: Option<Version>,
    /// The id of the client that has made the change, if it is known.
    pub author: Option<u64>,
}

/// A bounded list of changes.
#[derive(Default, Debug)]
pub struct Changes {
    names: Vec<u8>,
    /// The length of each name, with its version and author.
    entries: Vec<(u32, Option<Version>, Option<u64>)>,
    is_everything: bool,
}

impl Changes {
    /// Adds a change.
    pub fn push(&mut self, KeyChange { name, version, author }: KeyChange<'_>) {
        if self.is_everything
            || self.names.len() + self.entries.len() * CHANGED_NAME_BYTES > CHANGES_BYTES_MAX
        {
            return self.push_everything();
        }
        self.names.extend_from_slice(name);
        self.entries.push((name.len() as u32, version, author));
    }

    /// Records that any key may have changed.
    pub fn push_everything(&mut self) {
        *self = Self { is_everything: true, ..Self::default() };
    }

    /// Removes all changes, and keeps the memory of so many short ones.
    pub(crate) fn clear(&mut self, kept_max: usize) {
        self.names.clear();
        self.names.shrink_to(kept_max * CHANGED_NAME_BYTES);
        self.entries.clear();
        self.entries.shrink_to(kept_max);
        self.is_everything = false;
    }

    /// Adds the change of a stored key, if that belongs to a database.
    #[inline(never)]
    pub(crate) fn add(&mut self, key: &[u8], version: Option<Version>, author: Option<u64>) {
        let (space, name) = Space::of(key);
        if space.is_database() {
            self.push(KeyChange { name, version, author });
        }
    }

    /// Adds the changes of another list.
    pub fn append(&mut self, others: &Self) {
        if others.is_everything {
            self.push_everything();
        }
        others.iter().for_each(|change| self.push(change));
    }

    /// Whether any key may have changed; the list then names none.
    #[must_use]
    pub const fn is_everything(&self) -> bool {
        self.is_everything
    }

    /// Whether nothing has changed.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.entries.is_empty() && !self.is_everything
    }

    /// The changes, in the order in which they were added.
    pub fn iter(&self) -> impl Iterator<Item = KeyChange<'_>> {
        let mut rest = &self.names[..];
        self.entries.iter().map(move |&(bytes, version, author)| {
            let name;
            (name, rest) = rest.split_at(bytes as usize);
            KeyChange { name, version, author }
        })
    }
}

/// The changes that were not taken yet.
#[derive(Default)]
pub(crate) struct PendingChanges {
    domains: [CachePadded<Mutex<Changes>>; DOMAINS],
    /// A bit for each domain that has changes.
    filled: AtomicU32,
    /// How often an empty domain has got a change.
    fillings: AtomicU64,
}

const _: () = assert!(DOMAINS <= u32::BITS as usize);

impl PendingChanges {
    pub(crate) fn fill(&self, add: impl FnOnce(&mut Changes)) {
        let domain = own_domain();
        let mut changes = self.domains[domain].lock().unpoisoned();
        if changes.is_empty() {
            self.filled.fetch_or(1 << domain, Ordering::SeqCst);
            self.fillings.fetch_add(1, Ordering::SeqCst);
        }
        add(&mut changes);
    }

    pub(crate) fn mark(&self) -> u64 {
        self.fillings.load(Ordering::SeqCst)
    }

    pub(crate) fn take(&self, mut take: impl FnMut(&Changes)) {
        let Self { domains, filled, .. } = self;
        let filled = filled.swap(0, Ordering::SeqCst);
        for domain in (0..DOMAINS).filter(|domain| filled >> domain & 1 == 1) {
            let changes = mem::take(&mut *domains[domain].lock().unpoisoned());
            take(&changes);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_that_grows_too_long_says_that_everything_has_changed() {
        let mut changes = Changes::default();
        let name = &vec![b'k'; CHANGES_BYTES_MAX / 2][..];
        let added = [&b""[..], name, name].map(|name| KeyChange { name, version: None, author: Some(1) });
        added.into_iter().for_each(|change| changes.push(change));
        assert!(changes.iter().eq(added) && !changes.is_everything());
        changes.push(added[0]);
        assert!(changes.is_everything() && changes.iter().count() == 0 && !changes.is_empty());
    }
}
