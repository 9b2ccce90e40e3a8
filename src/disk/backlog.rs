//! Keeps the segments that snapshots replace, so that a mirror's follower can catch up from them.
//!
//! Invariant: no node loads these files, and they go with the values that they belong to. The oldest goes first, and
//! none takes space that values may need.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;

use crate::files::Directory;
use annulus_core::seeded_bug::seeded_bug;
use annulus_durability::{Disk, backlog_in, backlog_name, keep_as_spare, segment_in};
use annulus_shared::Shared;

/// How many bytes of such segments a node keeps. With 0, its backlog does not continue into the log at all.
pub(super) fn kept_bytes_max(shared: &Shared) -> u64 {
    if shared.mirror.is_some() { shared.settings.backlog_disk_bytes() as u64 } else { 0 }
}

/// How many bytes of its log a starting node takes into the backlog in memory.
pub(super) fn loaded_bytes_max(shared: &Shared) -> u64 {
    seeded_bug!(BacklogNotLoaded => return 0);
    if kept_bytes_max(shared) > 0 { shared.backlog_sizes().kept_bytes } else { 0 }
}

impl Directory {
    /// Links the segments that a snapshot which begins with `segment` is going to replace.
    pub(super) fn add_to_backlog(&self, segment: u64) -> io::Result<()> {
        seeded_bug!(ReplacedLogNotKept => return Ok(()));
        for name in self.names()? {
            if let Some(link) = segment_in(&name).filter(|number| *number < segment).map(backlog_name) {
                // A snapshot that has failed may have left it.
                let _ = self.remove(&link);
                fs::hard_link(self.path().join(name), self.path().join(link))?;
            }
        }
        Ok(())
    }

    /// The numbers of the kept segments, the oldest first.
    fn backlog(&self) -> Vec<u64> {
        let mut numbers: Vec<u64> =
            self.names().iter().flatten().filter_map(|name| backlog_in(name)).collect();
        numbers.sort_unstable();
        numbers
    }

    /// Removes the oldest segment; returns whether there was one.
    pub(super) fn give_up_oldest_backlog(&self) -> bool {
        self.backlog().first().is_some_and(|number| self.remove(&backlog_name(*number)).is_ok())
    }

    /// Removes the oldest segments beyond `bytes_max`, or makes spares of them. One that stays is found again.
    pub(super) fn shorten_backlog(&self, bytes_max: u64, keeps_spares: bool) {
        let mut bytes = 0;
        for number in self.backlog().into_iter().rev() {
            let name = backlog_name(number);
            let Ok(file) = fs::metadata(self.path().join(&name)) else { continue };
            bytes += file.len();
            if bytes > bytes_max {
                // A file that has another name must not be overwritten.
                let is_spare = keeps_spares && file.nlink() == 1;
                let _ = if is_spare { keep_as_spare(self, &name, number) } else { self.remove(&name) };
            }
        }
    }
}
