//! What the command line tells a node about the queue of its log. An embedded node has no such queue, and always room.
//!
//! Invariant: the queue drops no line with the name [`AUDIT_OF_CHANGE`], so the node must stop causing such lines while
//! there is no room.

use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};

/// The name of the events that audit a change.
pub const AUDIT_OF_CHANGE: &str = "audit of a change";

/// How much room the queue has for the audit lines of changes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum AuditRoom {
    /// No request waits.
    #[default]
    Enough,
    /// Requests that are known to cause such a line wait.
    Full,
    /// Scripts have caused many more, so all scripts that may write wait too.
    Overfull,
}

static ROOM: AtomicU8 = AtomicU8::new(AuditRoom::Enough as u8);
static DROPPED_LINES: AtomicU64 = AtomicU64::new(0);

/// Tells the workers, which notice it at their next housekeeping.
pub fn set_audit_room(room: AuditRoom) {
    ROOM.store(room as u8, Ordering::Relaxed);
}

pub fn audit_room() -> AuditRoom {
    [AuditRoom::Enough, AuditRoom::Full, AuditRoom::Overfull][usize::from(ROOM.load(Ordering::Relaxed))]
}

/// Counts a line that had no room in the queue, or could not be written.
pub fn count_dropped_line() {
    DROPPED_LINES.fetch_add(1, Ordering::Relaxed);
}

pub fn dropped_lines() -> u64 {
    DROPPED_LINES.load(Ordering::Relaxed)
}
