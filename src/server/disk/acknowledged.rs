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

use crate::disk::files::{ACKNOWLEDGED, Directory, identity_of};
use crate::machine::files::NodeFile;
use crate::machine::files::{open_if_there, open_private};
use annulus_store::durability::{CommitLog, DiskFile, LogEnd, is_full};

/// The seed of the checksum of a note that is valid in copies too.
const SEED_OF_LAST_NOTE: u64 = 0;

/// The content of the file.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(super) struct Note {
    segment: u64,
    acknowledged: u64,
    synced: u64,
}

impl Note {
    /// Reads the note of the directory at `path`, which has this lock file; `None` if it is invalid or missing.
    pub(super) fn read(path: &Path, lock: Option<&File>) -> Option<Self> {
        let (note, bytes) = Self::decode(path)?;
        let mut seeds = lock.and_then(|lock| seed_of(lock).ok()).into_iter().chain([SEED_OF_LAST_NOTE]);
        seeds.any(|seed| note.encode(seed) == bytes).then_some(note)
    }

    /// Reads a note whose checksum belongs to another directory, if a node can have written its numbers.
    pub(super) fn read_copied(path: &Path) -> Option<Self> {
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
    pub(super) const fn acknowledged(self) -> LogEnd {
        LogEnd { segment: self.segment, group: self.acknowledged }
    }

    /// Where it ends at least in any case.
    pub(super) const fn synced(self) -> LogEnd {
        LogEnd { segment: self.segment, group: self.synced }
    }

    fn encode(self, seed: u64) -> [[u8; 8]; 4] {
        let mut bytes = [self.segment, self.acknowledged, self.synced, 0].map(u64::to_le_bytes);
        bytes[3] = xxh3_64_with_seed(bytes[..3].as_flattened(), seed).to_le_bytes();
        bytes
    }
}

fn seed_of(lock: &File) -> io::Result<u64> {
    Ok(xxh3_64(identity_of(lock)?.as_bytes()))
}

/// The file of a running node.
pub(super) struct Acknowledged {
    file: NodeFile,
    seed: u64,
    /// Whether groups are noted before they are synced. That costs a write for each, and only a node of a cluster
    /// needs it, because the other nodes rely on its having all of them after a kill.
    notes_unsynced: bool,
    noted: Note,
}

impl Acknowledged {
    /// Notes the end of a log that has just begun, and returns when that is on disk.
    pub(super) fn begin(disk: &Directory, log: &CommitLog<Directory>, is_member: bool) -> io::Result<Self> {
        let (file, seed) = (open_private(&disk.path().join(ACKNOWLEDGED), true)?, seed_of(disk.lock())?);
        let mut begun =
            Self { file: NodeFile(file), seed, notes_unsynced: is_member, noted: Note::default() };
        begun.write(log)?;
        begun.file.sync()?;
        disk.sync().map(|()| begun)
    }

    /// Notes the end of the log. Its groups may be acknowledged afterwards.
    pub(super) fn note(&mut self, log: &CommitLog<Directory>) -> io::Result<()> {
        match self.write(log) {
            // Only a file system that copies on write needs space for this. The earlier note is still true.
            Err(error) if is_full(&error) => Ok(()),
            written => written,
        }
    }

    /// Notes the end of a log to which no group will be added.
    pub(super) fn end(mut self, log: &CommitLog<Directory>) -> io::Result<()> {
        (self.seed, self.noted) = (SEED_OF_LAST_NOTE, Note::default());
        self.note(log)
    }

    fn write(&mut self, log: &CommitLog<Directory>) -> io::Result<()> {
        let (LogEnd { segment, group }, synced) = (log.written(), log.synced());
        let note = Note { segment, acknowledged: if self.notes_unsynced { group } else { synced }, synced };
        if note != self.noted {
            self.file.write(0, &[note.encode(self.seed).as_flattened()])?;
            self.noted = note;
        }
        Ok(())
    }
}
