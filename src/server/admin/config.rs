//! CONFIG: settings of the node under the names of Redis.
//!
//! Invariant: CONFIG SET changes all of its settings or none. Settings that only the command line can change are
//! read-only. No file is written.

use std::ops::RangeInclusive;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::command::error::{
    CommandError, SettingError, WrongWord, check_names, name_pattern, small_letters,
};
use crate::command::subcommand::Subcommands;
use crate::config::anti_entropy;
use crate::config::background::OBJECTIVE_MS_BOUNDS;
use crate::config::process::other_descriptors;
use crate::config::topology::{DRIFT_MS_BOUNDS, OPERATION_TIMEOUT_MS_BOUNDS, VALUE_BYTES_MAX_BOUNDS};
use crate::config::{
    DEAD_BYTES_MAX_LEAST, Durability, Eviction, LogLevel, MEMORY_BYTES_MAX_LEAST, REPLICAS_MAX,
    parse_duration, parse_size,
};
use crate::message::topology::{Setting, TopologyChange};
use crate::operation;
use crate::operation::glob::Pattern;
use crate::protocol::resp::reply;
use crate::protocol::resp::request::Arguments;
use crate::server::execute::context::Context;
use crate::server::execute::engine::Engine;
use crate::server::execute::query::Query;
use crate::server::machine::log_level::{log_level, set_log_level};
use crate::server::machine::{memory, process};
use crate::server::shared::collection::Forget;
use crate::server::shared::saving::Saving;

const HELP: &[&str] = &[
    "CONFIG <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    "GET <pattern> [<pattern> ...]",
    "    Return parameters matching the patterns and their values.",
    "SET <parameter> <value> [<parameter> <value> ...]",
    "    Set maxmemory, maxclients, timeout, loglevel, slowlog-log-slower-than, slowlog-max-len, background-p99,",
    "    durability, appendonly, appendfsync, maxmemory-policy; in a cluster also maxmemory-dead,",
    "    anti-entropy-interval and remove-dead-after.",
    "SET <cluster parameter> <value> [FORCE]",
    "    Set cluster-drift-max-ms, cluster-operation-timeout-ms, cluster-replication-factor, cluster-durability or",
    "    cluster-value-max for all nodes of the cluster. The answer tells the outcome. FORCE sets the replication",
    "    factor though a node serves nothing.",
    "RESETSTAT",
    "    Count and time anew.",
    "HELP",
    "    Prints this help.",
];

#[derive(Clone, Copy)]
enum Asked {
    Get,
    Set,
    ForgetStatistics,
    Help,
    Rewrite,
}

const CONFIG: Subcommands<Asked> = Subcommands::new(
    "config",
    &[
        ("get", 3..=usize::MAX, Asked::Get),
        ("help", 2..=2, Asked::Help),
        ("resetstat", 2..=2, Asked::ForgetStatistics),
        ("rewrite", 2..=2, Asked::Rewrite),
        ("set", 4..=usize::MAX, Asked::Set),
    ],
);

pub(super) fn config(context: &mut Context<'_>, arguments: &Arguments<'_>) -> Result<(), CommandError> {
    check_names(arguments.len() - 2)?;
    match CONFIG.choose(arguments)? {
        Asked::Get => get(context, arguments)?,
        Asked::Set if arguments.len().is_multiple_of(2) => set(context, arguments, false)?,
        Asked::Set if arguments.len() == 5 && arguments[4].eq_ignore_ascii_case(b"force") => {
            set(context, arguments, true)?;
        }
        Asked::Set => return Err(CommandError::Syntax),
        Asked::ForgetStatistics => context.ask(Query::Forget(Forget::Statistics)),
        Asked::Help => context.help(HELP),
        Asked::Rewrite => return Err(CommandError::NoConfigFile),
    }
    Ok(())
}

fn get(context: &mut Context<'_>, arguments: &Arguments<'_>) -> Result<(), CommandError> {
    let settings = settings(context.engine);
    let longest = settings.iter().map(|(name, _)| name.len()).max().unwrap_or(0);
    let patterns = arguments.iter_from(2, 1).map(|pattern| name_pattern(pattern, longest));
    let patterns = patterns.collect::<Result<Vec<Pattern>, _>>()?;
    let wanted = |name: &str| patterns.iter().any(|pattern| pattern.matches(name.as_bytes()));
    let chosen: Vec<_> = settings.iter().filter(|(name, _)| wanted(name)).collect();
    let out = context.out.bytes();
    reply::map_head(out, context.session.resp, chosen.len());
    for (name, value) in chosen {
        reply::bulk(out, name.as_bytes());
        reply::bulk(out, value.as_bytes());
    }
    Ok(())
}

/// A parsed change that was not applied yet.
enum Change {
    MemoryMax(u64),
    Eviction(Eviction),
    DeadMax(u64),
    ConnectionsMax(usize),
    IdleTimeout(u64),
    SlowThreshold(i64),
    SlowEntries(usize),
    LogLevel(LogLevel),
    BackgroundObjective(Duration),
    AntiEntropyInterval(u64),
    RemoveDeadAfter(u64),
    ScrubInterval(u64),
    Durability(Durability),
    Cluster(Setting),
}

fn set(context: &mut Context<'_>, arguments: &Arguments<'_>, force: bool) -> Result<(), CommandError> {
    let known = settings(context.engine);
    let names: Vec<String> =
        arguments.iter_from(2, 2).take(arguments.len() / 2 - 1).map(small_letters).collect();
    let shared = &context.engine.shared;
    let other_descriptors = other_descriptors(shared.mailboxes.len(), shared.cluster.is_some());
    let mut changes = Vec::new();
    for (place, name) in names.iter().enumerate() {
        if !known.iter().any(|(known, _)| known == name) {
            return Err(CommandError::word(WrongWord::Setting, &arguments[2 + 2 * place]));
        }
        let change = match names[..place].contains(name) {
            true => Err(SettingError::Duplicate),
            false => {
                let value = &arguments[3 + 2 * place];
                let saving = &context.engine.shared.saving;
                durability(name, value, saving, &changes).map_or_else(
                    || Change::read(name, value, other_descriptors),
                    |own| own.map(Change::Durability),
                )
            }
        };
        changes.push(change.map_err(|reason| CommandError::Setting { name: name.clone(), reason })?);
    }
    if let [Change::Cluster(setting)] = changes[..] {
        let command = if force { TopologyChange::SetForced(setting) } else { TopologyChange::Set(setting) };
        context.ask(Query::ChangeTopology(command));
        return Ok(());
    }
    if force || changes.iter().any(|change| matches!(change, Change::Cluster(_))) {
        return Err(CommandError::ClusterSetting);
    }
    let shared = &context.engine.shared;
    for change in changes {
        match change {
            Change::MemoryMax(bytes) => shared.store.set_memory_bytes_max(Some(bytes)),
            Change::Eviction(policy) => shared.store.evictor().set_policy(policy),
            Change::DeadMax(bytes) => shared.store.set_dead_bytes_max((bytes > 0).then_some(bytes)),
            Change::ConnectionsMax(connections) => shared.settings.set_connections_max(connections),
            Change::IdleTimeout(seconds) => shared.settings.set_idle_timeout(Duration::from_secs(seconds)),
            Change::SlowThreshold(threshold_us) => shared.settings.set_slow_threshold_us(threshold_us),
            Change::SlowEntries(entries) => shared.settings.set_slow_entries_max(entries),
            Change::LogLevel(level) => set_log_level(level),
            Change::BackgroundObjective(objective) => shared.background.set_objective(objective),
            Change::AntiEntropyInterval(seconds) => {
                shared.settings.set_anti_entropy_interval(Duration::from_secs(seconds));
            }
            Change::RemoveDeadAfter(seconds) => {
                shared.settings.set_remove_dead_after(Duration::from_secs(seconds));
            }
            Change::ScrubInterval(seconds) => {
                shared.saving.scrub_interval_s.store(seconds, Ordering::Relaxed);
            }
            Change::Durability(durability) => {
                shared.saving.set_own(durability);
                if shared.store.journal().is_on() {
                    // The reply waits for the first group under this setting.
                    shared.store.journal().begin_synced_group();
                }
            }
            Change::Cluster(_) => unreachable!("it was set by itself"),
        }
    }
    reply::ok(context.out.bytes());
    Ok(())
}

/// Parses a size in bytes.
fn size(text: &[u8]) -> Option<u64> {
    std::str::from_utf8(text).ok().and_then(parse_size)
}

/// Checks a parsed number.
fn within(number: Option<i64>, bounds: RangeInclusive<i64>) -> Result<i64, SettingError> {
    let number = number.ok_or(SettingError::NotAnInteger)?;
    let (least, greatest) = (*bounds.start(), *bounds.end());
    if bounds.contains(&number) { Ok(number) } else { Err(SettingError::OutOfRange { least, greatest }) }
}

/// Parses a duration into a number of `unit`. A number alone is read as Redis reads it.
fn time(value: &[u8], unit: Duration, bounds: RangeInclusive<i64>) -> Result<i64, SettingError> {
    let with_unit = || parse_duration(std::str::from_utf8(value).ok()?, unit)?.try_into().ok();
    let has_unit = value.last().is_some_and(u8::is_ascii_alphabetic);
    within(if has_unit { with_unit() } else { operation::parse_integer(value) }, bounds)
}

/// Parses a limit of values.
fn memory_max(value: &[u8]) -> Result<u64, SettingError> {
    let bytes = size(value).ok_or(SettingError::NotASize)?;
    match memory::machine_bytes() {
        _ if bytes < MEMORY_BYTES_MAX_LEAST => Err(SettingError::TooLittleMemory),
        Some(machine) if bytes > machine => Err(SettingError::MoreThanMachine),
        _ => Ok(bytes),
    }
}

/// Parses a limit of dead cells.
fn dead_max(value: &[u8]) -> Result<u64, SettingError> {
    match size(value) {
        Some(bytes) if memory::machine_bytes().is_some_and(|machine| bytes > machine) => {
            Err(SettingError::MoreThanMachine)
        }
        Some(bytes) if bytes == 0 || bytes >= DEAD_BYTES_MAX_LEAST => Ok(bytes),
        _ => Err(SettingError::DeadBytes),
    }
}

/// Parses the node's durability, under its own name or those of Redis; `None` for other settings. `earlier` are the
/// changes before it in the same command.
fn durability(
    name: &str,
    value: &[u8],
    saving: &Saving,
    earlier: &[Change],
) -> Option<Result<Durability, SettingError>> {
    let set = |change: &Change| if let Change::Durability(set) = change { Some(*set) } else { None };
    let present = earlier.iter().rev().find_map(set).unwrap_or_else(|| saving.wanted());
    let wanted = match (name, &small_letters(value)[..]) {
        ("durability", _) => Durability::named(value).ok_or(SettingError::Durability),
        ("appendonly", "yes") => Ok(present.max(Durability::Interval)),
        ("appendonly", "no") => Ok(Durability::None),
        ("appendonly", _) => Err(SettingError::NotYesOrNo),
        ("appendfsync", "always" | "everysec") if present == Durability::None => {
            Err(SettingError::SavesNothing)
        }
        ("appendfsync", "always") => Ok(Durability::Always),
        ("appendfsync", "everysec") => Ok(Durability::Interval),
        ("appendfsync", _) => Err(SettingError::Sync),
        _ => return None,
    };
    Some(wanted.and_then(|wanted| match wanted {
        _ if wanted < saving.of_cluster() => Err(SettingError::ClusterIsStricter),
        Durability::Interval | Durability::Always if !saving.has_directory => Err(SettingError::NoDirectory),
        _ => Ok(wanted),
    }))
}

impl Change {
    /// Parses a change, or returns what is wrong with it.
    fn read(name: &str, value: &[u8], other_descriptors: u64) -> Result<Self, SettingError> {
        let number = |bounds| within(operation::parse_integer(value), bounds);
        let count = |bounds| number(bounds).map(|number| usize::try_from(number).unwrap_or(usize::MAX));
        let seconds = |bounds| time(value, Duration::from_secs(1), bounds).map(i64::unsigned_abs);
        let milliseconds = |bounds: RangeInclusive<u32>| {
            let bounds = i64::from(*bounds.start())..=i64::from(*bounds.end());
            time(value, Duration::from_millis(1), bounds).map(|milliseconds| milliseconds as u32)
        };
        let of_cluster =
            |setting: fn(u32) -> Setting, bounds| milliseconds(bounds).map(setting).map(Self::Cluster);
        match name {
            "maxmemory" => memory_max(value).map(Self::MemoryMax),
            "maxmemory-policy" => {
                Eviction::named(&small_letters(value)).map(Self::Eviction).ok_or(SettingError::Eviction)
            }
            "maxmemory-dead" => dead_max(value).map(Self::DeadMax),
            "maxclients" => match count(1..=i64::from(u32::MAX))? {
                connections
                    if process::raise_open_files_for(connections, other_descriptors) < connections =>
                {
                    Err(SettingError::TooFewFiles)
                }
                connections => Ok(Self::ConnectionsMax(connections)),
            },
            "timeout" => seconds(0..=i64::from(i32::MAX)).map(Self::IdleTimeout),
            "loglevel" => {
                LogLevel::named(&small_letters(value)).map(Self::LogLevel).ok_or(SettingError::LogLevel)
            }
            "background-p99" => milliseconds(OBJECTIVE_MS_BOUNDS)
                .map(|objective| Self::BackgroundObjective(Duration::from_millis(objective.into()))),
            "anti-entropy-interval" => {
                seconds(1..=anti_entropy::INTERVAL_SECONDS_MAX).map(Self::AntiEntropyInterval)
            }
            "remove-dead-after" => seconds(0..=i64::from(u32::MAX)).map(Self::RemoveDeadAfter),
            "scrub-interval" => seconds(1..=i64::from(u32::MAX)).map(Self::ScrubInterval),
            "slowlog-log-slower-than" => {
                time(value, Duration::from_micros(1), -1..=i64::MAX).map(Self::SlowThreshold)
            }
            "slowlog-max-len" => count(0..=i64::MAX).map(Self::SlowEntries),
            "cluster-drift-max-ms" => of_cluster(Setting::DriftMaxMs, DRIFT_MS_BOUNDS),
            "cluster-operation-timeout-ms" => {
                of_cluster(Setting::OperationTimeoutMs, OPERATION_TIMEOUT_MS_BOUNDS)
            }
            "cluster-durability" => Durability::named(value)
                .map(Setting::Durability)
                .map(Self::Cluster)
                .ok_or(SettingError::Durability),
            "cluster-value-max" => {
                let bytes = size(value).ok_or(SettingError::NotASize)?;
                let (least, greatest) = (*VALUE_BYTES_MAX_BOUNDS.start(), *VALUE_BYTES_MAX_BOUNDS.end());
                let bytes = u32::try_from(bytes).ok().filter(|bytes| VALUE_BYTES_MAX_BOUNDS.contains(bytes));
                let out_of_range =
                    SettingError::OutOfRange { least: least.into(), greatest: greatest.into() };
                Ok(Self::Cluster(Setting::ValueBytesMax(bytes.ok_or(out_of_range)?)))
            }
            "cluster-replication-factor" => {
                let replication_factor = number(1..=REPLICAS_MAX as i64)? as u8;
                Ok(Self::Cluster(Setting::ReplicationFactor(replication_factor)))
            }
            _ => Err(SettingError::Immutable),
        }
    }
}

/// The settings that CONFIG GET returns, under the names of Redis.
fn settings(engine: &Engine) -> Vec<(&'static str, String)> {
    let shared = &engine.shared;
    let durability = shared.saving.wanted();
    let mut settings = vec![
        ("appendfsync", if durability == Durability::Always { "always" } else { "everysec" }.into()),
        ("appendonly", if durability == Durability::None { "no" } else { "yes" }.into()),
        ("background-p99", shared.background.objective().as_millis().to_string()),
        ("bind", shared.address.ip().to_string()),
        ("databases", "1".into()),
        ("durability", durability.name().into()),
        ("io-threads", shared.mailboxes.len().to_string()),
        ("loglevel", log_level().redis_name().into()),
        ("maxclients", shared.settings.connections_max().to_string()),
        ("maxmemory", shared.store.memory_bytes_max().unwrap_or(0).to_string()),
        ("maxmemory-policy", shared.store.evictor().policy().name().into()),
        ("port", shared.address.port().to_string()),
        ("proto-max-bulk-len", shared.settings.value_bytes_max().to_string()),
        ("save", String::new()),
        ("slowlog-log-slower-than", shared.settings.slow_threshold_us().to_string()),
        ("slowlog-max-len", shared.settings.slow_entries_max().to_string()),
        ("timeout", shared.settings.idle_timeout().map_or(0, |timeout| timeout.as_secs()).to_string()),
    ];
    if durability != Durability::None {
        settings.push(("scrub-interval", shared.saving.scrub_interval_s.load(Ordering::Relaxed).to_string()));
    }
    if let Some(cluster) = &shared.cluster {
        let told = &cluster.snapshot().topology.settings;
        let interval = shared.settings.anti_entropy_interval();
        settings.push(("anti-entropy-interval", interval.as_secs().to_string()));
        let removed = shared.settings.remove_dead_after().map_or(0, |after| after.as_secs());
        settings.push(("remove-dead-after", removed.to_string()));
        settings.push(("maxmemory-dead", shared.store.dead_bytes_max().unwrap_or(0).to_string()));
        settings.push(("cluster-drift-max-ms", told.drift_max_ms.to_string()));
        settings.push(("cluster-durability", told.durability.name().into()));
        settings.push(("cluster-operation-timeout-ms", told.operation_timeout_ms.to_string()));
        settings.push(("cluster-replication-factor", told.replication_factor.to_string()));
        settings.push(("cluster-value-max", told.value_bytes_max.to_string()));
    }
    settings
}
