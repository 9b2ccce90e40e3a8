//! A follower's end of the stream: it connects to the primary, applies what that sends, and answers.
//!
//! Invariant: the stream belongs to one term, and ends when this node learns of a later one. Everything that was read
//! is applied before the turn ends, so the position never runs ahead of the store.

use mio::Token;

use crate::config::mirror::{BEAT_INTERVAL, PRIMARY_SILENCE_MAX, UNWRITTEN_BYTES_MAX};
use crate::protocol::handshake::Purpose;
use crate::protocol::mirror::{Beat, ToPrimary};
use crate::server::machine::sockets::{Event, Registry};
use crate::server::mirror::dialing::Dialing;
use crate::server::mirror::history::{History, Replacement};
use crate::server::mirror::host::Host;
use crate::server::mirror::link::StreamEnd;
use crate::server::mirror::receiver::{Phase, Receiver};
use crate::server::net::link::LinkError;
use crate::server::shared::mirror::PrimaryAddress;
use crate::server::shared::mirror::handover::LeftFiles;
use crate::types::Timestamp;

/// The token of the connection to the primary.
const TO_PRIMARY: Token = Token(1);

pub(super) struct Following {
    pub(super) term: u64,
    pub(super) primary: PrimaryAddress,
    /// Whether the primary may lack acknowledged writes that this node has.
    is_after_loss: bool,
    dialing: Dialing,
    stream: Option<(StreamEnd, Receiver)>,
    /// When the primary was last heard, or was first looked for.
    pub(super) heard_at: Timestamp,
    /// When this node last attended to the stream.
    attended_at: Timestamp,
}

impl Following {
    pub(super) const fn new(term: u64, primary: PrimaryAddress, is_after_loss: bool, now: Timestamp) -> Self {
        let dialing = Dialing::new(primary, Purpose::Follow, TO_PRIMARY);
        Self { term, primary, is_after_loss, dialing, stream: None, heard_at: now, attended_at: now }
    }

    pub(super) fn note(&mut self, event: &Event) {
        self.dialing.note(event);
        self.stream.iter_mut().for_each(|(end, _)| end.note(event));
    }

    /// Whether the primary seems to be gone.
    pub(super) fn doubts(&self, now: Timestamp) -> bool {
        self.dialing.is_refused || now > self.heard_at.after(PRIMARY_SILENCE_MAX)
    }

    /// Whether it has caught up with the primary.
    pub(super) fn is_in_step(&self) -> bool {
        matches!(&self.stream, Some((_, receiver)) if receiver.phase == Phase::Follows)
    }

    pub(super) fn held_bytes(&self) -> usize {
        self.stream.as_ref().map_or(0, |(end, _)| end.held_bytes())
    }

    /// When it must be attended to without an event.
    pub(super) fn due_at(&self, host: &Host, now: Timestamp) -> Timestamp {
        let doubts_at = Timestamp(if self.doubts(now) {
            u64::MAX
        } else {
            self.heard_at.after(PRIMARY_SILENCE_MAX).0 + 1
        });
        match &self.stream {
            None => self.dialing.due_at.min(doubts_at),
            Some((end, _)) if end.owes_flush() || end.is_readable() && !is_disk_behind(host) => now,
            Some(_) => doubts_at,
        }
    }

    pub(super) fn attend(&mut self, host: &Host, history: &mut History, registry: &Registry, now: Timestamp) {
        // While this node was not running, the whole machine may have stood still, and the primary with it.
        let late_ns = now.nanos_since(std::mem::replace(&mut self.attended_at, now).after(2 * BEAT_INTERVAL));
        self.heard_at = Timestamp(self.heard_at.0 + late_ns).min(now);
        let attended = match self.stream {
            None => self.connect(host, history, registry, now),
            Some(_) => self.follow(host, history, now),
        };
        if let Err(error) = attended {
            tracing::warn!(peer = %self.primary.peers, %error, "lost the stream from the primary");
            self.close(host, history);
        }
    }

    /// Ends the stream. A store that has parts of different positions is of no use.
    pub(super) fn close(&mut self, host: &Host, history: &mut History) {
        self.stream = None;
        if history.stage() == Some(Replacement::Torn) {
            history.empty(host, None);
        }
    }

    fn connect(
        &mut self,
        host: &Host,
        history: &History,
        registry: &Registry,
        now: Timestamp,
    ) -> Result<(), LinkError> {
        let Some(stream) = self.dialing.attend(host, registry, now) else { return Ok(()) };
        let mut end = StreamEnd::new(stream, registry, TO_PRIMARY)?;
        end.queue(&ToPrimary::Hello { term: self.term, kept: history.backlog.kept() }, &[]);
        end.flush()?;
        self.stream = Some((end, Receiver::default()));
        Ok(())
    }

    fn follow(&mut self, host: &Host, history: &mut History, now: Timestamp) -> Result<(), LinkError> {
        let Some((end, receiver)) = &mut self.stream else { return Ok(()) };
        // The silence of a primary that is not listened to says nothing.
        if is_disk_behind(host) || end.receive()? {
            (self.heard_at, self.dialing.is_refused) = (now, false);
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
