//! Writes the commit log: groups of changes in segments.
//!
//! Invariant: groups have consecutive numbers. A segment is on disk completely before the next one begins, so only the
//! end of the last one can be missing after a loss of power. Only that one may end with zeros, or with the old blocks
//! of a spare. The first group that needs the extended format begins a segment of that format, so that an earlier
//! release reads a log without any.

use std::io;

use crate::block::{BlockFile, BlockHead, BlockKind};
use crate::config::{PREALLOCATED_BYTES_MAX, SEGMENT_BYTES, SHORT_SYNC_BYTES};
use crate::disk::{Disk, DiskFile, LogEnd, final_sync_error, is_shortage, unless_passing};
use crate::format::Format;
use crate::load::Loaded;
use crate::names::segment_name;
use crate::spares::{self, remove_spares};
use annulus_store::Records;

/// How far a log has come.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct LogState {
    /// The present segment.
    pub segment: u64,
    /// The last group that is on disk.
    pub synced: u64,
    /// The length of the log since the last snapshot.
    pub bytes: u64,
}

/// The segments of a commit log.
#[derive(Debug)]
pub struct CommitLog<D: Disk> {
    disk: D,
    file: BlockFile<D::File>,
    /// The number of the present segment.
    segment: u64,
    /// The format of the next segments.
    format: Format,
    /// The next segment may be there already, so nothing is added to this one.
    must_begin: bool,
    /// The last group that was written, and the last one that is on disk.
    written: u64,
    synced: u64,
    /// Length of the last group.
    group_bytes: u64,
    /// Length of the segments before the present one that no snapshot has replaced.
    bytes: u64,
    /// Whether short groups were synced one by one since this was last asked.
    wants_spares: bool,
    random: fastrand::Rng,
}

impl<D: Disk> CommitLog<D> {
    /// Continues a log behind what was loaded. `seed` determines the ids of files.
    ///
    /// # Errors
    /// An I/O error.
    pub fn begin(disk: D, loaded: &Loaded, seed: u64) -> io::Result<Self> {
        let mut random = fastrand::Rng::with_seed(seed);
        let segment = loaded.segment + 1;
        let file = disk.create(&segment_name(segment))?;
        let format = Format::Records;
        let mut file = BlockFile::begin(file, format, random.u64(..), loaded.group + 1)?;
        file.sync()?;
        let written = loaded.group;
        let synced = loaded.group;
        let bytes = loaded.log_bytes;
        Ok(Self {
            disk,
            file,
            segment,
            format,
            must_begin: false,
            written,
            synced,
            group_bytes: 0,
            bytes,
            wants_spares: false,
            random,
        })
    }

    /// Writes a group; it is on disk after the next [`sync`](Self::sync).
    ///
    /// # Errors
    /// An I/O error. If it [is passing](super::is_passing), the call can be repeated.
    ///
    /// # Panics
    /// If the number does not follow that of the last group.
    pub fn write(&mut self, group: u64, records: &[Records]) -> io::Result<()> {
        assert!(group == self.written + 1, "groups have consecutive numbers");
        self.format = records.iter().map(Records::generation).fold(self.format, Format::extended);
        if self.must_begin || self.file.format != self.format {
            self.begin_segment()?;
        } else if self.file.offset >= SEGMENT_BYTES
            && let Err(error) = self.begin_segment()
            // The segment grows on until the next one can be opened.
            && (self.must_begin || !is_shortage(&error))
        {
            return Err(error);
        }
        let mut parts = Vec::new();
        records.iter().for_each(|records| records.add_parts(&mut parts));
        let head = BlockHead { kind: BlockKind::Records, number: group, saved: self.synced };
        let offset = self.file.offset;
        self.file.write(head, &parts)?;
        self.written = group;
        self.group_bytes = self.file.offset - offset;
        Ok(())
    }

    /// Waits until all groups are on disk.
    ///
    /// # Errors
    /// An I/O error. The content of the disk is then unknown, and the log must not be used any more.
    pub fn sync(&mut self) -> io::Result<()> {
        // A sync costs half as much if the file does not grow by it. That is worth writing short groups twice.
        if self.written == self.synced + 1 && self.group_bytes <= SHORT_SYNC_BYTES {
            self.wants_spares = true;
            unless_passing(self.file.preallocate(self.file.offset.min(PREALLOCATED_BYTES_MAX)))?;
        }
        self.sync_file()
    }

    /// Syncs a segment to which no group will be added.
    fn close(&mut self) -> io::Result<()> {
        self.file.trim().map_err(|error| io::Error::other(format!("cannot shorten the log: {error}")))?;
        self.sync_file()
    }

    fn sync_file(&mut self) -> io::Result<()> {
        self.file.sync().map_err(|error| final_sync_error(&error))?;
        self.synced = self.written;
        Ok(())
    }

    /// Returns a handle of the file for another thread, and the last group. When that thread has synced the file, it is
    /// to be [noted](Self::record_synced).
    ///
    /// # Errors
    /// An I/O error.
    pub fn begin_sync(&self) -> io::Result<(D::File, u64)> {
        Ok((self.file.share()?, self.written))
    }

    /// Records that all groups up to this one are on disk. Earlier segments always are.
    pub fn record_synced(&mut self, group: u64) {
        self.synced = self.synced.max(group);
    }

    /// The last group that is on disk.
    #[must_use]
    pub const fn synced(&self) -> u64 {
        self.synced
    }

    /// The present segment, and the last group that was written.
    #[must_use]
    pub const fn written(&self) -> LogEnd {
        LogEnd { segment: self.segment, group: self.written }
    }

    /// Whether there are groups that may not be on disk.
    #[must_use]
    pub const fn is_dirty(&self) -> bool {
        self.synced < self.written
    }

    /// Begins the next segment; returns its number. A snapshot that is begun afterwards replaces those before it.
    ///
    /// # Errors
    /// An I/O error. If it [is passing](super::is_passing), the call can be repeated.
    pub fn begin_segment(&mut self) -> io::Result<u64> {
        self.close()?;
        let spare = spares::names(&self.disk)?.into_iter().next();
        self.must_begin = true;
        let segment = self.segment + 1;
        let name = segment_name(segment);
        let file = match self.begin_in_spare(spare, &name) {
            Err(error) if spares::is_gone(&error) => self.begin_in(self.disk.create(&name)?)?,
            begun => begun?,
        };
        self.bytes += self.file.offset;
        self.file = file;
        self.segment = segment;
        self.must_begin = false;
        Ok(segment)
    }

    fn begin_in_spare(&mut self, spare: Option<String>, name: &str) -> io::Result<BlockFile<D::File>> {
        let spare = spare.ok_or(io::ErrorKind::NotFound)?;
        let file = self.begin_in(self.disk.open(&spare)?)?;
        self.disk.rename(&spare, name).map(|()| file)
    }

    fn begin_in(&mut self, file: D::File) -> io::Result<BlockFile<D::File>> {
        let length = file.length()?;
        let id = self.random.u64(..);
        let mut file = BlockFile::begin_over(file, length, self.format, id, self.written + 1)?;
        // A snapshot that begins with this segment relies on it, and under the name of a segment the old first block of
        // a spare would be damage.
        file.sync().map(|()| file)
    }

    /// Whether spares would have saved zeros since the last call.
    pub const fn take_wants_spares(&mut self) -> bool {
        std::mem::replace(&mut self.wants_spares, false)
    }

    /// Length of the log since the last snapshot.
    #[must_use]
    pub const fn bytes(&self) -> u64 {
        self.bytes + self.file.offset
    }

    /// How far it has come.
    #[must_use]
    pub const fn state(&self) -> LogState {
        LogState { segment: self.segment, synced: self.synced, bytes: self.bytes() }
    }

    /// Records that a snapshot has replaced `bytes` bytes of the log.
    pub const fn record_replaced(&mut self, bytes: u64) {
        self.bytes = self.bytes.saturating_sub(bytes);
    }

    /// Ends the log of a process that stops.
    ///
    /// # Errors
    /// An I/O error that is not [passing](super::is_passing).
    pub fn end(mut self) -> io::Result<()> {
        self.close()?;
        // The next process removes the spares that stay.
        unless_passing(remove_spares(&self.disk))?;
        if self.must_begin {
            return Ok(());
        }
        let head = BlockHead { kind: BlockKind::End, number: self.written, saved: self.written };
        // The log is complete, even if its end is not marked.
        unless_passing(self.file.write(head, &[]).and_then(|()| self.file.sync())).map(drop)
    }
}
