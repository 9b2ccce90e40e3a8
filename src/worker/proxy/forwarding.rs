//! Forwards the bytes of a follower's client to the primary, and those of the primary to the client.
//!
//! Invariant: each byte is sent at most once and in order, and only the metrics interpret any. A side is read only
//! when the other has taken all its earlier bytes, so each direction buffers one read and one window, and neither waits
//! for the other. Whatever ends the proxying, the client first gets what the primary has sent. Unsent bytes stay in the
//! client's input.

use std::io::{ErrorKind, IoSlice, Write};
use std::mem;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::config::ENDING_MAX;
use crate::proxy::handing_back::hold_returned;
use crate::state::features::{Connection, Connections};
use crate::state::proxy_meter::ProxyMeter;
use crate::state::proxying::{HandBack, MuxLink, Proxy, Proxying, Sending, Side, Upstream};
use annulus_cluster::config::SHORT_WRITE_BYTES_MAX;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::Timestamp;
use annulus_execute::worker_context::WorkerContext;
use annulus_link::mux_link::Transport;
use annulus_machine::sockets::Event;
use annulus_protocol::message::trace::ConnectionStep;
use annulus_reactor::config::WRITTEN_BYTES;
use annulus_reactor::connection::{BySession, Received};
use annulus_reactor::net::input::Input;
use annulus_shared::mirror::{PrimaryAddress, WorkerRole};
use annulus_shared::session::readiness::Readiness;

/// A former primary's replies are forwarded until it closes the connection, or has been silent for this long.
const ENDING_SILENCE: Duration = Duration::from_millis(50);

/// A former primary's replies are forwarded until its mux link has been silent for this long, which outlasts the gap
/// between two probes and a lost packet.
const MUX_LINK_SILENCE: Duration = Duration::from_millis(700);

/// How often a worker checks whether a former primary has fallen silent.
const ENDING_INTERVAL: Duration = Duration::from_millis(10);

impl Upstream {
    pub(super) fn new(
        stream: Transport,
        primary: PrimaryAddress,
        session: Vec<u8>,
        client: &Connection,
    ) -> Self {
        let sending = Sending::Open;
        let hand_back = HandBack::None;
        Self {
            stream,
            primary,
            session,
            sending,
            readable: false,
            read_closed: false,
            silent_since: None,
            hand_back,
            handed_back_bytes: 0,
            meter: Box::new(ProxyMeter::new(client.session.protocol, client.session.replies())),
        }
    }

    /// Whether this node or the primary has begun to end the proxying.
    pub(super) const fn is_ending(&self) -> bool {
        self.silent_since.is_some() || !matches!(self.hand_back, HandBack::None)
    }

    /// Whether its session may still come back.
    pub(super) const fn may_return(&self) -> bool {
        !self.read_closed || !matches!(self.hand_back, HandBack::None)
    }

    pub(super) fn on_event(&mut self, event: &Event) {
        self.readable |= event.is_readable() || event.is_error();
        self.read_closed |= event.is_read_closed();
    }

    /// Writes until the socket is full, and returns how many of `bytes` were sent.
    fn send(&mut self, bytes: &[u8]) -> usize {
        let mut sent = 0;
        while self.sending == Sending::Open && (sent < bytes.len() || !self.session.is_empty()) {
            // TLS encrypts all that it is given.
            let part = &bytes[sent..bytes.len().min(sent + WRITTEN_BYTES)];
            match self.stream.write_vectored(&[IoSlice::new(&self.session), IoSlice::new(part)]) {
                Ok(count @ 1..) => {
                    let of_session = count.min(self.session.len());
                    self.session.drain(..of_session);
                    sent += count - of_session;
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => return sent,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                // The replies that have arrived can still be read.
                _ => (self.sending, self.readable) = (Sending::Closed, true),
            }
        }
        sent
    }

    /// Sends and counts requests that have arrived at this time. Returns how many of `bytes` were sent.
    fn send_requests(&mut self, worker: &mut WorkerContext, bytes: &[u8], arrived_at: Timestamp) -> usize {
        let sent = self.send(bytes);
        self.meter.on_requests(&bytes[..sent], arrived_at, &mut worker.recorder.proxied);
        sent
    }

    /// Forwards what is left of the client's bytes, and then those of one read. Returns whether more can be read.
    fn forward_requests(
        &mut self,
        worker: &mut WorkerContext,
        client: &mut Connection,
        space: &mut [u8],
    ) -> bool {
        if self.stream.unsent_bytes() > 0 && self.stream.flush().is_err() {
            self.sending = Sending::Closed;
            self.readable = true;
        }
        if !client.input.is_empty() || !self.session.is_empty() {
            seeded_bug!(ProxiedRequestRepeated =>
                return !self.session.is_empty() && self.send(client.input.bytes()) > 0);
            match self.send_requests(worker, client.input.bytes(), client.received_at) {
                sent if sent == client.input.len() => client.input = Input::default(),
                sent => client.input.use_up(sent),
            }
        }
        if self.takes_more(client) {
            match client.receive(space) {
                Received::Bytes(count) => {
                    worker.recorder.totals.bytes_read += count as u64;
                    client.received_at = worker.arrived_at;
                    let sent = self.send_requests(worker, &space[..count], client.received_at);
                    client.input.extend(&space[sent..count]);
                }
                Received::Failed(_) => client.broken = true,
            }
        }
        if client.finished && client.input.is_empty() && self.session.is_empty() {
            self.stop_sending();
        }
        if self.sending == Sending::Closing && self.stream.unsent_bytes() == 0 {
            self.sending = Sending::Closed;
            self.readable |= self.stream.shut_down().is_err();
        }
        self.takes_more(client)
    }

    fn takes_more(&self, client: &Connection) -> bool {
        client.readable && client.input.is_empty() && self.sending == Sending::Open
    }

    pub(super) fn stop_sending(&mut self) {
        if self.sending == Sending::Open {
            self.sending = Sending::Closing;
        }
    }

    /// Whether to read. The last replies do not wait for a slow client, because its session is behind them.
    fn has_replies_for(&self, client: &Connection) -> bool {
        self.readable && (client.waiting_bytes() == 0 || !matches!(self.hand_back, HandBack::None))
    }

    /// Reads once; `None` if no more will come.
    fn receive(&mut self, now: Timestamp, space: &mut [u8]) -> Option<Vec<u8>> {
        let read = match &mut self.stream {
            Transport::Socket(stream) => {
                stream.read(space).map(|read| (space[..read.bytes].to_vec(), read.is_full))
            }
            Transport::MuxStream(mux_stream) => mux_stream.take().map(|bytes| (bytes, false)),
        };
        match read {
            Ok((bytes, is_full)) if !bytes.is_empty() => {
                self.readable = is_full || self.read_closed;
                self.silent_since = self.silent_since.map(|_| now);
                Some(bytes)
            }
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {
                self.readable = error.kind() == ErrorKind::Interrupted;
                Some(Vec::new())
            }
            _ => None,
        }
    }

    /// Whether this node ends the proxying, and waits no longer for the primary to close. A node that stops waits as
    /// long as it can, because its primary is well and holds replies until they are committed.
    fn is_given_up(&self, worker: &WorkerContext, proxy: &Proxy) -> bool {
        let Some(since) = self.silent_since else { return false };
        // A primary that is replaced commits nothing more, so its lease does not matter.
        let is_replaced = || ![WorkerRole::Waits, WorkerRole::Passes(self.primary)].contains(&proxy.role);
        let may_go_on = |mux_link: &MuxLink| match (&mux_link.side, &self.stream) {
            (Side::Follower(outbound), Transport::MuxStream(mux_stream))
                if mux_link.end.carries(mux_stream) =>
            {
                let is_heard =
                    worker.now < mux_link.end.heard_at.after(MUX_LINK_SILENCE).min(since.after(ENDING_MAX));
                seeded_bug!(LateReplyGivenUp => let is_heard = false);
                is_heard || !is_replaced() && !outbound.lease.has_ended(worker.now)
            }
            _ => false,
        };
        worker.now >= since.after(ENDING_SILENCE)
            && !self.readable
            && !worker.shared.run.stopping.load(Ordering::Relaxed)
            && !proxy.mux_links.iter().any(|(_, mux_link)| may_go_on(mux_link))
    }
}

/// Gives a client that is proxied its turn.
pub(super) fn forward(
    connections: &mut Connections,
    worker: &mut WorkerContext,
    slot: usize,
    space: &mut [u8],
) {
    let Some(mut proxying) = connections.slab[slot].attachment.proxying.take() else { return };
    let Proxying::Open(upstream) = &mut *proxying else { unreachable!("only a proxied client is forwarded") };
    let has_requests = upstream.forward_requests(worker, &mut connections.slab[slot], space);
    let is_open = forward_replies(connections, worker, slot, upstream, space)
        && !upstream.is_given_up(worker, &connections.service.proxy);
    let client = &mut connections.slab[slot];
    client.working_bytes = upstream.stream.allocated_bytes();
    if let HandBack::Returning(message) = &upstream.hand_back {
        client.working_bytes += message.capacity();
        if hold_returned(connections, worker, slot, message) {
            return;
        }
    }
    let client = &mut connections.slab[slot];
    if !is_open {
        seeded_bug!(ProxiedRequestRepeated => if !client.input.is_empty() {
            client.session.readiness = Readiness::Ready;
            return connections.queue(slot);
        });
        client.session.readiness = Readiness::Ready;
        client.session.closing = true;
        client.input = Input::default();
        return connections.service.proxy.poll_by(worker.now);
    }
    let has_replies = upstream.has_replies_for(client);
    client.attachment.proxying = Some(proxying);
    if has_requests || has_replies {
        connections.queue(slot);
    }
}

/// Forwards the bytes of one read, if the client has taken the earlier ones. Returns whether more may come.
pub(super) fn forward_replies(
    connections: &mut Connections,
    worker: &mut WorkerContext,
    slot: usize,
    upstream: &mut Upstream,
    space: &mut [u8],
) -> bool {
    if !upstream.has_replies_for(&connections.slab[slot]) {
        return true;
    }
    let Some(bytes) = upstream.receive(worker.now, space) else { return false };
    if !matches!(upstream.hand_back, HandBack::None) {
        upstream.handed_back_bytes += bytes.len();
    }
    if let HandBack::Returning(message) = &mut upstream.hand_back {
        message.extend(bytes);
    } else if !bytes.is_empty() {
        seeded_bug!(ProxiedRequestRepeated => connections.slab[slot].input = Input::default());
        upstream.meter.on_replies(&bytes, worker.now, &mut worker.recorder.proxied);
        let mut output = connections.take_output(slot);
        if bytes.len() > SHORT_WRITE_BYTES_MAX {
            output.share(bytes.into());
        } else {
            output.give(bytes);
        }
        let time = mem::replace(&mut connections.slab[slot].active_at, worker.now)..worker.now;
        if let Some(tap) = connections.slab[slot].stream.tap() {
            // The trace of a follower has no requests, so it counts from the last reply.
            tap.add(ConnectionStep::Waited { time, disk_ns: 0, replica: Some(upstream.primary.node) });
        }
        connections.send_unless_pending(worker, slot, output);
    }
    true
}

/// Begins to end all proxied connections but those to the primary `kept`. The primary answers what it has got, and
/// closes.
pub(crate) fn end_proxying(connections: &mut Connections, now: Timestamp, kept: Option<PrimaryAddress>) {
    connections.service.proxy.opening.take_if(|opening| Some(opening.primary) != kept);
    if let Some((_, outbound)) =
        connections.service.proxy.outbound().filter(|(_, it)| Some(it.primary) != kept)
    {
        outbound.lease.withdraw();
    }
    for (slot, connection) in &mut connections.slab {
        if let Some(Proxying::Open(upstream)) = connection.attachment.proxying.as_deref_mut()
            && Some(upstream.primary) != kept
            && upstream.silent_since.is_none()
        {
            let was_ending = upstream.is_ending();
            upstream.stop_sending();
            upstream.silent_since = Some(now);
            connections.service.proxy.ending.extend((!was_ending).then(|| connection.id(slot)));
        }
    }
}

/// Gives a turn to the proxied connections that this node ends, since a silent primary causes no event.
pub(crate) fn poll_ending(connections: &mut Connections, now: Timestamp) {
    for client in mem::take(&mut connections.service.proxy.ending) {
        let proxying =
            connections.slab.client(client).and_then(|connection| connection.attachment.proxying.as_deref());
        if matches!(proxying, Some(Proxying::Open(upstream)) if upstream.is_ending()) {
            connections.queue(client.slot);
            connections.service.proxy.ending.push(client);
            connections.service.proxy.poll_by(now.after(ENDING_INTERVAL));
        }
    }
}
