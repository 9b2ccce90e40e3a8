//! The timers of the library and the regular tick.
//!
//! Invariant: timers of the same moment fire in the order in which they were set, also after a delay, so that a run
//! depends only on its inputs.

use std::collections::BTreeMap;
use std::time::Duration;

use foca::Timer;

use annulus_core::types::Timestamp;
use annulus_protocol::message::gossip::Peer;

/// A timer.
#[derive(Clone, Debug)]
pub(super) enum Due {
    /// The regular work.
    Tick,
    /// A timer of the library.
    Library(Timer<Peer>),
}

/// All timers, in the order of their times.
#[derive(Debug, Default)]
pub(super) struct Schedule {
    due: BTreeMap<(Timestamp, u64), Due>,
    /// Number of timers that were ever set.
    put: u64,
}

impl Schedule {
    pub(super) fn len(&self) -> usize {
        self.due.len()
    }

    pub(super) fn first(&self) -> Option<Timestamp> {
        self.due.first_key_value().map(|(&(at, _), _)| at)
    }

    pub(super) fn put(&mut self, at: Timestamp, due: Due) {
        self.put += 1;
        self.due.insert((at, self.put), due);
    }

    /// Removes the first timer that is due.
    pub(super) fn take(&mut self, now: Timestamp) -> Option<Due> {
        let first = self.due.first_entry().filter(|first| first.key().0 <= now)?;
        Some(first.remove())
    }

    /// Delays all timers.
    pub(super) fn delay(&mut self, nanos: u64) {
        let late = Duration::from_nanos(nanos);
        self.due = std::mem::take(&mut self.due)
            .into_iter()
            .map(|((at, number), due)| ((at.after(late), number), due))
            .collect();
    }
}
