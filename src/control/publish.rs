//! Publishes the view of the cluster to the other threads.
//!
//! Invariant: every worker eventually gets the latest view, even if its mailbox was full. No worker gets a ring before
//! the log has this process's incarnation, so an unknown process serves nothing.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::core::Core;
use annulus_cluster::replica::ReplicaRole;
use annulus_core::config::Eviction;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{Epoch, NodeNumber, WallTime};
use annulus_protocol::message::topology::{Loss, MEMORY_POLICIES, NodeState, SharedSettings, Topology};
use annulus_protocol::ring::Ring;
use annulus_shared::Shared;
use annulus_shared::cluster::ClusterSnapshot;
use annulus_shared::cluster::published_view::PublishedView;
use annulus_shared::messages::ToWorker;

/// What was published, and what is pending.
#[derive(Default)]
pub(super) struct Publisher {
    /// The latest published ring, and its epoch.
    ring: Option<(Epoch, Arc<Ring>)>,
    /// The latest view, and which workers have it.
    cluster_view: Option<(Arc<PublishedView>, Vec<bool>)>,
    /// Number of losses and epoch of the greatest one in the last published topology; `None` before that.
    losses: Option<(u32, Option<Epoch>)>,
}

impl Publisher {
    /// The ring that workers use, and its epoch.
    pub(super) const fn ring(&self) -> Option<&(Epoch, Arc<Ring>)> {
        self.ring.as_ref()
    }

    /// Sends the view to the workers that do not have it yet.
    pub(super) fn hand_over(&mut self, core: &Core) {
        let Some((cluster_view, handed)) = &mut self.cluster_view else { return };
        for (mailbox, handed) in core.shared.mailboxes.iter().zip(handed.iter_mut()) {
            if !*handed {
                *handed = mailbox.send(ToWorker::Adopt(Arc::clone(cluster_view))).is_ok();
            }
        }
        if handed.iter().all(|handed| *handed) {
            self.cluster_view = None;
        }
    }

    /// Builds the view from a topology. `fence` is the time up to which earlier processes may have promised ballots;
    /// `closes_clients` makes the workers close all clients.
    pub(super) fn renew(
        &mut self,
        core: &Core,
        topology: Topology,
        addresses: BTreeMap<NodeNumber, SocketAddr>,
        fence: WallTime,
        closes_clients: bool,
    ) {
        core.shared.set_notifications(topology.settings.notify_keyspace_events);
        if let Some(mirror) = &topology.mirror {
            adopt_settings(&core.shared, &mirror.settings);
        }
        let own = core.metadata.number;
        let node = topology.nodes.get(&own).filter(|_| core.admitted);
        let serves = topology.open && node.is_some() && topology.mirror.is_none();
        if serves && self.ring().is_none_or(|(epoch, _)| *epoch != topology.epoch) {
            let epoch = topology.epoch.0;
            let nodes = topology.nodes.len();
            tracing::info!(epoch, nodes, "the owners of keys changed");
        }
        let ring = match &self.ring {
            _ if !serves => Arc::new(unowned()),
            Some((epoch, ring)) if *epoch == topology.epoch => Arc::clone(ring),
            _ => Arc::new(topology.ring()),
        };
        self.ring = serves.then(|| (topology.epoch, Arc::clone(&ring)));
        let next_ring = topology.next_ring().filter(|_| serves).map(Arc::new);
        let those_in = |state: NodeState| {
            let nodes = topology.nodes.iter().filter(|(_, node)| node.state == state);
            nodes.map(|(&number, _)| number).collect()
        };
        let state = node.map(|node| node.state);
        let recovering = those_in(NodeState::Recovering);
        seeded_bug!(RecoveringCounted => let state = state.map(|it| if it.owns() { NodeState::Active } else { it }));
        seeded_bug!(RecoveringCounted => let recovering = Vec::new());
        let is_flushing = topology.flush.pending.contains(&own);
        seeded_bug!(ServedBeforeFlushed => let is_flushing = false);
        let milliseconds = |ms: u32| Duration::from_millis(u64::from(ms));
        let cluster_view = PublishedView {
            epoch: topology.epoch,
            flushed: topology.flush.epoch,
            flushed_spaces: topology.flush.spaces.epochs.clone(),
            ring,
            next_ring,
            receiving: topology.receiving(own),
            paused: topology.paused,
            incarnation: node.map(|node| node.incarnation),
            role: match state {
                Some(_) if serves && is_flushing => ReplicaRole::Flushing,
                Some(NodeState::Active | NodeState::Joining) if serves => ReplicaRole::Active,
                Some(NodeState::Recovering) if serves => ReplicaRole::Recovering,
                _ => ReplicaRole::Absent,
            },
            addresses,
            dead: core.dead(),
            recovering,
            revoked: those_in(NodeState::Revoked),
            streamed: topology.streamed().collect(),
            apart: core.apart.clone(),
            fence: Some(fence).filter(|fence| fence.0 > 0 && state == Some(NodeState::Active)),
            closes_clients,
            clock_stepped_ms: core.time.stepped_ms(),
            drift_max: milliseconds(topology.settings.drift_max_ms),
            operation_timeout: milliseconds(topology.settings.operation_timeout_ms),
            value_bytes_max: topology.settings.value_bytes_max as usize,
            default_level: topology.settings.default_level,
        };
        self.cluster_view = Some((Arc::new(cluster_view), vec![false; core.shared.mailboxes.len()]));
        core.shared.set_users(topology.users.clone(), core.admitted);
        core.cluster.set_snapshot(ClusterSnapshot {
            topology,
            leadership: core.log.leadership(),
            voter_set: core.log.voter_set().clone(),
            suspected_or_dead: core.suspected_or_dead.clone(),
            admitted: core.admitted,
        });
        if let Some(mirror) = &core.shared.mirror {
            mirror.clock_stepped_ms.store(core.time.stepped_ms(), Ordering::Relaxed);
            mirror.wake();
        }
    }

    /// Logs new losses of data; returns whether there were any. Losses in the first topology happened before this
    /// process started.
    pub(super) fn log_loss(&mut self, topology: &Topology) -> bool {
        let greatest = topology.greatest_loss.as_ref();
        let count = topology.losses;
        let epoch = greatest.map(|loss| loss.epoch);
        let Some((before, known)) = self.losses.replace((count, epoch)).filter(|(before, _)| *before < count)
        else {
            return false;
        };
        match greatest.filter(|loss| Some(loss.epoch) != known) {
            Some(Loss { epoch, permille: 1000.., .. }) => {
                tracing::error!(
                    "lost all data: no node had kept its data (epoch {}, losses={count})",
                    epoch.0
                );
            }
            Some(Loss { epoch, permille: 0, .. }) => tracing::error!(
                "acknowledged writes may be lost: every key has a replica that kept its data, but too few are sure \
                 to have the last writes (epoch {}, losses={count})",
                epoch.0
            ),
            Some(Loss { epoch, permille, .. }) => tracing::error!(
                "acknowledged writes may be lost: of {}.{}% of the keys no replica had kept its data, of others too \
                 few (epoch {}, losses={count})",
                permille / 10,
                permille % 10,
                epoch.0
            ),
            None => tracing::error!(
                "acknowledged writes may be lost: of some keys too few replicas had kept their data, or none \
                 (losses={count}, before={before})"
            ),
        }
        true
    }
}

/// Gives this member the settings that its mirror shares, in place of its own options.
fn adopt_settings(shared: &Shared, settings: &SharedSettings) {
    for (setting, &number) in settings {
        let value = match setting.row() {
            Some(row) if (row.get)(&shared.settings) == number => continue,
            Some(row) => {
                (row.set)(&shared.settings, number);
                number.to_string()
            }
            None => {
                let name = MEMORY_POLICIES[number as usize];
                if shared.kept_settings.eviction_name(shared.store.cache().evictor().policy()) == name {
                    continue;
                }
                shared.kept_settings.set(setting.name(), name.into());
                shared.store.cache().set_eviction(Eviction::named(name).expect("it is the name of a policy"));
                name.into()
            }
        };
        tracing::info!("the mirror's setting holds in place of this node's: {} {value}", setting.name());
    }
}

/// A ring without nodes.
fn unowned() -> Ring {
    Ring::new(&[], NonZeroUsize::MIN, 0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use annulus_core::types::ClusterId;
    use std::collections::BTreeSet;

    #[test]
    fn a_loss_is_news_unless_the_node_began_with_it() {
        let mut topology = Topology::new(ClusterId(1), 1, annulus_protocol::node::settings(3, None));
        let mut lose = |publisher: &mut Publisher, losses, permille| {
            let loss = Loss { epoch: Epoch(u64::from(losses)), permille, reopened: BTreeSet::new() };
            topology.losses = losses;
            topology.greatest_loss = (losses > 0).then_some(loss);
            publisher.log_loss(&topology)
        };
        let mut publisher = Publisher::default();
        // A joining node may learn of a loss when it is admitted.
        let reported = [(0, 0), (1, 1000), (1, 1000), (2, 300)]
            .map(|(losses, permille)| lose(&mut publisher, losses, permille));
        assert_eq!(reported, [false, true, false, true]);
        let mut restarted = Publisher::default();
        assert!(!lose(&mut restarted, 2, 300), "it was in the log");
        assert!(lose(&mut restarted, 3, 0));
    }
}
