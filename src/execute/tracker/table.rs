//! The keys that the clients of one worker have read, and the rule that tells a new change from one that they know.
//!
//! Invariant: a reader leaves the table only if it is returned to the caller, which invalidates the key for it. Each
//! replica reports a write when it stores it, so a report can arrive after a read that has returned this very write.
//! Such a report is ignored, but only if no read of the client has returned an older or an unknown version.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;

use annulus_core::types::{Stamp, Version};

/// Memory that is charged for a tracked key in addition to its name, and for each client that has read it.
const KEY_BYTES: usize = 128;

/// See [`KEY_BYTES`].
const READER_BYTES: usize = 48;

/// What a client knows of a key while its first read is under way: no report is above it.
pub(super) const AWAITED: Version = Version::last_of(Stamp(u64::MAX));

/// A client during one period of tracking. The readers of an earlier one stay until their keys change.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct TrackingPeriod {
    pub(super) slot: usize,
    pub(super) serial: u64,
}

struct Reader {
    client: TrackingPeriod,
    /// The lowest version that its reads have returned; an unknown one is the lowest of all.
    known: Version,
    /// The highest version that was reported and ignored.
    reported: Version,
}

/// Tracked keys, each with its readers in the order of their slots.
#[derive(Default)]
pub(super) struct Table {
    keys: BTreeMap<Bytes, Vec<Reader>>,
    name_bytes: usize,
    readers: usize,
    /// The key that was evicted last.
    evicted: Bytes,
}

impl Table {
    /// The numbers of keys and of readers.
    pub(super) fn counts(&self) -> [usize; 2] {
        [self.keys.len(), self.readers]
    }

    pub(super) fn bytes(&self) -> usize {
        self.name_bytes + self.keys.len() * KEY_BYTES + self.readers * READER_BYTES
    }

    pub(super) fn has(&self, name: &[u8], client: TrackingPeriod) -> bool {
        let readers = self.keys.get(name).map_or(&[][..], Vec::as_slice);
        place(readers, client).is_ok_and(|place| readers[place].client == client)
    }

    /// Adds a reader whose read is under way. If the client is a reader already, it stays as it is, unless it
    /// `forgets` what it has read.
    pub(super) fn add(&mut self, name: &[u8], client: TrackingPeriod, forgets: bool) {
        let reader = Reader { client, known: AWAITED, reported: Version::default() };
        let Some(readers) = self.keys.get_mut(name) else {
            self.keys.insert(Bytes::copy_from_slice(name), vec![reader]);
            self.name_bytes += name.len();
            self.readers += 1;
            return;
        };
        match place(readers, client) {
            Ok(place) if forgets || readers[place].client != client => readers[place] = reader,
            Ok(_) => {}
            Err(place) => {
                readers.insert(place, reader);
                self.readers += 1;
            }
        }
    }

    /// Records the version that a read has returned. If a newer one was reported meanwhile, removes the reader and
    /// returns `true`.
    pub(super) fn learn(&mut self, name: &[u8], client: TrackingPeriod, version: Version) -> bool {
        let Some(readers) = self.keys.get_mut(name) else { return false };
        let Ok(place) = place(readers, client) else { return false };
        let reader = &mut readers[place];
        reader.known = reader.known.min(version);
        reader.reported > reader.known && self.remove(name, client)
    }

    /// Removes a reader; returns whether it was there.
    pub(super) fn remove(&mut self, name: &[u8], client: TrackingPeriod) -> bool {
        !self.extract(name, |reader| reader.client == client).is_empty()
    }

    /// Handles a report; removes and returns the readers to which it is news, except the `author` of the change.
    pub(super) fn report(
        &mut self,
        name: &[u8],
        version: Option<Version>,
        is_author: impl Fn(TrackingPeriod) -> bool,
    ) -> Vec<TrackingPeriod> {
        self.extract(name, |reader| match version {
            _ if is_author(reader.client) => false,
            Some(version) if version <= reader.known => {
                reader.reported = reader.reported.max(version);
                false
            }
            _ => true,
        })
    }

    /// Removes a key, and returns it with its readers. Successive calls go round the table.
    pub(super) fn evict(&mut self) -> Option<(Bytes, Vec<TrackingPeriod>)> {
        let later = self.keys.range::<[u8], _>((Bound::Excluded(&self.evicted[..]), Bound::Unbounded));
        let name = later.chain(&self.keys).next()?.0.clone();
        let readers = self.extract(&name, |_| true);
        self.evicted = name.clone();
        Some((name, readers))
    }

    fn extract(&mut self, name: &[u8], leaves: impl FnMut(&mut Reader) -> bool) -> Vec<TrackingPeriod> {
        let Some(readers) = self.keys.get_mut(name) else { return Vec::new() };
        let clients: Vec<TrackingPeriod> =
            readers.extract_if(.., leaves).map(|reader| reader.client).collect();
        self.readers -= clients.len();
        if readers.is_empty() {
            self.keys.remove(name);
            self.name_bytes -= name.len();
        }
        clients
    }
}

fn place(readers: &[Reader], client: TrackingPeriod) -> Result<usize, usize> {
    readers.binary_search_by_key(&client.slot, |reader| reader.client.slot)
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLIENT: TrackingPeriod = TrackingPeriod { slot: 3, serial: 1 };

    fn version(stamp: u64) -> Version {
        Version::last_of(Stamp(stamp))
    }

    fn is_news(table: &mut Table, stamp: Option<u64>) -> bool {
        table.report(b"k", stamp.map(version), |_| false) == [CLIENT]
    }

    #[test]
    fn a_report_is_ignored_only_if_every_read_has_returned_its_version_or_a_later_one() {
        let table = &mut Table::default();
        table.add(b"k", CLIENT, false);
        assert!(!is_news(table, Some(5)) && !table.learn(b"k", CLIENT, version(5)));
        assert!(!is_news(table, Some(5)) && is_news(table, Some(6)) && !is_news(table, Some(7)));
        table.add(b"k", CLIENT, false);
        assert!(!is_news(table, Some(7)) && table.learn(b"k", CLIENT, version(6)), "the reply is outdated");
        for read in [7, 8] {
            table.add(b"k", CLIENT, false);
            assert!(!table.learn(b"k", CLIENT, version(read)));
        }
        assert!(is_news(table, Some(8)), "the first reply may still be cached");
        table.add(b"k", CLIENT, false);
        assert!(is_news(table, None) && table.bytes() == 0);
    }

    #[test]
    fn evictions_go_round_the_table() {
        let mut table = Table::default();
        ["a", "b", "c"].iter().for_each(|name| table.add(name.as_bytes(), CLIENT, false));
        for expected in ["a", "b", "c", "a"] {
            assert_eq!(table.evict(), Some((Bytes::from(expected), vec![CLIENT])));
            table.add(expected.as_bytes(), CLIENT, false);
        }
    }
}
