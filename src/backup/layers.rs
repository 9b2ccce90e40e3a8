//! The files of an incremental backup: the first has all keys, and each further one what has changed since.
//!
//! Invariant: the newest file that names a key decides whether it exists, and with which value. Keys are remembered by
//! a cryptographic hash, so that no choice of keys lets one stand for another.

use std::cell::RefCell;
use std::collections::{HashMap, HashSet};

use ring::digest::{SHA256, digest};
use xxhash_rust::xxh3::Xxh3;

use super::saved_key::{LONG_BYTES, SavedKey};
use annulus_core::encoding::record::Record;
use annulus_core::types::Version;
use annulus_durability::{CellFileError, CellFileReader, DiskFile};
use annulus_protocol::message::peer::{Cell, Content};

/// What stands for a key in memory.
type KeyId = [u8; 16];

pub(crate) fn id_of(key: &[u8]) -> KeyId {
    *digest(&SHA256, key).as_ref().first_chunk().expect("it is longer")
}

/// Files that are being read.
#[derive(Debug)]
pub struct Layers<F> {
    /// The oldest first; the last one is read.
    files: Vec<CellFileReader<F>>,
    /// The keys that newer files have named.
    decided: HashSet<KeyId>,
}

impl<F: DiskFile> Layers<F> {
    /// Begins to read these files, the oldest first.
    pub fn new(files: Vec<CellFileReader<F>>) -> Self {
        Self { files, decided: HashSet::new() }
    }

    /// Number of files that were not read to their end.
    pub(crate) const fn files_left(&self) -> usize {
        self.files.len()
    }

    /// The keys of the next page that exist; `None` after the last one.
    pub(crate) fn page(&mut self) -> Result<Option<Vec<SavedKey>>, CellFileError> {
        let is_oldest = self.files.len() == 1;
        let Some(file) = self.files.last_mut() else { return Ok(None) };
        let offset = file.offset();
        let Some(page) = file.page()? else {
            self.files.pop();
            return Ok(Some(Vec::new()));
        };
        let mut keys = Vec::new();
        for record in Record::all(&page) {
            match record.ok_or(CellFileError::Damaged(offset))? {
                Record::Stored { key, cell } => {
                    let is_new = match is_oldest {
                        true => self.decided.is_empty() || !self.decided.contains(&id_of(key)),
                        false => self.decided.insert(id_of(key)),
                    };
                    keys.extend(is_new.then(|| SavedKey::of(key, cell)).flatten());
                }
                Record::Dropped { key, .. } => _ = self.decided.insert(id_of(key)),
                Record::Patched { .. }
                | Record::Removals(_)
                | Record::Position { .. }
                | Record::Cleared { .. } => {
                    return Err(CellFileError::Damaged(offset));
                }
            }
        }
        Ok(Some(keys))
    }
}

/// The keys of an earlier backup that the next one has not met yet, each with a digest of its state.
#[derive(Default, Debug)]
pub struct Unmet(RefCell<HashMap<KeyId, u64>>);

/// The digest of a key's state. A version changes with the value, so beside one the beginning of the value is enough.
/// The collections of a ring are read without their versions.
fn state(Cell { version, content }: Cell<'_>) -> u64 {
    let Content::Value { value, value_type, expires_at } = content else { return 0 };
    let mut hasher = Xxh3::new();
    let numbers =
        [version.stamp.0, version.writer.0.into(), expires_at.map_or(u64::MAX, |at| at.0), value_type as u64];
    numbers.iter().for_each(|number| hasher.update(&number.to_le_bytes()));
    hasher.update(if version == Version::default() { value } else { &value[..value.len().min(LONG_BYTES)] });
    hasher.digest()
}

impl Unmet {
    /// Adds a key of the earlier backup.
    pub fn add(&mut self, saved: &SavedKey) {
        self.0.get_mut().insert(id_of(&saved.key), state(saved.cell()));
    }

    /// Whether every key of the earlier backup was met.
    pub fn is_empty(&self) -> bool {
        self.0.borrow().is_empty()
    }

    /// Whether a key is unmet, and as it was.
    pub(crate) fn is_unchanged(&self, key: &[u8], cell: Cell<'_>) -> bool {
        !self.is_empty() && self.0.borrow().get(&id_of(key)) == Some(&state(cell))
    }

    /// Meets a key; returns whether it was unmet.
    pub(crate) fn meet(&self, key: &[u8]) -> bool {
        !self.is_empty() && self.0.borrow_mut().remove(&id_of(key)).is_some()
    }
}
