//! Lists and counts the keys of a target.
//!
//! Invariant: it sees all keys, also those of a ring in the mode `sharded`, whose nodes each list only a part.

use super::position::{KEY_PREFIX, connect_in_order};
use super::server::{Server, Session};
use crate::output::CliError;

pub(super) struct TargetKeys(Vec<Session>);

impl TargetKeys {
    pub(super) fn connect(target: &Server) -> Result<Self, CliError> {
        target.shards()?.iter().map(connect_in_order).collect::<Result<_, _>>().map(Self)
    }

    /// Passes the pages of a database to `each`, without the positions, and with a connection that has selected it.
    pub(super) fn scan(
        &mut self,
        database: u64,
        options: &[&[u8]],
        mut each: impl FnMut(&mut Session, Vec<&[u8]>) -> Result<(), CliError>,
    ) -> Result<(), CliError> {
        self.0.iter_mut().try_for_each(|session| {
            session.select(database)?;
            session.scan(&[b"SCAN"], options, |session, mut keys| {
                keys.retain(|key| database != 0 || !key.starts_with(KEY_PREFIX.as_bytes()));
                if keys.is_empty() { Ok(()) } else { each(session, keys) }
            })
        })
    }

    /// The number of keys in a database, with the positions. That of a ring is exact only while its replicas agree,
    /// and it is 0 for a user who may not ask.
    pub(super) fn estimate(&mut self, database: u64) -> Result<u64, CliError> {
        let size = |session: &mut Session| {
            session.select(database)?;
            Ok(session.call_all(&[vec![b"DBSIZE"]])?[0].parse().unwrap_or(0))
        };
        self.0.iter_mut().map(size).sum()
    }

    pub(super) fn count(&mut self, database: u64) -> Result<u64, CliError> {
        let mut count = 0;
        self.scan(database, &[], |_, keys| {
            count += keys.len() as u64;
            Ok(())
        })?;
        Ok(count)
    }
}
