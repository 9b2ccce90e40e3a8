//! What a worker keeps about users and logins.

use crate::session::ConnectionId;
use annulus_command::{CommandError, Dialect};
use annulus_core::types::Timestamp;

/// A delayed error.
pub(crate) struct Denied {
    pub(crate) at: Timestamp,
    pub(crate) client: ConnectionId,
    pub(crate) dialect: Dialect,
    pub(crate) error: CommandError,
}

#[derive(Default)]
pub(crate) struct WorkerUsers {
    /// The version of the users that the sessions have.
    pub(super) version: u64,
    pub(crate) denied: Vec<Denied>,
}

impl WorkerUsers {
    /// Has all sessions reviewed before the next request runs, because one may have missed the last review.
    pub(crate) const fn review_again(&mut self) {
        self.version = u64::MAX;
    }
}
