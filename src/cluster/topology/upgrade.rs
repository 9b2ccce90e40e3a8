//! Has the cluster use a newer version of the protocol once every node speaks it.
//!
//! Invariant: until then any node can go back to its former release, because nothing was sent or written that this does
//! not know. A dead node counts too: it may come back with the release that it had.

use super::{TopologyLog, convert};
use annulus_protocol::message::consensus::Change;
use annulus_protocol::message::topology::TopologyChange;

impl TopologyLog {
    /// As the leader, proposes the newest version that all nodes speak. Returns whether it has proposed anything.
    pub(super) fn raise_protocol(&mut self) -> bool {
        if !self.leads() || self.raft.raft.raft_log.last_index() > self.applied() {
            return false;
        }
        let newest = self.topology().common_protocol();
        if newest <= self.topology().protocol {
            return false;
        }
        let bytes = convert::command_bytes(&Change::Topology(TopologyChange::UseProtocol(newest)));
        self.raft.propose(Vec::new(), bytes).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use annulus_core::types::NodeNumber;
    use annulus_protocol::message::topology::{
        Denial, JoinRequest, ProtocolVersions, Topology, TopologyChange,
    };
    use annulus_protocol::topology::examples::{join_request, topology};

    const OLD: ProtocolVersions = ProtocolVersions { oldest: 11, newest: 12 };
    const NEW: ProtocolVersions = ProtocolVersions { oldest: 12, newest: 13 };
    const NEXT: ProtocolVersions = ProtocolVersions { oldest: 13, newest: 14 };

    /// A process of `node` starts with a release that speaks `protocol`.
    fn start(topology: &mut Topology, node: u16, protocol: ProtocolVersions) -> Result<(), Denial> {
        let restarts = topology.nodes.contains_key(&NodeNumber(node));
        let process_id = u64::from(topology.next_incarnation.0);
        topology.apply(&TopologyChange::Join(JoinRequest {
            previous_number: restarts.then_some(NodeNumber(node)),
            protocol,
            ..join_request(&format!("n{node}"), process_id)
        }))
    }

    #[test]
    fn a_newer_protocol_is_used_once_all_nodes_speak_it_and_there_is_no_way_back() {
        let mut topology = topology(3);
        topology.protocol = 12;
        for node in 1..=3 {
            start(&mut topology, node, OLD).unwrap();
        }
        for node in 1..=2 {
            start(&mut topology, node, NEW).unwrap();
        }
        assert_eq!(topology.common_protocol(), 12);
        assert_eq!(topology.apply(&TopologyChange::UseProtocol(13)), Err(Denial::ProtocolUnknown(12)));
        start(&mut topology, 1, OLD).expect("it may go back");
        let early = Denial::OtherProtocol { cluster: 12, program: NEXT };
        assert_eq!(start(&mut topology, 3, NEXT), Err(early), "it skips a release");
        for node in [1, 3] {
            start(&mut topology, node, NEW).unwrap();
        }
        assert_eq!(topology.common_protocol(), 13);
        topology.apply(&TopologyChange::UseProtocol(13)).unwrap();
        assert_eq!((topology.protocol, topology.fault()), (13, None));
        let late = Denial::OtherProtocol { cluster: 13, program: OLD };
        assert_eq!(start(&mut topology, 2, OLD), Err(late));
        start(&mut topology, 2, NEXT).unwrap();
    }
}
