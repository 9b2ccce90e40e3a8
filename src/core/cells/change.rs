//! What a proposer passes to the evaluation of a change, and what it gets back. Change and reply are opaque bytes.

use bytes::Bytes;

use crate::cells::cell::{Cell, Kind};
use crate::config::LONG_VALUE_BYTES_MIN;
use crate::notification::KeyEvent;
use crate::patch::{Draft, Edits, View};
use crate::types::{Version, WallTime};

/// A change and the cell that it applies to.
#[derive(Clone, Copy, Debug)]
pub struct ChangeInput<'a> {
    /// The key.
    pub key: &'a [u8],
    /// The encoded change.
    pub change: &'a [u8],
    /// The present cell; `None` if it has expired or was removed.
    pub current: Option<Cell<'a>>,
    /// What earlier changes of the round have made of the value in `current`, which is then only their base.
    pub edits: Option<&'a Edits>,
    /// The version of the new cell.
    pub version: Version,
    /// The time by which expiry is judged.
    pub wall: WallTime,
    /// What the proposer knows beyond the present cell.
    pub known: Known,
}

impl<'a> ChangeInput<'a> {
    /// The present value; empty if there is none.
    #[must_use]
    pub fn view(&self) -> View<'a> {
        self.current.map_or_else(View::default, |cell| View::new(cell.value(), self.edits))
    }
}

/// What a proposer knows of a key from the replicas that have promised.
#[derive(Clone, Copy, Debug, Default)]
pub struct Known {
    /// The version of the newest cell, also of a dead one; `None` if no cell is stored.
    pub stored: Option<Version>,
    /// Whether the key gets the new version even if the change keeps its cell.
    pub is_stored_anew: bool,
    /// Bytes of the largest cell that a majority has memory for; `None` if they have ample memory.
    pub room_bytes: Option<u32>,
}

/// The result of evaluating a change.
#[derive(Default, Debug)]
pub struct Evaluated {
    /// The reply.
    pub reply: Vec<u8>,
    /// The new value, if there is one.
    pub value: Vec<u8>,
    /// The new value, if its bytes are shared with others.
    pub long: Option<Bytes>,
    /// If it `is_edited`, the new value is what these edits make of the input's base. They include those of the input.
    pub edits: Edits,
    /// See `edits`.
    pub is_edited: bool,
    /// The reply contains the new version although the value did not change, so the key must get that version.
    pub must_store_version: bool,
    /// The reply contains a version, so no later change can share this round: the key has only one version after it.
    pub ends_round: bool,
    /// A program has exceeded a limit, and the reply says only that.
    pub is_stopped: bool,
    /// The evaluation may have read every byte of a long value, so no later change shares this round either.
    pub has_read_all: bool,
    /// The new cell may take the memory that replicas reserve for repairs.
    pub uses_reserve: bool,
    /// Before an evaluation: whether keyspace notifications are on.
    pub announces: bool,
    /// The events of the key, which are announced if the round succeeds.
    pub events: Vec<KeyEvent>,
    /// Before an evaluation: what a helper has made of this very change, if it is [large](CellAction::Large).
    pub offloaded: Option<Box<OffloadedEvaluation>>,
}

/// The result of a large change.
#[derive(Debug)]
pub struct OffloadedEvaluation {
    /// The version of the live cell on which it was evaluated, if there was one. It is of no use for any other.
    pub base: Option<Version>,
    /// What it does to that cell.
    pub action: CellAction,
    /// Whether it is a blocking command that has found nothing.
    pub is_blocked: bool,
    /// Its reply and its value.
    pub evaluated: Evaluated,
}

impl Evaluated {
    /// Clears it for the next evaluation.
    pub fn clear(&mut self) {
        self.reply.clear();
        self.value.clear();
        self.events.clear();
        self.long = None;
        self.must_store_version = false;
        self.ends_round = false;
        self.uses_reserve = false;
        self.is_edited = false;
        self.has_read_all = false;
        self.is_stopped = false;
    }

    /// Has the new value begin as `present`, which has the base of the input, and returns it for changing.
    pub fn edit<'d>(&'d mut self, present: View<'d>) -> Draft<'d> {
        self.edits.start_from(present);
        self.is_edited = true;
        Draft::new(present.parts().0, &mut self.edits)
    }

    /// Replaces its edits by the value that they make of their `base`.
    pub fn make_contiguous(&mut self, base: &[u8]) {
        if std::mem::take(&mut self.is_edited) {
            let spare = std::mem::take(&mut self.value);
            let whole = std::mem::replace(Draft::new(base, &mut self.edits).contiguous_mut(), spare);
            self.set_value(whole);
        }
    }

    /// Forgets its edits, and keeps buffers of at most `bytes_max` bytes.
    pub fn drop_edits(&mut self, bytes_max: usize) {
        self.is_edited = false;
        self.edits.reset(0);
        self.edits.shrink_to(bytes_max);
    }

    /// Takes the new value, or an empty one.
    pub fn take_value(&mut self) -> Vec<u8> {
        self.long.take().map_or_else(|| std::mem::take(&mut self.value), Vec::from)
    }

    /// Sets the new value.
    pub fn set_value(&mut self, value: Vec<u8>) {
        if value.len() >= LONG_VALUE_BYTES_MIN {
            self.long = Some(Bytes::from(value));
        } else {
            self.value = value;
        }
    }

    /// Bytes of the new value, if there is one.
    pub fn value_bytes(&self) -> usize {
        if self.is_edited { self.edits.value_bytes() } else { self.made_bytes() }
    }

    /// Bytes that were written for the new value.
    pub fn made_bytes(&self) -> usize {
        let whole_bytes = self.long.as_ref().map_or(self.value.len(), Bytes::len);
        if self.is_edited { self.edits.allocated_bytes() } else { whole_bytes }
    }
}

/// What a change does to the cell of its key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CellAction {
    /// The cell stays.
    Keep,
    /// The key gets a cell of this kind, with the new value.
    Store(Kind),
    /// The cell has a lock, and the change is evaluated again when that is gone.
    Wait {
        /// Whether the change asks for the next lock.
        locks: bool,
    },
    /// The change takes too long for a worker, and must be evaluated on a helper.
    Large,
}
