//! The metrics of `/metrics`: their names, kinds and texts.
//!
//! Invariant: names are defined here only, follow the conventions of Prometheus, and have a sentence that says what is
//! counted, with its unit. `docs/reference/metrics.md` has the same table, which a test compares.

use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;

use annulus_protocol::metrics::{Latencies, WaitHistogram};

/// Metrics with one name.
#[derive(Debug)]
pub(super) struct Family {
    /// The name without the prefix; counters also get the suffix `_total`.
    pub(super) name: &'static str,
    kind: MetricType,
    help: &'static str,
}

pub(super) const fn counter(name: &'static str, help: &'static str) -> Family {
    Family { name, kind: MetricType::Counter, help }
}

pub(super) const fn gauge(name: &'static str, help: &'static str) -> Family {
    Family { name, kind: MetricType::Gauge, help }
}

const fn histogram(name: &'static str, help: &'static str) -> Family {
    Family { name, kind: MetricType::Histogram, help }
}

/// All metrics, in the order of `/metrics`.
pub(super) static FAMILIES: [Family; 144] = [
    gauge("build_info", "Always 1; the label `version` is the version of the node."),
    gauge("uptime_seconds", "Seconds since the node started."),
    gauge("ready", "1 if requests can succeed through this node, as `/readyz` says, else 0."),
    gauge("health", "The verdict of `annulus cluster status`: 0 is healthy, 1 degraded and 2 failing."),
    gauge("health_problem", "1 for each kind of problem that the verdict on health finds, 0 for the others."),
    counter("cpu_seconds", "CPU time of the process in seconds, by mode: `user` or `system`."),
    counter(
        "cpu_throttled_seconds",
        "Seconds for which CPU quotas held the node's control groups back, summed over the cores.",
    ),
    gauge("workers", "Number of event loops."),
    counter("worker_stalls", "Stalls of the event loops, by reason."),
    counter("worker_stall_seconds", "Seconds that these stalls took, by reason."),
    counter("turns", "Iterations of all event loops."),
    histogram(
        "turn_duration_seconds",
        "Seconds from the start of an event loop's iteration until its last reply was written.",
    ),
    gauge(
        "certificate_expiry_timestamp_seconds",
        "Unix time at which the certificate for `clients` or `peers`, or an authority above it, expires, in seconds.",
    ),
    gauge(
        "background_share_permille",
        "Thousandths of a thread's time that background work may take from clients.",
    ),
    counter("background_worked_ms", "Milliseconds that background work took, such as recoveries and sweeps."),
    counter(
        "background_rested_ms",
        "Milliseconds that background work waited so that clients were served first.",
    ),
    // Requests.
    counter("requests", "Requests answered, of all operations."),
    counter(
        "proxied_requests",
        "Requests of this node's clients that it has passed on to the primary, where they count as requests.",
    ),
    counter("proxied_errors", "Those that the primary has answered with an error."),
    histogram(
        "proxied_duration_seconds",
        "Seconds from the arrival of such requests until their replies, other than of blocking commands.",
    ),
    histogram(
        "operation_duration_seconds",
        "Seconds that requests took in the node, by operation, consistency level and stage; `total` is the whole.",
    ),
    histogram("wait_duration_seconds", "Seconds that requests waited, by reason."),
    histogram(
        "node_wait_duration_seconds",
        "Seconds that requests waited for each follower or replica, in waits of a millisecond or more.",
    ),
    counter("errors", "Requests answered with an error, by kind."),
    counter("hits", "Lookups of keys that existed."),
    counter("misses", "Lookups of keys that did not exist."),
    gauge(
        "unfinished_commands",
        "Commands with many keys or elements that continue over several iterations.",
    ),
    // Connections.
    gauge("connections", "Open connections of clients."),
    gauge(
        "connections_passed",
        "Those that other members of a mirror have passed on, which count toward their limits.",
    ),
    gauge("connections_max", "Maximum number of connections of clients."),
    counter("connections_accepted", "Connections of clients that were accepted."),
    counter("connections_refused", "Connections of clients that were refused because of the limit."),
    counter("connections_handed_over", "Connections that one event loop accepted and another serves."),
    counter("connections_moved", "Busy connections that a loaded event loop has passed to an idle one."),
    counter("connections_timed_out", "Connections closed because of a timeout."),
    counter(
        "connections_cut",
        "Connections closed to protect others: with the largest buffers, unread replies, or idle at the limit.",
    ),
    counter("wrong_passwords", "Failed authentications of clients."),
    counter("foreign_connections", "Connections closed because they spoke another protocol, such as HTTP."),
    counter("log_lines_dropped", "Lines of the log that standard error did not take."),
    counter("read_bytes", "Bytes read from clients."),
    counter("written_bytes", "Bytes written to clients."),
    gauge("buffered_bytes", "Bytes in the buffers of all connections of clients."),
    // Publishing and subscribing.
    gauge("blocked_clients", "Connections of this node that wait in a blocking command."),
    gauge("subscribers", "Connections of this node that have subscribed to a channel or pattern."),
    gauge("subscription_bytes", "Bytes that are charged for the subscriptions of these connections."),
    counter("messages_published", "Messages that clients have published through this node."),
    counter("messages_delivered", "Messages written to subscribers of this node, once for each."),
    counter("messages_dropped", "Messages given up at a broken link, a full queue or a closed subscriber."),
    // MONITOR.
    gauge("monitors", "Connections of this node that have sent MONITOR."),
    counter("monitor_lines_dropped", "Lines of MONITOR that were dropped because a monitor read too slowly."),
    // Keys and memory.
    gauge("keys", "Keys that exist on this node."),
    gauge("keys_expiring", "Keys on this node that have an expiry time."),
    counter("expired", "Keys removed because they had expired."),
    counter("evicted", "Keys removed to make room for others at the memory limit."),
    gauge("dead_cells", "Dead cells on this node: tombstones, and expired keys."),
    gauge("memory_used_bytes", "Bytes of memory of all keys and values, which `memory_max_bytes` limits."),
    gauge("memory_max_bytes", "Maximum bytes of memory for keys and values; 0 means no limit."),
    gauge("memory_dead_bytes", "Bytes of memory of dead cells."),
    gauge(
        "memory_dead_reserved_bytes",
        "Bytes reserved for the dead cells that current values will leave when they expire.",
    ),
    gauge(
        "memory_dead_max_bytes",
        "Maximum bytes of memory for dead cells, including reserved ones; 0 means no limit.",
    ),
    gauge("memory_resident_bytes", "Bytes of resident memory of the process."),
    // The commit log, if `--durability` asks for one.
    gauge("commit_log_bytes", "Length of the commit log since the last snapshot, in bytes."),
    gauge("commit_log_sync_seconds", "Time that the last sync of the commit log took."),
    counter("snapshots", "Snapshots that were written."),
    counter("snapshots_failed", "Snapshots that could not be written."),
    gauge("snapshot_bytes", "Length of the last snapshot, in bytes."),
    gauge(
        "snapshot_timestamp_seconds",
        "Unix time of the last snapshot; 0 if this process has written none.",
    ),
    counter("scrubs_failed", "Checks of the saved files that have found damage; a snapshot replaces them."),
    gauge(
        "disk_free_bytes",
        "Bytes that are free on the disk of the commit log; 0 without one, or if it has no size.",
    ),
    // The cluster, as this node sees it.
    gauge("leader_known", "1 if this node knows a leader of the cluster, else 0."),
    gauge("leader", "1 if this node is the leader of the cluster, else 0."),
    gauge("term", "Term of the leader."),
    gauge("epoch", "Version number of the ownership of the ring."),
    gauge("node_liveness", "1 for the present liveness of each node according to gossip, 0 for the others."),
    gauge("node_state", "1 for the present state of each node in the topology, 0 for the others."),
    gauge(
        "ring_without_quorum_ratio",
        "Share of the ring, 0 to 1, of which a majority of the replicas is dead or recovering.",
    ),
    gauge("losses", "How often keys became available again although acknowledged writes may be missing."),
    gauge("rebalance_pending_nodes", "Nodes that a rebalance waits for."),
    gauge("rebalance_paused", "1 while rebalances are paused, else 0."),
    gauge("mirror_primary", "1 if this node runs the requests of its mirror as the primary, else 0."),
    gauge("mirror_primary_known", "1 if this node knows a primary that has opened the present term, else 0."),
    gauge("mirror_term", "Term of the mirror; it rises with each change of the primary or of the members."),
    gauge("mirror_members", "Nodes that count toward a majority of the mirror."),
    gauge("mirror_standing", "1 for the present standing of this node, 0 for the others."),
    gauge("mirror_position", "Number of the last group of changes that this node has."),
    gauge(
        "mirror_follower_lag_bytes",
        "On the primary, bytes of changes that each connected follower lacks.",
    ),
    gauge(
        "mirror_follower_lag_seconds",
        "On the primary, seconds that each follower is behind; 0 if it has all changes and answers.",
    ),
    counter("mirror_copies", "Copies of all keys that this node has received from a primary."),
    counter("mirror_rewinds", "How often this node has undone changes that were never committed."),
    counter("mirror_differences", "How often the keys of this node differed from those of its primary."),
    gauge("clock_offset_seconds", "Seconds by which the machine's clock is ahead of the cluster's time."),
    gauge("recovery_ratio", "Share of the data, 0 to 1, that the latest recovery of this node has received."),
    gauge("recovery_cells", "Cells that the latest recovery or rebalance has received."),
    gauge("recovery_left_seconds", "Time that the recovery or rebalance still takes at its average speed."),
    counter("recovery_pages", "Pages of cells received in recoveries and rebalances."),
    counter("recovery_bytes", "Bytes of cells received, and of digests sent, in recoveries and rebalances."),
    counter("leaders_elected", "How often a new leader, or the same one in a new term, became known."),
    counter("leaders_lost", "How often no leader was known any more."),
    counter("nodes_suspected", "How often this node suspected another one because it did not answer."),
    counter("nodes_dead", "How often another node was declared dead."),
    counter("falsely_declared_dead", "How often this node was declared dead although it was alive."),
    counter("nodes_revoked", "How often the data of a dead or sick node was given up."),
    counter("links_lost", "Connections to other nodes that broke."),
    counter("links_cut", "Connections to other nodes that were closed because their buffers were too large."),
    gauge("peer_buffered_bytes", "Bytes in the buffers of all connections to other nodes."),
    counter(
        "consensus_rejected",
        "Raft messages dropped as outdated, invalid or too frequent; a few are normal.",
    ),
    counter(
        "stamps_rejected",
        "Messages refused because of times more than five minutes ahead of this node's clock.",
    ),
    // Replication.
    counter("reads_divergent", "Reads that found different versions on the replicas."),
    counter("reads_written_back", "Reads that wrote the newest value to other replicas before the reply."),
    counter("reads_confirmed", "Reads that needed consensus before the reply."),
    counter("repairs", "Values sent to replicas that were behind, after the reply."),
    counter(
        "writes_superseded",
        "Writes sent again above a higher version; many mean contended keys or clocks that differ.",
    ),
    counter("writes_handed_over", "Plain writes that needed consensus because of changes of the same key."),
    counter("operations_hedged", "Operations whose answers were late, so that replicas were asked again."),
    gauge("operations_under_way", "Operations of clients that wait for replicas."),
    counter("rounds_prepared", "Rounds of consensus that took two round trips."),
    counter("rounds_fast_path", "Rounds of consensus that took one round trip."),
    counter("rounds_lost", "Rounds of consensus that failed."),
    counter("rounds_patched", "Rounds of consensus that sent a patch instead of the value."),
    counter("catch_ups_by_patches", "Times that a replica was sent the patches of a key that it had missed."),
    counter(
        "catch_ups_whole",
        "Times that a replica lacked the base of a patch and was sent the whole value.",
    ),
    counter("changes_combined", "Changes that shared the round of an earlier change of their key."),
    counter("requests_parked", "Requests that waited at their key's proposer for the lock of a transaction."),
    counter("programs_at_proposer", "Transactions and scripts with one key, which its proposer evaluated."),
    counter(
        "programs_at_home",
        "Programs that were sent to a home, because they were contended or had large values.",
    ),
    counter("transaction_attempts", "Attempts of transactions and scripts that locked keys."),
    counter("transaction_commits", "Attempts that committed; several transactions may share one."),
    counter(
        "transaction_conflicts",
        "Attempts that ended for another transaction, a write, or their deadline.",
    ),
    counter("transactions_resolved", "Attempts that this node finished or undid after their deadline."),
    gauge("transaction_locks", "Keys of this node that a transaction holds."),
    gauge("transaction_records", "Records of committed transactions on this node that are not finished."),
    gauge(
        "transaction_overdue_ms",
        "How long the oldest of these locks and records has outlived its deadline.",
    ),
    counter("replica_requests", "Requests of other nodes that the replica of this node answered."),
    counter(
        "replica_requests_refused",
        "Requests of other nodes refused: other epoch, out of memory, or recovering.",
    ),
    gauge(
        "node_behind_cells",
        "Estimated cells that each node lacks, in the ranges that this node compares.",
    ),
    gauge("replica_set_agreed_age_seconds", "Time since a comparison left the replicas of a set equal."),
    gauge("replica_set_repaired_keys", "Keys that differed in the present or last comparison of a set."),
    gauge("replica_set_compared_bytes", "Digests and lists in the present or last comparison of a set."),
    gauge("replica_set_dead_cells", "Estimated dead cells of a set on this node."),
    gauge(
        "replica_set_waiting",
        "1 while the comparison of a set waits for a replica, a rebalance or a retry.",
    ),
    gauge(
        "anti_entropy_missing_nodes",
        "Nodes that may have missed writes since this node last compared their ranges with them.",
    ),
    counter(
        "anti_entropy_rounds",
        "Comparisons of all ranges that this node drives with their other replicas.",
    ),
    counter("anti_entropy_repairs", "Keys that replicas had differently and that comparisons repaired."),
    counter(
        "anti_entropy_postponed",
        "Parts of the ring that could not be compared because a replica did not answer or keys kept changing.",
    ),
];

/// A value of a metric.
#[derive(Debug)]
pub(super) enum Value {
    Whole(u64),
    Fraction(f64),
    Histogram { sum_seconds: f64, buckets: Vec<(f64, u64)> },
}

/// Upper bounds of the buckets of histograms, in nanoseconds; a last bucket has the rest.
const BOUNDS_NS: [u64; 14] = [
    10_000,
    25_000,
    50_000,
    100_000,
    250_000,
    500_000,
    1_000_000,
    2_500_000,
    5_000_000,
    10_000_000,
    25_000_000,
    100_000_000,
    1_000_000_000,
    u64::MAX,
];

impl From<&Latencies> for Value {
    fn from(latencies: &Latencies) -> Self {
        let seconds = BOUNDS_NS.map(bound_in_seconds);
        let buckets = seconds.into_iter().zip(latencies.between(&BOUNDS_NS)).collect();
        Self::Histogram { sum_seconds: latencies.total_ns() as f64 / 1e9, buckets }
    }
}

impl From<&WaitHistogram> for Value {
    fn from(waits: &WaitHistogram) -> Self {
        let buckets = waits.buckets().map(|(bound_ns, count)| (bound_in_seconds(bound_ns), count)).collect();
        Self::Histogram { sum_seconds: waits.sum_ns() as f64 / 1e9, buckets }
    }
}

fn bound_in_seconds(ns: u64) -> f64 {
    if ns == u64::MAX { f64::INFINITY } else { ns as f64 / 1e9 }
}

/// Labels, by name.
pub(super) type Labels = Vec<(&'static str, String)>;

/// Values with the names of their families. Those without a family are left out.
#[derive(Debug, Default)]
pub(super) struct Samples(Vec<(&'static str, Labels, Value)>);

impl Samples {
    pub(super) fn add(&mut self, name: &'static str, value: u64) {
        self.add_labelled(name, Labels::new(), Value::Whole(value));
    }

    pub(super) fn add_labelled(&mut self, name: &'static str, labels: Labels, value: Value) {
        self.0.push((name, labels, value));
    }

    /// The text in the OpenMetrics format.
    pub(super) fn encode(self, prefix: &str, families: &'static [Family]) -> String {
        let mut registry = Registry::with_prefix(prefix);
        registry.register_collector(Box::new(Scrape { samples: self, families }));
        let mut text = String::new();
        // Writing to a string cannot fail.
        let _ = prometheus_client::encoding::text::encode(&mut text, &registry);
        text
    }
}

#[derive(Debug)]
struct Scrape {
    samples: Samples,
    families: &'static [Family],
}

impl Collector for Scrape {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        for Family { name, kind, help } in self.families {
            let mut samples = self.samples.0.iter().filter(|(family, ..)| family == name).peekable();
            if samples.peek().is_none() {
                continue;
            }
            let mut family = encoder.encode_descriptor(name, help, None, *kind)?;
            for (_, labels, value) in samples {
                let mut encoder = family.encode_family(labels)?;
                match (value, kind) {
                    (Value::Histogram { sum_seconds, buckets }, _) => {
                        let count = buckets.iter().map(|(_, count)| count).sum();
                        encoder.encode_histogram::<[(&str, &str); 0]>(*sum_seconds, count, buckets, None)?;
                    }
                    (Value::Whole(value), MetricType::Counter) => {
                        ConstCounter::new(*value).encode(encoder)?;
                    }
                    (Value::Whole(value), _) => ConstGauge::new(*value as i64).encode(encoder)?,
                    (Value::Fraction(value), MetricType::Counter) => {
                        ConstCounter::new(*value).encode(encoder)?;
                    }
                    (Value::Fraction(value), _) => ConstGauge::new(*value).encode(encoder)?,
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use annulus_cluster::coordinator::Counts;
    use annulus_shared::cluster::events::ClusterEvents;

    /// The table of the page has a line for each family, and no other.
    #[test]
    fn the_reference_has_the_same_names_kinds_and_texts() {
        let page = include_str!("../../../docs/reference/metrics.md");
        let mut written = page.lines().filter(|line| line.starts_with("| `annulus_"));
        for Family { name, kind, help } in &FAMILIES {
            let suffix = if matches!(kind, MetricType::Counter) { "_total" } else { "" };
            let expected = format!("| `annulus_{name}{suffix}` | {} | {help} |", kind.as_str());
            assert_eq!(written.next(), Some(expected.as_str()), "mend docs/reference/metrics.md");
        }
        assert_eq!(written.next(), None, "this metric does not exist");
    }

    #[test]
    fn the_counters_of_the_cluster_are_metrics() {
        let events = ClusterEvents::default().named();
        let counts = Counts::default().named();
        for (name, _) in events.into_iter().chain(counts).filter(|(name, _)| *name != "recovery_permille") {
            assert!(FAMILIES.iter().any(|family| family.name == name), "{name}: add it to the table");
        }
    }

    #[test]
    fn each_text_is_a_sentence_and_each_name_is_there_once() {
        for (place, Family { name, help, .. }) in FAMILIES.iter().enumerate() {
            assert!(
                help.ends_with('.') && help.starts_with(|c: char| c.is_uppercase() || c.is_numeric()),
                "{name}"
            );
            assert!(FAMILIES[..place].iter().all(|other| other.name != *name), "{name} is there twice");
        }
    }

    #[test]
    fn a_latency_counts_in_the_bucket_that_it_does_not_exceed() {
        let mut recorder = annulus_protocol::metrics::Recorder::new(0);
        for ns in [1, 10_000, 10_500, 99_000_000, 2_000_000_000] {
            recorder.record_turn(ns);
        }
        let Value::Histogram { sum_seconds, buckets } = Value::from(&recorder.turns) else {
            panic!("no histogram")
        };
        assert!((2.09..2.11).contains(&sum_seconds), "{sum_seconds}");
        let filled: Vec<(f64, u64)> = buckets.into_iter().filter(|(_, count)| *count > 0).collect();
        assert_eq!(filled, [(0.00001, 2), (0.000025, 1), (0.1, 1), (f64::INFINITY, 1)]);
    }
}
