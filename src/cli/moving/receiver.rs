//! The server that `annulus export --follow` writes to: Redis, Valkey, a Redis Cluster, or another Annulus.
//!
//! Invariant: it is empty at the beginning. One Redis or Valkey gets each later pass as one transaction if that is not
//! too long, so it has a state that the source has had. Every write is announced to the [`Witness`].

use std::time::{Duration, Instant};

use super::server::Server;
use super::shard::Shard;
use super::witness::Witness;
use super::write_count::{Baseline, Doubt, end_count};
use crate::clock::now;
use crate::output::CliError;
use annulus_backup::{Change, Restorer, SavedKey, SavedLibrary};
use annulus_command::dump::payload::TRAILER_BYTES;
use annulus_command::rdb::RdbFormat;
use annulus_core::config::VALUE_BYTES_MAX_DEFAULT;
use annulus_core::space::{Space, Spaces};
use annulus_core::types::{ValueType, WallTime};
use annulus_protocol::codec::resp::slot::slot_of;
use annulus_protocol::message::peer::Content;
use annulus_value::hash::times::Outlook;

/// How often the destination is checked, so that an export does not go on in vain.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Receiver<'c> {
    shards: Vec<Shard>,
    /// What writes the values, if it is Annulus. Otherwise they are sent in the format of the server.
    restorer: Option<Restorer<'c>>,
    format: RdbFormat,
    witness: Witness,
    /// What it must say at the end, if it is Annulus.
    baseline: Option<Baseline>,
    check_at: Instant,
    libraries: Vec<SavedLibrary>,
    /// Whether the next pass is one transaction.
    is_atomic: bool,
}

impl<'c> Receiver<'c> {
    pub(super) fn connect(server: &Server, restorer: Option<Restorer<'c>>) -> Result<Self, CliError> {
        let info = server.connect()?.info("server")?;
        let release = |name| {
            info.get(name).map(|it| it.split('.').filter_map(|part| part.parse().ok()).collect::<Vec<u32>>())
        };
        let format =
            RdbFormat::of_server(release("valkey_version").as_deref(), release("redis_version").as_deref());
        let servers = if restorer.is_some() { vec![server.clone()] } else { server.shards()? };
        let mut witness = Witness::begin(&servers)?;
        if restorer.is_some() {
            // The restorer repeats a command whose outcome is unknown.
            witness.expect_calls("restore", u64::MAX);
        }
        // The count begins before the destination is found empty, so that no write falls between the two.
        let baseline = restorer.is_some().then(|| Baseline::begin(witness.clients()));
        let mut shards: Vec<_> = servers.into_iter().map(Shard::connect).collect::<Result<_, _>>()?;
        if baseline.is_some() {
            shards.iter_mut().for_each(Shard::mark_as_own);
        }
        let check_at = now() + CHECK_INTERVAL;
        let libraries = Vec::new();
        Ok(Self { shards, restorer, format, witness, baseline, check_at, libraries, is_atomic: false })
    }

    /// Refuses the keys of a database that the destination lacks.
    pub(super) fn check_has(&self, database: Space) -> Result<(), CliError> {
        self.shards.iter().try_for_each(|shard| shard.check_has(database))
    }

    /// A time that the destination has reached.
    pub(super) fn time(&self) -> WallTime {
        self.witness.time()
    }

    fn write(&mut self, key: &[u8], command: &str, rest: &[&[u8]]) -> Result<(), CliError> {
        let (database, name) = Space::of(key);
        let no_shard =
            || CliError::Part(format!("no node has the slot {} of the destination", slot_of(name)));
        let shard = self.shards.iter_mut().find(|it| it.server.owns(name)).ok_or_else(no_shard)?;
        if command == "del" && !shard.databases.contains(database) {
            return Ok(());
        }
        self.witness.expect_calls(command, 1);
        shard.add(database, &[&[command.as_bytes(), name], rest].concat(), self.is_atomic)
    }

    fn flush(&mut self, databases: Spaces) -> Result<(), CliError> {
        for shard in &mut self.shards {
            for database in databases.intersection(shard.databases).iter() {
                self.witness.expect_calls("flushdb", 1);
                shard.add(database, &[b"FLUSHDB"], self.is_atomic)?;
            }
            shard.send()?;
        }
        Ok(())
    }

    /// Writes a change, now or with later ones. The source has `reached` a time; the clock of this machine is not used.
    pub(super) fn add(&mut self, change: Change<'_>, reached: WallTime) -> Result<(), CliError> {
        self.check_if_due()?;
        let (key, content) = match change {
            Change::Value(key, cell) => (key, cell.content),
            Change::Absent(key) | Change::AsBefore(key) => (key, Content::Tombstone),
            Change::Flushed(databases) => {
                self.finish_restorer()?;
                return self.flush(databases);
            }
        };
        let (value, value_type, expires_at) = match (content, reached) {
            (Content::Value { value, value_type, expires_at }, now)
                if expires_at.is_none_or(|at| at > now) && !Outlook::of(value_type, value, now).is_gone =>
            {
                (value, value_type, expires_at)
            }
            _ => return self.write(key, "del", &[]),
        };
        if let Some(restorer) = &mut self.restorer {
            if value_type.is_collection()
                && value.len() + TRAILER_BYTES > self.shards[0].word_bytes_max.min(VALUE_BYTES_MAX_DEFAULT)
            {
                // It may be written in parts.
                ["set", "restoreparts", "del"].iter().for_each(|it| self.witness.expect_calls(it, u64::MAX));
            }
            // Without room for the trailer of a payload, the value would be copied once more.
            let mut copy = Vec::with_capacity(value.len() + TRAILER_BYTES);
            copy.extend_from_slice(value);
            let saved = SavedKey { key: key.into(), value_type, value: copy, expires_at, version: None };
            return restorer.add(saved).map_err(|error| CliError::Part(error.to_string()));
        }
        let expiry = expires_at.map_or(0, |at| at.0.min(i64::MAX as u64)).to_string();
        let refused = |why: &dyn std::fmt::Display| {
            CliError::Part(format!("the key \"{}\" {why}", Space::of(key).1.escape_ascii()))
        };
        match (value_type, expires_at) {
            (ValueType::String, None) => self.write(key, "set", &[value]),
            (ValueType::String, Some(_)) => self.write(key, "set", &[value, b"PXAT", expiry.as_bytes()]),
            _ => {
                self.format.check(value_type, value).map_err(|why| refused(&why))?;
                let payload = self.format.payload(value_type, value).map_err(|_| refused(&"is damaged"))?;
                self.write(key, "restore", &[expiry.as_bytes(), &payload, b"REPLACE", b"ABSTTL"])
            }
        }
    }

    fn finish_restorer(&mut self) -> Result<(), CliError> {
        let Some(restorer) = &mut self.restorer else { return Ok(()) };
        restorer.finish().map_err(|error| CliError::Part(error.to_string()))?;
        restorer.take_too_large().first().map_or(Ok(()), |(limit, key)| {
            Err(CliError::Part(format!(
                "the destination refuses \"{}\": {limit}",
                Space::of(key).1.escape_ascii()
            )))
        })
    }

    /// Returns when the server has all that was added. The next pass has only changes, or all keys again.
    pub(super) fn end_pass(&mut self, next_has_changes: bool) -> Result<(), CliError> {
        self.finish_restorer()?;
        self.shards.iter_mut().try_for_each(Shard::finish)?;
        self.is_atomic =
            next_has_changes && self.restorer.is_none() && self.shards[0].server.slots.is_empty();
        self.check_if_due()
    }

    /// Removes the keys that the source lacks. `absent` picks them out of some names of one database.
    pub(super) fn remove_absent(
        &mut self,
        mut absent: impl FnMut(Space, &[&[u8]]) -> Result<Vec<Vec<u8>>, CliError>,
    ) -> Result<(), CliError> {
        self.end_pass(false)?;
        for index in 0..self.shards.len() {
            let mut session = self.shards[index].server.connect()?;
            let databases = self.shards[index].databases;
            for database in databases.iter() {
                if database != Space::DEFAULT {
                    session.select(database.number().into())?;
                }
                session.scan(&[b"SCAN"], &[], |_, names| {
                    self.check_if_due()?;
                    absent(database, &names)?.iter().try_for_each(|key| self.write(key, "del", &[]))
                })?;
            }
        }
        Ok(())
    }

    /// Gives the server these libraries of functions, between two passes. Returns whether they have changed.
    pub(super) fn set_libraries(&mut self, libraries: Vec<SavedLibrary>) -> Result<bool, CliError> {
        // A function can belong to only one library, so all that have changed are removed before any is loaded.
        let gone: Vec<_> = self.libraries.iter().filter(|old| !libraries.contains(old)).collect();
        let new: Vec<_> = libraries.iter().filter(|new| !self.libraries.contains(new)).collect();
        for library in new.iter().filter(|_| self.restorer.is_none()) {
            let refused = |why| CliError::NotDone(format!("the library {:?} {why}", library.name()));
            self.format.check_library(&library.0).map_err(refused)?;
        }
        let is_atomic = self.restorer.is_none() && !gone.is_empty();
        for shard in &mut self.shards {
            self.witness.expect_calls("function|delete", gone.len() as u64);
            self.witness.expect_calls("function|load", new.len() as u64);
            for library in &gone {
                shard.add(Space::DEFAULT, &[b"FUNCTION", b"DELETE", library.name().as_bytes()], is_atomic)?;
            }
            for library in &new {
                shard.add(Space::DEFAULT, &[b"FUNCTION", b"LOAD", b"REPLACE", &library.0], is_atomic)?;
            }
            shard.finish()?;
        }
        let has_changed = !(gone.is_empty() && new.is_empty());
        self.libraries = libraries;
        Ok(has_changed)
    }

    fn check_if_due(&mut self) -> Result<(), CliError> {
        if now() < self.check_at { Ok(()) } else { self.check() }
    }

    /// Fails if the destination may have lost something. That also keeps the connections from being closed as idle.
    pub(super) fn check(&mut self) -> Result<(), CliError> {
        self.shards.iter_mut().try_for_each(|shard| shard.push(&[b"PING"]).and_then(|()| shard.send()))?;
        self.witness.check().map(|()| self.check_at = now() + CHECK_INTERVAL)
    }

    /// After the last pass, succeeds only if clients will find all that was added, or else returns why all keys must
    /// be compared to know that.
    pub(super) fn prove_complete(&mut self) -> Result<Option<Doubt>, CliError> {
        self.witness.check_places()?;
        self.check()?;
        let Some((baseline, restorer)) = self.baseline.as_mut().zip(self.restorer.as_ref()) else {
            return Ok(None);
        };
        baseline.own_writes = restorer.restored().written;
        Ok(baseline.doubt(self.witness.clients()))
    }

    /// The libraries that it was given.
    pub(super) fn libraries(&self) -> &[SavedLibrary] {
        &self.libraries
    }

    /// The number of libraries that it had before.
    pub(super) fn earlier_libraries(&self) -> usize {
        self.shards[0].earlier_libraries
    }

    pub(super) fn end_count(&mut self) {
        if self.baseline.take().is_some() {
            end_count(self.witness.clients());
        }
    }
}
