//! The table of the settings that all nodes of a cluster share. A node's own settings are in `config::settings`.
//!
//! Invariant: flags, CONFIG, `annulus cluster settings`, the description of a cluster and the encoding of a topology
//! follow from these rows, and a topology has no value outside their bounds.

#[cfg(feature = "node")]
pub(crate) mod auxiliary;
mod described;
#[cfg(feature = "node")]
pub mod of_node;
mod redis_mode;
pub mod row;

use serde::{Deserialize, Serialize};
#[cfg(feature = "node")]
use serde::{de::Error, de::SeqAccess, ser::SerializeTuple};

#[cfg(feature = "node")]
use crate::message::topology::ClusterLayout;
#[cfg(feature = "node")]
use annulus_core::config::DURABILITY_DEFAULT;
use annulus_core::config::{
    DRIFT_MAX_DEFAULT, OPERATION_TIMEOUT_MS_MAX, REPLICAS_MAX, VALUE_BYTES_MAX_BOUND, VALUE_BYTES_MAX_DEFAULT,
};
use annulus_core::notification::EventClasses;
use annulus_core::types::{Durability, Level};
pub use described::ClusterSettings;
pub use redis_mode::{ModeSetting, RedisMode};
use row::{MILLISECONDS, Number, SettingRow, Unit};

/// The names of [`Durability::ALL`].
pub const DURABILITIES: &[&str] = &["none", "interval", "always"];
/// The names of [`Level::ALL`].
const LEVELS: &[&str] = &["one", "quorum", "all", "linearizable"];

/// A row of the table.
pub struct ClusterRow {
    /// The name, the values and the help.
    pub row: SettingRow,
    /// The version of the protocol that adds the setting; 0 if all versions have it.
    pub since: u8,
    /// What the denial of a value calls the setting.
    pub subject: &'static str,
    /// The flag, with its dashes.
    pub flag: &'static str,
    /// The name in CONFIG.
    pub redis_name: &'static str,
    /// Reads the value, in the row's unit.
    pub get: fn(&Settings) -> i64,
    /// Makes the change to a value.
    pub set: fn(i64) -> Setting,
}

/// Declares the types that have a field for each row, and [`CLUSTER_ROWS`].
macro_rules! cluster_settings {
    ($($(#[$doc:meta])+ $field:ident: $type:ty, $variant:ident {
        name: $name:literal, unit: $unit:expr, bounds: $bounds:expr, default: $default:expr,
        since: $since:literal, subject: $subject:literal, flag_before: $before:expr, help: $help:literal,
    })+) => {
        /// The settings in a topology. `topology::layout` encodes them.
        #[derive(Clone, PartialEq, Eq, Debug)]
        pub struct Settings {
            /// Number of nodes at which the cluster opens, that is, begins to serve requests. It never changes.
            pub bootstrap_expect: u16,
            $($(#[$doc])+ pub $field: $type,)+
        }

        /// The table of a cluster's settings.
        pub const CLUSTER_ROWS: &[ClusterRow] = &[$(ClusterRow {
            row: SettingRow {
                name: $name, unit: $unit, bounds: $bounds, default: $default, flag_before: $before, help: $help,
            },
            since: $since,
            subject: $subject,
            flag: concat!("--", $name),
            redis_name: concat!("cluster-", $name),
            get: |settings| settings.$field.number($unit),
            set: |number| Setting::$variant(Number::of(number, $unit)),
        }),+];

        impl Settings {
            /// The settings of a cluster that opens with this number of nodes, and whose stored topology has no others.
            /// They are part of the format, so the defaults for users are those of [`Self::of_new_cluster`].
            pub fn new(bootstrap_expect: u16) -> Self {
                Self { bootstrap_expect, $($field: Number::of($default, $unit)),+ }
            }

            /// The settings after one of them was changed.
            pub fn with(&self, setting: Setting) -> Self {
                match setting {
                    $(Setting::$variant($field) => Self { $field, ..*self },)+
                }
            }

            /// Encodes the settings that this version of the protocol adds.
            #[cfg(feature = "node")]
            pub(super) fn write<S: SerializeTuple>(&self, version: u8, parts: &mut S) -> Result<(), S::Error> {
                $(if version == $since {
                    parts.serialize_element(&self.$field)?;
                })+
                Ok(())
            }

            /// Decodes the settings that this version of the protocol adds.
            #[cfg(feature = "node")]
            pub(super) fn read<'de, A: SeqAccess<'de>>(&mut self, version: u8, parts: &mut A) -> Result<(), A::Error> {
                $(if version == $since {
                    self.$field = parts.next_element()?.ok_or_else(|| Error::missing_field($name))?;
                })+
                Ok(())
            }
        }

        impl Setting {
            /// The row of the setting, and the new value.
            pub fn parts(self) -> (&'static ClusterRow, i64) {
                let (name, number) = match self {
                    $(Self::$variant(value) => ($name, value.number($unit)),)+
                };
                (ClusterRow::named(name).expect("the name is that of a row"), number)
            }
        }
    };
}

// `--value-max` and `--durability` are options of standalone nodes too, so their rows make no flags.
cluster_settings! {
    /// Replicas of each key, if there are enough nodes.
    replication_factor: u8, ReplicationFactor {
        name: "replication-factor", unit: Unit::Count, bounds: 1..=REPLICAS_MAX as i64, default: 3,
        since: 0, subject: "the replication factor", flag_before: Some("bootstrap-expect"),
        help: "Replication factor of a ring; applies when a cluster is created",
    }
    /// How far ahead of a replica's clock a new version may be, in milliseconds.
    drift_max_ms: u32, DriftMaxMs {
        name: "drift-max-ms", unit: MILLISECONDS, bounds: 1..=60_000, default: DRIFT_MAX_DEFAULT.as_millis() as i64,
        since: 0, subject: "the drift allowed", flag_before: Some("zone"),
        help: "Milliseconds by which a new version may be ahead of a replica's clock; applies when a cluster is \
               created",
    }
    /// The timeout of an operation, in milliseconds.
    operation_timeout_ms: u32, OperationTimeoutMs {
        name: "operation-timeout-ms", unit: MILLISECONDS, bounds: 10..=OPERATION_TIMEOUT_MS_MAX, default: 1000,
        since: 0, subject: "an operation's time", flag_before: Some("zone"),
        help: "Timeout of an operation in milliseconds; applies when a cluster is created",
    }
    /// Maximum length of a value in bytes.
    value_bytes_max: u32, ValueBytesMax {
        name: "value-max", unit: Unit::Bytes, bounds: 1..=VALUE_BYTES_MAX_BOUND as i64,
        default: VALUE_BYTES_MAX_DEFAULT as i64, since: 0, subject: "the longest value", flag_before: None, help: "",
    }
    /// What writes survive on every node; a node may be stricter.
    durability: Durability, Durability {
        name: "durability", unit: Unit::Names(DURABILITIES), bounds: 0..=2, default: 0,
        since: 13, subject: "the durability", flag_before: None, help: "",
    }
    /// The level of the connections to a ring that have not chosen one.
    default_level: Level, DefaultLevel {
        name: "default-level", unit: Unit::Names(LEVELS), bounds: 0..=3, default: Level::Quorum as i64,
        since: 20, subject: "the default level", flag_before: Some("zone"),
        help: "Consistency level of connections to a ring that choose none; applies when a cluster is created",
    }
    /// What the cluster is for Redis clients.
    redis_mode: ModeSetting, RedisMode {
        name: "redis-mode", unit: Unit::Names(ModeSetting::NAMES), bounds: 0..=3, default: ModeSetting::Cluster as i64,
        since: 21, subject: "the mode for Redis clients", flag_before: Some("zone"),
        help: "What Redis clients see: cluster, standalone or sharded for a ring, and standalone or replicated for a \
               mirror; applies when a cluster is created",
    }
    /// Which keyspace notifications are published.
    notify_keyspace_events: EventClasses, NotifyKeyspaceEvents {
        name: "notify-keyspace-events", unit: Unit::EventClasses, bounds: 0..=EventClasses::BITS_MAX as i64,
        default: 0, since: 21, subject: "the classes of keyspace notifications", flag_before: Some("zone"),
        help: "Keyspace notifications to publish, in the letters of Valkey, such as KEA; in a cluster it applies \
               when that is created",
    }
    /// A follower of a mirror that hears nothing of its primary for so many milliseconds asks for another one.
    primary_timeout_ms: u32, PrimaryTimeoutMs {
        name: "primary-timeout-ms", unit: MILLISECONDS, bounds: 250..=60_000, default: 500,
        since: 24, subject: "the timeout of a primary", flag_before: Some("zone"),
        help: "Milliseconds of silence after which a mirror replaces its primary; applies when a cluster is created",
    }
}

#[cfg(feature = "node")]
impl Settings {
    /// The settings of a new cluster whose founder has no options.
    pub fn of_new_cluster(layout: ClusterLayout) -> Self {
        let stored = Self::new(0);
        let default_level = match layout {
            ClusterLayout::Mirror => stored.default_level,
            ClusterLayout::Ring => Level::Linearizable,
        };
        Self { durability: DURABILITY_DEFAULT, default_level, redis_mode: ModeSetting::Standalone, ..stored }
    }
}

/// The only row that a standalone node has too. CONFIG knows it by this name on every node.
pub const NOTIFY_KEYSPACE_EVENTS: &str = "notify-keyspace-events";

/// A new value for the row with this variant. The order of the variants is their encoding: a new one comes last.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[allow(missing_docs, reason = "the rows describe the variants")]
pub enum Setting {
    DriftMaxMs(u32),
    OperationTimeoutMs(u32),
    ReplicationFactor(u8),
    ValueBytesMax(u32),
    Durability(Durability),
    DefaultLevel(Level),
    RedisMode(ModeSetting),
    NotifyKeyspaceEvents(EventClasses),
    PrimaryTimeoutMs(u32),
}

/// What `annulus cluster settings --help` says about the rows.
pub const ARGUMENT_HELP: &str = "The setting to change: replication-factor, durability, default-level, \
    redis-mode, notify-keyspace-events, value-max, drift-max-ms, operation-timeout-ms or primary-timeout-ms";

impl ClusterRow {
    /// Whether a ring has no use for the setting.
    pub fn is_for_mirrors_only(&self) -> bool {
        self.row.name == "primary-timeout-ms"
    }

    /// The row whose flag has this name.
    pub fn named(name: &str) -> Option<&'static Self> {
        CLUSTER_ROWS.iter().find(|it| it.row.name == name)
    }
}
