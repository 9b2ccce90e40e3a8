//! What a task tells the machine after it has gone on.

use crate::Outcome;
use crate::transaction::homes::{Notes, Route};
use crate::transaction::interface::{Counts, Output};
use crate::transaction::job::Job;
use crate::transaction::step::{Answer, AnswerTail};
use annulus_command::program_error::ProgramError;
use annulus_command::{CommandError, Scan};
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::KeyHash;
use annulus_protocol::message::failure::Failure;

/// What tasks leave behind in a turn.
#[derive(Default)]
pub(super) struct Sink {
    pub(super) outputs: Vec<Output>,
    /// Programs that need another attempt.
    pub(super) again: Vec<Job>,
    /// Programs that need a listing first.
    pub(super) listings: Vec<(Job, Vec<u8>, Box<Scan>)>,
    /// The homes of the programs that name a key or a script.
    pub(super) homes: Notes<Route>,
    /// The keys that have changed under an attempt that only read them.
    pub(super) restless: Notes<()>,
    pub(super) counts: Counts,
    /// The seed of the hashes of keys, while the node is traced.
    pub(super) traced_seed: Option<u64>,
}

impl Sink {
    pub(super) fn reply(&mut self, job: &Job, result: Result<Outcome, CommandError>) {
        if !job.is_visitor() {
            if let Some((seed, met)) = self.traced_seed.zip(job.met) {
                let key = job.find_key(|key| KeyHash::of(key, seed) == met).unwrap_or_default();
                self.outputs.push(Output::Contended { tag: job.tag, key, until: job.met_until });
            }
            return self.outputs.push(Output::Reply { tag: job.tag, result });
        }
        match result {
            Ok(outcome) => self.answer(job, &Answer::of(outcome)),
            Err(CommandError::Replicas(Failure::Unknown(_))) => {
                seeded_bug!(DoubtfulVisitRepeated => return self.answer(job, &Answer::NeedsMore));
                self.outputs.push(Output::Answer { tag: job.tag, answer: None });
            }
            Err(CommandError::Program(error)) if error != ProgramError::Contended => {
                self.answer(job, &Answer::stopped(&error));
            }
            // The worker of its client tries once more, and so learns the reason.
            Err(_) => self.answer(job, &Answer::NeedsMore),
        }
    }

    /// Answers the worker from which a program has come.
    pub(super) fn answer(&mut self, job: &Job, answer: &Answer<'_>) {
        let mut bytes = Vec::new();
        answer.encode(&mut bytes);
        AnswerTail { is_welcome: job.needs_home, ..AnswerTail::default() }.encode(&mut bytes);
        self.outputs.push(Output::Answer { tag: job.tag, answer: Some(bytes) });
    }
}

/// Whether a task goes on.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Progress {
    Waits,
    /// It is an attempt whose program is large, and goes on when a helper has evaluated that.
    Offloaded,
    Ended,
}
