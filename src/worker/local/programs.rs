//! Runs programs on this node: transactions, scripts, and the commands that cannot run directly. In a ring, it runs
//! only those that need no replicas.

use std::mem;

use crate::local::command_task::CommandTask;
use crate::local::context::Context;
use crate::local::tries::FurtherTries;
use crate::local::{flushes, functions, watching};
use crate::push::channels::task::ChannelTask;
use annulus_command::error::capitals;
use annulus_command::functions::concerns_libraries;
use annulus_command::program_error::ProgramError;
use annulus_command::saving_error::SavingError;
use annulus_command::spec::{CommandId, ProgramCommand, entry};
use annulus_command::words::Words;
use annulus_command::{CommandError, Dialect};
use annulus_core::notification::EventList;
use annulus_core::space::Space;
use annulus_core::types::KeyHash;
use annulus_execute::carry_out::{ExecutionMode, access_of, carry_out, carry_out_at};
use annulus_execute::preparation::{keys_to_watch, obstacle, prepare, prepare_admitted};
use annulus_execute::refusals::log_refusals;
use annulus_execute::replies::{count_error, count_inner_errors, reply_with};
use annulus_execute::stop::{Obstacle, Stop};
use annulus_execute::workbench::Buffers;
use annulus_execute::worker_context::WorkerContext;
use annulus_program::scripts::{SCRIPT, ScriptCommand};
use annulus_program::{Effect, Outcome, Program};
use annulus_protocol::codec::resp::reply;
use annulus_protocol::codec::resp::request::Arguments;
use annulus_reactor::net::output::Output;
use annulus_shared::session::Session;
use annulus_shared::session::transaction::{Stage, Watches};
use annulus_shared::statistics::slow_log::excerpt;
use annulus_store::Access;

const SCRIPT_HELP: &[&str] = &[
    "SCRIPT <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    "EXISTS <sha1> [<sha1> ...]",
    "    Return for each SHA-1 whether its script is known.",
    "FLUSH [ASYNC|SYNC]",
    "    Remove all scripts, on all nodes.",
    "KILL",
    "    End the scripts that are running on this node. They have changed nothing.",
    "LOAD <script>",
    "    Store a script for EVALSHA on any node, and return its SHA-1.",
    "SHOW <sha1>",
    "    Return the source of a script.",
    "HELP",
    "    Prints this help.",
];

/// Runs one of the commands.
pub(crate) fn run(
    context: &mut Context<'_>,
    arguments: &Arguments<'_>,
    command: ProgramCommand,
) -> Result<(), CommandError> {
    let Context { worker, session, .. } = context;
    match command {
        ProgramCommand::Exec => return exec(context, arguments),
        ProgramCommand::Eval { .. } => return run_as_program(context, arguments),
        ProgramCommand::Function if concerns_libraries(arguments) => {
            return run_as_program(context, arguments);
        }
        ProgramCommand::Function => return functions::answer(context, arguments),
        ProgramCommand::Script => return script(context, arguments),
        ProgramCommand::SwapDatabases if worker.has_all_keys => return run_as_program(context, arguments),
        ProgramCommand::SwapDatabases => return Err(SavingError::SwapInRing.into()),
        ProgramCommand::Multi => {
            session.transaction.get_or_insert_default().program.setting.durable = session.awaits_sync;
            session.set_stage(Stage::Queuing);
        }
        ProgramCommand::Discard if session.stage() == Stage::Queuing => session.end_transaction(),
        ProgramCommand::Discard => return Err(ProgramError::NoTransaction("DISCARD").into()),
        ProgramCommand::Unwatch => {
            session.transaction.iter_mut().for_each(|transaction| transaction.unwatch());
        }
        ProgramCommand::Watch => {
            let mut words = Words::default();
            let keys = keys_to_watch(worker, session, &mut words, arguments)?;
            watching::watch(context, &keys);
            return Ok(());
        }
    }
    reply::ok(context.out.bytes());
    Ok(())
}

fn script(context: &mut Context<'_>, arguments: &Arguments<'_>) -> Result<(), CommandError> {
    match SCRIPT.choose(arguments)? {
        ScriptCommand::Exists | ScriptCommand::Load | ScriptCommand::Show => {
            return run_as_program(context, arguments);
        }
        ScriptCommand::Flush => {
            let is_mode = |word| matches!(capitals(word).as_slice(), b"SYNC" | b"ASYNC");
            if arguments.len() > 3 || !arguments.get(2).is_none_or(is_mode) {
                return Err(ProgramError::FlushOption.into());
            }
            return flushes::run(context, arguments, Space::SCRIPTS.into());
        }
        ScriptCommand::Kill if context.worker.shared.programs.kill_scripts() => {
            reply::ok(context.out.bytes());
        }
        ScriptCommand::Kill => return Err(ProgramError::NotBusy.into()),
        ScriptCommand::Debug if arguments[2].eq_ignore_ascii_case(b"no") => reply::ok(context.out.bytes()),
        ScriptCommand::Debug => return Err(ProgramError::NoDebugger.into()),
        ScriptCommand::Help => context.help(SCRIPT_HELP),
    }
    Ok(())
}

/// Makes an empty program that of one admitted command.
#[inline]
fn fill(
    program: &mut Program,
    worker: &mut WorkerContext,
    session: &Session,
    id: CommandId,
    arguments: &Arguments<'_>,
) {
    program.commands.push_request(id, arguments);
    prepare_admitted(program, worker, session, false);
    if entry(id).needs_rules() {
        program.user = session.caller();
    }
}

/// Makes a task of one command that has met an obstacle without being a program.
#[cold]
pub(crate) fn retry_as_program(context: &mut Context<'_>, arguments: &Arguments<'_>, obstacle: Obstacle) {
    let mut program = Program::default();
    fill(&mut program, context.worker, context.session, context.id, arguments);
    retry(context, arguments, program, Watches::new(), obstacle);
}

/// Runs one command as a program, on a node with all keys.
pub(crate) fn run_as_program(
    context: &mut Context<'_>,
    arguments: &Arguments<'_>,
) -> Result<(), CommandError> {
    let Context { worker, session, out, id, hash, .. } = context;
    let mut buffers = worker.workbench.take_buffers();
    let Buffers { program, outcome } = &mut *buffers;
    fill(program, worker, session, *id, arguments);
    let result = match entry(*id).names_one_key() {
        true => carry_out_at(worker, program, *hash, access_of(entry(*id)), outcome),
        false => carry_out(worker, program, None, ExecutionMode::Metered, outcome),
    };
    let result = match result {
        Ok(()) => Ok(()),
        Err(Stop::Failed(error)) => Err(error),
        Err(Stop::Retry(obstacle)) => {
            retry(context, arguments, mem::take(program), Watches::new(), obstacle);
            return Ok(());
        }
    };
    log_refusals(worker, Some((session, worker.peer)), &outcome.refusals);
    if result.is_ok() {
        flushes::audit(outcome, || flushes::actor(session, worker.peer));
        count_error(worker, outcome, id.0);
        reply_with(outcome, out);
    }
    worker.workbench.keep_buffers(buffers);
    result?;
    wait_for_room(context);
    Ok(())
}

/// Runs admitted requests about the stored key with this hash as one program.
/// `on_error` gets the number of each request that has failed, and the replies from its own on.
///
/// # Errors
/// Nothing was done. If the only cause is a locked shard, the error has the further tries of the program.
#[inline]
pub(crate) fn run_command_batch<'a>(
    worker: &mut WorkerContext,
    session: &Session,
    hash: KeyHash,
    requests: impl Iterator<Item = (CommandId, Arguments<'a>)>,
    access: Access,
    out: &mut Output,
    mut on_error: impl FnMut(&mut WorkerContext, usize, &[u8]),
) -> Result<(), Option<Box<FurtherTries>>> {
    let mut buffers = worker.workbench.take_buffers();
    let Buffers { program, outcome } = &mut *buffers;
    requests.for_each(|(id, arguments)| program.commands.push_request(id, &arguments));
    prepare_admitted(program, worker, session, false);
    program.setting.is_pipeline = true;
    let result = match carry_out_at(worker, program, hash, access, outcome) {
        Ok(()) => {
            outcome.errors.iter().for_each(|(number, at)| on_error(worker, *number, &outcome.reply[*at..]));
            reply_with(outcome, out);
            Ok(())
        }
        Err(Stop::Retry(obstacle @ Obstacle::SHARD)) => Err(Some(Box::new(FurtherTries::of_program(
            worker,
            mem::take(program),
            Watches::new(),
            obstacle,
        )))),
        Err(_) => Err(None),
    };
    worker.workbench.keep_buffers(buffers);
    result
}

/// Makes a task of a program that has met an obstacle.
#[cold]
fn retry(
    context: &mut Context<'_>,
    arguments: &Arguments<'_>,
    program: Program,
    watches: Watches,
    obstacle: Obstacle,
) {
    let tries = FurtherTries::of_program(context.worker, program, watches, obstacle);
    let mut task = CommandTask::new(context.worker, tries, Dialect::Resp(context.session.resp), context.id.0);
    task.actor = Some(flushes::actor(context.session, context.worker.peer));
    task.excerpt = excerpt(arguments);
    context.spawn(task);
}

fn exec(context: &mut Context<'_>, arguments: &Arguments<'_>) -> Result<(), CommandError> {
    let Context { worker, session, out, .. } = context;
    if let Err(obstacle) = obstacle(session) {
        if session.stage() == Stage::Queuing {
            session.end_transaction();
        }
        obstacle.map_or(Ok(()), Err)?;
        out.bytes().extend_from_slice(&Outcome::aborted(session.resp).reply);
        return Ok(());
    }
    let mut transaction = session.transaction.take().unwrap_or_default();
    let mut buffers = worker.workbench.take_buffers();
    let program = &mut transaction.program;
    let outcome = &mut buffers.outcome;
    prepare(program, worker, session, true);
    let durable = program.setting.durable;
    let result = if durable { worker.check_durable() } else { Ok(()) };
    let result = result.and_then(|()| transaction.level.map_or(Ok(()), |level| worker.require_level(level)));
    let watched = Some(&transaction.watched);
    let result = result
        .map_err(Stop::from)
        .and_then(|()| carry_out(worker, program, watched, ExecutionMode::Metered, outcome));
    session.awaits_sync |= durable && !matches!(result, Err(Stop::Failed(_)));
    let result = match result {
        Ok(()) => Ok(()),
        Err(Stop::Failed(error)) => Err(error),
        Err(Stop::Retry(obstacle)) => {
            let program = mem::take(program);
            let watches = mem::take(&mut transaction.watched);
            session.transaction = Some(transaction);
            // The reply is written when EXEC runs again.
            session.set_stage(Stage::Replying);
            retry(context, arguments, program, watches, obstacle);
            return Ok(());
        }
    };
    log_refusals(worker, Some((session, worker.peer)), &outcome.refusals);
    if result.is_ok() {
        flushes::audit(outcome, || flushes::actor(session, worker.peer));
    }
    session.monitoring.record_exec(result.is_ok().then_some(outcome));
    let transaction = session.transaction.insert(transaction);
    let selected = outcome.selected.filter(|_| result.is_ok());
    if result.is_ok() && !transaction.own_commands.is_empty() {
        transaction.unsent.outcome = mem::take(outcome);
        session.set_stage(Stage::Replying);
    } else {
        session.end_transaction();
        result?;
        count_inner_errors(&mut worker.recorder, &outcome.reply);
        reply_with(outcome, out);
    }
    worker.workbench.keep_buffers(buffers);
    if let Some(selected) = selected {
        session.select(selected);
    }
    wait_for_room(context);
    Ok(())
}

/// Has the connection wait before its next request, if the messages of its program have filled an inbox.
#[inline]
fn wait_for_room(context: &mut Context<'_>) {
    if let Some(query) = context.worker.room_after_program() {
        context.spawn(ChannelTask::new(query));
    }
}

/// Sends the messages, the events and the lines for monitors among these effects, in a cluster.
pub(crate) fn publish(worker: &mut WorkerContext, effects: &[(usize, Effect)]) {
    for (_, effect) in effects {
        match effect {
            Effect::Command => {}
            Effect::Expired(fields) => worker.shared.store.expiry().count_expired_fields(*fields),
            Effect::Publish { channel, message, sharded } => _ = worker.publish(channel, message, *sharded),
            Effect::Announce { key, event } => {
                let mut events = EventList::default();
                events.push(key, *event, None);
                worker.publish_events(&mut events);
            }
            Effect::Calls(calls) => {
                worker.publishing.show_calls(&worker.shared, worker.time, calls, None);
                worker.wake_receivers();
            }
        }
    }
}
