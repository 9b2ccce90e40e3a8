//! The present value of an operation: a short one in a reusable buffer, a long one in shared bytes.
//!
//! Invariant: an effect that borrows the value sees its present content.

use bytes::Bytes;

use crate::coordinator::effects::{Effects, Evaluated};
use annulus_core::config::LONG_VALUE_BYTES_MIN;

#[derive(Default)]
pub(super) struct Value {
    short: Vec<u8>,
    long: Option<Bytes>,
}

/// Returns shared bytes for a long value; `None` if it is short and should be copied.
pub(super) fn long<O: Effects>(value: &[u8], out: &mut O) -> Option<Bytes> {
    (value.len() >= LONG_VALUE_BYTES_MIN).then(|| out.share_or_copy(value))
}

impl Value {
    pub(super) fn bytes(&self) -> &[u8] {
        self.long.as_deref().unwrap_or(&self.short)
    }

    pub(super) fn set<O: Effects>(&mut self, value: &[u8], out: &mut O) {
        self.short.clear();
        self.long = long(value, out);
        if self.long.is_none() {
            self.short.extend_from_slice(value);
        }
    }

    /// Sets the value without copying it.
    pub(super) fn share(&mut self, value: Bytes) {
        self.short.clear();
        self.long = Some(value);
    }

    /// Clears the value, and keeps a buffer of at most `bytes_max` bytes.
    pub(super) fn clear(&mut self, bytes_max: usize) {
        self.short.clear();
        self.short.shrink_to(bytes_max);
        self.long = None;
    }

    /// Takes the value of a decision, and leaves a buffer in its place.
    pub(super) fn take(&mut self, decision: &mut Evaluated) {
        self.long = decision.long.take();
        if self.long.is_none() && decision.value.len() >= LONG_VALUE_BYTES_MIN {
            self.long = Some(Bytes::from(std::mem::take(&mut decision.value)));
        }
        std::mem::swap(&mut self.short, &mut decision.value);
    }

    /// Offers a long value to the receiver of effects, to be shared instead of copied.
    pub(super) fn announce_shareable<O: Effects>(&self, out: &mut O) {
        self.long.iter().for_each(|long| out.announce_shareable(long));
    }
}
