//! The snapshot with which a source begins: what of it a target cannot take, and the writing of the rest.
//!
//! Invariant: it is received into a file without a name, so it can be checked before anything is written, and the
//! source need not wait for the target.

use std::fs::File;
use std::io::Seek;
use std::sync::atomic::{AtomicU64, Ordering};

use super::held::{Holding, NEAR_MS};
use super::position::KEY_PREFIX;
use super::server::Session;
use crate::backup::omissions::Omissions;
use crate::backup::reading::{Keys, decoded_keys, read_ahead};
use crate::output::CliError;
use crate::target::Target;
use annulus_backup::{
    DecodedKeys, DecodedKeysWriter, Existing, FileEntry, Found, Limit, RdbReader, Restorer, SavedKey,
    SavedLibrary, restore_libraries, restore_scripts,
};
use annulus_core::space::Space;
use annulus_core::types::{Level, WallTime};
use annulus_protocol::node::Limits;
use annulus_value::hash::times;

/// What a target stores at most, in bytes.
#[derive(Clone)]
pub(super) struct Room {
    pub(super) limits: Limits,
    collection_bytes_max: usize,
}

impl Room {
    pub(super) fn of(target: &mut Session) -> Self {
        let mut bytes = |name| target.client.setting(name);
        let limits = bytes("proto-max-bulk-len").map_or_else(Limits::default, Limits::for_values_of);
        Self { limits, collection_bytes_max: bytes("collection-max").unwrap_or(usize::MAX) }
    }
}

/// What a check has found.
#[derive(Default)]
pub(super) struct Findings {
    pub(super) keys: u64,
    pub(super) has_field_times: bool,
    /// Whether it has the positions of an earlier import, which are left out.
    pub(super) has_positions: bool,
}

pub(super) struct Snapshot {
    file: File,
    /// What the check has found: the keys, if there was room for them, the libraries and the scripts.
    decoded: Option<DecodedKeys>,
    libraries: Vec<SavedLibrary>,
    scripts: Vec<SavedLibrary>,
}

fn unreadable(error: impl std::fmt::Display) -> CliError {
    CliError::NotDone(format!("cannot read the snapshot of the source: {error}"))
}

impl Snapshot {
    pub(super) const fn new(file: File) -> Self {
        Self { file, decoded: None, libraries: Vec::new(), scripts: Vec::new() }
    }

    /// Begins to read it, with held times of fields.
    fn open(&self) -> Result<RdbReader<&File>, CliError> {
        (&self.file).rewind().map_err(unreadable)?;
        let mut reader = RdbReader::open(&self.file, None).map_err(unreadable)?;
        reader.delay_fields(WallTime(NEAR_MS), Holding::FORMAT_2.by_ms);
        Ok(reader)
    }

    /// The keys that its check has found.
    fn keys(&self) -> Result<Keys<'_>, CliError> {
        if let Some(decoded) = &self.decoded {
            return decoded_keys(decoded);
        }
        let mut file = self.open()?;
        Ok(Box::new(std::iter::from_fn(move || file.read_next().transpose()).filter_map(
            |found| match found {
                Ok(Found::Key(saved)) if !saved.key.starts_with(KEY_PREFIX.as_bytes()) => Some(Ok(saved)),
                Ok(_) => None,
                Err(error) => Some(Err(unreadable(error))),
            },
        )))
    }

    /// The database in which the stream goes on. A source that is a replica itself does not select it first.
    pub(super) fn stream_database(&self) -> Result<u64, CliError> {
        let mut file = self.open()?;
        file.read_entry().map(|_| file.stream_database).map_err(unreadable)
    }

    /// Reads all of it, and names what cannot be carried over.
    pub(super) fn check(
        &mut self,
        room: &Room,
        omissions: &mut Omissions,
        done: &AtomicU64,
    ) -> Result<Findings, CliError> {
        let mut file = self.open()?;
        file.scripts = Some(Vec::new());
        let mut decoded = DecodedKeysWriter::beside(&self.file, &std::env::temp_dir());
        let mut libraries = Vec::new();
        let mut findings = Findings::default();
        while let Some(entry) = file.read_entry().map_err(unreadable)? {
            match entry {
                FileEntry::Key(saved) if saved.key.starts_with(KEY_PREFIX.as_bytes()) => {
                    findings.has_positions = true;
                }
                FileEntry::Key(saved) => {
                    decoded.add(&saved);
                    findings.keys += 1;
                    findings.has_field_times |= times::are_in(saved.value_type, &saved.value);
                    let (limit, bytes_max) = match saved.value_type.is_collection() {
                        true => (Limit::Collection, room.collection_bytes_max),
                        false => (Limit::Value, room.limits.value_bytes_max),
                    };
                    if Space::of(&saved.key).1.len() > room.limits.key_bytes_max {
                        omissions.add_key(Limit::Key, &saved.key);
                    } else if saved.value.len() > bytes_max {
                        omissions.add_key(limit, &saved.key);
                    }
                    done.fetch_add(1, Ordering::Relaxed);
                }
                FileEntry::LeftOut { why, database, name } => omissions.add(why, &name, Some(database)),
                FileEntry::Library(library) => libraries.push(library),
                FileEntry::PassedOver(what, name) => omissions.add(what, &name, None),
            }
        }
        self.scripts = file.scripts.unwrap_or_default();
        self.decoded = decoded.finish();
        self.libraries = libraries;
        Ok(findings)
    }

    /// Writes what was checked: the keys, with held times, the libraries and the scripts. Returns the number of the
    /// keys and libraries that the target has taken, and what it has refused.
    pub(super) fn load(&self, target: &Target, done: &AtomicU64) -> Result<(u64, Omissions), CliError> {
        let mut client = target.connect()?.with_level(Level::Quorum);
        let mut restorer = Restorer::new(&mut client, Existing::Replace, WallTime(0));
        let failed = |error: annulus_backup::RestoreError| CliError::Part(error.to_string());
        let write = |mut saved: SavedKey| {
            saved.expires_at = saved.expires_at.map(|at| WallTime(Holding::FORMAT_2.hold(at.0)));
            done.fetch_add(1, Ordering::Relaxed);
            restorer.add(saved).map_err(failed)
        };
        read_ahead(|| self.keys(), write)?;
        restorer.finish().map_err(failed)?;
        let mut refused = Omissions::default();
        restorer.take_too_large().iter().for_each(|(limit, key)| refused.add_key(limit, key));
        let keys = restorer.restored().written;
        let libraries = restore_libraries(&client, &self.libraries, Existing::Replace);
        for (name, error) in libraries.failed {
            refused.add(format_args!("library of functions ({error})"), name.as_bytes(), None);
        }
        if let Err(error) = restore_scripts(&client, &self.scripts) {
            refused.add(format_args!("loaded script ({error})"), b"", None);
        }
        Ok((keys + libraries.written, refused))
    }
}
