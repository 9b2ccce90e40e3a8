//! CONFIG: settings of the node under the names of Redis.
//!
//! Invariant: CONFIG SET changes all of its settings or none. Settings that only the command line can change are
//! read-only. No configuration file is written. In a mirror, the settings that decide replies mean all members, and the
//! others mean the member that the client has connected to, also when that has proxied the client.

use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::admin::cluster_request::{ClusterRequest, RequestStep, living_members};
use crate::admin::redis_settings::{self, NO_OR_YES};
use crate::local::context::Context;
use crate::queries::query::Query;
use annulus_cluster::config::BEAT_INTERVAL;
use annulus_command::admin_error::AdminError;
use annulus_command::error::{
    CommandError, SettingError, WrongWord, check_names, name_pattern, small_letters,
};
use annulus_command::string;
use annulus_command::subcommand::{Arities, Subcommands};
use annulus_core::config::{DEAD_BYTES_MAX_LEAST, Durability, Eviction, MEMORY_BYTES_MAX_LEAST};
use annulus_core::notification::EventClasses;
use annulus_core::space::DATABASES;
use annulus_core::types::NodeNumber;
use annulus_machine::log_level::{log_level, set_log_level};
use annulus_machine::{memory, process};
use annulus_protocol::codec::resp::request::Arguments;
use annulus_protocol::codec::resp::{RespVersion, reply};
use annulus_protocol::message::member::{GivenSettings, MemberQuestion};
use annulus_protocol::message::settings::of_node::{
    KEEP_LOG_FOR, KEEP_LOG_SIZE, NODE_ROWS, NodeRow, Nodes, aliases_of, unaliased,
};
use annulus_protocol::message::settings::row::Unit;
use annulus_protocol::message::settings::{CLUSTER_ROWS, DURABILITIES, NOTIFY_KEYSPACE_EVENTS};
use annulus_protocol::message::topology::{
    MEMORY_POLICIES, Setting, SharedSetting, SharedSettings, TopologyChange,
};
use annulus_protocol::node::{LogLevel, parse_duration, parse_size};
use annulus_reactor::config::other_descriptors;
use annulus_shared::Shared;
use annulus_shared::addressed::proxying_member;
use annulus_shared::cluster::ClusterHandle;
use annulus_shared::description::settings_in_effect;
use annulus_shared::mirror::WorkerRole;
use annulus_shared::saving::Saving;
use annulus_value::glob::Pattern;

fn help() -> String {
    let names = |nodes| {
        let rows = NODE_ROWS.iter().filter_map(|row| row.redis.filter(|(_, of)| *of == nodes));
        rows.map(|(name, _)| name).collect::<Vec<_>>().join(", ")
    };
    let [all, durable, in_cluster, in_ring, in_mirror] =
        [Nodes::All, Nodes::Durable, Nodes::InCluster, Nodes::InRing, Nodes::InMirror].map(names);
    let of_cluster = CLUSTER_ROWS.iter().map(|row| row.redis_name).collect::<Vec<_>>().join(", ");
    format!(
        "CONFIG <subcommand> [<arg> [value] [opt] ...]. Subcommands are:
GET <pattern> [<pattern> ...]
    Return parameters matching the patterns and their values.
SET <parameter> <value> [<parameter> <value> ...]
    Set maxmemory, maxmemory-policy, loglevel, durability, appendonly, appendfsync, notify-keyspace-events,
    {all};
    with durability also {durable}; in a cluster also {in_cluster}; in a ring also maxmemory-dead, {in_ring};
    in a mirror also {in_mirror}.
    A mirror keeps maxmemory-policy and the limits of collections, programs and the slow log for all its members.
    The tuning of Redis, such as hz, is accepted and has no effect.
SET <cluster parameter> <value> [FORCE]
    Set {of_cluster}
    for all nodes of the cluster. The answer tells the outcome. FORCE sets the replication factor though a node
    serves nothing.
RESETSTAT
    Count and time anew.
HELP
    Prints this help."
    )
}

#[derive(Clone, Copy)]
enum Subcommand {
    Get,
    Set,
    ForgetStatistics,
    Help,
    Rewrite,
}

const CONFIG: Subcommands<Subcommand> = Subcommands::new(
    "config",
    &[
        ("get", 3..=usize::MAX, Subcommand::Get),
        ("help", 2..=2, Subcommand::Help),
        ("resetstat", 2..=2, Subcommand::ForgetStatistics),
        ("rewrite", 2..=2, Subcommand::Rewrite),
        ("set", 4..=usize::MAX, Subcommand::Set),
    ],
);

pub(super) const CONFIG_ARITIES: &dyn Arities = &CONFIG;

pub(super) fn config(context: &mut Context<'_>, arguments: &Arguments<'_>) -> Result<(), CommandError> {
    check_names(arguments.len() - 2)?;
    match CONFIG.choose(arguments)? {
        Subcommand::Get => get(context, arguments)?,
        Subcommand::Set if arguments.len().is_multiple_of(2) => set(context, arguments, false)?,
        Subcommand::Set if arguments.len() == 5 && arguments[4].eq_ignore_ascii_case(b"force") => {
            set(context, arguments, true)?;
        }
        Subcommand::Set => return Err(CommandError::Syntax),
        Subcommand::ForgetStatistics => context.ask(Query::ForgetStatistics),
        Subcommand::Help => context.help(&help().lines().collect::<Vec<_>>()),
        Subcommand::Rewrite => return Err(CommandError::NoConfigFile),
    }
    Ok(())
}

fn get(context: &mut Context<'_>, arguments: &Arguments<'_>) -> Result<(), CommandError> {
    let patterns = arguments.iter_from(2, 1).map(|pattern| name_pattern(pattern, NAME_BYTES_MAX));
    let patterns = patterns.collect::<Result<Vec<Pattern>, _>>()?;
    let shared = &context.worker.shared;
    match proxying_member(shared, context.session.id) {
        Some(member) => {
            context.run_cluster_request(ClusterRequest {
                patterns,
                ..ClusterRequest::asking(vec![member], MemberQuestion::Settings)
            });
        }
        None => {
            let chosen = settings(shared, &|name| matches_any(&patterns, name));
            match primary_that_decides(shared, &chosen) {
                Some(primary) => {
                    let request = ClusterRequest::asking(vec![primary], MemberQuestion::Settings);
                    context.run_cluster_request(ClusterRequest { patterns, asks_primary: true, ..request });
                }
                None => write_settings(&chosen, context.session.resp, context.out.bytes()),
            }
        }
    }
    Ok(())
}

/// On a follower, the primary, if its own option decides one of these settings because no client has set a value.
fn primary_that_decides(shared: &Shared, chosen: &[(&str, String)]) -> Option<NodeNumber> {
    let WorkerRole::Passes(primary) = shared.mirror.as_ref()?.role().0 else { return None };
    let snapshot = shared.cluster.as_ref()?.snapshot();
    let agreed = &snapshot.topology.mirror.as_ref()?.settings;
    let is_open =
        chosen.iter().filter_map(|(name, _)| shared_setting(name)).any(|it| !agreed.contains_key(&it));
    (is_open && living_members(shared)?.contains(&primary.node)).then_some(primary.node)
}

/// Writes the reply to a CONFIG GET of this follower's own client. The settings that concern the whole mirror are taken
/// from those `of_primary`, which are empty if the primary is silent.
pub(crate) fn write_of_follower(
    shared: &Shared,
    of_primary: &[(String, String)],
    patterns: &[Pattern],
    version: RespVersion,
    out: &mut Vec<u8>,
) {
    let mut chosen = settings(shared, &|name| matches_any(patterns, name));
    for (name, value) in chosen.iter_mut().filter(|(name, _)| shared_setting(name).is_some()) {
        if let Some((_, theirs)) = of_primary.iter().find(|(known, _)| known == name) {
            value.clone_from(theirs);
        }
    }
    write_settings(&chosen, version, out);
}

fn matches_any(patterns: &[Pattern], name: &str) -> bool {
    patterns.iter().any(|pattern| pattern.matches(name.as_bytes()))
}

fn write_settings(chosen: &[(&str, String)], version: RespVersion, out: &mut Vec<u8>) {
    reply::map_head(out, version, chosen.len());
    for (name, value) in chosen {
        reply::bulk(out, name.as_bytes());
        reply::bulk(out, value.as_bytes());
    }
}

/// Writes the reply to a CONFIG GET that a member with the settings `theirs` has passed on. Those that concern the
/// whole mirror are taken from this node, which runs the client's commands.
pub(crate) fn write_of_member(
    shared: &Shared,
    theirs: &[(String, String)],
    patterns: &[Pattern],
    version: RespVersion,
    out: &mut Vec<u8>,
) {
    let of_mirror = settings(shared, &|name| {
        is_of_cluster(name)
            || shared_setting(name).is_some()
            || ["proto-max-bulk-len", "requirepass"].contains(&name)
    });
    let chosen = theirs.iter().filter(|(name, _)| matches_any(patterns, name)).map(|(name, value)| {
        (&name[..], of_mirror.iter().find(|(known, _)| known == name).map_or(value, |(_, own)| own).clone())
    });
    write_settings(&chosen.collect::<Vec<_>>(), version, out);
}

/// Whether a setting is one of a whole cluster, which is set by itself.
fn is_of_cluster(name: &str) -> bool {
    name == NOTIFY_KEYSPACE_EVENTS || CLUSTER_ROWS.iter().any(|it| it.redis_name == name)
}

fn shared_setting(name: &str) -> Option<SharedSetting> {
    SharedSetting::named(unaliased(name))
}

/// A parsed change that was not applied yet.
enum Change {
    MemoryMax(u64),
    /// The policy, and the name by which it was given.
    Eviction(Eviction, String),
    DeadMax(u64),
    /// The level, and its name in Redis.
    LogLevel(LogLevel, &'static str),
    Durability(Durability),
    Node(&'static NodeRow, i64),
    Cluster(Setting),
    /// The keyspace notifications of a standalone node.
    Notifications(EventClasses),
    Tuning(&'static str, String),
    /// A fixed setting is given the value that it has.
    Nothing,
}

fn set(context: &mut Context<'_>, arguments: &Arguments<'_>, force: bool) -> Result<(), CommandError> {
    let given: Vec<(&[u8], &[u8])> = arguments.iter_from(2, 2).zip(arguments.iter_from(3, 2)).collect();
    let shared = &context.worker.shared;
    let has_name = |holds: fn(&str) -> bool| given.iter().any(|(name, _)| holds(&small_letters(name)));
    if given.len() == 1 && has_name(|name| name == "requirepass") && !force && !shared.users.password.is_set()
    {
        return crate::admin::acl::require_password(context, &arguments[3]);
    }
    if let Some(cluster) = shared.mirror.as_ref().and(shared.cluster.as_ref())
        && !force
        && !has_name(is_of_cluster)
        && let member = proxying_member(shared, context.session.id)
        && (member.is_some()
            || has_name(|name| shared_setting(name).is_some())
            || follows(shared) && has_name(|name| name == "maxmemory"))
    {
        let request = request_of(shared, cluster, member, &given)?;
        context.run_cluster_request(request);
        return Ok(());
    }
    let changes = parse(shared, &given)?;
    if let [Change::Cluster(setting)] = changes[..] {
        let command = if force { TopologyChange::SetForced(setting) } else { TopologyChange::Set(setting) };
        context.change_topology(command);
        return Ok(());
    }
    if force || changes.iter().any(|change| matches!(change, Change::Cluster(_))) {
        return Err(CommandError::ClusterSetting);
    }
    changes.into_iter().for_each(|change| change.apply(shared));
    reply::ok(context.out.bytes());
    Ok(())
}

/// Whether this node is a mirror's follower that knows its primary.
fn follows(shared: &Shared) -> bool {
    shared.mirror.as_ref().is_some_and(|mirror| matches!(mirror.role().0, WorkerRole::Passes(_)))
}

/// The steps of a CONFIG SET in a mirror. The shared settings go into the log. The others are for the member that has
/// proxied the client, or else for this one: it checks them first, and changes them last, so that a lower memory
/// limit meets the policy that came with it.
fn request_of(
    shared: &Shared,
    cluster: &ClusterHandle,
    proxy: Option<NodeNumber>,
    given: &[(&[u8], &[u8])],
) -> Result<ClusterRequest, CommandError> {
    let (of_mirror, own): (Vec<_>, Vec<_>) =
        given.iter().copied().partition(|(name, _)| shared_setting(&small_letters(name)).is_some());
    let mut settings = SharedSettings::new();
    let mut steps = VecDeque::new();
    for ((name, _), change) in of_mirror.iter().zip(parse(shared, &of_mirror)?) {
        let number = match change {
            Change::Eviction(_, name) => {
                MEMORY_POLICIES.iter().position(|it| *it == name).map(|it| it as i64)
            }
            Change::Node(_, number) => Some(number),
            _ => None,
        };
        let name = small_letters(name);
        let Some((setting, number)) = shared_setting(&name).zip(number) else {
            return Err(CommandError::Setting { name, reason: SettingError::OneOf(MEMORY_POLICIES) });
        };
        settings.insert(setting, number);
    }
    if given.iter().any(|(name, value)| name.len().max(value.len()) > GIVEN_BYTES_MAX) {
        return Err(AdminError::LongSetting(GIVEN_BYTES_MAX).into());
    }
    let own: GivenSettings = own.into_iter().map(|(name, value)| (name.into(), value.into())).collect();
    let ask = |question| RequestStep::Ask(vec![proxy.unwrap_or(cluster.own.node)], question);
    if !settings.is_empty() {
        steps.extend((!own.is_empty()).then(|| ask(MemberQuestion::Check(own.clone()))));
        steps.push_back(RequestStep::Share(settings.clone()));
        // The client's next command may run on any of them.
        steps.extend(living_members(shared).map(|all| RequestStep::Ask(all, MemberQuestion::Has(settings))));
    }
    steps.extend((!own.is_empty()).then(|| ask(MemberQuestion::Change(own))));
    // The primary enforces the limit, and learns of it from the follower's answers to its heartbeats.
    if (proxy.is_some() || follows(shared))
        && given.iter().any(|(name, _)| name.eq_ignore_ascii_case(b"maxmemory"))
    {
        steps.push_back(RequestStep::Wait(3 * BEAT_INTERVAL));
    }
    let snapshot = cluster.snapshot();
    let member = proxy.and_then(|node| snapshot.topology.nodes.get(&node));
    let in_words = |step| {
        let words: Vec<&[u8]> =
            given.iter().flat_map(|(name, value)| [*name, *value]).step_by(step).collect();
        let through = member.map(|it| format!(" (through {})", it.name)).unwrap_or_default();
        format!("{}{through}", String::from_utf8_lossy(&words.join(&b' ')))
    };
    Ok(ClusterRequest { steps, audited: Some((in_words(1), in_words(2))), ..ClusterRequest::default() })
}

/// Parses settings that concern only this member of a mirror.
fn parse_own(shared: &Shared, given: &GivenSettings) -> Result<Vec<Change>, CommandError> {
    let is_own = |name: &str| !is_of_cluster(name) && shared_setting(name).is_none();
    if !given.iter().all(|(name, _)| is_own(&small_letters(name))) {
        return Err(CommandError::ClusterSetting);
    }
    parse(shared, &given.iter().map(|(name, value)| (&name[..], &value[..])).collect::<Vec<_>>())
}

/// Whether this member would accept these values of its own settings.
pub(super) fn check_own(shared: &Shared, given: &GivenSettings) -> Result<(), CommandError> {
    parse_own(shared, given).map(drop)
}

/// Changes settings of this member's own.
pub(super) fn set_own(shared: &Shared, given: &GivenSettings) -> Result<(), CommandError> {
    parse_own(shared, given).map(|changes| changes.into_iter().for_each(|change| change.apply(shared)))
}

/// Parses the names and values of a CONFIG SET.
fn parse(shared: &Shared, given: &[(&[u8], &[u8])]) -> Result<Vec<Change>, CommandError> {
    let known = settings(shared, &|_| true);
    let names: Vec<String> = given.iter().map(|(name, _)| small_letters(name)).collect();
    let other_descriptors = other_descriptors(shared.mailboxes.len(), shared.cluster.is_some());
    let mut changes = Vec::new();
    for (place, (name, &(given_name, value))) in names.iter().zip(given).enumerate() {
        let present = known.iter().find(|(known, _)| known == name).map(|(_, text)| text.as_bytes());
        let fixed = redis_settings::fixed(name);
        match (fixed, present) {
            (None, None) => return Err(CommandError::word(WrongWord::Setting, given_name)),
            (Some((name, reason)), _) if !present.is_some_and(|present| means_the_same(present, value)) => {
                return Err(AdminError::FixedSetting { name, reason }.into());
            }
            _ => {}
        }
        let change = match names[..place].iter().any(|earlier| main_name(earlier) == main_name(name)) {
            true => Err(SettingError::Duplicate),
            false if fixed.is_some() => Ok(Change::Nothing),
            false if name == NOTIFY_KEYSPACE_EVENTS => event_classes(value).map(|it| match shared.cluster {
                Some(_) => Change::Cluster(Setting::NotifyKeyspaceEvents(it)),
                None => Change::Notifications(it),
            }),
            false => durability(name, value, &shared.saving, &changes).map_or_else(
                || Change::read(name, value, other_descriptors),
                |own| own.map(Change::Durability),
            ),
        };
        changes.push(change.map_err(|reason| CommandError::Setting { name: name.clone(), reason })?);
    }
    Ok(changes)
}

/// The name of a setting, for any of its names.
fn main_name(name: &str) -> &str {
    redis_settings::tuning(name).map_or_else(|| unaliased(name), |it| it.names[0])
}

/// Whether two texts are the same word or the same size.
fn means_the_same(present: &[u8], given: &[u8]) -> bool {
    present.eq_ignore_ascii_case(given) || size(present).is_some_and(|bytes| size(given) == Some(bytes))
}

/// Parses a size in bytes.
fn size(text: &[u8]) -> Option<u64> {
    std::str::from_utf8(text).ok().and_then(parse_size)
}

/// Parses the value of a row of a table. A number without a unit is read as Redis reads it.
fn number(value: &[u8], unit: Unit, bounds: &RangeInclusive<i64>) -> Result<i64, SettingError> {
    let number = match unit {
        Unit::Time(unit_us) if value.last().is_some_and(u8::is_ascii_alphabetic) => {
            let unit = Duration::from_micros(unit_us.unsigned_abs());
            std::str::from_utf8(value).ok().and_then(|text| parse_duration(text, unit)?.try_into().ok())
        }
        Unit::Count | Unit::Time(_) => string::parse_integer(value),
        Unit::Bytes => Some(size(value).ok_or(SettingError::NotASize)?.try_into().unwrap_or(i64::MAX)),
        Unit::Names(names) => {
            let index = names.iter().position(|name| value.eq_ignore_ascii_case(name.as_bytes()));
            Some(index.ok_or(SettingError::OneOf(names))? as i64)
        }
        Unit::EventClasses => Some(event_classes(value)?.bits().into()),
    };
    let number = number.ok_or(SettingError::NotAnInteger)?;
    let least = *bounds.start();
    let greatest = *bounds.end();
    if bounds.contains(&number) { Ok(number) } else { Err(SettingError::OutOfRange { least, greatest }) }
}

fn event_classes(value: &[u8]) -> Result<EventClasses, SettingError> {
    EventClasses::parse(value).ok_or(SettingError::EventClass)
}

/// Parses a limit of values; 0 is none.
fn memory_max(value: &[u8]) -> Result<u64, SettingError> {
    let bytes = size(value).ok_or(SettingError::NotASize)?;
    match memory::machine_bytes() {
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
        ("durability", _) => Durability::named(value).ok_or(SettingError::OneOf(DURABILITIES)),
        ("appendonly", "yes") => Ok(present.max(Durability::Interval)),
        ("appendonly", "no") => Ok(Durability::None),
        ("appendonly", _) => Err(SettingError::NotYesOrNo),
        // It is what the node does when it begins to save.
        ("appendfsync", "everysec") if present == Durability::None => Ok(present),
        ("appendfsync", "always") if present == Durability::None => Err(SettingError::SavesNothing),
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
    fn apply(self, shared: &Shared) {
        match self {
            Self::MemoryMax(bytes) => {
                if (1..MEMORY_BYTES_MAX_LEAST).contains(&bytes) {
                    tracing::warn!(
                        bytes,
                        "maxmemory is below 16 MiB, so few keys fit or none: add a unit, such as mb"
                    );
                }
                shared.store.memory().set_bytes_max((bytes > 0).then_some(bytes));
            }
            Self::Eviction(policy, name) => {
                shared.kept_settings.set("maxmemory-policy", name);
                shared.store.cache().set_eviction(policy);
            }
            Self::DeadMax(bytes) => shared.store.memory().set_dead_bytes_max((bytes > 0).then_some(bytes)),
            Self::LogLevel(level, name) => {
                shared.kept_settings.set("loglevel", name.into());
                set_log_level(level);
            }
            Self::Node(it, number) if [KEEP_LOG_FOR, KEEP_LOG_SIZE].contains(&it.row.name) => {
                (it.set)(&shared.settings, number);
                if shared.saving.assumes_history_size.swap(false, Ordering::Relaxed)
                    && it.row.name == KEEP_LOG_FOR
                {
                    shared.settings.set_row(KEEP_LOG_SIZE, 0);
                }
                shared.saving.record_changed_setting();
                if shared.store.journal().is_on() {
                    // The reply waits for the next group, before which the limits are stored.
                    shared.store.journal().begin_group();
                }
            }
            Self::Node(row, number) => (row.set)(&shared.settings, number),
            Self::Durability(durability) => {
                shared.saving.set_own(durability);
                if shared.store.journal().is_on() {
                    // The reply waits for the first group under this setting.
                    shared.store.journal().begin_synced_group();
                }
            }
            Self::Tuning(name, text) => shared.kept_settings.set(name, text),
            Self::Notifications(classes) => shared.set_notifications(classes),
            Self::Nothing => {}
            Self::Cluster(_) => unreachable!("it was set by itself"),
        }
    }

    /// Parses a change, or returns what is wrong with it.
    fn read(name: &str, value: &[u8], other_descriptors: u64) -> Result<Self, SettingError> {
        if let Some(it) = CLUSTER_ROWS.iter().find(|it| it.redis_name == name) {
            return number(value, it.row.unit, &it.row.bounds).map(it.set).map(Self::Cluster);
        }
        if let Some(it) =
            NODE_ROWS.iter().find(|it| it.redis.is_some_and(|(known, _)| known == unaliased(name)))
        {
            // Redis accepts less than the flag does.
            let bounds = if name == "timeout" { &(0..=i32::MAX.into()) } else { &it.row.bounds };
            let number = number(value, it.row.unit, bounds)?;
            let count = number as usize;
            if name == "maxclients" && process::raise_open_files_for(count, other_descriptors) < count {
                return Err(SettingError::TooFewFiles);
            }
            return Ok(Self::Node(it, number));
        }
        if let Some(it) = redis_settings::tuning(name) {
            let number = number(value, it.unit, &it.bounds).map_err(|error| match error {
                SettingError::OneOf(NO_OR_YES) => SettingError::NotYesOrNo,
                other => other,
            })?;
            return Ok(Self::Tuning(it.names[0], it.unit.text(number)));
        }
        match name {
            "maxmemory" => memory_max(value).map(Self::MemoryMax),
            "maxmemory-policy" => {
                let given = small_letters(value);
                Ok(Self::Eviction(Eviction::named(&given).ok_or(SettingError::Eviction)?, given))
            }
            "maxmemory-dead" => dead_max(value).map(Self::DeadMax),
            "loglevel" => {
                let given = small_letters(value);
                let level = LogLevel::named(&given).ok_or(SettingError::LogLevel)?;
                // Only this level has two names in Redis.
                Ok(Self::LogLevel(level, if given == "verbose" { "verbose" } else { level.redis_name() }))
            }
            _ => Err(SettingError::Immutable),
        }
    }
}

/// No name of a setting is longer.
const NAME_BYTES_MAX: usize = 64;

/// Maximum length of a name or a value that is sent to another member.
const GIVEN_BYTES_MAX: usize = 256;

/// The `wanted` ones of the settings that CONFIG GET returns, under the names of Redis.
pub(super) fn settings(shared: &Shared, wanted: &dyn Fn(&str) -> bool) -> Vec<(&'static str, String)> {
    let durability = shared.saving.wanted();
    let level =
        shared.kept_settings.get("loglevel").filter(|name| LogLevel::named(name) == Some(log_level()));
    let mut settings = vec![
        ("appendfsync", if durability == Durability::Always { "always" } else { "everysec" }.into()),
        ("appendonly", if durability == Durability::None { "no" } else { "yes" }.into()),
        ("bind", shared.clients.address.ip().to_string()),
        ("databases", DATABASES.to_string()),
        ("durability", durability.name().into()),
        ("io-threads", shared.mailboxes.len().to_string()),
        ("loglevel", level.unwrap_or_else(|| log_level().redis_name().into())),
        ("maxmemory", shared.store.memory().bytes_max().unwrap_or(0).to_string()),
        ("maxmemory-policy", shared.kept_settings.eviction_name(shared.store.cache().evictor().policy())),
        (NOTIFY_KEYSPACE_EVENTS, shared.store.listeners().announcements().setting().text_of_valkey()),
        ("port", shared.clients.address.port().to_string()),
        ("unixsocket", shared.clients.unix.map(|unix| unix.path.to_string()).unwrap_or_default()),
        ("unixsocketperm", format!("{:o}", shared.clients.unix.map_or(0, |unix| unix.permissions))),
    ];
    let of_node = |nodes: Nodes| {
        let rows =
            NODE_ROWS.iter().filter_map(move |it| Some((it.redis.filter(|(_, of)| *of == nodes)?.0, it)));
        let rows = rows.filter(|(name, _)| aliases_of(name).chain([*name]).any(wanted));
        rows.flat_map(|(name, it)| {
            let value = it.row.unit.text((it.get)(&shared.settings));
            aliases_of(name).chain([name]).map(move |name| (name, value.clone()))
        })
    };
    settings.extend(of_node(Nodes::All).chain(redis_settings::values(shared, wanted)));
    // To sort all of them would take longer than the rest.
    settings.retain(|(name, _)| wanted(name));
    settings.sort();
    if durability != Durability::None {
        settings.extend(of_node(Nodes::Durable));
    }
    if let Some(cluster) = &shared.cluster {
        settings.extend(of_node(Nodes::InCluster));
        if shared.ring().is_some() {
            settings.extend(of_node(Nodes::InRing));
            settings
                .push(("maxmemory-dead", shared.store.memory().dead_bytes_max().unwrap_or(0).to_string()));
        } else {
            settings.extend(of_node(Nodes::InMirror));
        }
        let agreed = settings_in_effect(&cluster.snapshot().topology);
        let first = settings.len();
        let rows = CLUSTER_ROWS.iter().filter(|it| shared.mirror.is_some() || !it.is_for_mirrors_only());
        settings.extend(rows.map(|it| (it.redis_name, it.row.unit.text((it.get)(&agreed)))));
        settings[first..].sort();
    }
    settings.retain(|(name, _)| wanted(name));
    settings
}
