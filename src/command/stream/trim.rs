//! The options of XADD and XTRIM that remove the oldest entries, and the removal itself.
//!
//! Invariant: trimming with `~` removes only whole *steps* of entries, so most additions to a capped stream remove
//! nothing. A step has about the size of the nodes in which Valkey stores entries, and which it removes as a whole.
//! With DELREF or ACKED, entries are removed one by one, as in Redis.

use super::entries::{self, Head};
use super::id::Id;
use super::layout::{ENTRIES, length};
use super::references::References;
use crate::argument::integer;
use crate::collections::refusal;
use crate::error::CommandError;
use annulus_protocol::codec::resp::request::Arguments;
use annulus_value::collection::{Collection, CollectionResult, Damaged, Editor};

/// Maximum number of entries in a step.
pub(super) const STEP_ENTRIES_MAX: usize = 100;

/// A step of large entries has about so many bytes.
const STEP_BYTES: usize = 4096;

/// Number of entries that trimming with `~` removes at most, unless LIMIT is given.
const LIMIT_DEFAULT: usize = 100 * STEP_ENTRIES_MAX;

/// Which entries are kept.
#[derive(Clone, Copy, Debug)]
enum Kept {
    Newest(usize),
    From(Id),
}

/// The options as far as they were parsed.
#[derive(Default, Debug)]
pub(super) struct Trim {
    kept: Option<Kept>,
    is_approximate: bool,
    /// 0 stands for no limit.
    limit: Option<usize>,
    references: Option<References>,
}

impl Trim {
    /// Parses the option at the index `at`. Returns the number of its words, which is 0 if it is none of these.
    pub(super) fn parse_option(
        &mut self,
        arguments: Arguments<'_>,
        at: usize,
    ) -> Result<usize, CommandError> {
        if let (None, Some(references)) = (self.references, References::parse(&arguments[at])) {
            self.references = Some(references);
            return Ok(1);
        }
        let (option, Some(value)) = (&arguments[at], arguments.get(at + 1)) else { return Ok(0) };
        if option.eq_ignore_ascii_case(b"limit") {
            self.limit = Some(count(value, "ERR The LIMIT argument must be >= 0.")?);
            return Ok(2);
        }
        let is_by_length = option.eq_ignore_ascii_case(b"maxlen");
        if !is_by_length && !option.eq_ignore_ascii_case(b"minid") {
            return Ok(0);
        }
        if self.kept.is_some() {
            return Err(refusal(
                "ERR syntax error, MAXLEN and MINID options at the same time are not compatible",
            ));
        }
        let (threshold, words) = match (value, arguments.get(at + 2)) {
            (b"~" | b"=", Some(threshold)) => (threshold, 3),
            _ => (value, 2),
        };
        self.is_approximate = value == b"~";
        self.kept = Some(if is_by_length {
            Kept::Newest(count(threshold, "ERR The MAXLEN argument must be >= 0.")?)
        } else {
            Kept::From(Id::parse(threshold)?)
        });
        Ok(words)
    }

    /// Checks that the options fit together.
    pub(super) fn check(&self, is_required: bool) -> Result<(), CommandError> {
        Err(refusal(match (self.kept, self.limit) {
            (None, Some(1..)) => {
                "ERR syntax error, LIMIT cannot be used without specifying a trimming strategy"
            }
            (None, _) if is_required => "ERR syntax error, XTRIM must be called with a trimming strategy",
            (_, Some(_)) if !self.is_approximate => {
                "ERR syntax error, LIMIT cannot be used without the special ~ option"
            }
            _ => return Ok(()),
        }))
    }

    /// Trims a stream that has this head. Returns the number of removed entries.
    pub(super) fn apply(&self, editor: &mut Editor<'_>, mut head: Head) -> CollectionResult<usize> {
        let mut count = match self.kept {
            None => 0,
            Some(Kept::Newest(kept)) => length(editor.read()).saturating_sub(kept),
            Some(Kept::From(id)) => entries::rank(editor.read(), id)?,
        };
        if let Some(references @ (References::Remove | References::Respect)) = self.references
            && count > 0
        {
            return self.one_by_one(editor, head, references, count);
        }
        if count > 0 && self.is_approximate {
            count = self.in_whole_steps(editor.read(), &head, count)?;
        }
        if count > 0 {
            entries::remove(editor, &mut head, 0..count)?;
            head.save(editor)?;
        }
        Ok(count)
    }

    /// Removes up to `excess` entries. With MAXLEN, later entries go in the place of those that a group needs.
    #[inline(never)]
    fn one_by_one(
        &self,
        editor: &mut Editor<'_>,
        mut head: Head,
        references: References,
        excess: usize,
    ) -> CollectionResult<usize> {
        let readers = references.among_groups(editor.read())?;
        let mut candidates = entries::positions(editor.read(), &(Id::MIN..=readers.removable_id_max))?.end;
        if let Some(Kept::From(_)) = self.kept {
            candidates = candidates.min(excess);
        }
        let mut needed = 0;
        let mut removed = 0;
        while needed + removed < candidates && removed < self.allowed(excess) {
            let id = entries::id_at(editor.read(), needed)?;
            if readers.release(editor, id)? {
                entries::remove(editor, &mut head, needed..needed + 1)?;
                removed += 1;
            } else {
                needed += 1;
            }
        }
        if removed > 0 {
            head.save(editor)?;
        }
        Ok(removed)
    }

    /// How many of the `excess` entries the limit allows to remove.
    fn allowed(&self, excess: usize) -> usize {
        match self.limit.unwrap_or(LIMIT_DEFAULT) {
            limit @ 1.. if self.is_approximate => excess.min(limit),
            _ => excess,
        }
    }

    /// How many of the `excess` entries are removed with `~`.
    fn in_whole_steps(&self, stream: Collection<'_>, head: &Head, excess: usize) -> CollectionResult<usize> {
        let allowed = self.allowed(excess);
        if allowed == length(stream) {
            return Ok(allowed);
        }
        let oldest = stream.at(ENTRIES, 0)?.ok_or(Damaged)?;
        let step = (STEP_BYTES / (oldest.key.len() + oldest.value.len()).max(1)).clamp(1, STEP_ENTRIES_MAX);
        // Earlier removals may have left only a part of the first step.
        let missing = (head.removed_in_a_row % step as u64) as usize;
        Ok(((allowed + missing) / step * step).saturating_sub(missing))
    }
}

fn count(word: &[u8], if_negative: &'static str) -> Result<usize, CommandError> {
    usize::try_from(integer(word)?).map_err(|_| refusal(if_negative))
}
