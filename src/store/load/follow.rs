//! What the follower of a mirror does with its store: it divides groups among its threads, and applies them.
//!
//! Invariant: a follower refuses nothing for memory, and its journal gets every change.

use crate::config::SLOTS_AHEAD;
use crate::load::Loading;
use crate::load::{Followed, Loader, Purpose, RECORD_BYTES_USUAL};
use crate::lock_free::processor::prefetch;
use crate::{Garbage, Store};
use annulus_core::encoding::record::Record;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{Stamp, Token, TokenSpan, WallTime};

impl<'s> Loader<'s> {
    /// Goes on applying the groups of a primary. Records of keys from the token `missing_from` on are skipped, because
    /// their page of a copy is still to come.
    #[must_use]
    pub fn following(store: &'s Store, followed: Followed, missing_from: Option<Token>) -> Self {
        let Followed { latest, unpatched } = followed;
        let purpose = Purpose::Following { missing_from, garbage: Vec::new() };
        Self { latest, unpatched, ..Self::for_purpose(store, purpose) }
    }

    /// Applies one of the parts into which a group was divided by `divide_group`, beside loaders of the others.
    pub fn apply_part(&mut self, group: &[u8], offsets: &[usize]) {
        // Another core has read the group last.
        offsets.iter().take(SLOTS_AHEAD).for_each(|offset| prefetch(group.as_ptr().addr() + offset));
        let decode = |(place, offset): (usize, &usize)| {
            if let Some(ahead) = offsets.get(place + SLOTS_AHEAD) {
                prefetch(group.as_ptr().addr() + ahead);
            }
            Some(Record::decode(&group[*offset..])?.0)
        };
        self.apply_records(offsets.iter().enumerate().map(decode), offsets.len())
            .expect("they were decoded before");
    }

    /// Has a new loader change only the keys of a page, because the others have had the next groups already.
    pub fn confine_to_page(&mut self, span: TokenSpan) {
        seeded_bug!(PassingFlushRepeated => return);
        self.purpose = Purpose::CompletingPage(span);
    }

    /// Ends a batch. Also returns the cells that flushes have removed.
    #[must_use]
    pub fn pause(self) -> (Followed, Vec<Garbage>) {
        self.store.table.record_issued(self.latest);
        let garbage = match self.purpose {
            Purpose::Following { garbage, .. } => garbage,
            _ => Vec::new(),
        };
        (Followed { latest: self.latest, unpatched: self.unpatched }, garbage)
    }

    /// Removes the cell of a key, whatever its version.
    pub fn discard(&mut self, key: &[u8]) {
        let stamp = self.store.replica().inspect(self.store.hash(key), key, |cell| Some(cell?.version.stamp));
        if let Some(stamp) = stamp {
            self.remove(key, stamp);
        }
    }
}

impl Followed {
    /// Adds what the loader of an arc has met.
    pub fn join(&mut self, other: Self) {
        self.latest = self.latest.max(other.latest);
        self.unpatched.extend(other.unpatched);
    }

    /// Whether a patch has lacked its base. Only this state's own loader notices that such a key is removed.
    #[must_use]
    pub fn has_unpatched(&self) -> bool {
        !self.unpatched.is_empty()
    }

    /// Forgets the patches that have lacked their base, when the store is emptied.
    pub fn forget_keys(&mut self) {
        seeded_bug!(MissingBaseOutlivesStore => return);
        self.unpatched.clear();
    }

    /// Has new cells get versions above all that a primary has issued, when this node becomes the primary.
    pub fn end(&mut self, store: &Store) {
        store.table.record_latest(std::mem::take(self).latest);
    }
}

impl<'s> Loading<'s> {
    /// The offsets of a group's records, for each of so many equal arcs of the ring. `None` if the group is malformed,
    /// or has a flush, which must be applied in its order with all keys.
    #[must_use]
    pub fn divide_group(self, group: &[u8], arcs: usize) -> Option<Vec<Vec<usize>>> {
        let capacity = (group.len() / RECORD_BYTES_USUAL / arcs).min(1 << 12);
        let mut parts = Vec::from_iter((0..arcs).map(|_| Vec::with_capacity(capacity)));
        let mut rest = group;
        let mut removals = None;
        while !rest.is_empty() {
            let offset = group.len() - rest.len();
            let (record, others) = Record::decode(rest)?;
            match record {
                Record::Stored { key, .. } | Record::Patched { key, .. } | Record::Dropped { key, .. } => {
                    let part = &mut parts
                        [((u128::from(self.store.hash(key).token().0) * arcs as u128) >> 64) as usize];
                    // A change needs the number of the last removal before it.
                    let number = removals.filter(|number| part.last() < Some(number));
                    seeded_bug!(PartLacksRemovalNumbers => let number = None);
                    part.extend(number);
                    part.push(offset);
                }
                Record::Removals(_) => removals = Some(offset),
                Record::Position { .. } => {}
                Record::Cleared { .. } => return None,
            }
            rest = others;
        }
        Some(parts)
    }

    /// Has later snapshots say that keys were removed until this time. The cells of a copy show no removal, so an undo
    /// would take them for the state of an earlier time.
    pub fn assume_removals_before(self, time: WallTime) {
        seeded_bug!(CopyUndated => return);
        self.store.table.notes.record_issued(0, Stamp::at(time));
    }
}
