//! INFO and LATENCY HISTOGRAM: the metrics of the node.

mod latency_fields;
mod redis_fields;

use std::fmt::Write;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::queries::role::{Role, shows_replicas};
use annulus_cluster::background::{Background, ClientTurns, Job, JobProgress};
use annulus_command::Reply;
use annulus_command::counted::operation_name;
use annulus_command::error::small_letters;
use annulus_core::config::Durability;
use annulus_core::space::{Space, Spaces};
use annulus_core::types::Timestamp;
use annulus_execute::worker_context::WorkerContext;
use annulus_machine::clock::Clock;
use annulus_machine::log_queue::dropped_lines;
use annulus_machine::memory;
use annulus_machine::process::CpuTime;
use annulus_protocol::codec::client::encode_response;
use annulus_protocol::codec::resp::request::Arguments;
use annulus_protocol::message::description::{
    ClusterNode, FollowerDescription, MirrorDescription, ReplicaSetDescription, RoundsDescription,
};
use annulus_protocol::message::topology::RedisMode;
use annulus_protocol::message::{self, Counter, OperationStats, Outcome, RequestId, Stats};
use annulus_protocol::metrics::{ErrorKind, Histograms, Latencies, Recorder, Stage};
use annulus_shared::Shared;
use annulus_shared::cluster::ClusterTime;
use annulus_shared::description::own_state;
use annulus_shared::description::survey::durability_in_effect;

pub(crate) use redis_fields::sample;
use redis_fields::{Fields, Sizes};

/// The Redis version whose commands are supported. Clients use it to choose their commands.
pub const COMPATIBLE_VERSION: &str = annulus_command::REDIS_VERSION;

/// What the sections are made from.
struct Facts<'a> {
    shared: &'a Shared,
    now: Timestamp,
    time: Clock,
    /// The counters of the workers, which a script cannot wait for.
    merged: Option<&'a Recorder>,
    /// The id of the client's session; `None` for a script.
    session: Option<u64>,
}

type Section = fn(&mut String, &Facts<'_>);

/// What a section is made from; each includes the ones before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Needs {
    /// What all workers share.
    Node,
    /// The counters of each worker.
    Counters,
    Histograms,
    Stages,
}

/// The sections. INFO without arguments returns those that need no histograms.
const SECTIONS: [(&str, Needs, Section); 15] = [
    ("server", Needs::Node, server),
    ("clients", Needs::Counters, clients),
    ("memory", Needs::Node, memory),
    ("persistence", Needs::Node, persistence),
    ("stats", Needs::Counters, stats),
    ("cpu", Needs::Node, cpu),
    ("background", Needs::Node, background),
    ("commandstats", Needs::Histograms, command_stats),
    ("errorstats", Needs::Counters, error_stats),
    ("latencystats", Needs::Histograms, latency_stats),
    ("levelstats", Needs::Stages, level_stats),
    ("replication", Needs::Counters, replication),
    ("cluster", Needs::Counters, cluster),
    ("cells", Needs::Node, cells),
    ("keyspace", Needs::Node, keyspace),
];

/// The sections that these arguments of INFO choose.
fn chosen(sections: &[String]) -> impl Iterator<Item = (&'static str, Needs, Section)> {
    let has = |name: &str| sections.iter().any(|wanted| wanted == name);
    let all = has("all") || has("everything");
    let defaults = sections.is_empty() || has("default");
    SECTIONS
        .into_iter()
        .filter(move |(name, needs, _)| all || defaults && *needs <= Needs::Counters || has(name))
}

pub(crate) fn needs(sections: &[String]) -> Needs {
    chosen(sections).map(|(_, needs, _)| needs).max().unwrap_or(Needs::Node)
}

/// Adds the histograms that these sections show.
pub(crate) fn want_histograms(sections: &[String], histograms: &mut Histograms) {
    histograms.all |= needs(sections) >= Needs::Histograms;
    histograms.stages |= needs(sections) == Needs::Stages;
}

/// Returns the text of INFO from the merged counters of all workers.
pub(crate) fn info(worker: &WorkerContext, merged: &Recorder, sections: &[String], session: u64) -> String {
    let merged = Some(merged);
    let session = Some(session);
    text_of(&Facts { shared: &worker.shared, now: worker.now, time: worker.time, merged, session }, sections)
}

/// Returns the text of INFO without the counters of the workers.
pub(crate) fn for_script(shared: &Shared, time: Clock, arguments: &Arguments<'_>) -> String {
    text_of(&Facts { shared, now: time.now(), time, merged: None, session: None }, &named_sections(arguments))
}

pub(crate) fn named_sections(arguments: &Arguments<'_>) -> Vec<String> {
    arguments.iter_from(1, 1).take(32).map(small_letters).collect()
}

fn text_of(node: &Facts<'_>, sections: &[String]) -> String {
    let mut text = String::with_capacity(4096);
    let is_one_server = node.shared.is_one_server();
    // Readers of Redis take every line of the keyspace for a database, but earlier readers of a ring look there.
    let has_cells_in_keyspace = !is_one_server && chosen(sections).any(|(name, ..)| name == "keyspace");
    for (name, _, write) in chosen(sections).filter(|(name, ..)| *name != "cells" || !has_cells_in_keyspace) {
        if !text.is_empty() {
            text.push_str("\r\n");
        }
        let (first, rest) = name.split_at(if is_one_server && name == "cpu" { name.len() } else { 1 });
        let _ = write!(text, "# {}{rest}\r\n", first.to_uppercase());
        write(&mut text, node);
        if name == "keyspace" && has_cells_in_keyspace {
            cells(&mut text, node);
        }
    }
    text
}

fn line(text: &mut String, name: &str, value: impl std::fmt::Display) {
    // Writing to a string cannot fail.
    let _ = write!(text, "{name}:{value}\r\n");
}

fn lines(text: &mut String, fields: Fields) {
    fields.into_iter().for_each(|(name, value)| line(text, name, value));
}

/// The mode that clients are told.
pub(crate) fn mode(worker: &WorkerContext) -> &'static str {
    mode_of(&worker.shared)
}

fn mode_of(shared: &Shared) -> &'static str {
    if shared.is_one_server() { "standalone" } else { "cluster" }
}

fn server(text: &mut String, node: &Facts<'_>) {
    line(text, "redis_version", COMPATIBLE_VERSION);
    line(text, "redis_mode", mode_of(node.shared));
    line(text, "annulus_version", env!("CARGO_PKG_VERSION"));
    line(text, "os", std::env::consts::OS);
    line(text, "arch_bits", usize::BITS);
    line(text, "process_id", std::process::id());
    line(text, "tcp_port", node.shared.clients.address.port());
    line(text, "uptime_in_seconds", node.now.0 / 1_000_000_000);
    line(text, "workers", node.shared.mailboxes.len());
    lines(text, latency_fields::fields(node.shared));
    lines(text, redis_fields::server(node, mode_of(node.shared)));
}

fn clients(text: &mut String, node: &Facts<'_>) {
    line(text, "connected_clients", node.shared.clients.count());
    line(text, "maxclients", node.shared.settings.connections_max());
    line(text, "blocked_clients", node.shared.waiters.blocked() + node.shared.clients.pause.waiting());
    line(text, "total_blocking_keys", node.shared.waiters.awaited_keys());
    lines(text, redis_fields::pause(node));
    line(text, "pubsub_clients", node.shared.channels.counts.subscribers.load(Ordering::Relaxed));
    node.shared.tracking.named()[..1].iter().for_each(|(name, count)| line(text, name, count));
    if let Some(merged) = node.merged {
        line(text, "buffered_bytes", merged.totals.buffered_bytes);
        line(text, "unfinished_commands", merged.totals.unfinished_commands);
    }
    for (worker, load) in node.shared.clients.loads.iter().enumerate() {
        line(text, &format!("worker{worker}_clients"), load.load(Ordering::Relaxed));
    }
}

fn memory(text: &mut String, node: &Facts<'_>) {
    let store = &node.shared.store;
    let used = store.memory().used_bytes();
    let tables = store.memory().table_bytes();
    line(text, "used_memory", used);
    let (scripts, script_bytes) =
        node.shared.programs.library.size(node.shared.store.flushes(Space::SCRIPTS));
    line(text, "number_of_cached_scripts", scripts);
    line(text, "used_memory_scripts", script_bytes);
    let resident = memory::resident_bytes().unwrap_or(0);
    line(text, "used_memory_rss", resident);
    line(text, "used_memory_values", used.saturating_sub(tables));
    line(text, "used_memory_tables", tables);
    line(text, "unused_memory_slabs", node.shared.freeing.defragmentation.hole_bytes());
    line(text, "unused_memory_mappings", annulus_store::MAPPINGS.retired_bytes());
    line(text, "used_memory_background", store.captures().background_bytes());
    line(text, "used_memory_retired", store.memory().retired_bytes());
    line(text, "maxmemory", store.memory().bytes_max().unwrap_or(0));
    line(text, "maxmemory_policy", node.shared.kept_settings.eviction_name(store.cache().evictor().policy()));
    // Dead cells have a separate limit, and are not part of `used_memory`.
    line(text, "used_memory_dead", store.memory().dead_bytes());
    line(text, "reserved_memory_dead", store.memory().reserved_dead_bytes());
    line(text, "maxmemory_dead", store.memory().dead_bytes_max().unwrap_or(0));
    lines(text, redis_fields::memory(node, Sizes { used, tables, resident, scripts: script_bytes as u64 }));
}

/// What monitoring programs for Redis ask, then what Annulus has.
fn persistence(text: &mut String, node: &Facts<'_>) {
    let saving = &node.shared.saving;
    let wanted = saving.wanted();
    let journal = node.shared.store.journal();
    let begins = wanted != Durability::None && !journal.is_whole();
    let present = durability_in_effect(node.shared);
    line(text, "loading", u8::from(node.shared.is_loading()));
    line(text, "import_unfinished", u8::from(node.shared.store.has_unfinished_import()));
    node.shared.write_count.named().into_iter().for_each(|(name, value)| line(text, name, value));
    line(text, "aof_enabled", u8::from(wanted != Durability::None));
    line(text, "durability", present.name());
    line(text, "durability_wanted", wanted.name());
    line(text, "durability_since_ms", saving.since().0);
    line(text, "aof_rewrite_in_progress", u8::from(begins || node.shared.saving.owes_snapshot()));
    lines(text, redis_fields::persistence(node));
    if wanted != Durability::None {
        saving.named().into_iter().for_each(|(name, value)| line(text, name, value));
        line(text, "disk_full", u8::from(journal.is_full()));
    }
}

/// The counters that INFO and the native `Stats` share, with the names of the latter.
pub fn stats_counters(shared: &Shared, now: Timestamp, merged: &Recorder) -> Vec<(&'static str, u64)> {
    let totals = merged.totals;
    let mut counters = vec![
        ("uptime_seconds", now.0 / 1_000_000_000),
        ("connections", shared.clients.count() as u64),
        ("connections_passed", shared.clients.proxied.load(Ordering::Relaxed) as u64),
        ("connections_accepted", totals.connections_accepted),
        ("connections_refused", totals.connections_refused),
        ("connections_handed_over", totals.connections_handed_over),
        ("connections_moved", totals.connections_moved),
        ("connections_timed_out", totals.connections_timed_out),
        ("connections_cut", totals.connections_cut),
        ("wrong_passwords", totals.wrong_passwords),
        ("foreign_connections", totals.foreign_connections),
        ("log_lines_dropped", dropped_lines()),
        ("requests", merged.requests()),
        ("proxied_requests", merged.proxied.count),
        ("proxied_errors", merged.proxied.errors),
        ("read_bytes", totals.bytes_read),
        ("written_bytes", totals.bytes_written),
        ("hits", totals.hits),
        ("misses", totals.misses),
        ("expired", totals.expired),
        ("evicted", shared.store.cache().evictor().evicted()),
        ("turns", totals.turns),
        ("buffered_bytes", totals.buffered_bytes),
        ("unfinished_commands", totals.unfinished_commands),
        ("blocked_clients", shared.waiters.blocked()),
        ("keys", shared.store.live_len() as u64),
        ("dead_cells", shared.store.dead_len() as u64),
        ("memory_used_bytes", shared.store.memory().used_bytes()),
        ("memory_dead_bytes", shared.store.memory().dead_bytes()),
        ("memory_resident_bytes", memory::resident_bytes().unwrap_or(0)),
        // These are settings, which `annulus cluster status` compares between nodes.
        ("memory_max_bytes", shared.store.memory().bytes_max().unwrap_or(0)),
        ("memory_dead_max_bytes", shared.store.memory().dead_bytes_max().unwrap_or(0)),
        ("connections_max", shared.settings.connections_max() as u64),
        ("workers", shared.mailboxes.len() as u64),
    ];
    counters.extend(ErrorKind::ALL.map(|kind| (error_counter(kind), merged.errors(kind))));
    counters.extend(shared.channels.named());
    counters.extend(shared.monitors.named());
    counters.extend(&merged.counters);
    counters.extend(shared.background.read(Background::counters));
    let cluster = shared.cluster.as_ref();
    counters.extend(cluster.map(|cluster| ("peer_buffered_bytes", cluster.link_buffers.total() as u64)));
    counters.extend(shared.cluster.iter().flat_map(|cluster| cluster.events.named()));
    counters
}

const fn error_counter(kind: ErrorKind) -> &'static str {
    match kind {
        ErrorKind::Protocol => "errors_protocol",
        ErrorKind::Command => "errors_command",
        ErrorKind::State => "errors_state",
        ErrorKind::TooLarge => "errors_too_large",
        ErrorKind::OutOfMemory => "errors_out_of_memory",
        ErrorKind::Overloaded => "errors_overloaded",
        ErrorKind::Unavailable => "errors_unavailable",
        ErrorKind::Unknown => "errors_unknown",
    }
}

fn stats(text: &mut String, node: &Facts<'_>) {
    let Some(merged) = node.merged else { return };
    let totals = merged.totals;
    line(text, "total_connections_received", totals.connections_accepted);
    line(text, "rejected_connections", totals.connections_refused);
    line(text, "handed_over_connections", totals.connections_handed_over);
    line(text, "moved_connections", totals.connections_moved);
    line(text, "timed_out_connections", totals.connections_timed_out);
    line(text, "cut_connections", totals.connections_cut);
    line(text, "wrong_passwords", totals.wrong_passwords);
    node.shared.users.refusal_counts().into_iter().for_each(|(name, count)| line(text, name, count));
    line(text, "foreign_connections", totals.foreign_connections);
    line(text, "log_lines_dropped", dropped_lines());
    line(text, "total_commands_processed", merged.requests());
    line(text, "instantaneous_ops_per_sec", totals.requests_per_second);
    line(text, "proxied_requests", merged.proxied.count);
    line(text, "proxied_errors", merged.proxied.errors);
    line(text, "total_net_input_bytes", totals.bytes_read);
    line(text, "total_net_output_bytes", totals.bytes_written);
    line(text, "keyspace_hits", totals.hits);
    line(text, "keyspace_misses", totals.misses);
    line(text, "expired_keys", totals.expired);
    line(text, "expired_fields", node.shared.store.expiry().expired_fields().load(Ordering::Relaxed));
    line(text, "evicted_keys", node.shared.store.cache().evictor().evicted());
    node.shared.channels.sizes().into_iter().for_each(|(name, size)| line(text, name, size));
    node.shared.channels.named().into_iter().for_each(|(name, value)| line(text, name, value));
    node.shared.monitors.named().into_iter().for_each(|(name, value)| line(text, name, value));
    node.shared.tracking.named()[1..].iter().for_each(|(name, count)| line(text, name, count));
    line(text, "event_loop_turns", totals.turns);
    line(text, "total_error_replies", ErrorKind::ALL.map(|kind| merged.errors(kind)).iter().sum::<u64>());
    lines(text, redis_fields::stats(&totals));
}

fn command_stats(text: &mut String, node: &Facts<'_>) {
    let Some(merged) = node.merged else { return };
    for (number, operation) in merged.operations().iter().enumerate() {
        if operation.count > 0 {
            let name = operation_name(number);
            let count = operation.count;
            let rejected = operation.rejections;
            let failed = operation.errors - rejected;
            let us = operation.latencies().total_ns() / 1000;
            let us_per_call = us as f64 / count as f64;
            let _ = write!(
                text,
                "cmdstat_{name}:calls={count},usec={us},usec_per_call={us_per_call:.2},rejected_calls={rejected},\
                 failed_calls={failed}\r\n"
            );
        }
    }
}

fn latency_stats(text: &mut String, node: &Facts<'_>) {
    let Some(merged) = node.merged else { return };
    let mut add = |field: &str, latencies: &Latencies| {
        let [p50, p99, p999] =
            [0.5, 0.99, 0.999].map(|share| latencies.at_quantile_ns(share) as f64 / 1000.0);
        let _ = write!(text, "{field}:p50={p50:.3},p99={p99:.3},p99.9={p999:.3}\r\n");
    };
    for (number, operation) in merged.operations().iter().enumerate() {
        if operation.count > 0 {
            add(&format!("latency_percentiles_usec_{}", operation_name(number)), &operation.latencies());
        }
    }
    if merged.proxied.latencies().count() > 0 {
        add("proxied_percentiles_usec", merged.proxied.latencies());
    }
}

/// The latencies of the stages for each operation and level.
fn level_stats(text: &mut String, node: &Facts<'_>) {
    let Some(merged) = node.merged else { return };
    let mut add = |number: usize, level: &str, calls: u64, stages: &[(&str, &Latencies)]| {
        let _ = write!(text, "levelstat_{}_{level}:calls={calls}", operation_name(number));
        for (stage, latencies) in stages.iter().filter(|(_, latencies)| latencies.count() > 0) {
            let [p50, p99, p999] =
                [0.5, 0.99, 0.999].map(|share| latencies.at_quantile_ns(share) as f64 / 1000.0);
            let _ = write!(
                text,
                ",{stage}_p50_usec={p50:.3},{stage}_p99_usec={p99:.3},{stage}_p99.9_usec={p999:.3}"
            );
        }
        text.push_str("\r\n");
    };
    // The requests of a node with all keys have no level.
    for (number, operation) in merged.operations().iter().enumerate() {
        let stages = operation.stages_without_level();
        if !stages.is_empty() {
            add(
                number,
                "none",
                operation.count,
                &Vec::from_iter(stages.iter().map(|(name, it)| (*name, it))),
            );
        }
    }
    for (number, level, stages) in merged.stages.iter() {
        let named = Stage::ALL.map(|stage| (stage.name(), stages.of(stage)));
        add(number, level.name(), stages.of(Stage::Flush).count(), &named);
    }
}

fn cpu(text: &mut String, node: &Facts<'_>) {
    let CpuTime { system, user } = CpuTime::of_process();
    // A node starts no other process.
    let of_children = ["used_cpu_sys_children", "used_cpu_user_children"].map(|name| (name, Duration::ZERO));
    for (name, time) in [("used_cpu_sys", system), ("used_cpu_user", user)].into_iter().chain(of_children) {
        line(text, name, format_args!("{:.6}", time.as_secs_f64()));
    }
    let reasons = &node.shared.stall_reasons;
    line(text, "cpu_throttled_usec", reasons.throttled().as_micros());
    for (reason, count, sum) in reasons.totals() {
        line(text, &format!("worker_stalls_{}", reason.name()), count);
        line(text, &format!("worker_stalls_{}_usec", reason.name()), sum.as_micros());
    }
}

/// The budget for background work, and the jobs that use it.
fn background(text: &mut String, node: &Facts<'_>) {
    let budget = &node.shared.background;
    let now = node.now;
    line(text, "background_p99_ms", node.shared.settings.background_p99().as_millis());
    budget.read(|background| {
        let ClientTurns { turns, late, .. } = background.last_turns();
        line(text, "background_share_permille", (background.share() * 1000.0) as u64);
        line(text, "background_late_turns_permille", late * 1000 / turns.max(1));
        for (job, progress) in background.jobs() {
            let name = match job {
                Job::Deliver(node) => format!("{}_to_node{}", job.name(), node.0),
                Job::Sweep(worker) => format!("{}_by_worker{worker}", job.name()),
                Job::Receive | Job::AntiEntropy | Job::Snapshot => job.name().into(),
            };
            let JobProgress { worked_ns, rested_ns, .. } = progress;
            let state = progress.state(now).name();
            let worked_ms = worked_ns / 1_000_000;
            let rested_ms = rested_ns / 1_000_000;
            let _ = write!(text, "job_{name}:state={state},worked_ms={worked_ms},rested_ms={rested_ms}\r\n");
        }
    });
}

/// Errors by error code, and the same errors by kind.
fn error_stats(text: &mut String, node: &Facts<'_>) {
    let Some(merged) = node.merged else { return };
    let counts = merged.codes.with(|kind| merged.errors(kind));
    let kinds = ErrorKind::ALL.map(|kind| (kind.name(), merged.errors(kind)));
    for (code, count) in counts.into_iter().chain(kinds).filter(|(_, count): &(_, u64)| *count > 0) {
        let _ = write!(text, "errorstat_{code}:count={count}\r\n");
    }
}

fn replication(text: &mut String, node: &Facts<'_>) {
    Role::of(node.shared, node.session).fields().iter().for_each(|(name, value)| line(text, name, value));
    line(text, "repl_backlog_active", 0);
    let Some(cluster) = node.shared.described(node.now) else { return };
    line(text, "replicas_of_each_key", cluster.replicas.min(cluster.nodes.len() as u8));
    line(text, "pending_nodes", cluster.rebalance.map_or(0, |rebalance| rebalance.pending.len()));
    node.merged.iter().flat_map(|merged| &merged.counters).for_each(|(name, count)| line(text, name, count));
    if shows_replicas(node.shared) {
        nodes(text, &cluster.nodes);
    }
}

fn cluster(text: &mut String, node: &Facts<'_>) {
    // For clients of Redis Cluster; none is ever redirected.
    line(text, "cluster_enabled", u8::from(!node.shared.is_one_server()));
    let Some(cluster) = node.shared.described(node.now) else { return };
    line(
        text,
        "cluster_sharded",
        u8::from(cluster.settings.redis_mode == RedisMode::Sharded && cluster.mirror.is_none()),
    );
    let own = cluster.nodes.iter().find(|node| node.name == cluster.reported_by);
    line(text, "cluster_id", &cluster.id);
    line(text, "node", own.map_or(0, |node| node.number));
    line(text, "node_name", &cluster.reported_by);
    line(text, "node_state", node.shared.cluster.as_ref().map_or("", |it| own_state(node.shared, it)));
    line(text, "layout", cluster.layout());
    if let Some(described) = &cluster.mirror {
        mirror(text, described);
    }
    line(text, "leader", cluster.leader.as_deref().unwrap_or(""));
    line(text, "term", cluster.term);
    line(text, "leader_known_for_ms", cluster.leader_known_for_ms);
    line(text, "epoch", cluster.epoch);
    line(text, "protocol", cluster.protocol);
    let time = node.shared.cluster.as_ref().map(|cluster| &cluster.time);
    line(text, "clock_offset_ms", time.map_or(0, ClusterTime::machine_ahead_ms));
    line(text, "open", u8::from(cluster.open));
    line(text, "voters_changing", u8::from(cluster.voters_changing));
    line(text, "losses", cluster.losses);
    if let Some(loss) = &cluster.greatest_loss {
        line(text, "greatest_loss_epoch", loss.epoch);
        line(text, "greatest_loss_permille", loss.permille);
    }
    line(text, "replication_factor", cluster.settings.replication_factor);
    line(text, "drift_max_ms", cluster.settings.drift_max_ms);
    line(text, "operation_timeout_ms", cluster.settings.operation_timeout_ms);
    line(text, "value_bytes_max", cluster.settings.value_bytes_max);
    line(text, "nodes", cluster.nodes.len());
    // Ray aborts if a line of this section has a second colon, as an address does. Earlier readers look here.
    if !shows_replicas(node.shared) {
        nodes(text, &cluster.nodes);
    }
    rounds(text, &cluster.rounds);
    node.merged
        .iter()
        .for_each(|merged| line(text, "operations_under_way", merged.totals.operations_under_way));
    node.shared.programs.gauges().into_iter().for_each(|(name, value)| line(text, name, value));
    let buffered = node.shared.cluster.as_ref().map_or(0, |cluster| cluster.link_buffers.total());
    line(text, "peer_buffered_bytes", buffered);
    let events = node.shared.cluster.iter().flat_map(|cluster| cluster.events.named());
    events.for_each(|(name, count)| line(text, name, count));
}

fn nodes(text: &mut String, nodes: &[ClusterNode]) {
    for node in nodes {
        let ClusterNode { number, state, liveness, votes, incarnation, peers, clients, links, .. } = node;
        let votes = u8::from(*votes);
        let described = format!(
            "number={number},state={state},liveness={liveness},votes={votes},incarnation={incarnation},\
             peers={peers},clients={clients},links={links}"
        );
        line(text, &format!("node_{}", node.name), described);
    }
}

fn mirror(text: &mut String, mirror: &MirrorDescription) {
    let own = &mirror.own;
    line(text, "mirror_primary", mirror.primary.as_deref().unwrap_or(""));
    line(text, "mirror_term", mirror.term);
    line(text, "mirror_members", mirror.members.len());
    line(text, "mirror_is_primary", u8::from(own.is_primary));
    line(text, "mirror_standing", &own.standing);
    line(text, "mirror_position_term", own.position_term);
    line(text, "mirror_position", own.position);
    line(text, "mirror_copies", own.copies);
    line(text, "mirror_rewinds", own.rewinds);
    line(text, "mirror_differences", own.differences);
    for FollowerDescription { name, standing, position, lag_bytes, lag_ms } in &own.followers {
        let described =
            format!("standing={standing},position={position},lag_bytes={lag_bytes},lag_ms={lag_ms}");
        line(text, &format!("follower_{name}"), described);
    }
}

fn rounds(text: &mut String, rounds: &RoundsDescription) {
    rounds.behind.iter().for_each(|(node, cells)| line(text, &format!("behind_{node}"), cells));
    for (number, set) in rounds.sets.iter().enumerate() {
        let ReplicaSetDescription { repaired, compared_bytes, dead_cells, .. } = set;
        let nodes = set.nodes.join("+");
        let waits_for = set.waits_for.as_deref().unwrap_or_default();
        let ago = set.agreed_seconds_ago.map_or(-1, u64::cast_signed);
        let described = format!(
            "nodes={nodes},agreed_seconds_ago={ago},repaired={repaired},compared_bytes={compared_bytes},\
             dead_cells={dead_cells},waits_for={waits_for}"
        );
        line(text, &format!("replica_set_{number}"), described);
    }
}

fn keyspace(text: &mut String, node: &Facts<'_>) {
    let store = &node.shared.store;
    for space in Spaces::DATABASES.iter() {
        let counts = store.counts(space);
        let number = space.number();
        let keys = counts.keys();
        let expires = counts.expiring.min(counts.keys());
        if keys > 0 {
            // Redis too returns 0 if it has no average.
            let _ = write!(text, "db{number}:keys={keys},expires={expires},avg_ttl=0");
            if let hashes @ 1.. = store.expiry().timed_hashes(space).min(keys) {
                let _ = write!(text, ",keys_with_volatile_items={hashes}");
            }
            text.push_str("\r\n");
        }
    }
}

fn cells(text: &mut String, node: &Facts<'_>) {
    let store = &node.shared.store;
    // Tombstones and expired cells.
    line(text, "dead_cells", store.dead_len());
    line(text, "cells", store.len());
}

/// LATENCY HISTOGRAM: for each operation, how many requests took at most 1, 2, 4 … microseconds.
pub(crate) fn latencies(merged: &Recorder, wanted: &[usize]) -> Reply<'static> {
    let is_chosen = |number: &usize| wanted.is_empty() || wanted.contains(number);
    let operations = merged.operations().iter().enumerate();
    let used = operations.filter(|(number, operation)| is_chosen(number) && operation.count > 0);
    let integer = |number: u64| Reply::Integer(number as i64);
    Reply::fields(used.map(|(number, operation)| {
        let buckets = operation.latencies().doubling_buckets().into_iter();
        let histogram = Reply::Map(buckets.map(|(us, count)| (integer(us), integer(count))).collect());
        let fields = [("calls", integer(operation.count)), ("histogram_usec", histogram)];
        (operation_name(number), Reply::fields(fields))
    }))
}

/// Encodes the reply to the native `Stats` from the merged counters of all workers. Names are those of INFO, and each
/// stage is listed like an operation.
pub(crate) fn answer_stats(worker: &WorkerContext, merged: &Recorder, id: RequestId, out: &mut Vec<u8>) {
    let counters = stats_counters(&worker.shared, worker.now, merged);
    let row = |name, count, errors, latencies: &Latencies| OperationStats {
        name,
        count,
        errors,
        p50_ns: latencies.at_quantile_ns(0.5),
        p90_ns: latencies.at_quantile_ns(0.9),
        p99_ns: latencies.at_quantile_ns(0.99),
        p999_ns: latencies.at_quantile_ns(0.999),
        max_ns: latencies.max_ns(),
    };
    let operations = merged.operations().iter().enumerate().filter(|(_, operation)| operation.count > 0);
    let operations = operations.map(|(number, operation)| {
        row(operation_name(number), operation.count, operation.errors, &operation.latencies())
    });
    // The stages at each level are listed as separate operations.
    let stages = merged.stages.iter().flat_map(|(number, level, stages)| {
        let name =
            move |stage: Stage| format!("{}@{}:{}", operation_name(number), level.name(), stage.name());
        Stage::ALL.map(|stage| (name(stage), stages.of(stage)))
    });
    let stages: Vec<(String, &Latencies)> = stages.filter(|(_, latencies)| latencies.count() > 0).collect();
    let stages = stages.iter().map(|(name, latencies)| row(name.as_str(), latencies.count(), 0, latencies));
    let stats = Stats {
        counters: counters.into_iter().map(|(name, value)| Counter { name, value }).collect(),
        operations: operations.chain(stages).collect(),
    };
    encode_response(id, &Outcome::Done(message::Reply::Stats(stats)), out);
}
