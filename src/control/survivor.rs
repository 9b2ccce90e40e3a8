//! Continues without a node that an operator has declared stopped for good, even if this node has just restarted too;
//! and, after the loss of a majority, makes a stopped node a new cluster.
//!
//! Invariant: the replacement was started with `--replace --confirm-stopped`, and the old node is unreachable. This
//! node does not wait for its clock. If the old node was the only voter of two, and no leader has been known for a
//! while, this node votes alone from then on; its new state is on disk before it becomes leader. A new cluster is made
//! only of metadata that no process uses, and after a confirmation.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::time::Duration;

use crate::core::Core;
use crate::file::{MetadataFile, MetadataFileError};
use crate::joining_processes::JoiningProcesses;
use annulus_cluster::membership::Liveness;
use annulus_core::types::{ClusterId, NodeNumber, Timestamp};
use annulus_machine::files::VALUES;
use annulus_protocol::message::consensus::Metadata;
use annulus_protocol::message::topology::TopologyChange;

/// Minimum time without a leader before a node may continue without the only voter.
const LEADERLESS_MIN: Duration = Duration::from_secs(2);

/// Why a node was not made a new cluster. Nothing was changed, unless it could not be written.
#[derive(Debug, thiserror::Error)]
pub enum NewClusterError {
    /// There is no metadata.
    #[error("{0} has no metadata of a node: give the --data-dir of a node that has belonged to the cluster")]
    NoMetadata(String),
    /// The metadata cannot be used.
    #[error(transparent)]
    File(#[from] MetadataFileError),
    /// The node has no number, because the old cluster had not admitted it.
    #[error("{0} was not a member of its cluster yet: start it with an empty --data-dir instead")]
    NotAMember(String),
    /// It was not confirmed.
    #[error("nothing was changed: {0}")]
    NotConfirmed(io::Error),
    /// The metadata cannot be written.
    #[error("cannot write the metadata: {0}")]
    Write(io::Error),
}

/// Makes the stopped node with its metadata in `directory` the only member of the new cluster `cluster`, if `confirm`
/// agrees, which gets the present metadata; returns the new ones.
///
/// # Errors
/// [`NewClusterError`].
pub fn force_new_cluster(
    directory: &Path,
    cluster: ClusterId,
    confirm: impl FnOnce(&Metadata) -> io::Result<()>,
) -> Result<Metadata, NewClusterError> {
    let nothing = || NewClusterError::NoMetadata(directory.display().to_string());
    if !directory.is_dir() {
        return Err(nothing());
    }
    let (mut file, found) = MetadataFile::open(directory)?;
    let before = found.ok_or_else(nothing)?;
    let alone = before.alone_in(cluster, directory.join(VALUES).exists());
    let alone = alone.ok_or_else(|| NewClusterError::NotAMember(before.name.to_string()))?;
    confirm(&before).map_err(NewClusterError::NotConfirmed)?;
    file.write(&alone).map_err(NewClusterError::Write)?;
    Ok(alone)
}

/// Unreachable nodes that are to be replaced: an operator has confirmed that they have stopped.
#[derive(Default)]
pub(super) struct Stopped(pub(super) BTreeSet<NodeNumber>);

impl Stopped {
    /// Records that a node is to be replaced. If it was the only voter, this node votes alone from now on.
    pub(super) fn continue_without(
        &mut self,
        core: &mut Core,
        joining_processes: &mut JoiningProcesses,
        now: Timestamp,
        command: &TopologyChange,
    ) -> io::Result<()> {
        let TopologyChange::Join(join_request) = command else { return Ok(()) };
        if !join_request.replaces || join_request.previous_number.is_some() {
            return Ok(());
        }
        let holder = core.log.topology().node_named(&join_request.name).map(|(number, _)| number);
        let Some(holder) = holder.filter(|holder| *holder != core.metadata.number) else { return Ok(()) };
        if core.lines.reaches(holder) {
            return Ok(());
        }
        self.0.insert(holder);
        let Some(voter) = core.log.only_voter_named(&join_request.name) else { return Ok(()) };
        let leadership = core.log.leadership();
        let dead = core.suspected_or_dead.get(&voter) == Some(&Liveness::Dead);
        let leaderless = match leadership.leader {
            None => now >= leadership.since.after(LEADERLESS_MIN),
            Some(leader) => leader == voter && dead,
        };
        // As always, the process must answer at its advertised address.
        if !leaderless || !joining_processes.has_answered(now, join_request) {
            return Ok(());
        }
        tracing::error!(
            "{}, the only voter, was declared stopped for good by its replacement: this node is the only voter now; \
             never start the other process again",
            join_request.name
        );
        core.begin_anew(now, core.log.surviving())
    }
}
