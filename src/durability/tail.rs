//! Finds where and how the commit log ends, without loading it.
//!
//! Invariant: nothing is changed. Whether the log should reach further is left to the caller.

use std::io;

use crate::block::BlockKind;
use crate::disk::{Disk, LogEnd};
use crate::names::{segment_in, segment_name};
use crate::segment::open_segment;

/// What follows the last group.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LogEnding {
    /// The mark of a process that has stopped.
    Marked,
    /// Nothing, or space for further groups.
    Open,
    /// A part of a block.
    Torn,
}

/// The end of a log.
#[derive(Clone, Copy, Debug)]
pub struct LogTail {
    /// The last segment that has begun, and the last valid group; both are 0 without any.
    pub end: LogEnd,
    /// What follows.
    pub ending: LogEnding,
}

impl LogTail {
    /// Reads the last segment.
    ///
    /// # Errors
    /// An I/O error.
    pub fn find(disk: &impl Disk) -> io::Result<Self> {
        let mut segments: Vec<u64> = disk.names()?.iter().filter_map(|name| segment_in(name)).collect();
        segments.sort_unstable();
        for (skipped, segment) in segments.into_iter().rev().enumerate() {
            let Some((mut file, first)) = open_segment(disk.open(&segment_name(segment))?)? else {
                continue;
            };
            let mut group = first.saturating_sub(1);
            let mut is_marked = false;
            while let Some((head, _)) = file.read()? {
                group = head.number;
                is_marked = head.kind == BlockKind::End;
            }
            let is_torn = skipped > 0 || !is_marked && file.ends_within(group.saturating_add(1))?;
            let ending = match (is_torn, is_marked) {
                (true, _) => LogEnding::Torn,
                (false, true) => LogEnding::Marked,
                (false, false) => LogEnding::Open,
            };
            return Ok(Self { end: LogEnd { segment, group }, ending });
        }
        Ok(Self { end: LogEnd::default(), ending: LogEnding::Torn })
    }
}
