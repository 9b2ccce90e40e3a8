//! The latest patches of a key, for replicas that have missed some.
//!
//! Invariant: each patch was made from the version of the one before, so every version here is an ancestor of the last
//! one. That stays true in later epochs. Patches are dropped from the front only.

use std::collections::VecDeque;

use bytes::Bytes;

use annulus_core::types::Version;

struct KeptPatch {
    base: Version,
    version: Version,
    /// The round that asked replicas to accept it.
    round: u32,
    /// A chain of one patch.
    patch: Bytes,
}

impl KeptPatch {
    fn bytes(&self) -> usize {
        size_of::<Self>() + self.patch.len()
    }
}

#[derive(Default)]
pub(super) struct PatchHistory {
    entries: VecDeque<KeptPatch>,
    bytes: usize,
}

impl PatchHistory {
    /// Bytes of memory that it holds.
    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds the patch that makes `version` from `base`, and drops those that do not lead to `base`.
    pub(super) fn push(&mut self, base: Version, version: Version, round: u32, patch: Bytes) {
        while let Some(dropped) = self.entries.pop_back_if(|last| last.version != base) {
            self.bytes -= dropped.bytes();
        }
        let entry = KeptPatch { base, version, round, patch };
        self.bytes += entry.bytes();
        self.entries.push_back(entry);
    }

    /// The patch that makes `version`, with its base.
    pub(super) fn patch_of(&self, version: Version) -> Option<(Version, Bytes)> {
        self.entries
            .iter()
            .rfind(|entry| entry.version == version)
            .map(|entry| (entry.base, entry.patch.clone()))
    }

    /// The base of the patch of a round.
    pub(super) fn base_of(&self, round: u32) -> Option<Version> {
        self.entries.iter().rfind(|entry| entry.round == round).map(|entry| entry.base)
    }

    /// The chain of patches that makes `version` from `base`, if all of them are here.
    pub(super) fn patch_chain(&self, base: Version, version: Version) -> Option<Vec<u8>> {
        let first = self.entries.binary_search_by_key(&base, |entry| entry.base).ok()?;
        let last = self.entries.binary_search_by_key(&version, |entry| entry.version).ok()?;
        let entries = (first <= last).then(|| self.entries.range(first..=last))?;
        Some(entries.map(|entry| &entry.patch[..]).collect::<Vec<_>>().concat())
    }

    /// Drops the oldest patches, until at most `bytes_max` bytes are left.
    pub(super) fn shorten_to(&mut self, bytes_max: usize) {
        self.drop_while(|bytes, _| bytes > bytes_max);
    }

    /// Drops the oldest patches, as long as no replica needs that of their round.
    pub(super) fn drop_unneeded(&mut self, is_needed: impl Fn(u32) -> bool) {
        self.drop_while(|_, round| !is_needed(round));
    }

    fn drop_while(&mut self, drops: impl Fn(usize, u32) -> bool) {
        while let Some(dropped) = self.entries.pop_front_if(|first| drops(self.bytes, first.round)) {
            self.bytes -= dropped.bytes();
        }
        if self.entries.capacity() > 4 * self.entries.len() + 64 {
            self.entries.shrink_to_fit();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use annulus_core::types::{Stamp, WriterId};

    #[test]
    fn it_has_the_patches_that_lead_to_the_last_version() {
        let version = |stamp: u8| Version { stamp: Stamp(stamp.into()), writer: WriterId(1) };
        let mut history = PatchHistory::default();
        // The round of version 4 was lost, and left no trace.
        for (base, new) in [(1, 2), (2, 3), (3, 4), (3, 5), (5, 6)] {
            history.push(version(base), version(new), new.into(), vec![new].into());
        }
        let patch_chain =
            |history: &PatchHistory, base, new| history.patch_chain(version(base), version(new));
        assert_eq!(
            (patch_chain(&history, 1, 6), patch_chain(&history, 2, 5)),
            (Some(vec![2, 3, 5, 6]), Some(vec![3, 5]))
        );
        for (base, new) in [(0, 6), (4, 6), (1, 4), (5, 5), (5, 3)] {
            assert_eq!(patch_chain(&history, base, new), None, "{base} to {new}");
        }
        history.drop_unneeded(|round| round > 2);
        assert_eq!((patch_chain(&history, 1, 6), patch_chain(&history, 2, 6)), (None, Some(vec![3, 5, 6])));
        history.shorten_to(history.bytes() - 1);
        assert_eq!((patch_chain(&history, 2, 6), patch_chain(&history, 3, 6)), (None, Some(vec![5, 6])));
        history.push(version(7), version(8), 8, vec![8].into());
        assert_eq!((patch_chain(&history, 5, 8), history.bytes()), (None, size_of::<KeptPatch>() + 1));
    }
}
