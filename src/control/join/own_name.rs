//! Corrects the address of this machine's own name.
//!
//! Invariant: only names are corrected, never addresses that an operator has written. Debian and Ubuntu put the name of
//! a machine into `/etc/hosts` as 127.0.1.1, and other systems as 127.0.0.1. Other machines cannot connect to that
//! address, and a node that listens on its network address does not answer there.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use annulus_protocol::message::endpoint::Endpoint;

/// The address that Debian gives the name of the machine.
const DEBIAN: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 1, 1));

/// Whether `name` has resolved to `resolved` only because it is the name of the machine whose real address is `real`.
pub(super) fn stands_for(name: &Endpoint, resolved: IpAddr, real: IpAddr) -> bool {
    let is_misleading = resolved == DEBIAN || resolved.is_loopback() && !real.is_loopback();
    name.ip().is_none() && name.host() != "localhost" && is_misleading
}

/// The address to advertise for `name`, which has resolved to `resolved`. If the node listens on all addresses, the
/// real one is that from which this machine reaches one of `others`.
pub(crate) fn advertised(
    name: &Endpoint,
    resolved: SocketAddr,
    listening: IpAddr,
    others: impl Iterator<Item = SocketAddr>,
) -> SocketAddr {
    if !resolved.ip().is_loopback() || name.ip().is_some() || name.host() == "localhost" {
        return resolved;
    }
    let is_elsewhere = |other: &SocketAddr| other.ip() != resolved.ip();
    let is_heard = |source: &IpAddr| source.is_ipv4() || listening.is_ipv6();
    let real = match listening.is_unspecified() {
        true => others.filter(is_elsewhere).filter_map(source_towards).find(is_heard),
        false => Some(listening),
    };
    match real {
        Some(real) if real != resolved.ip() && stands_for(name, resolved.ip(), real) => {
            tracing::info!(
                "--peer-advertise {name} is {} on this machine: advertising {real}",
                resolved.ip()
            );
            SocketAddr::new(real, resolved.port())
        }
        Some(_) => resolved,
        None => {
            tracing::warn!(
                "--peer-advertise {name} is {resolved} on this machine, where nodes of other machines cannot connect: \
                 give the address instead of the name, or correct /etc/hosts"
            );
            resolved
        }
    }
}

/// The local address that the routing table chooses for packets to `other`. Nothing is sent.
fn source_towards(other: SocketAddr) -> Option<IpAddr> {
    let any: IpAddr =
        if other.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect(other).ok()?;
    Some(socket.local_addr().ok()?.ip())
}
