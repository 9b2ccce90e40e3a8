//! A program that names one key: it is sent to the key's proposer as a change.
//!
//! Invariant: it is sent again, or becomes a transaction, only if it changes nothing, or after the proposer has
//! answered that nothing was done.

use crate::command::CommandError;
use crate::command::spec::{ProgramCommand, Subject, entry, find};
use crate::message::failure::{Cause, Failure};
use crate::program::Outcome;
use crate::program::rights::Caller;
use crate::script::Sha;
use crate::seeded_bug::seeded_bug;
use crate::transaction::interface::{Output, Surroundings, Ticket};
use crate::transaction::job::Job;
use crate::transaction::sink::{Progress, Sink};
use crate::transaction::step::{Answer, Blob, ShippedProgram, Step};

/// How often a read goes to another proposer.
const REPEATS_MAX: u8 = 2;

enum State {
    Unsent {
        with_sources: bool,
    },
    Sent,
    NeedsTransaction,
    /// The replicas have no room for it. Only a transaction can take their reserve, or have keys evicted.
    NoRoom,
    Ended(Result<Outcome, CommandError>),
}

pub(super) struct Shipped {
    job: Option<Job>,
    key: Vec<u8>,
    state: State,
    repeats: u8,
}

impl Shipped {
    pub(super) const fn new(job: Job, key: Vec<u8>) -> Self {
        Self { job: Some(job), key, state: State::Unsent { with_sources: false }, repeats: 0 }
    }

    pub(super) fn answer(&mut self, answer: Result<Answer<'_>, Failure>) {
        self.state = match answer {
            Ok(Answer::Ran(outcome)) => State::Ended(Ok(outcome)),
            Ok(Answer::Blocked(outcome, how)) => State::Ended(Ok(Outcome { blocked: Some(how), ..outcome })),
            Ok(Answer::NeedsScripts) => State::Unsent { with_sources: true },
            Ok(Answer::NeedsMore) => State::NeedsTransaction,
            Ok(_) => State::Ended(Err(CommandError::Unknown)),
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
                if let Some(change) = encode(job, with_sources, surroundings) {
                    let (ticket, durable) = (Some(Ticket { task, key: 0 }), job.program.setting.durable);
                    sink.outputs.push(Output::Change {
                        ticket,
                        key: self.key.clone(),
                        change,
                        durable,
                        adds: true,
                    });
                    return Progress::Waits;
                }
                sink.again.extend(self.job.take());
            }
            State::NeedsTransaction => sink.again.extend(self.job.take()),
            State::NoRoom if surroundings.evicted_bytes_max.is_some() || job.may_drain() => {
                sink.again.extend(self.job.take());
            }
            State::NoRoom => sink.reply(job, Err(Failure::Refused(Cause::OutOfMemory).into())),
            State::Ended(result) => {
                sink.counts.programs_at_proposer += 1;
                sink.reply(job, result);
            }
        }
        Progress::Ended
    }
}

/// The change; `None` if the sources of its scripts are wanted and this node lacks one too.
fn encode(job: &Job, with_sources: bool, surroundings: &Surroundings<'_>) -> Option<Vec<u8>> {
    let (program, mut scripts) = (&job.program, Vec::new());
    for command in program.commands.iter().filter(|_| with_sources) {
        let subject = command.get(0).and_then(find).map(|id| entry(id).subject);
        if let Some(Subject::Program(ProgramCommand::Eval { by_sha: true, .. })) = subject {
            let script = surroundings.environment.script(Sha::parse(&command[1])?)?;
            if !scripts.iter().any(|known| std::sync::Arc::ptr_eq(known, &script)) {
                scripts.push(script);
            }
        }
    }
    if with_sources && scripts.is_empty() {
        return None;
    }
    // The node of the client has checked all other commands.
    let is_checked = |_: &&Caller| {
        let mut names = program.commands.iter().filter_map(|command| command.get(0).and_then(find));
        program.setting.is_block || names.any(|id| matches!(entry(id).subject, Subject::Program(_)))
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
    Some(match program.blocking {
        Some(blocking) => Step::Try(blocking, shipped).encode(),
        None => Step::Run(shipped).encode(),
    })
}
