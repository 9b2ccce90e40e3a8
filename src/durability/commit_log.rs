//! Writes the commit log: groups of changes in segments.
//!
//! Invariant: groups have consecutive numbers. To write one takes no sync, also when a segment begins: the next sync
//! completes the segment before it. Until then both may end with zeros, or with the old blocks of a spare.

use std::io;

use crate::block::{BlockFile, BlockHead, BlockKind};
use crate::config::SEGMENT_BYTES;
use crate::disk::{Disk, DiskFile, LogEnd, final_sync_error, unless_passing};
use crate::load::Loaded;
use crate::names::segment_name;
use crate::segment::{NextSegment, PreparedSegment};
use crate::spares::remove_spares;
use annulus_core::seeded_bug::seeded_bug;
use annulus_store::Records;

/// If groups up to this length are synced one by one, zeros are written ahead of them …
const SHORT_SYNC_BYTES: u64 = 32 << 10;

/// … as many as the segment has bytes, up to this number.
const PREALLOCATED_BYTES_MAX: u64 = 1 << 20;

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
    /// A second handle of that file, unless a background sync has it. So no sync needs a new descriptor.
    handle: Option<D::File>,
    /// The segment before it, until a sync begins.
    previous: Option<BlockFile<D::File>>,
    /// The number of the present segment.
    segment: u64,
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

/// A sync that any thread can run while further groups are written.
#[must_use]
pub struct BackgroundSync<F> {
    previous: Option<BlockFile<F>>,
    handle: F,
    covers: LogEnd,
}

impl<F: DiskFile> BackgroundSync<F> {
    /// Syncs, and returns what ends the sync in the log.
    ///
    /// # Errors
    /// An I/O error. The content of the disk is then unknown, and the log must not be used any more.
    pub fn run(mut self) -> io::Result<Self> {
        self.previous.take().as_mut().map_or(Ok(()), complete)?;
        self.handle.sync().map(|()| self)
    }
}

/// Syncs a segment to which no group will be added.
fn complete<F: DiskFile>(segment: &mut BlockFile<F>) -> io::Result<()> {
    segment.trim().map_err(|error| io::Error::other(format!("cannot shorten the log: {error}")))?;
    segment.sync().map_err(|error| final_sync_error(&error))
}

impl<D: Disk + Clone> CommitLog<D> {
    /// Continues a log behind what was loaded. `seed` determines the ids of files.
    ///
    /// # Errors
    /// An I/O error.
    pub fn begin(disk: D, loaded: &Loaded, seed: u64) -> io::Result<Self> {
        let mut random = fastrand::Rng::with_seed(seed);
        let next = NextSegment { disk, number: loaded.segment + 1, id: random.u64(..) };
        let PreparedSegment { number, file, handle } =
            next.prepare_in(next.disk.create(&segment_name(next.number))?, loaded.group + 1)?;
        Ok(Self {
            disk: next.disk,
            file,
            handle: Some(handle),
            previous: None,
            segment: number,
            written: loaded.group,
            synced: loaded.group,
            group_bytes: 0,
            bytes: loaded.log_bytes,
            wants_spares: false,
            random,
        })
    }

    /// The first step towards the next segment. [`switch_to`](Self::switch_to) and a sync must follow before the next
    /// call, unless the preparation fails.
    pub fn next_segment(&mut self) -> NextSegment<D> {
        assert!(self.previous.is_none(), "only one segment is incomplete beside the present one");
        NextSegment { disk: self.disk.clone(), number: self.segment + 1, id: self.random.u64(..) }
    }

    /// Takes all these steps at once, for a log that no other thread waits for. Returns the number of the segment.
    ///
    /// # Errors
    /// An I/O error. If it [is passing](super::is_passing), the call can be repeated.
    pub fn begin_segment(&mut self) -> io::Result<u64> {
        let prepared = self.next_segment().prepare()?;
        self.switch_to(prepared)?;
        self.sync().map(|()| self.segment)
    }
}

impl<D: Disk> CommitLog<D> {
    /// Writes a group; it is on disk after the next [`sync`](Self::sync).
    ///
    /// # Errors
    /// An I/O error. If it [is passing](super::is_passing), the call can be repeated.
    ///
    /// # Panics
    /// If the number does not follow that of the last group.
    pub fn write(&mut self, group: u64, records: &[Records]) -> io::Result<()> {
        assert!(group == self.written + 1, "groups have consecutive numbers");
        let mut parts = Vec::new();
        records.iter().filter(|it| !it.is_empty()).for_each(|records| records.add_parts(&mut parts));
        let head = BlockHead { kind: BlockKind::Records, number: group, saved: self.synced };
        let offset = self.file.offset;
        self.file.write(head, &parts)?;
        self.written = group;
        self.group_bytes = self.file.offset - offset;
        Ok(())
    }

    /// Writes zeros ahead of a short group whose sync somebody waits for. A sync costs half as much if the file does
    /// not grow by it, which is worth writing such groups twice.
    pub(crate) fn hasten_sync(&mut self) -> io::Result<()> {
        if self.written == self.synced + 1 && self.group_bytes <= SHORT_SYNC_BYTES {
            self.wants_spares = true;
            self.file.leave_sector();
            unless_passing(self.file.preallocate(self.file.offset.min(PREALLOCATED_BYTES_MAX)))?;
        }
        Ok(())
    }

    /// Waits until all groups are on disk.
    ///
    /// # Errors
    /// An I/O error. The content of the disk is then unknown, and the log must not be used any more.
    pub fn sync(&mut self) -> io::Result<()> {
        self.hasten_sync()?;
        self.previous.take().as_mut().map_or(Ok(()), complete)?;
        self.file.sync().map_err(|error| final_sync_error(&error))?;
        self.synced = self.written;
        Ok(())
    }

    /// Returns a sync of all groups so far. It must [end](Self::end_sync) before any other sync begins.
    ///
    /// # Panics
    /// If the last one has not ended.
    pub fn begin_sync(&mut self) -> BackgroundSync<D::File> {
        self.file.leave_sector();
        let handle = self.handle.take().expect("the last sync has ended");
        seeded_bug!(PreviousSegmentNotSynced => self.previous = None);
        BackgroundSync { previous: self.previous.take(), handle, covers: self.written() }
    }

    /// Records that a sync has run.
    pub fn end_sync(&mut self, BackgroundSync { handle, covers, .. }: BackgroundSync<D::File>) {
        self.synced = covers.group;
        if covers.segment == self.segment {
            self.handle = Some(handle);
        }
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

    /// Whether groups, or the beginning of the present segment, may not be on disk.
    #[must_use]
    pub const fn is_dirty(&self) -> bool {
        self.synced < self.written || self.previous.is_some()
    }

    /// Whether the present segment is long enough.
    #[must_use]
    pub const fn wants_segment(&self) -> bool {
        self.file.offset >= SEGMENT_BYTES
    }

    /// Has the next groups go to a prepared segment. After the next sync, a snapshot can replace those before it.
    ///
    /// # Errors
    /// An I/O error. If it [is passing](super::is_passing), the log goes on in its present segment.
    ///
    /// # Panics
    /// If it is not the next segment.
    pub fn switch_to(&mut self, mut prepared: PreparedSegment<D::File>) -> io::Result<()> {
        assert!(prepared.number == self.segment + 1, "segments have consecutive numbers");
        let head = BlockHead { kind: BlockKind::Begin, number: self.written + 1, saved: self.synced };
        prepared.file.write(head, &[])?;
        self.file.leave_sector();
        self.bytes += self.file.offset;
        self.previous = Some(std::mem::replace(&mut self.file, prepared.file));
        self.handle = Some(prepared.handle);
        self.segment = prepared.number;
        Ok(())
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
        self.previous.iter_mut().chain([&mut self.file]).try_for_each(complete)?;
        // The next process removes the spares that stay.
        unless_passing(remove_spares(&self.disk))?;
        let head = BlockHead { kind: BlockKind::End, number: self.written, saved: self.written };
        // The log is complete, even if its end is not marked.
        unless_passing(self.file.write(head, &[]).and_then(|()| self.file.sync())).map(drop)
    }
}
