//! The file `ended` in the directory of a node that must not run again, which says why.
//!
//! Invariant: the file names the cluster and the node, and means nothing beside the metadata of any other: a process
//! that was replaced may write it into a path that its replacement uses already. It is one line of text: the version of
//! its format, the cluster, the node's number, and the reason.

use std::io::{self, Read, Write};
use std::net::SocketAddr;
use std::path::Path;

use annulus_machine::files::{open_private, sync_data, sync_path};
use annulus_protocol::message::consensus::Metadata;
use annulus_protocol::message::topology::Name;

const FILE: &str = "ended";
const FORMAT: u8 = 1;
/// The longest line is far shorter.
const BYTES_MAX: u64 = 256;

/// Why a node has no place.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Reason {
    /// It has handed its keys over.
    Left,
    /// Its cluster does not have it any more.
    Removed,
    /// It has created a cluster although another one, with a member at this address, has a node at its own.
    SecondCluster(SocketAddr),
}

impl Reason {
    /// Says what has happened to the node with this name and directory, and what to do.
    pub(crate) fn explain(self, name: &Name, directory: &Path) -> String {
        let mark = directory.join(FILE);
        let directory = directory.display();
        let anew = format!("disable its service, or empty {directory} to let it join as a new node");
        match self {
            Self::Left => format!("this node has left its cluster, and other nodes own its keys: {anew}"),
            Self::Removed => format!(
                "this node has no place in its cluster any more: it has left, or was removed or replaced; {anew}"
            ),
            Self::SecondCluster(member) => format!(
                "this node has created a second cluster: the cluster of the node at {member} has a member at this \
                 node's address, whose directory was probably lost. To return to that cluster, move {directory} aside \
                 and start with --join {member} --replace --confirm-stopped {name}. To keep the new cluster instead, \
                 stop the nodes of the old one and remove {}",
                mark.display()
            ),
        }
    }
}

fn subject(metadata: &Metadata) -> String {
    format!("{FORMAT} {:016x} {} ", metadata.persistent_state.snapshot.topology.cluster.0, metadata.number.0)
}

/// Records why the node of this metadata ends.
pub(super) fn write(directory: &Path, metadata: &Metadata, reason: Reason) -> io::Result<()> {
    let reason = match reason {
        Reason::Left => "left".to_owned(),
        Reason::Removed => "removed".to_owned(),
        Reason::SecondCluster(member) => format!("second-cluster {member}"),
    };
    let mut file = open_private(&directory.join(FILE), true)?;
    file.set_len(0)?;
    file.write_all(format!("{}{reason}\n", subject(metadata)).as_bytes())?;
    sync_data(&file)?;
    sync_path(directory)
}

/// Why the node of this metadata has ended for good, if it has. Without a readable file the node starts, and learns the
/// reason from the other nodes again.
pub(crate) fn read(directory: &Path, metadata: &Metadata) -> Option<Reason> {
    let line = io::read_to_string(open_private(&directory.join(FILE), false).ok()?.take(BYTES_MAX)).ok()?;
    match line.strip_prefix(&subject(metadata))?.strip_suffix('\n')? {
        "left" => Some(Reason::Left),
        "removed" => Some(Reason::Removed),
        other => other.strip_prefix("second-cluster ")?.parse().ok().map(Reason::SecondCluster),
    }
}
