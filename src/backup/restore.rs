//! Writes the keys of a file to a running cluster.
//!
//! Invariant: a write without a known outcome is repeated. That is safe, because it would only write the same value
//! again.

use std::ops::ControlFlow;

use super::commands::{Commands, REPETITIONS_MAX, is_of_collection};
use super::saved_key::SavedKey;
use annulus_client::{ClusterClient, Error, Operations};
use annulus_core::space::Space;
use annulus_core::types::WallTime;
use annulus_protocol::codec::Field;
use annulus_protocol::message::{Condition, ExpiryChange, Refusal, Reply, Request};
use annulus_value::hash::times::Outlook;

/// Number of keys that are sent together.
pub const KEYS_AT_ONCE: usize = 8192;

/// Bytes that are sent together.
const BYTES_AT_ONCE: usize = 4 << 20;

/// What happens to keys that the cluster has already.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Existing {
    /// They stay as they are.
    Keep,
    /// They get the value of the file.
    Replace,
}

/// Counts of restored and skipped keys.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Restored {
    /// Number of keys that were written.
    pub written: u64,
    /// Keys that existed and were kept.
    pub kept: u64,
    /// Keys that have expired since the file was made.
    pub expired: u64,
    /// Keys that exceed the limits of the cluster, or whose values do.
    pub too_large: u64,
    /// Whether other keys may have been written.
    pub in_doubt: bool,
}

impl Restored {
    /// Counts the outcome of a write; returns the error unless it concerns this key alone.
    fn count(
        &mut self,
        saved: &SavedKey,
        outcome: Result<(), Error>,
        refused: &mut Refused,
    ) -> Option<Error> {
        let mut exceeds = |limit| {
            refused.push((limit, saved.key.clone()));
            self.too_large += 1;
        };
        match outcome {
            Ok(()) => self.written += 1,
            Err(Error::Refused { reason: Refusal::ConditionFailed { .. }, .. }) => self.kept += 1,
            Err(
                Error::TooLarge { field: Field::Key } | Error::Refused { reason: Refusal::KeyTooLarge, .. },
            ) => {
                exceeds(Limit::Key);
            }
            Err(Error::TooLarge { .. } | Error::Refused { reason: Refusal::ValueTooLarge, .. }) => {
                exceeds(if saved.value_type.is_collection() { Limit::Collection } else { Limit::Value });
            }
            Err(error) => return Some(error),
        }
        None
    }
}

/// The limit of a cluster that a key exceeds.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Limit {
    /// That of names.
    #[error("name above the limit of keys")]
    Key,
    /// That of strings.
    #[error("string above --value-max")]
    Value,
    /// That of collections.
    #[error("collection above --collection-max")]
    Collection,
}

/// Stored keys that were too large.
type Refused = Vec<(Limit, Vec<u8>)>;

/// Why a key was not written.
#[derive(Debug, thiserror::Error)]
#[error("the key {key:?}{} was not restored: {error}", place_of(*.database))]
pub struct RestoreError {
    /// The key, as text.
    pub key: String,
    /// Its database.
    pub database: Space,
    /// The last error.
    #[source]
    pub error: Error,
}

impl RestoreError {
    fn of(saved: &SavedKey, error: Error) -> Self {
        let (database, name) = Space::of(&saved.key);
        Self { key: String::from_utf8_lossy(name).into_owned(), database, error }
    }
}

fn place_of(database: Space) -> String {
    if database == Space::DEFAULT { String::new() } else { format!(" of database {}", database.number()) }
}

/// Writes keys to a cluster, many at a time.
#[derive(Debug)]
pub struct Restorer<'c> {
    client: &'c mut ClusterClient,
    commands: Commands,
    existing: Existing,
    now: WallTime,
    waiting: Vec<SavedKey>,
    waiting_bytes: usize,
    restored: Restored,
    refused: Refused,
}

impl<'c> Restorer<'c> {
    /// Begins a restoration at the time `now`.
    pub fn new(client: &'c mut ClusterClient, existing: Existing, now: WallTime) -> Self {
        let commands = Commands::beside(client);
        let waiting = Vec::new();
        let restored = Restored::default();
        Self { client, commands, existing, now, waiting, waiting_bytes: 0, restored, refused: Vec::new() }
    }

    /// Writes a key, now or with later ones.
    ///
    /// # Errors
    /// [`RestoreError`], also for an earlier key.
    pub fn add(&mut self, key: SavedKey) -> Result<(), RestoreError> {
        let has_no_field = Outlook::of(key.value_type, &key.value, self.now).is_gone;
        if has_no_field || key.expires_at.is_some_and(|at| at <= self.now) {
            self.restored.expired += 1;
            return Ok(());
        }
        self.waiting_bytes += key.key.len() + key.value.len();
        self.waiting.push(key);
        if self.waiting.len() >= KEYS_AT_ONCE || self.waiting_bytes >= BYTES_AT_ONCE {
            self.write()?;
        }
        Ok(())
    }

    /// Writes what is left.
    ///
    /// # Errors
    /// [`RestoreError`].
    pub fn finish(&mut self) -> Result<(), RestoreError> {
        self.write()
    }

    /// What was restored until now.
    #[must_use]
    pub const fn restored(&self) -> Restored {
        self.restored
    }

    /// Takes the stored keys that were too large since the last call, each with its limit.
    pub fn take_too_large(&mut self) -> Vec<(Limit, Vec<u8>)> {
        std::mem::take(&mut self.refused)
    }

    fn write(&mut self) -> Result<(), RestoreError> {
        let mut collections: Vec<_> =
            self.waiting.extract_if(.., |it| it.value_type.is_collection()).collect();
        self.write_strings()?;
        // A backup has the keys of all databases among each other, and each change of the database takes round trips.
        collections.sort_by_key(|it| Space::of(&it.key).0.number());
        for keys in collections.chunk_by_mut(|one, other| Space::of(&one.key).0 == Space::of(&other.key).0) {
            let outcomes = self.commands.store_all(keys, self.existing);
            let mut failed = None;
            for (saved, (outcome, is_in_doubt)) in keys.iter().zip(outcomes) {
                if let Some(error) = self.restored.count(saved, outcome, &mut self.refused) {
                    self.restored.in_doubt |= is_in_doubt;
                    failed.get_or_insert(RestoreError::of(saved, error));
                }
            }
            failed.map_or(Ok(()), Err)?;
        }
        Ok(())
    }

    fn write_strings(&mut self) -> Result<(), RestoreError> {
        let Self { client, existing, waiting, restored, refused, .. } = self;
        let condition = match existing {
            Existing::Keep => Condition::Absent,
            Existing::Replace => Condition::Always,
        };
        let requests = waiting.iter().map(|SavedKey { key, value, expires_at, .. }| {
            let expiry = expires_at.map_or(ExpiryChange::Clear, ExpiryChange::At);
            Request::Put { key, value, condition, expiry }
        });
        let requests: Vec<Request<'_>> = requests.collect();
        let mut unknown = Vec::new();
        let mut failed = None;
        client.call_all(&requests, |index, reply| {
            match restored.count(&waiting[index], reply.map(drop), refused) {
                Some(error) if error.may_have_applied() => {
                    unknown.push(index);
                    ControlFlow::Continue(())
                }
                Some(error) => {
                    failed.get_or_insert((index, error));
                    ControlFlow::Break(())
                }
                None => ControlFlow::Continue(()),
            }
        });
        restored.in_doubt |= failed.is_some() && !unknown.is_empty();
        for index in unknown {
            let mut repetitions = 0;
            while failed.is_none()
                && let Some(error) = restored.count(
                    &waiting[index],
                    write_again(client, requests[index], &waiting[index]),
                    refused,
                )
            {
                repetitions += 1;
                if !error.may_have_applied() || repetitions == REPETITIONS_MAX {
                    restored.in_doubt = true;
                    failed = Some((index, error));
                }
            }
        }
        if let Some((index, error)) = failed {
            return Err(RestoreError::of(&waiting[index], error));
        }
        waiting.clear();
        self.waiting_bytes = 0;
        Ok(())
    }
}

/// Repeats a write without a known outcome. If the key then exists with this value, the first attempt has written it.
fn write_again(client: &mut ClusterClient, request: Request<'_>, saved: &SavedKey) -> Result<(), Error> {
    match client.call(request).map(drop) {
        Err(Error::Refused { reason: Refusal::ConditionFailed { .. }, .. })
            if client.get(&saved.key).is_ok_and(|entry| entry.is_some_and(|it| it.value == saved.value)) =>
        {
            Ok(())
        }
        outcome => outcome,
    }
}

/// The indexes of those of these keys that the cluster does not have.
///
/// # Errors
/// A key could not be read.
pub fn find_absent(client: &mut ClusterClient, keys: &[Vec<u8>]) -> Result<Vec<usize>, Error> {
    let requests: Vec<_> = keys.iter().map(|key| Request::GetRange { key, start: 0, end: 0 }).collect();
    let mut absent = Vec::new();
    let mut failed = None;
    client.call_all(&requests, |index, reply| {
        match reply {
            Ok(reply) => absent.extend((reply == Reply::Absent).then_some(index)),
            Err(Error::TooLarge { .. } | Error::Refused { reason: Refusal::KeyTooLarge, .. }) => {
                absent.push(index);
            }
            Err(error) if is_of_collection(&error) => {}
            Err(error) => failed = Some(error),
        }
        if failed.is_none() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    });
    failed.map_or(Ok(absent), Err)
}
