//! The loaded scripts in a backup: reads them from a cluster, and loads them into one.
//!
//! Invariant: a script is known by its source, so loading one again changes nothing. Scripts that were only evaluated
//! are left out, because their clients send the source.
#![expect(clippy::disallowed_methods, reason = "a node gets a limited real time to store a script")]

use std::collections::BTreeSet;
use std::net::ToSocketAddrs;
use std::time::Duration;

use super::commands::Commands;
use super::libraries::SavedLibrary;
use crate::client::{ClusterClient, CommandReply, Error};
use crate::message::Refusal;
use crate::message::address::Address;
use crate::message::description::Cluster;
use crate::space::Space;

/// A node that is still storing a script is asked so often, with this pause.
const TRIES_MAX: usize = 10;
const PAUSE: Duration = Duration::from_millis(50);

/// The sources of the scripts that a node has stored, or none if it does not tell them; `None` if the user
/// may not read them.
fn stored_scripts(commands: &mut Commands) -> Option<Vec<Vec<u8>>> {
    let mut sources = Vec::new();
    for _ in 0..TRIES_MAX {
        let reply = commands.call(Space::DEFAULT, vec![b"CAPTURE", b"SCRIPTS"]).reply;
        if let Err(Error::Refused { reason: Refusal::NotPermitted, .. }) = reply {
            return None;
        }
        let items = || reply.iter().flat_map(CommandReply::items);
        sources.extend(items().filter(|it| **it != CommandReply::Null).map(|source| source.bytes().to_vec()));
        if items().all(|it| *it != CommandReply::Null) {
            break;
        }
        std::thread::sleep(PAUSE); // No event tells that a lock is resolved.
    }
    Some(sources)
}

/// The scripts of all nodes that tell them; `None` if the user may not read them. A node of a ring has only some.
pub(crate) fn read_scripts(client: &ClusterClient, cluster: Option<&Cluster>) -> Option<Vec<SavedLibrary>> {
    let (commands, ring) = (Commands::beside(client), cluster.filter(|cluster| cluster.mirror.is_none()));
    let nodes = ring.iter().flat_map(|ring| &ring.nodes).filter(|node| node.is_alive());
    let uses_tls = client.addresses_and_options().1.uses_tls();
    let addresses = nodes.filter_map(|node| node.address_for(uses_tls).to_socket_addrs().ok()?.next());
    let mut all: Vec<_> = addresses.map(|address| commands.only(Address::Tcp(address))).collect();
    all.push(commands);
    let sources: Vec<_> = all.iter_mut().map(stored_scripts).collect::<Option<_>>()?;
    Some(sources.into_iter().flatten().collect::<BTreeSet<_>>().into_iter().map(SavedLibrary).collect())
}

/// Loads scripts into a cluster, until one is refused.
pub(crate) fn restore_scripts(client: &ClusterClient, scripts: &[SavedLibrary]) -> Result<(), Error> {
    let mut commands = Commands::beside(client);
    let load =
        |script: &SavedLibrary| commands.call(Space::DEFAULT, vec![b"SCRIPT", b"LOAD", &script.0]).reply;
    scripts.iter().map(load).try_for_each(|reply| reply.map(drop))
}
