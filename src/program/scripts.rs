//! EVAL, EVALSHA and SCRIPT as parts of a program.
//!
//! Invariant: a loaded script is a cell in [`Space::SCRIPTS`], which these commands read and write like any other key.
//! So it is replicated and saved like one, and a node that lacks it fetches it like one.

use std::sync::Arc;

use crate::config::STEPS_PER_LOOK;
use crate::evaluate::Run;
use crate::script::{Call, Host, HostStop, Interpreter, Script, Sha, Stopped};
use annulus_command::CommandError;
use annulus_command::cells::Cells;
use annulus_command::config::LOADED_SCRIPTS_MAX;
use annulus_command::parse::integer;
use annulus_command::program_error::ProgramError;
use annulus_command::spec::{entry, find};
use annulus_command::subcommand::{ANY, Subcommands};
use annulus_core::space::Space;
use annulus_protocol::codec::resp::request::Arguments;
use annulus_protocol::codec::resp::{RespVersion, reply};
use annulus_value::demand::Purpose;
use annulus_value::mutation::{Mutation, NewValue};

/// Cost of a call of a command from a script, beside that command, in steps.
const STEPS_PER_CALL: usize = 100;

/// The subcommands of SCRIPT.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ScriptCommand {
    Debug,
    Exists,
    Flush,
    Help,
    Kill,
    Load,
    Show,
}

pub const SCRIPT: Subcommands<ScriptCommand> = Subcommands::new(
    "script",
    &[
        ("debug", 3..=4, ScriptCommand::Debug),
        ("exists", 3..=usize::MAX, ScriptCommand::Exists),
        ("flush", ANY, ScriptCommand::Flush),
        ("help", 2..=2, ScriptCommand::Help),
        ("kill", 2..=2, ScriptCommand::Kill),
        ("load", 3..=3, ScriptCommand::Load),
        ("show", 3..=3, ScriptCommand::Show),
    ],
);

/// Whether this SCRIPT command reads or writes the cells of scripts, and so is a program.
pub fn concerns_cells(arguments: &Arguments<'_>) -> bool {
    matches!(SCRIPT.choose(arguments), Ok(ScriptCommand::Exists | ScriptCommand::Load | ScriptCommand::Show))
}

/// The key of a script's cell.
pub fn key_of(sha: Sha) -> Vec<u8> {
    Space::SCRIPTS.key(sha.bytes())
}

/// Checks a source and compiles it.
///
/// # Errors
/// The text of the error reply.
pub fn compile(interpreter: &mut Interpreter, source: &[u8]) -> Result<Arc<Script>, Vec<u8>> {
    let script = Script::new(source)?;
    interpreter.compile(&script).map(|()| Arc::new(script))
}

/// Checks the number of keys that a command has `given` to its script or function.
#[inline(always)]
pub(crate) fn key_count(given: i64, arguments: &Arguments<'_>) -> Result<usize, ProgramError> {
    match usize::try_from(given) {
        Ok(count) if count <= arguments.len() - 3 => Ok(count),
        Ok(_) => Err(ProgramError::KeyCount),
        Err(_) => Err(ProgramError::NegativeKeyCount),
    }
}

impl Run<'_> {
    /// The script with this SHA-1.
    fn script_named(&mut self, sha: Sha) -> Option<Arc<Script>> {
        self.environment.script(sha).or_else(|| {
            let stored = self.cells.read(&key_of(sha), |cell| Script::new(cell?.value).ok());
            stored.map(Arc::new).inspect(|script| self.environment.keep_script(script))
        })
    }

    /// EVAL, EVALSHA and their read-only forms.
    pub(crate) fn eval(
        &mut self,
        interpreter: &mut Interpreter,
        arguments: &Arguments<'_>,
        by_sha: bool,
        read_only: bool,
        out: &mut Vec<u8>,
    ) -> Result<(), CommandError> {
        if by_sha && arguments[1].len() != 40 {
            return Err(ProgramError::NoScript.into());
        }
        let key_count = key_count(integer(&arguments[2])?, arguments)?;
        let sha = match by_sha {
            true => Sha::parse(&arguments[1]).ok_or(ProgramError::NoScript)?,
            false => interpreter.digests.of(&arguments[1]),
        };
        let edition = self.environment.scripts_edition();
        let ready = match edition.and_then(|edition| interpreter.find(sha, edition)) {
            Some(ready) => Ok(ready),
            None if by_sha => {
                interpreter.prepare(&*self.script_named(sha).ok_or(ProgramError::NoScript)?, edition)
            }
            None => self
                .script_of(interpreter, sha, &arguments[1])
                .and_then(|it| interpreter.prepare(&it, edition)),
        };
        let Ok(ready) = ready.map_err(|text| reply::error(out, text)) else { return Ok(()) };
        let flags = ready.flags;
        if read_only && flags.has_shebang && !flags.no_writes {
            return Err(ProgramError::ScriptWrites.into());
        }
        if flags.allow_oom {
            self.cells.allow_when_full();
        }
        let space = self.space;
        let call = self.begin_script(arguments, key_count);
        let host = &mut ScriptHost { run: self, read_only: read_only || flags.no_writes };
        let result = interpreter.run_ready(ready, &call, host, out);
        self.end_script(result, space);
        Ok(())
    }

    /// The inputs of the script or function that a command runs.
    #[inline(always)]
    pub fn begin_script<'w>(&mut self, arguments: &Arguments<'w>, key_count: usize) -> Call<'w> {
        // Each script of a transaction gets other random numbers.
        let seed = self.program.setting.seed.wrapping_add(self.scripts);
        self.scripts += 1;
        self.limit_time();
        Call {
            keys: arguments.behind(3),
            key_count,
            resp: self.program.setting.resp,
            seed,
            memory_bytes_max: self.limits.memory_bytes_max,
            reply_bytes_max: self.limits.reply_bytes_max,
        }
    }

    /// Ends the program if its script was stopped, and returns to the database in which that has begun.
    #[inline(always)]
    pub(crate) fn end_script(&mut self, result: Result<(), Stopped>, space: Space) {
        match result {
            Ok(()) | Err(Stopped::Host) => {}
            Err(Stopped::Memory { bytes_max }) => self.end(ProgramError::TooMuchMemory(bytes_max)),
            Err(stopped) => self.end(ProgramError::Stopped(stopped.to_string())),
        }
        self.space = space;
        self.script_bytes = 0;
    }

    /// The script with this source and its SHA-1, which is kept at hand. The error is the text of an error reply.
    fn script_of(
        &self,
        interpreter: &mut Interpreter,
        sha: Sha,
        source: &[u8],
    ) -> Result<Arc<Script>, Vec<u8>> {
        match self.environment.script(sha) {
            Some(script) => Ok(script),
            None => compile(interpreter, source).inspect(|script| self.environment.keep_script(script)),
        }
    }

    /// SCRIPT LOAD, EXISTS and SHOW.
    pub fn script(
        &mut self,
        interpreter: &mut Interpreter,
        arguments: &Arguments<'_>,
        out: &mut Vec<u8>,
    ) -> Result<(), CommandError> {
        match SCRIPT.choose(arguments)? {
            ScriptCommand::Exists => {
                reply::array_head(out, arguments.len() - 2);
                for hex in arguments.iter_from(2, 1) {
                    reply::integer(
                        out,
                        Sha::parse(hex).and_then(|sha| self.script_named(sha)).is_some().into(),
                    );
                }
            }
            ScriptCommand::Show => {
                let script = Sha::parse(&arguments[2]).and_then(|sha| self.script_named(sha));
                reply::bulk(out, script.ok_or(ProgramError::NoScript)?.source());
            }
            ScriptCommand::Load => {
                let sha = interpreter.digests.of(&arguments[2]);
                let script = self.script_of(interpreter, sha, &arguments[2]);
                let Ok(script) = script.map_err(|text| reply::error(out, text)) else { return Ok(()) };
                let key = key_of(script.sha());
                // The cell of a script that was only evaluated expires.
                if self.cells.read(&key, |cell| cell.is_none_or(|cell| cell.expires_at.is_some())) {
                    if self.environment.loaded_scripts() >= LOADED_SCRIPTS_MAX {
                        return Err(ProgramError::TooManyScripts.into());
                    }
                    // A consumer that starts on a full node must be able to load its scripts.
                    self.cells.allow_when_full();
                    self.cells.purpose = Purpose::Adds;
                    let value = NewValue::Bytes(script.source());
                    self.cells.put(&key, Mutation::string(value, None))?;
                }
                reply::bulk(out, &script.sha().hex());
            }
            ScriptCommand::Debug | ScriptCommand::Flush | ScriptCommand::Help | ScriptCommand::Kill => {
                return Err(CommandError::Unknown);
            }
        }
        Ok(())
    }
}

/// What a running script can reach.
pub(crate) struct ScriptHost<'r, 'a> {
    pub(crate) run: &'r mut Run<'a>,
    pub(crate) read_only: bool,
}

impl Host for ScriptHost<'_, '_> {
    fn call(
        &mut self,
        command: &Arguments<'_>,
        resp: RespVersion,
        out: &mut Vec<u8>,
    ) -> Result<usize, HostStop> {
        let meter = self.run.cells.meter;
        let before = meter.steps();
        // What the script does around the call counts like the instructions between two looks.
        if meter.charge(STEPS_PER_CALL + STEPS_PER_LOOK).is_ok() {
            self.run.command_of_script(command, resp, self.read_only, out);
            self.run.check_memory();
        }
        if self.run.has_ended() { Err(HostStop) } else { Ok(meter.steps() - before) }
    }

    fn may(&mut self, command: &Arguments<'_>) -> Option<bool> {
        let id = find(command.get(0)?)?;
        Some(!entry(id).fits(command.len()) || self.run.forbidden(id, command, false).is_none())
    }

    fn log(&mut self, level: u8, text: &[u8]) {
        self.run.environment.log(level, text);
    }

    fn is_overdue(&mut self, memory_bytes: usize) -> bool {
        self.run.script_bytes = memory_bytes;
        if self.run.cells.meter.charge(STEPS_PER_LOOK).is_ok() {
            self.run.check_limits();
        }
        // After a kill the requests of a group would run again, the script among them.
        if self.run.is_in_group() {
            self.run.leave_group_if_slow();
        } else if self.run.environment.is_killed() {
            self.run.end(ProgramError::Killed("SCRIPT"));
        }
        self.run.has_ended()
    }
}
