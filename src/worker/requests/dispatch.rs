//! Runs single requests on this node.
//!
//! Invariant: a command gets one reply, or becomes a task that ends with the reply. It is counted as itself, also after
//! AT, and is logged if it took long.

use crate::admin::unknown::record_transaction;
use crate::blocking::task::BlockedCommand;
use crate::local::command_task::CommandTask;
use crate::local::context::Context;
use crate::local::{flushes, programs, updates};
use crate::requests::transactions::refusal;
use crate::state::features::Spawn;
use crate::{admin, native};
use annulus_command::blocking::Shape;
use annulus_command::counted::operation_name;
use annulus_command::level::Leveled;
use annulus_command::parse::{Parser, check_sizes, parse};
use annulus_command::spec::{CommandId, GET, ProgramCommand, SET, Spec, Subject, entry, named};
use annulus_command::words::Words;
use annulus_command::{Command, CommandError, Dialect, PerKey, Scan, Update};
use annulus_core::notification::{EventClasses, KeyEvent};
use annulus_core::space::Space;
use annulus_core::types::{KeyHash, Level, Timestamp};
use annulus_execute::config::STEPS_ON_WORKER_MAX;
use annulus_execute::direct::{self, Request};
use annulus_execute::reads;
use annulus_execute::replies::{fail, log_if_slow};
use annulus_execute::stop::{Obstacle, Stop};
use annulus_execute::worker_context::WorkerContext;
use annulus_program::direct::{Code, Parsed};
use annulus_protocol::codec::FrameLimits;
use annulus_protocol::codec::resp::request::Arguments;
use annulus_reactor::config::KEPT_ARGUMENTS_MAX;
use annulus_reactor::net::output::Output;
use annulus_shared::session::Session;
use annulus_shared::statistics::slow_log::{cut, excerpt};

/// The work that a brief command may do without a reading of the clock. It is far below what the slow log records then.
const STEPS_UNTIMED_MAX: u32 = 100_000;

const AT: CommandId = named("at");
const WATCH: CommandId = named("watch");

/// Runs a command, which writes exactly one reply.
#[inline(always)]
pub(super) fn execute(context: &mut Context<'_>, arguments: &Arguments<'_>) {
    let id = context.id;
    let spec = entry(context.id);
    context.worker.recorder.count(id.0);
    let mark = context.out.mark();
    let result = if !spec.fits(arguments.len()) {
        Err(CommandError::Arity)
    } else if is_timed(context, arguments) {
        run_timed(context, arguments, run)
    } else {
        run(context, arguments)
    };
    if let Err(error) = result {
        context.out.rewind(mark);
        // After AT this is another command.
        let Context { worker, session, out, id, .. } = context;
        let error = if *id == WATCH { refusal(session, *id, error) } else { error };
        fail(worker, out, Dialect::Resp(session.resp), id.0, &error);
    }
}

/// Runs a GET of a stored key, or with a `value` a SET without options. Returns `false` if it has done nothing, because
/// it would block.
#[inline(always)]
pub(super) fn execute_short(
    worker: &mut WorkerContext,
    session: &Session,
    out: &mut Output,
    hash: KeyHash,
    (space, key): (Space, &[u8]),
    value: Option<&[u8]>,
) -> bool {
    let id = if value.is_some() { SET } else { GET };
    worker.recorder.count(id.0);
    let result = match value {
        None => reads::get(worker, hash, (space, key), session.resp, out),
        Some(value) => updates::set(worker, hash, (space, key), value, out),
    };
    result.map_or_else(|stop| fail_short(worker, session, out, id, &stop), |()| true)
}

#[cold]
fn fail_short(
    worker: &mut WorkerContext,
    session: &Session,
    out: &mut Output,
    id: CommandId,
    stop: &Stop,
) -> bool {
    match stop {
        Stop::Failed(error) => fail(worker, out, Dialect::Resp(session.resp), id.0, error),
        Stop::Retry(_) => worker.recorder.uncount(id.0),
    }
    matches!(stop, Stop::Failed(_))
}

/// Whether the clock is read before and after a command.
#[inline(always)]
fn is_timed(context: &Context<'_>, arguments: &Arguments<'_>) -> bool {
    let Context { worker, id, .. } = context;
    let words = if worker.long_input.is_some() { usize::MAX } else { arguments.len() };
    worker.times_all || entry(*id).may_take_long_with(words)
}

fn run(context: &mut Context<'_>, arguments: &Arguments<'_>) -> Result<(), CommandError> {
    let spec = entry(context.id);
    context.worker.catch_up();
    match spec.subject {
        Subject::Node(command) => admin::run(context, arguments, command),
        Subject::Program(command) => programs::run(context, arguments, command),
        Subject::Collection(run) => match Shape::of(spec, arguments) {
            Some(shape) => run_blocking(context, Code::Collection(run), arguments, shape),
            None => with_stored_keys(context, arguments, |context, stored| {
                run_directly(context, Code::Collection(run), arguments, stored)
            }),
        },
        Subject::AtLevel => run_at_level(context, arguments),
        Subject::Keys(parser) => with_stored_keys(context, arguments, |context, stored| {
            run_on_keys(context, spec, parser, arguments, stored)
        }),
    }
}

/// Passes the words of a command to `run`, with stored keys where the `arguments` have their names.
#[inline(always)]
fn with_stored_keys<R>(
    context: &mut Context<'_>,
    arguments: &Arguments<'_>,
    run: impl FnOnce(&mut Context<'_>, &Arguments<'_>) -> R,
) -> R {
    let space = context.session.database();
    let mut stored = arguments;
    let (mut words, prefixed);
    words = (space != Space::DEFAULT).then(|| context.worker.workbench.words.take().unwrap_or_default());
    if let Some(words) = &mut words {
        prefixed = words.in_space(space, entry(context.id), arguments);
        stored = &prefixed;
    }
    let result = run(context, stored);
    if let Some(words) = words.filter(|words| words.bytes() <= KEPT_ARGUMENTS_MAX) {
        context.worker.workbench.words = Some(words);
    }
    result
}

/// Runs a command that edits its values or has several keys. It becomes a program only where it must.
#[inline(always)]
fn run_directly(
    context: &mut Context<'_>,
    code: Code<'_>,
    arguments: &Arguments<'_>,
    stored: &Arguments<'_>,
) -> Result<(), CommandError> {
    let is_brief = matches!(code, Code::Collection(_)) && !is_timed(context, arguments);
    let steps_max = if is_brief { STEPS_UNTIMED_MAX } else { STEPS_ON_WORKER_MAX };
    try_directly(context, code, stored, steps_max)
        .or_else(|obstacle| make_program(context, arguments, obstacle, is_brief))
}

#[inline(always)]
fn try_directly(
    context: &mut Context<'_>,
    code: Code<'_>,
    stored: &Arguments<'_>,
    steps_max: u32,
) -> Result<(), Obstacle> {
    let Context { worker, session, out, id, hash, .. } = context;
    let space = session.database();
    let request =
        Request { id: *id, code, arguments: stored, space, hash: *hash, resp: session.resp, steps_max };
    if entry(*id).needs_rules() {
        Err(Obstacle::NeedsProgram)
    } else {
        direct::run(worker, &request, out.bytes())
    }
}

/// Runs a command that can block. If it finds an element at once, it costs what its kin without a timeout do.
#[inline(never)]
fn run_blocking(
    context: &mut Context<'_>,
    code: Code<'_>,
    arguments: &Arguments<'_>,
    shape: Shape,
) -> Result<(), CommandError> {
    let has_run = context.worker.has_all_keys
        && with_stored_keys(context, arguments, |context, stored| {
            try_directly(context, code, stored, STEPS_ON_WORKER_MAX).is_ok()
        });
    if has_run { Ok(()) } else { crate::blocking::execute::begin(context, arguments, shape) }
}

/// Makes a program of a command that could not run directly. One that was taken for brief is timed from now on.
#[inline(never)]
fn make_program(
    context: &mut Context<'_>,
    arguments: &Arguments<'_>,
    obstacle: Obstacle,
    was_brief: bool,
) -> Result<(), CommandError> {
    let run = |context: &mut Context<'_>, arguments: &Arguments<'_>| {
        // The limit of a brief command is lower than that of a program.
        if obstacle == Obstacle::NeedsProgram || was_brief && obstacle == Obstacle::Large {
            return programs::run_as_program(context, arguments);
        }
        programs::retry_as_program(context, arguments, obstacle);
        Ok(())
    };
    if was_brief { run_timed(context, arguments, run) } else { run(context, arguments) }
}

/// Runs a command about strings or keys. `stored` has stored keys where the `arguments` have their names.
#[inline(always)]
fn run_on_keys(
    context: &mut Context<'_>,
    spec: &'static Spec,
    parser: Parser,
    arguments: &Arguments<'_>,
    stored: &Arguments<'_>,
) -> Result<(), CommandError> {
    let bounds = context.worker.bounds(context.session.database());
    let parsed = parser(stored, &bounds);
    let Ok(command) = &parsed else { return parsed.map(drop) };
    check_sizes(command, &bounds)?;
    let announcements = context.worker.shared.store.listeners().announcements();
    if matches!(command, Command::MultiKey { .. }) {
        let other_key = command.key_in_other_database(bounds.space);
        let parsed = Parsed { command, other_key: other_key.as_deref() };
        return run_directly(context, Code::Parsed(&parsed), arguments, stored);
    }
    if announcements.are_on() && has_program_events(announcements.classes(), command) {
        return programs::run_as_program(context, arguments);
    }
    if let Command::Scan(scan) = command
        && let Scan::Flush(spaces) = **scan
    {
        return flushes::run(context, arguments, spaces);
    }
    let mark = context.out.mark();
    let local = &mut context.local();
    let result = match as_update(command) {
        Some((key, update)) => updates::run(local, key, update, Some(bounds.now)),
        None => local.run(parsed?),
    };
    match result {
        Ok(()) => Ok(()),
        Err(Stop::Retry(Obstacle::Outdated)) => run(context, arguments),
        Err(Stop::Failed(error)) => Err(error),
        Err(stop) => {
            context.out.rewind(mark);
            retry(context, spec, parser, arguments, stop)
        }
    }
}

/// Whether only a program finds the keyspace notifications of a command. A reply with a version cannot come from one.
#[cold]
fn has_program_events(classes: EventClasses, command: &Command<'_>) -> bool {
    match command {
        _ if command.returns_version() => false,
        Command::PerKey { each, .. } if each.changes() && !classes.is_empty() => true,
        Command::Read { .. } | Command::PerKey { .. } => classes.include(KeyEvent::Keymiss),
        _ => false,
    }
}

/// The key and the update of a command that changes one key.
#[inline(always)]
fn as_update<'c>(command: &'c Command<'_>) -> Option<(&'c [u8], &'c Update<'c>)> {
    match command {
        Command::Update { key, update } => Some((key, update)),
        Command::PerKey { each: PerKey::Remove, keys: 1, arguments } => {
            Some((&arguments[1], &Update::REMOVE))
        }
        _ => None,
    }
}

/// Makes a task of such a command. It is parsed again for each try.
#[cold]
fn retry(
    context: &mut Context<'_>,
    spec: &'static Spec,
    parser: Parser,
    arguments: &Arguments<'_>,
    stop: Stop,
) -> Result<(), CommandError> {
    let space = context.session.database();
    let owned = context.worker.own(arguments);
    context.retry(arguments, stop, owned.allocated_bytes(), move |local| {
        let mut words = Words::default();
        let stored = words.in_space(space, spec, &owned.arguments());
        loop {
            let bounds = local.worker.bounds(space);
            let command = parse(parser, &stored, &bounds)?;
            let Some((key, update)) = as_update(&command) else { return local.run(command) };
            match updates::run(local, key, update, Some(bounds.now)) {
                Err(Stop::Retry(Obstacle::Outdated)) => {}
                result => return result,
            }
        }
    })
}

/// Runs the command after AT.
fn run_at_level(context: &mut Context<'_>, arguments: &Arguments<'_>) -> Result<(), CommandError> {
    let leveled = Leveled::of(arguments).inspect_err(|_| record_transaction(context.session, arguments))?;
    let Leveled { id, spec, durable, level, ref arguments } = leveled;
    context.worker.recorder.recount(AT.0, id.0);
    context.id = id;
    if !spec.fits(arguments.len()) {
        return Err(CommandError::Arity);
    }
    context.worker.require_level(level)?;
    if durable {
        context.worker.check_durable()?;
        context.session.awaits_sync = true;
    }
    context.hash = context.worker.first_hash(context.session.database(), spec, arguments);
    if level == Level::Linearizable && spec.is_atomic_if_linearizable(arguments) {
        return programs::run_as_program(context, arguments);
    }
    // If every command is timed, this one already is.
    let needs_timing = is_timed(context, arguments) && !context.worker.times_all;
    let result = if needs_timing { run_timed(context, arguments, run) } else { run(context, arguments) };
    if matches!(spec.subject, Subject::Program(ProgramCommand::Multi)) {
        context.session.transaction.iter_mut().for_each(|transaction| transaction.raise_level(level));
    }
    if let Some(BlockedCommand { wait, .. }) = context.task.as_mut().and_then(|task| task.task_mut()) {
        wait.level = Some(level);
        wait.durable = durable;
        // In a ring, the replicas sync.
        context.session.awaits_sync &= context.worker.has_all_keys;
    }
    result
}

/// Runs a command that may take long, and logs it if it did.
#[inline(never)]
fn run_timed(
    context: &mut Context<'_>,
    arguments: &Arguments<'_>,
    run: impl FnOnce(&mut Context<'_>, &Arguments<'_>) -> Result<(), CommandError>,
) -> Result<(), CommandError> {
    let started = context.worker.time.now();
    let result = run(context, arguments);
    let Context { worker, session, id, task, .. } = context;
    record_time(worker, session, task, id.0, started, || excerpt(arguments));
    result
}

/// Runs the frame of the native protocol at the beginning of `input`. One that does not concern a single key may take
/// long, and is logged if it did.
#[inline(always)]
pub(super) fn execute_frame(
    worker: &mut WorkerContext,
    session: &mut Session,
    out: &mut Output,
    input: &[u8],
    limits: &FrameLimits,
    hash: Option<KeyHash>,
) -> Option<Box<Spawn>> {
    if hash.is_some() && !worker.times_all {
        return native::execute(worker, session, out, input, limits, hash);
    }
    let started = worker.time.now();
    let mut task = native::execute(worker, session, out, input, limits, hash);
    if let Some((operation, key)) = native::described(input, limits) {
        let name = || Vec::from(operation_name(usize::from(operation)));
        let words = || [Some(name()), key.map(cut)].into_iter().flatten().collect();
        record_time(worker, session, &mut task, operation, started, words);
    }
    task
}

/// Logs a command that started at `started` if it took long: now, or when it is finished.
fn record_time(
    worker: &mut WorkerContext,
    session: &Session,
    task: &mut Option<Box<Spawn>>,
    operation: u16,
    started: Timestamp,
    excerpt: impl Fn() -> Vec<Vec<u8>>,
) {
    let spent_ns = time_request(worker, session, operation, started, &excerpt);
    if let Some(command) = task.as_mut().and_then(|task| task.task_mut::<CommandTask>()) {
        command.tries.spent_ns += spent_ns;
        if command.excerpt.is_empty() {
            command.excerpt = excerpt();
        }
    } else if task.as_mut().and_then(|task| task.task_mut::<BlockedCommand>()).is_none() {
        log_if_slow(worker, session, operation, spent_ns / 1000, excerpt);
    }
}

/// Returns for how many nanoseconds a request has run on this worker, and blames it if that was long.
#[inline]
pub(super) fn time_request(
    worker: &mut WorkerContext,
    session: &Session,
    operation: u16,
    started: Timestamp,
    excerpt: impl FnOnce() -> Vec<Vec<u8>>,
) -> u64 {
    let now = worker.time.now();
    worker.lap_if_long(started..now, |it| it.shared.culprit(operation, &excerpt(), Some((session, it.peer))));
    now.nanos_since(started)
}
