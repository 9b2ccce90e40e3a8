//! Where a node's threads run, and how it treats its memory, for the sake of latency.
//!
//! Invariant: it holds what was decided for one machine, not what was asked for. The default changes nothing.

use crate::node::CoreList;

/// The cores of a node's threads.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Pinning {
    /// One core for each worker, in the order of the workers.
    pub workers: CoreList,
    /// The cores of all other threads; those of the workers if no further one is allowed.
    pub others: CoreList,
    /// Whether the operator has named the cores. Otherwise a worker leaves a core that turns out to be shared.
    pub is_fixed: bool,
}

impl Pinning {
    /// Whether the other threads keep off the cores of the workers.
    #[must_use]
    pub fn has_spare_cores(&self) -> bool {
        self.workers != self.others
    }

    /// The cores of the workers and those of the other threads, as INFO and the log show them.
    #[must_use]
    pub fn shown(pinning: Option<&Self>) -> [String; 2] {
        match pinning {
            Some(pinning) => [&pinning.workers, &pinning.others].map(ToString::to_string),
            None => ["any", "any"].map(String::from),
        }
    }
}

/// The measures for low latency that are in force, apart from the time of polling.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct LatencyConfig {
    /// Whether `--low-latency` was given. A thread that polls then yields its core to others.
    pub is_low_latency: bool,
    /// `None` leaves all threads to the scheduler.
    pub pinning: Option<Pinning>,
    /// Whether pages are locked when they are first touched.
    pub locks_memory: bool,
    /// Whether a thread touches memory before writes need it.
    pub touches_ahead: bool,
    /// The names of the measures that `--low-latency` has left out.
    pub left_out: Vec<&'static str>,
    /// Why it has left them out, and what to do.
    pub warnings: Vec<String>,
}
