//! The file `acknowledged`, which says how far the commit log reaches.
//!
//! Invariant: it is written after a group and before the replies that wait for that group, so it never says more than
//! is true. It is synced only when a process begins. After a kill it is therefore exact, and after a loss of power it
//! may be behind. Without it, a last block that was damaged would look like a torn write, and a removed last segment
//! like one that was never begun.
//!
//! ```text
//! segment 8 | last acknowledged group 8 | last synced group 8 | checksum 8
//! ```
//!
//! The checksum covers the identity of the directory. A copy may have taken this file later than the log, so the file
//! is invalid there. Only the last note of a process that stops is valid everywhere, because nothing follows it.

use std::fs::File;
use std::io;
use std::path::Path;

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::commit_log::CommitLog;
use crate::disk::{Disk, DiskFile, LogEnd};
use crate::layout::{ACKNOWLEDGED, identity_of, open_if_there};

/// The content of the file.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Note {
    segment: u64,
    acknowledged: u64,
    synced: u64,
}

impl Note {
    /// The seed of the checksum of a note that is valid in copies too.
    pub const SEED_OF_LAST: u64 = 0;

    /// The note of a log. Without `notes_unsynced` it has only the groups that are on disk.
    pub fn of<D: Disk>(log: &CommitLog<D>, notes_unsynced: bool) -> Self {
        let LogEnd { segment, group } = log.written();
        let synced = log.synced();
        Self { segment, acknowledged: if notes_unsynced { group } else { synced }, synced }
    }

    /// Reads the note of the directory at `path`, which has this lock file; `None` if it is invalid or missing.
    pub fn read(path: &Path, lock: Option<&File>) -> Option<Self> {
        let (note, bytes) = Self::decode(path)?;
        let mut seeds =
            lock.and_then(|lock| Self::seed_of(lock).ok()).into_iter().chain([Self::SEED_OF_LAST]);
        seeds.any(|seed| note.encode(seed) == bytes).then_some(note)
    }

    /// Reads a note whose checksum belongs to another directory, if a node can have written its numbers.
    pub fn read_copied(path: &Path) -> Option<Self> {
        let (note, _) = Self::decode(path)?;
        ((1..=u32::MAX.into()).contains(&note.segment) && note.synced <= note.acknowledged).then_some(note)
    }

    fn decode(path: &Path) -> Option<(Self, [[u8; 8]; 4])> {
        let mut bytes = [[0; 8]; 4];
        open_if_there(&path.join(ACKNOWLEDGED)).ok()??.read(0, bytes.as_flattened_mut()).ok()?;
        let [segment, acknowledged, synced, _] = bytes.map(u64::from_le_bytes);
        Some((Self { segment, acknowledged, synced }, bytes))
    }

    /// Where the log ends at least if nothing that was written has been lost, as after a kill.
    pub const fn acknowledged(self) -> LogEnd {
        LogEnd { segment: self.segment, group: self.acknowledged }
    }

    /// Where it ends at least in any case.
    pub const fn synced(self) -> LogEnd {
        LogEnd { segment: self.segment, group: self.synced }
    }

    /// Its bytes, with a checksum that has this seed.
    pub fn encode(self, seed: u64) -> [[u8; 8]; 4] {
        let mut bytes = [self.segment, self.acknowledged, self.synced, 0].map(u64::to_le_bytes);
        bytes[3] = xxh3_64_with_seed(bytes[..3].as_flattened(), seed).to_le_bytes();
        bytes
    }

    /// The seed of the notes in the directory with this lock file.
    pub fn seed_of(lock: &File) -> io::Result<u64> {
        Ok(xxh3_64(identity_of(lock)?.as_bytes()))
    }
}
