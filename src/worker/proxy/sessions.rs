//! Encodes the session of a connection for another node, and continues one that another node has encoded.

use std::sync::Arc;
use std::time::Duration;

use crate::clients::connection::{begin_session, credentials};
use crate::state::features::Connection;
use crate::state::proxying::Proxying;
use annulus_command::users::DEFAULT_USER;
use annulus_core::types::Timestamp;
use annulus_execute::worker_context::WorkerContext;
use annulus_protocol::codec::proxied_session::{ProxiedConnection, decode_session, encode_session};
use annulus_shared::session::proxied::Credentials;
use annulus_shared::session::readiness::Readiness;

/// Encodes its session for another node. It must be authenticated, and between two commands.
pub(super) fn encode_proxied(connection: &Connection, worker: &WorkerContext) -> Vec<u8> {
    let details = &connection.session.details;
    let [_, local] = worker.shared.clients.ends_of(connection.peer, details.local.as_deref());
    let is_idle = !connection.session.readiness.waits() && connection.input.is_empty();
    let proxied = ProxiedConnection {
        local: &local,
        descriptor: details.descriptor,
        age: details.age(worker.now),
        idle: Duration::from_nanos(if is_idle { worker.now.nanos_since(connection.active_at) } else { 0 }),
    };
    let revision = worker.shared.users.current().table.revision;
    encode_session(&connection.session.to_proxied(
        connection.peer,
        &credentials(connection),
        revision,
        proxied,
    ))
}

/// Continues the session at the beginning of `bytes`. Returns its length, or why the connection must be closed.
pub(super) fn continue_proxied(
    connection: &mut Connection,
    worker: &WorkerContext,
    bytes: &[u8],
) -> Result<usize, String> {
    let users = worker.shared.users.current();
    let decoded = decode_session(bytes).map_err(|error| format!("its follower sent no session: {error}"))?;
    let (proxied, length) = decoded.ok_or("its follower sent a part of a session")?;
    connection.peer = proxied.peer;
    let account = users.get(proxied.user.as_bytes());
    let account =
        account.filter(|it| proxied.user == DEFAULT_USER || it.created_at == proxied.user_created_at);
    let account = Arc::clone(account.ok_or("its user was deleted")?);
    let certificate_names = proxied.certificate_names.iter().map(|name| (*name).to_owned()).collect();
    if let Some(Proxying::Arrived { credentials, .. }) = connection.attachment.proxying.as_deref_mut() {
        *credentials = Credentials { is_encrypted: proxied.is_encrypted, certificate_names };
    }
    begin_session(connection, &worker.shared);
    connection.session.continue_proxied(&proxied, account);
    connection.session.readiness = Readiness::Ready;
    connection.active_at = worker.now;
    connection.received_at = worker.now;
    let ProxiedConnection { local, descriptor, age, idle } = proxied.connection;
    let details = &mut connection.session.details;
    details.local = Some(local.into());
    details.descriptor = descriptor;
    details.set_age(age, worker.now);
    connection.active_at = Timestamp(worker.now.0.saturating_sub(idle.as_nanos() as u64));
    Ok(length)
}

/// Whether this node has every change of users that the sender of an encoded session had.
pub(super) fn knows_user(worker: &WorkerContext, proxied: &[u8]) -> bool {
    let revision = worker.shared.users.current().table.revision;
    !matches!(decode_session(proxied), Ok(Some((proxied, _))) if proxied.users_revision > revision)
}
