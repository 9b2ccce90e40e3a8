//! The handshake of links between nodes: each side sends an introduction.
//!
//! Invariant: nothing else is sent on a link before both nodes know each other's cluster, number and process, and a
//! protocol version that both support. The first byte differs from that of a client, so that either side refuses a link
//! to the wrong port. An introduction has 32 bytes and an extension of a given length; older versions skip parts of the
//! extension that they do not know.

use super::{Fault, Field, ProtocolError};
use crate::message::topology::ProtocolVersions;
use annulus_core::types::{ClusterId, NodeNumber, ProcessId};
use std::num::NonZeroU64;

/// Length of an introduction without its extension.
pub const HANDSHAKE_BYTES: usize = 32;

/// The first bytes of an introduction.
pub const PEER_MAGIC: [u8; 4] = [0x8B, b'A', b'N', b'P'];

/// An introduction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Handshake {
    /// The purpose of the introduction.
    pub purpose: Purpose,
    /// The sender's cluster.
    pub cluster: ClusterId,
    /// The sender's node number.
    pub node: NodeNumber,
    /// The sender's process.
    pub process_id: ProcessId,
    /// The oldest version of the protocol that the sender may speak.
    pub oldest_protocol: u8,
}

impl Handshake {
    /// The introduction of a process of this program.
    #[must_use]
    pub const fn new(purpose: Purpose, cluster: ClusterId, node: NodeNumber, process_id: ProcessId) -> Self {
        Self { purpose, cluster, node, process_id, oldest_protocol: ProtocolVersions::OLDEST_ON_LINKS }
    }
}

/// The purpose of an introduction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Purpose {
    /// The connecting node sends requests on this link, and the other sends responses.
    Hello,
    /// The connecting node opens a control link, for membership and the topology log.
    Control,
    /// The connecting process has no metadata and wants to join the cluster.
    Join,
    /// The connecting node follows the other one, which is the primary of a mirror.
    Follow,
    /// The connecting node relays the connection of a client to another node of a ring.
    Pass,
    /// The connecting node proxies the clients of one of its workers to the primary of a mirror.
    MuxLink,
    /// The connecting node answers the heartbeats of the other one, which is the primary of a mirror.
    Heartbeats,
    /// Accepts the link.
    Welcome,
    /// Refuses the link and closes it.
    Refused(LinkRefusal),
}

/// Why a link is refused.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum LinkRefusal {
    /// The nodes support no common version of the protocol.
    #[error(
        "the nodes have no version of the protocol between nodes in common: upgrade nodes that are older than 0.8.0 \
         to 0.8.0 first, or stop all nodes and start them with one release"
    )]
    Version,
    /// The nodes belong to different clusters.
    #[error("it belongs to another cluster: check --join and --data-dir of both")]
    Cluster,
    /// The cluster has no node with this number, or it is the receiver's own number.
    #[error("the connecting node is no member of the cluster, or has only just joined it")]
    Node,
    /// The node's number is used by another process.
    #[error("the topology log has another incarnation of the connecting node, or not yet this one")]
    OtherProcess,
    /// The certificate that it showed names another node, or may be a client's.
    #[error(
        "its certificate is not valid for it: use one with the node's --id as a DNS name; that of a new node also \
         needs the extendedKeyUsage serverAuth, and must not be from the authority for clients"
    )]
    Certificate,
}

/// Numbers of purposes.
mod purpose {
    pub(super) const HELLO: u8 = 0;
    pub(super) const WELCOME: u8 = 1;
    pub(super) const VERSION: u8 = 2;
    pub(super) const CLUSTER: u8 = 3;
    pub(super) const NODE: u8 = 4;
    pub(super) const LIFE: u8 = 5;
    pub(super) const CONTROL: u8 = 6;
    pub(super) const JOIN: u8 = 7;
    pub(super) const CERTIFICATE: u8 = 8;
    pub(super) const FOLLOW: u8 = 9;
    pub(super) const PASS: u8 = 10;
    pub(super) const MUX_LINK: u8 = 11;
    pub(super) const HEARTBEATS: u8 = 12;
}

/// Encodes an introduction without an extension.
#[must_use]
pub fn encode_handshake(handshake: &Handshake) -> [u8; HANDSHAKE_BYTES] {
    let mut bytes = [0; HANDSHAKE_BYTES];
    bytes[..4].copy_from_slice(&PEER_MAGIC);
    bytes[4] = ProtocolVersions::OWN.newest;
    bytes[5] = match handshake.purpose {
        Purpose::Hello => purpose::HELLO,
        Purpose::Control => purpose::CONTROL,
        Purpose::Join => purpose::JOIN,
        Purpose::Follow => purpose::FOLLOW,
        Purpose::Pass => purpose::PASS,
        Purpose::MuxLink => purpose::MUX_LINK,
        Purpose::Heartbeats => purpose::HEARTBEATS,
        Purpose::Welcome => purpose::WELCOME,
        Purpose::Refused(LinkRefusal::Version) => purpose::VERSION,
        Purpose::Refused(LinkRefusal::Cluster) => purpose::CLUSTER,
        Purpose::Refused(LinkRefusal::Node) => purpose::NODE,
        Purpose::Refused(LinkRefusal::OtherProcess) => purpose::LIFE,
        Purpose::Refused(LinkRefusal::Certificate) => purpose::CERTIFICATE,
    };
    bytes[6..8].copy_from_slice(&handshake.node.0.to_le_bytes());
    bytes[8..16].copy_from_slice(&handshake.cluster.0.to_le_bytes());
    bytes[16..24].copy_from_slice(&handshake.process_id.0.get().to_le_bytes());
    // A node that is too old can read only a refusal that seems to be of its own version.
    let is_for_any = handshake.purpose == Purpose::Refused(LinkRefusal::Version);
    bytes[24] = if is_for_any { 0 } else { handshake.oldest_protocol };
    bytes
}

/// Encodes an introduction with an extension, which is omitted if it is too long.
#[must_use]
pub fn encode_extended(handshake: &Handshake, extension: &[u8]) -> Vec<u8> {
    let mut bytes = encode_handshake(handshake);
    let Ok(length) = u16::try_from(extension.len()) else { return bytes.to_vec() };
    bytes[26..28].copy_from_slice(&length.to_le_bytes());
    [&bytes, extension].concat()
}

/// Length of the extension that follows these bytes; 0 if they are not an introduction, so that no reader waits for
/// one.
#[must_use]
pub fn extension_bytes(bytes: &[u8; HANDSHAKE_BYTES]) -> usize {
    if bytes[..4] == PEER_MAGIC { usize::from(u16::from_le_bytes([bytes[26], bytes[27]])) } else { 0 }
}

/// Decodes an introduction without its extension.
///
/// # Errors
///
/// All errors end the link. For one in [`Field::ProtocolVersion`], send [`LinkRefusal::Version`] first.
pub fn decode_handshake(bytes: &[u8; HANDSHAKE_BYTES]) -> Result<Handshake, ProtocolError> {
    let broken = |field, fault| Err(ProtocolError { field, fault, id: None, ends_connection: true });
    if bytes[..4] != PEER_MAGIC {
        return broken(Field::Magic, Fault::Undefined);
    }
    let is_foreign = bytes[4] < ProtocolVersions::OLDEST_ON_LINKS || bytes[24] > ProtocolVersions::OWN.newest;
    if is_foreign && bytes[5] != purpose::VERSION {
        return broken(Field::ProtocolVersion, Fault::Undefined);
    }
    let purpose = match bytes[5] {
        purpose::HELLO => Purpose::Hello,
        purpose::CONTROL => Purpose::Control,
        purpose::JOIN => Purpose::Join,
        purpose::FOLLOW => Purpose::Follow,
        purpose::PASS => Purpose::Pass,
        purpose::MUX_LINK => Purpose::MuxLink,
        purpose::HEARTBEATS => Purpose::Heartbeats,
        purpose::WELCOME => Purpose::Welcome,
        purpose::VERSION => Purpose::Refused(LinkRefusal::Version),
        purpose::CLUSTER => Purpose::Refused(LinkRefusal::Cluster),
        purpose::NODE => Purpose::Refused(LinkRefusal::Node),
        purpose::LIFE => Purpose::Refused(LinkRefusal::OtherProcess),
        purpose::CERTIFICATE => Purpose::Refused(LinkRefusal::Certificate),
        _ => return broken(Field::Opcode, Fault::Undefined),
    };
    let number = |at: usize| {
        let bytes = bytes[at..].first_chunk().expect("the introduction is longer");
        u64::from_le_bytes(*bytes)
    };
    let Some(process_id) = NonZeroU64::new(number(16)) else {
        return broken(Field::Header, Fault::Undefined);
    };
    Ok(Handshake {
        purpose,
        cluster: ClusterId(number(8)),
        node: NodeNumber(u16::from_le_bytes([bytes[6], bytes[7]])),
        process_id: ProcessId(process_id),
        oldest_protocol: if purpose == Purpose::Refused(LinkRefusal::Version) { 0 } else { bytes[24] },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_introduction_comes_back_as_it_was_and_what_is_none_is_refused() {
        let refusals =
            [LinkRefusal::Version, LinkRefusal::Cluster, LinkRefusal::Node, LinkRefusal::OtherProcess];
        let said = [
            Purpose::Hello,
            Purpose::Control,
            Purpose::Join,
            Purpose::Follow,
            Purpose::Pass,
            Purpose::MuxLink,
            Purpose::Heartbeats,
            Purpose::Welcome,
        ];
        let purposes = said.into_iter().chain(refusals.map(Purpose::Refused));
        for purpose in purposes {
            let handshake = Handshake {
                purpose,
                cluster: ClusterId(0x0102_0304_0506_0708),
                node: NodeNumber(0x1122),
                process_id: ProcessId(NonZeroU64::MAX),
                oldest_protocol: if purpose == Purpose::Refused(LinkRefusal::Version) {
                    0
                } else {
                    ProtocolVersions::OLDEST_ON_LINKS
                },
            };
            let bytes = encode_handshake(&handshake);
            assert_eq!(decode_handshake(&bytes), Ok(handshake));
            for (at, byte, field) in [
                (0, 0, Field::Magic),
                (4, ProtocolVersions::OLDEST_ON_LINKS - 1, Field::ProtocolVersion),
                (24, ProtocolVersions::OWN.newest + 1, Field::ProtocolVersion),
                (5, 99, Field::Opcode),
            ] {
                let mut wrong = bytes;
                wrong[at] = byte;
                if field == Field::ProtocolVersion && purpose == Purpose::Refused(LinkRefusal::Version) {
                    assert_eq!(
                        decode_handshake(&wrong).map(|it| it.purpose),
                        Ok(purpose),
                        "any release reads it"
                    );
                } else {
                    assert_eq!(decode_handshake(&wrong).unwrap_err().field, field);
                }
            }
        }
    }

    #[test]
    fn who_speaks_later_versions_too_is_understood_and_so_is_what_it_adds() {
        let process_id = ProcessId(NonZeroU64::MIN);
        let handshake = Handshake::new(Purpose::Hello, ClusterId(1), NodeNumber(2), process_id);
        let mut later = encode_handshake(&handshake);
        assert_eq!(extension_bytes(&later), 0);
        assert_eq!(extension_bytes(&[b'x'; HANDSHAKE_BYTES]), 0, "no reader waits for more of this");
        later[4] = 99;
        later[26] = 5;
        later[27] = 1;
        later[31] = 77;
        assert_eq!((decode_handshake(&later), extension_bytes(&later)), (Ok(handshake), 261));
    }
}
