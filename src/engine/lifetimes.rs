//! Saves expiry times so that they mean the same to the next process, whose time is the clock's. The engine's own time
//! has a *lead* after the clock was set back.
//!
//! Invariant: a key that has expired gets a record of its removal, so no clock brings it back. Any other string is
//! saved with as long left by the clock as it has by the engine's time.

use std::time::Duration;

use crate::clock::wall_time;
use crate::config::PAGE_KEYS;
use crate::error::EngineError;
use crate::state::{State, clock};
use annulus_core::space::Space;
use annulus_core::types::WallTime;
use annulus_store::LiveCell;
use annulus_value::mutation::{Mutation, NewValue};

/// An engine whose time is no further ahead of the clock saves its expiry times as they are.
const IGNORED_LEAD: Duration = Duration::from_millis(500);

impl State {
    /// The time from which a lifetime counts that is about to be saved.
    #[inline]
    pub(crate) fn now_for_saving(&self) -> WallTime {
        let now = self.now();
        if self.log.is_some() {
            self.store.journal().set_lead_ms(lead_ms(now));
        }
        now
    }

    /// Whether expiry times are saved with a lead taken off.
    pub(crate) fn saves_with_lead(&self) -> bool {
        self.log.is_some() && lead_ms(self.now()) > 0
    }

    /// Ends the lifetimes that have run out, in an engine that no thread uses any more. With a lead it saves all others
    /// again, because some may have been saved while the clock was ahead too.
    pub(crate) fn hand_over_lifetimes(&self) -> Result<(), EngineError> {
        let time = self.now();
        self.store.loading().remove_expired(time);
        let lead_ms @ 1.. = lead_ms(time) else { return Ok(()) };
        // The journal would leave the patch of a long value as it is, so the cells themselves lose the lead.
        self.store.journal().set_lead_ms(0);
        let mut cursor = 0;
        loop {
            let mut expiring = Vec::new();
            let page = self.store.scan_in(Space::DEFAULT.into(), cursor, PAGE_KEYS, time, |cell| {
                expiring.extend(own_expiry(cell).map(|at| (cell.key().to_vec(), at)));
                true
            });
            for (key, at) in expiring {
                self.set_expiry(&key, WallTime(at.0 - lead_ms))?;
            }
            cursor = page.next;
            if cursor == 0 {
                return Ok(());
            }
        }
    }

    fn set_expiry(&self, key: &[u8], at: WallTime) -> Result<(), EngineError> {
        let change = |cell: Option<LiveCell<'_>>| {
            (cell.map_or(Mutation::Keep, |_| Mutation::string(NewValue::Unchanged, Some(at))), ())
        };
        let updated = self.store.update(self.store.hash(key), key, &mut clock(), change);
        let awaited = self.take_awaited();
        updated.map_err(|full| self.refusal(full))?;
        // Nothing else bounds the journal.
        self.save(awaited.filter(|_| self.store.journal().is_crowded()))
    }
}

/// By how much the engine's time, which was read before, is ahead of the clock.
fn lead_ms(time: WallTime) -> u64 {
    let wall = wall_time();
    if time > wall.after(IGNORED_LEAD) { time.0 - wall.0 } else { 0 }
}

/// The expiry time of a string, unless an import holds it.
fn own_expiry(cell: LiveCell<'_>) -> Option<WallTime> {
    cell.expires_at().filter(|at| !cell.value_type().is_collection() && at.unheld() == *at)
}
