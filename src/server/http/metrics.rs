//! The values of all metrics, for Prometheus: under their own names, and those of `redis_exporter`.
//!
//! Invariant: the number of series is bounded: by operations, consistency levels, stages, reasons and nodes. Names and
//! texts are in [`families`](super::families).

use super::families::{FAMILIES, Family, Labels, Samples, Value, counter, gauge};
use super::health;
use annulus_command::counted::operation_name;
use annulus_core::space::{Space, Spaces};
use annulus_core::types::Timestamp;
use annulus_machine::clock::Clock;
use annulus_machine::memory;
use annulus_machine::process::CpuTime;
use annulus_protocol::message::description::{Cluster, MirrorDescription, RoundsDescription};
use annulus_protocol::metrics::{ErrorKind, Recorder, Stage};
use annulus_protocol::placement::Placement;
use annulus_protocol::survey::health::{Health, kinds};
use annulus_shared::Shared;
use annulus_shared::cluster::ClusterHandle;
use annulus_shared::description::survey::{health_of, survey};
use annulus_worker::queries::info::stats_counters;

pub(super) const CONTENT_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// The prefix of errors in the counters that INFO and the native `Stats` share; here they have a label.
const ERROR_PREFIX: &str = "errors_";

const LIVENESS: [&str; 3] = ["alive", "suspected", "dead"];
const STATES: [&str; 7] =
    ["unassigned", "cancelled", "joining", "recovering", "revoked", "starting", "active"];
const MIRROR_STATES: [&str; 5] = ["unassigned", "recovering", "waiting", "starting", "active"];
const STANDINGS: [&str; 3] = ["whole", "witness", "forgetful"];

/// The answer to a scrape, from the merged data of all workers.
pub(super) async fn scrape(shared: &Shared, clock: &Clock, merged: &Recorder, redis_names: bool) -> String {
    if redis_names {
        return encode_as_redis(shared, clock.now(), merged);
    }
    let survey = survey(shared, || clock.now()).await;
    encode(shared, clock.now(), merged, &health_of(shared, clock.now(), survey.as_ref()))
}

/// The metrics of the node, from the merged data of all workers.
fn encode(shared: &Shared, now: Timestamp, merged: &Recorder, health: &Health) -> String {
    let mut samples = Samples::default();
    let version = vec![("version", env!("CARGO_PKG_VERSION").to_owned())];
    samples.add_labelled("build_info", version, Value::Whole(1));
    samples.add("ready", health::ready(shared, now).passed().into());
    add_health(&mut samples, health);
    for (name, value) in stats_counters(shared, now, merged) {
        match name {
            "recovery_permille" => {
                samples.add_labelled("recovery_ratio", Labels::new(), Value::Fraction(value as f64 / 1000.0));
            }
            name if name.starts_with(ERROR_PREFIX) => {}
            name => samples.add(name, value),
        }
    }
    samples.add("keys_expiring", shared.store.expiring_len() as u64);
    samples.add("memory_dead_reserved_bytes", shared.store.memory().reserved_dead_bytes());
    for (name, value) in shared.saving.named() {
        match name {
            "commit_log_sync_ns" => {
                let seconds = Value::Fraction(value as f64 / 1e9);
                samples.add_labelled("commit_log_sync_seconds", Labels::new(), seconds);
            }
            name => samples.add(name, value),
        }
    }
    for kind in ErrorKind::ALL {
        let labels = vec![("kind", kind.name().to_owned())];
        samples.add_labelled("errors", labels, Value::Whole(merged.errors(kind)));
    }
    let CpuTime { user, system } = CpuTime::of_process();
    for (mode, time) in [("user", user), ("system", system)] {
        let labels = vec![("mode", mode.to_owned())];
        samples.add_labelled("cpu_seconds", labels, Value::Fraction(time.as_secs_f64()));
    }
    samples.add_labelled("turn_duration_seconds", Labels::new(), (&merged.turns).into());
    let peers = shared.cluster.as_ref().and_then(|cluster| cluster.identity.get());
    for (port, identity) in [("clients", shared.clients.identity.get()), ("peers", peers)] {
        if let Some(expires_at_s) = identity.and_then(|identity| identity.expires_at_s()) {
            let labels = vec![("port", port.to_owned())];
            let expires_at_s = Value::Fraction(expires_at_s as f64);
            samples.add_labelled("certificate_expiry_timestamp_seconds", labels, expires_at_s);
        }
    }
    samples.add_labelled("proxied_duration_seconds", Labels::new(), merged.proxied.latencies().into());
    add_latencies(&mut samples, merged);
    add_waits(&mut samples, shared, merged);
    add_stalls(&mut samples, shared);
    if let (Some(handle), Some(cluster)) = (&shared.cluster, shared.described(now)) {
        samples.add("operations_under_way", merged.totals.operations_under_way);
        shared.programs.gauges().into_iter().for_each(|(name, value)| samples.add(name, value));
        add_cluster(&mut samples, handle, &cluster);
        add_rounds(&mut samples, &cluster.rounds);
    }
    samples.encode("annulus", &FAMILIES)
}

/// The verdict, and for each kind of problem whether it is present.
fn add_health(samples: &mut Samples, health: &Health) {
    samples.add("health", health.worst().map_or(0, |severity| severity as u64));
    for kind in kinds() {
        let labels = vec![("problem", kind.problem.into()), ("severity", <&str>::from(kind.severity).into())];
        let is_present = health.problems.iter().any(|problem| problem.kind.problem == kind.problem);
        samples.add_labelled("health_problem", labels, Value::Whole(is_present.into()));
    }
}

/// The latencies of each operation and level; in a cluster also of its stages.
fn add_latencies(samples: &mut Samples, merged: &Recorder) {
    let mut add = |operation: usize, level: &str, stage: &str, latencies: Value| {
        let labels = [("operation", operation_name(operation)), ("level", level), ("stage", stage)];
        let labels = labels.map(|(name, value)| (name, value.to_owned())).into();
        samples.add_labelled("operation_duration_seconds", labels, latencies);
    };
    for (number, operation) in merged.operations().iter().enumerate() {
        for (level, latencies) in operation.latencies_by_level() {
            add(number, level.map_or("", |level| level.name()), "total", latencies.into());
        }
        for (stage, latencies) in operation.stages_without_level() {
            add(number, "", stage, (&latencies).into());
        }
    }
    for (number, level, stages) in merged.stages.iter() {
        for stage in Stage::ALL.into_iter().filter(|stage| stages.of(*stage).count() > 0) {
            add(number, level.name(), stage.name(), stages.of(stage).into());
        }
    }
}

/// The waits for each reason, and for each node that is still in the cluster.
fn add_waits(samples: &mut Samples, shared: &Shared, merged: &Recorder) {
    for (reason, waits) in merged.wait_times.by_reason() {
        samples.add_labelled("wait_duration_seconds", vec![("reason", reason.name().into())], waits.into());
    }
    let Some(snapshot) = shared.cluster.as_ref().map(|cluster| cluster.snapshot()) else { return };
    for (member, waits) in merged.wait_times.by_member() {
        if let Some(node) = snapshot.topology.nodes.get(&member) {
            let labels = vec![("node", node.name.to_string())];
            samples.add_labelled("node_wait_duration_seconds", labels, waits.into());
        }
    }
}

/// The stalls of the workers by reason, and the throttling of the node.
fn add_stalls(samples: &mut Samples, shared: &Shared) {
    let throttled = Value::Fraction(shared.stall_reasons.throttled().as_secs_f64());
    samples.add_labelled("cpu_throttled_seconds", Labels::new(), throttled);
    for (reason, count, sum) in shared.stall_reasons.totals() {
        let labels = vec![("reason", reason.name().to_owned())];
        samples.add_labelled("worker_stalls", labels.clone(), Value::Whole(count));
        samples.add_labelled("worker_stall_seconds", labels, Value::Fraction(sum.as_secs_f64()));
    }
}

/// The anti-entropy rounds that this node drives.
fn add_rounds(samples: &mut Samples, rounds: &RoundsDescription) {
    for (node, cells) in &rounds.behind {
        samples.add_labelled("node_behind_cells", vec![("node", node.clone())], Value::Whole(*cells));
    }
    for set in &rounds.sets {
        let nodes = ("nodes", set.nodes.join("+"));
        let mut add = |name, value| samples.add_labelled(name, vec![nodes.clone()], Value::Whole(value));
        if let Some(ago) = set.agreed_seconds_ago {
            add("replica_set_agreed_age_seconds", ago);
        }
        add("replica_set_repaired_keys", set.repaired);
        add("replica_set_compared_bytes", set.compared_bytes);
        add("replica_set_dead_cells", set.dead_cells);
        if let Some(reason) = &set.waits_for {
            samples.add_labelled(
                "replica_set_waiting",
                vec![nodes, ("reason", reason.clone())],
                Value::Whole(1),
            );
        }
    }
}

/// The cluster as this node sees it.
fn add_cluster(samples: &mut Samples, handle: &ClusterHandle, cluster: &Cluster) {
    samples.add("leader_known", cluster.leader.is_some().into());
    samples.add("leader", (cluster.leader.as_ref() == Some(&cluster.reported_by)).into());
    samples.add("term", cluster.term);
    samples.add("epoch", cluster.epoch);
    samples.add("losses", cluster.losses.into());
    let pending = cluster.rebalance.as_ref().map_or(0, |rebalance| rebalance.pending.len());
    samples.add("rebalance_pending_nodes", pending as u64);
    samples.add("rebalance_paused", cluster.paused.into());
    let mut ratio = |name, value| samples.add_labelled(name, Labels::new(), Value::Fraction(value));
    ratio("clock_offset_seconds", handle.time.machine_ahead_ms() as f64 / 1000.0);
    let states: &[&str] = if let Some(mirror) = &cluster.mirror {
        add_mirror(samples, mirror);
        &MIRROR_STATES
    } else {
        let without_quorum = Placement::of(cluster).map_or(1.0, |it| it.without_quorum(&cluster.nodes));
        ratio("ring_without_quorum_ratio", without_quorum);
        &STATES
    };
    for node in &cluster.nodes {
        let kinds = [
            ("node_liveness", "liveness", &LIVENESS[..], &node.liveness),
            ("node_state", "state", states, &node.state),
        ];
        for (name, label, all, present) in kinds {
            for value in all {
                let labels = vec![("node", node.name.clone()), (label, (*value).to_owned())];
                samples.add_labelled(name, labels, Value::Whole((value == present).into()));
            }
        }
    }
}

/// The mirror as this node sees it.
fn add_mirror(samples: &mut Samples, mirror: &MirrorDescription) {
    let own = &mirror.own;
    samples.add("mirror_primary", own.is_primary.into());
    samples.add("mirror_primary_known", mirror.primary.is_some().into());
    samples.add("mirror_term", mirror.term);
    samples.add("mirror_members", mirror.members.len() as u64);
    samples.add("mirror_position", own.position);
    samples.add("mirror_copies", own.copies);
    samples.add("mirror_rewinds", own.rewinds);
    samples.add("mirror_differences", own.differences);
    for standing in STANDINGS {
        let is_present = Value::Whole((standing == own.standing).into());
        samples.add_labelled("mirror_standing", vec![("standing", standing.to_owned())], is_present);
    }
    for follower in &own.followers {
        let mut add = |name, value| samples.add_labelled(name, vec![("node", follower.name.clone())], value);
        add("mirror_follower_lag_bytes", Value::Whole(follower.lag_bytes));
        add("mirror_follower_lag_seconds", Value::Fraction(follower.lag_ms as f64 / 1000.0));
    }
}

/// The metrics that dashboards of Redis use, with the names, kinds and meanings of `redis_exporter` 1.45.
fn encode_as_redis(shared: &Shared, now: Timestamp, merged: &Recorder) -> String {
    let store = &shared.store;
    let totals = &merged.totals;
    let mut samples = Samples::default();
    let memory_max_bytes = store.memory().bytes_max().unwrap_or(0);
    let connections_max = shared.settings.connections_max() as u64;
    for (name, value) in [
        ("up", 1),
        ("uptime_in_seconds", now.0 / 1_000_000_000),
        ("connected_clients", shared.clients.count() as u64),
        ("blocked_clients", shared.waiters.blocked()),
        ("config_maxclients", connections_max),
        ("config_maxmemory", memory_max_bytes),
        ("connections_received", totals.connections_accepted),
        ("rejected_connections", totals.connections_refused),
        ("memory_used_bytes", store.memory().used_bytes()),
        ("memory_max_bytes", memory_max_bytes),
        ("memory_used_rss_bytes", memory::resident_bytes().unwrap_or(0)),
        ("commands_processed", merged.requests()),
        ("keyspace_hits", totals.hits),
        ("keyspace_misses", totals.misses),
        ("net_input_bytes", totals.bytes_read),
        ("net_output_bytes", totals.bytes_written),
        ("expired_keys", totals.expired),
        ("evicted_keys", store.cache().evictor().evicted()),
        ("connected_slaves", 0),
        ("cluster_enabled", shared.ring().is_some().into()),
    ] {
        samples.add(name, value);
    }
    let databases = Spaces::DATABASES.iter().map(|space| (space, store.counts(space)));
    for (space, counts) in databases.filter(|(space, counts)| *space == Space::DEFAULT || counts.keys() > 0) {
        for (name, value) in [("db_keys", counts.keys()), ("db_keys_expiring", counts.expiring)] {
            samples.add_labelled(
                name,
                vec![("db", format!("db{}", space.number()))],
                Value::Whole(value as u64),
            );
        }
    }
    let CpuTime { system, user } = CpuTime::of_process();
    for (name, time) in [("cpu_sys_seconds", system), ("cpu_user_seconds", user)] {
        samples.add_labelled(name, Labels::new(), Value::Fraction(time.as_secs_f64()));
    }
    for (number, operation) in merged.operations().iter().enumerate().filter(|(_, it)| it.count > 0) {
        let seconds = operation.latencies().total_ns() as f64 / 1e9;
        for (name, value) in [
            ("commands", Value::Whole(operation.count)),
            ("commands_duration_seconds", Value::Fraction(seconds)),
            ("commands_failed_calls", Value::Whole(operation.errors - operation.rejections)),
            ("commands_rejected_calls", Value::Whole(operation.rejections)),
        ] {
            samples.add_labelled(name, vec![("cmd", operation_name(number).to_owned())], value);
        }
    }
    samples.encode("redis", &REDIS_FAMILIES)
}

/// What a node lacks has the value of a server that does not use it.
static REDIS_FAMILIES: [Family; 28] = [
    gauge("up", "Always 1: the node answers."),
    gauge("uptime_in_seconds", "Seconds since the node started."),
    gauge("connected_clients", "Open connections of clients."),
    gauge("blocked_clients", "Connections that wait in a blocking command."),
    gauge("config_maxclients", "Maximum number of connections of clients."),
    gauge("config_maxmemory", "Maximum bytes of memory for keys and values; 0 means no limit."),
    counter("connections_received", "Connections of clients that were accepted."),
    counter("rejected_connections", "Connections of clients that were refused because of the limit."),
    gauge("memory_used_bytes", "Bytes of memory of all keys and values."),
    gauge("memory_max_bytes", "Maximum bytes of memory for keys and values; 0 means no limit."),
    gauge("memory_used_rss_bytes", "Bytes of resident memory of the process."),
    counter("commands_processed", "Requests answered, of all commands."),
    counter("commands", "Requests answered, by command."),
    counter("commands_duration_seconds", "Seconds that requests took in the node, by command."),
    counter("commands_failed_calls", "Requests that failed while they ran, by command."),
    counter("commands_rejected_calls", "Requests refused before any key was accessed, by command."),
    counter("keyspace_hits", "Lookups of keys that existed."),
    counter("keyspace_misses", "Lookups of keys that did not exist."),
    counter("net_input_bytes", "Bytes read from clients."),
    counter("net_output_bytes", "Bytes written to clients."),
    counter("expired_keys", "Keys removed because they had expired."),
    counter("evicted_keys", "Keys removed to make room for others."),
    gauge("db_keys", "Keys that exist on this node."),
    gauge("db_keys_expiring", "Keys on this node that have an expiry time."),
    counter("cpu_sys_seconds", "CPU time of the process in the kernel, in seconds."),
    counter("cpu_user_seconds", "CPU time of the process outside the kernel, in seconds."),
    gauge("connected_slaves", "Always 0: nodes have no replicas in the sense of Redis."),
    gauge("cluster_enabled", "1 if the node is part of a ring, else 0."),
];
