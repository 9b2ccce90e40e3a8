//! Proves that the destination of `annulus export --follow` still has all that it was given, and nothing else.
//!
//! Invariant: each of its processes is asked on one connection, which was opened before the first write and is never
//! opened again. Counters are compared with those of that time, so an event between two checks is found too.
//! The statistics of an Annulus show only some writes, so it also [counts](super::write_count) them.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use super::server::Server;
use crate::info::Info;
use crate::output::{CliError, note};
use annulus_client::{CommandClient, CommandReply};
use annulus_command::spec::{entry, find};
use annulus_core::types::WallTime;

/// Fields of INFO that must stay as they are, and what a change means.
const CONSTANT: [(&str, &str); 6] = [
    ("run_id", "is another server than at the beginning"),
    ("role", "is no longer the primary"),
    ("master_failover_state", "is handing over to a replica"),
    ("evicted_keys", "has evicted keys: give it more memory, or the policy noeviction"),
    ("losses", "belongs to a cluster that has lost keys"),
    ("nodes", "belongs to a cluster whose nodes have changed"),
];

/// Counters that fall only if all counters are reset.
const RISING: [&str; 2] = ["total_commands_processed", "total_connections_received"];

/// Writes that no table of commands calls so.
const OTHER_WRITES: [&str; 8] = [
    "function|delete",
    "function|flush",
    "function|load",
    "function|restore",
    "native:append",
    "native:expire",
    "native:increment",
    "native:remove",
];

fn read_figures(name: &str, client: &mut CommandClient) -> Result<Info, CliError> {
    match client.call(&[b"INFO", b"all"]).map_err(|error| error.to_string()) {
        Ok(CommandReply::Error(why)) | Err(why) => {
            Err(CliError::NotDone(format!("{name} does not answer INFO: {why}")))
        }
        Ok(reply) => Ok(Info::of(&reply)),
    }
}

/// The number of calls of each command, whose name may have a colon.
fn calls_in(figures: &Info) -> BTreeMap<String, u64> {
    let calls = |line: &str| {
        let (command, rest) = line.split_once(":calls=")?;
        Some((command.into(), rest.split(',').next()?.parse().ok()?))
    };
    figures.lines_after("cmdstat_").filter_map(calls).collect()
}

/// What has happened since the `earlier` figures, if it can have cost keys.
fn harm_since(figures: &Info, earlier: &Info) -> Option<&'static str> {
    let differs = |field: &str| figures.get(field) != earlier.get(field);
    // The first replica that attaches changes the id of the history too, but only a promotion keeps the former one.
    let was_promoted = differs("master_replid2") && figures.number("second_repl_offset") > 0;
    if RISING.iter().any(|field| figures.number(field) < earlier.number(field)) {
        return Some("has reset its statistics, which would show lost keys");
    }
    let changed = CONSTANT.iter().find(|(field, _)| differs(field)).map(|(_, meaning)| *meaning);
    changed.or(was_promoted.then_some("has been a replica meanwhile"))
}

/// A process that holds keys of the destination.
struct Process {
    name: String,
    client: CommandClient,
    last: Info,
}

impl Process {
    fn watch(name: String, mut client: CommandClient) -> Result<Self, CliError> {
        let last = read_figures(&name, &mut client)?;
        let refused = |why| Err(CliError::NotDone(format!("{name} {why}")));
        if last.get("role") != Some("master") {
            return refused("is no primary: name the primary");
        }
        if last.get("evicted_keys").is_none() {
            return refused("does not tell whether it evicts keys: use a file");
        }
        if last.number("maxmemory") > 0 && last.get("maxmemory_policy") != Some("noeviction") {
            note(&format!("{name} evicts keys when it is full, and the export fails if it does"));
        }
        Ok(Self { name, client, last })
    }

    /// Whether a command changes data. The server is asked about those that Annulus lacks.
    fn is_write(&mut self, command: &str) -> bool {
        let mut is_flagged = || {
            let reply = self.client.call(&[b"COMMAND", b"INFO", command.as_bytes()]);
            reply.is_ok_and(|it| it.item(0).item(2).items().iter().any(|flag| flag.bytes() == b"write"))
        };
        match find(command.as_bytes()) {
            Some(id) => entry(id).flag_names().any(|flag| flag == "write"),
            None => OTHER_WRITES.contains(&command) || is_flagged(),
        }
    }
}

/// Where a new connection to an address leads: to which process or cluster, and to which shards.
#[derive(PartialEq, Eq)]
struct Place {
    identity: Option<String>,
    shards: Vec<(String, Vec<RangeInclusive<u16>>)>,
}

impl Place {
    fn of(server: &Server) -> Result<Self, CliError> {
        let figures = read_figures(&server.name, &mut server.connect()?.client)?;
        let shards = if server.slots.is_empty() { Vec::new() } else { server.shards()? };
        Ok(Self {
            identity: figures.get("cluster_id").or_else(|| figures.get("run_id")).map(String::from),
            shards: shards.into_iter().map(|shard| (shard.name, shard.slots)).collect(),
        })
    }
}

pub(super) struct Witness {
    processes: Vec<Process>,
    places: Vec<(Server, Place)>,
    /// For each command, how many further calls are explained. Those of a command that only reads all are.
    expected: BTreeMap<String, u64>,
}

impl Witness {
    pub(super) fn begin(shards: &[Server]) -> Result<Self, CliError> {
        let mut processes = Vec::new();
        let mut places = Vec::new();
        for server in shards {
            for (name, client) in server.processes()? {
                processes.push(Process::watch(name, client)?);
            }
            places.push((server.clone(), Place::of(server)?));
        }
        Ok(Self { processes, places, expected: BTreeMap::new() })
    }

    /// The connections to the processes.
    pub(super) fn clients(&mut self) -> impl Iterator<Item = &mut CommandClient> {
        self.processes.iter_mut().map(|process| &mut process.client)
    }

    /// Announces calls of a command, by its name in INFO.
    pub(super) fn expect_calls(&mut self, command: &str, calls: u64) {
        match self.expected.get_mut(command) {
            Some(expected) => *expected = expected.saturating_add(calls),
            None => _ = self.expected.insert(command.into(), calls),
        }
    }

    /// The latest time that a clock of the destination has shown at the last check.
    pub(super) fn time(&self) -> WallTime {
        WallTime(self.processes.iter().map(|it| it.last.number("server_time_usec") / 1000).max().unwrap_or(0))
    }

    /// Fails if a process may have lost or changed keys.
    pub(super) fn check(&mut self) -> Result<(), CliError> {
        for process in &mut self.processes {
            let figures = read_figures(&process.name, &mut process.client)?;
            if let Some(harm) = harm_since(&figures, &process.last) {
                return Err(CliError::Part(format!("{} {harm}", process.name)));
            }
            let before = calls_in(&process.last);
            for (command, calls) in &calls_in(&figures) {
                let calls = calls.saturating_sub(before.get(command).copied().unwrap_or(0));
                let expected = self.expected.entry(command.clone()).or_default();
                if calls > *expected && process.is_write(command) {
                    let name = &process.name;
                    let command = command.to_uppercase().replace('|', " ");
                    return Err(CliError::Part(format!(
                        "another client has written to {name}, with {command}"
                    )));
                }
                *expected = expected.checked_sub(calls).unwrap_or(u64::MAX);
            }
            process.last = figures;
        }
        Ok(())
    }

    /// Fails if a client that connects now would be led elsewhere. Only a shard itself knows that its slots move, and
    /// only the others may know that it was replaced, so each is asked.
    pub(super) fn check_places(&self) -> Result<(), CliError> {
        for (server, before) in &self.places {
            let place = Place::of(server)?;
            if place != *before {
                let what = if place.identity == before.identity {
                    "belongs to a cluster whose slots have moved"
                } else {
                    CONSTANT[0].1
                };
                return Err(CliError::Part(format!("{} {what}", server.name)));
            }
        }
        Ok(())
    }
}
