//! Answers the peer port of a process that has no cluster yet, and remembers who has called.
//!
//! Invariant: the node is not running yet, so answering blocks, for a bounded time each. What is remembered is bounded.
//! The members of a cluster keep connecting to the address of a node that is down, which is how a process that has lost
//! its directory learns that its cluster exists.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::net::SocketAddr;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};

use crate::config::JOINING_SILENCE_MAX;
use crate::waiting::callers;
use annulus_core::types::{NodeNumber, ProcessId, Timestamp};
use annulus_machine::sockets::{BlockingStream, TcpListener, block_for};
use annulus_protocol::codec::addresses::{NodeAddress, decode_addresses, encode_address};
use annulus_protocol::codec::handshake::{
    HANDSHAKE_BYTES, Handshake, Purpose, decode_handshake, encode_extended, extension_bytes,
};
use annulus_protocol::config::NODES_MAX;
use annulus_protocol::tls::Identity;
use annulus_reactor::net::stream::accept_blocking;

/// How long a process that calls a joining node may take for its handshake.
const PROBE_TIMEOUT: Duration = Duration::from_millis(100);

/// A member of a cluster that has opened a control link.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Member {
    /// Its peer address.
    pub(crate) address: SocketAddr,
    /// Whether its cluster has a node at the address of this process.
    pub(crate) expects_node_here: bool,
}

impl Member {
    /// The member that has sent this handshake, with these addresses of its cluster, to the process at `own`.
    pub(crate) fn calling(theirs: &Handshake, addresses: &[NodeAddress], own: SocketAddr) -> Option<Self> {
        let &(_, address) = addresses.iter().find(|(node, _)| *node == theirs.node)?;
        let expects_node_here = addresses.iter().any(|&(node, at)| node != theirs.node && at == own);
        (theirs.purpose == Purpose::Control).then_some(Self { address, expects_node_here })
    }
}

/// What a process without a cluster has heard.
#[derive(Default)]
pub(super) struct Heard {
    /// Members of existing clusters, by their addresses.
    pub(super) members: BTreeMap<SocketAddr, Member>,
    /// Processes that have asked to join: when they last did, and the address by which one competes to be the founder.
    askers: BTreeMap<u64, (Timestamp, Option<SocketAddr>)>,
}

impl Heard {
    /// The ids of the processes that still ask, and the addresses by which they compete.
    pub(super) fn askers(&mut self, now: Timestamp) -> BTreeMap<u64, Option<SocketAddr>> {
        self.askers.retain(|_, (asked_at, _)| now < asked_at.after(JOINING_SILENCE_MAX));
        self.askers.iter().map(|(&id, &(_, rank))| (id, rank)).collect()
    }

    /// Records a member of an existing cluster.
    pub(super) fn record_member(&mut self, member: Member) {
        if self.members.len() < usize::from(NODES_MAX) {
            self.members.insert(member.address, member);
        }
    }
}

/// The peer port of a process without a cluster.
pub(super) struct Callers<'l> {
    pub(super) listeners: &'l [TcpListener],
    pub(super) identity: Option<&'l Identity>,
    pub(super) process_id: ProcessId,
    /// The address that this process advertises.
    pub(super) own: SocketAddr,
    /// The address by which it competes with others to be the founder.
    pub(super) rank: SocketAddr,
    pub(super) heard: Mutex<Heard>,
}

impl Callers<'_> {
    pub(super) fn heard(&self) -> MutexGuard<'_, Heard> {
        self.heard.lock()
    }

    /// Answers the leader, which checks whether this process is reachable, and other processes that have connected.
    pub(super) fn answer(&self, now: Timestamp) {
        for socket in self.listeners.iter().flat_map(callers) {
            // Failures do not matter: the caller tries again.
            let _ = self.introduce(socket, now);
        }
    }

    fn introduce(&self, socket: BlockingStream, now: Timestamp) -> io::Result<()> {
        block_for(&socket, PROBE_TIMEOUT)?;
        let stream = &mut *accept_blocking(socket, self.identity)?;
        let (theirs, extension) = read_handshake(&mut *stream)?;
        let addresses: Vec<NodeAddress> = decode_addresses(&extension).collect();
        if let Some(member) = Member::calling(&theirs, &addresses, self.own) {
            self.heard().record_member(member);
        } else if theirs.purpose == Purpose::Join {
            let mut heard = self.heard();
            let id = theirs.process_id.0.get();
            if heard.askers.len() < usize::from(NODES_MAX) || heard.askers.contains_key(&id) {
                heard.askers.insert(id, (now, rank_in(&extension)));
            }
        }
        let node = NodeNumber(0);
        let process_id = self.process_id;
        let own = Handshake { purpose: Purpose::Welcome, node, process_id, ..theirs };
        stream.write_all(&encode_ranked(&own, Some(self.rank)))
    }
}

/// Encodes the handshake of a process without a cluster. Its rank is the address of the node 0, which no cluster has,
/// so programs that do not know of ranks ignore it.
pub(super) fn encode_ranked(handshake: &Handshake, rank: Option<SocketAddr>) -> Vec<u8> {
    let mut extension = Vec::new();
    if let Some(rank) = rank {
        encode_address((NodeNumber(0), rank), &mut extension);
    }
    encode_extended(handshake, &extension)
}

/// The rank in the extension of a handshake.
pub(super) fn rank_in(extension: &[u8]) -> Option<SocketAddr> {
    decode_addresses(extension).find(|(node, _)| *node == NodeNumber(0)).map(|(_, rank)| rank)
}

/// Reads a handshake, and its extension.
pub(super) fn read_handshake(mut stream: impl Read) -> io::Result<(Handshake, Vec<u8>)> {
    let mut bytes = [0; HANDSHAKE_BYTES];
    let mut extension = Vec::new();
    stream.read_exact(&mut bytes)?;
    stream.take(extension_bytes(&bytes) as u64).read_to_end(&mut extension)?;
    let handshake = decode_handshake(&bytes).map_err(io::Error::other)?;
    Ok((handshake, extension))
}
