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
use super::saved_key::{LONG_BYTES, SavedKey};
use annulus_client::config::PAGE_KEYS;
use annulus_client::{ClusterClient, Error, Operations};
use annulus_core::space::{Space, Spaces};
use annulus_protocol::message::peer::{Cell, Content};
use annulus_protocol::message::{Reply, Request};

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

fn change_of<'s>(saved: &'s SavedKey, earlier: &Unmet) -> Change<'s> {
    match earlier.is_unchanged(&saved.key, saved.cell()) {
        true => Change::AsBefore(&saved.key),
        false => Change::Value(&saved.key, saved.cell()),
    }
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

    /// The same reader, but it keeps the long values that change in this directory until
    /// [`pass_withheld`](Self::pass_withheld). So to read one again costs only its changes.
    pub(crate) fn withholding_in(self, directory: &Path) -> Self {
        let mut known = KnownBlocks::new(directory);
        known.withholds = true;
        Self { known, ..self }
    }

    /// Passes on the last state of the values that were withheld.
    pub(crate) fn pass_withheld(&mut self, sink: Sink<'_>) -> Result<(), BackupError> {
        self.known.take_all().try_for_each(|saved| sink(change_of(&saved?, self.earlier)))
    }

    /// Reads the keys of these databases. `between_pages` runs after each page.
    pub fn scan(
        &mut self,
        databases: Spaces,
        sink: Sink<'_>,
        between_pages: &mut dyn FnMut() -> Result<(), BackupError>,
    ) -> Result<(), BackupError> {
        self.known.forget_all(databases);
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

    /// Reads stored keys that have changed. It keeps the blocks of long values, which may change again.
    pub fn read(&mut self, mut keys: Vec<Vec<u8>>, sink: Sink<'_>) -> Result<(), BackupError> {
        keys.sort_unstable_by_key(|key| Space::of(key).0);
        let databases = keys.chunk_by(|one, other| Space::of(one).0 == Space::of(other).0);
        databases
            .flat_map(|keys| keys.chunks(PAGE_KEYS as usize))
            .try_for_each(|it| self.read_page(it, true, sink))
    }

    /// Reads keys of one database.
    fn read_page(&mut self, keys: &[Vec<u8>], keeps_blocks: bool, sink: Sink<'_>) -> Result<(), BackupError> {
        let mut collections = Vec::new();
        let earlier = self.earlier;
        let leaves_long = keeps_blocks && self.known.withholds;
        for keys in keys.chunks(STRINGS_AT_ONCE) {
            let others = self.read_strings(keys, leaves_long, sink)?;
            for string in keys.iter().filter(|key| keeps_blocks && !others.contains(&&key[..])) {
                self.known.take(string);
            }
            collections.extend(others);
        }
        let known = keeps_blocks.then_some(&mut self.known);
        self.commands.fetch_all(&collections, known, |key, saved| match saved {
            None => sink(Change::Absent(key)),
            Some(saved) => sink(change_of(&saved, earlier)),
        })
    }

    /// Reads the strings among some keys, and returns the others. If it `leaves_long` strings, these are among them.
    fn read_strings<'k>(
        &mut self,
        keys: &'k [Vec<u8>],
        leaves_long: bool,
        sink: Sink<'_>,
    ) -> Result<Vec<&'k [u8]>, BackupError> {
        let parts = keys.iter().map(|key| Request::GetRange { key, start: 0, end: LONG_BYTES as i64 - 1 });
        let mut long = Vec::new();
        let mut collections = Vec::new();
        let mut outcome = Ok(());
        self.client.call_all(&parts.collect::<Vec<_>>(), |index, reply| {
            let key = &keys[index][..];
            match reply {
                Ok(Reply::Absent) => outcome = sink(Change::Absent(key)),
                Ok(Reply::Value { version, expires_at, value }) => {
                    let cell = Cell { version, content: Content::string(value, expires_at) };
                    if self.earlier.is_unchanged(key, cell) {
                        outcome = sink(Change::AsBefore(key));
                    } else if value.len() >= LONG_BYTES && leaves_long {
                        collections.push(key);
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
                    Ok(Reply::Absent) => outcome = sink(Change::Absent(key)),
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
