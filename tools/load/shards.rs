//! The primaries of a Redis Cluster and their slots, for `--cluster`.
//!
//! Invariant: the shards are those of the run's start. Slots may move between them.

use std::sync::Arc;

use crate::load::routes::Route;
use crate::load::successors::{Role, Successors};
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
    pub(crate) successors: Arc<Successors>,
}

/// Where MOVED sends a request.
#[derive(Clone, Copy)]
pub(crate) enum Moved {
    /// To the primary of this shard.
    To(usize),
    /// To a node that has taken over from the one that was asked, as far as is known.
    ToSuccessor,
}

/// What a reply to CLUSTER SLOTS says.
struct Slots {
    names: Vec<String>,
    owners: Vec<usize>,
    primaries: Vec<Target>,
    replicas: Vec<Target>,
}

impl Slots {
    fn add(&mut self, range: &Reply, asked: &Target) -> Option<()> {
        let Reply::Array(range) = range else { return None };
        let [first, last, primary, replicas @ ..] = &range[..] else { return None };
        let (host, port) = place(primary)?;
        let name = format!("{host}:{port}");
        if !self.names.contains(&name) {
            self.primaries.push(target(primary, asked)?);
            self.replicas.extend(replicas.iter().filter_map(|replica| target(replica, asked)));
            self.names.push(name.clone());
        }
        let owner = self.names.iter().position(|known| *known == name)?;
        self.owners.get_mut(first.text().parse().ok()?..=last.text().parse().ok()?)?.fill(owner);
        Some(())
    }
}

/// The host and the port of a node in that reply.
fn place(node: &Reply) -> Option<(&str, u16)> {
    let Reply::Array(node) = node else { return None };
    Some((node.first()?.text(), node.get(1)?.text().parse().ok()?))
}

fn target(node: &Reply, asked: &Target) -> Option<Target> {
    let (host, port) = place(node)?;
    match asked.address {
        // A node that does not know its own host leaves it empty.
        Address::Tcp(address) if host.is_empty() => asked.beside(&address.ip().to_string(), port).ok(),
        _ => asked.beside(host, port).ok(),
    }
}

impl Shards {
    /// Asks a node, and returns the primaries too.
    pub(crate) fn ask(node: &Target, login: &Login) -> Result<(Self, Vec<Target>), String> {
        let failed = |why: &dyn std::fmt::Display| format!("--cluster: {}: {why}", node.name);
        let asked = Connection::open(node.address, &login.to(node))
            .and_then(|mut it| it.call(&[vec!["CLUSTER", "SLOTS"]]));
        let ranges = match asked.map_err(|error| failed(&error))?.remove(0) {
            Reply::Array(ranges) if !ranges.is_empty() => ranges,
            Reply::Error(error) => return Err(failed(&error.escape_debug())),
            _ => return Err(failed(&"it knows no slots")),
        };
        let owners = vec![0; SLOTS as usize];
        let mut slots = Slots { names: Vec::new(), owners, primaries: Vec::new(), replicas: Vec::new() };
        for range in &ranges {
            slots.add(range, node).ok_or_else(|| {
                failed(&"its reply to CLUSTER SLOTS names a primary without a usable address")
            })?;
        }
        let Slots { names, owners, primaries, replicas } = slots;
        let nodes = [&primaries[..], &replicas].concat();
        let successors = Successors::new(login.clone(), owners.clone(), &names, nodes).into();
        Ok((Self { names, owners, routes: Vec::new(), successors }, primaries))
    }

    pub(crate) fn names(&self) -> &[String] {
        &self.names
    }

    /// Number of primaries.
    pub(crate) const fn count(&self) -> usize {
        self.names.len()
    }

    pub(crate) fn owner(&self, slot: u16) -> usize {
        self.owners[usize::from(slot)]
    }

    /// Learns from an error reply of the shard `asked`, and returns where it sends its request if it is a MOVED that
    /// can be followed. Only a run that `keeps_going` follows a failover.
    pub(crate) fn follow(&mut self, error: &str, asked: usize, keeps_going: bool) -> Option<Moved> {
        let (slot, name) = error.strip_prefix("-MOVED ")?.split_once(' ')?;
        let owner = if keeps_going {
            match self.successors.role(name) {
                Role::PrimaryOf(shard) if shard != asked => shard,
                Role::PrimaryOf(_) | Role::Unknown => return Some(Moved::ToSuccessor),
                Role::OtherPrimary => return None,
            }
        } else {
            self.names.iter().position(|known| known == name)?
        };
        *self.owners.get_mut(slot.parse::<usize>().ok()?)? = owner;
        Some(Moved::To(owner))
    }
}
