//! What a run of transactions has shown, for people and as JSON.

use std::fmt;

use serde::{Deserialize, Serialize};

/// What only runs of transactions measure.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Figures {
    /// Transactions on lists, of any outcome, whose order was checked.
    pub(crate) ordered: u64,
    /// Transfers and audits that were done.
    pub(crate) transfers: u64,
    pub(crate) audits: u64,
    /// The longest time for which a key was not served.
    pub(crate) unserved_ms: u64,
    /// The same from the moment at which a node was killed, if one was.
    pub(crate) unserved_after_kill_ms: Option<u64>,
    /// The fewest transactions, and the fewest transfers in a loop with `WATCH`, that any client has finished.
    pub(crate) client_done_min: u64,
    pub(crate) client_watch_loops_min: u64,
    /// What could not be verified.
    pub(crate) doubts: Vec<String>,
}

impl Figures {
    /// The figures of two runs together.
    pub(crate) fn and(self, other: Self) -> Self {
        Self {
            ordered: self.ordered + other.ordered,
            transfers: self.transfers + other.transfers,
            audits: self.audits + other.audits,
            unserved_ms: self.unserved_ms.max(other.unserved_ms),
            unserved_after_kill_ms: self.unserved_after_kill_ms.max(other.unserved_after_kill_ms),
            client_done_min: self.client_done_min.min(other.client_done_min),
            client_watch_loops_min: self.client_watch_loops_min.min(other.client_watch_loops_min),
            doubts: [self.doubts, other.doubts].concat(),
        }
    }
}

impl fmt::Display for Figures {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { ordered, transfers, audits, unserved_ms, client_done_min, client_watch_loops_min, .. } =
            self;
        writeln!(
            formatter,
            "{ordered} transactions checked for their order, {transfers} transfers, {audits} audits"
        )?;
        write!(formatter, "longest time for which a key was not served: {unserved_ms} ms")?;
        if let Some(ms) = self.unserved_after_kill_ms {
            write!(formatter, ", and {ms} ms after a kill")?;
        }
        write!(
            formatter,
            "\nleast progress of a client: {client_done_min} transactions, {client_watch_loops_min} loops with WATCH"
        )
    }
}
