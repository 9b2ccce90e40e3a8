//! Finds where a target of the run is now: a primary may have a successor, and a host name another address.
//!
//! Invariant: a server that could not be confirmed is an error, and never replaced by the address of the run's start.

use std::sync::Arc;

use crate::load::cluster::Cluster;
use crate::load::primary::{Found, PrimaryFinder};
use crate::load::settings::Settings;
use crate::targets::Target;

/// The servers of a run.
#[derive(Clone)]
pub(crate) enum Locator {
    Given(Vec<Target>),
    Primary(Arc<PrimaryFinder>),
    Cluster(Arc<Cluster>),
}

impl Locator {
    pub(crate) fn of(settings: &Settings) -> Self {
        match (&settings.primary, &settings.cluster) {
            (Some(finder), _) => Self::Primary(Arc::clone(finder)),
            (_, Some(cluster)) => Self::Cluster(Arc::clone(cluster)),
            _ => Self::Given(settings.targets.clone()),
        }
    }

    /// The server with the index `target`. There is more to check if a connection to it `was_lost`.
    pub(crate) fn find(&self, target: usize, was_lost: bool) -> Result<Found, String> {
        let server = match self {
            Self::Primary(finder) => return finder.resolve(!was_lost),
            Self::Cluster(cluster) => cluster.node(target)?,
            Self::Given(targets) if was_lost => targets[target].resolved_anew(),
            Self::Given(targets) => targets[target].clone(),
        };
        Ok(Found { server, generation: 0 })
    }

    /// A number that changes when all connections are to be replaced.
    pub(crate) fn generation(&self) -> u64 {
        if let Self::Primary(finder) = self { finder.generation() } else { 0 }
    }
}
