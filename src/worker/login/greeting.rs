//! The replies to a successful login, and to HELLO.

use crate::queries::info;
use crate::queries::role::Role;
use annulus_command::{Reply, write_resp};
use annulus_execute::worker_context::WorkerContext;
use annulus_protocol::codec::client::encode_response;
use annulus_protocol::codec::resp::{RespVersion, reply};
use annulus_protocol::message::{self, Outcome};
use annulus_shared::session::Session;
use annulus_shared::users::registry::LoginReply;

/// Replies to a successful login.
pub(crate) fn answer_login(
    worker: &WorkerContext,
    session: &mut Session,
    out: &mut Vec<u8>,
    reply: LoginReply,
) {
    match reply {
        LoginReply::Ok => reply::ok(out),
        LoginReply::Native(id) => encode_response(id, &Outcome::Done(message::Reply::Authenticated), out),
        LoginReply::Hello { version, name } => {
            session.resp = version;
            if let Some(name) = name {
                session.details.name = name;
            }
            write_resp(&greeting(worker, session), version, out);
        }
    }
}

pub(super) fn greeting(worker: &WorkerContext, session: &Session) -> Reply<'static> {
    Reply::fields([
        ("server", Reply::text(if worker.shared.settings.is_named_redis() { "redis" } else { "annulus" })),
        ("version", Reply::text(info::COMPATIBLE_VERSION)),
        ("proto", Reply::Integer(if session.resp == RespVersion::Three { 3 } else { 2 })),
        ("id", Reply::Integer(session.id as i64)),
        ("mode", Reply::text(info::mode(worker))),
        ("role", Reply::text(Role::of(&worker.shared, Some(session.id)).name())),
        ("modules", Reply::array([])),
    ])
}
