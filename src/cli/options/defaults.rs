//! The default of each option, and an example for those without one, as `annulus config default` prints them.

use std::time::Duration;

use super::{LogFormat, Options};
use crate::cli::values::{Shards, Size};
use crate::config::background::OBJECTIVE_DEFAULT;
use crate::config::{
    CONNECTIONS_MAX_DEFAULT, DEAD_SHARE_DEFAULT, DRIFT_MAX_DEFAULT, Durability, Eviction,
    FIRST_BYTE_TIMEOUT_DEFAULT, HugePages, LISTEN_DEFAULT, LogLevel, OPERATION_TIMEOUT_DEFAULT,
    PEER_LISTEN_DEFAULT, REPLICATION_FACTOR_DEFAULT, STALLED_TIMEOUT_DEFAULT, ShardCount,
    VALUE_BYTES_MAX_DEFAULT, VIRTUAL_NODES_DEFAULT, WorkerCount, ZONE_DEFAULT, anti_entropy,
};

impl Options {
    /// The options that have a default, with its value on this machine.
    pub(crate) fn defaults() -> Self {
        let whole = |seconds: Duration| seconds.as_secs().cast_signed();
        let memory_max = Self::default().memory_bytes_max().ok().flatten();
        Self {
            listen: Some(LISTEN_DEFAULT),
            workers: number(WorkerCount::default().get() as i64),
            spin: number(0),
            memory_max: memory_max.map(Size::of),
            dead_max: memory_max.map(|bytes| Size::of(bytes / DEAD_SHARE_DEFAULT.unsigned_abs())),
            memory_policy: Some(Eviction::default()),
            value_max: Some(Size::of(VALUE_BYTES_MAX_DEFAULT as u64)),
            connections_max: number(CONNECTIONS_MAX_DEFAULT as i64),
            idle_timeout: number(0),
            first_byte_timeout: number(whole(FIRST_BYTE_TIMEOUT_DEFAULT)),
            stalled_timeout: number(whole(STALLED_TIMEOUT_DEFAULT)),
            anti_entropy_interval: number(whole(anti_entropy::INTERVAL_DEFAULT)),
            remove_dead_after: number(0),
            buffered_max: Some(Size::of(Self::default().limits().buffered_bytes_max as u64)),
            background_p99: number(OBJECTIVE_DEFAULT.as_millis() as i64),
            shards: Some(Shards(ShardCount::default())),
            huge_pages: Some(HugePages::default()),
            peer_listen: Some(PEER_LISTEN_DEFAULT),
            peer_advertise: Some(PEER_LISTEN_DEFAULT.into()),
            advertise: Some(LISTEN_DEFAULT.into()),
            durability: Some(Durability::default()),
            replication_factor: number(REPLICATION_FACTOR_DEFAULT as i64),
            bootstrap_expect: number(REPLICATION_FACTOR_DEFAULT as i64),
            drift_max_ms: number(DRIFT_MAX_DEFAULT.as_millis() as i64),
            operation_timeout_ms: number(OPERATION_TIMEOUT_DEFAULT.as_millis() as i64),
            zone: ZONE_DEFAULT.parse().ok(),
            virtual_nodes: number(i64::from(VIRTUAL_NODES_DEFAULT)),
            log_format: Some(LogFormat::default()),
            log_level: Some(LogLevel::default()),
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

fn number<T: TryFrom<i64>>(number: i64) -> Option<T> {
    number.try_into().ok()
}
