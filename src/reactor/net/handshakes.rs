//! Divides TLS handshakes into steps, and bounds the time that a turn of an event loop spends on them.
//!
//! Invariant: each turn admits at least one step. The event loop keeps the other connections for its next turn, so a
//! wave of handshakes is delayed and not refused.

use std::io;
use std::time::Duration;

use crate::net::stream::Stream;
use crate::net::tls::Tls;
use annulus_machine::clock::Clock;

/// Time of a turn for TLS handshakes, if the turn has little other work …
const HANDSHAKES_TIME_MIN: Duration = Duration::from_millis(1);

/// … and if it has much.
const HANDSHAKES_TIME_MAX: Duration = Duration::from_millis(10);

/// The time that one turn has for handshakes.
pub struct HandshakeBudget {
    time: Duration,
    /// Runs from the first step on, so that a turn without handshakes reads no clock.
    clock: Option<Clock>,
}

impl HandshakeBudget {
    /// Clients get as much time as the other work of the turn has taken, so that a busy loop still lets them in.
    pub fn for_clients(other_work_ns: u64) -> Self {
        Self {
            time: Duration::from_nanos(other_work_ns).clamp(HANDSHAKES_TIME_MIN, HANDSHAKES_TIME_MAX),
            clock: None,
        }
    }

    /// Nodes get the most, because they give up a handshake that takes long.
    pub const fn for_nodes() -> Self {
        Self { time: HANDSHAKES_TIME_MAX, clock: None }
    }

    /// Whether another step may begin.
    #[cold]
    pub fn admits_step(&mut self) -> bool {
        let spent_ns = self.clock.map_or(0, |clock| clock.now().0);
        self.clock.get_or_insert_with(Clock::start);
        Duration::from_nanos(spent_ns) < self.time
    }
}

impl Stream {
    /// Whether the next read is a step of a TLS handshake.
    #[inline]
    pub fn is_handshaking(&self) -> bool {
        self.tls().is_some_and(Tls::is_handshaking)
    }

    /// Takes one step of the handshake, and keeps the data behind it for [`Self::read`]. Returns whether there may be
    /// more to read without another event.
    ///
    /// # Errors
    /// An I/O error, or the other end has left or could not be authenticated.
    pub(crate) fn step_handshake(&mut self) -> io::Result<bool> {
        self.tls_mut().map_or(Ok(true), |(tls, socket)| tls.step_handshake(socket))
    }
}
