//! The primaries of a Redis Cluster and their slots, for `--cluster`.
//!
//! Invariant: the primaries are those of the run's start. Slots may move between them.

use std::net::ToSocketAddrs;

use crate::load::routes::Route;
use crate::resp::{Connection, Reply};
use crate::targets::{Login, Target};
use annulus_protocol::codec::resp::slot::SLOTS;
use annulus_protocol::message::address::Address;

/// The owner of each slot.
#[derive(Clone)]
pub(crate) struct Shards {
    /// The primaries, as MOVED names them.
    names: Vec<String>,
    /// Positions among those.
    owners: Vec<usize>,
    /// The route of each command of the load, and then that of its preload.
    pub(crate) routes: Vec<Option<Route>>,
}

impl Shards {
    /// Asks a node, and returns the primaries too.
    pub(crate) fn ask(node: &Target, login: &Login) -> Result<(Self, Vec<Target>), String> {
        let failed = |why: &dyn std::fmt::Display| format!("--cluster: {}: {why}", node.name);
        let asked =
            Connection::open(node.address, login).and_then(|mut it| it.call(&[vec!["CLUSTER", "SLOTS"]]));
        let ranges = match asked.map_err(|error| failed(&error))?.remove(0) {
            Reply::Array(ranges) if !ranges.is_empty() => ranges,
            Reply::Error(error) => return Err(failed(&error.escape_debug())),
            _ => return Err(failed(&"it knows no slots")),
        };
        let mut shards = Self { names: Vec::new(), owners: vec![0; SLOTS as usize], routes: Vec::new() };
        let mut targets = Vec::new();
        for range in &ranges {
            let added = shards.add(range, node, &mut targets);
            added.ok_or_else(|| {
                failed(&"its reply to CLUSTER SLOTS names a primary without a usable address")
            })?;
        }
        Ok((shards, targets))
    }

    fn add(&mut self, range: &Reply, asked: &Target, targets: &mut Vec<Target>) -> Option<()> {
        let Reply::Array(range) = range else { return None };
        let [first, last, Reply::Array(primary), ..] = &range[..] else { return None };
        let host = primary.first()?.text();
        let port = primary.get(1)?.text().parse::<u16>().ok()?;
        let name = format!("{host}:{port}");
        if !self.names.contains(&name) {
            let address = match asked.address {
                // A node that does not know its own host leaves it empty.
                Address::Tcp(address) if host.is_empty() => (address.ip(), port).into(),
                _ => (host, port).to_socket_addrs().ok()?.next()?,
            };
            targets.push(Target {
                name: address.to_string(),
                host: host.to_owned(),
                address: Address::Tcp(address),
            });
            self.names.push(name.clone());
        }
        let owner = self.names.iter().position(|known| *known == name)?;
        self.owners.get_mut(first.text().parse().ok()?..=last.text().parse().ok()?)?.fill(owner);
        Some(())
    }

    /// Number of primaries.
    pub(crate) const fn count(&self) -> usize {
        self.names.len()
    }

    pub(crate) fn owner(&self, slot: u16) -> usize {
        self.owners[usize::from(slot)]
    }

    /// Learns from an error reply, and returns the primary that it names if it is MOVED.
    pub(crate) fn follow(&mut self, error: &str) -> Option<usize> {
        let (slot, name) = error.strip_prefix("-MOVED ")?.split_once(' ')?;
        let owner = self.names.iter().position(|known| known == name)?;
        *self.owners.get_mut(slot.parse::<usize>().ok()?)? = owner;
        Some(owner)
    }
}
