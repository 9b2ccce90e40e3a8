//! The default of each option, and an example for those without one, as `annulus config default` prints them.

use super::{LogFormat, Options, flag_rows};
use crate::cli::values::{Shards, Size};
use crate::config::{
    DEAD_SHARE_DEFAULT, Durability, Eviction, HugePages, LISTEN_DEFAULT, LogLevel, PEER_LISTEN_DEFAULT,
    ShardCount, VALUE_BYTES_MAX_DEFAULT, VIRTUAL_NODES_DEFAULT, WorkerCount, ZONE_DEFAULT,
};
use crate::message::settings::Settings;

impl Options {
    /// The options that have a default, with its value on this machine.
    pub(crate) fn defaults() -> Self {
        let memory_max = Self::default().memory_bytes_max().ok().flatten();
        Self {
            listen: Some(LISTEN_DEFAULT),
            workers: number(WorkerCount::default().get() as i64),
            spin: number(0),
            memory_max: memory_max.map(Size::of),
            dead_max: memory_max.map(|bytes| Size::of(bytes / DEAD_SHARE_DEFAULT.unsigned_abs())),
            memory_policy: Some(Eviction::default()),
            value_max: Some(Size::of(VALUE_BYTES_MAX_DEFAULT as u64)),
            buffered_max: Some(Size::of(Self::default().limits().buffered_bytes_max as u64)),
            shards: Some(Shards(ShardCount::default())),
            huge_pages: Some(HugePages::default()),
            peer_listen: Some(PEER_LISTEN_DEFAULT),
            peer_advertise: Some(PEER_LISTEN_DEFAULT.into()),
            advertise: Some(LISTEN_DEFAULT.into()),
            durability: Some(Durability::default()),
            bootstrap_expect: number(Settings::new(0).replication_factor.into()),
            zone: ZONE_DEFAULT.parse().ok(),
            virtual_nodes: number(i64::from(VIRTUAL_NODES_DEFAULT)),
            log_format: Some(LogFormat::default()),
            log_level: Some(LogLevel::default()),
            rows: flag_rows().map(|row| (row.name, row.default)).collect(),
            ..Self::default()
        }
    }

    /// The same, with an example for each option without a default.
    pub(crate) fn example() -> Self {
        let name = |text: &str| text.parse().ok();
        Self {
            password_file: Some("/etc/annulus/password".into()),
            cluster_secret_file: Some("/etc/annulus/cluster-secret".into()),
            tls_cert: Some("/etc/annulus/n1.pem".into()),
            http_listen: "127.0.0.1:7480".parse().ok(),
            http_token_file: Some("/etc/annulus/http-token".into()),
            tls_listen: "127.0.0.1:7443".parse().ok(),
            tls_key: Some("/etc/annulus/n1.key".into()),
            tls_ca: Some("/etc/annulus/ca.pem".into()),
            tls_client_ca: Some("/etc/annulus/client-ca.pem".into()),
            id: name("n1"),
            join: vec!["127.0.0.1:7501".into(), "127.0.0.1:7502".into()],
            replace: true,
            confirm_stopped: name("n1"),
            lower_clock_bound: true,
            data_dir: Some("/var/lib/annulus".into()),
            insecure: true,
            accept_loss: true,
            ..Self::defaults()
        }
    }
}

fn number<T: std::str::FromStr>(number: i64) -> Option<T> {
    number.to_string().parse().ok()
}
