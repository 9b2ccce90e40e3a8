//! The rest of a command that is no program: one that takes several turns, or that must be tried again.
//!
//! Invariant: between its tries it owns all its data, and reports how much memory that takes. It knows nothing of
//! waiting: its [further tries](super::tries) decide when and on which thread it goes on.

use bytes::Bytes;

use crate::local::context::LocalContext;
use annulus_command::Dialect;
use annulus_core::types::KeyHash;
use annulus_execute::stop::Stop;
use annulus_execute::worker_context::WorkerContext;
use annulus_reactor::net::output::Output;
use annulus_shared::session::Session;

/// Such a command.
pub(crate) trait Continuation: Send {
    /// Goes on until the command is finished or meets an obstacle, such as the end of the worker's budget. What the
    /// command has done before an obstacle is not done again.
    fn resume(&mut self, worker: &mut WorkerContext) -> Result<(), Stop>;

    /// Whether it takes effect in one step. It then runs although its client has hung up.
    fn is_single_step(&self) -> bool {
        false
    }

    /// Does what it does to the session of its client, when it is finished.
    fn change_session(&mut self, _session: &mut Session) {}

    /// Writes the reply when it is finished.
    fn answer(&mut self, out: &mut Output);

    /// Bytes of memory that it holds.
    fn allocated_bytes(&self) -> usize;
}

/// A command that begins anew with each try.
pub(crate) struct Retry<F> {
    run: F,
    dialect: Dialect,
    operation: u16,
    hash: KeyHash,
    /// The long request whose values it shares.
    long_input: Option<Bytes>,
    allocated_bytes: usize,
    out: Output,
}

impl<F> Retry<F> {
    /// The command of this context, which `run` tries again. That holds so many bytes.
    pub(crate) fn new(local: &LocalContext<'_>, allocated_bytes: usize, run: F) -> Self {
        let LocalContext { ref worker, dialect, operation, hash, .. } = *local;
        let long_input = worker.long_input.clone();
        Self { run, dialect, operation, hash, long_input, allocated_bytes, out: Output::default() }
    }
}

impl<F: FnMut(&mut LocalContext<'_>) -> Result<(), Stop> + Send> Continuation for Retry<F> {
    fn resume(&mut self, worker: &mut WorkerContext) -> Result<(), Stop> {
        let Self { dialect, operation, hash, .. } = *self;
        let outer_input = std::mem::replace(&mut worker.long_input, self.long_input.clone());
        self.out = Output::default();
        // The only task of such a command would wait for subscribers, after its reply.
        let task = &mut None;
        let result =
            (self.run)(&mut LocalContext { worker, out: &mut self.out, dialect, operation, hash, task });
        worker.long_input = outer_input;
        result
    }

    fn is_single_step(&self) -> bool {
        true
    }

    fn answer(&mut self, out: &mut Output) {
        out.append(std::mem::take(&mut self.out));
    }

    fn allocated_bytes(&self) -> usize {
        self.allocated_bytes
    }
}
