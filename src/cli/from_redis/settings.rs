//! Gives each line its first remark, and converts the settings that do not decide who has access.
//!
//! Invariant: as in Redis, the last line of a setting counts. An unknown word is repeated only if it has the form of a
//! setting, because it may be the rest of a password from the line before.

use std::collections::BTreeMap;

use super::conversion::{Conversion, Fate};
use super::lines::{Line, Source};
use crate::options::redis_names::option_for;
use annulus_core::space::DATABASES;
use annulus_protocol::node::parse_size;
use annulus_server::is_tuning;

/// The beginnings of the names of settings that no client notices, and why they have no effect.
const NEEDLESS: [(&str, &str); 4] = [
    (
        "daemonize supervised pidfile logfile syslog- crash- always-show-logo set-proc-title proc-title- log- \
      oom-score- disable-thp bio- bgsave- tcp- locale- ignore-warnings shutdown- \
      enable- hide-user-data io-threads socket-mark-id bind-source-addr extended-redis-compat",
        "a node runs in the foreground, logs to standard error, and sets up its own threads and sockets",
    ),
    (
        "rdb dbfilename appendfilename appenddirname aof- sanitize-dump-payload",
        "a node has files of its own; `annulus import` reads those of Redis",
    ),
    (
        "repl- replica- slave- master primary cluster- dual-channel- propagation- availability-zone tls-",
        "nodes replicate and encrypt in their own way",
    ),
    (
        "latency- acllog- client-output-buffer-limit maxmemory-clients commandlog- slowlog- active- \
      lazyfree- hash- list- set- zset- stream- array- max-new-",
        "it tunes or observes something that works differently here",
    ),
];

/// The settings of which every line counts.
const REPEATED: [&str; 8] = [
    "client-output-buffer-limit",
    "dir",
    "include",
    "loadmodule",
    "rename-command",
    "save",
    "sentinel",
    "user",
];

pub(super) fn convert(source: &Source, out: &mut Conversion) -> Result<(), String> {
    let last: BTreeMap<_, _> = source.lines.iter().map(|line| (&line.name, line.index)).collect();
    for line @ Line { index, place, name, values } in &source.lines {
        if values.is_empty() {
            return Err(format!("{place}: the value is missing"));
        }
        let fate = fate_of(line, out)?;
        let is_named = fate.is_some() || name.contains(['-', '.']);
        let fate = match fate {
            Some(_) if last[name] != *index && !REPEATED.contains(&&name[..]) => {
                Fate::Needless("a later line replaces it")
            }
            Some(fate) => fate,
            None => Fate::Lost("the setting is not known".into()),
        };
        out.remarks.push((if is_named { format!("{place}: {name}") } else { place.to_string() }, fate));
    }
    let appends = source.choice("appendonly", &["no", "yes"])? == "yes";
    let saves = source.last("save").is_none_or(|line| !line.values[0].is_empty());
    let durability = match source.choice("appendfsync", &["everysec", "always", "no"])? {
        "always" if appends => "always",
        _ if appends || saves => "interval",
        _ => "none",
    };
    out.set("durability", durability);
    let directory = source.last("dir").map_or("/var/lib".as_ref(), |_| source.directory.as_path());
    out.set("data-dir", directory.join("annulus").to_string_lossy());
    Ok(())
}

/// Sets the option of a line that has one of its own; `None` if the setting is unknown.
fn fate_of(line: &Line, out: &mut Conversion) -> Result<Option<Fate>, String> {
    let name = &line.name[..];
    let lost = |why: &str| Fate::Lost(why.into());
    let size = || parse_size(line.value()?).ok_or_else(|| line.error("expected a size, such as 256mb"));
    let count = || line.value()?.parse::<usize>().map_err(|_| line.error("expected a number"));
    let option = option_for(name).unwrap_or_default();
    Ok(Some(match name {
        "requirepass" | "aclfile" if line.value()?.is_empty() => Fate::Needless("it is off"),
        "include" | "aclfile" => Fate::Carried("was read".into()),
        "user" | "acl-pubsub-default" | "rename-command" => Fate::Carried("went into the users".into()),
        "protected-mode" => Fate::Carried("went into listen".into()),
        "bind" | "port" | "tls-port" | "requirepass" | "appendonly" | "appendfsync" | "save" | "dir" => {
            Fate::Carried(format!("went into {option}"))
        }
        "unixsocket" | "unixsocketperm" | "unixsocketgroup" => Fate::Needless("it lets no client in"),
        "tls-cert-file" | "tls-key-file" | "tls-ca-cert-file" | "tls-auth-clients" => {
            Fate::Needless("no port with TLS uses it")
        }
        "maxmemory" if size()? == 0 => {
            out.options.remove(option);
            Fate::Needless("a node always has a limit, by default up to 60% of the memory")
        }
        "maxmemory" | "proto-max-bulk-len" => out.carry(option, size()?.to_string(), line),
        "client-query-buffer-limit" => out.carry("program-memory-max", size()?.to_string(), line),
        "maxclients" | "maxmemory-policy" | "loglevel" | "timeout" => out.carry(option, line.value()?, line),
        "notify-keyspace-events" if matches!(line.value()?, "" | "0") => {
            out.options.remove(name);
            Fate::Needless("it is off")
        }
        "notify-keyspace-events" => out.carry("notify-keyspace-events", line.value()?, line),
        "server-cpulist" | "server_cpulist" if line.value()?.is_empty() => {
            out.options.remove("cores");
            Fate::Needless("it is off")
        }
        "server-cpulist" | "server_cpulist" => out.carry("cores", line.value()?, line),
        "lua-time-limit" | "busy-reply-threshold" => Fate::Needless(
            "no client gets BUSY: a script ends at program-time-max, and has then changed nothing",
        ),
        "databases" if count()? <= DATABASES.into() => Fate::Needless("a node has 16 databases"),
        "databases" => lost("a node has only the databases 0 to 15"),
        "loadmodule" => lost("there are no modules"),
        "cluster-enabled" if line.choice(&["yes", "no"])? == "no" => Fate::Needless("it is off"),
        "cluster-enabled" => lost("give each node an id and a join; --layout chooses the kind of cluster"),
        "replicaof" | "slaveof" => lost("nodes with --layout mirror choose their primary themselves"),
        "min-replicas-to-write" | "min-slaves-to-write" if count()? == 0 => Fate::Needless("it is off"),
        "min-replicas-to-write" | "min-slaves-to-write" => {
            lost("in a mirror, every write waits for a majority")
        }
        "sentinel" => lost("nodes with sentinel-listen answer the clients of Sentinel themselves"),
        _ if is_tuning(name) => Fate::Needless(NEEDLESS[3].1),
        _ => match NEEDLESS.iter().find(|(names, _)| names.split(' ').any(|it| name.starts_with(it))) {
            Some((_, why)) => Fate::Needless(why),
            None => return Ok(None),
        },
    }))
}
