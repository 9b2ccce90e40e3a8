//! The settings of Redis that Annulus has no counterpart for.
//!
//! Invariant: CONFIG SET never reports success for a behaviour that does not follow. Tuning, which in Redis changes
//! only speed, memory or encodings, is kept and has no effect. Any other setting is fixed: it accepts only the value
//! that describes this node, if there is one.

use std::ops::RangeInclusive;

use annulus_command::config::LOG_ENTRIES_MAX;
use annulus_protocol::message::settings::row::Unit;
use annulus_reactor::config::CLIENT_KEEPALIVE_AFTER;
use annulus_shared::Shared;

/// A setting that has no effect.
pub(super) struct Tuning {
    /// Its name, then its former names.
    pub(super) names: &'static [&'static str],
    pub(super) unit: Unit,
    pub(super) bounds: RangeInclusive<i64>,
    /// The default of Valkey.
    default: i64,
}

pub(super) const NO_OR_YES: &[&str] = &["no", "yes"];
const INT_MAX: i64 = i32::MAX as i64;

const fn switch(names: &'static [&'static str], default: bool) -> Tuning {
    Tuning { names, unit: Unit::Names(NO_OR_YES), bounds: 0..=1, default: default as i64 }
}

const fn count(names: &'static [&'static str], bounds: RangeInclusive<i64>, default: i64) -> Tuning {
    Tuning { names, unit: Unit::Count, bounds, default }
}

const fn size(names: &'static [&'static str], default: i64) -> Tuning {
    Tuning { names, unit: Unit::Bytes, bounds: 0..=i64::MAX, default }
}

const TUNING: &[Tuning] = &[
    // Encodings.
    count(&["hash-max-listpack-entries", "hash-max-ziplist-entries"], 0..=i64::MAX, 512),
    size(&["hash-max-listpack-value", "hash-max-ziplist-value"], 64),
    size(&["hll-sparse-max-bytes"], 3000),
    count(&["list-compress-depth"], 0..=INT_MAX, 0),
    count(&["list-max-listpack-size", "list-max-ziplist-size"], -INT_MAX - 1..=INT_MAX, -2),
    count(&["set-max-intset-entries"], 0..=i64::MAX, 512),
    count(&["set-max-listpack-entries"], 0..=i64::MAX, 128),
    size(&["set-max-listpack-value"], 64),
    size(&["stream-node-max-bytes"], 4096),
    count(&["stream-node-max-entries"], 0..=i64::MAX, 100),
    count(&["zset-max-listpack-entries", "zset-max-ziplist-entries"], 0..=i64::MAX, 128),
    size(&["zset-max-listpack-value", "zset-max-ziplist-value"], 64),
    // When and how memory is freed.
    count(&["active-defrag-cycle-max"], 1..=99, 25),
    count(&["active-defrag-cycle-min"], 1..=99, 1),
    size(&["active-defrag-ignore-bytes"], 100 << 20),
    count(&["active-defrag-max-scan-fields"], 1..=i64::MAX, 1000),
    count(&["active-defrag-threshold-lower"], 0..=1000, 10),
    count(&["active-defrag-threshold-upper"], 0..=1000, 100),
    count(&["active-expire-effort"], 1..=10, 1),
    switch(&["activedefrag"], false),
    switch(&["activerehashing"], true),
    switch(&["jemalloc-bg-thread"], true),
    switch(&["lazyfree-lazy-eviction"], true),
    switch(&["lazyfree-lazy-expire"], true),
    switch(&["lazyfree-lazy-server-del"], true),
    switch(&["lazyfree-lazy-user-del"], true),
    switch(&["lazyfree-lazy-user-flush"], true),
    count(&["lfu-decay-time"], 0..=INT_MAX, 1),
    count(&["lfu-log-factor"], 0..=INT_MAX, 10),
    count(&["maxmemory-eviction-tenacity"], 0..=100, 10),
    count(&["maxmemory-samples"], 1..=64, 5),
    count(&["tracking-table-max-keys"], 0..=i64::MAX, 1_000_000),
    // The event loop.
    switch(&["dynamic-hz"], true),
    count(&["hz"], 0..=INT_MAX, 10),
    switch(&["latency-tracking"], true),
    count(&["max-new-connections-per-cycle"], 1..=1000, 10),
    count(&["prefetch-batch-max-size"], 0..=128, 16),
    // How files are written. Redis stops writes only with save points, which cannot be set here.
    switch(&["aof-rewrite-incremental-fsync"], true),
    switch(&["aof-use-rdb-preamble"], true),
    size(&["auto-aof-rewrite-min-size"], 64 << 20),
    count(&["auto-aof-rewrite-percentage"], 0..=INT_MAX, 100),
    switch(&["no-appendfsync-on-rewrite"], false),
    switch(&["rdb-save-incremental-fsync"], true),
    switch(&["rdbcompression"], true),
    switch(&["stop-writes-on-bgsave-error"], true),
    // These tune the replication of Redis, which no node takes part in.
    count(&["min-replicas-max-lag", "min-slaves-max-lag"], 0..=INT_MAX, 10),
    size(&["repl-backlog-size"], 10 << 20),
    count(&["repl-backlog-ttl"], 0..=i64::MAX, 3600),
    switch(&["repl-disable-tcp-nodelay"], false),
    switch(&["repl-diskless-sync"], true),
    count(&["repl-diskless-sync-delay"], 0..=INT_MAX, 5),
    count(&["repl-ping-replica-period", "repl-ping-slave-period"], 1..=INT_MAX, 10),
    count(&["repl-timeout"], 1..=INT_MAX, 60),
    switch(&["replica-lazy-flush", "slave-lazy-flush"], true),
    switch(&["replica-read-only", "slave-read-only"], true),
    switch(&["replica-serve-stale-data", "slave-serve-stale-data"], true),
];

/// A setting that cannot be changed.
struct Fixed {
    names: &'static [&'static str],
    /// The value that describes this node, if any does.
    value: fn(&Shared) -> Option<String>,
    /// Why others are refused.
    reason: &'static str,
}

const FIXED: &[Fixed] = &[
    Fixed {
        names: &["acl-pubsub-default"],
        value: |_| Some("resetchannels".into()),
        reason: "a new user has no channels: give it the rule allchannels",
    },
    Fixed {
        names: &["acllog-max-len"],
        value: |_| Some(LOG_ENTRIES_MAX.to_string()),
        reason: "the length of ACL LOG is fixed",
    },
    Fixed {
        names: &["client-output-buffer-limit"],
        value: |_| None,
        reason: "all clients share one limit of buffers: start the node with --buffered-max",
    },
    Fixed {
        names: &["cluster-enabled"],
        value: |shared| Some(NO_OR_YES[usize::from(!shared.is_one_server())].into()),
        reason: "it follows from the layout, and in a ring from cluster-redis-mode",
    },
    Fixed {
        names: &["commandlog-reply-larger-than", "commandlog-request-larger-than"],
        value: |_| Some("-1".into()),
        reason: "large requests and replies are not logged",
    },
    Fixed {
        names: &["dir", "dbfilename", "appenddirname", "appendfilename"],
        value: |_| None,
        reason: "a node keeps files of its own format in --data-dir",
    },
    Fixed {
        names: &["latency-tracking-info-percentiles"],
        value: |_| Some("50 99 99.9".into()),
        reason: "the percentiles of INFO are fixed: LATENCY HISTOGRAM has the whole distribution",
    },
    Fixed {
        names: &["masterauth", "masteruser", "primaryauth", "primaryuser", "replicaof", "slaveof"],
        value: |_| Some(String::new()),
        reason: "a node is no replica of another server: nodes replicate as members of a cluster",
    },
    Fixed {
        names: &["maxmemory-clients"],
        value: |shared| Some(shared.clients.buffers.bytes_max().to_string()),
        reason: "it is fixed while the node runs: start the node with --buffered-max",
    },
    Fixed {
        names: &["min-replicas-to-write", "min-slaves-to-write"],
        value: |_| Some("0".into()),
        reason: "the consistency level says how many replicas a write needs",
    },
    Fixed {
        names: &["protected-mode"],
        value: |_| None,
        reason: "a node listens beyond loopback only with a password or --insecure",
    },
    Fixed {
        names: &["proto-max-bulk-len"],
        value: |shared| Some(shared.settings.value_bytes_max().to_string()),
        reason: "start the node with --value-max, or in a cluster set cluster-value-max",
    },
    Fixed {
        names: &["replica-priority", "slave-priority"],
        value: |_| Some("100".into()),
        reason: "nodes have no priorities: CLUSTER SWITCH-OVER chooses the primary of a mirror",
    },
    Fixed {
        names: &["requirepass"],
        value: |shared| (!shared.users.needs_password()).then(String::new),
        reason: "it is set by a command of its own, and not on a node with --password-file",
    },
    Fixed {
        names: &["save"],
        value: |_| Some(String::new()),
        reason: "there are no save points: with appendonly yes, the node saves every change",
    },
    Fixed {
        names: &["tcp-keepalive"],
        value: |_| Some(CLIENT_KEEPALIVE_AFTER.as_secs().to_string()),
        reason: "the keepalive of connections is fixed: timeout closes idle ones",
    },
];

/// The tuning with this name.
pub(super) fn tuning(name: &str) -> Option<&'static Tuning> {
    TUNING.iter().find(|it| it.names.contains(&name))
}

/// Whether a setting of Redis tunes something that Annulus lacks.
pub fn is_tuning(name: &str) -> bool {
    tuning(name).is_some()
}

/// The name of a fixed setting, and why it cannot be changed.
pub(super) fn fixed(name: &str) -> Option<(&'static str, &'static str)> {
    FIXED.iter().find_map(|it| Some((*it.names.iter().find(|known| **known == name)?, it.reason)))
}

/// Those of these settings that have a value and a `wanted` name, under each of their names.
pub(super) fn values(
    shared: &Shared,
    wanted: &dyn Fn(&str) -> bool,
) -> impl Iterator<Item = (&'static str, String)> {
    let is_wanted = |names: &[&str]| names.iter().any(|name| wanted(name));
    let kept =
        |it: &Tuning| shared.kept_settings.get(it.names[0]).unwrap_or_else(|| it.unit.text(it.default));
    let tuned = TUNING.iter().filter(move |it| is_wanted(it.names)).map(move |it| (it.names, kept(it)));
    let fixed = FIXED.iter().filter(move |it| is_wanted(it.names));
    let fixed = fixed.filter_map(|it| Some((it.names, (it.value)(shared)?)));
    tuned.chain(fixed).flat_map(|(names, value)| names.iter().map(move |name| (*name, value.clone())))
}
