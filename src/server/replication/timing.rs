//! The time that a worker goes by, and how long it may sleep.

use std::time::Duration;

use crate::config::recovery::RETRY_PAUSE;
use crate::server::replication::Replication;
use crate::server::replication::coordinating::operations::Operations;
use crate::types::{Epoch, Timestamp, WallTime};

impl Replication {
    /// Sets the time at the start of a turn; returns the cluster's wall time, which never goes back.
    pub(crate) fn observe(&mut self, now: Timestamp) -> WallTime {
        let wall = self.wall.max(self.cluster.time.at(now, self.clock_stepped_ms));
        self.wall = wall;
        let Operations { coordinator, outbox, turn_at, .. } = &mut self.operations;
        coordinator.observe(now, wall);
        (outbox.turn.wall_ms, outbox.turn.now, *turn_at) = (wall.0, now, now);
        self.cluster.want_clock_bound(coordinator.latest());
        self.replica.clock_bound = self.cluster.clock_bound();
        coordinator.set_clock_bound(self.replica.clock_bound);
        wall
    }

    /// Values that expired up to this time may be freed; `None` before the cluster's settings are known.
    pub(crate) fn frees_expired_at(&self, now: Timestamp, wall: WallTime) -> Option<WallTime> {
        (self.replica.epoch != Epoch(0)).then(|| self.grace.latest(now, wall))
    }

    /// How long the worker may sleep if no event arrives.
    pub(crate) fn idle_for(&self, now: Timestamp) -> Duration {
        let ready =
            self.operations.has_more() || self.scans.is_ready() || !self.received.proposals.is_empty();
        let ready = ready || self.recoveries.has_more();
        if ready || self.inbound_links.has_more() || self.links.has_more() {
            return Duration::ZERO;
        }
        let operations = self.operations.coordinator.next_timeout();
        let next = operations.map_or(self.next_tick_at, |at| at.min(self.next_tick_at));
        let next = self.operations.outbox.messages.next_timeout().map_or(next, |at| at.min(next));
        // An unreachable source must not keep the worker busy.
        let next = self.recoveries.next_timeout().map_or(next, |at| at.max(now.after(RETRY_PAUSE)).min(next));
        let next = self.rounds.next_timeout().map_or(next, |at| at.max(now.after(RETRY_PAUSE)).min(next));
        let next = if self.operations.cache.len() > 0 { now.after(RETRY_PAUSE).min(next) } else { next };
        let next = self.received.wanted_pages.next_timeout(next, now, &self.cluster);
        Duration::from_nanos(next.nanos_since(now))
    }
}
