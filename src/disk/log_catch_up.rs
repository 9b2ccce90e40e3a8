//! The thread `recall`: it reads the groups that a follower has missed from the log of a mirror's primary.
//!
//! Invariant: it gives only groups of an unbroken run that ends at the primary's present position, each of them once.
//! To know that, it reads the log to its end before it gives the first group. Nobody waits for this thread, which ends
//! soon after its handle is dropped.

use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::Duration;

use parking_lot::Mutex;

use crate::inspect::ReadOnly;
use annulus_cluster::mirror::GroupRun;
use annulus_core::encoding::logged_groups::LoggedGroups;
use annulus_durability::{Disk, LogReader, segment_in};
use annulus_machine::clock::pause;
use annulus_machine::threads;
use annulus_protocol::codec::mirror::{KeptGroups, StreamedParts, encode_logged};
use annulus_protocol::message::topology::GroupPosition;
use annulus_shared::Shared;
use annulus_shared::mirror::MirrorHandle;

/// So many bytes of groups are read from the log ahead of the stream that needs them.
const CATCH_UP_BYTES_MAX: usize = 4 << 20;

/// How long the reader of the log pauses for that stream, or for the log writer.
const CATCH_UP_PAUSE: Duration = Duration::from_millis(2);

/// What is looked for.
pub struct Search {
    /// The groups of the follower.
    pub theirs: KeptGroups,
    /// The primary's position, and the block of its log that ends with this position.
    pub position: GroupPosition,
    pub block: u64,
}

#[derive(Default)]
struct Found {
    common: Option<GroupPosition>,
    groups: VecDeque<(GroupPosition, StreamedParts)>,
    bytes: usize,
    has_ended: bool,
}

/// The handle of the thread.
pub struct LogCatchUp(Arc<Mutex<Found>>);

impl LogCatchUp {
    pub fn begin(shared: &Arc<Shared>, search: Search) -> Self {
        let log_catch_up = Self(Arc::default());
        let reader =
            Reader { shared: Arc::clone(shared), search, log_catch_up: Self(Arc::clone(&log_catch_up.0)) };
        if let Err(error) = threads::spawn("recall", move || reader.run()) {
            tracing::warn!("cannot read the log for a follower: {error}");
            log_catch_up.0.lock().has_ended = true;
        }
        log_catch_up
    }

    /// The last position that the log shares with the follower; `None` if the follower needs a copy.
    pub fn common(&self) -> Poll<Option<GroupPosition>> {
        let found = self.0.lock();
        if found.common.is_some() || found.has_ended { Poll::Ready(found.common) } else { Poll::Pending }
    }

    /// Takes the next group after that position; `None` if no further one will come.
    pub fn take_group(&self) -> Poll<Option<(GroupPosition, StreamedParts)>> {
        let mut found = self.0.lock();
        let group = found.groups.pop_front().inspect(|(_, message)| found.bytes -= message.bytes());
        if group.is_some() || found.has_ended { Poll::Ready(group) } else { Poll::Pending }
    }

    pub fn has_groups(&self) -> bool {
        !self.0.lock().groups.is_empty()
    }

    pub fn allocated_bytes(&self) -> usize {
        self.0.lock().bytes
    }
}

struct Reader {
    shared: Arc<Shared>,
    search: Search,
    log_catch_up: LogCatchUp,
}

type Log<'d> = LogReader<'d, ReadOnly>;

impl Reader {
    fn mirror(&self) -> &MirrorHandle {
        self.shared.mirror.as_ref().expect("only a mirror has followers")
    }

    fn is_wanted(&self) -> bool {
        Arc::strong_count(&self.log_catch_up.0) > 1
    }

    fn run(self) {
        let read = self.search_and_give(&ReadOnly::at(self.mirror().handover.directory()));
        if let Some(error) = read.err().filter(|_| self.is_wanted()) {
            tracing::warn!("cannot read the log for a follower: {error}");
        }
        self.log_catch_up.0.lock().has_ended = true;
        self.mirror().wake();
    }

    fn search_and_give(&self, disk: &ReadOnly) -> io::Result<()> {
        let Some(&last) = self.search.theirs.ends.first() else { return Ok(()) };
        let Some(segment) = self.first_segment(disk, last)? else { return Ok(()) };
        let mut log = Log::open(disk, segment)?;
        let mut run = GroupRun::default();
        let mut first_block = 0;
        let mut missed_bytes = 0;
        while log.next_block() <= self.search.block {
            let block = self.read(&mut log)?;
            if !run.push_logged(&LoggedGroups::of(&block)) {
                first_block = log.next_block();
                missed_bytes = 0;
            } else if run.position() > last {
                missed_bytes += block.len();
            }
        }
        // A follower with groups of its own can save nothing until it has all the others, so they wait in its memory.
        let fits =
            |common: &GroupPosition| *common == last || missed_bytes <= self.shared.limits.buffered_bytes_max;
        match run.common(&self.search.theirs).filter(fits) {
            Some(common) if run.position() == self.search.position => {
                tracing::info!(missed_bytes, "a follower catches up from the log");
                self.log_catch_up.0.lock().common = Some(common);
                self.mirror().wake();
                self.give(Log::open(disk, segment)?, first_block, run.base(), common)
            }
            _ => Ok(()),
        }
    }

    /// The newest segment that begins before all groups of the follower, or else the oldest one before its `last`.
    fn first_segment(&self, disk: &ReadOnly, last: GroupPosition) -> io::Result<Option<u64>> {
        let newest = disk.names()?.iter().filter_map(|name| segment_in(name)).max().unwrap_or(0);
        let mut first = None;
        for segment in (1..=newest).rev() {
            let mut log = match Log::open(disk, segment) {
                Ok(log) if log.next_block() <= self.search.block => log,
                // The log writer may be beginning the newest one.
                Err(_) if segment < newest => break,
                _ => continue,
            };
            let position = LoggedGroups::of(&self.read(&mut log)?).position;
            if position <= last {
                first = Some(segment);
                // In the follower's last term, the two cannot have parted before a position that both have.
                if position.number <= self.search.theirs.after || position.term == last.term {
                    break;
                }
            }
        }
        Ok(first)
    }

    /// Reads the next block, as soon as the log writer has written it.
    fn read(&self, log: &mut Log<'_>) -> io::Result<Vec<u8>> {
        loop {
            match self.mirror().handover.written().filter(|_| self.is_wanted()) {
                Some(written) if written >= log.next_block() => return log.read(),
                Some(_) if self.mirror().disk_hangs.load(Ordering::Relaxed) => {
                    return Err(ErrorKind::TimedOut.into());
                }
                Some(_) => pause(CATCH_UP_PAUSE),
                None => return Err(io::Error::other("this node has stopped saving")),
            }
        }
    }

    /// Gives the groups after `common`. The run begins with `first_block`, which continues `position`.
    fn give(
        &self,
        mut log: Log<'_>,
        first_block: u64,
        mut position: GroupPosition,
        common: GroupPosition,
    ) -> io::Result<()> {
        while log.next_block() < first_block {
            self.read(&mut log)?;
        }
        while self.is_wanted() {
            let is_at_end = self.mirror().handover.written().is_some_and(|it| it < log.next_block());
            if is_at_end || self.log_catch_up.allocated_bytes() >= CATCH_UP_BYTES_MAX {
                pause(CATCH_UP_PAUSE);
                continue;
            }
            let bytes = self.read(&mut log)?;
            let block = LoggedGroups::of(&bytes);
            if !block.continues(std::mem::replace(&mut position, block.position)) {
                return Err(io::Error::other("its groups do not continue each other"));
            }
            for group in block.groups.iter().filter(|group| group.position > common) {
                self.push(group.position, encode_logged(group));
            }
        }
        Ok(())
    }

    fn push(&self, position: GroupPosition, message: StreamedParts) {
        let mut found = self.log_catch_up.0.lock();
        let is_first = found.groups.is_empty();
        found.bytes += message.bytes();
        found.groups.push_back((position, message));
        drop(found);
        if is_first {
            self.mirror().wake();
        }
    }
}
