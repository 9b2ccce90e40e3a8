//! `--explain`: splits the latency of every request into stages, with the help of the nodes' traces.
//!
//! A `tap` records the generator's times of each request of a connection. For each target a `follower` fetches the
//! trace through a `reader`, and its `joiner` finds each request in the `track` of its connection, and adds the stages
//! to a `tally`. The track and the `activity` of its worker give the evidence from which `blame` names a culprit, and
//! `grouping` sums the slowest requests by culprit. `events` keeps what happened on the node, and `hot_keys` counts the
//! node's samples. Behind a member of a mirror, one more follower reads the primary's trace.
//! A server without a trace is observed through its `statistics` and the `kernel`, and `inference` matches the times.
//!
//! Invariant: the load is the same with and without an explanation, except that event loops sleep for at most a
//! millisecond. A server without a trace is measured all the same, and the report says what was inferred instead.

mod activity;
mod blame;
mod events;
mod follower;
mod grouping;
mod hot_keys;
mod inference;
mod joiner;
mod kernel;
mod reader;
mod stages;
mod statistics;
mod tally;
mod tap;
mod track;

use std::mem;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use annulus_core::types::Timestamp;
use clap::Args;

use crate::load::settings::Settings;
use crate::quantities;
use crate::report::{Explanation, SlowRequest};

pub(crate) use follower::Follower;
use hot_keys::HotKeys;
use tally::Tally;
pub(crate) use tap::{Absences, Tap};

/// Number of the slowest requests that are listed, by default and at most.
const SLOWEST_DEFAULT: u32 = 10;
const SLOWEST_MAX: u32 = 10_000;
/// How long the end of a stage waits for the rest of the traces.
const LAST_RECORDS_TIMEOUT: Duration = Duration::from_secs(2);

/// Options about explanations.
#[derive(Args)]
#[command(next_help_heading = "Where the time went")]
pub(crate) struct ExplainOptions {
    /// Split the latency into generator, socket, queue, execution, contention, replicas, disk and reply, and list the
    /// culprits of slow requests, the hottest keys and the events of the nodes. On Annulus, the user needs the
    /// permission +latency|trace. On other servers, causes are inferred from SLOWLOG, LATENCY, INFO and --server-pid.
    #[arg(long)]
    explain: bool,
    /// List the N slowest requests with their stages; implies --explain, which lists 10.
    #[arg(long, value_name = "N", value_parser = quantities::count(0..=SLOWEST_MAX))]
    slowest: Option<u32>,
}

impl ExplainOptions {
    /// Number of the slowest requests to list; `None` if nothing is to be explained.
    pub(crate) fn slowest(&self) -> Option<usize> {
        self.slowest.or(self.explain.then_some(SLOWEST_DEFAULT)).map(|count| count as usize)
    }
}

/// A time of the generator, in nanoseconds since the first one. The times of a node have another origin.
fn nanos(at: Instant) -> i64 {
    static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
    match at.checked_duration_since(*ORIGIN) {
        Some(after) => after.as_nanos() as i64,
        None => -((*ORIGIN - at).as_nanos() as i64),
    }
}

/// A time of a trace in nanoseconds. The bound, nine years, keeps sums from overflowing whatever a server sends.
fn traced_nanos(at: Timestamp) -> i64 {
    at.0.min(1 << 58) as i64
}

/// The followers of the traces; none if the run is not explained.
#[derive(Default)]
pub(crate) struct Explainer {
    targets: Vec<Arc<Follower>>,
    /// That of a mirror's primary, if a target proxies its clients to it.
    primary: Option<Arc<Follower>>,
    /// Number of the slowest requests to list.
    listed: usize,
}

impl Explainer {
    /// Begins the traces. A node traces only the connections that are opened afterwards.
    pub(crate) fn start(settings: &Settings) -> Self {
        let Some(listed) = settings.slowest else { return Self::default() };
        let start = |target| Follower::start(settings, target, listed.max(grouping::GROUPED_MAX), false);
        let targets: Vec<_> = (0..settings.targets.len()).map(start).collect();
        let passing = targets.iter().position(|target| target.has_primary());
        let primary = passing.map(|target| Follower::start(settings, target, 0, true));
        if let Some(primary) = &primary {
            targets.iter().filter(|it| it.has_primary()).for_each(|target| target.set_primary(primary));
        }
        Self { targets, primary, listed }
    }

    /// The follower of the target with this index.
    pub(crate) fn of(&self, target: usize) -> Option<&Arc<Follower>> {
        self.targets.get(target)
    }

    /// Explains the stage that has just ended, whose measurement began at `count_from`. `operations` are the names of
    /// its mix.
    pub(crate) fn end_stage(&self, count_from: Instant, operations: &[String]) -> Option<Explanation> {
        let ended = Instant::now();
        let mut all = Tally::new(self.targets.first()?.slowest);
        let mut explanation = Explanation::default();
        let from_ns = nanos(count_from);
        let mut events = Vec::new();
        let mut hot_keys = HotKeys::default();
        // If the primary is a target too, its own trace reports it.
        let reported = self.targets.len() + usize::from(self.targets.iter().all(|it| it.has_primary()));
        for (place, follower) in self.targets.iter().chain(&self.primary).enumerate() {
            let mut joiner = follower.settled(ended, ended + LAST_RECORDS_TIMEOUT);
            let tally = mem::replace(&mut joiner.tally, Tally::new(follower.slowest));
            explanation.obstacles.extend(follower.obstacles(&mut joiner, tally.unexplained));
            events.push(mem::take(&mut joiner.events));
            let own_hot_keys = mem::take(&mut joiner.hot_keys);
            if place < reported {
                hot_keys.merge(own_hot_keys);
            }
            all.merge(tally);
        }
        explanation.groups = all.groups();
        explanation.hottest_keys = hot_keys.hottest();
        let requests = explanation.groups.first().map_or(0, |all| all.requests);
        for slow in all.into_slowest().into_iter().take(grouping::grouped_count(requests, self.listed)) {
            let held_by = slow.held_by.as_deref().cloned();
            let stages_us = slow.stages.mean_us(1.0);
            explanation.slowest.push(SlowRequest {
                at_ms: (slow.due - from_ns) as f64 / 1e6,
                operation: operations.get(slow.place).cloned().unwrap_or_default(),
                target: self.targets[slow.target].name.clone(),
                latency_us: slow.latency_ns as f64 / 1e3,
                stages_us,
                blamed: stages_us.longest().0.to_owned(),
                replica: slow.replica,
                command: held_by.as_ref().and_then(|it| it.command.clone()).or(slow.command),
                key: slow.key,
                held_by,
            });
        }
        explanation.causes = grouping::by_cause(&explanation.slowest);
        explanation.slowest.truncate(self.listed);
        for (follower, mut events) in self.targets.iter().chain(&self.primary).zip(events).take(reported) {
            events.report(&follower.name, from_ns, &mut explanation);
        }
        explanation.events.sort_by(|one, other| one.at_ms.total_cmp(&other.at_ms));
        Some(explanation)
    }
}

impl Drop for Explainer {
    fn drop(&mut self) {
        self.targets.iter().chain(&self.primary).for_each(|follower| follower.end());
    }
}
