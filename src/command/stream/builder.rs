//! Makes a whole stream from its parts, also one that no sequence of commands makes at once.
//!
//! Invariant: parts that would break an invariant of streams are refused. After an error the editor's draft must be
//! dropped.

use super::entries::{self, Stream, Totals};
use super::groups::{Consumer, Group, Pending};
use super::id::Id;
use crate::collections::refusal;
use crate::error::CommandError;
use annulus_core::types::WallTime;
use annulus_value::collection::Editor;

/// A stream that is being made.
pub(crate) struct Builder<'e, 'a> {
    pub(crate) editor: &'e mut Editor<'a>,
    last_entry_id: Id,
}

fn check(holds: bool, otherwise: &str) -> Result<(), CommandError> {
    if holds { Ok(()) } else { Err(invalid(otherwise)) }
}

fn invalid(reason: &str) -> CommandError {
    refusal(format!("ERR the stream is invalid: {reason}"))
}

impl<'e, 'a> Builder<'e, 'a> {
    /// Begins a stream in an empty collection.
    pub(crate) const fn new(editor: &'e mut Editor<'a>) -> Self {
        Self { editor, last_entry_id: Id::MIN }
    }

    /// Adds an entry behind the others. Its `words` are names and values in turn.
    pub(crate) fn entry(&mut self, id: Id, words: &[&[u8]]) -> Result<(), CommandError> {
        check(id > self.last_entry_id, "the ids of its entries do not rise")?;
        check(words.len().is_multiple_of(2), "a field has no value")?;
        let every_second = |first| words.iter().copied().skip(first).step_by(2);
        let fields =
            Stream::open(self.editor.read())?.encode(words.len() / 2, every_second(0), every_second(1))?;
        self.last_entry_id = id;
        Ok(entries::append(self.editor, id, &fields)?)
    }

    pub(crate) fn group(
        &mut self,
        name: &[u8],
        last_id: Id,
        entries_read: Option<u64>,
    ) -> Result<(), CommandError> {
        check(Group::find(self.editor.read(), name)?.is_none(), "two groups have the same name")?;
        Ok(Group::create(self.editor, name, last_id, entries_read)?)
    }

    fn find(&self, group: &[u8]) -> Result<Group, CommandError> {
        Group::find(self.editor.read(), group)?.ok_or_else(|| invalid("a consumer has no group"))
    }

    /// Adds a consumer to a group that was added. `active` is `None` if it never got an entry.
    pub(crate) fn consumer(
        &mut self,
        group: &[u8],
        name: &[u8],
        seen: WallTime,
        active: Option<WallTime>,
    ) -> Result<(), CommandError> {
        let group = self.find(group)?;
        check(group.consumer(self.editor.read(), name)?.is_none(), "two consumers have the same name")?;
        let consumer = Consumer { active, ..group.new_consumer(self.editor.read(), seen)? };
        Ok(group.save_consumer(self.editor, name, consumer)?)
    }

    /// Adds the consumer with the empty name, unless the group has it.
    pub(crate) fn nameless_consumer(&mut self, group: &[u8]) -> Result<(), CommandError> {
        Ok(self.find(group)?.nameless_consumer(self.editor).map(drop)?)
    }

    /// Makes an id pending for a consumer that was added. The stream need not have that entry.
    pub(crate) fn pending(
        &mut self,
        group: &[u8],
        consumer: &[u8],
        id: Id,
        delivered: WallTime,
        deliveries: u64,
    ) -> Result<(), CommandError> {
        let group = self.find(group)?;
        let owner = group.consumer(self.editor.read(), consumer)?;
        let owner = owner.ok_or_else(|| invalid("a pending entry has no consumer"))?.number;
        Ok(group.set_pending(self.editor, id, Pending { owner, delivered, deliveries })?)
    }

    /// Completes the stream. The caller finishes the editor afterwards.
    pub(crate) fn finish(self, totals: Totals) -> Result<(), CommandError> {
        check(totals.last_id >= self.last_entry_id, "its last id is below that of an entry")?;
        Ok(entries::set_totals(self.editor, totals)?)
    }
}
