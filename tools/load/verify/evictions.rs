//! Whether the servers have evicted keys, and how many, by their `INFO`.
//!
//! Invariant: a server that does not tell has evicted nothing.

use std::collections::BTreeMap;

use super::servers::Servers;
use crate::load::primary::Mirror;
use crate::load::settings::Settings;
use crate::resp::Connection;
use crate::targets::Target;

/// What a server's `INFO` says about eviction.
struct Counter {
    evicted: u64,
    /// Whether it has a limit of memory, and evicts at that limit.
    can_evict: bool,
    /// Whether it is a node of an Annulus cluster, whose other nodes evict the keys that it serves too.
    is_member: bool,
}

/// Whether the servers have evicted keys during a run.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Evicted {
    Nothing,
    /// The counters of the processes that have served throughout have risen by so much.
    Counted(u64),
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
            let is_member = field("layout").is_some();
            Some((process, Counter { is_member, evicted: field("evicted_keys")?.parse().ok()?, can_evict }))
        };
        let mut counters = BTreeMap::new();
        let mut members = Vec::new();
        for (target, (process, own)) in targets.iter().filter_map(|it| Some((it, counter(it)?))) {
            if own.is_member && members.is_empty() {
                members = Mirror::new(&settings.login).members(target, settings.reply_timeout);
            }
            counters.insert(process, own);
        }
        members.retain(|member| targets.iter().all(|target| target.address != member.address));
        counters.extend(members.iter().filter_map(counter));
        Self(counters)
    }

    /// The counters of the first targets, and of their successors.
    fn now(settings: &Settings) -> Self {
        let mut targets = Servers::find(settings).map(|servers| servers.targets).unwrap_or_default();
        targets.retain(|now| settings.targets.iter().all(|first| first.name != now.name));
        targets.extend(settings.targets.iter().cloned());
        Self::of(settings, &targets)
    }

    /// Whether a server is a cache that has evicted at some time.
    pub(super) fn have_happened(settings: &Settings) -> bool {
        Self::now(settings).0.values().any(|counter| counter.can_evict && counter.evicted > 0)
    }

    /// What the servers tell of evictions since these counters were read.
    pub(super) fn since(&self, settings: &Settings) -> Evicted {
        let now = Self::now(settings);
        let has_ended = |(process, counter): (_, &Counter)| counter.can_evict && !now.0.contains_key(process);
        // A successor may have evicted long before the run.
        let is_undated =
            |(process, counter): (_, &Counter)| counter.evicted > 0 && !self.0.contains_key(process);
        // A counter that has fallen was reset.
        let rise = |(process, counter): (_, &Counter)| {
            counter.evicted.checked_sub(self.0.get(process).map_or(0, |before| before.evicted))
        };
        match now.0.iter().map(rise).sum() {
            _ if self.0.iter().any(has_ended) || now.0.iter().any(is_undated) => Evicted::Unknown,
            None => Evicted::Unknown,
            Some(0) => Evicted::Nothing,
            Some(evictions) => Evicted::Counted(evictions),
        }
    }
}
