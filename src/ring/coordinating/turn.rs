//! What the effects of one turn have in common: its time, the long values that they may share, and their work.

use bytes::Bytes;

use annulus_command::config::BYTES_PER_STEP;
use annulus_core::types::{NodeNumber, Timestamp};
use annulus_store::Shareable;
use annulus_value::budget::Budget;

#[derive(Default)]
pub(crate) struct Turn {
    /// The time for replies, and the wall time for those with relative times.
    pub(crate) now: Timestamp,
    pub(crate) wall_ms: u64,
    /// The node whose message was handled last in this turn.
    pub(crate) heard: Option<NodeNumber>,
    /// Shared bytes that contain the long values of effects.
    shareable: Vec<Bytes>,
    /// Bytes of long values that were processed and not charged yet.
    worked_bytes: usize,
}

impl Turn {
    /// Records work on a long value.
    #[inline]
    pub(crate) fn record_work(&mut self, bytes: usize) {
        self.worked_bytes += bytes;
    }

    /// Charges the recorded work; returns `true` if the budget is spent.
    #[inline]
    pub(crate) fn charge(&mut self, budget: &mut Budget) -> bool {
        if self.worked_bytes == 0 {
            return false;
        }
        budget.charge(std::mem::take(&mut self.worked_bytes) / BYTES_PER_STEP);
        budget.is_spent()
    }

    /// Releases the shared bytes.
    pub(crate) fn forget_shareable(&mut self) {
        self.shareable.clear();
    }

    /// The slice of announced bytes that `value` is.
    fn shared(&self, value: &[u8]) -> Option<Bytes> {
        self.shareable.iter().find_map(|bytes| Shareable(Some(bytes)).slice(value))
    }

    /// Lets later effects share the values that are part of `bytes`.
    pub(crate) fn announce_shareable(&mut self, bytes: &Bytes) {
        if self.shared(bytes).is_none() {
            self.shareable.push(bytes.clone());
        }
    }

    /// Returns `value` as a slice of announced bytes, or else a copy.
    pub(crate) fn share(&self, value: &[u8]) -> Bytes {
        self.shared(value).unwrap_or_else(|| Bytes::copy_from_slice(value))
    }
}
