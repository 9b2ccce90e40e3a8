//! The clients of a worker that block: makes their tries, and replies when one has found something or the time is over.
//!
//! Invariant: the connection waits meanwhile, and keeps its later requests. A wake-up leads to a try only after the
//! worker has polled its sockets again, so a client that has closed its connection before a push takes nothing.
//!
//! ```text
//! command ─► try ─┬─► reply
//!             ▲   └─► found nothing: the waiter stays at the key ─► timeout, CLIENT UNBLOCK or a closed connection
//!             └─────── wake-up, after a change of the key or a renewal ◄─┘
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;

use crate::execute::engine::Engine;
use crate::session::ConnectionId;
use annulus_core::types::Timestamp;
use annulus_program::wait::Wait;

/// A blocking command whose connection waits.
pub(crate) struct Parked {
    pub(super) client: ConnectionId,
    pub(super) wait: Box<Wait>,
    /// When the worker attends to it without an event.
    pub(super) timer: Option<Timestamp>,
    /// Whether it counts among the blocked clients.
    pub(super) is_counted: bool,
    /// Whether it has left the queues of its keys until its trunk has a lease. It keeps its rank.
    pub(super) is_passed_over: bool,
    /// When its last try began, and how long that took. The time between tries is no latency.
    pub(super) tried_at: Timestamp,
    pub(super) tried_ns: u64,
}

/// The blocking commands of a worker, by the ids of their sessions.
#[derive(Default)]
pub(crate) struct BlockedClients {
    pub(super) parked: BTreeMap<u64, Parked>,
    pub(super) timers: BTreeSet<(Timestamp, u64)>,
    /// No timer is earlier than this.
    pub(crate) next_at: Timestamp,
    /// Commands that have ended, until the proposers of their keys are told.
    #[expect(clippy::vec_box, reason = "they are boxed already")]
    pub(super) left: Vec<Box<Wait>>,
    /// When the waiters are renewed next, and when the node's waiters are checked for ended leases.
    pub(super) renewal_at: Timestamp,
    pub(super) expiry_at: Timestamp,
}

impl BlockedClients {
    pub(crate) fn is_empty(&self) -> bool {
        self.parked.is_empty()
    }

    /// Whether the command of this session only waits.
    pub(crate) fn is_at_rest(&self, session: u64) -> bool {
        self.parked.get(&session).is_some_and(|parked| parked.wait.is_at_rest())
    }

    /// Whether all commands only wait.
    pub(crate) fn are_at_rest(&self) -> bool {
        self.parked.values().all(|parked| parked.wait.is_at_rest())
    }

    /// Takes a command that ends.
    pub(super) fn remove(&mut self, engine: &Engine, session: u64) -> Option<Parked> {
        self.set_timer(session, None);
        let (parked, waiters) = (self.parked.remove(&session)?, &engine.shared.waiters);
        waiters.waited_keys.fetch_sub(parked.wait.key_count(), Ordering::Relaxed);
        waiters.blocked_clients.fetch_sub(parked.is_counted.into(), Ordering::Relaxed);
        Some(parked)
    }

    pub(super) fn set_timer(&mut self, session: u64, timer: Option<Timestamp>) {
        let Some(parked) = self.parked.get_mut(&session) else { return };
        if let Some(earlier) = std::mem::replace(&mut parked.timer, timer) {
            self.timers.remove(&(earlier, session));
        }
        if let Some(at) = timer {
            self.timers.insert((at, session));
            self.next_at = self.next_at.min(at);
        }
    }

    /// Has the worker attend to all its blocked clients in the next turn.
    pub(crate) fn stir_all(&mut self, engine: &Engine) {
        self.parked
            .keys()
            .copied()
            .collect::<Vec<_>>()
            .into_iter()
            .for_each(|session| self.stir(engine, session));
    }

    /// Has the worker attend to a client in the next turn, if it is blocked.
    #[cold]
    pub(crate) fn stir(&mut self, engine: &Engine, session: u64) {
        self.set_timer(session, Some(engine.now));
        // The worker then computes anew how long it may sleep.
        engine.publishing.set_due(true);
    }
}
