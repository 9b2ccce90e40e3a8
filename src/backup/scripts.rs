//! The loaded scripts in a backup: reads them from a cluster, and loads them into one.
//!
//! Invariant: a script is known by its source, so loading one again changes nothing. Scripts that were only evaluated
//! are left out, because their clients send the source.
#![expect(clippy::disallowed_methods, reason = "a node gets a limited real time to store a script")]

use std::collections::BTreeSet;
use std::time::Duration;

use super::commands::Commands;
use super::libraries::SavedLibrary;
use super::members::{Members, at_once};
use annulus_client::{ClusterClient, CommandReply, Error};
use annulus_core::space::Space;
use annulus_protocol::message::description::Cluster;

/// A node that is still storing a script is asked so often, with this pause.
const TRIES_MAX: usize = 10;
const PAUSE: Duration = Duration::from_millis(50);

/// The sources of the scripts that a node has stored; `None` if it does not tell them to this user.
fn stored_scripts(mut call: impl FnMut(&[&[u8]]) -> Result<CommandReply, Error>) -> Option<Vec<Vec<u8>>> {
    let mut sources = Vec::new();
    for _ in 0..TRIES_MAX {
        let reply =
            call(&[b"CAPTURE", b"SCRIPTS"]).ok().filter(|it| !matches!(it, CommandReply::Error(_)))?;
        let items = || reply.items().iter();
        sources.extend(items().filter(|it| **it != CommandReply::Null).map(|source| source.bytes().to_vec()));
        if items().all(|it| *it != CommandReply::Null) {
            break;
        }
        std::thread::sleep(PAUSE); // No event tells that a lock is resolved.
    }
    Some(sources)
}

/// The scripts of all nodes that tell them; `None` if the first one does not. A node of a ring has only some.
pub fn read_scripts(client: &ClusterClient, cluster: Option<&Cluster>) -> Option<Vec<SavedLibrary>> {
    let mut commands = Commands::beside(client);
    let mut all = vec![stored_scripts(|words| commands.call(Space::DEFAULT, words.into()).reply)?];
    if let Some(ring) = cluster.filter(|cluster| cluster.mirror.is_none()) {
        let members = Members::of(ring, client);
        let read =
            |node| members.connect(node).and_then(|mut member| stored_scripts(|words| member.call(words)));
        all.extend(at_once(ring.nodes.iter().filter(|node| node.is_alive()), read).into_iter().flatten());
    }
    Some(all.into_iter().flatten().collect::<BTreeSet<_>>().into_iter().map(SavedLibrary).collect())
}

/// Loads scripts into a cluster, until one is refused.
pub fn restore_scripts(client: &ClusterClient, scripts: &[SavedLibrary]) -> Result<(), Error> {
    let mut commands = Commands::beside(client);
    let load =
        |script: &SavedLibrary| commands.call(Space::DEFAULT, vec![b"SCRIPT", b"LOAD", &script.0]).reply;
    scripts.iter().map(load).try_for_each(|reply| reply.map(drop))
}
