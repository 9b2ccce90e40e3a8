//! Keeps the host by which a server was named beside its address, because TLS checks the host after the lookup.
//!
//! Invariant: a host comes from the user, or from a server whose own certificate was checked; never from a lookup.

use std::fmt;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV4, SocketAddrV6, ToSocketAddrs};

use annulus_protocol::message::address::Address;
use annulus_protocol::message::description::ClusterNode;
use annulus_protocol::message::endpoint::Endpoint;

/// An address that tells its host, which the certificate of a server with TLS must have.
///
/// All types of the standard library that implement [`ToSocketAddrs`] implement this trait too.
pub trait HostAndPort: ToSocketAddrs {
    /// The host as it was written, without the port; `None` if the type holds only IP addresses.
    fn host(&self) -> Option<&str>;
}

impl HostAndPort for str {
    fn host(&self) -> Option<&str> {
        let is_address = self.parse::<SocketAddr>().is_ok();
        self.rsplit_once(':').filter(|_| !is_address).map(|(host, _)| host)
    }
}

impl HostAndPort for String {
    fn host(&self) -> Option<&str> {
        self.as_str().host()
    }
}

impl HostAndPort for (&str, u16) {
    fn host(&self) -> Option<&str> {
        Some(self.0)
    }
}

impl HostAndPort for (String, u16) {
    fn host(&self) -> Option<&str> {
        Some(&self.0)
    }
}

impl HostAndPort for Endpoint {
    fn host(&self) -> Option<&str> {
        Some(Self::host(self))
    }
}

impl<T: HostAndPort + ?Sized> HostAndPort for &T {
    fn host(&self) -> Option<&str> {
        T::host(self)
    }
}

macro_rules! without_host {
    ($($addresses:ty),*) => {$(
        impl HostAndPort for $addresses {
            fn host(&self) -> Option<&str> {
                None
            }
        }
    )*};
}

without_host!(SocketAddr, SocketAddrV4, SocketAddrV6, &[SocketAddr]);
without_host!((IpAddr, u16), (Ipv4Addr, u16), (Ipv6Addr, u16));

/// Where a server is, and who it must be.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct NamedAddress {
    /// Where to connect.
    pub address: Address,
    /// The certificate of the server must have one of these names or IP addresses. A Unix socket has none.
    pub hosts: Vec<String>,
}

impl NamedAddress {
    /// Looks up the addresses of a host; this blocks.
    ///
    /// # Errors
    /// The name cannot be resolved.
    pub fn resolve(place: impl HostAndPort) -> io::Result<Vec<Self>> {
        let named = |address: SocketAddr| match place.host() {
            Some(host) => Self { address: address.into(), hosts: vec![host.to_owned()] },
            None => Address::Tcp(address).into(),
        };
        Ok(place.to_socket_addrs()?.map(named).collect())
    }

    /// The addresses of a node that a cluster has described; none if its name cannot be resolved. Its certificate may
    /// also have its id, by which the other nodes recognize it, because a node often advertises a bare IP address.
    #[must_use]
    pub fn of_node(node: &ClusterNode, uses_tls: bool) -> Vec<Self> {
        let found = Self::resolve(node.address_for(uses_tls)).unwrap_or_default();
        found.into_iter().map(|address| address.or_hosts(std::slice::from_ref(&node.name))).collect()
    }

    /// Accepts a certificate with one of these hosts too.
    #[must_use]
    pub fn or_hosts(mut self, hosts: &[String]) -> Self {
        for host in hosts {
            if !self.hosts.contains(host) {
                self.hosts.push(host.clone());
            }
        }
        self
    }
}

/// The host of a bare address is its IP address.
impl From<Address> for NamedAddress {
    fn from(address: Address) -> Self {
        match address {
            Address::Tcp(tcp) => Self { address, hosts: vec![tcp.ip().to_canonical().to_string()] },
            Address::Unix(_) => Self { address, hosts: Vec::new() },
        }
    }
}

impl fmt::Display for NamedAddress {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.address, out)
    }
}
