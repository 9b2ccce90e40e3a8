//! Detects links whose other end does not answer.
//!
//! Invariant: on a link whose other end sends answers, one is always expected sooner or later, because an idle link
//! gets a heartbeat. Silence is measured from the first unanswered message, and not while a long message is being sent
//! or this end stands still.

use std::time::Duration;

use crate::config::{HEARTBEAT_INTERVAL, SILENCE_MAX};
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::Timestamp;

/// A heartbeat is also sent when nothing has arrived for so long although an answer is expected.
const HEARTBEAT_AFTER_SILENCE: Duration = Duration::from_millis(50);

/// State of an established link.
#[derive(Debug)]
pub struct LinkLiveness {
    /// When a message was last sent.
    sent_at: Timestamp,
    /// Since when an answer is expected and nothing has arrived.
    silent_since: Option<Timestamp>,
    /// Whether a heartbeat was sent since then.
    has_called: bool,
}

impl LinkLiveness {
    /// The state of a link established at `now`.
    #[must_use]
    pub const fn new(now: Timestamp) -> Self {
        Self { sent_at: now, silent_since: None, has_called: false }
    }

    /// Whether a heartbeat is due, unless something else is sent.
    #[must_use]
    pub fn wants_heartbeat(&self, now: Timestamp) -> bool {
        // Some messages get their answer late, or none. That must not make a healthy node look silent.
        let is_in_doubt = !self.has_called && self.is_silent_for(now, HEARTBEAT_AFTER_SILENCE);
        seeded_bug!(SilenceNotProbed => let is_in_doubt = false);
        is_in_doubt || now >= self.sent_at.after(HEARTBEAT_INTERVAL)
    }

    /// Records that a heartbeat was sent.
    pub const fn record_called(&mut self) {
        self.has_called = true;
    }

    /// Records that messages were sent.
    pub fn record_sent(&mut self, now: Timestamp) {
        self.sent_at = now;
    }

    /// Records that an answer is expected. Silence is measured from the first unanswered message.
    pub fn expect(&mut self, now: Timestamp) {
        self.silent_since.get_or_insert(now);
    }

    /// Records that the other end is receiving a long message, of which a socket holds only some parts.
    pub fn record_taking(&mut self, now: Timestamp) {
        self.silent_since = self.silent_since.map(|_| now);
    }

    /// Records that this end has not run for so long. Its messages may have left that much later, or the whole machine
    /// has stood still, and the other end with it.
    pub fn record_pause(&mut self, pause: Duration) {
        seeded_bug!(OwnPauseCountsAsSilence => return);
        self.silent_since = self.silent_since.map(|since| since.after(pause));
    }

    /// Records that something arrived.
    pub fn record_received(&mut self) {
        self.silent_since = None;
        self.has_called = false;
    }

    /// Whether the other end has been silent for too long.
    #[must_use]
    pub fn is_silent(&self, now: Timestamp) -> bool {
        self.is_silent_for(now, SILENCE_MAX)
    }

    /// Whether the other end has been silent for longer than this, although an answer is expected.
    #[inline]
    #[must_use]
    pub fn is_silent_for(&self, now: Timestamp, longest: Duration) -> bool {
        self.silent_since.is_some_and(|since| now > since.after(longest))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silence_counts_from_the_first_question_that_is_not_answered() {
        let start = Timestamp(5);
        let mut liveness = LinkLiveness::new(start);
        assert!(
            !liveness.wants_heartbeat(start) && liveness.wants_heartbeat(start.after(HEARTBEAT_INTERVAL))
        );
        let late = |since: Timestamp| since.after(SILENCE_MAX * 2);
        assert!(!liveness.is_silent(late(start)), "nothing was asked");
        liveness.expect(start);
        liveness.expect(late(start));
        assert!(liveness.is_silent(late(start)), "asked again, it is silent all the same");
        assert!(liveness.is_silent_for(start.after(SILENCE_MAX), SILENCE_MAX / 2));
        assert!(!liveness.is_silent_for(start.after(SILENCE_MAX / 2), SILENCE_MAX / 2));
        liveness.record_taking(late(start));
        assert!(!liveness.is_silent(late(start)) && liveness.is_silent(late(late(start))));
        liveness.record_received();
        assert!(!liveness.is_silent(late(late(start))));
    }
}
