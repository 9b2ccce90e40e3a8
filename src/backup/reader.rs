//! Reads keys as any client does, at `quorum`: all keys of some databases, or those with given names.
//!
//! Invariant: each key is read at a moment of its own, and every key that exists during a whole scan is found. Long
//! values are requested one at a time, so that not many of them are in memory at once.

use std::ops::ControlFlow;
use std::path::Path;

use super::change::{BackupError, Change, Sink};
use super::commands::{Commands, is_of_collection};
use super::known::KnownBlocks;
use super::layers::Unmet;
use super::saved_key::LONG_BYTES;
use annulus_client::{ClusterClient, Error, Operations, is_absent};
use annulus_core::config::client::PAGE_KEYS;
use annulus_core::message::peer::{Cell, Content};
use annulus_core::message::{Reply, Request};
use annulus_core::space::{Space, Spaces};

/// The beginnings of so many strings take at most 16 MiB.
const STRINGS_AT_ONCE: usize = (16 << 20) / LONG_BYTES;

/// Reads the keys of a cluster.
pub struct KeyReader<'r> {
    pub client: &'r mut ClusterClient,
    commands: Commands,
    /// The keys of the backup that is continued.
    earlier: &'r Unmet,
    known: KnownBlocks,
}

impl<'r> KeyReader<'r> {
    pub fn new(client: &'r mut ClusterClient, earlier: &'r Unmet) -> Self {
        Self {
            commands: Commands::beside(client),
            client,
            earlier,
            known: KnownBlocks::new(&std::env::temp_dir()),
        }
    }

    /// The same reader with its temporary files in this directory.
    pub(crate) fn with_scratch(self, directory: &Path) -> Self {
        Self { known: KnownBlocks::new(directory), ..self }
    }

    /// Reads the keys of these databases. `between_pages` runs after each page.
    pub fn scan(
        &mut self,
        databases: Spaces,
        sink: Sink<'_>,
        between_pages: &mut dyn FnMut() -> Result<(), BackupError>,
    ) -> Result<(), BackupError> {
        for database in databases.iter() {
            let mut next = Some(0);
            while let Some(position) = next {
                let request = Request::Scan { cursor: database.cursor(position), count: PAGE_KEYS };
                let Reply::Page { cursor, keys } = self.client.call(request)? else {
                    return Err(Error::UnexpectedAnswer.into());
                };
                let keys: Vec<Vec<u8>> = keys.list().map(|name| database.key(name)).collect();
                self.read_page(&keys, false, sink)?;
                between_pages()?;
                next = (cursor != 0).then_some(cursor);
            }
        }
        Ok(())
    }

    /// Reads stored keys that have changed. It keeps the blocks of long collections, which may change again.
    pub fn read(&mut self, mut keys: Vec<Vec<u8>>, sink: Sink<'_>) -> Result<(), BackupError> {
        keys.sort_unstable_by_key(|key| Space::of(key).0);
        let databases = keys.chunk_by(|one, other| Space::of(one).0 == Space::of(other).0);
        databases
            .flat_map(|keys| keys.chunks(PAGE_KEYS as usize))
            .try_for_each(|it| self.read_page(it, true, sink))
    }

    /// Reads keys of one database.
    fn read_page(&mut self, keys: &[Vec<u8>], keeps_blocks: bool, sink: Sink<'_>) -> Result<(), BackupError> {
        let (mut collections, earlier) = (Vec::new(), self.earlier);
        for keys in keys.chunks(STRINGS_AT_ONCE) {
            collections.extend(self.read_strings(keys, sink)?);
        }
        let known = keeps_blocks.then_some(&mut self.known);
        self.commands.fetch_all(&collections, known, |key, saved| match saved {
            None => sink(Change::Absent(key)),
            Some(saved) if earlier.is_unchanged(key, saved.cell()) => sink(Change::AsBefore(key)),
            Some(saved) => sink(Change::Value(key, saved.cell())),
        })
    }

    /// Reads the strings among some keys, and returns the others.
    fn read_strings<'k>(
        &mut self,
        keys: &'k [Vec<u8>],
        sink: Sink<'_>,
    ) -> Result<Vec<&'k [u8]>, BackupError> {
        let parts = keys.iter().map(|key| Request::GetRange { key, start: 0, end: LONG_BYTES as i64 - 1 });
        let (mut long, mut collections, mut outcome) = (Vec::new(), Vec::new(), Ok(()));
        self.client.call_all(&parts.collect::<Vec<_>>(), |index, reply| {
            let key = &keys[index][..];
            match reply {
                Ok(reply) if is_absent(&reply) => outcome = sink(Change::Absent(key)),
                Ok(Reply::Value { version, expires_at, value }) => {
                    let cell = Cell { version, content: Content::string(value, expires_at) };
                    if self.earlier.is_unchanged(key, cell) {
                        outcome = sink(Change::AsBefore(key));
                    } else if value.len() >= LONG_BYTES {
                        long.push(key);
                    } else {
                        outcome = sink(Change::Value(key, cell));
                    }
                }
                Ok(_) => outcome = Err(Error::UnexpectedAnswer.into()),
                Err(error) if is_of_collection(&error) => collections.push(key),
                Err(error) => outcome = Err(error.into()),
            }
            if outcome.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        outcome?;
        for key in long {
            let mut outcome = Ok(());
            // Unlike `get`, this copies no value, and stays with a node that answers: others may be out of reach.
            self.client.call_all(&[Request::Get { key }], |_, reply| {
                match reply {
                    Ok(reply) if is_absent(&reply) => outcome = sink(Change::Absent(key)),
                    Ok(Reply::Value { version, expires_at, value }) => {
                        outcome = sink(Change::Value(
                            key,
                            Cell { version, content: Content::string(value, expires_at) },
                        ));
                    }
                    Ok(_) => outcome = Err(Error::UnexpectedAnswer.into()),
                    Err(error) if is_of_collection(&error) => collections.push(key),
                    Err(error) => outcome = Err(error.into()),
                }
                ControlFlow::Continue(())
            });
            outcome?;
        }
        Ok(collections)
    }
}
