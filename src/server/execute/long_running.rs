//! Commands that may take several turns.
//!
//! Invariant: between turns such a command owns all its data, and reports how much memory that takes. The worker
//! decides when it continues. The arguments do not change, and a long request is shared, not copied.

use crate::execute::engine::Engine;
use crate::net::output::Output;
use crate::session::Session;
use annulus_command::counted::operation_name;
use annulus_command::{CommandError, Dialect};
use annulus_value::budget::Progress;

/// A command that runs in parts.
pub(crate) trait LongCommand: Send {
    /// Continues until it is finished or the engine's budget is spent.
    fn resume(&mut self, engine: &mut Engine) -> Result<Progress, CommandError>;

    /// Whether it cannot continue before a helper has ended, which then wakes the worker.
    fn awaits_helper(&self) -> bool {
        false
    }

    /// Does what it does to the session of its client, when it is finished.
    fn change_session(&mut self, _session: &mut Session) {}

    /// Writes the reply when it is finished.
    fn answer(&mut self, out: &mut Output);

    /// Bytes of memory that it holds.
    fn held_bytes(&self) -> usize;
}

/// A command that was not finished when its turn ended.
pub(crate) struct Unfinished {
    pub(crate) work: Box<dyn LongCommand>,
    /// The protocol of the client.
    pub(crate) dialect: Dialect,
    /// The operation for the metrics.
    pub(crate) operation: u16,
    /// The arguments, truncated for the slow log.
    pub(crate) excerpt: Vec<Vec<u8>>,
    /// The total time of its parts.
    pub(crate) spent_ns: u64,
}

impl std::fmt::Debug for Unfinished {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_struct("Unfinished")
            .field("operation", &operation_name(usize::from(self.operation)))
            .finish_non_exhaustive()
    }
}

impl Unfinished {
    /// The rest of `work`, counted as `operation`.
    pub(crate) fn new(work: impl LongCommand + 'static, dialect: Dialect, operation: u16) -> Self {
        Self { work: Box::new(work), dialect, operation, excerpt: Vec::new(), spent_ns: 0 }
    }
}
