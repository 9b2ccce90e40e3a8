//! What a task tells the machine after it has gone on.

use crate::command::{CommandError, Scan};
use crate::program::Outcome;
use crate::transaction::interface::{Counts, Output};
use crate::transaction::job::Job;

/// What tasks leave behind in a turn.
#[derive(Default)]
pub(super) struct Sink {
    pub(super) outputs: Vec<Output>,
    /// Programs that need another attempt.
    pub(super) again: Vec<Job>,
    /// Programs that need a listing first.
    pub(super) listings: Vec<(Job, Vec<u8>, Box<Scan>)>,
    pub(super) counts: Counts,
}

impl Sink {
    pub(super) fn reply(&mut self, job: &Job, result: Result<Outcome, CommandError>) {
        self.outputs.push(Output::Reply { tag: job.tag, result });
    }
}

/// Whether a task goes on.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Progress {
    Waits,
    /// It is an attempt whose program is large, and goes on when a helper has evaluated that.
    Aside,
    Ended,
}
