//! The servers that have the keys at a moment.
//!
//! Invariant: a server is found as the load would find it now, so after a failover it is the successor. No setting of a
//! server is changed, and nothing here is measured.

use std::io;

use annulus_protocol::codec::resp::slot::slot_of;

use crate::load::settings::Settings;
use crate::load::shards::Shards;
use crate::resp::Connection;
use crate::targets::Target;

/// The servers of this moment.
pub(super) struct Servers {
    pub(super) targets: Vec<Target>,
    /// In a Redis Cluster, their slots. Otherwise each is meant to have all keys.
    shards: Option<Shards>,
}

impl Servers {
    pub(super) fn find(settings: &Settings) -> Result<Self, String> {
        if let Some(cluster) = &settings.cluster {
            let (shards, targets) = cluster.ask()?;
            return Ok(Self { targets, shards: Some(shards) });
        }
        let targets = match &settings.primary {
            Some(finder) => vec![finder.find().ok_or("no server knows a primary")?],
            None => settings.targets.clone(),
        };
        Ok(Self { targets, shards: None })
    }

    /// Whether the target at this `place` is meant to have `key`.
    pub(super) fn has(&self, place: usize, key: &[u8]) -> bool {
        self.shards.as_ref().is_none_or(|shards| shards.owner(slot_of(key)) == place)
    }
}

/// A connection to `target` with the database and the level of the load.
pub(super) fn open(settings: &Settings, target: &Target) -> io::Result<Connection> {
    let mut connection =
        Connection::with_patience(target.address, &settings.login.to(target), settings.reply_timeout)?;
    if let Some(level) = settings.level {
        connection.ask(&["CONSISTENCY", level.name()])?;
    }
    if settings.database > 0 {
        connection.ask(&["SELECT", &settings.database.to_string()])?;
    }
    Ok(connection)
}
