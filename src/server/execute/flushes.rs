//! Runs and audits the commands that remove or exchange whole databases.
//!
//! Invariant: the node that has run such a command logs it once, when it has taken effect in the store, and also if the
//! client has left. A ring sends a flush outside a program to the topology log, and audits it as such a change.

use std::net::SocketAddr;

use crate::execute::context::{Context, LocalContext};
use crate::session::Session;
use crate::shared::events::audit::AuditedChange;
use crate::users::shared::Actor;
use annulus_command::{Command, CommandError, Scan};
use annulus_core::protocol::resp::request::Arguments;
use annulus_core::space::Spaces;
use annulus_program::{Outcome, flush_in_words};

/// Runs FLUSHALL, FLUSHDB or SCRIPT FLUSH outside a program.
#[cold]
pub(crate) fn run(
    context: &mut Context<'_>,
    arguments: &Arguments<'_>,
    spaces: Spaces,
) -> Result<(), CommandError> {
    let actor = actor(context.session, context.engine.peer);
    let flush = move |local: &mut LocalContext<'_>| {
        local.run(Command::Scan(Box::new(Scan::Flush(spaces))))?;
        if local.engine.has_all_keys {
            log(&actor, &[flush_in_words(spaces)]);
        }
        Ok(())
    };
    flush(&mut context.local()).or_else(|error| context.defer(arguments, error, 0, flush))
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
