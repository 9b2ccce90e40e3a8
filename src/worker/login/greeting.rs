//! The replies to a successful login, and to HELLO.

use crate::queries::info;
use crate::queries::role::Role;
use annulus_command::{Reply, write_resp};
use annulus_execute::engine::Engine;
use annulus_protocol::codec::client::encode_response;
use annulus_protocol::codec::resp::{RespVersion, reply};
use annulus_protocol::message::{self, Outcome};
use annulus_shared::session::Session;
use annulus_shared::users::registry::LoginReply;

/// Replies to a successful login.
pub(crate) fn answer_login(engine: &Engine, session: &mut Session, out: &mut Vec<u8>, reply: LoginReply) {
    match reply {
        LoginReply::Ok => reply::ok(out),
        LoginReply::Native(id) => encode_response(id, &Outcome::Done(message::Reply::Authenticated), out),
        LoginReply::Hello { version, name } => {
            session.resp = version;
            if let Some(name) = name {
                session.details.name = name;
            }
            write_resp(&greeting(engine, session), version, out);
        }
    }
}

pub(super) fn greeting(engine: &Engine, session: &Session) -> Reply<'static> {
    Reply::fields([
        ("server", Reply::text(if engine.shared.settings.is_named_redis() { "redis" } else { "annulus" })),
        ("version", Reply::text(info::COMPATIBLE_VERSION)),
        ("proto", Reply::Integer(if session.resp == RespVersion::Three { 3 } else { 2 })),
        ("id", Reply::Integer(session.id as i64)),
        ("mode", Reply::text(info::mode(engine))),
        ("role", Reply::text(Role::of(&engine.shared, Some(session.id)).name())),
        ("modules", Reply::array([])),
    ])
}
