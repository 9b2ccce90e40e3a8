//! One connection to the Sentinel port: its socket, its buffers and its deadlines.
//!
//! Invariant: it reads only when all its replies are sent, so its buffers hold one request, one read and a bounded
//! number of replies. One step does a bounded amount of work. After a wrong password it does nothing until the error is
//! due.

use std::io::{self, ErrorKind, Write};
use std::net::SocketAddr;
use std::time::Duration;

use annulus_core::types::Timestamp;
use annulus_protocol::codec::resp::reply;
use annulus_protocol::codec::resp::request::{Arguments, Parsed, RequestError, parse};
use annulus_protocol::node::Limits;
use annulus_protocol::node::sentinel::{REPLY_BYTES, REQUEST_BYTES_MAX, UNSENT_BYTES_MAX};
use annulus_reactor::net::input::Input;
use annulus_reactor::net::stream::Stream;

use super::commands::{Facts, SentinelSession};

/// What is to happen with a connection after a step.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Next {
    /// It may be able to do more at once.
    Continue,
    /// It waits for its socket, or for the time of an error.
    Wait,
    /// It waits until a turn has time for a step of its TLS handshake.
    Handshake,
    Close,
}

impl Next {
    fn after(step: io::Result<Self>) -> Self {
        match step.map_err(|error| error.kind()) {
            Ok(next) => next,
            Err(ErrorKind::WouldBlock) => Self::Wait,
            Err(ErrorKind::Interrupted) => Self::Continue,
            Err(_) => Self::Close,
        }
    }
}

/// A client of the Sentinel port.
pub(super) struct SentinelConnection {
    stream: Stream,
    /// The address that the client has connected to.
    pub(super) local: SocketAddr,
    pub(super) session: SentinelSession,
    input: Input,
    output: Vec<u8>,
    /// Whether it has a place in the queue of handshakes.
    awaits_handshake: bool,
    /// When the error for a wrong password is due.
    held_until: Option<Timestamp>,
    /// When it was accepted, until it has made a request as an authenticated client.
    stranger_since: Option<Timestamp>,
    /// When bytes were last received or sent, or a message was queued for an idle subscriber.
    progressed_at: Timestamp,
}

impl SentinelConnection {
    pub(super) fn new(stream: Stream, local: SocketAddr, session: SentinelSession, now: Timestamp) -> Self {
        Self {
            stream,
            local,
            session,
            input: Input::default(),
            output: Vec::new(),
            awaits_handshake: false,
            held_until: None,
            stranger_since: Some(now),
            progressed_at: now,
        }
    }

    /// Whether it has not yet made a request as an authenticated client.
    pub(super) const fn is_stranger(&self) -> bool {
        self.stranger_since.is_some()
    }

    fn has_unsent(&self) -> bool {
        !self.output.is_empty() || self.stream.unsent_bytes() > 0
    }

    /// What the passing of time means for it.
    pub(super) fn check_deadlines(&self, limits: &Limits, now: Timestamp) -> Next {
        let elapsed = |since: Timestamp| Duration::from_nanos(now.nanos_since(since));
        let is_stalled = elapsed(self.progressed_at) > limits.stalled_timeout;
        match self.held_until {
            Some(due) if now < due => Next::Wait,
            Some(_) => Next::Continue,
            None if self.stranger_since.is_some_and(|at| elapsed(at) > limits.first_byte_timeout) => {
                Next::Close
            }
            None if is_stalled && (self.has_unsent() || !self.input.is_empty()) => Next::Close,
            None => Next::Wait,
        }
    }

    /// Queues the message `+switch-master`. A subscriber that does not read is closed, so that it misses none silently.
    pub(super) fn announce(&mut self, message: &str, now: Timestamp) -> Next {
        if self.output.len() > UNSENT_BYTES_MAX {
            return Next::Close;
        }
        if !self.has_unsent() {
            self.progressed_at = now;
        }
        self.session.subscriptions.deliver_switch(message.as_bytes(), self.session.version, &mut self.output);
        Next::Continue
    }

    /// Sends replies, and then executes some requests or reads once.
    pub(super) fn step(&mut self, facts: &Facts<'_>) -> Next {
        if self.awaits_handshake || self.held_until.is_some_and(|due| facts.now < due) {
            return Next::Wait;
        }
        self.held_until = None;
        let stepped = self.send(facts.now).and_then(|()| {
            if self.session.has_quit {
                return self.stream.shut_down().map(|()| Next::Close);
            }
            if self.stream.is_handshaking() {
                self.awaits_handshake = true;
                return Ok(Next::Handshake);
            }
            if !self.input.has_requests() {
                return self.receive(facts.now);
            }
            self.execute(facts);
            Ok(Next::Continue)
        });
        Next::after(stepped)
    }

    /// Takes the step that [`Next::Handshake`] has asked for.
    pub(super) fn step_handshake(&mut self, now: Timestamp) -> Next {
        self.awaits_handshake = false;
        Next::after(self.receive(now))
    }

    /// Fails with [`ErrorKind::WouldBlock`] if the socket does not take all replies.
    fn send(&mut self, now: Timestamp) -> io::Result<()> {
        while !self.output.is_empty() {
            let written = self.stream.write(&self.output)?;
            if written == 0 {
                return Err(ErrorKind::WriteZero.into());
            }
            self.output.drain(..written);
            self.progressed_at = now;
        }
        self.output.shrink_to(REPLY_BYTES);
        self.stream.flush()?;
        if self.has_unsent() { Err(ErrorKind::WouldBlock.into()) } else { Ok(()) }
    }

    fn receive(&mut self, now: Timestamp) -> io::Result<Next> {
        let mut space = [0; REQUEST_BYTES_MAX];
        let read = self.stream.read(&mut space);
        // The handshake of TLS has answers to what was read.
        self.stream.flush()?;
        let bytes = read?.bytes;
        self.input.extend(&space[..bytes]);
        self.progressed_at = now;
        Ok(if bytes == 0 { Next::Close } else { Next::Continue })
    }

    fn execute(&mut self, facts: &Facts<'_>) {
        let mut list = Vec::new();
        let mut scratch = Vec::new();
        while self.output.len() < REPLY_BYTES && self.held_until.is_none() && !self.session.has_quit {
            list.clear();
            scratch.clear();
            let bytes = self.input.bytes();
            let consumed = match parse(bytes, REQUEST_BYTES_MAX, &mut list, &mut scratch) {
                Ok(Parsed::Complete { consumed }) => consumed,
                Ok(Parsed::Incomplete { needed, .. }) if needed <= REQUEST_BYTES_MAX => {
                    self.input.needed = needed.max(bytes.len() + 1);
                    return;
                }
                // The parser has a higher limit of its own for inline requests.
                Ok(Parsed::Incomplete { .. }) => {
                    return self.refuse(RequestError::RequestTooLong(REQUEST_BYTES_MAX));
                }
                Err(error) => return self.refuse(error),
            };
            let arguments = Arguments::new(bytes, &scratch, &list);
            if !arguments.is_empty() {
                self.held_until = self.session.execute(facts, &arguments, &mut self.output);
                self.stranger_since.take_if(|_| self.session.is_authenticated);
            }
            self.input.use_up(consumed);
            self.input.needed = 0;
        }
    }

    /// Answers bytes that are no request, and ends the connection, because the start of the next one is unknown.
    fn refuse(&mut self, error: RequestError) {
        reply::error(&mut self.output, format!("ERR {error}"));
        self.session.has_quit = true;
    }
}
