//! Evaluates the commands of a program, one after the other, on an overlay.
//!
//! Invariant: an error of a command is its reply, and does not undo earlier commands. A limit ends the whole program,
//! and its writes are then dropped. The rules of the user are checked for every command, also for those of scripts.

use std::sync::Arc;
use std::time::Duration;

use crate::calls::Calls;
use crate::config::{
    COMMAND_BATCH_TIME_MAX, LOADED_BYTES_MAX, STEPS_PER_ANSWER, STEPS_PER_KEY, STEPS_PER_WORD,
};
use crate::estimates::Estimates;
use crate::library::Edition;
use crate::listings::Walk;
use crate::overlay::{Overlay, WriteLimit, Writes};
use crate::rights::{Caller, Origin, Refused, add_refusal};
use crate::script::{Interpreter, Script, Sha};
use crate::source::Source;
use crate::spare_libraries::SpareLibraries;
use crate::written::DirectWrites;
use crate::{Effect, LookupCounter, Outcome, Program, Setting};
use annulus_command::cells::Cells;
use annulus_command::channels::check_name;
use annulus_command::collections::{self, Blocked, Call, Keys, Replies};
use annulus_command::elements::check_elements;
use annulus_command::events::Events;
use annulus_command::functions::concerns_libraries;
use annulus_command::keyspace::held::{begins_import, names_position};
use annulus_command::keyspace::parse::is_memory_task;
use annulus_command::level::Leveled;
use annulus_command::parse::{Bounds, check_sizes, database};
use annulus_command::program_error::ProgramError;
use annulus_command::role::{ChannelUse, Role};
use annulus_command::spec::{
    Code, CommandId, CountedReads, Flags, KeyAccess, NodeCommand, ProgramCommand, Spec, Subject, entry, find,
};
use annulus_command::users::error::{Forbidden, UserError};
use annulus_command::words::Words;
use annulus_command::{Command, CommandError, Scan, write_resp};
use annulus_core::notification::{EventClasses, KeyEvent};
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::space::Space;
use annulus_core::types::{Level, WallTime};
use annulus_protocol::codec::resp::request::Arguments;
use annulus_protocol::codec::resp::{RespVersion, reply};
use annulus_protocol::message::peer::Subscription;
use annulus_value::collection::{Compaction, Meter, TimeLimit};
use annulus_value::demand::Purpose;

/// A program reserves memory from its node in steps of this size. It has the first step without asking.
const RESERVED_STEP_BYTES: usize = 256 << 10;

/// The end of a program whose scripts take too long for a command batch or a shared attempt. No client gets it.
pub const SLOW_GROUP: ProgramError = ProgramError::TooSlow(COMMAND_BATCH_TIME_MAX.as_millis() as u64);

/// The limits of a program.
#[derive(Clone, Copy)]
pub struct ProgramLimits {
    pub key_bytes_max: usize,
    pub value_bytes_max: usize,
    pub collection_bytes_max: usize,
    pub writes: WriteLimit,
    /// Maximum memory of a script, and of a list of keys.
    pub memory_bytes_max: usize,
    pub reply_bytes_max: usize,
    pub hash_seed: u64,
    pub compaction: Compaction,
    /// The work after which the evaluation is abandoned, if any.
    pub steps_max: Option<u32>,
    /// The keyspace notifications that are published.
    pub announced: EventClasses,
}

/// What an evaluation needs from its node.
pub trait Environment {
    /// Begins the evaluation of a program with so many commands, and returns its limits.
    fn begin(&mut self, commands: usize) -> ProgramLimits;

    /// The time limit in milliseconds, if the evaluation has exceeded it.
    fn exceeded_ms(&mut self) -> Option<u64>;

    /// The same question, for the meter to ask in the middle of a command.
    fn time_limit(&mut self) -> TimeLimit {
        Box::new(|| None)
    }

    /// Reserves so many bytes for the program, of the memory that all programs of the node share. A helper waits for
    /// them. Returns `false` if the program must begin again on a helper.
    fn reserve_memory(&mut self, _bytes: usize) -> bool {
        true
    }

    /// Whether SCRIPT KILL has ended the script that asks.
    fn is_killed(&mut self) -> bool;

    /// Ends the time in which the program can be killed, and returns the command that has killed it, if one has.
    fn end_scripts(&mut self) -> Option<&'static str> {
        None
    }

    /// Has FUNCTION STATS and FUNCTION KILL know of the slow function that this command has called, or of its end.
    fn announce_function(&mut self, _command: Option<&Arguments<'_>>) {}

    /// The command of the announced function that has run longest on this node, and for how long.
    fn running_function(&self) -> Option<(Vec<Vec<u8>>, Duration)> {
        None
    }

    /// How long the evaluation had taken when [`exceeded_ms`](Self::exceeded_ms) was last asked.
    fn elapsed(&self) -> Duration;

    /// Whether the evaluation has taken so long that others should not wait for it again.
    fn is_slow(&self) -> bool;

    /// A script that the node has at hand.
    fn script(&self, sha: Sha) -> Option<Arc<Script>>;

    /// The edition of the scripts that are at hand, if the node keeps any.
    fn scripts_edition(&self) -> Option<Edition> {
        None
    }

    /// Keeps a script at hand.
    fn keep_script(&self, script: &Arc<Script>);

    /// The libraries of functions that the node's threads share, if it keeps any.
    fn spare_libraries(&self) -> Option<&SpareLibraries> {
        None
    }

    /// The memory of the libraries that one thread keeps, and that of the spare ones.
    fn library_bytes_max(&self) -> usize {
        LOADED_BYTES_MAX
    }

    /// Number of loaded scripts that the node stores.
    fn loaded_scripts(&self) -> usize;

    /// Whether the node knows the rules of a user that the node of its client knew, or later ones.
    fn has_rules(&mut self, user: &Caller) -> bool;

    /// What a user may not do of a command.
    fn forbidden(&mut self, user: &Caller, asked: Invocation<'_>) -> Option<Forbidden>;

    /// Whether a user may read every key with a command.
    fn may_read_any_key(&mut self, _user: &Caller, _asked: Invocation<'_>) -> bool {
        false
    }

    /// Logs the refusals of a program that has exceeded a limit, and so has no outcome.
    fn log_refusals(&self, refusals: &[Refused]);

    /// Number of subscribers that would get a message.
    fn receivers(&self, channel: &[u8], sharded: bool) -> usize;

    /// Logs a line of a script.
    fn log(&mut self, level: u8, text: &[u8]);

    /// Appends the reply to a script's command about the node, and returns how many things were looked at for it.
    fn answer(&self, _question: Question<'_>, _out: &mut Vec<u8>) -> Result<usize, CommandError> {
        Err(ProgramError::NotInScript.into())
    }
}

/// A command about the node that a script calls.
#[derive(Clone, Copy)]
pub struct Question<'a> {
    pub command: NodeCommand,
    pub arguments: Arguments<'a>,
    pub resp: RespVersion,
    pub reply_bytes_max: usize,
}

/// A command whose permission is checked.
#[derive(Clone, Copy)]
pub struct Invocation<'a> {
    pub id: CommandId,
    pub arguments: Arguments<'a>,
    pub level: Level,
    pub space: Space,
}

/// Why an evaluation has no result. Its writes must be dropped.
#[derive(Debug)]
pub enum Unfinished {
    /// The program needs the result of this scan among its listings under this name.
    Listing(Vec<u8>, Box<Scan>),
    /// The program has exceeded a limit.
    Failed(ProgramError),
    /// The program needs more work than this thread may do at once.
    Large,
}

/// The interpreter and the buffers of one worker.
#[derive(Default)]
pub struct Evaluator {
    pub interpreter: Interpreter,
    /// What the last program has written.
    pub writes: Writes,
    words: Words,
    pub(crate) estimates: Estimates,
    pub(crate) events: Events,
    /// What the last direct command has written.
    pub direct: DirectWrites,
}

impl Evaluator {
    /// Evaluates a program. Its reply is appended to that of `outcome`, and its writes are in [`Self::writes`].
    ///
    /// # Errors
    /// [`Unfinished`]; `outcome` is then incomplete.
    pub fn evaluate(
        &mut self,
        program: &Program,
        source: &mut dyn Source,
        environment: &mut dyn Environment,
        outcome: &mut Outcome,
    ) -> Result<(), Unfinished> {
        let Self { interpreter, writes, words, estimates, events, .. } = self;
        writes.clear();
        let setting = &program.setting;
        let limits = environment.begin(program.commands.len());
        let meter = &Meter::new(limits.steps_max);
        events.begin(limits.announced);
        let cells = Overlay {
            compaction: limits.compaction.up_to(source.compacted_bytes_max()),
            purpose: Purpose::Adds,
            source,
            writes,
            estimates,
            hash_seed: limits.hash_seed,
            now: setting.now,
            limit: limits.writes,
            collection_bytes_max: limits.collection_bytes_max,
            meter,
            events,
            exceeded: None,
            lookups: LookupCounter::default(),
            is_head_only: false,
        };
        outcome.clear_records();
        let Outcome { reply: out, effects, refusals, flushes, databases, errors, .. } = outcome;
        let space = setting.space;
        let mut run = Run {
            program,
            cells,
            environment,
            limits,
            words,
            space,
            effects,
            refusals,
            flushes,
            origin: Origin::Client,
            databases,
            at: 0,
            scripts: 0,
            script_bytes: 0,
            reserved_bytes: RESERVED_STEP_BYTES,
            unfinished: None,
            random: fastrand::Rng::with_seed(setting.seed),
            blocked: None,
            walk: None,
            time: None,
        };
        run.all_commands(interpreter, out, errors);
        if let count @ 1.. = run.cells.events.take_expired() {
            run.effects.push((run.at, Effect::Expired(count)));
        }
        // A kill that was answered with OK counts, although the script may have ended without looking for it.
        if run.scripts > 0
            && let Some(killer) = run.environment.end_scripts()
        {
            run.unfinished = Some(Unfinished::Failed(ProgramError::Killed(killer)));
            return run.finish();
        }
        if meter.is_spent() {
            return run.finish_spent();
        }
        outcome.blocked = run.blocked.take().filter(|_| !setting.is_block && run.scripts == 0).map(Box::new);
        if outcome.blocked.is_some() && program.is_woken_try() {
            run.cells.writes.clear();
            run.effects.clear();
        }
        outcome.lookups = run.cells.lookups.counted;
        outcome.selected = Some(run.space).filter(|selected| *selected != space);
        run.finish()
    }
}

/// Counts a hit or a miss for each key that a command with several keys only reads. Its words have stored keys.
#[inline(never)]
pub(crate) fn count_sources(cells: &mut impl Cells, bounds: &Bounds, spec: &Spec, stored: &Arguments<'_>) {
    let only_reads = spec.flags.has(Flags::READONLY);
    for (access, key) in spec.accessed_keys(stored) {
        if (only_reads || access == KeyAccess::READ) && bounds.check_key(key).is_ok() {
            cells.version(key);
            cells.count_lookup();
        }
    }
}

/// Whether a command is evaluated as a part of its program. The connection runs the others after the commit.
pub fn is_evaluated(spec: &Spec, arguments: &Arguments<'_>) -> bool {
    match spec.subject {
        Subject::Keys(_) => !is_memory_task(spec.name, arguments),
        Subject::Collection(_) | Subject::Node(NodeCommand::Select) => true,
        Subject::Program(ProgramCommand::Script) => super::scripts::concerns_cells(arguments),
        Subject::Program(ProgramCommand::Function) => concerns_libraries(arguments),
        Subject::Program(_) => true,
        Subject::Node(_) | Subject::AtLevel => false,
    }
}

/// One evaluation of a program.
pub struct Run<'a> {
    pub program: &'a Program,
    pub cells: Overlay<'a>,
    pub environment: &'a mut dyn Environment,
    pub limits: ProgramLimits,
    words: &'a mut Words,
    /// The selected database.
    pub space: Space,
    effects: &'a mut Vec<(usize, Effect)>,
    refusals: &'a mut Vec<Refused>,
    flushes: &'a mut Vec<String>,
    /// Where the present command stands.
    origin: Origin,
    databases: &'a mut Vec<Space>,
    /// The offset of the present command's reply.
    at: usize,
    /// Number of scripts that have begun.
    pub scripts: u64,
    /// The memory of the running script at its last look.
    pub(crate) script_bytes: usize,
    /// The memory that the program may take before it asks its node.
    reserved_bytes: usize,
    pub unfinished: Option<Unfinished>,
    pub(crate) random: fastrand::Rng,
    /// How the last command would go on, if it is a blocking one that has found nothing.
    blocked: Option<Blocked>,
    pub(crate) walk: Option<Box<Walk>>,
    /// What the source has said of the time, once it was asked.
    time: Option<(WallTime, u16)>,
}

impl Run<'_> {
    pub const fn has_ended(&self) -> bool {
        self.unfinished.is_some() || self.cells.exceeded.is_some() || self.cells.meter.is_spent()
    }

    /// Records a command for [`Outcome::flushes`].
    pub(crate) fn record_flush(&mut self, what: String) {
        if !self.flushes.contains(&what) {
            self.flushes.push(what);
        }
    }

    /// Completes the outcome, or returns why there is none.
    fn finish(self) -> Result<(), Unfinished> {
        if self.databases.iter().all(|database| *database == self.space) {
            self.databases.clear();
        } else {
            self.databases.push(self.space);
        }
        let unfinished = self.unfinished.or(self.cells.exceeded.map(Unfinished::Failed));
        if matches!(unfinished, Some(Unfinished::Failed(_))) {
            self.environment.log_refusals(&std::mem::take(self.refusals));
        }
        unfinished.map_or(Ok(()), Err)
    }

    /// Returns why the meter has refused work.
    #[cold]
    fn finish_spent(mut self) -> Result<(), Unfinished> {
        let limit_ms = self.cells.meter.exceeded_ms().ok_or(Unfinished::Large)?;
        // The caller asks the environment how long the program has taken.
        self.environment.exceeded_ms();
        self.unfinished.get_or_insert(Unfinished::Failed(ProgramError::TooSlow(limit_ms)));
        self.finish()
    }

    /// Has the time limit end even a single command from now on. It applies to transactions and scripts only, and a
    /// limit of steps ends a command sooner.
    #[inline]
    pub(crate) fn limit_time(&mut self) {
        if self.limits.steps_max.is_none() {
            self.cells.meter.limit_time(|| self.environment.time_limit());
        }
    }

    /// Ends the program, unless it has ended for another reason.
    pub fn end(&mut self, error: ProgramError) {
        if !self.has_ended() {
            self.unfinished = Some(Unfinished::Failed(error));
        }
    }

    /// Ends the program if it has exceeded its memory.
    #[inline]
    pub(crate) fn check_memory(&mut self) {
        let read_bytes = self.cells.source.allocated_bytes();
        // In a ring, the limit of writes is that of a record, which holds nothing of a script.
        let has_one_limit = matches!(self.cells.limit, WriteLimit::Memory(_));
        self.cells.check_limit(read_bytes + if has_one_limit { self.script_bytes } else { 0 });
        let bytes = read_bytes + self.script_bytes + self.cells.writes.allocated_bytes() + self.at;
        if bytes > self.reserved_bytes {
            self.reserve_memory(bytes);
        }
    }

    #[cold]
    fn reserve_memory(&mut self, bytes: usize) {
        self.reserved_bytes = bytes.next_multiple_of(RESERVED_STEP_BYTES);
        if !self.has_ended() && !self.environment.reserve_memory(self.reserved_bytes) {
            self.unfinished = Some(Unfinished::Large);
        }
    }

    /// Ends the program if it has exceeded its time or its memory. One that is too slow for a worker is large.
    pub(crate) fn check_limits(&mut self) {
        self.check_memory();
        match self.environment.exceeded_ms().filter(|_| !self.has_ended()) {
            Some(_) if self.limits.steps_max.is_some() => self.unfinished = Some(Unfinished::Large),
            Some(limit_ms) => self.end(ProgramError::TooSlow(limit_ms)),
            None => {}
        }
    }

    /// Whether a script may be followed by a further command that was sent apart from it. If not, the program ends.
    fn has_time_for_command_batch(&mut self) -> bool {
        self.check_limits();
        self.leave_group_if_slow();
        !self.has_ended()
    }

    /// Whether a running script is in a group with other requests: in a command batch, or in an attempt of several
    /// programs.
    pub(crate) fn is_in_group(&self) -> bool {
        self.program.is_command_batch() || self.cells.source.is_shared()
    }

    /// Ends a program in a group if it has used up its time. The group is then divided.
    pub(crate) fn leave_group_if_slow(&mut self) {
        let is_slow = self.environment.elapsed() > COMMAND_BATCH_TIME_MAX;
        seeded_bug!(BatchTimedAsOneScript => let is_slow = self.environment.is_slow());
        if is_slow {
            self.end(SLOW_GROUP);
        }
    }

    pub const fn bounds(&self, space: Space) -> Bounds {
        let ProgramLimits { key_bytes_max, value_bytes_max, .. } = self.limits;
        Bounds { now: self.program.setting.now, key_bytes_max, value_bytes_max, space }
    }

    /// What the user may not do of a command. If the command `was_sent`, and not only asked about, that is logged.
    #[inline(always)]
    pub fn forbidden(
        &mut self,
        id: CommandId,
        arguments: &Arguments<'_>,
        was_sent: bool,
    ) -> Option<Forbidden> {
        self.program.user.as_ref().and_then(|_| self.forbidden_to_user(id, arguments, was_sent))
    }

    #[inline(never)]
    fn forbidden_to_user(
        &mut self,
        id: CommandId,
        arguments: &Arguments<'_>,
        was_sent: bool,
    ) -> Option<Forbidden> {
        let user = self.program.user.as_ref()?;
        let asked =
            Invocation { id, arguments: *arguments, level: self.program.setting.level, space: self.space };
        let forbidden = self.environment.forbidden(user, asked)?;
        if was_sent {
            add_refusal(self.refusals, user, self.origin, &forbidden);
        }
        Some(forbidden)
    }

    /// Whether the user may read keys that a command does not name.
    #[inline(never)]
    fn may_read_any_key(&mut self, arguments: &Arguments<'_>) -> bool {
        let Some(user) = &self.program.user else { return true };
        let level = self.program.setting.level;
        let space = self.space;
        let asked = find(&arguments[0]).map(|id| Invocation { id, arguments: *arguments, level, space });
        asked.is_some_and(|asked| self.environment.may_read_any_key(user, asked))
    }

    /// Evaluates the commands of the program, until one ends it.
    #[inline(always)]
    fn all_commands(
        &mut self,
        interpreter: &mut Interpreter,
        out: &mut Vec<u8>,
        errors: &mut Vec<(usize, usize)>,
    ) {
        let program = self.program;
        let start = out.len();
        let reply_bytes_max = self.limits.reply_bytes_max;
        if program.setting.is_block {
            self.limit_time();
            reply::array_head(out, program.commands.len());
        }
        let mut evaluated = 0;
        for (id, arguments) in program.commands.with_ids() {
            self.at = out.len() - start;
            if arguments.is_empty() {
                self.leave_to_connection();
                continue;
            }
            if !program.setting.is_block && self.scripts > 0 && !self.has_time_for_command_batch() {
                break;
            }
            self.command_of_client(interpreter, id, &arguments, out);
            if out.len() - start > reply_bytes_max {
                self.end(ProgramError::ReplyTooLong(reply_bytes_max));
            }
            if program.setting.is_pipeline {
                self.cells.writes.end_request();
                errors.extend((out.get(start + self.at) == Some(&b'-')).then_some((evaluated, self.at)));
            }
            // The clock is not read for the few commands of most transactions. A pipeline is bounded by its meter.
            evaluated += 1;
            if evaluated % 8 == 0 && !program.setting.is_pipeline {
                self.check_limits();
            } else if program.setting.is_block && self.cells.writes.bytes() > self.reserved_bytes {
                self.check_memory();
            }
            if self.has_ended() {
                break;
            }
        }
    }

    /// Reports the place of a command without words.
    fn leave_to_connection(&mut self) {
        if self.program.setting.is_block {
            self.databases.push(self.space);
        } else {
            self.cells.writes.end_request();
        }
        self.effects.push((self.at, Effect::Command));
    }

    /// Evaluates a command of the program itself.
    fn command_of_client(
        &mut self,
        interpreter: &mut Interpreter,
        id: Option<CommandId>,
        arguments: &Arguments<'_>,
        out: &mut Vec<u8>,
    ) {
        // The node of the client has checked name and arity, but it may run another release.
        let Some(id) = id.filter(|id| entry(*id).fits(arguments.len())) else {
            return reply::error(out, CommandError::Unknown.text(""));
        };
        let spec = entry(id);
        let resp = self.program.setting.resp;
        self.origin = Origin::Transaction;
        // The rules may have changed since the command was queued.
        let forbidden =
            if self.program.setting.is_block { self.forbidden(id, arguments, true) } else { None };
        let result = match (forbidden, spec.subject) {
            (Some(forbidden), _) => Err(UserError::Forbidden(forbidden).into()),
            (None, Subject::Program(ProgramCommand::Eval { code: Code::Function, read_only })) => {
                self.fcall(&mut interpreter.libraries, arguments, read_only, out)
            }
            (None, Subject::Program(ProgramCommand::Eval { code, read_only })) => {
                self.eval(interpreter, arguments, code == Code::Sha, read_only, out)
            }
            (None, Subject::Program(ProgramCommand::Function)) => {
                self.function(&mut interpreter.libraries, arguments, out)
            }
            (None, Subject::Program(ProgramCommand::Script)) => self.script(interpreter, arguments, out),
            (None, Subject::Program(ProgramCommand::Unwatch)) => {
                reply::ok(out);
                Ok(())
            }
            (None, _) => self.command(spec, arguments, resp, out),
        };
        if let Err(error) = result {
            reply::error(out, error.text(spec.name));
            self.end_if_imported(spec, arguments, &error);
        }
    }

    /// Ends a transaction of an import in which a command has failed, so that its position never passes that command.
    #[cold]
    fn end_if_imported(&mut self, spec: &Spec, arguments: &Arguments<'_>, error: &CommandError) {
        if self.program.setting.is_block
            && self.program.commands.iter().next().is_some_and(|it| begins_import(&it))
        {
            let key = arguments.get(1).map_or(&[][..], |key| &key[..key.len().min(256)]).escape_ascii();
            self.end(ProgramError::InImport(format!(
                "{} {key}: {}",
                spec.name,
                error.text(spec.name).escape_ascii()
            )));
        }
    }

    /// Evaluates a command that a script calls.
    pub(crate) fn command_of_script(
        &mut self,
        arguments: &Arguments<'_>,
        resp: RespVersion,
        read_only: bool,
        out: &mut Vec<u8>,
    ) {
        self.origin = Origin::Script;
        let mut name = "";
        let result = self.checked(arguments, read_only).and_then(|(spec, arguments)| {
            name = spec.name;
            if let Some(lot) = self.program.setting.lot {
                self.record_call(lot.get(), &arguments);
            }
            self.command(spec, &arguments, resp, out)
        });
        if let Err(error) = result {
            reply::error(out, error.text(name));
        }
    }

    /// Adds a command to the calls for monitors, which are the first effect.
    #[cold]
    fn record_call(&mut self, lot: u32, arguments: &Arguments<'_>) {
        if !matches!(self.effects.first(), Some((_, Effect::Calls(_)))) {
            self.effects.insert(0, (0, Effect::Calls(Box::new(Calls::new(lot)))));
        }
        if let Some((_, Effect::Calls(calls))) = self.effects.first_mut() {
            calls.add(self.space, arguments);
        }
    }

    /// The command that a script calls, after AT if that stands before it.
    fn checked<'w>(
        &mut self,
        arguments: &Arguments<'w>,
        read_only: bool,
    ) -> Result<(&'static Spec, Arguments<'w>), CommandError> {
        let id = arguments.get(0).and_then(find).ok_or(ProgramError::UnknownInScript)?;
        let (id, arguments) = match entry(id) {
            spec if matches!(spec.subject, Subject::AtLevel) && spec.fits(arguments.len()) => {
                let leveled = Leveled::of(arguments)?;
                if leveled.durable && !self.program.setting.durable {
                    return Err(ProgramError::DurableInScript.into());
                }
                (leveled.id, leveled.arguments)
            }
            _ => (id, *arguments),
        };
        let spec = entry(id);
        if !spec.fits(arguments.len()) {
            return Err(ProgramError::ArityInScript.into());
        }
        if let Some(forbidden) = self.forbidden(id, &arguments, true) {
            return Err(ProgramError::ForbiddenInScript(forbidden.to_string()).into());
        }
        if read_only && (spec.writes() || spec.publishes()) {
            return Err(ProgramError::ReadOnly.into());
        }
        Ok((spec, arguments))
    }

    /// Evaluates a command whose arity and permission were checked. After an error nothing was appended to `out`.
    #[inline]
    fn command(
        &mut self,
        spec: &Spec,
        arguments: &Arguments<'_>,
        resp: RespVersion,
        out: &mut Vec<u8>,
    ) -> Result<(), CommandError> {
        match self.cells.events.are_on() {
            true => self.command_with_events(spec, arguments, resp, out),
            false => self.command_itself(spec, arguments, resp, out),
        }
    }

    /// The same while keyspace notifications are on. The events of the command become effects of the program.
    #[cold]
    fn command_with_events(
        &mut self,
        spec: &Spec,
        arguments: &Arguments<'_>,
        resp: RespVersion,
        out: &mut Vec<u8>,
    ) -> Result<(), CommandError> {
        let events = self.cells.events;
        events.begin_command();
        let misses =
            if events.include(KeyEvent::Keymiss) { self.misses(spec, arguments) } else { Vec::new() };
        let result = self.command_itself(spec, arguments, resp, out);
        let mut announce = |key: Vec<u8>, event| {
            self.cells.charge(size_of::<Effect>() + key.len());
            self.effects.push((self.at, Effect::Announce { key, event }));
        };
        misses.into_iter().filter(|_| result.is_ok()).for_each(|key| announce(key, KeyEvent::Keymiss));
        events.end_command(announce);
        result
    }

    /// The stored keys that a command only reads, and that do not exist.
    fn misses(&mut self, spec: &Spec, arguments: &Arguments<'_>) -> Vec<Vec<u8>> {
        let space = self.space;
        let only_reads = spec.flags.has(Flags::READONLY);
        // OBJECT and MEMORY, whose keys follow a subcommand, look at a key without using it.
        if only_reads && matches!(spec.subject, Subject::Keys(_)) && spec.key_places(arguments).eq([2]) {
            return Vec::new();
        }
        let read =
            spec.accessed_keys(arguments).filter(|(access, _)| only_reads || *access == KeyAccess::READ);
        let bounds = self.bounds(space);
        let keys = read.map(|(_, name)| space.key(name));
        keys.filter(|key| bounds.check_key(key).is_ok() && self.cells.version(key).is_none()).collect()
    }

    fn command_itself(
        &mut self,
        spec: &Spec,
        arguments: &Arguments<'_>,
        resp: RespVersion,
        out: &mut Vec<u8>,
    ) -> Result<(), CommandError> {
        self.cells.purpose = spec.purpose(arguments);
        self.cells.meter.charge(STEPS_PER_KEY + arguments.len() * STEPS_PER_WORD)?;
        let parser = match spec.subject {
            Subject::Keys(parser) => parser,
            Subject::Collection(run) => return self.command_of_collection(run, spec, arguments, resp, out),
            Subject::Node(command) => return self.command_without_keys(command, spec, arguments, resp, out),
            Subject::Program(ProgramCommand::SwapDatabases) => return self.swap_databases(arguments, out),
            Subject::Program(_) | Subject::AtLevel => return Err(ProgramError::NotInScript.into()),
        };
        let bounds = self.bounds(self.space);
        let stored = self.words.in_space(self.space, spec, arguments);
        match parser(&stored, &bounds) {
            Err(error) => Err(error),
            Ok(Command::Scan(scan)) => self.scan(*scan, resp, out),
            Ok(ref command) => {
                check_sizes(command, &bounds)?;
                if command.returns_version() {
                    return Err(ProgramError::NoVersion.into());
                }
                let start = out.len();
                if matches!(command, Command::MultiKey { .. })
                    && spec.counted_reads() != CountedReads::Nothing
                {
                    count_sources(&mut self.cells, &bounds, spec, &stored);
                }
                write_resp(&command.evaluate(&mut self.cells, &bounds)?, resp, out);
                // A spent meter ends the program after this command.
                let _ = self.cells.meter.charge_copy(0, out.len() - start);
                Ok(())
            }
        }
    }

    fn command_of_collection(
        &mut self,
        run: collections::Run,
        spec: &Spec,
        arguments: &Arguments<'_>,
        version: RespVersion,
        out: &mut Vec<u8>,
    ) -> Result<(), CommandError> {
        if let Role::ReadsPatterns(refuse) = spec.role
            && !self.may_read_any_key(arguments)
        {
            refuse(arguments)?;
        }
        let bounds = self.bounds(self.space);
        let start = out.len();
        let meter = self.cells.meter;
        let arguments = self.words.in_space(self.space, spec, arguments);
        let counts_last_lookup = match spec.counted_reads() {
            CountedReads::Nothing => false,
            CountedReads::OnlyKey => {
                self.cells.lookups.last = None;
                true
            }
            CountedReads::Sources => {
                count_sources(&mut self.cells, &bounds, spec, &arguments);
                false
            }
        };
        spec.key_places(&arguments).try_for_each(|place| bounds.check_key(&arguments[place]))?;
        if self.cells.purpose == Purpose::Adds {
            check_elements(spec, &arguments, bounds.value_bytes_max)?;
        }
        let events = self.cells.events;
        let mut call = Call {
            arguments,
            keys: Keys(&mut self.cells, meter, events),
            out: Replies { bytes: out, version, bytes_max: start + self.limits.reply_bytes_max },
            now: bounds.now,
            bounds: &bounds,
            is_in_script: self.origin == Origin::Script,
            is_imported: &|| self.program.commands.iter().next().is_some_and(|it| names_position(&it)),
            random: &mut self.random,
            blocked: None,
        };
        let result = run(&mut call);
        self.blocked = call.blocked;
        if counts_last_lookup {
            self.cells.count_lookup();
        }
        // The command may have popped what it could not return.
        if let Err(CommandError::AnswerTooLarge(bytes_max)) = result {
            self.end(ProgramError::ReplyTooLong(bytes_max));
        }
        result.inspect_err(|_| out.truncate(start))
    }

    /// Evaluates one of the few commands about the connection or the node that scripts may call.
    fn command_without_keys(
        &mut self,
        command: NodeCommand,
        spec: &Spec,
        arguments: &Arguments<'_>,
        resp: RespVersion,
        out: &mut Vec<u8>,
    ) -> Result<(), CommandError> {
        match (command, arguments.len()) {
            (NodeCommand::Select, _) => {
                self.space = database(&arguments[1])?;
                reply::ok(out);
            }
            (NodeCommand::Ping, 1) => reply::simple(out, "PONG"),
            (NodeCommand::Ping | NodeCommand::Echo, 2) => reply::bulk(out, &arguments[1]),
            (NodeCommand::Ping, _) => return Err(CommandError::Arity),
            (NodeCommand::Time, _) => {
                let Setting { is_block, now, micros, .. } = self.program.setting;
                let source = &mut self.cells.source;
                let (WallTime(ms), micros) =
                    *self.time.get_or_insert_with(|| source.time().unwrap_or((now, micros)));
                // Scripts that were sent apart get different times.
                let earlier = if is_block { 0 } else { self.scripts.saturating_sub(1) };
                let micros = ms * 1000 + u64::from(micros) + earlier;
                reply::array_head(out, 2);
                for number in [micros / 1_000_000, micros % 1_000_000] {
                    reply::bulk(out, itoa::Buffer::new().format(number).as_bytes());
                }
            }
            // No replica has the program's writes yet.
            (NodeCommand::Wait, _) => reply::integer(out, 0),
            (NodeCommand::Messages, _) if let Some(ChannelUse::Publish { sharded }) = spec.channel_use() => {
                let channel = &arguments[1];
                let message = &arguments[2];
                check_name(Subscription::Channel, channel)?;
                if message.len() > self.limits.value_bytes_max {
                    return Err(CommandError::ValueTooLarge);
                }
                self.cells.charge(size_of::<Effect>() + channel.len() + message.len());
                reply::integer(out, self.environment.receivers(channel, sharded) as i64);
                let channel = channel.to_vec();
                let message = message.to_vec();
                self.effects.push((self.at, Effect::Publish { channel, message, sharded }));
            }
            _ if spec.channel_use().is_some() => return Err(ProgramError::NotInScript.into()),
            _ => {
                let reply_bytes_max = self.limits.reply_bytes_max;
                let question = Question { command, arguments: *arguments, resp, reply_bytes_max };
                let looked_at = self.environment.answer(question, out)?;
                // A spent meter ends the program after this command.
                let _ = self.cells.meter.charge(STEPS_PER_ANSWER + looked_at * STEPS_PER_KEY);
            }
        }
        Ok(())
    }
}
