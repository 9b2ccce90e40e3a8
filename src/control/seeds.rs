//! Looks for the cluster at the addresses of `--join`, if a node with metadata finds no other node at the known
//! addresses.
//!
//! Invariant: this happens only while the node is not in the log and knows no leader. Names are resolved again each
//! time, on a separate thread, because all nodes may have moved. A node that answers only sends the addresses of all
//! nodes, to which the control links then connect.

use std::cell::Cell;
use std::net::{SocketAddr, ToSocketAddrs};
use std::time::Duration;

use mio::Token;

use crate::core::Core;
use annulus_core::types::Timestamp;
use annulus_link::{Link, LinkEvent};
use annulus_machine::sockets::{Event, Registry};
use annulus_machine::threads::{self, JoinHandle};
use annulus_protocol::codec::handshake::{Handshake, Purpose, encode_extended};
use annulus_protocol::tls::Principal;

/// Interval at which a node that finds no other resolves the names in `--join` again.
const SEED_INTERVAL: Duration = Duration::from_secs(2);

/// Maximum number of resolved addresses that are tried.
const SEEDS_MAX: usize = 64;

/// The first token of these links, above those of links to joining processes.
pub(super) const SEEDS: usize = 1 << 34;

/// The state of the search.
pub(super) struct Seeds {
    /// The host names and ports of `--join`.
    names: Vec<String>,
    lookup: Option<JoinHandle<Vec<SocketAddr>>>,
    lookup_at: Timestamp,
    links: Vec<Link>,
}

impl Seeds {
    pub(super) fn new(names: Vec<String>) -> Self {
        Self { names, lookup: None, lookup_at: Timestamp::default(), links: Vec::new() }
    }

    /// Records an I/O event.
    pub(super) fn on_event(&mut self, token: usize, event: &Event) {
        if let Some(link) = self.links.get_mut(token - SEEDS) {
            link.on_event(event);
        }
    }

    /// Tries the addresses if no other node can be found otherwise.
    pub(super) fn poll(&mut self, now: Timestamp, registry: &Registry, core: &mut Core) {
        let lost = !core.admitted && core.log.leadership().leader.is_none();
        if self.names.is_empty() || !lost {
            return self.links.clear();
        }
        self.look_up(now);
        let own = Handshake { purpose: Purpose::Control, ..core.cluster.own };
        for link in &mut self.links {
            let met = Cell::new(None);
            let expects = |theirs: &Handshake, principal: &Principal| {
                met.set(Some(theirs.node));
                core.cluster.accept_control(theirs, principal)
            };
            let introduce = || encode_extended(&own, &core.lines.addresses());
            if link.poll(now, registry, &core.cluster.identity, introduce, expects) == LinkEvent::Up {
                let here = met.get().map(|node| (node, link.current_address()));
                for address in here.into_iter().chain(link.take_addresses()) {
                    core.lines.learn(address);
                }
            }
        }
        // A node that has answered has sent all that is needed.
        self.links.retain(|link| !link.is_up());
    }

    /// Resolves the names from time to time.
    fn look_up(&mut self, now: Timestamp) {
        if let Some(lookup) = self.lookup.take_if(|lookup| lookup.is_finished()) {
            let addresses = lookup.join().unwrap_or_default();
            let link = |(place, address)| Link::new(address, Token(SEEDS + place), false);
            self.links = addresses.into_iter().take(SEEDS_MAX).enumerate().map(link).collect();
        }
        if self.lookup.is_none() && now >= self.lookup_at {
            self.lookup_at = now.after(SEED_INTERVAL);
            let names = self.names.clone();
            let addresses = move || names.iter().flat_map(|name| resolve(name)).collect();
            // If no thread can be started now, the next attempt may succeed.
            self.lookup = threads::spawn("names", addresses).ok();
        }
    }
}

/// All addresses of a host and port; empty if the name is unknown.
pub(super) fn resolve(name: &str) -> Vec<SocketAddr> {
    name.to_socket_addrs().map(Iterator::collect).unwrap_or_default()
}
