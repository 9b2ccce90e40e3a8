//! Tells the features what the event loop does with their connections and tasks.

use std::sync::atomic::Ordering;

use crate::clients::connection::{leave_features, refuse_connection};
use crate::clients::saving::{defer_replies, spare_unbound};
use crate::clients::task_context::culprit_of;
use crate::clients::users::adopt_users;
use crate::state::features::{Attachment, Connection, Connections, Features};
use crate::state::layout::Layout;
use annulus_command::CommandError;
use annulus_core::types::Timestamp;
use annulus_execute::worker_context::WorkerContext;
use annulus_link::mux_link::MuxStream;
use annulus_protocol::message::trace::Work;
use annulus_protocol::tls::KEYS;
use annulus_reactor::connection::{BySession, ConnectionId};
use annulus_reactor::service::{Overload, Service};
use annulus_reactor::task::Task;
use annulus_shared::session::{Protocol, Session};

impl Service for Features {
    type Context = WorkerContext;
    type Layout = Layout;
    type Session = Session;
    type Attachment = Attachment;
    type MuxStream = MuxStream;

    #[inline]
    fn owes_replies(attachment: &Attachment) -> bool {
        attachment.pending_replies.as_ref().is_some_and(|pending_replies| !pending_replies.is_empty())
    }

    #[inline]
    fn attached_bytes(attachment: &Attachment) -> usize {
        attachment.pending_replies.as_ref().map_or(0, |pending_replies| pending_replies.allocated_bytes())
    }

    fn refuse(session: &Session, overload: Overload, out: &mut Vec<u8>) {
        let error = match overload {
            Overload::RepliesUnread => CommandError::RepliesUnread,
            Overload::BuffersFull => CommandError::BuffersFull,
        };
        refuse_connection(session.protocol, &error, out);
    }

    #[inline]
    fn before_send(connections: &mut Connections, worker: &WorkerContext, slot: usize) {
        spare_unbound(connections, worker, slot);
        defer_replies(connections, worker, slot);
    }

    fn on_closing(connections: &mut Connections, worker: &WorkerContext, slot: usize) {
        leave_features(connections, worker, slot);
    }

    fn on_closed(connections: &mut Connections, worker: &WorkerContext, connection: &Connection) {
        let Connection { stream, session, peer, .. } = connection;
        // A client leaves out a certificate that this node could not verify, and then sees nothing but `NOAUTH`.
        if stream.is_encrypted()
            && connection.attachment.proxying.is_none()
            && !session.is_authenticated()
            && !session.login.has_logged_in
            && session.protocol != Protocol::Unknown
        {
            let why = match stream.is_certified() {
                true if stream.client_names().is_empty() => {
"its certificate logs in no user: that needs a user's name in it, and --tls-auth-clients user".into()
}
                true => format!("its certificate names no enabled user, only {:?}", stream.client_names()),
                false => format!(
                    "it showed no certificate; one with a key such as P-521 is left out, so use {KEYS}"
                ),
            };
            connections.limited_log.log_client(worker.now, "did not log in", *peer, &why);
        }
        worker.shared.clients.loads[connections.index].fetch_sub(1, Ordering::Relaxed);
        if connection.stream.own().is_none() {
            worker.shared.clients.proxied.fetch_sub(1, Ordering::Relaxed);
        }
    }

    fn before_tasks(connections: &mut Connections, worker: &mut WorkerContext) {
        // No task goes on under rules that have been replaced.
        adopt_users(connections, worker);
    }

    fn after_tasks(worker: &mut WorkerContext) {
        worker.yields_connection = false;
        worker.yields_to_woken = false;
    }

    fn after_poll(
        connections: &Connections,
        worker: &mut WorkerContext,
        client: Option<ConnectionId>,
        task: &dyn Task<Self>,
        begun: Timestamp,
    ) {
        worker.lap_if_long(begun..worker.time.glance(), |worker| {
            let connection = client.and_then(|client| connections.slab.client(client));
            culprit_of(worker, connection, task.request()).unwrap_or_else(|| Work::Other.into())
        });
    }

    fn after_late_reply(connections: &mut Connections, worker: &mut WorkerContext, slot: usize) {
        let connection = &connections.slab[slot];
        connections.service.open_group.expects_own_work |= connection.has_requests() || connection.readable;
        connections.service.open_group.has_late_reply = true;
        connections.service.confirming.confirm_late(worker, &mut connections.slab[slot].session, slot);
    }
}
