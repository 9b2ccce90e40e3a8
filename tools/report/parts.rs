//! The parts of a report that belong to a run on several load machines: one machine's result, and the merged one.
//!
//! Invariant: a histogram is in HdrHistogram's compressed V2 format, in Base64, and counts nanoseconds. This module
//! only defines the format.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Latency;

/// A part that begins so much after the agreed time is late.
pub const LATE_MS: f64 = 100.0;

/// What one generator of `--part` adds to its report, so that `merge` can join it with the others.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RunPart {
    /// Its number, from 1.
    pub number: usize,
    /// Number of all parts.
    pub count: usize,
    /// The agreed time, in UTC.
    pub start_at: String,
    /// By how much it began after that time, by its own clock.
    pub late_ms: f64,
    /// By how much its clock was behind that of the first server, if that server has told its time.
    pub clock_behind_ms: Option<f64>,
    /// The settings that all parts of a run have in common, by name.
    pub settings: BTreeMap<String, String>,
    /// Length of the intervals of its series.
    pub interval_ms: f64,
    /// Its counters; absent if it has failed before the measurement.
    pub counters: Option<SavedCounters>,
}

/// The counters of a phase, in a form that can be added to others.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SavedCounters {
    /// Names of the operations.
    pub operations: Vec<String>,
    /// The replies by server, and then by operation.
    pub replies: Vec<SavedReplies>,
    /// Requests that were never sent.
    pub unsent: Option<SavedReplies>,
    /// Histogram of the times from sending a request to its reply, in an open loop.
    pub service: Option<String>,
    /// Number of scheduled requests.
    pub due: u64,
    /// Number of those that were sent late or not at all.
    pub sent_late: u64,
    /// The longest such delay.
    pub late_ns_max: u64,
    /// Number of reads that returned replies.
    pub reads: u64,
    /// The sum of the times for which replies waited for the generator.
    pub unread_ns: u64,
}

/// The replies of one server to one operation.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SavedReplies {
    /// Numbers of hits, misses, successful writes and errors.
    pub outcomes: [u64; 4],
    /// Replies that came too late to count toward the rate.
    pub overdue: f64,
    /// Requests without a reply.
    pub unanswered: u64,
    /// Histogram of the latencies.
    pub latency: String,
    /// Histogram of the latencies of error replies, if there were any.
    pub error_latency: Option<String>,
}

/// The parts of which a merged report consists.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Merged {
    /// The agreed time, in UTC.
    pub start_at: String,
    /// The numbers of the parts without a result.
    pub missing: Vec<usize>,
    /// The other parts, in order.
    pub parts: Vec<MergedPart>,
}

/// The summary of a part in a merged report.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct MergedPart {
    /// Its number, from 1.
    pub number: usize,
    /// Host name of its machine.
    pub host: String,
    /// By how much it began after the agreed time, by the clock of the part whose clock is furthest ahead.
    pub late_ms: f64,
    /// The share of that time by which its clock was behind.
    pub clock_behind_ms: f64,
    /// Number of its replies.
    pub operations: u64,
    /// Its replies per second.
    pub operations_per_second: f64,
    /// Its latency.
    pub latency_us: Latency,
    /// Requests that it sent late or not at all.
    pub sent_late: u64,
    /// Its longest time without a successful reply.
    pub longest_gap_ms: f64,
    /// Why it ended early, if it did.
    pub failure: Option<String>,
}

impl Merged {
    /// Number of all parts of the run.
    #[must_use]
    pub const fn count(&self) -> usize {
        self.missing.len() + self.parts.len()
    }
}
