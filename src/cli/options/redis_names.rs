//! The settings of redis-server, each with the option that takes its place.
//!
//! Invariant: most of them have other values or another meaning here, so they are answered with the option, and not
//! accepted. `annulus config from-redis` converts their values.

use clap::Arg;
use clap::builder::UnknownArgumentValueParser;

const OPTIONS: [(&str, &str); 27] = [
    ("appendfsync", "durability"),
    ("appendonly", "durability"),
    ("bind", "listen"),
    ("cluster-announce-ip", "advertise"),
    ("cluster-enabled", "id"),
    ("dbfilename", "data-dir"),
    ("dir", "data-dir"),
    ("io-threads", "workers"),
    ("loglevel", "log-level"),
    ("maxclients", "connections-max"),
    ("maxmemory", "memory-max"),
    ("maxmemory-policy", "memory-policy"),
    ("port", "listen"),
    ("protected-mode", "insecure"),
    ("proto-max-bulk-len", "value-max"),
    ("replica-announce-ip", "advertise"),
    ("replicaof", "join"),
    ("requirepass", "password-file"),
    ("save", "durability"),
    ("sentinel", "sentinel-listen"),
    ("server-cpulist", "cores"),
    ("slaveof", "join"),
    ("timeout", "idle-timeout"),
    ("tls-ca-cert-file", "tls-ca"),
    ("tls-cert-file", "tls-cert"),
    ("tls-key-file", "tls-key"),
    ("tls-port", "tls-listen"),
];

/// The option for a setting of redis-server.
pub(crate) fn option_for(setting: &str) -> Option<&'static str> {
    OPTIONS.iter().find(|(known, _)| setting.eq_ignore_ascii_case(known)).map(|(_, option)| *option)
}

/// Hidden flags that are refused with the name of their option.
pub(super) fn flags() -> impl Iterator<Item = Arg> {
    OPTIONS.into_iter().map(|(setting, option)| {
        let refusal = UnknownArgumentValueParser::suggest_arg(format!("--{option}"))
            .and_suggest("`annulus config from-redis FILE` converts the configuration of Redis");
        Arg::new(setting)
            .long(setting)
            .hide(true)
            .num_args(0..=1)
            .default_missing_value("")
            .value_parser(refusal)
    })
}
