//! The servers that have the keys at a moment, and whether they may have evicted any.
//!
//! Invariant: a server is found as the load would find it now, so after a failover it is the successor. No setting of a
//! server is changed, and nothing here is measured.

use std::collections::BTreeMap;
use std::io;

use annulus_protocol::codec::resp::slot::slot_of;

use crate::load::settings::Settings;
use crate::load::shards::Shards;
use crate::resp::Connection;
use crate::targets::Target;

/// The servers of this moment.
pub(super) struct Servers {
    pub(super) targets: Vec<Target>,
    /// In a Redis Cluster, their slots. Otherwise each is meant to have all keys.
    shards: Option<Shards>,
}

impl Servers {
    pub(super) fn find(settings: &Settings) -> Result<Self, String> {
        if let Some(shards) = &settings.shards {
            let (shards, targets) = shards.successors.ask()?;
            return Ok(Self { targets, shards: Some(shards) });
        }
        let targets = match &settings.primary {
            Some(finder) => vec![finder.find().ok_or("no server knows a primary")?],
            None => settings.targets.clone(),
        };
        Ok(Self { targets, shards: None })
    }

    /// Whether the target at this `place` is meant to have `key`.
    pub(super) fn has(&self, place: usize, key: &[u8]) -> bool {
        self.shards.as_ref().is_none_or(|shards| shards.owner(slot_of(key)) == place)
    }
}

/// A connection to `target` with the database and the level of the load.
pub(super) fn open(settings: &Settings, target: &Target) -> io::Result<Connection> {
    let mut connection =
        Connection::with_patience(target.address, &settings.login.to(target), settings.reply_timeout)?;
    if let Some(level) = settings.level {
        connection.ask(&["CONSISTENCY", level.name()])?;
    }
    if settings.database > 0 {
        connection.ask(&["SELECT", &settings.database.to_string()])?;
    }
    Ok(connection)
}

/// What a server's `INFO` says about eviction.
struct Counter {
    evicted: u64,
    /// Whether it has a limit of memory, and evicts at that limit.
    can_evict: bool,
}

/// Whether the servers have evicted keys during a run.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Evicted {
    Nothing,
    /// The counter of a process that has served throughout has risen.
    Counted,
    /// The counters do not cover the run, because a process has ended or has taken over.
    Unknown,
}

/// The counters of the servers that answer, by their names and the ids of their processes.
pub(super) struct Evictions(BTreeMap<(String, String), Counter>);

impl Evictions {
    pub(super) fn before(settings: &Settings) -> Self {
        Self::of(settings, &settings.targets)
    }

    fn of(settings: &Settings, targets: &[Target]) -> Self {
        let counter = |target: &Target| {
            let info =
                Connection::open(target.address, &settings.login.to(target)).ok()?.ask(&["INFO"]).ok()?;
            let field = |name| info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
            let can_evict = field("maxmemory").is_some_and(|bytes| bytes != "0")
                && field("maxmemory_policy").is_some_and(|policy| policy != "noeviction");
            let process = (target.name.clone(), field("run_id").unwrap_or_default().to_owned());
            Some((process, Counter { evicted: field("evicted_keys")?.parse().ok()?, can_evict }))
        };
        Self(targets.iter().filter_map(counter).collect())
    }

    /// What the servers tell of evictions since these counters were read.
    pub(super) fn since(&self, settings: &Settings) -> Evicted {
        let mut targets = Servers::find(settings).map(|servers| servers.targets).unwrap_or_default();
        targets.retain(|now| settings.targets.iter().all(|first| first.name != now.name));
        targets.extend(settings.targets.iter().cloned());
        let now = Self::of(settings, &targets);
        let has_ended = |(process, counter): (_, &Counter)| counter.can_evict && !now.0.contains_key(process);
        // A successor may have evicted long before the run.
        let is_undated =
            |(process, counter): (_, &Counter)| counter.evicted > 0 && !self.0.contains_key(process);
        let has_risen = |(process, counter): (_, &Counter)| {
            self.0.get(process).is_some_and(|before| before.evicted != counter.evicted)
        };
        if self.0.iter().any(has_ended) || now.0.iter().any(is_undated) {
            Evicted::Unknown
        } else if now.0.iter().any(has_risen) {
            Evicted::Counted
        } else {
            Evicted::Nothing
        }
    }
}
