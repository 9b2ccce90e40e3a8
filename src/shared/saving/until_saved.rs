//! The queue of whatever waits until a group of changes is saved: replies to clients, and answers of the replica.
//!
//! Invariant: nothing leaves before its group is saved, and everything leaves in the order in which it came. What comes
//! after a later group therefore waits for that group too. The owner of a queue asks the log writer to wake it.

use std::collections::VecDeque;

use annulus_store::Journal;

/// What waits, each with its group, in the order of the groups.
pub struct UntilSaved<T>(VecDeque<(u64, T)>);

impl<T> Default for UntilSaved<T> {
    fn default() -> Self {
        Self(VecDeque::new())
    }
}

impl<T> UntilSaved<T> {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn iter(&self) -> impl Iterator<Item = &T> {
        self.0.iter().map(|(_, waiting)| waiting)
    }

    pub fn first_group(&self) -> Option<u64> {
        self.0.front().map(|(group, _)| *group)
    }

    /// The group for which something that depends on `group` would wait if it came now.
    pub fn next_group(&self, group: u64) -> u64 {
        self.0.back().map_or(group, |(last, _)| group.max(*last))
    }

    /// Adds what depends on `group`.
    pub fn push(&mut self, group: u64, waiting: T) -> &mut T {
        &mut self.0.push_back_mut((self.next_group(group), waiting)).1
    }

    /// The last entry if what depends on `group` can leave with it, and otherwise a new one.
    pub fn entry(&mut self, group: u64) -> &mut T
    where
        T: Default,
    {
        if self.0.back().is_none_or(|(last, _)| *last < group) {
            self.push(group, T::default());
        }
        &mut self.0.back_mut().expect("there is one").1
    }

    /// Takes the first entry, with its group, if that is saved.
    #[inline]
    pub fn pop_saved(&mut self, journal: &Journal) -> Option<(u64, T)> {
        self.0.pop_front_if(|(group, _)| *group <= journal.saved())
    }
}

#[test]
fn nothing_leaves_before_its_group_is_saved_or_before_what_came_earlier() {
    let journal = Journal::default();
    let mut queue = UntilSaved::<String>::default();
    for (group, name) in [(1, 'a'), (1, 'b'), (3, 'c'), (2, 'd')] {
        queue.entry(group).push(name);
    }
    queue.push(1, "e".into());
    for (saved, expected) in [&[][..], &["ab"], &[], &["cd", "e"]].into_iter().enumerate() {
        journal.set_saved(saved as u64);
        let left: Vec<_> = std::iter::from_fn(|| queue.pop_saved(&journal)).map(|(_, names)| names).collect();
        assert_eq!(left, expected);
    }
}
