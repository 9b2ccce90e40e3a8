//! A program that another worker carries out: the proposer of the only key that it names, or its home.
//!
//! Invariant: it is sent again, or stays here, only if it changes nothing, or after the other worker has answered that
//! nothing was done.

use std::sync::Arc;

use crate::config::LARGE_FOR;
use crate::evaluate::Environment;
use crate::rights::Caller;
use crate::script::{Script, Sha};
use crate::transaction::homes::Route;
use crate::transaction::interface::{Output, ProgramTag, Surroundings, Ticket};
use crate::transaction::job::{Job, Travel};
use crate::transaction::sink::{Progress, Sink};
use crate::transaction::step::{Answer, AnswerTail, Blob, ShippedProgram, Step, Visit};
use crate::watch::Watch;
use crate::{Outcome, Program};
use annulus_command::CommandError;
use annulus_command::spec::{Code, ProgramCommand, Subject, entry, find};
use annulus_core::seeded_bug::seeded_bug;
use annulus_protocol::message::failure::{Cause, Failure};

/// How often a read goes to another proposer.
const REPEATS_MAX: u8 = 2;

enum State {
    Unsent {
        with_sources: bool,
    },
    Sent,
    /// The other worker has done nothing, and may have named a home for it.
    Returned(Option<Route>),
    /// The replicas have no room for it. Only a transaction can take their reserve, or have keys evicted.
    NoRoom,
    Ended(Result<Outcome, CommandError>),
}

pub(super) struct Shipped {
    job: Option<Job>,
    key: Vec<u8>,
    /// Whether the key names a home, and whether that wants further programs on the same keys.
    visits: bool,
    is_welcome: bool,
    state: State,
    repeats: u8,
}

impl Shipped {
    pub(super) const fn to_proposer(job: Job, key: Vec<u8>) -> Self {
        let state = State::Unsent { with_sources: false };
        Self { job: Some(job), key, visits: false, is_welcome: false, state, repeats: 0 }
    }

    pub(super) fn to_home(mut job: Job, route: Route) -> Self {
        if let Travel::Left(visits) = &mut job.travel {
            *visits -= 1;
        }
        Self { visits: true, ..Self::to_proposer(job, route.key()) }
    }

    pub(super) fn answer(&mut self, answer: Result<Answer<'_>, Failure>, tail: AnswerTail) {
        self.is_welcome = tail.is_welcome;
        self.state = match answer {
            Ok(Answer::Ran(outcome)) => State::Ended(Ok(outcome)),
            Ok(Answer::Blocked(outcome, how)) => State::Ended(Ok(Outcome { blocked: Some(how), ..outcome })),
            Ok(Answer::NeedsScripts) => State::Unsent { with_sources: true },
            Ok(Answer::NeedsMore) => State::Returned(None),
            Ok(Answer::Moved(route)) => State::Returned(Some(route)),
            Ok(_) => State::Ended(Err(CommandError::Unknown)),
            Err(Failure::Refused(_)) if self.visits => State::Returned(None),
            Err(Failure::Refused(Cause::OutOfMemory)) => State::NoRoom,
            Err(Failure::Unknown(_)) if self.job.as_ref().is_some_and(Job::only_reads) => self.repeat_read(),
            Err(failure) => State::Ended(Err(failure.into())),
        };
    }

    /// Goes on with a program that changes nothing, and whose proposer has vanished.
    fn repeat_read(&mut self) -> State {
        self.repeats += 1;
        let may_repeat = self.repeats <= REPEATS_MAX;
        seeded_bug!(ShippedReadNotRepeated => let may_repeat = false);
        let refused = || State::Ended(Err(Failure::Refused(Cause::ProposerUnreachable).into()));
        if may_repeat { State::Unsent { with_sources: false } } else { refused() }
    }

    pub(super) fn advance(
        &mut self,
        task: u32,
        surroundings: &Surroundings<'_>,
        sink: &mut Sink,
    ) -> Progress {
        let Some(job) = &self.job else { return Progress::Ended };
        match std::mem::replace(&mut self.state, State::Sent) {
            State::Sent => return Progress::Waits,
            State::Unsent { with_sources } => {
                if let Some(change) = self.encode(job, with_sources, surroundings) {
                    let ticket = Some(Ticket { task, key: 0, is_final: !job.only_reads() });
                    let durable = job.program.setting.durable;
                    let key = self.key.clone();
                    let adds = !self.visits;
                    sink.outputs.push(Output::Change { ticket, key, change, durable, adds });
                    return Progress::Waits;
                }
                self.take_back(None, surroundings, sink);
            }
            State::Returned(route) => self.take_back(route, surroundings, sink),
            State::NoRoom if surroundings.evicted_bytes_max.is_some() || job.may_drain() => {
                self.take_back(None, surroundings, sink);
            }
            State::NoRoom => sink.reply(job, Err(Failure::Refused(Cause::OutOfMemory).into())),
            State::Ended(result) => {
                if self.is_welcome {
                    let names = job.declared.iter().copied().chain(job.script());
                    names.for_each(|name| sink.homes.renew(name, surroundings.now));
                }
                sink.counts.programs_at_home += u64::from(self.visits);
                sink.counts.programs_at_proposer += u64::from(!self.visits);
                sink.reply(job, result);
            }
        }
        Progress::Ended
    }

    /// Goes on with a program that has had no effect. If a home has returned it without a `route`, it stays here.
    fn take_back(&mut self, route: Option<Route>, surroundings: &Surroundings<'_>, sink: &mut Sink) {
        let Some(mut job) = self.job.take() else { return };
        job.route = route;
        if let Some(route) = route {
            // These notes have led it astray.
            for name in job.declared.iter().copied().chain(job.script()) {
                if sink.homes.get(name, surroundings.now).is_some() {
                    sink.homes.put(name, route, surroundings.now, LARGE_FOR);
                }
            }
        } else if self.visits {
            job.travel = Travel::Left(0);
        }
        sink.again.push(job);
    }

    /// The change; `None` if the sources of its scripts are wanted and this node lacks one too.
    fn encode(&self, job: &Job, with_sources: bool, surroundings: &Surroundings<'_>) -> Option<Vec<u8>> {
        let program = &job.program;
        let scripts = if with_sources { scripts_of(program, surroundings.environment)? } else { Vec::new() };
        if with_sources && scripts.is_empty() {
            return None;
        }
        // The node of the client has checked all other commands.
        let is_checked = |_: &&Caller| {
            let mut names = program.commands.iter().filter_map(|command| command.get(0).and_then(find));
            program.setting.is_block || names.any(|id| entry(id).needs_rules())
        };
        let user = program.user.as_ref().filter(is_checked).map(Caller::encode);
        let shipped = ShippedProgram {
            setting: program.setting,
            user: user.as_deref(),
            watched: program.watches.first().and_then(|watch| watch.seen),
            lengths: program.commands.iter().map(|command| command.len() as u32).collect(),
            words: program.commands.iter().flat_map(|command| command.iter_from(0, 1)).map(Blob).collect(),
            sources: scripts.iter().map(|script| Blob(script.source())).collect(),
        };
        let step = match program.blocking {
            blocking if self.visits => Step::Visit(Visit {
                program: shipped,
                watches: program.watches.iter().map(|watch| (Blob(&watch.key), watch.seen)).collect(),
                blocking,
                locks_reads: job.locks_reads,
                // A home that has locked a watched key cannot tell the next one that this was no change.
                may_move: job.travel != Travel::Left(0) && program.watches.is_empty(),
            }),
            Some(blocking) => Step::Try(blocking, shipped),
            None => Step::Run(shipped),
        };
        Some(step.encode())
    }
}

/// The scripts that a program calls by their names; `None` if the node lacks one.
fn scripts_of(program: &Program, environment: &dyn Environment) -> Option<Vec<Arc<Script>>> {
    let mut scripts = Vec::new();
    for command in program.commands.iter() {
        let subject = command.get(0).and_then(find).map(|id| entry(id).subject);
        if let Some(Subject::Program(ProgramCommand::Eval { code: Code::Sha, .. })) = subject {
            let script = environment.script(Sha::parse(command.get(1)?)?)?;
            if !scripts.iter().any(|known| Arc::ptr_eq(known, &script)) {
                scripts.push(script);
            }
        }
    }
    Some(scripts)
}

impl Step<'_> {
    /// The change that runs a program of the node itself, which has one key and no user, scripts or watches.
    pub fn encode_own(program: &Program) -> Vec<u8> {
        let lengths = program.commands.iter().map(|command| command.len() as u32).collect();
        let words = program.commands.iter().flat_map(|command| command.iter_from(0, 1)).map(Blob).collect();
        let setting = program.setting;
        let sources = Vec::new();
        Step::Run(ShippedProgram { setting, user: None, watched: None, lengths, words, sources }).encode()
    }
}

impl ShippedProgram<'_> {
    /// The program, without its watches.
    pub(super) fn program(&self) -> Program {
        let setting = self.setting;
        let user = self.user.map(Caller::decode);
        let mut program = Program { setting, user, ..Program::default() };
        let mut words = self.words.iter();
        for length in &self.lengths {
            program.commands.push(words.by_ref().take(*length as usize).map(|word| word.0));
        }
        program
    }

    pub(super) fn keep_scripts(&self, environment: &dyn Environment) {
        let scripts = self.sources.iter().filter_map(|source| Script::new(source.0).ok());
        scripts.for_each(|script| environment.keep_script(&Arc::new(script)));
    }
}

impl Visit<'_> {
    /// The job of the program that has arrived. If that cannot run here, the answer says why.
    pub(super) fn job(
        &self,
        tag: ProgramTag,
        surroundings: &mut Surroundings<'_>,
    ) -> (Job, Option<Answer<'_>>) {
        let watches =
            self.watches.iter().map(|(key, seen)| Watch { key: key.0.into(), seen: *seen }).collect();
        let program = Program { watches, blocking: self.blocking, ..self.program.program() };
        let environment = &mut *surroundings.environment;
        self.program.keep_scripts(environment);
        // A change of a user may be so new that only the node of the client knows it.
        let obstacle = if program.user.as_ref().is_some_and(|user| !environment.has_rules(user)) {
            Some(Answer::NeedsMore)
        } else {
            let lacks_scripts =
                self.program.sources.is_empty() && scripts_of(&program, environment).is_none();
            lacks_scripts.then_some(Answer::NeedsScripts)
        };
        let (mut job, _) = Job::new(tag, program, surroundings);
        // It ranks above the first attempts of other workers, which therefore come here too.
        job.conflicts = 1;
        job.locks_reads = self.locks_reads;
        job.travel = Travel::Visits { may_move: self.may_move };
        (job, obstacle)
    }
}
