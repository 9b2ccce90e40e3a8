//! A follower's end of the stream: it connects to the primary, applies what that sends, and answers.
//!
//! Invariant: the stream belongs to one term, and ends when this node learns of a later one. Everything that was read
//! is applied before the turn ends, so the position never runs ahead of the store.

use std::sync::Weak;
use std::time::Duration;

use mio::Token;

use crate::dialing::Dialing;
use crate::heartbeats::{self, Peer};
use crate::history::{MemberGroups, Replacement};
use crate::host::Host;
use crate::link::StreamEnd;
use crate::receiver::{Phase, Receiver};
use annulus_cluster::config::BEAT_INTERVAL;
use annulus_cluster::mirror::{Contact, Timeouts};
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::Timestamp;
use annulus_link::LinkError;
use annulus_machine::sockets::{Event, Registry};
use annulus_protocol::codec::handshake::Purpose;
use annulus_protocol::codec::mirror::{Beat, ToPrimary};
use annulus_protocol::config::UNWRITTEN_BYTES_MAX;
use annulus_protocol::message::topology::{Standing, Topology};
use annulus_shared::mirror::PrimaryAddress;
use annulus_shared::mirror::handover::LeftFiles;

/// An idle follower sleeps so much longer than that, so that the heartbeat wakes it before its timer does.
const IDLE_BEAT_SLACK: Duration = Duration::from_millis(10);

/// A follower reads up to about so many bytes of groups that have arrived, and then applies them together.
const GATHERED_BYTES_MAX: usize = 1 << 20;

/// The tokens of the stream, and of the link for heartbeats during its handshake.
const TO_PRIMARY: Token = Token(1);
const FOR_HEARTBEATS: Token = Token(2);

pub(super) struct Following {
    pub(super) term: u64,
    pub(super) primary: PrimaryAddress,
    /// Whether the primary may lack acknowledged writes that this node has.
    is_after_loss: bool,
    dialing: Dialing,
    stream: Option<(StreamEnd, Receiver)>,
    /// When the primary was last sent this node's state.
    reported_at: Timestamp,
    /// The way to a link for heartbeats, and the life of that link.
    heartbeats: (Dialing, Weak<()>),
    contact: Contact,
    /// Since when this node is in sync, with a disk that works.
    fit_since: Option<Timestamp>,
    /// Whether this node grants the primary's request to be replaced.
    accepts_resignation: bool,
    pub(super) timeouts: Timeouts,
}

impl Following {
    pub(super) fn new(
        host: &Host,
        term: u64,
        primary: PrimaryAddress,
        topology: &Topology,
        is_after_loss: bool,
        now: Timestamp,
    ) -> Self {
        host.heartbeats().follow(term, primary.node);
        let mut for_heartbeats = Dialing::new(primary, Purpose::Heartbeats, FOR_HEARTBEATS);
        if topology.mirror.as_ref().is_some_and(|mirror| mirror.succession.avoids.is_some()) {
            // After a hand-over, clients wait for the other handshakes. The stream carries heartbeats meanwhile.
            for_heartbeats.due_at = now.after(BEAT_INTERVAL);
        }
        Self {
            term,
            primary,
            is_after_loss,
            dialing: Dialing::new(primary, Purpose::Follow, TO_PRIMARY),
            stream: None,
            reported_at: now,
            heartbeats: (for_heartbeats, Weak::new()),
            contact: Contact::new(now),
            fit_since: None,
            accepts_resignation: false,
            timeouts: Timeouts::new(topology.settings.primary_timeout_ms),
        }
    }

    pub(super) fn on_event(&mut self, event: &Event) {
        self.dialing.on_event(event);
        self.heartbeats.0.on_event(event);
        self.stream.iter_mut().for_each(|(end, _)| end.on_event(event));
    }

    /// Whether the primary seems to be gone, or should be.
    pub(super) fn doubts(&self, now: Timestamp) -> bool {
        self.dialing.is_refused
            || self.accepts_resignation
            || now >= self.contact.silent_at(self.timeouts.doubt)
    }

    /// Whether the primary has been silent for so long that clients should look elsewhere.
    pub(super) fn is_isolated(&self, now: Timestamp) -> bool {
        now >= self.contact.silent_at(self.timeouts.isolation)
    }

    /// Whether it has caught up with the primary.
    pub(super) fn is_in_step(&self) -> bool {
        matches!(&self.stream, Some((_, receiver)) if receiver.phase == Phase::Follows)
    }

    /// Until when it may wait for the heartbeat of an idle primary; `None` if it has more to do, or that time is over.
    pub(super) fn steady_until(&self, now: Timestamp) -> Option<Timestamp> {
        let has_link = self.heartbeats.1.strong_count() > 0;
        let is_well = self.is_in_step() && has_link && self.fit_since.is_some() && !self.doubts(now);
        Some(self.contact.silent_at(self.timeouts.idle_beat + IDLE_BEAT_SLACK))
            .filter(|at| is_well && now < *at)
    }

    pub(super) fn allocated_bytes(&self) -> usize {
        self.stream.as_ref().map_or(0, |(end, _)| end.allocated_bytes())
    }

    /// When it must be polled without an event.
    pub(super) fn due_at(&self, host: &Host, now: Timestamp) -> Timestamp {
        let doubts_at =
            if self.doubts(now) { Timestamp(u64::MAX) } else { self.contact.silent_at(self.timeouts.doubt) };
        match &self.stream {
            None => self.dialing.due_at.min(doubts_at),
            Some((end, _)) if end.owes_flush() || end.is_readable() && !is_disk_behind(host) => now,
            Some(_) => doubts_at,
        }
    }

    pub(super) fn poll(
        &mut self,
        host: &Host,
        history: &mut MemberGroups,
        registry: &Registry,
        now: Timestamp,
    ) {
        let signs = host.heartbeats().signs(self.primary.node);
        self.contact.poll(signs, now);
        // A member that would be of no use to the next primary does not help to depose this one.
        let is_fit = history.standing() == Standing::InSync && !host.disk_hangs() && !host.is_stuck();
        seeded_bug!(UnfitFollowerDoubts => let is_fit = true);
        self.fit_since = is_fit.then(|| self.fit_since.unwrap_or(now));
        self.accepts_resignation =
            self.fit_since.is_some_and(|since| signs.has_resigned(since, self.timeouts, now));
        self.link_heartbeats(host, registry, now);
        let polled = match self.stream {
            None => self.connect(host, history, registry, now),
            Some(_) => self.follow(host, history, now),
        };
        if let Err(error) = polled {
            // Every term ends with closed streams. If the node is gone, the control thread warns of its link.
            let peer = self.primary.peers;
            match error.is_goodbye() {
                true => tracing::info!(%peer, %error, "lost the stream from the primary"),
                false => tracing::warn!(%peer, %error, "lost the stream from the primary"),
            }
            self.close(host, history);
        }
    }

    /// Opens the link for heartbeats, if it is missing and the primary is within reach.
    fn link_heartbeats(&mut self, host: &Host, registry: &Registry, now: Timestamp) {
        let (dialing, life) = &mut self.heartbeats;
        if life.strong_count() == 0
            && self.stream.is_some()
            && let Some(stream) = dialing.poll(host, registry, now)
        {
            let PrimaryAddress { node, process_id, .. } = self.primary;
            *life = heartbeats::hand_over(host, stream, Peer { node, process_id, leads: Some(self.term) });
        }
    }

    /// Ends the stream. A store that has parts of different positions is of no use.
    pub(super) fn close(&mut self, host: &Host, history: &mut MemberGroups) {
        self.stream = None;
        if history.stage() == Some(Replacement::Torn) {
            history.empty(host, None);
        }
    }

    fn connect(
        &mut self,
        host: &Host,
        history: &MemberGroups,
        registry: &Registry,
        now: Timestamp,
    ) -> Result<(), LinkError> {
        let Some(stream) = self.dialing.poll(host, registry, now) else { return Ok(()) };
        let mut end = StreamEnd::new(stream, registry, TO_PRIMARY)?;
        end.queue(&ToPrimary::Hello { term: self.term, kept: history.backlog.kept() }, &[]);
        end.queue(&ToPrimary::Scripts { digest: host.shared.programs.library.digest() }, &[]);
        end.flush()?;
        self.stream = Some((end, Receiver::default()));
        Ok(())
    }

    fn follow(&mut self, host: &Host, history: &mut MemberGroups, now: Timestamp) -> Result<(), LinkError> {
        let Some((end, receiver)) = &mut self.stream else { return Ok(()) };
        // The silence of a primary that is not listened to says nothing.
        let advances = is_disk_behind(host) || end.receive()?;
        if advances {
            self.contact.record_advance(now);
            self.dialing.is_refused = false;
        } else if now >= self.contact.silent_at(self.timeouts.reconnection) && receiver.reported.is_some() {
            return Err(LinkError::Silent);
        }
        let left_files = if self.is_after_loss { LeftFiles::Quarantine } else { LeftFiles::Replace };
        let mut answers = Vec::new();
        let received = loop {
            while let Some(frame) = end.next_frame() {
                let handled = receiver.handle(host, history, self.term, &frame, &mut answers);
                handled.map_err(|trouble| trouble.report(host, history))?;
                receiver.settle(host, history, left_files);
            }
            // A follower that is behind finds more groups, and so wakes its threads less often for each.
            let wants_more = (1..GATHERED_BYTES_MAX).contains(&receiver.gathered_bytes());
            match wants_more.then(|| end.receive()) {
                Some(Ok(true)) => {}
                received => break received.transpose(),
            }
        };
        receiver.apply_gathered(host, history, self.term).map_err(|trouble| trouble.report(host, history))?;
        receiver.settle(host, history, left_files);
        received?;
        history.save_applied(host);
        history.poll_files(host);
        history.trim(host, u64::MAX);
        answers.into_iter().for_each(|answer| end.queue_frame(answer));
        let state = receiver.state(host, history);
        // The same state again tells the primary that a long message is arriving, or is being saved.
        let repeats = advances && !host.disk_hangs() && now >= self.reported_at.after(BEAT_INTERVAL);
        seeded_bug!(AdvanceUntold => let repeats = false);
        if receiver.beat != Beat::default() && (receiver.reported.replace(state) != Some(state) || repeats) {
            self.reported_at = now;
            end.queue(&ToPrimary::State(state), &[]);
        }
        Ok(end.flush()?)
    }
}

fn is_disk_behind(host: &Host) -> bool {
    host.journal().is_on() && host.mirror().handover.queued_bytes() > UNWRITTEN_BYTES_MAX
}
