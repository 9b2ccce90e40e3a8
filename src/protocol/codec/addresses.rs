//! Encodes node addresses in the extension of a control link's handshake. A node whose address differs from the
//! topology log is found through any node that it connects to.
//!
//! Invariant: each record contains its length. Decoding skips unknown records and stops at a truncated one. An address
//! is unverified: the node connects to it, and the other end identifies itself. A joining process gets no addresses,
//! but a record that tells whether the cluster is a mirror.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use crate::message::topology::ClusterLayout;
use annulus_core::types::NodeNumber;

/// A node and its address for other nodes.
pub type NodeAddress = (NodeNumber, SocketAddr);

/// Record kinds.
mod kind {
    pub(super) const IPV4: u8 = 4;
    pub(super) const IPV6: u8 = 6;
    pub(super) const MIRROR: u8 = 16;
}

/// The extension that tells a joining process the layout. That of a ring is empty, as in releases without mirrors.
#[must_use]
pub const fn encode_layout(layout: ClusterLayout) -> &'static [u8] {
    match layout {
        ClusterLayout::Ring => &[],
        ClusterLayout::Mirror => &[kind::MIRROR, 0],
    }
}

/// The layout that such an extension tells.
#[must_use]
pub fn decode_layout(extension: &[u8]) -> ClusterLayout {
    let is_mirror = records(extension).any(|(kind, _)| kind == kind::MIRROR);
    if is_mirror { ClusterLayout::Mirror } else { ClusterLayout::Ring }
}

/// Appends an address record.
pub fn encode_address((node, address): NodeAddress, out: &mut Vec<u8>) {
    let mut record = |kind, ip: &[u8]| {
        out.extend_from_slice(&[kind, 4 + ip.len() as u8]);
        out.extend_from_slice(&node.0.to_le_bytes());
        out.extend_from_slice(&address.port().to_le_bytes());
        out.extend_from_slice(ip);
    };
    match address.ip() {
        IpAddr::V4(ip) => record(kind::IPV4, &ip.octets()),
        IpAddr::V6(ip) => record(kind::IPV6, &ip.octets()),
    }
}

/// Decodes the addresses in an extension.
pub fn decode_addresses(extension: &[u8]) -> impl Iterator<Item = NodeAddress> {
    records(extension).filter_map(|(kind, record)| decode_record(kind, record))
}

/// The kind and the content of each record.
fn records(extension: &[u8]) -> impl Iterator<Item = (u8, &[u8])> {
    let mut rest = extension;
    std::iter::from_fn(move || {
        let (head, body) = rest.split_first_chunk::<2>()?;
        let (record, others) = body.split_at_checked(usize::from(head[1]))?;
        rest = others;
        Some((head[0], record))
    })
}

fn decode_record(kind: u8, record: &[u8]) -> Option<NodeAddress> {
    let ([node_low, node_high, port_low, port_high], ip) = record.split_first_chunk::<4>()?;
    let ip = match kind {
        kind::IPV4 => IpAddr::V4(Ipv4Addr::from(<[u8; 4]>::try_from(ip).ok()?)),
        kind::IPV6 => IpAddr::V6(Ipv6Addr::from(<[u8; 16]>::try_from(ip).ok()?)),
        _ => return None,
    };
    let node = NodeNumber(u16::from_le_bytes([*node_low, *node_high]));
    Some((node, SocketAddr::new(ip, u16::from_le_bytes([*port_low, *port_high]))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_come_back_and_other_records_are_passed_over() {
        let addresses = ["10.1.2.3:7500", "[2001:db8::7]:65535"].map(|text| text.parse().unwrap());
        let addresses = [(NodeNumber(1), addresses[0]), (NodeNumber(0x1234), addresses[1])];
        let mut bytes = Vec::new();
        encode_address(addresses[0], &mut bytes);
        assert_eq!(bytes, [4, 8, 1, 0, 0x4C, 0x1D, 10, 1, 2, 3]);
        // A record of a later version, an address that is too short, and a truncated record.
        bytes.extend([99, 3, 1, 2, 3, 4, 7, 1, 0, 0, 0, 1, 2, 3]);
        encode_address(addresses[1], &mut bytes);
        bytes.extend([6, 20, 1, 0]);
        assert_eq!(decode_addresses(&bytes).collect::<Vec<_>>(), addresses);
        assert_eq!(decode_layout(&bytes), ClusterLayout::Ring);
        assert_eq!(encode_layout(ClusterLayout::Mirror), [16, 0]);
        assert_eq!(decode_layout(&[99, 1, 16, 16, 0]), ClusterLayout::Mirror);
    }
}
