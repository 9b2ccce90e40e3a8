//! The options KEEPREF, DELREF and ACKED, which say how the removal of an entry treats the groups of its stream.
//!
//! Invariant: a group *needs* an id that is pending in it or that it has yet to read, also if no entry has that id.

use super::groups::Group;
use super::id::Id;
use annulus_value::collection::{Collection, CollectionResult, Editor};

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(super) enum References {
    /// KEEPREF: a removed entry stays pending.
    #[default]
    Keep,
    /// DELREF: it stops being pending in all groups.
    Remove,
    /// ACKED: an entry is removed only if no group needs it.
    Respect,
}

impl References {
    #[inline]
    pub(super) fn parse(word: &[u8]) -> Option<Self> {
        let known = [("keepref", Self::Keep), ("delref", Self::Remove), ("acked", Self::Respect)];
        known
            .into_iter()
            .find(|(name, _)| word.eq_ignore_ascii_case(name.as_bytes()))
            .map(|(_, option)| option)
    }

    pub(super) fn among_groups(self, stream: Collection<'_>) -> CollectionResult<Readers> {
        let groups = if self == Self::Keep { Vec::new() } else { Group::all(stream)? };
        let read_by_all = groups.iter().map(|(_, group)| group.last_id).min();
        let removable_id_max = read_by_all.filter(|_| self == Self::Respect).unwrap_or(Id::MAX);
        Ok(Readers { option: self, groups, removable_id_max })
    }
}

/// The groups that a removal concerns.
pub(super) struct Readers {
    option: References,
    groups: Vec<(Vec<u8>, Group)>,
    pub(super) removable_id_max: Id,
}

impl Readers {
    /// Prepares the removal of an entry, and returns whether it is allowed.
    pub(super) fn release(&self, editor: &mut Editor<'_>, id: Id) -> CollectionResult<bool> {
        for (_, group) in &self.groups {
            if self.option == References::Remove {
                group.remove_pending(editor, id)?;
            } else if group.pending(editor.read(), id)?.is_some() {
                return Ok(false);
            }
        }
        Ok(id <= self.removable_id_max)
    }
}
