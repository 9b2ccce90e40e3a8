//! What the workers of a stage share, and what they report.
//!
//! Invariant: a request belongs to the measurement if it was due within it, whenever its reply comes.

use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::load::connection::Broken;
use crate::load::counters::{Counters, Shape};
use crate::load::disturb::Windows;
use crate::load::greeting::Unwelcome;
use crate::load::plan::Plan;
use crate::load::served::Served;

/// Parameters of a stage, shared by all workers.
pub(crate) struct Stage<'a> {
    pub(crate) plan: Plan,
    pub(crate) shape: Shape,
    /// Start of the measurement, after the warm-up.
    pub(crate) count_from: Instant,
    /// End of the measurement; `None` if the plan ends by itself.
    pub(crate) until: Option<Instant>,
    /// For how long an open loop may go on beyond its end, while the server is behind.
    pub(crate) overrun: Duration,
    /// Length of the intervals in which counters are reported.
    pub(crate) interval: Duration,
    /// Set to end the stage early.
    pub(crate) enough: &'a AtomicBool,
    /// The time of the last successful reply.
    pub(crate) served: &'a Served,
    /// The disturbances, if this stage has any.
    pub(crate) windows: Option<&'a Arc<Windows>>,
    /// Unused counters, for reuse.
    pub(crate) spares: &'a Mutex<Vec<Counters>>,
}

/// Messages from a running worker.
pub(crate) enum WorkerMessage {
    /// Counters of one interval.
    Interval { worker: usize, number: u32, counters: Counters },
    /// The worker has stopped sending `at` this time, and has waited for replies until `drained_at`.
    Ended { worker: usize, at: Instant, drained_at: Instant, failed: Option<Failed> },
}

/// Why a worker had to stop.
#[derive(Debug)]
pub(crate) enum Failed {
    /// A connection to the server with this index was lost.
    Target(usize, Broken),
    /// The server with this index has stayed away for the reply timeout, and may have been the last one.
    Away { target: usize, why: String, is_last: bool },
    /// No connection could be opened in the place of a spent one, or to a new shard.
    Unwelcome(Unwelcome),
    /// The event loop failed.
    Loop(io::Error),
}

/// A lost connection, with `--keep-going`.
#[derive(Debug)]
pub(crate) struct Loss {
    pub(crate) target: usize,
    pub(crate) reason: Broken,
    /// Number of requests without a reply.
    pub(crate) requests: usize,
    pub(crate) is_in_preload: bool,
}

/// The measurement of a stage, as one worker sees it.
pub(crate) struct Measurement {
    from: Instant,
    is_open: bool,
    /// Its end, once that has come.
    until: Option<Instant>,
    /// The shortest latency before the end.
    least_latency: Option<Duration>,
    pub(crate) windows: Option<Arc<Windows>>,
}

impl Measurement {
    pub(crate) const fn new(from: Instant, is_open: bool) -> Self {
        Self { from, is_open, until: None, least_latency: None, windows: None }
    }

    pub(crate) const fn end(&mut self, at: Instant) {
        self.until = Some(at);
    }

    /// Whether a server that has taken this time for the outstanding requests is not behind.
    pub(crate) fn is_usual(&self, time: Duration) -> bool {
        time <= Duration::from_millis(1) + 2 * self.least_latency.unwrap_or_default()
    }

    /// Whether a request that was due at this time counts.
    #[inline]
    pub(crate) fn counts(&self, due: Instant) -> bool {
        due >= self.from
    }

    /// Notes a reply at `now`, and returns the share of it that is too late to count toward the rate.
    ///
    /// In an open loop, a server that keeps up, but is 100 ms away, answers the last requests 100 ms after the end.
    /// Only replies that come later than its shortest latency explains are a backlog. In a closed loop, a request has
    /// kept its connection from sending others, so only its time before the end counts.
    #[inline]
    pub(crate) fn overdue_share(&mut self, latency: Duration, now: Instant) -> f64 {
        match self.until {
            Some(until) if self.is_open => {
                return (now > until + self.least_latency.unwrap_or_default()).into();
            }
            Some(until) => return (now - until).div_duration_f64(latency).min(1.0),
            None => {}
        }
        self.least_latency = Some(self.least_latency.map_or(latency, |least| least.min(latency)));
        0.0
    }
}
