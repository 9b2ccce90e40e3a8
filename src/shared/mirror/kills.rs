//! The CLIENT KILL commands that a member of a mirror knows, and keeps for members that have missed them.
//!
//! Invariant: a kill has one entry however often it arrives, and concerns only connections that are older than it.
//! Entries are numbered in the order in which this node has learnt of them.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use crate::session::client_filter::ClientFilter;
use annulus_core::types::Timestamp;

/// How long a member keeps a CLIENT KILL for those who have missed it. One that names a user has no such limit.
const KILL_KEPT_FOR: Duration = Duration::from_secs(30);

/// Maximum number of kept kills that name a user, and of others.
const KILLS_KEPT_MAX: usize = 1024;

/// One command.
pub struct Kill {
    /// The same on all members.
    pub id: u64,
    pub filter: ClientFilter,
    /// When it ran, by this node's clock; negative if that was before this process started.
    ran_at_ns: i128,
    /// Whether it ran on this node, whose own connections a scatter-gather then closes.
    pub is_own: bool,
    /// How many connections each worker has closed, or for an own kill its followers.
    pub closed: Box<[AtomicU64]>,
    /// The workers that have not sent it yet, and the mux links whose answers are awaited.
    pub outstanding: AtomicUsize,
}

impl Kill {
    /// A kill that runs `now` on this node, or that has run `age_ns` earlier on another one.
    pub fn new(id: u64, filter: ClientFilter, now: Timestamp, age_ns: Option<u64>, workers: usize) -> Self {
        Self {
            id,
            filter,
            ran_at_ns: i128::from(now.0) - i128::from(age_ns.unwrap_or(0)),
            is_own: age_ns.is_none(),
            closed: (0..workers).map(|_| AtomicU64::new(0)).collect(),
            outstanding: AtomicUsize::new(workers),
        }
    }

    pub fn age_ns(&self, now: Timestamp) -> u64 {
        (i128::from(now.0) - self.ran_at_ns).clamp(0, u64::MAX.into()) as u64
    }

    /// Whether a connection that began at this time may have existed when the command ran.
    pub fn concerns(&self, connected_at: Timestamp) -> bool {
        i128::from(connected_at.0) <= self.ran_at_ns
    }
}

#[derive(Default)]
pub struct Kills {
    kept: Mutex<Vec<(u64, Arc<Kill>)>>,
    last: AtomicU64,
}

impl Kills {
    /// The number of the last entry.
    #[inline]
    pub fn last(&self) -> u64 {
        self.last.load(Ordering::Acquire)
    }

    /// Adds a kill unless it is known, and returns its entry.
    pub fn add(&self, kill: Kill, now: Timestamp) -> Arc<Kill> {
        let mut kept = self.kept.lock();
        if let Some((_, known)) = kept.iter().find(|(_, known)| known.id == kill.id) {
            return Arc::clone(known);
        }
        let kill = Arc::new(kill);
        kept.push((self.last.fetch_add(1, Ordering::AcqRel) + 1, Arc::clone(&kill)));
        kept.retain(|(_, it)| {
            it.filter.names_user() || Duration::from_nanos(it.age_ns(now)) <= KILL_KEPT_FOR
        });
        let alike = kept.iter().filter(|(_, it)| it.filter.names_user() == kill.filter.names_user());
        if alike.clone().count() > KILLS_KEPT_MAX {
            let oldest = alike.min_by_key(|(_, it)| it.ran_at_ns).map(|(number, _)| *number);
            kept.retain(|(number, _)| Some(*number) != oldest);
        }
        kill
    }

    /// The kept entries whose numbers are above `after`, up to `until`.
    pub fn between(&self, after: u64, until: u64) -> Vec<(u64, Arc<Kill>)> {
        if after >= until {
            return Vec::new();
        }
        self.kept.lock().iter().filter(|(number, _)| after < *number && *number <= until).cloned().collect()
    }
}
