//! Finds the prefixes with which a name begins, and who has asked for them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use bytes::Bytes;

/// Prefixes, each with the slots of the connections that have asked for it.
#[derive(Default)]
pub struct Prefixes(BTreeMap<Bytes, BTreeSet<usize>>);

impl Prefixes {
    /// Adds a slot to a prefix, or removes it; returns whether the prefix has thereby appeared or disappeared.
    pub fn set(&mut self, prefix: &Bytes, slot: usize, asks: bool) -> bool {
        let slots = self.0.entry(prefix.clone()).or_default();
        let has_changed = if asks { slots.insert(slot) } else { slots.remove(&slot) };
        let count = slots.len();
        if count == 0 {
            self.0.remove(prefix);
        }
        has_changed && count == usize::from(asks)
    }

    /// The slots that have asked for a prefix of this name, once for each such prefix.
    pub fn find<'a>(&'a self, name: &'a [u8]) -> impl Iterator<Item = usize> + 'a {
        // The prefixes that were not found yet are prefixes of `rest`.
        let mut rest = Some(name);
        let next = move || {
            loop {
                let name = rest?;
                let (nearest, slots) =
                    self.0.range::<[u8], _>((Bound::Unbounded, Bound::Included(name))).next_back()?;
                let common = nearest.iter().zip(name).take_while(|(one, other)| one == other).count();
                if common == nearest.len() {
                    rest = common.checked_sub(1).map(|shorter| &name[..shorter]);
                    return Some(slots);
                }
                rest = Some(&name[..common]);
            }
        };
        std::iter::from_fn(next).flatten().copied()
    }

    pub(crate) fn contains(&self, prefix: &[u8]) -> bool {
        self.0.contains_key(prefix)
    }

    pub fn all(&self) -> impl ExactSizeIterator<Item = &Bytes> {
        self.0.keys()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_prefixes_of_a_name_are_found_and_no_others() {
        let mut prefixes = Prefixes::default();
        let all = ["", "a", "aa", "ab", "abb", "abd", "b"];
        assert!(all.iter().enumerate().all(|(slot, prefix)| prefixes.set(&Bytes::from(*prefix), slot, true)));
        for name in ["", "a", "abc", "abdd", "ac", "c"] {
            let expected = (0..all.len()).rev().filter(|slot| name.starts_with(all[*slot]));
            assert!(prefixes.find(name.as_bytes()).eq(expected), "{name}");
        }
        let changes = [(9, true), (0, false), (0, false), (9, false), (9, false)];
        let has_changed = changes.map(|(slot, asks)| prefixes.set(&Bytes::new(), slot, asks));
        assert_eq!((has_changed, prefixes.find(b"c").count()), ([false, false, false, true, false], 0));
    }
}
