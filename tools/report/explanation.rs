//! The part of a report that `--explain` adds: where the time of the requests went.
//!
//! Invariant: the stages of a request, and their means in a group, add up to its latency. Error replies and unanswered
//! requests are left out.

use serde::{Deserialize, Serialize};

/// Where the time of a phase went.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Explanation {
    /// Why some or all of the time is `unexplained`: sentences about the targets, and the questions they refused.
    pub obstacles: Vec<String>,
    /// All requests, and the slowest shares of them.
    pub groups: Vec<RequestGroup>,
    /// The slowest requests, the slowest first.
    pub slowest: Vec<SlowRequest>,
    /// The slowest hundredth of the requests by cause, the greatest sum of latencies first. These are at least the
    /// listed requests, and otherwise at most 1,000.
    #[serde(default)]
    pub causes: Vec<CauseGroup>,
    /// What happened on the nodes, in the order of time.
    pub events: Vec<NodeEvent>,
    /// Number of further events; the shortest ones are left out.
    pub events_left_out: u64,
    /// The keys of most requests of all clients, as far as the user may read them.
    #[serde(default)]
    pub hottest_keys: Vec<HotKey>,
}

/// A key that is used often.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct HotKey {
    /// Its name, which is cut if it is long.
    pub key: String,
    /// Its database.
    pub database: u8,
    /// Its share of the sampled requests.
    pub share: f64,
}

/// Slow requests to one target that have the same cause.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct CauseGroup {
    /// What has held them; absent if that is unknown.
    pub held_by: Option<HeldBy>,
    /// The name of the longest stage of the slowest one, and of all if the cause is unknown.
    pub blamed: String,
    /// The server that they were sent to.
    pub target: String,
    /// Their number.
    pub requests: u64,
    /// Their mean latency.
    pub latency_us: f64,
    /// The latency of the slowest one.
    pub longest_us: f64,
    /// When the first one was due, since the start of the measurement.
    pub first_at_ms: f64,
    /// When the last one was due.
    pub last_at_ms: f64,
}

impl CauseGroup {
    /// The cause in words.
    #[must_use]
    pub fn cause(&self) -> &str {
        HeldBy::text_of(self.held_by.as_ref())
    }

    /// The sum of their latencies.
    #[must_use]
    pub fn sum_us(&self) -> f64 {
        self.latency_us * self.requests as f64
    }
}

/// What has held a request for much of its time.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct HeldBy {
    /// The name of its event in `LATENCY LATEST`, such as `command` or `not-running`.
    pub kind: String,
    /// All of this in words.
    pub text: String,
    /// Whether it was on the primary to which the target has passed the request on.
    pub on_primary: bool,
    /// Whether the server has no trace, so that only the times of this and of the request connect them.
    #[serde(default, rename = "inferred")]
    pub is_inferred: bool,
    /// The name of the command.
    pub command: Option<String>,
    /// Its first key, if the user may read it.
    pub key: Option<String>,
    /// The database of that key.
    pub database: Option<u8>,
    /// The address of the client that has sent it.
    pub client: Option<String>,
    /// The name of that client.
    pub client_name: Option<String>,
    /// The host of the clients, if many have sent such commands and none of them most.
    #[serde(default)]
    pub pool: Option<String>,
    /// The channel whose messages were delivered, if the user may subscribe to it.
    #[serde(default)]
    pub channel: Option<String>,
    /// The name of the node whose answer the request has waited for.
    #[serde(default)]
    pub member: Option<String>,
}

impl HeldBy {
    /// The words for a cause that may be unknown.
    #[must_use]
    pub fn text_of(held_by: Option<&Self>) -> &str {
        held_by.map_or("unknown", |it| &it.text)
    }
}

/// The time in each stage, in microseconds.
#[derive(Clone, Copy, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct Stages {
    /// The generator sent the request late, or did not read the reply.
    pub generator: f64,
    /// The kernels, the network and TLS, in both directions.
    pub socket: f64,
    /// The node's worker served other connections, or did not run.
    pub queue: f64,
    /// It executed this request, earlier ones of its connection, or a long command of any client.
    pub execution: f64,
    /// It was a transaction or a script, and waited for others that use one of its keys.
    #[serde(default)]
    pub contention: f64,
    /// It waited for other nodes.
    pub replicas: f64,
    /// It waited for its commit log.
    pub disk: f64,
    /// The reply was ready, and was being written.
    pub reply: f64,
    /// The time from the send to the reply, if the server did not trace the request.
    pub unexplained: f64,
}

impl Stages {
    /// The stages with their names, in the order of the fields.
    #[must_use]
    pub const fn named(&self) -> [(&'static str, f64); 9] {
        [
            ("generator", self.generator),
            ("socket", self.socket),
            ("queue", self.queue),
            ("execution", self.execution),
            ("contention", self.contention),
            ("replicas", self.replicas),
            ("disk", self.disk),
            ("reply", self.reply),
            ("unexplained", self.unexplained),
        ]
    }

    /// The name and the time of the longest stage.
    #[must_use]
    pub fn longest(&self) -> (&'static str, f64) {
        self.named().into_iter().max_by(|one, other| one.1.total_cmp(&other.1)).unwrap_or_default()
    }
}

/// The means of some requests.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RequestGroup {
    /// `all`, or a share such as `slowest 0.1%`.
    pub name: String,
    /// Their number.
    pub requests: u64,
    /// Their mean latency.
    pub latency_us: f64,
    /// Their mean time in each stage.
    pub stages_us: Stages,
    /// The name of the longest stage.
    pub blamed: String,
}

/// One of the slowest requests.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SlowRequest {
    /// When it was due, since the start of the measurement.
    pub at_ms: f64,
    /// The name of its operation.
    pub operation: String,
    /// The server that it was sent to.
    pub target: String,
    /// Its latency.
    pub latency_us: f64,
    /// Its time in each stage.
    pub stages_us: Stages,
    /// The name of the longest stage.
    pub blamed: String,
    /// The name of the node that it waited for longest in the stage `replicas`.
    pub replica: Option<String>,
    /// The command that has held it, or else the one that took half of the stage `execution`.
    pub command: Option<String>,
    /// The key that it waited for longest in the stage `contention`.
    #[serde(default)]
    pub key: Option<String>,
    /// What has held it, if that is known.
    #[serde(default)]
    pub held_by: Option<HeldBy>,
}

/// Something that happened on a node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct NodeEvent {
    /// When it began, since the start of the measurement.
    pub at_ms: f64,
    /// How long it took; absent for a moment.
    pub duration_ms: Option<f64>,
    /// The server that has reported it.
    pub target: String,
    /// `election`, `recovery`, `cluster`, `snapshot`, `slow_sync`, `stall`, `pause` or `long_command`.
    pub kind: String,
    /// A sentence.
    pub text: String,
}
