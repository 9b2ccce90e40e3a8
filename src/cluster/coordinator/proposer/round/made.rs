//! What the changes of a round have made of its key so far.
//!
//! Invariant: edits always belong to the value that the round is decided on. Any other new value is whole.

use crate::coordinator::effects::{CellAction, Evaluated};
use annulus_core::config::LONG_VALUE_BYTES_MIN;
use annulus_core::patch::Edits;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{Version, WallTime};
use annulus_protocol::message::peer::{Cell, Kind, Summary};

#[derive(Default)]
pub(super) struct Made {
    /// The kind of the new cell; `None` while all changes have kept the present one.
    pub(super) kind: Option<Kind>,
    /// Its value: these edits if there are any, or else these bytes.
    edits: Option<Edits>,
    whole: Vec<u8>,
}

impl Made {
    /// The cell on which the next change is evaluated, and its edits. The round has this `version`, and is decided on
    /// the `live` cell with the value `stored`.
    pub(super) fn input<'a>(
        &'a self,
        live: Option<Summary>,
        stored: &'a [u8],
        version: Version,
        wall: WallTime,
    ) -> (Option<Cell<'a>>, Option<&'a Edits>) {
        let kind = self.kind;
        seeded_bug!(ChangesOfOneBase => let kind = None::<Kind>);
        match kind {
            None => (live.map(|live| live.with(stored)), None),
            Some(kind) if kind.is_live(wall) => {
                let base = if self.edits.is_some() { stored } else { &self.whole };
                (Some(Cell { version, content: kind.with(base) }), self.edits.as_ref())
            }
            Some(_) => (None, None),
        }
    }

    /// Takes the result of a change, and leaves buffers in its place.
    pub(super) fn take(&mut self, kind: Kind, evaluated: &mut Evaluated) {
        self.kind = Some(kind);
        std::mem::swap(&mut self.whole, &mut evaluated.value);
        let before = self.edits.take();
        if evaluated.is_edited {
            self.edits = Some(std::mem::replace(&mut evaluated.edits, before.unwrap_or_default()));
        }
    }

    /// Whether it is a value that has expired already, as that of a program which has waited can be. No further change
    /// may find it absent: the round stores the value, and a node whose clock is behind would return it later.
    pub(super) fn has_expired(&self, wall: WallTime) -> bool {
        seeded_bug!(ExpiredWithinRound => return false);
        self.kind.is_some_and(|kind| kind.is_unmarked(wall))
    }

    /// Whether it has long edits, or a whole value of more than `whole_bytes_max` bytes.
    pub(super) fn is_long(&self, whole_bytes_max: usize) -> bool {
        self.whole.len() > whole_bytes_max
            || self.edits.as_ref().is_some_and(|edits| edits.allocated_bytes() >= LONG_VALUE_BYTES_MIN)
    }

    /// Makes it the result of all changes together.
    pub(super) fn give(self, evaluated: &mut Evaluated) -> CellAction {
        evaluated.value = self.whole;
        evaluated.is_edited = self.edits.is_some();
        if let Some(edits) = self.edits {
            evaluated.edits = edits;
        }
        self.kind.map_or(CellAction::Keep, CellAction::Store)
    }
}
