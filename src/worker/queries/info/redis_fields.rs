//! The fields of INFO that exist because dashboards, exporters and frameworks for Redis read them.
//!
//! Invariant: each value is measured, or is true of every node, such as the number of forks. A field that would have to
//! be made up is missing. None costs a request anything.

use std::sync::atomic::Ordering;

use super::Facts;
use annulus_command::counted::{is_write, operation_name};
use annulus_core::config::Durability;
use annulus_execute::worker_context::WorkerContext;
use annulus_machine::memory::machine_bytes;
use annulus_protocol::metrics::Totals;
use annulus_shared::clients::pause::Paused;

/// Names and values.
pub(super) type Fields = Vec<(&'static str, String)>;

const NATIVE_WRITES: [&str; 5] =
    ["native:put", "native:remove", "native:increment", "native:append", "native:expire"];

/// Adds what this worker knows to the figures that are sampled: the number of writes, and the peak of memory.
pub(crate) fn sample(WorkerContext { recorder, shared, .. }: &mut WorkerContext) {
    let writes = |number| is_write(number) || NATIVE_WRITES.contains(&operation_name(usize::from(number)));
    shared.saving.writes_since_snapshot.fetch_add(recorder.take_new_writes(writes), Ordering::Relaxed);
    shared.run.record_used(shared.store.memory().used_bytes());
}

/// A size as Redis writes it for people, such as `1.50M`.
fn human(bytes: u64) -> String {
    match bytes.checked_ilog(1024).unwrap_or(0).min(5) {
        0 => format!("{bytes}B"),
        power => {
            let unit = char::from(b"KMGTP"[power as usize - 1]);
            format!("{:.2}{unit}", bytes as f64 / 1024_u64.pow(power) as f64)
        }
    }
}

fn percent(part: u64, whole: u64) -> String {
    format!("{:.2}%", 100.0 * part as f64 / whole.max(1) as f64)
}

pub(super) fn server(node: &Facts<'_>, mode: &str) -> Fields {
    let zone = node.shared.cluster.as_ref().and_then(|cluster| {
        let topology = &cluster.snapshot().topology;
        let zone = topology.nodes.get(&cluster.own.node)?.zone;
        topology.zones.get(usize::from(zone.0)).map(ToString::to_string)
    });
    let mut fields = vec![
        ("server_name", "annulus".into()),
        ("server_mode", mode.into()),
        ("run_id", node.shared.run.id.clone()),
        ("server_time_usec", node.time.wall_us().to_string()),
        ("uptime_in_days", (node.now.0 / 1_000_000_000 / 86_400).to_string()),
        ("availability_zone", zone.unwrap_or_default()),
    ];
    fields.extend(cfg!(target_os = "linux").then(|| ("multiplexing_api", "epoll".into())));
    fields
}

pub(super) fn pause(node: &Facts<'_>) -> Fields {
    let now = node.time.now();
    let (reason, actions, until) = match node.shared.clients.pause.at(now) {
        None => ("none", "none", now),
        Some((Paused::Writes, until)) => ("client_pause", "write", until),
        Some((Paused::All, until)) => ("client_pause", "all", until),
    };
    vec![
        ("paused_reason", reason.into()),
        ("paused_actions", actions.into()),
        ("paused_timeout_milliseconds", (until.nanos_since(now) / 1_000_000).to_string()),
    ]
}

/// The sizes that INFO has read for its other fields, in bytes.
#[derive(Clone, Copy)]
pub(super) struct Sizes {
    pub(super) used: u64,
    pub(super) tables: u64,
    pub(super) resident: u64,
    pub(super) scripts: u64,
}

pub(super) fn memory(node: &Facts<'_>, Sizes { used, tables, resident, scripts }: Sizes) -> Fields {
    let shared = node.shared;
    let peak = shared.run.record_used(used);
    let values = used.saturating_sub(tables);
    let links = shared.cluster.as_ref().map_or(0, |cluster| cluster.link_buffers.total());
    let [backlog, replication] = shared.mirror.as_ref().map_or([0; 2], |mirror| {
        [&mirror.backlog_bytes, &mirror.allocated_bytes].map(|bytes| bytes.load(Ordering::Relaxed))
    });
    let mut fields = vec![
        ("used_memory_human", human(used)),
        ("used_memory_rss_human", human(resident)),
        ("used_memory_peak", peak.to_string()),
        ("used_memory_peak_human", human(peak)),
        ("used_memory_peak_perc", percent(used, peak)),
        ("used_memory_overhead", (used - values).to_string()),
        ("used_memory_dataset", values.to_string()),
        ("used_memory_dataset_perc", percent(values, used)),
        ("used_memory_scripts_human", human(scripts)),
        ("maxmemory_human", human(shared.store.memory().bytes_max().unwrap_or(0))),
        ("mem_fragmentation_ratio", format!("{:.2}", resident as f64 / used.max(1) as f64)),
        ("mem_fragmentation_bytes", (i128::from(resident) - i128::from(used)).to_string()),
        ("mem_replication_backlog", backlog.to_string()),
        ("mem_total_replication_buffers", replication.to_string()),
        ("mem_clients_normal", shared.clients.buffers.total().to_string()),
        ("mem_cluster_links", links.to_string()),
        ("active_defrag_running", u8::from(shared.freeing.defragmentation.is_running()).to_string()),
        ("active_defrag_hits", shared.freeing.defragmentation.moved().to_string()),
    ];
    if let Some(bytes) = machine_bytes() {
        fields.extend([
            ("total_system_memory", bytes.to_string()),
            ("total_system_memory_human", human(bytes)),
        ]);
    }
    fields
}

/// A snapshot is both what Redis calls a save and what it calls a rewrite of its log.
pub(super) fn persistence(node: &Facts<'_>) -> Fields {
    let shared = node.shared;
    let saving = &node.shared.saving;
    let saves = saving.wanted() != Durability::None;
    let status = |has_failed: bool| String::from(if saves && has_failed { "err" } else { "ok" });
    let [writes, snapshots, snapshot_bytes, log_bytes] =
        [&saving.writes_since_snapshot, &saving.snapshots, &saving.snapshot_bytes, &saving.log_bytes]
            .map(|figure| figure.load(Ordering::Relaxed));
    let is_writing = saves && saving.writes_snapshot.load(Ordering::Relaxed) || shared.saving.owes_snapshot();
    let mut fields = vec![
        ("async_loading", "0".into()),
        ("rdb_changes_since_last_save", writes.to_string()),
        ("rdb_bgsave_in_progress", u8::from(is_writing).to_string()),
        ("rdb_last_save_time", shared.saved_at_s(node.time).to_string()),
        ("rdb_last_bgsave_status", status(saving.has_snapshot_failed())),
        ("rdb_saves", snapshots.to_string()),
        ("aof_last_bgrewrite_status", status(saving.has_snapshot_failed())),
        ("aof_last_write_status", status(shared.store.journal().is_full())),
    ];
    if saves {
        fields.push(("aof_current_size", (snapshot_bytes + log_bytes).to_string()));
        fields.push(("aof_base_size", snapshot_bytes.to_string()));
    }
    fields
}

pub(super) fn stats(totals: &Totals) -> Fields {
    let [input, output] = totals.bytes_per_second.map(|bytes| format!("{:.2}", bytes as f64 / 1024.0));
    vec![
        ("instantaneous_input_kbps", input),
        ("instantaneous_output_kbps", output),
        ("eventloop_cycles", totals.turns.to_string()),
        ("total_forks", "0".into()),
        ("latest_fork_usec", "0".into()),
    ]
}
