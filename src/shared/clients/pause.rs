//! The state of CLIENT PAUSE on this node, and of the pause of changes for which the log has no room.
//!
//! Invariant: after each change, every worker reviews its sessions before it runs another request. Only the sessions
//! of a node with a pause look at this state, so other requests pay nothing for it. Without a pause no worker takes a
//! lock here, so none waits for another that has lost its core.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use crossbeam::atomic::AtomicCell;
use parking_lot::{Mutex, MutexGuard};

use annulus_core::types::Timestamp;
use annulus_machine::log_queue::{AuditRoom, audit_room};
use annulus_protocol::config::HOLD_INTERVAL;
use annulus_protocol::message::trace::Culprit;

/// The requests that wait. The later variant includes the earlier one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Paused {
    Writes,
    All,
}

/// The pause of a node.
#[derive(Default)]
pub struct ClientPause {
    /// What waits, and until when.
    state: Mutex<Option<(Paused, Timestamp)>>,
    /// Whether there is such a state. It changes under that lock.
    is_set: AtomicBool,
    /// Who has begun it. It is locked after `state`.
    culprit: Mutex<Option<Arc<Culprit>>>,
    /// The room in the log, as the workers were last told.
    audit_room: AtomicCell<AuditRoom>,
    /// Number of the connections that wait.
    pub waiting: AtomicU64,
    /// The time from which a backup may hold writes again, in nanoseconds since the start.
    holds_from_ns: AtomicU64,
}

impl ClientPause {
    fn state_if_set(&self) -> Option<MutexGuard<'_, Option<(Paused, Timestamp)>>> {
        self.is_set.load(Ordering::SeqCst).then(|| self.state.lock())
    }

    /// Whether sessions must look at the pause. Its time may be over.
    pub fn is_present(&self) -> bool {
        self.audit_room() != AuditRoom::Enough || self.is_set.load(Ordering::SeqCst)
    }

    pub fn audit_room(&self) -> AuditRoom {
        self.audit_room.load()
    }

    /// Takes over the present room in the log; returns whether it has changed. If two workers race, the next call
    /// corrects the result.
    pub(crate) fn adopt_audit_room(&self) -> bool {
        let present = audit_room();
        self.audit_room.swap(present) != present
    }

    /// What waits at `now`, and until when.
    pub fn at(&self, now: Timestamp) -> Option<(Paused, Timestamp)> {
        self.state_if_set()?.filter(|(_, until)| now < *until)
    }

    /// The command that has begun the present pause. A request asks when it begins to wait, because the pause has ended
    /// when it goes on.
    pub fn culprit(&self) -> Option<Arc<Culprit>> {
        self.culprit.lock().clone()
    }

    pub fn waiting(&self) -> u64 {
        self.waiting.load(Ordering::Relaxed)
    }

    /// Whether a backup may hold writes now; if so, the next one must wait. It needs only the right to read.
    pub fn may_hold(&self, now: Timestamp) -> bool {
        let next = |from| (now.0 >= from).then(|| now.after(HOLD_INTERVAL).0);
        self.holds_from_ns.try_update(Ordering::Relaxed, Ordering::Relaxed, next).is_ok()
    }

    /// Begins a pause. As in Valkey, one that is on becomes neither shorter nor weaker.
    pub(crate) fn begin(&self, now: Timestamp, paused: Paused, until: Timestamp, culprit: Culprit) {
        let mut state = self.state.lock();
        if state.is_none_or(|(_, until)| until <= now) {
            *self.culprit.lock() = Some(Arc::new(culprit));
        }
        let (earlier, earlier_until) = state.filter(|(_, until)| now < *until).unwrap_or((paused, until));
        *state = Some((paused.max(earlier), until.max(earlier_until)));
        self.is_set.store(true, Ordering::SeqCst);
    }

    /// Ends the pause if it lasts no longer than until `time`; returns whether it has.
    pub(crate) fn end_by(&self, time: Timestamp) -> bool {
        let Some(mut state) = self.state_if_set() else { return false };
        let has_ended = state.take_if(|(_, until)| *until <= time).is_some();
        if has_ended {
            self.is_set.store(false, Ordering::SeqCst);
            *self.culprit.lock() = None;
        }
        has_ended
    }
}
