//! Tells the features what the event loop does with their connections and tasks.

use std::sync::atomic::Ordering;

use crate::clients::connection::{leave_features, refuse_connection};
use crate::clients::saving::{hold_replies, spare_unbound};
use crate::clients::task_context::culprit_of;
use crate::clients::users::adopt_users;
use crate::state::features::{Attachment, Connection, Connections, Features};
use crate::state::layout::Layout;
use annulus_command::CommandError;
use annulus_core::types::Timestamp;
use annulus_execute::engine::Engine;
use annulus_link::trunk::Circuit;
use annulus_protocol::message::trace::Work;
use annulus_protocol::tls::KEYS;
use annulus_reactor::connection::{BySession, ConnectionId};
use annulus_reactor::service::{Overload, Service};
use annulus_reactor::task::Task;
use annulus_shared::session::{Protocol, Session};

impl Service for Features {
    type Engine = Engine;
    type Layout = Layout;
    type Session = Session;
    type Attachment = Attachment;
    type Circuit = Circuit;

    #[inline]
    fn owes_replies(attachment: &Attachment) -> bool {
        attachment.pending_replies.as_ref().is_some_and(|pending_replies| !pending_replies.is_empty())
    }

    #[inline]
    fn attached_bytes(attachment: &Attachment) -> usize {
        attachment.pending_replies.as_ref().map_or(0, |pending_replies| pending_replies.held_bytes())
    }

    fn refuse(session: &Session, overload: Overload, out: &mut Vec<u8>) {
        let error = match overload {
            Overload::RepliesUnread => CommandError::RepliesUnread,
            Overload::BuffersFull => CommandError::BuffersFull,
        };
        refuse_connection(session.protocol, &error, out);
    }

    #[inline]
    fn before_send(connections: &mut Connections, engine: &Engine, slot: usize) {
        spare_unbound(connections, engine, slot);
        hold_replies(connections, engine, slot);
    }

    fn on_closing(connections: &mut Connections, engine: &Engine, slot: usize) {
        leave_features(connections, engine, slot);
    }

    fn on_closed(connections: &mut Connections, engine: &Engine, connection: &Connection) {
        let Connection { stream, session, peer, .. } = connection;
        // A client leaves out a certificate that this node could not verify, and then sees nothing but `NOAUTH`.
        if stream.is_encrypted()
            && connection.attachment.passage.is_none()
            && !session.is_authenticated()
            && !session.login.has_logged_in
            && session.protocol != Protocol::Unknown
        {
            let why = match stream.is_certified() {
                true if stream.client_names().is_empty() => "its certificate logs in no user".into(),
                true => format!("its certificate names no enabled user, only {:?}", stream.client_names()),
                false => format!(
                    "it showed no certificate; one with a key such as P-521 is left out, so use {KEYS}"
                ),
            };
            connections.limited_log.log_client(engine.now, "did not log in", *peer, &why);
        }
        engine.shared.clients.loads[connections.index].fetch_sub(1, Ordering::Relaxed);
        if connection.stream.own().is_none() {
            engine.shared.clients.passed.fetch_sub(1, Ordering::Relaxed);
        }
    }

    fn before_tasks(connections: &mut Connections, engine: &mut Engine) {
        // No task goes on under rules that have been replaced.
        adopt_users(connections, engine);
    }

    fn after_tasks(engine: &mut Engine) {
        engine.ends_turn = false;
    }

    fn after_poll(
        connections: &Connections,
        engine: &mut Engine,
        client: Option<ConnectionId>,
        task: &dyn Task<Self>,
        begun: Timestamp,
    ) {
        engine.lap_if_long(begun..engine.time.glance(), |engine| {
            let connection = client.and_then(|client| connections.slab.client(client));
            culprit_of(engine, connection, task.request()).unwrap_or_else(|| Work::Other.into())
        });
    }

    fn after_late_reply(connections: &mut Connections, engine: &mut Engine, slot: usize) {
        connections.service.confirming.confirm_late(engine, &mut connections.slab[slot].session, slot);
    }
}
