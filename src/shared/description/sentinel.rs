//! Decides which node the clients of Sentinel are sent to, and describes the nodes in Sentinel's terms.
//!
//! Invariant: the choice is a function of the cluster's snapshot, so nodes with the same view name the same node. A
//! node whose view may be outdated names none, and clients then ask the next Sentinel of their list.

use crate::cluster::{ClusterHandle, ClusterSnapshot};
use annulus_cluster::membership::Liveness;
use annulus_command::Reply;
use annulus_core::types::NodeNumber;
use annulus_protocol::message::endpoint::Endpoint;
use annulus_protocol::message::topology::{ModeSetting, Node, NodeState};

/// A node, as clients see it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Server {
    /// `None` for a standalone node.
    pub node: Option<NodeNumber>,
    pub address: Endpoint,
    /// Forty hexadecimal digits; in a cluster, those of `CLUSTER MYID`.
    id: String,
    is_alive: bool,
}

/// The nodes behind the name of the service.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Service {
    /// The node that clients are sent to.
    pub master: Server,
    /// Whether that node only stands in until a mirror has chosen its next primary.
    pub is_interim: bool,
    /// The nodes that say that they are its replicas.
    pub replicas: Vec<Server>,
    /// The term of a mirror, or the epoch of a ring.
    epoch: u64,
    pub quorum: Quorum,
}

/// The members of a mirror, or the owners of a ring's keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Quorum {
    pub(super) members: usize,
    /// The members that are not known to be dead.
    pub usable: usize,
}

impl Quorum {
    const fn majority(self) -> usize {
        self.members / 2 + 1
    }
}

/// Why this node names no master.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum NoMaster {
    #[error("this node is starting, or its cluster has not opened")]
    Starting,
    /// The others may have chosen another primary without this node.
    #[error("this node reaches only {} of {} nodes", .0.usable, .0.members)]
    CutOff(Quorum),
    #[error("a worker of this node is stuck")]
    Stuck,
}

impl Service {
    /// The service of a standalone node.
    pub fn standalone(address: Endpoint, id: &str) -> Self {
        let master = Server { node: None, address, id: id.to_owned(), is_alive: true };
        Self {
            master,
            is_interim: false,
            replicas: Vec::new(),
            epoch: 0,
            quorum: Quorum { members: 1, usable: 1 },
        }
    }

    /// The service of a cluster.
    pub fn of_cluster(snapshot: &ClusterSnapshot) -> Result<Self, NoMaster> {
        let ClusterSnapshot { topology, suspected_or_dead, admitted, .. } = snapshot;
        if !admitted || !topology.open {
            return Err(NoMaster::Starting);
        }
        let mirror = topology.mirror.as_deref();
        let is_member = |number: &NodeNumber, node: &Node| match mirror {
            Some(mirror) => mirror.members.contains(number),
            None => node.state.owns(),
        };
        let members = topology.nodes.iter().filter(|(number, node)| is_member(number, node));
        let usable = members.clone().filter(|(it, _)| suspected_or_dead.get(it) != Some(&Liveness::Dead));
        let quorum = Quorum { members: members.count(), usable: usable.count() };
        if quorum.usable < quorum.majority() {
            return Err(NoMaster::CutOff(quorum));
        }
        let is_alive = |number: &NodeNumber| !suspected_or_dead.contains_key(number);
        let primary = mirror.and_then(|mirror| {
            let last = mirror.last_primary.map(|reign| reign.process.node);
            mirror.primary_node().or(last.filter(is_alive))
        });
        // Any node serves any client. The oldest process is preferred, so that no client moves when a node returns.
        let rank = |(number, node): &(&NodeNumber, &Node)| {
            let serves = is_member(number, node) && node.state == NodeState::Active;
            (Some(**number) != primary, !is_alive(number), !serves, node.incarnation)
        };
        let server =
            |(number, node): (&NodeNumber, &Node)| Server::of(snapshot, *number, node.client_address.clone());
        let chosen = topology.nodes.iter().min_by_key(rank).expect("a majority of the members is usable");
        let has_replicas = topology.settings.redis_mode == ModeSetting::Replicated;
        let replicas = topology.nodes.iter().filter(|(number, _)| has_replicas && *number != chosen.0);
        Ok(Self {
            master: server(chosen),
            is_interim: mirror.is_some_and(|mirror| mirror.primary.is_none()),
            replicas: replicas.map(server).collect(),
            epoch: mirror.map_or(topology.epoch.0, |mirror| mirror.term),
            quorum,
        })
    }

    /// The reply to `SENTINEL MASTER`.
    pub fn describe_master(&self, name: &str, other_sentinels: usize) -> Reply<'static> {
        let details = [
            ("role-reported", "master".to_owned()),
            ("config-epoch", self.epoch.to_string()),
            ("num-slaves", self.replicas.len().to_string()),
            ("num-other-sentinels", other_sentinels.to_string()),
            ("quorum", self.quorum.majority().to_string()),
        ];
        // Clients avoid a master with the flag `s_down`, but a suspected primary is the only one until it is replaced.
        self.master.describe(name, "master", details)
    }

    /// The reply to `SENTINEL REPLICAS`.
    pub fn describe_replicas(&self) -> Reply<'static> {
        Reply::array(self.replicas.iter().map(|other| {
            let (flags, link) = if other.is_alive { ("slave", "ok") } else { ("s_down,slave", "err") };
            let details = [
                ("role-reported", "slave".to_owned()),
                ("master-link-status", link.to_owned()),
                ("master-host", self.master.address.host().to_owned()),
                ("master-port", self.master.address.port().to_string()),
            ];
            other.describe(&other.address.to_string(), flags, details)
        }))
    }
}

/// The ports for clients of Sentinel that the other nodes have.
pub fn other_sentinels(cluster: &ClusterHandle) -> Vec<Server> {
    let snapshot = cluster.snapshot();
    let others = cluster.sentinels.others(&snapshot.topology).into_iter();
    others.map(|(node, address)| Server::of(&snapshot, node, address)).collect()
}

impl Server {
    fn of(snapshot: &ClusterSnapshot, node: NodeNumber, address: Endpoint) -> Self {
        let id = format!("{:016x}{:024x}", snapshot.topology.cluster.0, node.0);
        Self { node: Some(node), address, id, is_alive: !snapshot.suspected_or_dead.contains_key(&node) }
    }

    /// An element of the reply to `SENTINEL SENTINELS`.
    pub fn describe_as_sentinel(&self) -> Reply<'static> {
        self.describe(&self.id, if self.is_alive { "sentinel" } else { "s_down,sentinel" }, [])
    }

    /// The fields that Sentinel has for every kind of server, and then `details`. All values are strings.
    fn describe(
        &self,
        name: &str,
        flags: &str,
        details: impl IntoIterator<Item = (&'static str, String)>,
    ) -> Reply<'static> {
        let common = [
            ("name", name.to_owned()),
            ("ip", self.address.host().to_owned()),
            ("port", self.address.port().to_string()),
            ("runid", self.id.clone()),
            ("flags", flags.to_owned()),
        ];
        Reply::fields(common.into_iter().chain(details).map(|(field, value)| (field, Reply::text(value))))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::net::SocketAddr;
    use std::num::NonZeroU64;

    use super::*;
    use annulus_cluster::topology::Leadership;
    use annulus_core::types::{ClusterId, Incarnation, ProcessId, Timestamp, WallTime, Zone};
    use annulus_protocol::message::topology::{MemberProcess, Mirror, ProtocolVersions, Reign, Topology};

    /// An open ring of the nodes 1 to 3, whose ports are their numbers.
    fn ring() -> ClusterSnapshot {
        let mut topology = Topology::new(ClusterId(1), 1, annulus_protocol::node::settings(3, None));
        topology.open = true;
        for number in 1..=3 {
            let address = SocketAddr::from(([127, 0, 0, 1], number));
            let node = Node {
                name: format!("n{number}").parse().unwrap(),
                incarnation: Incarnation(number.into()),
                process_id: ProcessId(NonZeroU64::MIN),
                peer_address: address,
                client_address: address.into(),
                zone: Zone(0),
                virtual_nodes: 1,
                token_owner: NodeNumber(number),
                state: NodeState::Active,
                streamed_until: WallTime(0),
                protocol: ProtocolVersions::OWN,
            };
            topology.nodes.insert(NodeNumber(number), node);
        }
        ClusterSnapshot {
            topology,
            leadership: Leadership { leader: None, term: 0, since: Timestamp::default() },
            voter_set: Default::default(),
            suspected_or_dead: BTreeMap::new(),
            admitted: true,
        }
    }

    fn mirror(primary: Option<u16>, last_primary: Option<u16>) -> ClusterSnapshot {
        let reign = |node: u16| Reign {
            process: MemberProcess { node: NodeNumber(node), incarnation: Incarnation(node.into()) },
            is_open: true,
        };
        let mut snapshot = ring();
        snapshot.topology.mirror = Some(Box::new(Mirror {
            members: snapshot.topology.nodes.keys().copied().collect(),
            primary: primary.map(reign),
            last_primary: last_primary.map(reign),
            ..Mirror::default()
        }));
        snapshot
    }

    fn with(mut snapshot: ClusterSnapshot, liveness: Liveness, nodes: &[u16]) -> ClusterSnapshot {
        snapshot.suspected_or_dead.extend(nodes.iter().map(|node| (NodeNumber(*node), liveness)));
        snapshot
    }

    fn named(snapshot: &ClusterSnapshot) -> Result<u16, NoMaster> {
        Service::of_cluster(snapshot).map(|service| service.master.address.port())
    }

    #[test]
    fn a_mirror_names_its_primary_then_the_last_one_then_a_living_node() {
        assert_eq!(named(&mirror(Some(3), Some(2))), Ok(3));
        assert_eq!(named(&with(mirror(Some(3), Some(2)), Liveness::Suspected, &[3])), Ok(3));
        assert_eq!(named(&mirror(None, Some(2))), Ok(2));
        assert_eq!(named(&with(mirror(None, Some(1)), Liveness::Suspected, &[1])), Ok(2));
        assert_eq!(named(&mirror(None, Some(9))), Ok(1), "the last primary has left the cluster");
        let is_interim = |snapshot| Service::of_cluster(&snapshot).unwrap().is_interim;
        assert_eq!(
            [mirror(None, Some(2)), mirror(Some(3), Some(2)), ring()].map(is_interim),
            [true, false, false]
        );
    }

    #[test]
    fn a_ring_names_its_oldest_process_that_serves() {
        assert_eq!(named(&ring()), Ok(1));
        assert_eq!(named(&with(ring(), Liveness::Suspected, &[1])), Ok(2));
        let mut snapshot = ring();
        snapshot.topology.nodes.get_mut(&NodeNumber(1)).unwrap().incarnation = Incarnation(4);
        assert_eq!(named(&snapshot), Ok(2));
        snapshot.topology.nodes.get_mut(&NodeNumber(2)).unwrap().state = NodeState::Recovering;
        assert_eq!(named(&snapshot), Ok(3));
    }

    #[test]
    fn a_node_whose_view_may_be_outdated_names_none() {
        let starting = ClusterSnapshot { admitted: false, ..mirror(Some(1), None) };
        assert_eq!(named(&starting), Err(NoMaster::Starting));
        assert_eq!(named(&with(mirror(Some(1), None), Liveness::Suspected, &[2, 3])), Ok(1));
        let cut_off = with(mirror(Some(1), None), Liveness::Dead, &[2, 3]);
        assert_eq!(named(&cut_off), Err(NoMaster::CutOff(Quorum { members: 3, usable: 1 })));
    }
}
