//! A session's part in MONITOR: whether it is a monitor, and whether its requests are shown to monitors.

use crate::session::Session;
use annulus_core::space::Space;
use annulus_program::Outcome;
use annulus_program::calls::Calls;

/// What the lines of one transaction have in common, so that a sample has all of them or none.
#[derive(Debug)]
pub struct ShownTransaction {
    /// The queued commands, which are shown when they have run.
    pub queued: Calls,
    /// The database in which the next queued command will run.
    pub database: Space,
}

/// What a session knows of monitors.
#[derive(Default, Debug)]
pub struct Monitoring {
    /// Whether the client has sent MONITOR, and no RESET since.
    pub is_monitor: bool,
    /// Whether the node has a monitor.
    is_monitored: bool,
    /// The transaction that is being queued, if its MULTI was shown.
    pub transaction: Option<Box<ShownTransaction>>,
}

impl Monitoring {
    /// Forgets the queued commands, unless this outcome of EXEC says that they have run.
    #[inline]
    pub fn record_exec(&mut self, outcome: Option<&Outcome>) {
        if let Some(transaction) = &mut self.transaction
            && !outcome.is_some_and(|it| it.reply.starts_with(b"*") && !it.reply.starts_with(b"*-"))
        {
            transaction.queued = Calls::new(transaction.queued.lot);
        }
    }
}

impl Session {
    /// Whether its requests are shown to monitors. Such a session is not plain, so a plain one tests nothing.
    #[inline]
    pub const fn is_monitored(&self) -> bool {
        self.monitoring.is_monitored
    }

    pub fn set_monitored(&mut self, is_monitored: bool) {
        self.monitoring.is_monitored = is_monitored;
        self.monitoring.transaction.take_if(|_| !is_monitored);
        self.update_observed();
    }
}
