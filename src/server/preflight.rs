//! Finds out whether a node would start with its directory, by the functions that the start calls.
//!
//! Invariant: nothing is changed, and no other node is asked.

use crate::users::file::UserFile;
use crate::{BeginError, StartError, ValuesError, data_dir};
use ::{annulus_control, annulus_disk};
use annulus_control::{MetadataFileError, read_metadata};
use annulus_core::config::Durability;
use annulus_disk::inspect::check_values;
use annulus_machine::clock::Clock;
use annulus_protocol::node::Config;
use annulus_store::ExpiredValues;

/// What the directory of a node that would start has.
#[derive(Default)]
pub struct Findings {
    /// Whether the node has belonged to a cluster, so that it can find the others without `--join`.
    pub has_metadata: bool,
    /// Damage that the node would get over, with `--accept-loss` or from other nodes.
    pub damage: Option<ValuesError>,
}

/// Refuses a new node of a cluster that has a password and no secret. A member that `has_metadata` keeps its place.
pub(crate) fn check_secret(config: &Config, has_metadata: bool) -> Result<(), StartError> {
    let lacks_secret = config.cluster.as_ref().is_some_and(|cluster| cluster.identity.is_none());
    if lacks_secret && config.password.is_some() && !has_metadata {
        Err(StartError::NeedsSecret)
    } else {
        Ok(())
    }
}

/// Checks the directory. That of a node which `is_running` is locked, and its values are not read.
///
/// # Errors
/// The error with which the start would fail.
pub fn check_directory(config: &Config, is_running: bool) -> Result<Findings, StartError> {
    let Some(directory) = data_dir(config) else { return Ok(Findings::default()) };
    let users = UserFile::in_directory(directory);
    let mut found = None;
    if let Some(cluster) = &config.cluster {
        if !is_running && annulus_control::is_in_use(directory) {
            return Err(BeginError::File(MetadataFileError::InUse(directory.display().to_string())).into());
        }
        found = read_metadata(directory).map_err(BeginError::File)?;
        check_secret(config, found.is_some())?;
        users.for_cluster(cluster, found.as_ref())?;
        annulus_control::check(cluster, found.as_ref())?;
    } else {
        users.for_standalone()?;
    }
    let known = found.as_ref().map(|found| found.persistent_state.latest_topology());
    let durability =
        config.durability.max(known.as_ref().map(|known| known.settings.durability).unwrap_or_default());
    // A node that joins learns the cluster's durability only then.
    let joins = known.is_none() && config.cluster.as_ref().is_some_and(|cluster| !cluster.join.is_empty());
    if !joins {
        annulus_disk::check(directory, durability, config.cluster.is_some())?;
    }
    let has_replicas = known.as_ref().is_some_and(|known| known.ring().replicas() > 1);
    let remedies = annulus_disk::Remedies { has_replicas, accepts_loss: config.accepts_loss };
    let goes_on =
        |error: &ValuesError| matches!(error, ValuesError::Load { source, .. } if remedies.get_over(source));
    let loads = !is_running && durability != Durability::None && annulus_disk::has_values(directory);
    let now = Clock::start().wall();
    let ring = known.as_ref().filter(|known| known.mirror.is_none());
    let expired =
        ring.map_or(ExpiredValues::Removed { now }, |ring| annulus_disk::expired_in_ring(ring, now));
    let damage = match loads.then(|| check_values(directory, expired).err()).flatten() {
        None if loads && config.cluster.is_none() => match annulus_disk::shortfall::check_copy(directory) {
            Err(error) if !config.accepts_loss => return Err(error.into()),
            checked => checked.err(),
        },
        None | Some(ValuesError::NoValues(_)) => None,
        Some(error) if goes_on(&error) => Some(error),
        Some(error) => return Err(error.into()),
    };
    Ok(Findings { has_metadata: known.is_some(), damage })
}
