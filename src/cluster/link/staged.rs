//! Messages staged for one node, with a bounded delay for those that no client waits for.
//!
//! Invariant: an urgent message leaves in the turn in which it was staged, together with all messages before it. A
//! patient one waits for an urgent one, or for a bounded time. So a write at `quorum` wakes only one other node, and
//! the third copy travels with the next message.

use std::time::Duration;

use crate::link::outgoing::Long;
use annulus_core::types::Timestamp;

/// Maximum delay of a message that no client waits for, so that it can be sent with others.
const COMPANY_TIME_MAX: Duration = Duration::from_micros(500);

/// Total length of such messages that ends the delay.
const COMPANY_BYTES_MAX: usize = 16 << 10;

/// Messages to one node.
#[derive(Default, Debug)]
pub struct Staged {
    /// Short messages, encoded.
    pub short: Vec<u8>,
    /// Long messages.
    pub long: Vec<Long>,
    /// End of the delay; `None` if a message is urgent.
    until: Option<Timestamp>,
}

impl Staged {
    /// Whether there are no messages.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.short.is_empty() && self.long.is_empty()
    }

    /// Drops all of them.
    pub fn clear(&mut self) {
        self.short.clear();
        self.long.clear();
        self.until = None;
    }

    /// The buffer for an urgent short message; ends the delay of the others.
    #[inline]
    pub fn urgent(&mut self) -> &mut Vec<u8> {
        self.until = None;
        &mut self.short
    }

    /// The buffer for a patient short message; the first one starts the delay at `now`.
    #[inline]
    pub fn patient(&mut self, now: Timestamp) -> &mut Vec<u8> {
        if self.is_empty() {
            self.until = Some(now.after(COMPANY_TIME_MAX));
        }
        &mut self.short
    }

    /// End of the delay, if there is one. Long messages, or many, are sent at once.
    #[inline]
    pub fn waits_until(&self) -> Option<Timestamp> {
        let few = !self.short.is_empty() && self.short.len() < COMPANY_BYTES_MAX && self.long.is_empty();
        self.until.filter(|_| few)
    }

    /// Bytes of all of them.
    pub fn bytes(&self) -> usize {
        self.short.len() + self.long.iter().map(Long::total).sum::<usize>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_no_client_waits_for_goes_with_the_next_message_or_after_a_while() {
        let begun = Timestamp(1);
        let until = Some(Timestamp(1).after(COMPANY_TIME_MAX));
        let mut staged = Staged::default();
        assert_eq!(staged.waits_until(), None, "there is nothing to wait with");
        staged.patient(begun).push(0);
        staged.patient(Timestamp(2)).push(0);
        assert_eq!(staged.waits_until(), until, "from the first on");
        staged.urgent().push(0);
        assert_eq!(staged.waits_until(), None);
        staged.patient(begun).push(0);
        assert_eq!(staged.waits_until(), None, "it goes with the others");
        staged.clear();
        staged.patient(begun).resize(COMPANY_BYTES_MAX, 0);
        assert_eq!(staged.waits_until(), None, "there is enough of them");
    }
}
