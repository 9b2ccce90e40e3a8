//! MULTI, EXEC, WATCH, EVAL and their kin on one node: all of them on a standalone node, and in a cluster those that
//! need no replicas.
//!
//! Invariant: a program is evaluated and stored while the shards of all its keys are locked. If it uses a key in
//! another shard, its result is dropped, and it runs again with more locks. One that is large, or that writes a key
//! of a large one, is [deferred](super::deferred).

use std::mem;

use crate::command::budget::Budget;
use crate::command::error::capitals;
use crate::command::program_error::ProgramError;
use crate::command::spec::{ProgramCommand, entry, named};
use crate::command::words::Words;
use crate::command::{Command, CommandError, Dialect, Scan};
use crate::config::program::{
    KEPT_BYTES_MAX, KEYS_MAX, PASSES_BEFORE_ALL_SHARDS, PASSES_MAX, STEPS_ON_WORKER_MAX, TIME_MAX_STANDALONE,
};
use crate::config::work::{BYTES_PER_STEP, STEPS_PER_KEY};
use crate::program::evaluate::{Environment, Unfinished};
use crate::program::overlay::{Found, Source, Written};
use crate::program::scripts::{SCRIPT, ScriptCommand};
use crate::program::{Effect, Outcome, Program, Setting};
use crate::protocol::resp::request::Arguments;
use crate::protocol::resp::{RespVersion, reply};
use crate::server::execute::context::{Context, Standalone};
use crate::server::execute::deferred::{Deferred, DeferredRequest};
use crate::server::execute::engine::Engine;
use crate::server::execute::environment::Node;
use crate::server::execute::query::Query;
use crate::server::execute::refusals::log_refusals;
use crate::server::execute::snapshot::Evaluated;
use crate::server::execute::workbench::Workbench;
use crate::server::net::output::Output;
use crate::server::session::Session;
use crate::server::session::transaction::{Stage, Transaction, Watched, Watches};
use crate::server::shared::slow_log::excerpt;
use crate::space::Space;
use crate::store::{Entitlement, LiveCell, LockedShards, OutOfMemory, Store};
use crate::types::{KeyHash, WallTime};

const SCRIPT_HELP: &[&str] = &[
    "SCRIPT <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    "EXISTS <sha1> [<sha1> ...]",
    "    Return for each SHA-1 whether its script is known.",
    "FLUSH [ASYNC|SYNC]",
    "    Remove all scripts, on all nodes.",
    "KILL",
    "    Reply NOTBUSY: a script ends by itself at its time limit.",
    "LOAD <script>",
    "    Store a script for EVALSHA on any node, and return its SHA-1.",
    "SHOW <sha1>",
    "    Return the source of a script.",
    "HELP",
    "    Prints this help.",
];

/// Notes in a program the circumstances of its client, at this moment.
pub(crate) fn prepare(program: &mut Program, engine: &mut Engine, session: &Session, is_block: bool) {
    let (space, resp, level) = (session.database(), session.resp, session.context.level);
    let durable = program.setting.durable || session.context.durable;
    program.setting =
        Setting { is_block, space, resp, level, durable, seed: fastrand::u64(..), ..Setting::default() };
    engine.workbench.microseconds.stamp(&mut program.setting, engine.clock.wall(), 1);
    program.user = session.caller();
}

/// Why EXEC does not run its transaction, if it does not: an error, or `None` for the reply nil.
pub(crate) fn obstacle(session: &Session) -> Result<(), Option<ProgramError>> {
    match session.transaction.as_deref() {
        _ if session.stage() != Stage::Queuing => Err(Some(ProgramError::NoTransaction("EXEC"))),
        Some(Transaction { is_broken: true, .. }) => Err(Some(ProgramError::EarlierErrors)),
        Some(Transaction { misses_watch: true, .. }) => Err(None),
        _ => Ok(()),
    }
}

/// The stored keys of a WATCH, in `words`. Until they are watched, EXEC would fail.
pub(crate) fn keys_to_watch<'w>(
    (engine, session): (&Engine, &mut Session),
    words: &'w mut Words,
    arguments: &Arguments<'w>,
) -> Result<Arguments<'w>, CommandError> {
    let space = session.database();
    let keys = words.in_space(space, entry(named("watch")), arguments).behind(1);
    let (bounds, transaction) = (engine.bounds(space), session.transaction.get_or_insert_default());
    let checked = keys.iter_from(0, 1).try_for_each(|key| bounds.check_key(key));
    let bytes_max = engine.limits.request_bytes_max;
    let checked = checked.and_then(|()| Ok(transaction.check_watches(keys.iter_from(0, 1), bytes_max)?));
    transaction.misses_watch |= checked.is_err();
    checked.map(|()| keys)
}

/// Runs one of the commands.
pub(crate) fn run(
    context: &mut Context<'_>,
    arguments: &Arguments<'_>,
    command: ProgramCommand,
) -> Result<(), CommandError> {
    let Context { engine, session, .. } = context;
    match command {
        ProgramCommand::Exec => return exec(context, arguments),
        ProgramCommand::Eval { .. } => return run_alone(context, arguments),
        ProgramCommand::Script => return script(context, arguments),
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
            let keys = keys_to_watch((engine, session), &mut words, arguments)?;
            let (Engine { shared, clock, .. }, transaction) =
                (engine, session.transaction.get_or_insert_default());
            for key in keys.iter_from(0, 1) {
                transaction.watch(key.into(), |key| {
                    let found = shared.store.watch(shared.store.hash(key), key, clock);
                    found.map_or_else(Watched::Absent, Watched::Version)
                });
            }
        }
    }
    reply::ok(context.out.bytes());
    Ok(())
}

fn script(context: &mut Context<'_>, arguments: &Arguments<'_>) -> Result<(), CommandError> {
    match SCRIPT.choose(arguments)? {
        ScriptCommand::Exists | ScriptCommand::Load | ScriptCommand::Show => {
            return run_alone(context, arguments);
        }
        ScriptCommand::Flush => {
            let is_mode = |word| matches!(capitals(word).as_slice(), b"SYNC" | b"ASYNC");
            if arguments.len() > 3 || !arguments.get(2).is_none_or(is_mode) {
                return Err(ProgramError::FlushOption.into());
            }
            return context.standalone().run(Command::Scan(Box::new(Scan::Flush(Space::SCRIPTS.into()))));
        }
        ScriptCommand::Kill => return Err(ProgramError::NotBusy.into()),
        ScriptCommand::Debug if arguments[2].eq_ignore_ascii_case(b"no") => reply::ok(context.out.bytes()),
        ScriptCommand::Debug => return Err(ProgramError::NoDebugger.into()),
        ScriptCommand::Help => context.help(SCRIPT_HELP),
    }
    Ok(())
}

/// Runs one command as a program, on a standalone node.
pub(crate) fn run_alone(context: &mut Context<'_>, arguments: &Arguments<'_>) -> Result<(), CommandError> {
    let Context { engine, session, out, .. } = context;
    let (mut program, mut outcome) = (mem::take(&mut engine.workbench.program), take_outcome(engine));
    program.commands.push(arguments.iter_from(0, 1));
    prepare(&mut program, engine, session, false);
    let result = carry_out(engine, &mut program, None, Manner::Small, &mut outcome);
    if let Ok(Some(hindrance)) = result {
        defer(context, arguments, (program, Watches::new()), hindrance);
        return Ok(());
    }
    program.clear();
    engine.workbench.program = program;
    log_refusals(engine, Some((session, engine.peer)), &outcome.refusals);
    result.map(|_| reply_with(engine, outcome, out))
}

/// Has the connection wait for a program that could not end at once.
#[cold]
fn defer(
    context: &mut Context<'_>,
    arguments: &Arguments<'_>,
    (program, watches): (Program, Watches),
    hindrance: Hindrance,
) {
    let (deferred, operation) =
        (Deferred::new(context.engine, program, watches, hindrance), context.id.0.into());
    context.ask(Query::Deferred(DeferredRequest { deferred, operation, excerpt: excerpt(arguments) }));
}

fn exec(context: &mut Context<'_>, arguments: &Arguments<'_>) -> Result<(), CommandError> {
    let Context { engine, session, out, .. } = context;
    if let Err(obstacle) = obstacle(session) {
        if session.stage() == Stage::Queuing {
            session.end_transaction();
        }
        obstacle.map_or(Ok(()), Err)?;
        out.bytes().extend_from_slice(&Outcome::aborted(session.resp).reply);
        return Ok(());
    }
    let mut transaction = session.transaction.take().unwrap_or_default();
    let (mut program, mut outcome) = (mem::take(&mut transaction.program), take_outcome(engine));
    prepare(&mut program, engine, session, true);
    let durable = program.setting.durable;
    let result = if durable { engine.check_durable() } else { Ok(()) };
    let result = result.and_then(|()| {
        carry_out(engine, &mut program, Some(&transaction.watched), Manner::Small, &mut outcome)
    });
    session.awaits_sync |= durable && result.is_ok();
    if let Ok(Some(hindrance)) = result {
        let watches = mem::take(&mut transaction.watched);
        session.transaction = Some(transaction);
        // The reply is written when EXEC runs again.
        session.set_stage(Stage::Replying);
        defer(context, arguments, (program, watches), hindrance);
        return Ok(());
    }
    log_refusals(engine, Some((session, engine.peer)), &outcome.refusals);
    transaction.program = program;
    let transaction = session.transaction.insert(transaction);
    let selected = outcome.selected.filter(|_| result.is_ok());
    if result.is_ok() && !transaction.own_commands.is_empty() {
        transaction.unsent.outcome = outcome;
        session.set_stage(Stage::Replying);
    } else {
        session.end_transaction();
        result?;
        reply_with(engine, outcome, out);
    }
    selected.into_iter().for_each(|selected| session.select(selected));
    Ok(())
}

fn take_outcome(engine: &mut Engine) -> Outcome {
    mem::take(&mut engine.workbench.outcome)
}

/// Writes the reply, and sends the messages of scripts.
pub(crate) fn reply_with(engine: &mut Engine, mut outcome: Outcome, out: &mut Output) {
    publish(engine, &outcome.effects);
    if outcome.reply.capacity() > KEPT_BYTES_MAX {
        return out.give(outcome.reply);
    }
    out.bytes().extend_from_slice(&outcome.reply);
    outcome.reply.clear();
    engine.workbench.outcome.reply = outcome.reply;
}

/// Sends the messages among these effects.
pub(crate) fn publish(engine: &mut Engine, effects: &[(usize, Effect)]) {
    for (_, effect) in effects {
        if let Effect::Publish { channel, message, sharded } = effect {
            engine.publish(channel, message, *sharded);
        }
    }
}

/// The cells of the locked shards.
struct Locked<'a> {
    shards: &'a LockedShards<'a>,
    now: WallTime,
    /// The keys whose shards are to be locked; those that are missing are added.
    hashes: &'a mut Vec<KeyHash>,
    looks: usize,
    lacks: bool,
}

impl Source for Locked<'_> {
    fn get(&mut self, hash: KeyHash, key: &[u8]) -> Option<Found<'_>> {
        self.looks += 1;
        if self.shards.covers(hash) {
            return self.shards.cell(hash, key, self.now).map(|cell| cell.current().into());
        }
        if self.hashes.last() != Some(&hash) && self.hashes.len() < 2 * KEYS_MAX {
            self.hashes.push(hash);
        }
        self.lacks = true;
        None
    }

    fn get_again(&self, hash: KeyHash, key: &[u8]) -> Option<Found<'_>> {
        let cell = self.shards.covers(hash).then(|| self.shards.cell(hash, key, self.now));
        cell.flatten().map(|cell| cell.current().into())
    }
}

/// What keeps a pass from being the last one.
enum Again {
    MoreShards,
    Listing(Vec<u8>, Box<Scan>),
    /// Keys must be evicted for so many bytes, and the shards that are not locked have too few.
    Room(usize),
    Hindered(Hindrance),
}

/// Why a program was left undone.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Hindrance {
    /// It writes a key that a large program holds.
    Held,
    /// It is large, and has no valid result yet.
    Large,
}

/// How a program gets its result.
#[derive(Clone, Copy)]
pub(super) enum Manner<'e> {
    /// It is evaluated, unless it turns out to be large.
    Small,
    /// It is evaluated, however large it is.
    Whole,
    /// A helper has evaluated it, and the outcome is there already.
    Evaluated(&'e Evaluated),
}

/// Evaluates a program and stores what it writes, unless a key that the transaction watches has changed. After a
/// hindrance nothing was done, and the workbench has the hashes of the keys that the program is known to use.
pub(super) fn carry_out(
    engine: &mut Engine,
    program: &mut Program,
    watches: Option<&Watches>,
    manner: Manner<'_>,
    outcome: &mut Outcome,
) -> Result<Option<Hindrance>, CommandError> {
    let (shared, Workbench { hashes, key, .. }) = (&engine.shared, &mut *engine.workbench);
    hashes.clear();
    hashes.shrink_to(KEPT_BYTES_MAX);
    let mut add = |key: &[u8]| {
        hashes.push(shared.store.hash(key));
        hashes.last().into_iter().for_each(|hash| shared.store.prefetch_slot(*hash));
    };
    program.for_each_declared(key, &mut add);
    watches.iter().flat_map(|watches| watches.keys()).for_each(|key| add(key));
    if let Manner::Evaluated(evaluated) = manner {
        hashes.extend(evaluated.hashes());
    }
    let (mut misses, mut has_made_room) = (0, false);
    for _ in 0..PASSES_MAX {
        let all = misses >= PASSES_BEFORE_ALL_SHARDS;
        let passed = pass(engine, (program, watches), manner, (all, has_made_room), outcome);
        engine.workbench.evaluator.writes.clear();
        match passed? {
            None => return Ok(None),
            Some(Again::Hindered(hindrance)) => return Ok(Some(hindrance)),
            Some(Again::MoreShards) => misses += 1,
            Some(Again::Listing(name, scan)) => program.listings.add(name, list(engine, *scan)?),
            Some(Again::Room(bytes)) => {
                has_made_room = true;
                engine.shared.store.make_room(bytes, || true)?;
            }
        }
        if program.listings.bytes() > engine.shared.settings.output_bytes_max() {
            break;
        }
        if !matches!(manner, Manner::Evaluated(_)) {
            outcome.reply.clear();
            outcome.effects.clear();
        }
    }
    Err(ProgramError::TooManyPasses.into())
}

/// Evaluates a program once, under the locks of the shards that it is known to need, or of `all`.
fn pass(
    engine: &mut Engine,
    (program, watches): (&Program, Option<&Watches>),
    manner: Manner<'_>,
    (all, has_made_room): (bool, bool),
    outcome: &mut Outcome,
) -> Result<Option<Again>, CommandError> {
    let turn_at = engine.now;
    let Engine { shared, clock, time, limits, budget, ends_turn, workbench, notices, publishing, .. } =
        engine;
    let (Workbench { evaluator, hashes, key: buffer, .. }, store, now) =
        (&mut **workbench, &shared.store, program.setting.now);
    let mut shards = if all { store.lock_all_shards() } else { store.lock_shards(hashes.iter().copied()) };
    if watches.is_some_and(|watches| !are_unchanged(watches, store, &shards, now)) {
        *outcome = Outcome::aborted(program.setting.resp);
        return Ok(None);
    }
    let (writes, assembled) = if let Manner::Evaluated(evaluated) = manner {
        budget.charge(hashes.len() * STEPS_PER_KEY);
        if !evaluated.is_valid(&shards, now) {
            return Ok(Some(Again::Hindered(Hindrance::Large)));
        }
        evaluated.failure.clone().map_or(Ok(()), Err)?;
        (&evaluated.writes, &evaluated.assembled[..])
    } else {
        let is_small = matches!(manner, Manner::Small);
        let mut node = Node::new(shared, *time, limits.request_bytes_max, TIME_MAX_STANDALONE);
        node.steps_max = is_small.then_some(STEPS_ON_WORKER_MAX);
        let mut source = Locked { shards: &shards, now, hashes, looks: 0, lacks: false };
        let result = evaluator.evaluate(program, &mut source, &mut node, outcome);
        let bytes = outcome.reply.len() + evaluator.writes.bytes();
        budget.charge(source.looks * STEPS_PER_KEY + bytes / BYTES_PER_STEP);
        *ends_turn |= node.is_slow() || budget.is_spent();
        let written = || evaluator.writes.as_slice().iter().map(Written::hash);
        match result {
            Err(Unfinished::Large) => {
                budget.charge(STEPS_ON_WORKER_MAX as usize);
                return Ok(Some(Again::Hindered(Hindrance::Large)));
            }
            _ if source.lacks => return Ok(Some(Again::MoreShards)),
            Err(Unfinished::Listing(name, scan)) => return Ok(Some(Again::Listing(name, scan))),
            Err(Unfinished::Failed(error)) => return Err(error.into()),
            Ok(()) if is_small && shared.holds.has_any(written()) => {
                hashes.extend(written());
                return Ok(Some(Again::Hindered(Hindrance::Held)));
            }
            Ok(()) => (&evaluator.writes, &[][..]),
        }
    };
    let new = writes.as_slice().iter().map(|it| (it.hash(), &it.key[..], it.new_value()));
    let written = shards.write_all(
        (new, Entitlement { share: writes.share(), has_made_room }),
        assembled,
        clock,
        buffer,
    );
    buffer.clear();
    buffer.shrink_to(4 * KEPT_BYTES_MAX);
    match written {
        Ok(()) => {
            let ran = (program, outcome.blocked.is_some());
            shared.waiters.note_program(ran, writes, (store, turn_at), notices);
            publishing.set_due(publishing.is_due() || !notices.is_empty());
            Ok(None)
        }
        Err((OutOfMemory::Values, bytes)) if store.evictor().evicts() => Ok(Some(Again::Room(bytes))),
        Err((full, _)) => Err(full.into()),
    }
}

/// Whether the watched keys are as they were.
fn are_unchanged(watches: &Watches, store: &Store, shards: &LockedShards<'_>, now: WallTime) -> bool {
    watches.iter().all(|(key, watched)| match watched {
        Watched::Version(version) => {
            shards.cell(store.hash(key), key, now).map(LiveCell::version) == Some(*version)
        }
        Watched::Absent(absence) => absence.lasts(),
        Watched::Seen(_) => false,
    })
}

/// Carries out a scan at once, and returns its reply in RESP2.
fn list(engine: &mut Engine, scan: Scan) -> Result<Vec<u8>, CommandError> {
    let budget = mem::replace(&mut engine.budget, Budget::unlimited());
    let (mut out, dialect, hash) = (Output::default(), Dialect::Resp(RespVersion::Two), KeyHash(0));
    let mut local = Standalone { engine, out: &mut out, dialect, operation: 0, hash, query: &mut None };
    let result = local.run(Command::Scan(Box::new(scan)));
    engine.budget = budget;
    result.map(|()| out.into_bytes())
}
