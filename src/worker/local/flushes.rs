//! Runs and audits the commands that remove or exchange whole databases.
//!
//! Invariant: the node that has run such a command logs it once, when it has taken effect in the store, and also if the
//! client has left. A ring sends a flush outside a program to the topology log, and audits it as such a change.

use std::net::SocketAddr;

use crate::local::context::{Context, LocalContext};
use annulus_command::{Command, CommandError, Scan};
use annulus_core::space::{Space, Spaces};
use annulus_program::{Outcome, flush_in_words};
use annulus_protocol::codec::resp::request::Arguments;
use annulus_protocol::message::failure::{Cause, Failure};
use annulus_protocol::message::topology::{ProtocolVersions, TopologyChange};
use annulus_shared::cluster::events::audit::AuditedChange;
use annulus_shared::session::Session;
use annulus_shared::users::registry::Actor;

/// Runs FLUSHALL, FLUSHDB or SCRIPT FLUSH outside a program.
#[cold]
pub(crate) fn run(
    context: &mut Context<'_>,
    arguments: &Arguments<'_>,
    spaces: Spaces,
) -> Result<(), CommandError> {
    if let Some(cluster) = context.worker.shared.ring() {
        let node = cluster.own.node;
        let requested_at = context.worker.time.now();
        let topology = &cluster.snapshot().topology;
        let incarnation = topology.nodes.get(&node).map(|own| own.incarnation);
        let incarnation = incarnation.ok_or(Failure::Refused(Cause::NotOpen))?;
        // Before there are spaces, database 0 has all keys.
        context.change_topology(
            if topology.protocol < ProtocolVersions::V15 && spaces.contains(Space::DEFAULT) {
                TopologyChange::Flush { node, incarnation, requested_at }
            } else {
                TopologyChange::FlushSpaces { node, incarnation, requested_at, spaces }
            },
        );
        return Ok(());
    }
    let actor = actor(context.session, context.worker.peer);
    let flush = move |local: &mut LocalContext<'_>| {
        local.run(Command::Scan(Box::new(Scan::Flush(spaces))))?;
        log(&actor, &[flush_in_words(spaces)]);
        Ok(())
    };
    flush(&mut context.local()).or_else(|stop| context.retry(arguments, stop, 0, flush))
}

/// The user of a session whose client has the address `peer`.
pub(crate) fn actor(session: &Session, peer: Option<SocketAddr>) -> Actor {
    Actor { user: session.user_name().to_owned(), peer }
}

/// Logs these commands of a program whose writes were stored.
#[inline]
pub(crate) fn audit(outcome: &Outcome, actor: impl FnOnce() -> Actor) {
    if !outcome.flushes.is_empty() {
        log(&actor(), &outcome.flushes);
    }
}

#[cold]
fn log(Actor { user, peer }: &Actor, commands: &[String]) {
    for what in commands.iter().cloned() {
        AuditedChange { category: "cluster", user: user.clone(), client: *peer, what }.ended(Ok(()));
    }
}
