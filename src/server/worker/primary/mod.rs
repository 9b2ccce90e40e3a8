//! The clients of a mirror's member: which of their requests need the primary, and how they get there.
//!
//! Invariant: a request that needs the primary runs only in a bound session, and sessions are bound only while the
//! worker's role is [`WorkerRole::Serves`]. Until then the request stays in its connection's input.
//!
//! ```text
//! unbound ─► needs the primary ─┬─ Serves ─────────► bound ─► closed when the role ends
//!                 ▲             ├─ Passes ─────────► passed on ─► closed when the primary changes
//!                 └── new role ─┴─ Waits, Drains ──► refused after a timeout
//! ```

mod gate;
mod roles;
mod waiting;

use crate::server::session::ConnectionId;
use crate::server::shared::mirror::WorkerRole;
use crate::types::Timestamp;

pub(super) use gate::Verdict;

const NEVER: Timestamp = Timestamp(u64::MAX);

/// What a worker knows of the primary, and its clients that depend on it.
pub(super) struct Primary {
    /// The role that the worker acts on, and the number of the change that brought it.
    role: WorkerRole,
    change: u64,
    /// Whether the worker has yet to report that it has carried out this change.
    is_adopting: bool,
    /// Whether commands of bound sessions may be under way.
    has_served: bool,
    /// The connections whose next request waits for a primary.
    waiting: Vec<ConnectionId>,
    /// When the worker attends to all this without an event.
    pub(super) next_at: Timestamp,
}

impl Default for Primary {
    fn default() -> Self {
        Self {
            role: WorkerRole::default(),
            change: 0,
            is_adopting: false,
            has_served: false,
            waiting: Vec::new(),
            next_at: NEVER,
        }
    }
}

impl Primary {
    /// Whether this worker may change the store on its own account.
    pub(super) fn serves(&self) -> bool {
        self.role == WorkerRole::Serves
    }

    fn attend_by(&mut self, at: Timestamp) {
        self.next_at = self.next_at.min(at);
    }
}
