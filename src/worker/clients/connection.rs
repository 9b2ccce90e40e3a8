//! What a connection is as a client of the node: its first user, its timeouts, and its line in CLIENT LIST.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use crate::state::features::{Connection, Connections};
use crate::state::proxying::Proxying;
use annulus_command::{CommandError, Dialect, refuse};
use annulus_core::types::Timestamp;
use annulus_execute::client_line::{self, Traffic};
use annulus_execute::worker_context::WorkerContext;
use annulus_link::mux_link::Transport;
use annulus_protocol::codec::resp::RespVersion;
use annulus_protocol::message::RequestId;
use annulus_protocol::node::Limits;
use annulus_shared::Shared;
use annulus_shared::config::AFTER_CLOSE;
use annulus_shared::session::proxied::Credentials;
use annulus_shared::session::transaction::Stage;
use annulus_shared::session::{Protocol, Session};
use annulus_shared::users::password::Account;
use annulus_shared::users::registry::{Refusal, Users};

/// The connection of a client that has just connected, or has come from elsewhere.
pub(crate) fn new_connection(
    stream: Transport,
    peer: Option<SocketAddr>,
    mut session: Session,
    now: Timestamp,
) -> Connection {
    session.details.descriptor = stream.descriptor();
    Connection::new(stream, peer, session, now)
}

/// How the client has connected, to this node or to the one that has passed it on.
pub(crate) fn credentials(connection: &Connection) -> Credentials {
    match connection.attachment.proxying.as_deref() {
        Some(Proxying::Arrived { credentials, .. }) => credentials.clone(),
        _ => Credentials {
            is_encrypted: connection.stream.is_encrypted(),
            certificate_names: connection.stream.client_names(),
        },
    }
}

/// The user that a new connection of this client would be, and whether that needs no login. A certificate logs in
/// only a user that it names, so that its rights never grow because a user was deleted.
pub(crate) fn first_user<'u>(
    connection: &Connection,
    users: &'u Users,
    shared: &Shared,
) -> (&'u Arc<Account>, bool) {
    let Credentials { is_encrypted, certificate_names } = credentials(connection);
    let named = certificate_names.iter().find_map(|name| users.get(name.as_bytes()));
    // The port with TLS may be open to all: it requires a certificate or a password.
    let needs_no_login =
        named.is_some() || !is_encrypted && !shared.users.password.is_set() && !users.default_has_password();
    (named.unwrap_or(users.default_user()), needs_no_login)
}

/// Makes the client the user that it is without a login.
pub(crate) fn begin_session(connection: &mut Connection, shared: &Shared) {
    connection.session.login.is_provisional = !shared.users.are_up_to_date();
    connection.session.login.is_certified = connection.stream.is_certified();
    let users = shared.users.current();
    let (account, needs_no_login) = first_user(connection, &users, shared);
    connection.session.begin_as(account, needs_no_login);
    connection.session.set_monitored(shared.monitors.are_present());
    connection.session.set_under_pause(shared.clients.pause.is_present());
    connection.session.set_writes_counted(shared.write_count.id().is_some());
}

/// Has what this thread does next wait for the changes of its earlier requests, so that no message overtakes them.
#[inline]
pub(crate) fn follow_unsaved(connection: &Connection, worker: &WorkerContext) {
    if connection.unsaved > 0 {
        worker.shared.store.journal().wait_for(connection.unsaved);
    }
}

/// Whether its output may end inside a reply, where no published message must be put.
pub(crate) fn is_within_reply(connection: &Connection) -> bool {
    connection.session.stage() == Stage::Replying
        || connection
            .attachment
            .pending_replies
            .as_ref()
            .is_some_and(|pending_replies| !pending_replies.is_empty())
}

/// Whether published messages must wait for a reply. A blocked client gets them at once.
pub(crate) fn delays_messages(connection: &Connection) -> bool {
    connection.session.readiness.is_within_command() || is_within_reply(connection)
}

/// Whether it has exceeded a timeout: idle, with an incomplete request, or with unread replies.
pub(crate) fn is_late(
    connection: &Connection,
    now: Timestamp,
    limits: &Limits,
    idle_timeout: Option<Duration>,
) -> bool {
    let longer = |since: Timestamp, than: Duration| now > since.after(than);
    let first_byte_late = connection.session.protocol == Protocol::Unknown
        && longer(connection.session.details.connected_at, limits.first_byte_timeout);
    let deaf = connection.waiting_bytes() > 0 && longer(connection.active_at, limits.stalled_timeout);
    let half_said = !connection.input.is_empty()
        && !connection.has_requests()
        && longer(connection.active_at, limits.stalled_timeout);
    let idle_timeout = idle_timeout
        .filter(|_| !connection.session.is_subscriber() && !connection.session.monitoring.is_monitor);
    let idle = idle_timeout.is_some_and(|timeout| longer(connection.active_at, timeout));
    // A client that has closed its sending side may be gone, and its guess would delay the logins of others.
    let abandoned = connection.session.readiness.awaits_login()
        && connection.read_closed
        && longer(connection.active_at, AFTER_CLOSE);
    // Nothing is read from a client that waits, and it is not idle.
    first_byte_late
        || deaf
        || abandoned
        || (half_said || idle) && !connection.session.readiness.excuses_silence()
}

/// The state for CLIENT LIST.
pub(crate) fn traffic(connection: &Connection, now: Timestamp, shared: &Shared) -> Traffic {
    Traffic {
        idle_s: now.nanos_since(connection.active_at) / 1_000_000_000,
        input_bytes: connection.input.len(),
        output_bytes: connection.waiting_bytes(),
        output_allocated_bytes: connection.output.as_ref().map_or(0, |output| output.allocated_bytes()),
        allocated_bytes: size_of::<Connection>() + connection.allocated_bytes(),
        ..Traffic::of(&connection.session, connection.peer, now, shared)
    }
}

/// Records a refusal for ACL LOG: its reason, and what was refused.
#[cold]
pub(crate) fn record_refusal(
    connection: &Connection,
    worker: &WorkerContext,
    user: &str,
    (reason, object): (&'static str, &[u8]),
) {
    let client = client_line::describe(&connection.session, &traffic(connection, worker.now, &worker.shared));
    let refusal = Refusal { user, origin: connection.session.origin(), reason, object, count: 1 };
    worker.shared.users.record_refusal(worker.now, worker.time.wall(), refusal, connection.peer, &client);
}

/// Encodes the error that the node has no room for a client's requests.
pub(crate) fn refuse_connection(protocol: Protocol, error: &CommandError, out: &mut Vec<u8>) {
    let dialect = match protocol {
        Protocol::Native => Dialect::Native(RequestId(0)),
        Protocol::Resp | Protocol::Unknown => Dialect::Resp(RespVersion::Two),
    };
    refuse(dialect, "", error, out);
}

/// Ends the subscriptions, the tracking and the monitoring of a connection that is being closed.
pub(crate) fn leave_features(connections: &mut Connections, worker: &WorkerContext, slot: usize) {
    connections.service.channels.forget(worker, slot);
    connections.service.tracking.forget(worker, slot);
    connections.service.monitors.forget(worker, slot);
}
