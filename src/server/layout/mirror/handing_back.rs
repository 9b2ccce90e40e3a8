//! Gives the sessions of a primary that hands over back to the nodes of their clients.
//!
//! Invariant: a session leaves between two commands, when all its replies are committed. One that listens leaves only
//! when no worker will publish again, and its messages are written. A follower gets back exactly the bytes that have
//! not run, because it marks the end of its input first.
//!
//! ```text
//! primary:   Recall ─────────────┐          ┌─► the last replies, Return, the session and the unexecuted bytes ─┐
//! follower:                      └─► Finish ┘                                                             held ◄┘
//! ```

use std::mem;
use std::time::Duration;

use crate::execute::engine::Engine;
use crate::layout::passage::{Passage, Recall};
use crate::net::input::Input;
use crate::net::link::LinkError;
use crate::net::transport::Transport;
use crate::session::binding::Binding;
use crate::session::moved::MovedSession;
use crate::session::readiness::Readiness;
use crate::session::transaction::Stage;
use crate::shared::messages::ToWorker;
use crate::worker::connection::Received;
use crate::worker::connections::Connections;
use annulus_core::message::topology::ProtocolVersions;
use annulus_core::protocol::passed_session::encode_session;
use annulus_core::protocol::trunk::{CircuitId, TrunkFrame};
use annulus_core::seeded_bug::seeded_bug;

impl Connections {
    /// Hands back the sessions of this term that can leave, and closes those that cannot move. The worker `is_quiet` if
    /// it will change and publish nothing more. Returns whether any session is left.
    pub(super) fn hand_back(&mut self, engine: &mut Engine, term: u64, is_quiet: bool) -> bool {
        let Some(quiet) = engine.shared.mirror.as_ref().map(|mirror| &mirror.sessions.quiet) else {
            return false;
        };
        if is_quiet && quiet.set(self.index, term) && quiet.are_all(term) {
            // A worker whose mailbox is full is awake.
            engine.shared.mailboxes.iter().for_each(|mailbox| _ = mailbox.send(ToWorker::Saved));
        }
        let are_messages_written = quiet.are_all(term) && self.channels.has_taken_all(engine);
        seeded_bug!(SubscriberLeavesEarly => let are_messages_written = true);
        engine.publishing.set_due(true);
        let mut has_sessions = false;
        for slot in 0..self.slab.capacity() {
            let Some(connection) = self.slab.get(slot) else { continue };
            let session = &connection.session;
            if !session.is_bound_to_primary() || connection.half_closed_since.is_some() {
                continue;
            }
            let has_messages =
                !are_messages_written || session.channels.holds_messages || self.monitors.has_lines(slot);
            if !self.is_between_commands(slot) || session.listens() && has_messages {
                has_sessions = true;
            } else if self.can_move(engine, slot) {
                self.detach(engine, slot, Some(term));
            } else {
                has_sessions = true;
                self.close_after_replies(engine, slot);
            }
        }
        has_sessions
    }

    fn is_between_commands(&self, slot: usize) -> bool {
        let (session, is_committed) = (&self.slab[slot].session, self.slab[slot].unsaved == 0);
        let is_at_rest = match session.readiness {
            Readiness::Ready | Readiness::AwaitsPrimary(_) => session.stage() != Stage::Replying,
            Readiness::Blocked(_) => self.blocked.is_at_rest(session.id),
            _ => false,
        };
        is_committed && is_at_rest
    }

    /// Whether the session of a connection can go on at another primary.
    pub(super) fn can_move(&self, engine: &Engine, slot: usize) -> bool {
        let connection = &self.slab[slot];
        let has_way_back = connection.passage.is_none() || connection.stream.own().is_none();
        engine.shared.programs.protocol.get() >= ProtocolVersions::V25
            && has_way_back
            && connection.session.can_move()
            && !connection.session.closing
    }

    fn close_after_replies(&mut self, engine: &Engine, slot: usize) {
        let session = &mut self.slab[slot].session;
        if !mem::replace(&mut session.closing, true) {
            self.blocked.stir(engine, session.id);
            self.queue(slot);
        }
    }

    /// Takes the session out of this worker, and sends it on its way to the node of its client.
    pub(super) fn detach(&mut self, engine: &mut Engine, slot: usize, term: Option<u64>) {
        let (wait, connection, now) = (self.take_wait(engine, slot), &self.slab[slot], engine.time.now());
        let (credentials, revision) =
            (connection.credentials(), engine.shared.users.current().table.revision);
        let passed = connection.session.to_passed(connection.peer, &credentials, revision);
        let mut moved = Box::new(connection.session.to_moved(encode_session(&passed), now));
        (moved.term, moved.wait, moved.is_recipient) = (term, wait, self.tracking.is_recipient(slot));
        moved.subscriptions = self.channels.subscribers.names(slot);
        moved.monitor_sample = self.monitors.sample(slot);
        engine.tracker.remove(slot);
        self.leave_features(engine, slot);
        let connection = &mut self.slab[slot];
        connection.session = connection.session.emptied(Binding::Unbound);
        (connection.session.readiness, connection.working_bytes) = (Readiness::PassedOn, 0);
        if let Transport::Circuit(circuit) = &connection.stream {
            circuit.signal(TrunkFrame::Recall);
            connection.passage = Some(Box::new(Passage::Recalled(moved, now)));
            self.queue(slot);
        } else {
            self.hold_session(engine, slot, moved);
        }
    }

    /// Reads a recalled circuit to its end, and returns its session behind its last reply.
    pub(super) fn return_session(&mut self, engine: &mut Engine, slot: usize, space: &mut [u8]) {
        let connection = &mut self.slab[slot];
        while !connection.finished
            && let Received::Bytes(count @ 1..) = connection.receive(space)
        {
            connection.input.extend(&space[..count]);
        }
        let is_marked = connection.finished;
        seeded_bug!(ReturnBeforeMark => let is_marked = true);
        if !is_marked || connection.waiting_bytes() > 0 {
            return;
        }
        let (Some(Passage::Recalled(mut moved, since)), Transport::Circuit(circuit)) =
            (connection.passage.take().map(|passage| *passage), &connection.stream)
        else {
            unreachable!("only a circuit is recalled")
        };
        circuit.signal(TrunkFrame::Return);
        moved.pass_time(Duration::from_nanos(engine.now.nanos_since(since)));
        let message = moved.encode(connection.take_input().bytes());
        (connection.session.readiness, connection.session.closing) = (Readiness::Ready, true);
        let mut output = self.take_output(slot);
        output.give(message);
        self.send_unless_held(engine, slot, output);
    }

    /// On a follower, handles a frame that asks for the end of a circuit's input, or that `ends_replies`.
    pub(super) fn handle_recall(
        &mut self,
        engine: &mut Engine,
        (key, id): (usize, CircuitId),
        ends_replies: bool,
    ) -> Result<(), LinkError> {
        let Some(slot) = self.passing.trunks[key].end.multiplexer().owner(id) else { return Ok(()) };
        let mut passage = self.slab[slot].passage.take().ok_or(LinkError::Misplaced)?;
        if let Passage::Open(upstream) = &mut *passage {
            if !upstream.is_ending() {
                self.passing.ending.push(self.slab[slot].id(slot));
            }
            upstream.stop_sending();
            upstream.recall = Recall::Asked;
            if ends_replies {
                self.forward_replies(engine, slot, upstream, &mut []);
                upstream.recall = Recall::Returning(Vec::new());
            }
        }
        self.slab[slot].passage = Some(passage);
        self.activate(slot);
        Ok(())
    }

    /// On a follower, keeps the session in a message that is complete, and puts the bytes that have not run before the
    /// client's further ones. Returns whether it has.
    pub(super) fn hold_returned(&mut self, engine: &Engine, slot: usize, message: &[u8]) -> bool {
        let complete = MovedSession::length(message).map(|length| &message[..length]);
        let Some((moved, unexecuted)) = complete.and_then(MovedSession::decode) else { return false };
        let connection = &mut self.slab[slot];
        let input = [unexecuted, connection.input.bytes()].concat();
        (connection.input, connection.working_bytes) = (Input::over(input), 0);
        self.hold_session(engine, slot, Box::new(moved));
        true
    }

    fn hold_session(&mut self, engine: &Engine, slot: usize, moved: Box<MovedSession>) {
        let connection = &mut self.slab[slot];
        connection.passage = Some(Box::new(Passage::Held(moved, engine.time.now())));
        self.passing.held.push(connection.id(slot));
        self.passing.attend_by(engine.now);
    }
}
