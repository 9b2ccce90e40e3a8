//! The settings in a backup: those that all nodes of a cluster share, or what a standalone node has of them.
//!
//! Invariant: they have the names and values of `annulus cluster settings`, and are changed with CONFIG SET, so the
//! node checks the permission and the value.

use std::collections::BTreeMap;

use crate::output::CliError;
use crate::target::Target;
use annulus_client::{CommandReply, Operations};
use annulus_core::notification::EventClasses;
use annulus_protocol::message::description::Cluster;
use annulus_protocol::message::settings::NOTIFY_KEYSPACE_EVENTS;

/// The values by their names.
pub(crate) type SavedSettings = BTreeMap<String, String>;

/// The settings of a cluster, or those that a standalone node tells this user.
pub(super) fn read(target: &Target, cluster: Option<&Cluster>) -> SavedSettings {
    if let Some(cluster) = cluster {
        let settings = target.settings_of(cluster).into_iter();
        return settings.map(|(it, number)| (it.row.name.into(), it.row.unit.text(number))).collect();
    }
    let ask = |name: &str| target.commands().ok()?.setting(name);
    let events = ask(NOTIFY_KEYSPACE_EVENTS).and_then(|it: String| EventClasses::parse(it.as_bytes()));
    let found =
        [(NOTIFY_KEYSPACE_EVENTS, events.map(|it| it.to_string())), ("value-max", ask("proto-max-bulk-len"))];
    found.into_iter().filter_map(|(name, value)| Some((name.into(), value?))).collect()
}

/// What a restoration has done with the settings of a backup.
#[derive(Default)]
pub(crate) struct RestoredSettings {
    pub(crate) written: Vec<String>,
    /// The names of those that the target has refused.
    pub(crate) refused: Vec<String>,
    /// Lines that follow a first one.
    pub(crate) remarks: String,
}

/// Why a saved setting is not given to the target, if it is not.
fn why_left_out(name: &str, value: &str, is_mirror: bool) -> Option<&'static str> {
    match (name, value) {
        // Backups of releases up to 0.8.0 have this value although nobody has chosen it.
        ("durability", "none") => Some("the restored keys would end with the nodes"),
        ("replication-factor", _)
        | ("default-level", "one" | "all")
        | ("redis-mode", "cluster" | "sharded")
            if is_mirror =>
        {
            Some("only a ring has it")
        }
        _ => None,
    }
}

/// Gives the target those settings that it has with other values; unless `writes`, only names them.
pub(crate) fn restore(
    saved: &SavedSettings,
    target: &Target,
    writes: bool,
) -> Result<RestoredSettings, CliError> {
    let mut restored = RestoredSettings::default();
    if saved.is_empty() {
        let none = || CliError::NotDone("the source has no settings: leave out --settings".into());
        return if writes { Err(none()) } else { Ok(restored) };
    }
    let cluster = match target.connect()?.cluster() {
        Err(_) if !writes => return Ok(restored),
        cluster => cluster?,
    };
    let present = read(target, cluster.as_ref());
    let is_mirror = cluster.as_ref().is_some_and(|cluster| cluster.mirror.is_some());
    let mut differing =
        saved.iter().filter(|(name, value)| present.get(*name).is_some_and(|own| own != *value));
    if !writes {
        let fitting = differing.filter(|(name, value)| why_left_out(name, value, is_mirror).is_none());
        let listed: Vec<_> = fitting.map(|(name, value)| format!("{name} {value:?}")).collect();
        if !listed.is_empty() {
            restored.remarks =
                format!("\nthe backup has other settings, which --settings restores: {}", listed.join(", "));
        }
        return Ok(restored);
    }
    differing.try_for_each(|(name, value)| {
        if let Some(why) = why_left_out(name, value, is_mirror) {
            restored.remarks += &format!("\nthe setting {name} {value:?} was left out: {why}");
            return Ok(());
        }
        let given = match (&cluster, &name[..]) {
            (Some(_), _) => format!("cluster-{name}"),
            (None, "value-max") => "proto-max-bulk-len".into(),
            (None, _) => name.clone(),
        };
        match target.commands()?.call(&[b"CONFIG", b"SET", given.as_bytes(), value.as_bytes()])? {
            CommandReply::Error(why) => {
                restored.remarks += &format!("\nthe setting {name} {value:?} was refused: {why}");
                restored.refused.push(name.clone());
            }
            _ => {
                restored.remarks += &format!("\nthe setting {name} is now {value:?}");
                restored.written.push(name.clone());
            }
        }
        Ok::<_, CliError>(())
    })?;
    Ok(restored)
}
