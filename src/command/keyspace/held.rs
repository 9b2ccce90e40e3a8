//! What a node and its backups know of an import that follows a running server: its held times and its positions.
//!
//! Invariant: a [held time](WallTime::unheld) never passes, but whatever shows, compares or copies it uses the time
//! that it stands for. A position is no data, so a copy of the keys does not pass it on.

use std::borrow::Cow;

use annulus_core::patch::{Draft, Edits};
use annulus_core::space::IMPORT_KEY;
use annulus_core::types::{ValueType, WallTime};
use annulus_protocol::codec::resp::request::Arguments;
use annulus_value::collection::{Collection, CollectionResult, Editor};
use annulus_value::hash::times;

pub use annulus_core::space::IMPORT_KEY_PREFIX as KEY_PREFIX;

/// The beginning of a position in format 2. Format 1, of release 0.6.4, has no number, and holds times in a way that
/// only `annulus import` knows.
pub const FORMAT: &str = "2 ";

/// Whether a stored key has a position in format 2.
pub fn is_position(key: &[u8], value: &[u8]) -> bool {
    key.starts_with(KEY_PREFIX.as_bytes()) && value.starts_with(FORMAT.as_bytes())
}

/// Whether a stored key shows an unfinished import in format 1, whose times cannot be told from true ones.
pub fn hides_times(key: &[u8], value: &[u8], expires_at: Option<WallTime>) -> bool {
    key == IMPORT_KEY && expires_at.is_none() && !is_position(key, value)
}

/// The value with the true times of its fields.
pub fn with_true_times(value_type: ValueType, value: &[u8]) -> Cow<'_, [u8]> {
    // This rules out most hashes without a walk through their times.
    let may_hold = times::Outlook::of(value_type, value, WallTime(WallTime::HELD_MS - 1)).next.is_some();
    may_hold
        .then(|| with_field_times(value_type, value, WallTime::unheld))
        .flatten()
        .map_or(value.into(), Cow::Owned)
}

/// Whether a transaction that begins with this command is one of an import, which takes effect whole or not at all.
pub fn begins_import(first: &Arguments<'_>) -> bool {
    first.len() == 3 && first[0] == *b"SET" && is_position(&first[1], &first[2])
}

/// Whether a transaction that begins with this command is one of an import, also of one that skips errors.
pub fn names_position(first: &Arguments<'_>) -> bool {
    first.get(1).is_some_and(|key| key.starts_with(KEY_PREFIX.as_bytes()))
}

/// The value with other expiry times for its fields, or `None` if that changes nothing.
pub fn with_field_times(
    value_type: ValueType,
    value: &[u8],
    change: impl Fn(WallTime) -> WallTime,
) -> Option<Vec<u8>> {
    let edit = || -> CollectionResult<_> {
        let mut edits = Edits::default();
        let mut is_changed = false;
        edits.reset(value.len());
        let mut hash = Editor::new(Draft::new(value, &mut edits))?;
        times::visit_soonest(Collection::new(value.into())?, usize::MAX, |field, at| {
            if change(at) == at {
                return Ok(());
            }
            is_changed = true;
            times::replace(&mut hash, field, Some(at), Some(change(at)))
        })?;
        hash.finish()?;
        Ok(is_changed.then(|| std::mem::take(Draft::new(value, &mut edits).contiguous_mut())))
    };
    times::are_in(value_type, value).then(edit)?.ok()?
}
