//! Says which keys are loaded, so that a tool needs no memory for the others.
//!
//! Invariant: a key that is wanted gets the cell that a complete load gives it. The stamps of all cells of a snapshot
//! count, because they tell whether that snapshot is older than a given time.

use annulus_core::cells::cell::{Cell, Content};
use annulus_core::encoding::record::Record;
use annulus_core::types::WallTime;

/// How much of a key is loaded.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Wanted {
    /// Nothing.
    Nothing,
    /// Enough to count it: it gets an empty string, and exists if it did before any lock.
    Name,
    /// Its cell.
    Value,
}

/// Notifies that for each stored key.
pub type KeyFilter<'f> = &'f (dyn Fn(&[u8]) -> Wanted + Sync);

/// The record of a key of which only the [name](Wanted::Name) is wanted.
pub(super) fn without_value<'r>(key: &'r [u8], record: Record<'r>) -> Record<'r> {
    let (Record::Stored { cell: Cell { version, content: Content::Value { expires_at, .. } }, .. }
    | Record::Patched { version, expires_at, .. }) = record
    else {
        return record;
    };
    let content = match expires_at {
        Some(WallTime::LOCKED_ABSENCE) => Content::Tombstone,
        _ => Content::string(&[], expires_at.filter(|at| !at.marks_lock())),
    };
    Record::Stored { key, cell: Cell { version, content } }
}
