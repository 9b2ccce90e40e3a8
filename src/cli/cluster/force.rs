//! Makes the last node of a cluster a new one, after a majority of the voters was lost for good.
//!
//! Invariant: the node is stopped, and nothing is changed before the operator has confirmed it. No other node is asked.

use std::hash::{BuildHasher, Hasher, RandomState};
use std::io::{self, Write};
use std::path::Path;
use std::process::ExitCode;

use serde_json::json;

use crate::output::{CliError, print};
use annulus_core::types::ClusterId;
use annulus_protocol::message::consensus::Metadata;
use annulus_server::force_new_cluster;

/// The answer that confirms it.
const CONFIRMATION: &str = "yes";

pub(super) fn new_cluster(directory: &Path, confirmed: bool, json: bool) -> Result<ExitCode, CliError> {
    // Random, and not 0.
    let id = ClusterId(RandomState::new().build_hasher().finish() | 1);
    let confirm = |before: &Metadata| if confirmed { Ok(()) } else { ask(before) };
    let metadata = force_new_cluster(directory, id, confirm);
    let metadata = metadata.map_err(|error| CliError::NotDone(error.to_string()))?;
    let name = metadata.name.to_string();
    let id = format!("{:016x}", id.0);
    print(json, &json!({ "node": name, "cluster": id }), || {
        format!(
            "{name} is the only member of the new cluster {id}: start it as before, then let other nodes join it, \
             each with an empty --data-dir"
        )
    })
}

/// Says what will be lost, and waits for the confirmation.
fn ask(before: &Metadata) -> io::Result<()> {
    let topology = before.persistent_state.latest_topology();
    let others = topology.nodes.iter().filter(|(number, _)| **number != before.number);
    let others: Vec<String> = others.map(|(_, node)| node.name.to_string()).collect();
    eprintln!(
        "This makes {} the only member of a new cluster.\n\
         - Keys are lost, except those that this node has saved, if its durability is not none. Rescue those \
         of all survivors first: see \"When most of the voters are lost for good\" in the guide.\n\
         - Settings and users stay, but for changes that had not reached this node.\n\
         - The others ({}) cannot come back with their metadata. If one of them still runs, clients may use both \
         clusters: stop it first.",
        before.name,
        others.join(", ")
    );
    eprint!("Type {CONFIRMATION} to continue: ");
    io::stderr().flush()?;
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    let refused = || io::Error::other(format!("the answer was not {CONFIRMATION}; --yes answers it"));
    if answer.trim() == CONFIRMATION { Ok(()) } else { Err(refused()) }
}
