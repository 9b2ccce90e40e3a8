//! A simulated disk. The files are real ones in a temporary directory; what is simulated is when their contents are
//! safe, and how the disk fails.
//!
//! Invariant: a loss of power undoes only writes that no completed sync covers. Names and lengths that are set without
//! a write are safe at once; `tests/durability` loses those too.

use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::PathBuf;
use std::time::Duration;

use rustix::io::Errno;

/// The unit in which a write is torn.
const SECTOR_BYTES: u64 = 512;

/// The unit in which files get space.
const BLOCK_BYTES: u64 = 4096;

/// What a write has replaced.
struct Replaced {
    /// The number of the write on its disk.
    number: u64,
    offset: u64,
    bytes: Vec<u8>,
    file_bytes: u64,
}

/// The disk of a machine.
#[derive(Default)]
pub(crate) struct Disk {
    pub(crate) is_full: bool,
    /// Whether its node has ever found it so.
    pub(crate) has_lacked_space: bool,
    /// It reports no free space, but writes succeed, as they do while a node spends its reserve.
    pub(crate) is_nearly_full: bool,
    /// What each sync takes beyond the usual time.
    pub(crate) sync_time: Duration,
    /// What each write to the commit log takes, and the time before which none ends.
    pub(crate) log_write_time: Duration,
    pub(crate) log_writes_hang_until: Duration,
    /// No sync ends before this time; if there is a `stalled_name`, no sync of a file whose name begins with it.
    pub(crate) stalled_until: Duration,
    pub(crate) stalled_name: &'static str,
    /// Whether a loss of power undoes all writes that are not synced, and not only the last few.
    pub(crate) loses_all: bool,
    pub(crate) fails_next_sync: bool,
    /// How many writes there were, and how many of them losses of power have undone.
    pub(super) writes: u64,
    pub(crate) lost_writes: u64,
    pub(super) boots: u32,
    /// Each file with writes that are not synced, by its inode.
    unsynced: Vec<(u64, File, Vec<Replaced>)>,
}

impl Disk {
    pub(super) fn before_write(&mut self, file: &File, offset: u64, length: usize) -> io::Result<()> {
        let (inode, file_bytes) = file.metadata().map(|found| (found.ino(), found.len()))?;
        if self.is_full && offset + length as u64 > file_bytes.next_multiple_of(BLOCK_BYTES) {
            self.has_lacked_space = true;
            return Err(Errno::NOSPC.into());
        }
        let mut bytes = vec![0; length.min(file_bytes.saturating_sub(offset) as usize)];
        file.read_exact_at(&mut bytes, offset)?;
        if self.unsynced.iter().all(|(other, ..)| *other != inode) {
            // A descriptor of its own, because a clone would share the lock of the file.
            self.unsynced.push((inode, File::options().write(true).open(link_to(file))?, Vec::new()));
        }
        let (.., replaced) =
            self.unsynced.iter_mut().find(|(other, ..)| *other == inode).expect("it is there");
        replaced.push(Replaced { number: self.writes, offset, bytes, file_bytes });
        self.writes += 1;
        Ok(())
    }

    /// The time before which no sync of this file ends.
    pub(super) fn stall_of(&self, file: &File) -> Duration {
        let is_stalled = self.stalled_name.is_empty() || is_named(file, self.stalled_name);
        if is_stalled { self.stalled_until } else { Duration::ZERO }
    }

    /// How long a write to this file takes that begins now.
    pub(super) fn write_time(&self, file: &File, now: Duration) -> Duration {
        let time = self.log_writes_hang_until.saturating_sub(now) + self.log_write_time;
        if !time.is_zero() && is_named(file, "log") { time } else { Duration::ZERO }
    }

    /// Ends a sync that began after so many `writes`.
    pub(super) fn end_sync(&mut self, file: &File, writes: u64) -> io::Result<()> {
        if std::mem::take(&mut self.fails_next_sync) {
            return Err(Errno::IO.into());
        }
        let inode = file.metadata()?.ino();
        for (.., replaced) in self.unsynced.iter_mut().filter(|(other, ..)| *other == inode) {
            replaced.retain(|write| write.number >= writes);
        }
        Ok(())
    }

    /// Undoes the last of the writes to each file that are not synced, one of them perhaps in part.
    pub(super) fn lose_power(&mut self) {
        self.boots += 1;
        for (_, file, replaced) in std::mem::take(&mut self.unsynced) {
            let lost = &replaced[if self.loses_all { 0 } else { fastrand::usize(..=replaced.len()) }..];
            self.lost_writes += lost.len() as u64;
            for (place, write) in lost.iter().enumerate().rev() {
                let torn_at =
                    (write.offset + fastrand::u64(..2 * SECTOR_BYTES)).next_multiple_of(SECTOR_BYTES);
                let from =
                    if place == 0 && !self.loses_all && fastrand::bool() { torn_at } else { write.offset };
                write.undo(&file, from).expect("the real disk works");
            }
        }
    }
}

fn is_named(file: &File, prefix: &str) -> bool {
    let has_prefix =
        |path: PathBuf| path.file_name().is_some_and(|name| name.to_string_lossy().starts_with(prefix));
    std::fs::read_link(link_to(file)).is_ok_and(has_prefix)
}

fn link_to(file: &File) -> String {
    format!("/proc/self/fd/{}", std::os::fd::AsRawFd::as_raw_fd(file))
}

impl Replaced {
    /// Puts back what the file had from the offset `from` on.
    fn undo(&self, file: &File, from: u64) -> io::Result<()> {
        let length = file.metadata()?.len().min(self.file_bytes.max(from));
        file.write_all_at(self.bytes.get((from - self.offset) as usize..).unwrap_or_default(), from)?;
        file.set_len(length)
    }
}
