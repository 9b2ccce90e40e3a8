//! Decides whether the other end of a stream is alive. A primary and its followers judge each other in the same way.
//!
//! Invariant: only a stream that advances is a proof of life. It always has bytes to carry, because it has heartbeats
//! too. Those on the link of their own only excuse an end that is busy, and only for a bounded time.

use std::time::Duration;

use crate::config::{BEAT_INTERVAL, ISOLATION_MAX, TURN_GAP_MAX};
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::Timestamp;
use annulus_protocol::codec::heartbeat::MirrorHeartbeat;

/// An idle primary puts a heartbeat into its streams at this interval, or five times in the timeout of its followers.
const IDLE_BEAT_INTERVAL: Duration = Duration::from_millis(100);

/// A stream may stand still for so long while its other end says that it is busy. Then that end counts as stuck.
const BUSY_MAX: Duration = Duration::from_secs(20);

/// After how much silence a member acts.
#[derive(Clone, Copy, Debug)]
pub struct Timeouts {
    /// An idle primary sends a heartbeat.
    pub idle_beat: Duration,
    /// A follower asks for another primary.
    pub doubt: Duration,
    /// A primary without a majority asks to be replaced.
    pub resignation: Duration,
    /// A follower gives up a connection, and opens another one.
    pub reconnection: Duration,
    /// A member closes the connections of its clients.
    pub isolation: Duration,
}

impl Timeouts {
    /// The times that follow from the cluster's setting.
    #[must_use]
    pub fn new(primary_timeout_ms: u32) -> Self {
        let doubt = Duration::from_millis(primary_timeout_ms.into());
        Self {
            idle_beat: (doubt / 5).clamp(BEAT_INTERVAL, IDLE_BEAT_INTERVAL),
            doubt,
            resignation: 2 * doubt,
            reconnection: 4 * doubt,
            isolation: ISOLATION_MAX.max(2 * doubt),
        }
    }
}

/// What another member has said of itself on the link for heartbeats.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Signs {
    heard_at: Timestamp,
    busy_at: Timestamp,
    unfit_since: Option<Timestamp>,
}

impl Signs {
    /// Records a message that has just arrived.
    pub fn record(&mut self, heartbeat: &MirrorHeartbeat, now: Timestamp) {
        self.heard_at = now;
        if heartbeat.is_busy {
            self.busy_at = now;
        }
        seeded_bug!(HeartbeatHidesStream => self.busy_at = now);
        self.unfit_since = heartbeat.is_unfit.then(|| self.unfit_since.unwrap_or(now));
    }

    /// Whether the member has just said that it cannot do its part.
    #[must_use]
    pub fn is_unfit(&self, timeouts: Timeouts, now: Timestamp) -> bool {
        self.unfit_since.is_some() && now <= self.heard_at.after(timeouts.doubt)
    }

    /// Whether a primary has said so for as long as it may be silent, to a follower that has been `fit_since` then.
    /// Old heartbeats, which arrive at once after a pause or a partition, do not suffice.
    #[must_use]
    pub fn has_resigned(&self, fit_since: Timestamp, timeouts: Timeouts, now: Timestamp) -> bool {
        seeded_bug!(ResignationIgnored => return false);
        self.is_unfit(timeouts, now)
            && self
                .unfit_since
                .is_some_and(|since| self.heard_at >= since.max(fit_since).after(timeouts.doubt))
    }
}

/// What one end of a stream knows of the other. It outlasts single connections.
#[derive(Clone, Copy, Debug)]
pub struct Contact {
    /// When the stream last advanced, and when it last did so or was excused.
    advanced_at: Timestamp,
    heard_at: Timestamp,
    polled_at: Timestamp,
}

impl Contact {
    /// The contact with a member that is looked for from now on.
    #[must_use]
    pub const fn new(now: Timestamp) -> Self {
        Self { advanced_at: now, heard_at: now, polled_at: now }
    }

    /// Begins a turn. The time in which this end took none is no silence: it has sent nothing that could be answered,
    /// and the whole machine may have stood still.
    pub fn poll(&mut self, signs: Signs, now: Timestamp) {
        let late_ns = now.nanos_since(std::mem::replace(&mut self.polled_at, now).after(TURN_GAP_MAX));
        seeded_bug!(OwnDelayIsSilence => let late_ns = 0);
        for at in [&mut self.advanced_at, &mut self.heard_at] {
            *at = Timestamp(at.0 + late_ns).min(now);
        }
        let excused_until = signs.busy_at.min(self.advanced_at.after(BUSY_MAX));
        seeded_bug!(BusyWithoutEnd => let excused_until = signs.busy_at);
        seeded_bug!(BusyIsSilent => return);
        self.heard_at = self.heard_at.max(excused_until);
    }

    /// Records that the stream has advanced at this time.
    pub fn record_advance(&mut self, at: Timestamp) {
        self.advanced_at = self.advanced_at.max(at);
        self.heard_at = self.heard_at.max(at);
    }

    /// When the other end will have been silent for this time, unless it is heard before.
    #[must_use]
    pub fn silent_at(&self, timeout: Duration) -> Timestamp {
        self.heard_at.after(timeout)
    }
}

#[cfg(test)]
mod tests {
    use super::super::at;
    use super::*;

    #[test]
    fn heartbeats_excuse_a_stream_only_while_its_end_is_busy_and_not_for_ever() {
        for (is_busy, heard_ms) in [(false, 0), (true, 20_000)] {
            let mut contact = Contact::new(at(0));
            let mut signs = Signs::default();
            for ms in (0..30_000).step_by(50) {
                signs.record(&MirrorHeartbeat { is_busy, ..MirrorHeartbeat::default() }, at(ms));
                contact.poll(signs, at(ms));
            }
            assert_eq!(contact.silent_at(Duration::ZERO), at(heard_ms));
        }
    }

    #[test]
    fn an_own_pause_is_no_silence_of_the_other_end() {
        let mut contact = Contact::new(at(0));
        contact.poll(Signs::default(), at(9_000));
        assert_eq!(contact.silent_at(Duration::ZERO), at(8_900));
    }

    #[test]
    fn a_resignation_counts_once_it_has_lasted_and_until_it_is_withdrawn_or_old() {
        let mut signs = Signs::default();
        let timeouts = Timeouts::new(500);
        for (ms, is_unfit, counts) in
            [(0, true, false), (1, true, false), (500, true, true), (550, false, false)]
        {
            signs.record(&MirrorHeartbeat { is_unfit, ..MirrorHeartbeat::default() }, at(ms));
            assert_eq!(
                [500, 501].map(|later| signs.has_resigned(at(0), timeouts, at(ms + later))),
                [counts, false]
            );
        }
    }
}
