//! Writes the [note](Note) of how far the commit log reaches.

use std::io;

use crate::files::Directory;
use annulus_durability::layout::ACKNOWLEDGED;
use annulus_durability::{CommitLog, DiskFile, Note, is_full};
use annulus_machine::files::{NodeFile, open_private};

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
        let (file, seed) =
            (open_private(&disk.path().join(ACKNOWLEDGED), true)?, Note::seed_of(disk.lock())?);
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
        (self.seed, self.noted) = (Note::SEED_OF_LAST, Note::default());
        self.note(log)
    }

    fn write(&mut self, log: &CommitLog<Directory>) -> io::Result<()> {
        let note = Note::of(log, self.notes_unsynced);
        if note != self.noted {
            self.file.write(0, &[note.encode(self.seed).as_flattened()])?;
            self.noted = note;
        }
        Ok(())
    }
}
