//! Keeps the long collections of a ring that were read before, so that only their changed blocks are sent again.
//!
//! Invariant: their bytes lie in files without names, so they take no memory. A value that cannot be written or read
//! there is forgotten, which only costs time.

use std::collections::HashMap;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use super::draft::FileDraft;
use annulus_command::dump::blocks::{BLOCK_BYTES, Digest};

/// Maximum number of such values.
const KNOWN_MAX: usize = 64;

struct Known {
    file: File,
    bytes: usize,
    digests: Vec<Digest>,
}

pub(crate) struct KnownBlocks {
    directory: PathBuf,
    values: HashMap<Vec<u8>, Known>,
}

impl KnownBlocks {
    pub(crate) fn new(directory: &Path) -> Self {
        Self { directory: directory.into(), values: HashMap::new() }
    }

    /// The last value of a key, and the digests of its blocks.
    pub(crate) fn get(&self, key: &[u8]) -> Option<(Vec<u8>, Vec<Digest>)> {
        let known = self.values.get(key)?;
        let mut value = vec![0; known.bytes];
        known.file.read_exact_at(&mut value, 0).ok().map(|()| (value, known.digests.clone()))
    }

    pub(crate) fn forget(&mut self, key: &[u8]) {
        self.values.remove(key);
    }

    /// Keeps a value, if there is room.
    pub(crate) fn keep(&mut self, key: &[u8], value: &[u8], digests: Vec<Digest>) {
        let (file, before) = match self.values.remove(key) {
            Some(known) => (Ok(known.file), known.digests),
            None if self.values.len() >= KNOWN_MAX => return,
            None => (FileDraft::create(&self.directory).and_then(|draft| draft.file()), Vec::new()),
        };
        let Ok(file) = file else { return };
        let mut changed = value
            .chunks(BLOCK_BYTES)
            .enumerate()
            .filter(|(number, _)| before.get(*number) != digests.get(*number));
        if changed.all(|(number, block)| file.write_all_at(block, (number * BLOCK_BYTES) as u64).is_ok()) {
            self.values.insert(key.into(), Known { file, bytes: value.len(), digests });
        }
    }
}
