//! Keeps the long values of a ring that were read before, so that only their changed blocks are sent again.
//!
//! Invariant: their bytes lie in files without names, so they take no memory, and to read one again writes only the
//! blocks that have changed.

use std::collections::HashMap;
use std::io;
use std::path::{Path, PathBuf};

use super::blocks::{Blocks, Head};
use super::draft::FileDraft;
use super::saved_key::SavedKey;
use annulus_core::space::{Space, Spaces};

/// Maximum number of such values.
const KNOWN_MAX: usize = 64;

pub(crate) struct KnownBlocks {
    directory: PathBuf,
    values: HashMap<Vec<u8>, (Blocks, Head)>,
    /// Whether these values are passed on only by [`take_all`](Self::take_all). Their reader must learn of each later
    /// change and read them again, so the blocks of one reading need not be of one moment.
    pub(crate) withholds: bool,
}

impl KnownBlocks {
    pub(crate) fn new(directory: &Path) -> Self {
        Self { directory: directory.into(), values: HashMap::new(), withholds: false }
    }

    /// Forgets a key, and returns its blocks.
    pub(crate) fn take(&mut self, key: &[u8]) -> Option<Blocks> {
        self.values.remove(key).map(|(blocks, _)| blocks)
    }

    pub(crate) fn forget_all(&mut self, databases: Spaces) {
        self.values.retain(|key, _| !databases.contains(Space::of(key).0));
    }

    /// Moves the blocks of a further value into a file, if there is room.
    pub(crate) fn admit(&self, blocks: &mut Blocks) {
        if !blocks.is_in_file()
            && self.values.len() < KNOWN_MAX
            && let Ok(file) = FileDraft::create(&self.directory).and_then(|draft| draft.file())
        {
            blocks.move_to(file);
        }
    }

    pub(crate) fn keep(&mut self, key: &[u8], blocks: Blocks, head: Head) {
        self.values.insert(key.into(), (blocks, head));
    }

    /// Forgets all values, and reads them one at a time.
    pub(crate) fn take_all(&mut self) -> impl Iterator<Item = io::Result<SavedKey>> {
        self.values.drain().map(|(key, (mut blocks, head))| blocks.key(&key, head))
    }
}
