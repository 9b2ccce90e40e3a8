//! Requests that are refused whatever their arguments: unknown commands, and those of a refused transaction.
//!
//! Invariant: clients pipeline the rest of a transaction without waiting for the reply to MULTI. If that is refused, no
//! command is carried out until EXEC or DISCARD, so a client that reports a failure has changed nothing.

use annulus_command::config::QUOTED_BYTES_MAX;
use annulus_command::error::{WrongWord, quoted};
use annulus_command::program_error::ProgramError;
use annulus_command::spec::{CommandId, entry};
use annulus_command::users::actions::Action;
use annulus_command::{CommandError, Dialect, unsupported};
use annulus_execute::worker_context::WorkerContext;
use annulus_protocol::codec::resp::request::Arguments;
use annulus_protocol::metrics::ErrorKind;
use annulus_reactor::net::output::Output;
use annulus_shared::session::Session;
use annulus_shared::session::transaction::Stage;

fn is(arguments: &Arguments<'_>, name: &str) -> bool {
    arguments.get(0).is_some_and(|given| given.eq_ignore_ascii_case(name.as_bytes()))
}

/// The command after AT, if there is one.
fn behind_levels<'a>(arguments: &Arguments<'a>) -> Arguments<'a> {
    let mut command = arguments.behind(0);
    while is(&command, "at") && command.len() > 2 {
        command = command.behind(2);
    }
    command
}

/// Whether a request with an unknown command is the first line of an HTTP request. The connection is then closed, as in
/// redis-server.
#[cold]
pub(crate) fn is_http(arguments: &Arguments<'_>) -> bool {
    ["POST", "Host:"].iter().any(|line| arguments[0].eq_ignore_ascii_case(line.as_bytes()))
}

/// The error of a forbidden command whose subcommand no rule can name. Clients try those of other servers when they
/// connect, which is no violation of their rules.
pub(crate) fn subcommand(id: CommandId, arguments: &Arguments<'_>) -> Option<CommandError> {
    let name = entry(id).name;
    let given = arguments.get(1)?;
    let is_unknown = entry(id).has_subcommands && Action::subcommand(id, given).is_none();
    is_unknown.then(|| CommandError::name(WrongWord::Subcommand(name), given))
}

/// Refuses a request whose command is not in the table.
#[cold]
pub(crate) fn refuse_unknown(
    worker: &mut WorkerContext,
    session: &mut Session,
    out: &mut Output,
    arguments: &Arguments<'_>,
) {
    worker.recorder.error(ErrorKind::Command, None);
    session.doom_transaction();
    let name = &arguments[0];
    if let Some(reason) = unsupported::reason_in_any_release(name) {
        return refuse(session, out, &CommandError::name(WrongWord::CommandNotOffered(reason), name));
    }
    let mut listed = Vec::new();
    for argument in arguments.iter_from(1, 1) {
        if listed.len() >= QUOTED_BYTES_MAX {
            break;
        }
        let room = QUOTED_BYTES_MAX - listed.len();
        listed.extend([b"'", quoted(argument, room), b"' "].concat());
    }
    let name = quoted(name, QUOTED_BYTES_MAX).into();
    refuse(session, out, &CommandError::NoCommand { name, arguments: listed });
}

fn refuse(session: &Session, out: &mut Output, error: &CommandError) {
    annulus_command::refuse(Dialect::Resp(session.resp), "", error, out.bytes());
}

/// Records whether a refused request begins or ends a transaction.
pub(crate) fn record_transaction(session: &mut Session, arguments: &Arguments<'_>) {
    let arguments = &behind_levels(arguments);
    if is(arguments, "multi") {
        session.refuse_transaction(session.stage() == Stage::None);
    } else if (is(arguments, "exec") || is(arguments, "discard")) && arguments.len() == 1 {
        session.refuse_transaction(false);
    }
}

/// Refuses a request after a refused MULTI; EXEC and DISCARD end this state.
#[cold]
pub(crate) fn refuse_in_transaction(
    worker: &mut WorkerContext,
    session: &mut Session,
    out: &mut Output,
    arguments: &Arguments<'_>,
) {
    let arguments = &behind_levels(arguments);
    record_transaction(session, arguments);
    worker.recorder.error(ErrorKind::Command, None);
    let error = match session.refuses_transaction() {
        true => ProgramError::BehindRefusedMulti,
        false if is(arguments, "exec") => ProgramError::MultiRefused,
        false => ProgramError::NoTransaction("DISCARD"),
    };
    refuse(session, out, &error.into());
}
