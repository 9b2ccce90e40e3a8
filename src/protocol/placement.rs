//! Where keys are, according to the description of a cluster: for clients, and for operators.
//!
//! Invariant: it computes with the ring that the nodes use. The description may be outdated.

use std::num::NonZeroUsize;

use crate::message::description::{Cluster, ClusterNode};
use crate::ring::{Member, Ring};
use annulus_core::types::{KeyHash, NodeNumber, Token, Zone};

/// The location of keys.
#[derive(Debug)]
pub struct Placement {
    /// The owners of each range.
    pub ring: Ring,
    hash_seed: u64,
}

impl Placement {
    /// The location of keys in a cluster; `None` if the description does not contain it, as that of a mirror.
    #[must_use]
    pub fn of(cluster: &Cluster) -> Option<Self> {
        if cluster.mirror.is_some() {
            return None;
        }
        // The numbers only have to differ between zones.
        let zone = |name: &str| cluster.nodes.iter().position(|node| node.zone == name).unwrap_or(0) as u16;
        let owners = cluster.nodes.iter().filter(|node| node.owns());
        let member = |node: &ClusterNode| Member {
            node: NodeNumber(node.number),
            token_owner: NodeNumber(node.token_owner),
            zone: Zone(zone(&node.zone)),
            virtual_nodes: node.virtual_nodes,
        };
        let members: Vec<Member> = owners.map(member).collect();
        let hash_seed = cluster.hash_seed.parse().ok()?;
        let replicas = NonZeroUsize::new(cluster.replicas.into())?;
        Some(Self { ring: Ring::new(&members, replicas, hash_seed), hash_seed })
    }

    /// A key's token.
    #[must_use]
    pub fn token(&self, key: &[u8]) -> Token {
        KeyHash::of(key, self.hash_seed).token()
    }
}

#[cfg(feature = "node")]
mod explained {
    use serde::Serialize;

    use super::{Cluster, ClusterNode, NodeNumber, Placement};

    /// A node that holds a key.
    #[derive(Serialize)]
    pub struct ReplicaLocation<'c> {
        /// Its name.
        pub node: &'c str,
        /// Its failure domain.
        pub zone: &'c str,
        /// Address for clients.
        pub clients: String,
        /// Its state in the topology.
        pub state: &'c str,
        /// Its state according to gossip.
        pub liveness: &'c str,
        /// Whether it is the proposer of the key, which handles its changes by consensus (INCR, SET NX and others).
        pub proposes: bool,
    }

    /// The nodes of a preference list, in its order.
    #[must_use]
    pub fn replicas<'c>(cluster: &'c Cluster, list: &[NodeNumber]) -> Vec<ReplicaLocation<'c>> {
        let node = |number: &NodeNumber| cluster.nodes.iter().find(|node| node.number == number.0);
        let nodes = || list.iter().filter_map(node);
        // The first replica that is alive and not recovering, as in the coordinator.
        let proposer =
            nodes().find(|node| cluster.mirror.is_none() && in_quorum(node)).map(|node| node.number);
        let replica = |node: &'c ClusterNode| ReplicaLocation {
            node: &node.name,
            zone: &node.zone,
            clients: node.clients.to_string(),
            state: &node.state,
            liveness: &node.liveness,
            proposes: Some(node.number) == proposer,
        };
        nodes().map(replica).collect()
    }

    fn in_quorum(node: &ClusterNode) -> bool {
        node.is_alive() && node.state == "active"
    }

    /// A node's share of the ring, 0 to 1.
    #[derive(Clone, Copy, Default, Serialize)]
    pub struct RingShare {
        /// The share for which it is the preferred node.
        pub preferred: f64,
        /// The share of which it holds a replica.
        pub held: f64,
    }

    impl Placement {
        /// The shares of `nodes`, in their order.
        #[must_use]
        pub fn shares(&self, nodes: &[ClusterNode]) -> Vec<RingShare> {
            let mut shares = vec![RingShare::default(); nodes.len()];
            for (part, list) in self.parts() {
                for (index, holder) in list.iter().enumerate() {
                    let Some(place) = nodes.iter().position(|node| node.number == holder.0) else { continue };
                    shares[place].held += part;
                    shares[place].preferred += if index == 0 { part } else { 0.0 };
                }
            }
            shares
        }

        /// The share of the ring, 0 to 1, of which less than a majority of the replicas is alive and has its data.
        #[must_use]
        pub fn without_quorum(&self, nodes: &[ClusterNode]) -> f64 {
            let counts = |holder: &&NodeNumber| {
                nodes.iter().find(|node| node.number == holder.0).is_some_and(in_quorum)
            };
            self.share_where(|list| list.iter().filter(counts).count() <= list.len() / 2)
        }

        /// The share of the ring, 0 to 1, whose lists of replicas meet the condition.
        #[must_use]
        pub fn share_where(&self, condition: impl Fn(&[NodeNumber]) -> bool) -> f64 {
            self.parts().filter(|(_, list)| condition(list)).map(|(part, _)| part).sum()
        }

        /// The arcs of the ring as shares of it, with their replicas.
        fn parts(&self) -> impl Iterator<Item = (f64, &[NodeNumber])> {
            let part =
                |arc: std::ops::RangeInclusive<u64>| ((arc.end() - arc.start()) as f64 + 1.0) / 2f64.powi(64);
            self.ring.arcs().map(move |(arc, list)| (part(arc), list))
        }
    }
}

#[cfg(feature = "node")]
pub use explained::{ReplicaLocation, RingShare, replicas};

#[cfg(all(test, feature = "node"))]
mod tests {
    use super::*;

    #[test]
    fn shares_add_up_and_a_quorum_needs_a_majority_that_has_its_data() {
        let node = |number: u16| {
            serde_json::json!({
                "name": format!("n{number}"), "number": number, "token_owner": number, "zone": "", "virtual_nodes": 64,
                "state": "active", "liveness": "alive", "votes": true, "incarnation": 1, "peers": "127.0.0.1:1",
                "clients": "127.0.0.1:2", "links": 0,
            })
        };
        let nodes: Vec<ClusterNode> =
            (1..=4).map(|number| serde_json::from_value(node(number)).expect("it is whole")).collect();
        let members: Vec<Member> = nodes
            .iter()
            .map(|node| Member {
                node: NodeNumber(node.number),
                token_owner: NodeNumber(node.number),
                zone: Zone(0),
                virtual_nodes: 64,
            })
            .collect();
        let ring = Ring::new(&members, NonZeroUsize::new(3).expect("not 0"), 7);
        let placement = Placement { ring, hash_seed: 7 };
        let shares = placement.shares(&nodes);
        let near = |sum: f64, expected: f64| assert!((sum - expected).abs() < 1e-9, "{sum}");
        near(shares.iter().map(|share| share.preferred).sum(), 1.0);
        near(shares.iter().map(|share| share.held).sum(), 3.0);
        let mut lost = nodes;
        near(placement.without_quorum(&lost), 0.0);
        lost[0].liveness = "dead".into();
        near(placement.without_quorum(&lost), 0.0);
        lost[1].state = "recovering".into();
        // Of four nodes, each arc lacks one: it has lost two replicas unless it lacks node 1 or 2.
        let missing = placement.without_quorum(&lost);
        near(missing, shares[0].held + shares[1].held - 1.0);
        assert!((0.2..0.8).contains(&missing), "{missing}");
    }
}
