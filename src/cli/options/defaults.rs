//! The default of each option, and an example for those without one, as `annulus config default` prints them.

use serde_json::{Value, json};

use super::{LogFormat, Options, flag_rows};
use annulus_client::arguments::values::in_words;
use annulus_core::config::{
    DEAD_SHARE_DEFAULT, DURABILITY_DEFAULT, Eviction, HugePages, LISTEN_DEFAULT, PEER_LISTEN_DEFAULT,
    SHARDS_DEFAULT, VALUE_BYTES_MAX_DEFAULT, VIRTUAL_NODES_DEFAULT, WorkerCount, ZONE_DEFAULT,
};
use annulus_protocol::message::settings::row::{SettingRow, Unit};
use annulus_protocol::message::settings::{ClusterRow, Settings};
use annulus_protocol::message::topology::ClusterLayout;
use annulus_protocol::node::{LogLevel, UNIX_PERMISSIONS_DEFAULT, sentinel};

/// The options that have a default, with its value on this machine.
pub(crate) fn defaults() -> Value {
    let size = |bytes: u64| in_words(bytes.cast_signed(), Unit::Bytes);
    let memory_max = Options::default().memory_bytes_max().ok().flatten();
    let mut defaults = json!({
        "listen": LISTEN_DEFAULT,
        "unix-permissions": format!("{UNIX_PERMISSIONS_DEFAULT:o}"),
        "workers": WorkerCount::default().get(),
        "spin": 0,
        "memory-max": memory_max.map(size),
        "dead-max": memory_max.map(|bytes| size(bytes / DEAD_SHARE_DEFAULT.unsigned_abs())),
        "memory-policy": Eviction::default(),
        "value-max": size(VALUE_BYTES_MAX_DEFAULT as u64),
        "buffered-max": size(Options::default().limits().buffered_bytes_max as u64),
        "shards": SHARDS_DEFAULT,
        "huge-pages": HugePages::default(),
        "tls-auth-clients": "optional",
        "sentinel-name": sentinel::NAME_DEFAULT,
        "peer-listen": PEER_LISTEN_DEFAULT,
        "peer-advertise": PEER_LISTEN_DEFAULT,
        "advertise": LISTEN_DEFAULT,
        "durability": DURABILITY_DEFAULT,
        "bootstrap-expect": Settings::new(0).replication_factor,
        "layout": ClusterLayout::default(),
        "zone": ZONE_DEFAULT,
        "virtual-nodes": VIRTUAL_NODES_DEFAULT,
        "log-format": LogFormat::default(),
        "log-level": LogLevel::default(),
    });
    for row in flag_rows() {
        let default = of_row(row);
        defaults[row.name] = match row.unit {
            Unit::Count | Unit::Time(_) => json!(default),
            Unit::EventClasses => json!(row.unit.text(default)),
            Unit::Bytes | Unit::Names(_) => json!(in_words(default, row.unit)),
        };
    }
    defaults["program-memory-max"] = json!(size(Options::default().limits().program_bytes_max as u64));
    defaults
}

/// The default of a row. Only a ring has a use for the level.
pub(super) fn of_row(row: &SettingRow) -> i64 {
    let settings = Settings::of_new_cluster(ClusterLayout::Ring);
    ClusterRow::named(row.name).map_or(row.default, |it| (it.get)(&settings))
}

/// An example for each option without a default.
pub(crate) fn examples() -> Value {
    json!({
        "unix-listen": "/run/annulus/annulus.sock",
        "low-latency": true,
        "cores": "2-7",
        "machine-share": "1/2",
        "lock-memory": true,
        "touch-ahead": true,
        "password-file": "/etc/annulus/password",
        "cluster-secret-file": "/etc/annulus/cluster-secret",
        "tls-cert": "/etc/annulus/n1.pem",
        "http-listen": "127.0.0.1:7480",
        "http-token-file": "/etc/annulus/http-token",
        "console-token-file": "/etc/annulus/console-token",
        "tls-listen": "127.0.0.1:7443",
        "sentinel-listen": "127.0.0.1:26379",
        "sentinel-password-file": "/etc/annulus/sentinel-password",
        "sentinel-tls": true,
        "tls-key": "/etc/annulus/n1.key",
        "tls-ca": "/etc/annulus/ca.pem",
        "tls-client-ca": "/etc/annulus/client-ca.pem",
        "id": "n1",
        "join": ["127.0.0.1:7501", "127.0.0.1:7502"],
        "replace": true,
        "confirm-stopped": "n1",
        "lower-clock-bound": true,
        "data-dir": "/var/lib/annulus",
        "insecure": true,
        "accept-loss": true,
    })
}
