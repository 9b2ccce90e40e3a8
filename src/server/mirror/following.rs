//! A follower's end of the stream: it connects to the primary, applies what that sends, and answers.
//!
//! Invariant: the stream belongs to one term, and ends when this node learns of a later one. Everything that was read
//! is applied before the turn ends, so the position never runs ahead of the store.

use std::io::ErrorKind;

use mio::{Interest, Token};

use crate::config::mirror::{BEAT_INTERVAL, PRIMARY_SILENCE_MAX, RECONNECT_PAUSE, UNWRITTEN_BYTES_MAX};
use crate::protocol::handshake::{Handshake, LinkRefusal, Purpose, decode_handshake, encode_handshake};
use crate::protocol::mirror::{Beat, ToPrimary};
use crate::server::machine::sockets::{Event, Registry, TcpStream};
use crate::server::mirror::history::{History, Replacement};
use crate::server::mirror::host::Host;
use crate::server::mirror::link::StreamEnd;
use crate::server::mirror::receiver::{Phase, Receiver};
use crate::server::net::link::{LinkError, Wire};
use crate::server::net::stream::Stream;
use crate::server::shared::mirror::PrimaryAddress;
use crate::server::shared::mirror::handover::LeftFiles;
use crate::types::Timestamp;

/// The token of the connection to the primary.
const TO_PRIMARY: Token = Token(1);

enum Connection {
    Down { until: Timestamp },
    Greeting { wire: Box<Wire>, since: Timestamp },
    Up(Box<StreamEnd>, Box<Receiver>),
}

pub(super) struct Following {
    pub(super) term: u64,
    pub(super) primary: PrimaryAddress,
    /// Whether the primary may lack acknowledged writes that this node has.
    is_after_loss: bool,
    connection: Connection,
    /// When the primary was last heard, or was first looked for.
    pub(super) heard_at: Timestamp,
    /// When this node last attended to the stream.
    attended_at: Timestamp,
    /// Whether its address has refused a connection since.
    is_refused: bool,
}

impl Following {
    pub(super) const fn new(term: u64, primary: PrimaryAddress, is_after_loss: bool, now: Timestamp) -> Self {
        let connection = Connection::Down { until: now };
        Self { term, primary, is_after_loss, connection, heard_at: now, attended_at: now, is_refused: false }
    }

    pub(super) fn note(&mut self, event: &Event) {
        match &mut self.connection {
            Connection::Greeting { wire, .. } if event.token() == TO_PRIMARY => wire.note(event),
            Connection::Up(end, _) => end.note(event),
            _ => {}
        }
    }

    /// Whether the primary seems to be gone.
    pub(super) fn doubts(&self, now: Timestamp) -> bool {
        self.is_refused || now > self.heard_at.after(PRIMARY_SILENCE_MAX)
    }

    /// Whether it has caught up with the primary.
    pub(super) fn is_in_step(&self) -> bool {
        matches!(&self.connection, Connection::Up(_, receiver) if receiver.phase == Phase::Follows)
    }

    pub(super) fn held_bytes(&self) -> usize {
        if let Connection::Up(end, _) = &self.connection { end.held_bytes() } else { 0 }
    }

    /// When it must be attended to without an event.
    pub(super) fn due_at(&self, host: &Host, now: Timestamp) -> Timestamp {
        match &self.connection {
            Connection::Down { until } => *until,
            Connection::Up(end, _) if end.is_readable() && !is_disk_behind(host) => now,
            _ if self.doubts(now) => Timestamp(u64::MAX),
            _ => Timestamp(self.heard_at.after(PRIMARY_SILENCE_MAX).0 + 1),
        }
    }

    pub(super) fn attend(&mut self, host: &Host, history: &mut History, registry: &Registry, now: Timestamp) {
        // While this node was not running, the whole machine may have stood still, and the primary with it.
        let late_ns = now.nanos_since(std::mem::replace(&mut self.attended_at, now).after(2 * BEAT_INTERVAL));
        self.heard_at = Timestamp(self.heard_at.0 + late_ns).min(now);
        let attended = match &self.connection {
            Connection::Down { until } if now < *until => Ok(()),
            Connection::Down { .. } => self.connect(host, registry, now),
            Connection::Greeting { .. } => self.greet(host, history, registry, now),
            Connection::Up(..) => self.follow(host, history, now),
        };
        let Err(error) = attended else { return };
        let was_up = matches!(self.connection, Connection::Up(..));
        if was_up {
            tracing::warn!(peer = %self.primary.peers, %error, "lost the stream from the primary");
        }
        self.is_refused |= match &error {
            LinkError::Kernel(error) => error.kind() == ErrorKind::ConnectionRefused,
            error => matches!(error, LinkError::Refused(LinkRefusal::Cluster)),
        };
        self.close(host, history);
        self.connection = Connection::Down { until: if was_up { now } else { now.after(RECONNECT_PAUSE) } };
    }

    /// Ends the stream. A store that has parts of different positions is of no use.
    pub(super) fn close(&mut self, host: &Host, history: &mut History) {
        self.connection = Connection::Down { until: Timestamp::default() };
        if history.stage() == Some(Replacement::Torn) {
            history.empty(host, None);
        }
    }

    fn connect(&mut self, host: &Host, registry: &Registry, now: Timestamp) -> Result<(), LinkError> {
        let mut socket = TcpStream::connect(self.primary.peers)?;
        registry.register(&mut socket, TO_PRIMARY, Interest::READABLE | Interest::WRITABLE)?;
        let mut wire = Box::new(Wire::new(Stream::connect(socket, host.cluster.identity.get())?));
        wire.output().extend(encode_handshake(&Handshake { purpose: Purpose::Follow, ..host.cluster.own }));
        self.connection = Connection::Greeting { wire, since: now };
        Ok(())
    }

    fn greet(
        &mut self,
        host: &Host,
        history: &History,
        registry: &Registry,
        now: Timestamp,
    ) -> Result<(), LinkError> {
        let Connection::Greeting { wire, since } = &mut self.connection else { return Ok(()) };
        if let Some(error) = wire.socket().take_error()? {
            return Err(error.into());
        }
        if now > since.after(4 * PRIMARY_SILENCE_MAX) {
            return Err(LinkError::NoHandshake);
        }
        match wire.flush() {
            Err(error) if error.kind() == ErrorKind::NotConnected => return Ok(()),
            flushed => _ = flushed?,
        }
        let ended = wire.receive();
        let Some((bytes, _)) = wire.take_handshake() else { return Ok(ended.map(drop)?) };
        let theirs = decode_handshake(&bytes)?;
        self.is_refused |= theirs.process_id != self.primary.process_id;
        match theirs.purpose {
            Purpose::Refused(reason) => return Err(LinkError::Refused(reason)),
            Purpose::Welcome if theirs.process_id == self.primary.process_id => {
                host.cluster.accept(&theirs, &wire.principal()).map_err(LinkError::Refused)?;
            }
            _ => return Err(LinkError::Misplaced),
        }
        wire.socket().set_nodelay(true)?;
        let down = Connection::Down { until: now };
        let Connection::Greeting { wire, .. } = std::mem::replace(&mut self.connection, down) else {
            return Ok(());
        };
        let mut stream = wire.into_stream().ok_or(LinkError::Hasty)?;
        registry.deregister(stream.socket())?;
        let mut end = Box::new(StreamEnd::new(stream, registry, TO_PRIMARY)?);
        end.queue(&ToPrimary::Hello { term: self.term, kept: history.backlog.kept() }, &[]);
        end.flush()?;
        self.connection = Connection::Up(end, Box::default());
        Ok(())
    }

    fn follow(&mut self, host: &Host, history: &mut History, now: Timestamp) -> Result<(), LinkError> {
        let Connection::Up(end, receiver) = &mut self.connection else { return Ok(()) };
        // The silence of a primary that is not listened to says nothing.
        if is_disk_behind(host) || end.receive()? {
            (self.heard_at, self.is_refused) = (now, false);
        } else if now > self.heard_at.after(4 * PRIMARY_SILENCE_MAX) && receiver.told.is_some() {
            return Err(LinkError::Silent);
        }
        let left_files = if self.is_after_loss { LeftFiles::KeepAside } else { LeftFiles::Replace };
        let mut answers = Vec::new();
        while let Some(frame) = end.next_frame() {
            let handled = receiver.handle(host, history, self.term, frame, &mut answers);
            handled.map_err(|trouble| trouble.report(host, history))?;
            receiver.settle(host, history, left_files);
        }
        history.save_applied(host);
        history.attend_files(host);
        history.trim(host, u64::MAX);
        answers.into_iter().for_each(|answer| end.queue_frame(answer));
        let state = receiver.state(host, history);
        if receiver.beat != Beat::default() && receiver.told.replace(state) != Some(state) {
            end.queue(&ToPrimary::State(state), &[]);
        }
        Ok(end.flush()?)
    }
}

fn is_disk_behind(host: &Host) -> bool {
    host.journal().is_on() && host.mirror().handover.queued_bytes() > UNWRITTEN_BYTES_MAX
}
