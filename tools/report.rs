//! The JSON report of a run.
//!
//! Invariant: units are part of the names. The report of a failed run contains the reason in `failure` and everything
//! that was counted before. This module only defines the format.

mod against;
mod explanation;
mod parts;
mod verification;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub use against::{Against, ComparedReplies, Finding, Paired, PairedFigure, Pooled, ReplyDifference};
pub use explanation::{
    CauseGroup, Explanation, HeldBy, HotKey, NodeEvent, RequestGroup, SlowRequest, Stages,
};
pub use parts::{LATE_MS, Merged, MergedPart, RunPart, SavedCounters, SavedReplies};
pub(crate) use verification::EXAMPLES_MAX;
pub use verification::Verification;

/// Time, machine and command line of a run.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Environment {
    /// Start time in UTC.
    pub began_at: String,
    /// Duration of the whole run, including preloading.
    pub seconds: f64,
    /// Host name of the generator's machine.
    pub host: String,
    /// Kernel of that machine.
    pub kernel: String,
    /// Number of cores that the generator may use.
    pub cores: usize,
    /// Version of the generator.
    pub generator: String,
    /// Names and versions of the servers, if they report them.
    pub servers: Vec<String>,
    /// What the servers save, if they report it: `none`, `interval` or `always`, or the settings of a Redis.
    #[serde(default)]
    pub durability: Vec<String>,
    /// Command line of the generator.
    pub arguments: Vec<String>,
}

/// The report of a run.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Report {
    /// Name of the result in comparisons.
    #[serde(default)]
    pub label: String,
    /// Time, machine and command line.
    #[serde(default)]
    pub environment: Environment,
    /// The settings of the load.
    pub load: LoadSettings,
    /// The preload phase, if there was one.
    pub preload: Option<Phase>,
    /// The measured phase; absent after `--preload-only` or if the run failed earlier.
    pub measured: Option<Phase>,
    /// The search for the highest rate, if there was one; `measured` is then the step with the rate that was found.
    #[serde(default)]
    pub search: Option<SearchReport>,
    /// The objectives, and whether the measured phase met them; absent without any.
    #[serde(default)]
    pub objectives: Option<Objectives>,
    /// Facts about the recording of `--replay`.
    #[serde(default)]
    pub replay: Option<ReplayReport>,
    /// The comparison with the servers of `--against`, and their results; the other fields are then those of A.
    #[serde(default)]
    pub against: Option<Against>,
    /// With `--against` and `--disturb`, the run in which this side has met the disturbances.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disturbed: Option<Box<Report>>,
    /// What `--verify` has found.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verification: Option<Verification>,
    /// Without `--verify`, the reads that missed keys which the run had set, on servers that show no eviction.
    #[serde(default)]
    pub unexplained_misses: u64,
    /// With `--part`, what `merge` needs. `load` is then that of the whole run, and the results are the part's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub part: Option<RunPart>,
    /// The parts of a report that `merge` has made.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub merged: Option<Merged>,
    /// Lost connections of a run with `--keep-going`.
    #[serde(default)]
    pub losses: Vec<TargetLoss>,
    /// Whether a signal ended the run.
    #[serde(default)]
    pub interrupted: bool,
    /// Why the run ended early or its results are not reliable; otherwise absent.
    pub failure: Option<String>,
}

/// The settings of a load.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct LoadSettings {
    /// Address of the server, or of several, separated by commas.
    pub target: String,
    /// Protocol.
    pub protocol: String,
    /// Whether the connections use TLS.
    #[serde(default)]
    pub tls: bool,
    /// The consistency level of `--level`.
    #[serde(default)]
    pub level: Option<String>,
    /// The number of replicas of `--wait`.
    #[serde(default)]
    pub wait: Option<u8>,
    /// Number of connections.
    pub connections: usize,
    /// Number of threads that share the connections.
    #[serde(default)]
    pub threads: usize,
    /// Maximum number of outstanding requests per connection.
    pub pipeline: usize,
    /// When a connection sends requests: `batch` or `window`.
    pub send: String,
    /// Number of keys, starting at `first_key`.
    pub keys: u64,
    /// Index of the first key.
    pub first_key: u64,
    /// Length of each key, in bytes.
    pub key_bytes: usize,
    /// Lengths of the values, in the format of `--value-bytes`.
    pub value_bytes: String,
    /// Operations and their percentages.
    pub mix: String,
    /// Distribution of keys.
    pub distribution: String,
    /// Seed of the random numbers.
    pub seed: u64,
    /// Requests per second in an open loop, or their mean; absent in a closed loop and in a replay.
    #[serde(default)]
    pub rate_per_second: Option<f64>,
    /// The ramps, steps and bursts of the rate; absent if it is steady.
    #[serde(default)]
    pub rates: Option<String>,
    /// The speed of a replay, such as `2x` or `max`. Its keys and values are then those of the recording.
    #[serde(default)]
    pub replay_speed: Option<String>,
    /// Distribution of the intervals between requests.
    #[serde(default)]
    pub arrivals: Option<String>,
    /// Gets per second of the probe; absent without a probe.
    #[serde(default)]
    pub probes_per_second: Option<f64>,
    /// Whether the connections speak RESP3.
    #[serde(default)]
    pub resp3: bool,
    /// The number of operations after which a connection is replaced, if it is.
    #[serde(default)]
    pub reconnect_every: Option<u32>,
}

/// The result of a phase: of the requests that were due within it, whenever they were answered.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Phase {
    /// Number of replies, including errors.
    pub operations: u64,
    /// Operations whose reads all found something.
    pub hits: u64,
    /// Operations with a read that found nothing; with memcached also deletes of missing keys.
    pub misses: u64,
    /// Successful writes.
    pub stored: u64,
    /// Error replies.
    pub errors: u64,
    /// Requests that got no reply, because their connection was lost, they were never sent, or the run was aborted.
    #[serde(default)]
    pub unanswered: u64,
    /// Duration of the phase.
    pub duration_ms: f64,
    /// Replies per second, without a backlog that was answered after the phase.
    pub operations_per_second: f64,
    /// Mean number of replies per read from a socket. It also tells how many requests arrive at the server together.
    pub replies_per_read: f64,
    /// Latency from sending a request to its reply; in an open loop, from its scheduled time. Unanswered requests
    /// are included with their ages, and error replies are not.
    pub latency_us: Latency,
    /// The least part of the mean latency in which the generator had got replies, and was busy with these or others.
    #[serde(default)]
    pub generator_latency_us: f64,
    /// What the consumers of `--consume` have received.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delivery: Option<Delivery>,
    /// What has happened beside the load, with `--disturb`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub disturbances: Vec<Disturbed>,
    /// Latency of error replies; absent without any.
    #[serde(default)]
    pub error_latency_us: Option<Latency>,
    /// Where the time went; only with `--explain`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub explanation: Option<Explanation>,
    /// The result per operation.
    #[serde(default)]
    pub by_operation: Vec<Part>,
    /// The result per server; empty if there is only one.
    #[serde(default)]
    pub by_target: Vec<Part>,
    /// The result of the probe.
    #[serde(default)]
    pub probe: Option<Probe>,
    /// Further results of an open loop.
    #[serde(default)]
    pub open_loop: Option<OpenLoop>,
    /// The latency distribution: pairs of a quantile and its latency in microseconds.
    #[serde(default)]
    pub percentiles_us: Vec<(f64, f64)>,
    /// The result per interval.
    #[serde(default)]
    pub series: Vec<Slice>,
    /// The longest time without a successful reply on any connection.
    #[serde(default)]
    pub longest_gap_ms: f64,
    /// The long times in which requests waited or failed, and none succeeded.
    #[serde(default)]
    pub outages: Vec<Outage>,
    /// With `--cluster`, the long times in which a shard had no primary that served, while the others may have.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub shard_outages: Vec<ShardOutage>,
    /// The times in which a thread of the generator did not look at its sockets. The latencies include them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub generator_pauses: Vec<Outage>,
    /// CPU time of the servers per operation; absent without `--server-pid`.
    pub server_cpu_us_per_operation: Option<f64>,
    /// CPU time of the generator per operation.
    pub generator_cpu_us_per_operation: f64,
}

/// The result for one operation or one server.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Part {
    /// Name of the operation or server.
    pub name: String,
    /// Number of replies, including errors.
    pub operations: u64,
    /// Operations whose reads all found something.
    pub hits: u64,
    /// The length of their replies together; absent without any, in merged reports and in those of earlier versions.
    #[serde(default)]
    pub hit_bytes: Option<u64>,
    /// Operations with a read that found nothing.
    pub misses: u64,
    /// Successful writes.
    pub stored: u64,
    /// Error replies.
    pub errors: u64,
    /// Requests that got no reply, because their connection was lost, they were never sent, or the run was aborted.
    #[serde(default)]
    pub unanswered: u64,
    /// Replies per second.
    pub operations_per_second: f64,
    /// Latency, without error replies.
    pub latency_us: Latency,
    /// Latency of error replies; absent without any.
    #[serde(default)]
    pub error_latency_us: Option<Latency>,
}

/// The result of the probe, which sends one get at a time over a separate connection.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Probe {
    /// Number of replies, including errors.
    pub operations: u64,
    /// Error replies.
    pub errors: u64,
    /// Requests that got no reply, because their connection was lost, they were never sent, or the run was aborted.
    #[serde(default)]
    pub unanswered: u64,
    /// Latency from the scheduled time of a get.
    pub latency_us: Latency,
    /// Latency from sending it.
    pub service_us: Latency,
}

/// The messages that have gone from producers to consumers.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Delivery {
    /// Number of successful operations with a `{time}`.
    pub produced: u64,
    /// Number of times that consumers have received. Each subscriber of a channel receives each.
    pub received: u64,
    /// Number of times that they should have; 0 in the reports of earlier versions.
    #[serde(default)]
    pub expected: u64,
    /// Latency from the scheduled time of the producer's request to the consumer's reply.
    pub latency_us: Latency,
}

/// A disturbance, and the requests that it has met.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Disturbed {
    /// Its name.
    pub name: String,
    /// When it began, since the start of the measurement; absent if it did not.
    pub at_ms: Option<f64>,
    /// How long it took; absent if it did not end.
    pub duration_ms: Option<f64>,
    /// Latency of the successful requests that were due or under way meanwhile.
    pub latency_us: Latency,
    /// Why it was not carried out in full.
    pub failure: Option<String>,
}

/// Lost connections to one server.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TargetLoss {
    /// Address of the server.
    pub target: String,
    /// Number of lost connections.
    pub connections: usize,
    /// Number of those that were lost during the preload, which may therefore lack keys.
    #[serde(default)]
    pub in_preload: usize,
    /// Number of successful reconnections.
    #[serde(default)]
    pub reconnected: usize,
    /// Requests without a reply.
    pub requests: usize,
    /// Reason for the first lost connection.
    pub reason: String,
}

impl TargetLoss {
    /// One entry for each server of these `losses`.
    pub(crate) fn summed<'a>(losses: impl IntoIterator<Item = &'a Self>) -> Vec<Self> {
        let mut sums: Vec<Self> = Vec::new();
        for loss in losses {
            let Some(sum) = sums.iter_mut().find(|sum| sum.target == loss.target) else {
                sums.push(loss.clone());
                continue;
            };
            sum.connections = sum.connections.saturating_add(loss.connections);
            sum.in_preload = sum.in_preload.saturating_add(loss.in_preload);
            sum.reconnected = sum.reconnected.saturating_add(loss.reconnected);
            sum.requests = sum.requests.saturating_add(loss.requests);
        }
        sums
    }
}

/// Facts about the part of a recording that was read.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ReplayReport {
    /// `monitor` or `twitter`.
    pub format: String,
    /// Numbers of the commands that were not sent, by their kind.
    pub skipped: BTreeMap<String, u64>,
    /// Number of commands that MONITOR has dropped from the recording.
    pub missing: u64,
    /// Whether there were more clients than connections.
    pub shared_connections: bool,
    /// Whether the recording has clients of a Unix socket, which it does not tell apart.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unix_clients: bool,
    /// The scripts and functions without a text, each with the number of the calls that its commands have stood in for.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub stand_ins: BTreeMap<String, u64>,
    /// The keys that were restored first, if the recording has any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshot: Option<SnapshotReport>,
}

/// The keys at the start of a recording.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SnapshotReport {
    /// The name and the release of the server that was recorded.
    pub server: String,
    /// Number of the keys that were restored.
    pub keys: u64,
    /// Numbers of the others, by the reason.
    pub keys_left_out: BTreeMap<String, u64>,
}

/// The objectives of a phase, and whether it met them.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Objectives {
    /// Whether all were met.
    pub met: bool,
    /// The limits of percentiles.
    pub latencies: Vec<LatencyObjective>,
    /// The limit of errors.
    pub errors: Option<ErrorObjective>,
}

/// The limit of a percentile.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LatencyObjective {
    /// The percentile, such as `p99`.
    pub percentile: String,
    /// Its limit.
    pub limit_us: f64,
    /// Its latency; absent if no request has one.
    pub latency_us: Option<f64>,
    /// Whether the latency is within the limit.
    pub met: bool,
    /// Whether the slowest request stands for the percentile, because there are too few.
    pub by_maximum: bool,
    /// Whether the generator's own lateness is a large part of the latency.
    pub discredited: bool,
}

/// The limit of error replies and unanswered requests.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ErrorObjective {
    /// The limit, such as `10` or `0.1%`.
    pub limit: String,
    /// The number that it allows.
    pub allowed: u64,
    /// The number that occurred.
    pub errors: u64,
    /// Whether there were requests, and no more errors than allowed.
    pub met: bool,
    /// The first error reply.
    pub first: Option<String>,
}

/// The result of a search for the highest rate.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SearchReport {
    /// The latency objective.
    pub bounds: Vec<Bound>,
    /// Precision of the search, relative to the rate.
    pub precision: f64,
    /// The steps in order.
    pub steps: Vec<Step>,
    /// The highest rate that met the objective; absent if none did.
    pub found_per_second: Option<f64>,
    /// The mean rate of a recording, as it was recorded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recorded_per_second: Option<f64>,
    /// How many times that rate has met the objective.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub found_speed: Option<f64>,
}

/// The maximum latency of one percentile.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Bound {
    /// The percentile, such as `p99`.
    pub percentile: String,
    /// The maximum latency in microseconds.
    pub latency_us: f64,
}

/// A step of the search.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Step {
    /// Requests per second.
    pub rate_per_second: f64,
    /// The result of the step.
    pub verdict: Verdict,
    /// Replies per second.
    pub operations_per_second: f64,
    /// Latency.
    pub latency_us: Latency,
    /// Requests that got no reply, because their connection was lost, they were never sent, or the run was aborted.
    #[serde(default)]
    pub unanswered: u64,
    /// Fraction of the requests that the generator sent late.
    pub sent_late: f64,
    /// Whether the step was ended early because its result was certain.
    pub cut_short: bool,
    /// The keys, connections or messages that the servers have lost in it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fault: Option<String>,
    /// Each objective, and whether the step met it.
    #[serde(default)]
    pub objectives: Option<Objectives>,
}

/// The result of a step of a search.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Verdict {
    /// Latencies met the objective, and the server kept up with the rate.
    Met,
    /// They did not, or the server did not keep up.
    Missed,
    /// The run ended before the result was known.
    Unfinished,
}

/// Maximum fraction of requests sent late. Above it, the generator is assumed to be the bottleneck.
const LATE_SHARE_MAX: f64 = 0.01;
/// Lateness discredits a percentile if it adds more than this many microseconds, and more than this fraction of it.
const LATENESS_US_MAX: f64 = 100.0;
const LATENESS_SHARE_MAX: f64 = 0.2;

impl Phase {
    /// The percentiles of which the generator's own lateness is a large part, such as `p99`.
    #[must_use]
    pub fn discredited(&self) -> Vec<&'static str> {
        let Some(open) = &self.open_loop else { return Vec::new() };
        let pairs = self.latency_us.named().into_iter().zip(open.service_us.named());
        let is_large =
            |us: f64, service_us: f64| us - service_us > LATENESS_US_MAX.max(LATENESS_SHARE_MAX * us);
        // The requests of an outage cannot be sent, and as many again may queue behind them. That is the server's.
        let outages = || self.outages.iter().map(|outage| outage.duration_ms);
        let share_in_outages = 2.0 * outages().sum::<f64>() / self.duration_ms;
        let longest_outage_us = outages().fold(0.0, f64::max) * 1e3;
        let excused_us =
            |quantile: f64| if 1.0 - quantile < share_in_outages { longest_outage_us } else { 0.0 };
        (pairs.zip(PERCENTILES))
            .filter(|(((_, us), (_, service_us)), (_, quantile))| {
                is_large(*us, service_us + excused_us(*quantile))
            })
            .map(|(_, (name, _))| name)
            .collect()
    }

    /// Whether the generator was late so often and by so much that it discredits p50, p90 or p99.
    #[must_use]
    pub fn is_late(&self) -> bool {
        self.open_loop.is_some_and(|open| open.is_late())
            && self.discredited().iter().any(|name| ["p50", "p90", "p99"].contains(name))
    }
}

impl Latency {
    /// The percentiles with their names.
    pub(crate) const fn named(&self) -> [(&'static str, f64); 5] {
        [
            ("p50", self.p50),
            ("p90", self.p90),
            ("p99", self.p99),
            ("p99.9", self.p99_9),
            ("p99.99", self.p99_99),
        ]
    }
}

impl Step {
    /// Whether the generator's own lateness is a large part of a percentile that exceeds its limit.
    #[must_use]
    pub fn is_late(&self) -> bool {
        self.objectives.as_ref().map_or(self.sent_late > LATE_SHARE_MAX, |objectives| {
            objectives.latencies.iter().any(|latency| latency.discredited && !latency.met)
        })
    }
}

impl OpenLoop {
    /// Fraction of the scheduled requests that the generator sent late or not at all.
    #[must_use]
    pub fn late_share(&self) -> f64 {
        self.sent_late as f64 / self.due.max(1) as f64
    }

    /// Whether that fraction is large. [`Phase::is_late`] also asks whether the delays matter.
    #[must_use]
    pub fn is_late(&self) -> bool {
        self.late_share() > LATE_SHARE_MAX
    }
}

/// Further results of an open loop.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct OpenLoop {
    /// Number of scheduled requests.
    pub due: u64,
    /// Requests that were sent more than 100 us late or not at all, because the generator or its machine was too slow.
    pub sent_late: u64,
    /// The longest such delay.
    pub late_us_max: f64,
    /// Latency from sending a request to its reply, as a closed loop measures it.
    pub service_us: Latency,
    /// Whether the server answered less than 99% of the scheduled requests in time.
    pub short_of_rate: bool,
}

/// A time without a successful reply, or a pause of the generator.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Outage {
    /// Its start, relative to the start of the phase.
    pub from_ms: f64,
    /// Its length.
    pub duration_ms: f64,
}

/// A time in which a shard of a Redis Cluster did not serve.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ShardOutage {
    /// Address of its primary before the outage.
    pub target: String,
    /// The time from its last reply until its connections were replaced.
    #[serde(flatten)]
    pub time: Outage,
}

/// Number of bands of [`Slice::samples_up_to_ns`] in a power of ten.
pub const BANDS_PER_DECADE: f64 = 8.0;

/// The result of one interval.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Slice {
    /// End of the interval, relative to the start of the phase.
    pub at_ms: f64,
    /// Replies per second.
    pub operations_per_second: f64,
    /// Scheduled requests per second, in an open loop.
    #[serde(default)]
    pub due_per_second: Option<f64>,
    /// Median latency in microseconds.
    pub p50_us: f64,
    /// 99th percentile of latency in microseconds.
    pub p99_us: f64,
    /// Maximum latency in microseconds.
    pub max_us: f64,
    /// Number of latencies; absent in the reports of earlier versions.
    #[serde(default)]
    pub samples: Option<u64>,
    /// These numbers by the upper ends of bands of latency, without the empty bands.
    #[serde(default)]
    pub samples_up_to_ns: BTreeMap<u64, u64>,
    /// With `--part`, the histogram of these latencies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub histogram: Option<String>,
    /// Error replies.
    #[serde(default)]
    pub errors: u64,
    /// CPU time of the servers per operation.
    pub server_cpu_us_per_operation: Option<f64>,
}

impl Slice {
    /// Whether the interval has enough samples for a quantile.
    #[must_use]
    pub fn has_enough(&self, quantile: f64) -> bool {
        self.samples.map_or(self.max_us > 0.0, |samples| samples >= samples_min(quantile))
    }
}

/// Latency percentiles in microseconds.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Latency {
    /// Mean.
    pub mean: f64,
    /// Median.
    pub p50: f64,
    /// 90th percentile.
    pub p90: f64,
    /// 99th percentile.
    pub p99: f64,
    /// 99.9th percentile.
    pub p99_9: f64,
    /// 99.99th percentile.
    #[serde(default)]
    pub p99_99: f64,
    /// Maximum.
    pub max: f64,
    /// Number of latencies; absent in the reports of earlier versions.
    #[serde(default)]
    pub samples: Option<u64>,
}

/// The names and quantiles of the percentiles of a [`Latency`].
pub const PERCENTILES: [(&str, f64); 5] =
    [("p50", 0.5), ("p90", 0.9), ("p99", 0.99), ("p99.9", 0.999), ("p99.99", 0.9999)];

/// The number of samples that a quantile needs: with fewer, none lies above it, and it is merely the maximum.
#[must_use]
pub fn samples_min(quantile: f64) -> u64 {
    (1.0 / (1.0 - quantile)).round() as u64
}

impl Latency {
    /// The latency at `max` or one of the [`PERCENTILES`], if there are enough samples for it.
    #[must_use]
    pub fn at(&self, name: &str) -> Option<f64> {
        let latencies_us = [self.p50, self.p90, self.p99, self.p99_9, self.p99_99];
        let mut all = PERCENTILES.into_iter().zip(latencies_us).chain([(("max", 0.0), self.max)]);
        let ((_, quantile), latency_us) = all.find(|((known, _), _)| *known == name)?;
        self.samples
            .map_or(latency_us > 0.0, |samples| samples >= samples_min(quantile))
            .then_some(latency_us)
    }
}
