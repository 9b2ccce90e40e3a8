//! The table of a node's settings. Those that all nodes of a cluster share are in `message::settings`.
//!
//! Invariant: flags, environment variables, the configuration file and CONFIG follow from these rows. Addresses, files,
//! names and the sizes of the store are in `cli::options`, because each needs code of its own to take effect.

use std::sync::atomic::{AtomicI64, AtomicUsize, Ordering};
use std::time::Duration;

use crate::message::settings::auxiliary::AuxiliaryLimits;
use crate::message::settings::row::{MICROSECONDS, MILLISECONDS, Number, SECONDS, SettingRow, Unit};
use annulus_core::config::{KEY_BYTES_MAX, VALUE_BYTES_MAX_BOUND, VALUE_BYTES_MAX_DEFAULT};

/// A row of the table.
pub struct NodeRow {
    /// The name, the values and the flag.
    pub row: SettingRow,
    /// The name under which CONFIG changes the setting at run time, and on which nodes; `None` if it is fixed.
    pub redis: Option<(&'static str, Nodes)>,
    /// Stores a value, in the row's unit, in the limits with which a node starts.
    pub set_at_start: fn(&mut Limits, i64),
    /// Reads the value of a running node, in the row's unit.
    pub get: fn(&NodeSettings) -> i64,
    /// Changes the value of a running node.
    pub set: fn(&NodeSettings, i64),
}

/// The nodes on which a setting has an effect.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Nodes {
    /// Every node.
    All,
    /// Nodes that save their values.
    Durable,
    /// Nodes of a ring or a mirror.
    InCluster,
    /// Nodes of a cluster whose layout is the ring.
    InRing,
    /// Members of a mirror.
    InMirror,
}

/// Declares the types that have a field for each row, and [`NODE_ROWS`]. The comment of a row is the help of its flag.
macro_rules! node_settings {
    ($($(#[doc = $help:literal])+ $field:ident: $type:ty {
        name: $name:literal, unit: $unit:expr, bounds: $bounds:expr, default: $default:expr,
        flag_before: $before:expr, redis: $redis:expr,
    })+) => {
        /// The limits with which a node starts.
        #[derive(Clone, Debug)]
        pub struct Limits {
            /// Maximum length of a key.
            pub key_bytes_max: usize,
            /// Maximum length of a value.
            pub value_bytes_max: usize,
            /// Maximum length of one request, and therefore of a connection's unread input.
            pub request_bytes_max: usize,
            /// Pending output above which the node stops reading from a connection.
            pub output_bytes_high: usize,
            /// Pending output above which a reply with many values is refused.
            pub output_bytes_max: usize,
            /// Maximum size of the input and output buffers of all connections. Each worker has an equal share.
            pub buffered_bytes_max: usize,
            /// Maximum size of the buffers of all links with other nodes. Above it, the link with the largest buffers
            /// is closed.
            pub peer_buffered_bytes_max: usize,
            /// The names of the rows that an option has set, even if only to their default.
            pub given_rows: Vec<&'static str>,
            /// The limits that follow the memory of the node, and have no option.
            pub auxiliary: AuxiliaryLimits,
            $($(#[doc = $help])+ pub $field: $type,)+
        }

        impl Limits {
            /// The default limits for values of up to `value_bytes_max` bytes.
            #[must_use]
            pub fn for_values_of(value_bytes_max: usize) -> Self {
                let peer_least = Self::peer_buffered_bytes_least(value_bytes_max);
                Self {
                    key_bytes_max: KEY_BYTES_MAX,
                    value_bytes_max,
                    request_bytes_max: 4 * value_bytes_max + KEY_BYTES_MAX + REQUEST_OVERHEAD_BYTES,
                    output_bytes_high: 1 << 20,
                    output_bytes_max: 16 * value_bytes_max + (16 << 20),
                    buffered_bytes_max: BUFFERED_BYTES_MAX_DEFAULT,
                    given_rows: Vec::new(),
                    peer_buffered_bytes_max: PEER_BUFFERED_BYTES_MAX_DEFAULT.max(peer_least),
                    auxiliary: AuxiliaryLimits::default(),
                    $($field: Number::of($default, $unit),)+
                }
            }
        }

        /// The present settings of a running node, with durations in microseconds. Each is an atomic with relaxed
        /// ordering, so a read just after a change may still see the old value.
        pub struct NodeSettings {
            value_bytes_max: AtomicUsize,
            output_bytes_max: AtomicUsize,
            $($field: AtomicI64,)+
        }

        impl NodeSettings {
            /// The settings with which a node starts.
            pub fn new(limits: &Limits) -> Self {
                Self {
                    value_bytes_max: limits.value_bytes_max.into(),
                    output_bytes_max: limits.output_bytes_max.into(),
                    $($field: limits.$field.number(MICROSECONDS).into(),)+
                }
            }

            $($(#[doc = $help])+
            #[inline]
            pub fn $field(&self) -> $type {
                Number::of(self.$field.load(Ordering::Relaxed), MICROSECONDS)
            })+
        }

        /// The table of a node's settings.
        pub const NODE_ROWS: &[NodeRow] = &[$(NodeRow {
            row: SettingRow {
                name: $name, unit: $unit, bounds: $bounds, default: $default, flag_before: $before,
                help: concat!($($help),+),
            },
            redis: $redis,
            set_at_start: |limits, number| {
                limits.$field = Number::of(number, $unit);
                limits.given_rows.push($name);
            },
            get: |settings| settings.$field().number($unit),
            set: |settings, number| {
                settings.$field.store(<$type>::of(number, $unit).number(MICROSECONDS), Ordering::Relaxed);
            },
        }),+];
    };
}

const U32_MAX: i64 = u32::MAX as i64;

node_settings! {
    /// Maximum number of connections; further ones get an error and are closed.
    connections_max: usize {
        name: "connections-max", unit: Unit::Count, bounds: 1..=U32_MAX, default: 10_000,
        flag_before: Some("buffered-max"), redis: Some(("maxclients", Nodes::All)),
    }
    /// Seconds after which an idle connection is closed; 0 means never.
    idle_timeout: Option<Duration> {
        name: "idle-timeout", unit: SECONDS, bounds: 0..=U32_MAX, default: 0,
        flag_before: Some("buffered-max"), redis: Some(("timeout", Nodes::All)),
    }
    /// Seconds within which a new connection must send its first byte; 0 means no limit.
    first_byte_timeout: Duration {
        name: "first-byte-timeout", unit: SECONDS, bounds: 0..=U32_MAX, default: 60,
        flag_before: Some("buffered-max"), redis: None,
    }
    /// Seconds after which a connection is closed if no bytes move while a request is incomplete or a reply is unread;
    /// 0 means no limit.
    stalled_timeout: Duration {
        name: "stalled-timeout", unit: SECONDS, bounds: 0..=U32_MAX, default: 60,
        flag_before: Some("buffered-max"), redis: None,
    }
    /// Maximum size of a hash, a set, a sorted set, a list or a stream. In a cluster, give all nodes the same.
    collection_bytes_max: usize {
        name: "collection-max", unit: Unit::Bytes, bounds: 1 << 10..=VALUE_BYTES_MAX_BOUND as i64,
        default: VALUE_BYTES_MAX_BOUND as i64, flag_before: Some("buffered-max"),
        redis: Some(("collection-max", Nodes::All)),
    }
    /// Milliseconds after which a transaction or script is ended, and has changed nothing; 0 means no limit. In a
    /// cluster the limit is at most 4 seconds.
    program_time_max: Duration {
        name: "program-time-max", unit: MILLISECONDS, bounds: 0..=U32_MAX, default: 30_000,
        flag_before: Some("buffered-max"), redis: Some(("program-time-max", Nodes::All)),
    }
    /// Maximum memory of a script or transaction with its writes, and of the commands of a transaction. All that run
    /// at once share a quarter more.
    program_bytes_max: usize {
        name: "program-memory-max", unit: Unit::Bytes, bounds: 1 << 20..=2 << 30, default: 1 << 30,
        flag_before: Some("buffered-max"), redis: Some(("program-memory-max", Nodes::All)),
    }
    /// Maximum number of keys that a transaction or script uses in a cluster. Give all nodes the same.
    program_keys_max: usize {
        name: "program-keys-max", unit: Unit::Count, bounds: 1..=4 << 20, default: 256 << 10,
        flag_before: Some("buffered-max"), redis: Some(("program-keys-max", Nodes::InRing)),
    }
    /// Seconds between two comparisons of the replicas of a cluster, which repair cells and drop tombstones.
    anti_entropy_interval: Duration {
        name: "anti-entropy-interval", unit: SECONDS, bounds: 1..=24 * 60 * 60, default: 60,
        flag_before: Some("buffered-max"), redis: Some(("anti-entropy-interval", Nodes::InRing)),
    }
    /// Seconds after which a cluster removes a dead node, and the others receive its keys; 0 means never.
    remove_dead_after: Option<Duration> {
        name: "remove-dead-after", unit: SECONDS, bounds: 0..=U32_MAX, default: 0,
        flag_before: Some("buffered-max"), redis: Some(("remove-dead-after", Nodes::InCluster)),
    }
    /// Milliseconds for which one turn of an event loop in a hundred may keep clients waiting before background work,
    /// such as the recovery of a node, is slowed down.
    background_p99: Duration {
        name: "background-p99", unit: MILLISECONDS, bounds: 1..=10_000, default: 2,
        flag_before: Some("shards"), redis: Some(("background-p99", Nodes::All)),
    }
    /// Seconds for which a node with durability keeps its log, so that `annulus restore --until` can undo changes; 0
    /// means no time. Without the option, a node keeps its last value.
    keep_log_for: Option<Duration> {
        name: "keep-log-for", unit: SECONDS, bounds: 0..=U32_MAX, default: 0,
        flag_before: Some("shards"), redis: Some(("keep-log-for", Nodes::Durable)),
    }
    /// Size up to which such a node keeps old files for that; 0 means no size. With both options, the stricter counts,
    /// and if both are 0, the old files are removed. Without the option, a node keeps its last value.
    keep_log_bytes: usize {
        name: "keep-log-size", unit: Unit::Bytes, bounds: 0..=i64::MAX, default: 0,
        flag_before: Some("shards"), redis: Some(("keep-log-size", Nodes::Durable)),
    }
    /// Memory for the latest changes on each member of a mirror, from which a follower catches up; at most an eighth
    /// of the memory limit.
    backlog_bytes: usize {
        name: "backlog-size", unit: Unit::Bytes, bounds: 0..=i64::MAX, default: 32 << 20,
        flag_before: Some("shards"), redis: Some(("backlog-size", Nodes::InMirror)),
    }
    /// Size up to which that backlog grows on a primary for a follower that is connected and behind; at most
    /// a quarter of the memory limit, and at least 16 MiB.
    backlog_bytes_max: usize {
        name: "backlog-max", unit: Unit::Bytes, bounds: crate::config::UNCOMMITTED_BYTES_MAX as i64..=i64::MAX,
        default: 256 << 20, flag_before: Some("shards"), redis: Some(("backlog-max", Nodes::InMirror)),
    }
    /// Size of the log before its last snapshot that a durable member of a mirror keeps for followers; with 0, no
    /// follower catches up from its log.
    backlog_disk_bytes: usize {
        name: "backlog-disk-size", unit: Unit::Bytes, bounds: 0..=i64::MAX, default: 1 << 30,
        flag_before: Some("shards"), redis: Some(("backlog-disk-size", Nodes::InMirror)),
    }
    /// Whether HELLO names the server `redis`, which the client-side cache of redis-py demands.
    is_named_redis: bool {
        name: "extended-redis-compatibility", unit: Unit::Names(&["no", "yes"]), bounds: 0..=1, default: 0,
        flag_before: Some("buffered-max"), redis: Some(("extended-redis-compatibility", Nodes::All)),
    }
    /// Milliseconds from which a stall is kept for LATENCY LATEST, HISTORY and DOCTOR; with 0, none is kept.
    stall_threshold: Duration {
        name: "latency-monitor-threshold", unit: MILLISECONDS, bounds: 0..=U32_MAX, default: 10,
        flag_before: None, redis: Some(("latency-monitor-threshold", Nodes::All)),
    }
    /// Seconds between two checks of all saved files.
    scrub_interval: Duration {
        name: "scrub-interval", unit: SECONDS, bounds: 1..=U32_MAX, default: 7 * 24 * 60 * 60,
        flag_before: None, redis: Some(("scrub-interval", Nodes::Durable)),
    }
    /// Microseconds from which a command is logged as slow; with -1, no command is logged.
    slow_threshold_us: i64 {
        name: "slowlog-log-slower-than", unit: MICROSECONDS, bounds: -1..=i64::MAX, default: 10_000,
        flag_before: None, redis: Some(("slowlog-log-slower-than", Nodes::All)),
    }
    /// Maximum number of slow commands in the log.
    slow_entries_max: usize {
        name: "slowlog-max-len", unit: Unit::Count, bounds: 0..=i64::MAX, default: 128,
        flag_before: None, redis: Some(("slowlog-max-len", Nodes::All)),
    }
}

/// The name of the row that limits the age of the kept log.
pub const KEEP_LOG_FOR: &str = "keep-log-for";

/// The name of the row that limits its size. A node stores both in its directory.
pub const KEEP_LOG_SIZE: &str = "keep-log-size";

/// Further names of rows: those that Redis has for the nearest setting. They work as flags, in files and in CONFIG.
pub(crate) const ALIASES: [(&str, &str); 5] = [
    ("slowlog-log-slower-than", "commandlog-execution-slower-than"),
    ("slowlog-max-len", "commandlog-slow-execution-max-len"),
    ("program-time-max", "busy-reply-threshold"),
    ("program-time-max", "lua-time-limit"),
    ("program-memory-max", "client-query-buffer-limit"),
];

/// The other names of the row with this name.
pub fn aliases_of(name: &str) -> impl Iterator<Item = &'static str> {
    ALIASES.iter().filter(move |(own, _)| *own == name).map(|(_, alias)| *alias)
}

/// The name of a row, for any of its names.
pub fn unaliased(name: &str) -> &str {
    ALIASES.iter().find(|(_, alias)| *alias == name).map_or(name, |(own, _)| own)
}

/// Default maximum number of bytes in the buffers of all connections.
const BUFFERED_BYTES_MAX_DEFAULT: usize = 1 << 30;

/// Default maximum number of bytes in the buffers of all links with other nodes.
const PEER_BUFFERED_BYTES_MAX_DEFAULT: usize = 256 << 20;

/// Those buffers have room for at least this many messages of the maximum size.
pub const PEER_MESSAGES_MIN: usize = 4;

/// Room in a request for names, numbers and framing, in addition to keys and values.
const REQUEST_OVERHEAD_BYTES: usize = 64 << 10;

impl Limits {
    /// The least size of the buffers of all links, for values of up to this length.
    pub(crate) const fn peer_buffered_bytes_least(value_bytes_max: usize) -> usize {
        PEER_MESSAGES_MIN * (value_bytes_max + 2 * KEY_BYTES_MAX + REQUEST_OVERHEAD_BYTES)
    }

    /// The same limits for another maximum length of values.
    #[must_use]
    pub fn with_values_of(&self, value_bytes_max: usize) -> Self {
        let others = Self::for_values_of(value_bytes_max);
        let Self { request_bytes_max, output_bytes_max, .. } = others;
        let longer = value_bytes_max > self.value_bytes_max;
        let peer_least = if longer { Self::peer_buffered_bytes_least(value_bytes_max) } else { 0 };
        let peer_buffered_bytes_max = self.peer_buffered_bytes_max.max(peer_least);
        Self { value_bytes_max, request_bytes_max, output_bytes_max, peer_buffered_bytes_max, ..self.clone() }
    }
}

impl Default for Limits {
    fn default() -> Self {
        Self::for_values_of(VALUE_BYTES_MAX_DEFAULT)
    }
}

impl NodeSettings {
    /// Maximum length of a value; in a cluster, as the topology says.
    #[inline]
    pub fn value_bytes_max(&self) -> usize {
        self.value_bytes_max.load(Ordering::Relaxed)
    }

    /// Maximum number of unsent bytes for a reply with many values.
    #[inline]
    pub fn output_bytes_max(&self) -> usize {
        self.output_bytes_max.load(Ordering::Relaxed)
    }

    /// Changes the row with this name.
    pub fn set_row(&self, name: &str, number: i64) {
        let row = NODE_ROWS.iter().find(|it| it.row.name == name).expect("callers name a row of the table");
        (row.set)(self, number);
    }

    /// Sets the maximum length of values.
    pub fn set_value_bytes_max(&self, bytes: usize) {
        if self.value_bytes_max.swap(bytes, Ordering::Relaxed) != bytes {
            self.output_bytes_max.store(Limits::for_values_of(bytes).output_bytes_max, Ordering::Relaxed);
        }
    }
}
