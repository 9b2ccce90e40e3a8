//! A line of CLIENT LIST.
//!
//! Invariant: the line has every field of Redis 7.4 and Valkey's `capa`, in their order. Fields of features that do not
//! exist here, such as read buffers, have the values of a client that does not use them.

use std::fmt::Write;
use std::net::SocketAddr;

use annulus_command::spec::{CommandId, Subject, entry};
use annulus_command::users::actions::Action;
use annulus_core::types::Timestamp;
use annulus_protocol::codec::resp::RespVersion;
use annulus_protocol::codec::resp::request::Arguments;
use annulus_shared::Shared;
use annulus_shared::session::Session;
use annulus_shared::session::letters::{capabilities, flags};
use annulus_shared::session::tracking::redirection;
use annulus_shared::session::transaction::Stage;

/// State of a connection that is not in its session.
#[derive(Default)]
pub struct Traffic {
    /// The addresses of the client and of the node.
    pub ends: [String; 2],
    pub is_unix: bool,
    pub age_s: u64,
    /// Seconds since bytes were last read or written.
    pub idle_s: u64,
    /// Bytes that were read and not executed.
    pub input_bytes: usize,
    /// Bytes of replies that were not written, and the memory that they take.
    pub output_bytes: usize,
    pub output_allocated_bytes: usize,
    /// Memory of all its buffers.
    pub allocated_bytes: usize,
}

impl Traffic {
    /// That of a connection whose request is running, without its buffers.
    pub fn of(session: &Session, peer: Option<SocketAddr>, now: Timestamp, shared: &Shared) -> Self {
        let ends = shared.clients.ends_of(peer, session.details.local.as_deref());
        Self { ends, is_unix: peer.is_none(), age_s: session.details.age(now).as_secs(), ..Self::default() }
    }
}

/// Records the subcommand of a request about the node. Other commands leave it, so that they pay nothing for it.
pub fn record_subcommand(session: &mut Session, id: CommandId, arguments: &Arguments<'_>) {
    if entry(id).has_subcommands && matches!(entry(id).subject, Subject::Node(_)) {
        let named = arguments.get(1).and_then(|name| Action::subcommand(id, name));
        session.details.subcommand = named.map(|subcommand| (id, subcommand));
    }
}

fn last_command(session: &Session) -> String {
    match (session.details.command, session.details.subcommand) {
        (Some(id), Some((of, subcommand))) if of == id => subcommand.described().0,
        (command, _) => command.map_or("NULL", |id| entry(id).name).into(),
    }
}

/// Returns the line of one connection.
pub fn describe(session: &Session, traffic: &Traffic) -> String {
    let text = String::from_utf8_lossy;
    let Traffic { ends: [peer, local], age_s, idle_s, input_bytes, output_bytes, .. } = traffic;
    let mut line = format!(
        "id={} addr={peer} laddr={local} fd={} name={} age={age_s} idle={idle_s}",
        session.id,
        session.details.descriptor,
        text(&session.details.name)
    );
    let queuing = session.transaction.as_ref().filter(|_| session.stage() == Stage::Queuing);
    let multi = queuing.map_or(-1, |transaction| transaction.program.commands.len() as i64);
    let flags = flags(session, traffic.is_unix);
    let capabilities = capabilities(session);
    let [sub, psub, ssub] = session.subscriptions();
    let watch = session.transaction.as_ref().map_or(0, |transaction| transaction.watched.len());
    let events = if *output_bytes > 0 { "rw" } else { "r" };
    // Writing to a string cannot fail.
    let _ = write!(line, " flags={flags} capa={capabilities} db={}", session.database().number());
    let _ = write!(
        line,
        " sub={sub} psub={psub} ssub={ssub} multi={multi} watch={watch} qbuf={input_bytes} qbuf-free=0 \
         argv-mem=0 multi-mem=0 rbs=0 rbp=0 obl={output_bytes} oll=0 omem={} tot-mem={} events={events}",
        traffic.output_allocated_bytes, traffic.allocated_bytes
    );
    let _ = writeln!(
        line,
        " cmd={} user={} redir={} resp={} lib-name={} lib-ver={}",
        last_command(session),
        session.user_name(),
        redirection(session.tracking()),
        if session.resp == RespVersion::Three { 3 } else { 2 },
        text(&session.details.library_name),
        text(&session.details.library_version)
    );
    line
}
