//! Asks all nodes for their states, and makes the report of this one.
//!
//! Invariant: nothing is cached, so every report of a survey was made after the survey began.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::Shared;
use crate::clients::scatter_gather::{ClusterSearch, Sought};
use crate::cluster::ClusterHandle;
use crate::config::COLLECTION_TIMEOUT;
use crate::description::culprits::own_culprits;
use crate::description::{describe, own_state};
use annulus_core::config::Durability;
pub use annulus_core::types::{NodeNumber, Timestamp};
use annulus_protocol::message::control::ControlMessage;
use annulus_protocol::message::description::ClusterNode;
use annulus_protocol::message::description::survey::{DiskReport, NodeReport, Survey, Usage};
use annulus_protocol::survey::health::Health;
use annulus_protocol::survey::{STALLED, STUCK};

/// A survey that waits for the answers of the other nodes.
pub struct Surveying {
    cluster: Arc<ClusterHandle>,
    /// `None` if the other nodes could not be asked.
    search: Option<Arc<ClusterSearch>>,
    until: Timestamp,
}

impl Surveying {
    /// Asks the other nodes; `None` if the control thread is overloaded. The worker `requester` is woken when all have
    /// answered.
    pub fn begin(cluster: &Arc<ClusterHandle>, now: Timestamp, requester: Option<usize>) -> Option<Self> {
        let topology = &cluster.snapshot().topology;
        let others = topology.nodes.keys().copied().filter(|node| *node != cluster.own.node).collect();
        let search = Some(ClusterSearch::begin(cluster, Sought::Reports, others, requester)?);
        Some(Self { cluster: Arc::clone(cluster), search, until: now.after(COLLECTION_TIMEOUT) })
    }

    /// Whether all nodes have answered, or their time is over.
    pub fn is_over(&self, now: Timestamp) -> bool {
        now >= self.until || self.search.as_ref().is_none_or(|search| search.is_complete())
    }

    /// The survey, with the answers that have come.
    pub fn finish(&self, shared: &Shared, now: Timestamp) -> Survey {
        let cluster = describe(shared, &self.cluster, now);
        let mut answers = self.search.as_ref().map(|search| search.found()).unwrap_or_default();
        let mut reports = BTreeMap::from([(cluster.reported_by.clone(), own_report(shared, now))]);
        let own = cluster.mirror.iter().map(|mirror| (cluster.reported_by.clone(), mirror.own.clone()));
        let mut members: BTreeMap<_, _> = own.collect();
        let mut all_culprits = BTreeMap::from([(cluster.reported_by.clone(), own_culprits(shared))]);
        for node in &cluster.nodes {
            let Some(ControlMessage::StateFound { report, member, culprits, .. }) =
                answers.remove(&NodeNumber(node.number))
            else {
                continue;
            };
            all_culprits.insert(node.name.clone(), *culprits);
            reports.insert(node.name.clone(), *report);
            members.extend(member.map(|member| (node.name.clone(), *member)));
        }
        Survey { cluster, reports, members, culprits: all_culprits, asked_all: self.search.is_some() }
    }
}

/// Surveys the cluster for the HTTP endpoint; `None` if the node is standalone.
pub async fn survey(shared: &Shared, now: impl Fn() -> Timestamp) -> Option<Survey> {
    let cluster = shared.cluster.as_ref()?;
    // If the control thread is overloaded, what the log and gossip say must do.
    let unasked = || Surveying { cluster: Arc::clone(cluster), search: None, until: now() };
    let surveying = Surveying::begin(cluster, now(), None).unwrap_or_else(unasked);
    if let Some(search) = &surveying.search {
        search.wait().await;
    }
    Some(surveying.finish(shared, now()))
}

/// The health of the cluster by this survey, or without one that of this standalone node.
pub fn health_of(shared: &Shared, now: Timestamp, survey: Option<&Survey>) -> Health {
    survey.map_or_else(|| Health::of_standalone(own_report(shared, now)), Survey::health)
}

/// The state of this node.
pub fn own_report(shared: &Shared, now: Timestamp) -> NodeReport {
    let Shared { store, saving, settings, .. } = shared;
    let wanted = saving.wanted();
    let disk = (wanted != Durability::None).then(|| DiskReport {
        used_bytes: saving.snapshot_bytes.load(Ordering::Relaxed) + saving.log_bytes.load(Ordering::Relaxed),
        free_bytes: saving.known_free_bytes(),
        full: store.journal().is_full(),
    });
    let dead_bytes = store.memory().dead_bytes() + store.memory().reserved_dead_bytes();
    let mut report = NodeReport {
        state: "active".into(),
        release: env!("CARGO_PKG_VERSION").into(),
        keys: store.live_len() as u64,
        keys_expiring: store.expiring_len() as u64,
        memory_bytes: Usage {
            used: store.memory().used_bytes(),
            max: store.memory().bytes_max().unwrap_or(0),
        },
        memory_policy: store.cache().evictor().policy().name().into(),
        dead_bytes: Usage { used: dead_bytes, max: store.memory().dead_bytes_max().unwrap_or(0) },
        connections: Usage {
            used: shared.clients.own_count() as u64,
            max: settings.connections_max() as u64,
        },
        workers: shared.mailboxes.len() as u64,
        durability: durability_in_effect(shared),
        durability_wanted: wanted,
        disk,
        ..NodeReport::default()
    };
    if let Some(cluster) = &shared.cluster {
        add_membership(&mut report, shared, cluster, now);
    }
    if shared.mirror.as_ref().is_some_and(|mirror| mirror.disk_hangs.load(Ordering::Relaxed)) {
        report.state = STALLED.into();
    }
    if shared.is_told_to_stop() {
        report.state = "stopping".into();
    }
    if shared.turns.is_any_stuck() {
        report.state = STUCK.into();
    }
    report
}

/// What acknowledged writes survive now: nothing until the first snapshot is complete.
pub fn durability_in_effect(shared: &Shared) -> Durability {
    // The setting may have been raised again while the files are being removed.
    let begins = shared.saving.wanted() != Durability::None && !shared.store.journal().is_whole();
    if begins { Durability::None } else { shared.saving.durability() }
}

fn add_membership(report: &mut NodeReport, shared: &Shared, handle: &ClusterHandle, now: Timestamp) {
    let cluster = describe(shared, handle, now);
    // The workers of a mirror have no links.
    let reaches = |node: &ClusterNode| cluster.mirror.is_some() || handle.reaches(NodeNumber(node.number));
    for node in &cluster.nodes {
        if node.name == cluster.reported_by {
            report.incarnation = node.incarnation;
        } else if !cluster.can_use(node) || !reaches(node) {
            report.misses.push(node.name.clone());
        }
    }
    report.state = own_state(shared, handle).into();
    report.epoch = cluster.epoch;
    report.clock_offset_ms = handle.time.machine_ahead_ms();
    report.recovery_permille = handle.events.recovery_permille().into();
    report.recovery_left_seconds = handle.events.recovery_left_s();
    report.loss_seconds_ago = handle.events.history().loss_at.map(|at| now.nanos_since(at) / 1_000_000_000);
    report.rounds = cluster.rounds;
}
