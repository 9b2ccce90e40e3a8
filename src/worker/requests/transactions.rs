//! The requests of a connection between MULTI and the end of the reply to EXEC.
//!
//! Invariant: commands about the connection or the node run after the commit, in their order, and their replies stand
//! at their places in that of EXEC. One of them may wait, so EXEC stays in the input, and runs again until
//! its reply is complete.

use crate::admin::subcommands::is_miscounted;
use crate::local::context::Context;
use crate::local::programs::publish;
use crate::requests::dispatch;
use crate::state::features::Spawn;
use annulus_command::error::{WrongWord, small_letters};
use annulus_command::level::Leveled;
use annulus_command::program_error::ProgramError;
use annulus_command::role::Role;
use annulus_command::spec::{CommandId, NodeCommand, ProgramCommand, Subject, entry, find};
use annulus_command::users::actions::Action;
use annulus_command::users::error::UserError;
use annulus_command::{CommandError, Dialect};
use annulus_execute::client_line::record_subcommand;
use annulus_execute::refusals::log_refusals;
use annulus_execute::replies::{count_inner_errors, fail};
use annulus_execute::worker_context::WorkerContext;
use annulus_program::evaluate::is_evaluated;
use annulus_program::rights::{Origin, Refused};
use annulus_program::{Effect, Outcome};
use annulus_protocol::codec::resp::reply;
use annulus_protocol::codec::resp::request::Arguments;
use annulus_reactor::net::output::Output;
use annulus_shared::session::transaction::{Stage, Transaction};
use annulus_shared::session::{Replies, Session};

/// The command of a request, after AT if that stands before it, and whether it is durable.
pub(crate) fn behind_level<'a>(
    id: CommandId,
    arguments: &Arguments<'a>,
) -> Result<(CommandId, Arguments<'a>, bool), CommandError> {
    if !matches!(entry(id).subject, Subject::AtLevel) || !entry(id).fits(arguments.len()) {
        return Ok((id, *arguments, false));
    }
    Leveled::of(arguments).map(|leveled| (leveled.id, leveled.arguments, leveled.durable))
}

/// Whether a command runs at once although commands are being queued.
#[inline(always)]
pub(super) fn runs_at_once(id: CommandId, arguments: &Arguments<'_>) -> bool {
    let ends = |id: CommandId, words: usize| {
        matches!(
            entry(id).subject,
            Subject::Program(ProgramCommand::Exec | ProgramCommand::Discard)
                | Subject::Node(NodeCommand::Quit | NodeCommand::Reset)
        ) && entry(id).fits(words)
    };
    match entry(id).subject {
        Subject::AtLevel => behind_level(id, arguments).is_ok_and(|(id, inner, _)| ends(id, inner.len())),
        _ => ends(id, arguments.len()),
    }
}

/// Queues a command. If it is refused, EXEC will be refused too.
pub(crate) fn queue(
    worker: &mut WorkerContext,
    session: &mut Session,
    out: &mut Output,
    id: CommandId,
    arguments: &Arguments<'_>,
) {
    record_subcommand(session, id, arguments);
    let transaction = session.transaction.get_or_insert_default();
    let mut id = id;
    let mut is_apart = false;
    if matches!(entry(id).subject, Subject::AtLevel)
        && entry(id).fits(arguments.len())
        && let Ok(leveled) = Leveled::of(arguments)
    {
        transaction.raise_level(leveled.level);
    }
    let queued = behind_level(id, arguments).and_then(|(inner, arguments, durable)| {
        id = inner;
        transaction.program.setting.durable |= durable;
        check(inner, &arguments)?;
        is_apart =
            !(is_evaluated(entry(id), &arguments) || shares_moment(id, &arguments, transaction, worker));
        transaction.changes_subscriptions |= entry(id).channel_use().is_some() && !entry(id).publishes();
        Ok(transaction.queue(id, &arguments, !is_apart, worker.queue_limit())?)
    });
    // The commands that the connection runs itself are counted then.
    if queued.is_err() || !is_apart {
        worker.recorder.count(id.0);
    }
    match queued {
        Ok(()) => reply::simple(out.bytes(), "QUEUED"),
        Err(error) => {
            let error = refusal(session, id, error);
            fail(worker, out, Dialect::Resp(session.resp), id.0, &error);
        }
    }
}

/// Whether a command about the node is evaluated at the moment of its transaction. A message must not pass a change of
/// the client's own subscriptions, though, and on a node without all keys one that must wait for slow receivers follows
/// the commit.
fn shares_moment(
    id: CommandId,
    arguments: &Arguments<'_>,
    transaction: &Transaction,
    worker: &WorkerContext,
) -> bool {
    worker.has_all_keys && matches!(entry(id).subject, Subject::Node(NodeCommand::Time))
        || entry(id).publishes()
            && !transaction.changes_subscriptions
            && (worker.has_all_keys || !worker.is_congested(entry(id), arguments))
}

/// What can be said against a command before it runs.
fn check(id: CommandId, arguments: &Arguments<'_>) -> Result<(), CommandError> {
    let spec = entry(id);
    if !spec.fits(arguments.len()) {
        return Err(CommandError::Arity);
    }
    match spec.subject {
        Subject::Program(ProgramCommand::Multi | ProgramCommand::Watch)
        | Subject::Node(NodeCommand::Save | NodeCommand::Shutdown) => {
            Err(ProgramError::InTransaction(spec.name).into())
        }
        _ if let Role::KeyedSubcommands { check, .. } = spec.role => check(arguments),
        _ => match arguments.get(1).filter(|_| spec.has_subcommands) {
            Some(name) if Action::subcommand(id, name).is_none() => {
                Err(CommandError::name(WrongWord::Subcommand(spec.name), name))
            }
            Some(name) if is_miscounted(spec, arguments) => {
                Err(CommandError::SubcommandArity { command: spec.name, given: small_letters(name) })
            }
            _ => Ok(()),
        },
    }
}

/// Records that a command was refused with `error`, and returns what its client is told. A refused EXEC ends the
/// transaction, any other command dooms it, and a refused WATCH dooms the next one.
#[cold]
pub(crate) fn refusal(session: &mut Session, id: CommandId, error: CommandError) -> CommandError {
    match entry(id).subject {
        Subject::Program(ProgramCommand::Exec) if session.stage() == Stage::Queuing => {
            session.end_transaction();
            let text = String::from_utf8_lossy(&error.text("exec")).into_owned();
            return ProgramError::Discarded(text.strip_prefix("ERR ").unwrap_or(&text).to_owned()).into();
        }
        Subject::Program(ProgramCommand::Watch) if session.stage() == Stage::None => {
            session.transaction.get_or_insert_default().misses_watch = true;
        }
        _ => session.doom_transaction(),
    }
    error
}

/// Goes on with the reply to EXEC until it is complete, or until a command becomes a task.
#[cold]
pub(super) fn reply_to_exec(
    worker: &mut WorkerContext,
    session: &mut Session,
    out: &mut Output,
) -> Option<Box<Spawn>> {
    let mark = out.mark();
    let is_sent = session.replies() == Replies::All;
    let mut transaction = session.transaction.take().unwrap_or_default();
    if transaction.unsent.effects == 0 {
        session.monitoring.record_exec(Some(&transaction.unsent.outcome));
        count_inner_errors(&mut worker.recorder, &transaction.unsent.outcome.reply);
    }
    let task = run_effects(worker, session, out, &mut transaction, is_sent);
    session.transaction = Some(transaction);
    if !is_sent {
        out.rewind(mark);
    }
    if task.is_none() {
        session.end_transaction();
        session.begin_command();
        session.end_command();
    }
    task
}

fn run_effects(
    worker: &mut WorkerContext,
    session: &mut Session,
    out: &mut Output,
    Transaction { unsent, own_commands, .. }: &mut Transaction,
    is_sent: bool,
) -> Option<Box<Spawn>> {
    let Outcome { reply, effects, databases, .. } = &unsent.outcome;
    while let Some(entire @ (at, effect)) = effects.get(unsent.effects) {
        out.bytes().extend_from_slice(reply.get(unsent.bytes..*at).unwrap_or_default());
        unsent.bytes = *at;
        unsent.effects += 1;
        let Effect::Command = effect else {
            publish(worker, std::slice::from_ref(entire));
            continue;
        };
        let Some(arguments) = own_commands.get(unsent.commands) else { continue };
        let Some(id) = find(&arguments[0]) else { continue };
        if let Some(database) = databases.get(unsent.commands) {
            session.select(*database);
        }
        unsent.commands += 1;
        // The rules may have changed since the command was queued.
        if let Some(forbidden) = session.forbidden(id, &arguments) {
            let user = session.user_name().to_owned();
            let error = UserError::Forbidden(forbidden.clone());
            let refused = Refused { user, origin: Origin::Transaction, forbidden, count: 1 };
            log_refusals(worker, Some((session, worker.peer)), &[refused]);
            fail(worker, out, Dialect::Resp(session.resp), id.0, &error.into());
            continue;
        }
        let hash = worker.first_hash(session.database(), entry(id), &arguments);
        let mut context = Context { worker, session, out, id, hash, task: None };
        dispatch::execute(&mut context, &arguments);
        let task = if is_sent { context.task } else { context.task.and_then(Spawn::silenced) };
        if task.is_some() {
            return task;
        }
    }
    if let Some(database) = databases.last() {
        session.select(*database);
    }
    match unsent.bytes {
        0 => out.give(std::mem::take(&mut unsent.outcome.reply)),
        sent_bytes => out.bytes().extend_from_slice(reply.get(sent_bytes..).unwrap_or_default()),
    }
    None
}
