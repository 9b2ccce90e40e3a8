//! Records the generator's times of the requests of one connection, and the absences of its event loop.
//!
//! Invariant: positions count all bytes of the connection's requests and replies, as the node's trace does. Annulus
//! answers in the order of the requests, in every protocol.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use annulus_core::types::Timestamp;
use annulus_protocol::message::trace::Lookout;

use super::{Follower, nanos};
use crate::load::connection::{Kind, UnderWay};
use crate::load::dialect::{Outcome, Reply};

/// What a connection is known by in a trace.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) enum Client {
    /// Its address, if the node sees the same.
    Address(SocketAddr),
    /// The reply to `CLIENT ID`.
    Id(u64),
}

impl Client {
    pub(super) fn at(address: SocketAddr) -> Self {
        Self::Address(SocketAddr::new(address.ip().to_canonical(), address.port()))
    }
}

/// An answered request, with the times of the generator.
#[derive(Clone, Debug)]
pub(super) struct Sample {
    pub(super) client: Client,
    /// Where the request and the reply end.
    pub(super) request_end: u64,
    pub(super) reply_end: u64,
    pub(super) due: i64,
    /// The first attempt to write the request.
    pub(super) write: Range<i64>,
    pub(super) received: i64,
    /// How long the reply may have waited for the generator.
    pub(super) unseen_ns: i64,
    /// Position of the operation in the mix.
    pub(super) place: usize,
    /// Whether it belongs to the measurement, and its reply is no error.
    pub(super) counts: bool,
    /// Whether its operation goes on with another request.
    pub(super) goes_on: bool,
}

/// The state of a connection that is explained.
pub(crate) struct Tap {
    follower: Arc<Follower>,
    client: Client,
    /// Bytes of the greeting, and of all replies so far.
    greeting_bytes: u64,
    replied_bytes: u64,
    /// The ends and the writes of the outstanding requests. The last `unwritten` ones have no write yet.
    outstanding: VecDeque<(u64, Range<i64>)>,
    unwritten: usize,
}

impl Tap {
    pub(super) const fn new(
        follower: Arc<Follower>,
        client: Client,
        greeting_bytes: u64,
        replied_bytes: u64,
    ) -> Self {
        Self { follower, client, greeting_bytes, replied_bytes, outstanding: VecDeque::new(), unwritten: 0 }
    }

    /// Adds a request that ends at this position after the greeting.
    #[cold]
    pub(crate) fn add_request(&mut self, end: u64) {
        self.outstanding.push_back((self.greeting_bytes + end, 0..0));
        self.unwritten += 1;
    }

    /// Notes that a write, which began at `begun`, has just ended.
    #[cold]
    pub(crate) fn note_write(&mut self, begun: Instant) {
        let write = nanos(begun)..nanos(Instant::now());
        let new = self.outstanding.iter_mut().rev().take(std::mem::take(&mut self.unwritten));
        new.for_each(|(_, time)| *time = write.clone());
    }

    /// Counts so many bytes of a reply, which its length will lack.
    pub(crate) const fn add_part(&mut self, bytes: usize) {
        self.replied_bytes += bytes as u64;
    }

    /// Passes the oldest request on, whose reply was read at `now`.
    #[cold]
    pub(crate) fn add_reply(
        &mut self,
        reply: &Reply,
        request: &UnderWay,
        counts: bool,
        now: Instant,
        absences: &Absences,
    ) {
        self.replied_bytes += reply.bytes as u64;
        let Some((request_end, write)) = self.outstanding.pop_front() else { return };
        let received = nanos(now);
        let has_succeeded = reply.outcome != Outcome::Error;
        let unseen_since = absences.0.map_or(received, |lookout| lookout.unseen_since().0 as i64);
        self.follower.add(Sample {
            client: self.client,
            request_end,
            reply_end: self.replied_bytes,
            due: nanos(request.times.due),
            write,
            received,
            unseen_ns: received - unseen_since,
            place: request.place,
            counts: counts && has_succeeded,
            goes_on: request.kind == Kind::WritesNext && has_succeeded,
        });
    }
}

impl Drop for Tap {
    fn drop(&mut self) {
        self.follower.close(self.client);
    }
}

/// Measures how long an event loop of the generator is away from its sockets, once it has a tap.
#[derive(Default)]
pub(crate) struct Absences(Option<Lookout>);

fn now() -> Timestamp {
    Timestamp(nanos(Instant::now()).max(0) as u64)
}

impl Absences {
    pub(crate) fn measure(&mut self) {
        self.0.get_or_insert_with(|| Lookout::new(now()));
    }

    /// Begins a poll; returns the timeout to use instead of `wanted`.
    pub(crate) fn begin_poll(&mut self, wanted: Duration) -> Duration {
        self.0.as_mut().map_or(wanted, |lookout| lookout.begin_poll(now(), wanted))
    }

    /// Ends a poll that has returned these events.
    pub(crate) fn end_poll(&mut self, events: &mio::Events) {
        if let Some(lookout) = &mut self.0 {
            lookout.end_poll(now(), events.iter().count() >= events.capacity());
        }
    }
}
