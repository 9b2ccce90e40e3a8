//! How a worker sends the requests of a recording.
//!
//! Invariant: requests are sent in the order of the feed, so one whose connection has no room holds back those behind
//! it. The requests of a lost connection go over the next open one until it is replaced.

use std::time::{Duration, Instant};

use super::{DUE_PER_TURN_MAX, WAIT_MAX, Worker};
use crate::load::connection::{Connection, Kind, Times, UnderWay};
use crate::load::dialect::Dialect;
use crate::load::replay::{Feed, ReplaySlice};
use crate::load::stage::Failed;

/// A connection with more unwritten bytes takes no further request.
const UNWRITTEN_BYTES_MAX: usize = 4 << 20;
/// Maximum number of requests that are counted as not sent at the end.
const UNSENT_MAX: u64 = 1_000_000;
/// A command that still blocks so long after the last reply is left waiting, as it was at the end of the recording.
const GRACE: Duration = Duration::from_millis(100);
/// The wait for the thread that reads the recording.
const FEED_WAIT: Duration = Duration::from_millis(1);

/// A worker's part of a replay.
pub(super) struct Replaying {
    feed: Feed,
    /// The start of the replay.
    begin: Instant,
    /// Maximum number of outstanding requests per connection.
    outstanding_max: usize,
    /// Whether the next request waits for room on its connection.
    is_held: bool,
    /// The connections that detached requests have used.
    for_detached: Vec<usize>,
}

impl Replaying {
    /// Whether all requests have been sent.
    pub(super) const fn is_finished(&self) -> bool {
        self.feed.is_finished()
    }

    /// The time until there may be a request to send, unless an event comes first.
    pub(super) fn pause(&self, now: Instant, outstanding: usize) -> Duration {
        match self.feed.front() {
            _ if self.is_held => WAIT_MAX,
            Some(next) => (self.begin + next.after.unwrap_or_default()).saturating_duration_since(now),
            None if self.feed.is_finished() && outstanding == 0 => Duration::ZERO,
            None if self.feed.is_finished() => WAIT_MAX,
            // The reading thread is behind.
            None => FEED_WAIT,
        }
    }
}

impl<D: Dialect> Worker<'_, D> {
    /// Lets the next stage send the requests of `feed` from `begin` on, with at most `outstanding_max` on a connection.
    pub(crate) fn replay(&mut self, feed: Feed, begin: Instant, outstanding_max: usize) {
        self.replaying =
            Some(Replaying { feed, begin, outstanding_max, is_held: false, for_detached: Vec::new() });
    }

    /// Lets the next stage, which starts at `begin`, send a `slice` of the replay.
    pub(crate) fn resume_replay(&mut self, slice: ReplaySlice, begin: Instant) {
        let Some(mut replaying) = self.replaying.take().or(self.paused_replay.take()) else { return };
        replaying.feed.resume();
        // This worker may have stopped earlier than another one, and skips nothing.
        let next = replaying.feed.peek().and_then(|next| next.after);
        replaying.begin = begin - next.map_or(slice.from, |next| next.min(slice.from));
        self.replay_goes_on = !slice.is_last;
        self.replaying = Some(replaying);
        self.connections.iter_mut().flatten().for_each(|connection| connection.heard_at = Instant::now());
    }

    /// Whether a connection is blocked by a command whose end may be in a later slice of the replay.
    pub(super) fn waits_for_later(&self, connection: &Connection<D>) -> bool {
        self.replay_goes_on && connection.waits()
    }

    /// Whether no further reply is to be expected.
    pub(super) fn is_answered(&self, now: Instant) -> bool {
        let is_idle = |connection: &Connection<D>| {
            (!connection.lacks_reply() || self.waits_for_later(connection))
                && now > connection.heard_at + GRACE
        };
        (self.outstanding == 0 || self.connections.iter().flatten().all(is_idle)) && !self.has_parked()
    }

    /// Sends the recorded requests that are due `until` this time.
    pub(super) fn send_recorded(&mut self, until: Instant, now: Instant) -> Result<(), Failed> {
        let Some(replaying) = &mut self.replaying else { return Ok(()) };
        replaying.is_held = false;
        let mut is_scheduled = false;
        while self.touched.len() < DUE_PER_TURN_MAX
            && let Some(next) = replaying.feed.peek()
        {
            let scheduled = next.after.map(|after| replaying.begin + after);
            if scheduled.unwrap_or(now) > until {
                break;
            }
            let has_room = |connection: &Connection<D>| {
                // What a connection waits for may be behind its next request.
                (connection.outstanding < replaying.outstanding_max || connection.waits())
                    && connection.output.len() < UNWRITTEN_BYTES_MAX
            };
            let mut numbers = (next.connection..self.places).chain(0..next.connection);
            let mut number = numbers.find(|number| self.connections[*number].is_some()).unwrap_or_default();
            if next.request.is_detached {
                let is_idle =
                    |number: &usize| self.connections[*number].as_ref().is_some_and(|it| it.outstanding == 0);
                if replaying.for_detached.contains(&number) {
                    number = replaying.for_detached.iter().copied().find(is_idle).unwrap_or(number);
                } else {
                    replaying.for_detached.push(number);
                }
            }
            let Some(connection) =
                self.connections[number].as_mut().filter(|connection| has_room(connection))
            else {
                replaying.is_held = true;
                break;
            };
            connection.dialect.pass(&next.request, &mut connection.output);
            let times = scheduled.map_or_else(|| Times::both(Instant::now()), |due| Times { due, sent: now });
            let kind = if next.request.waits { Kind::Wait } else { Kind::Plain };
            connection.push(UnderWay { times, index: 0, place: next.place, kind });
            self.outstanding += 1;
            if let Some(due) = scheduled.filter(|due| self.measurement.counts(*due) && kind == Kind::Plain) {
                self.counters.sent(now - due);
            }
            is_scheduled |= scheduled.is_some();
            self.touched.push(number);
            replaying.feed.pop();
        }
        // Writing makes room without an event.
        replaying.is_held &= self.touched.is_empty();
        self.send_touched(is_scheduled.then_some(now))
    }

    /// Ends the replay `at` this time, and counts the requests that were due and have not been sent; or pauses it.
    pub(super) fn end_replay(&mut self, at: Instant) {
        self.paused_replay = self.replaying.take_if(|_| self.replay_goes_on);
        let Some(Replaying { mut feed, begin, .. }) = self.replaying.take() else { return };
        let mut unsent = 0;
        let mut first = None;
        while unsent < UNSENT_MAX
            && let Some(due) = feed.peek().and_then(|next| Some(begin + next.after?)).filter(|due| *due < at)
        {
            if self.measurement.counts(due) {
                unsent += 1;
                first = first.or(Some(due));
            }
            feed.pop();
        }
        self.counters.owe(unsent, first.unwrap_or(at)..at, Instant::now().max(at));
    }
}
