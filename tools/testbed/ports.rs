//! Finds free ports on loopback for servers that are yet to start.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::ops::RangeInclusive;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Ports outside the range for outgoing connections, so that none is taken meanwhile.
const PORTS: RangeInclusive<u16> = 10_240..=32_000;

/// This number of unused loopback addresses. A process gets a port again only after it has tried all others, so its
/// threads do not get the port of a server that is yet to start, or to restart.
///
/// # Errors
/// If the system has none.
pub fn free_addresses(count: usize) -> io::Result<Vec<SocketAddr>> {
    // Each process begins elsewhere.
    static TRIED: LazyLock<AtomicUsize> = LazyLock::new(|| fastrand::usize(..PORTS.len()).into());
    let next = || PORTS.start() + (TRIED.fetch_add(1, Ordering::Relaxed) % PORTS.len()) as u16;
    let tried = PORTS.map(|_| SocketAddr::from((Ipv4Addr::LOCALHOST, next())));
    let free: Vec<_> = tried.filter(|address| TcpListener::bind(address).is_ok()).take(count).collect();
    if free.len() < count {
        return Err(io::ErrorKind::AddrInUse.into());
    }
    Ok(free)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::free_addresses;

    #[test]
    fn a_port_that_nobody_listens_on_yet_is_not_given_out_again() {
        let given: BTreeSet<_> = (0..500).flat_map(|_| free_addresses(2).unwrap()).collect();
        assert_eq!(given.len(), 1000);
    }
}
