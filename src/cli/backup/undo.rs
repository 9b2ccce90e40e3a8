//! The values that the directories of nodes had at an earlier time, for `--until`.
//!
//! Invariant: a time is used only if every directory reaches back to it, and none is cut off before it. The time of a
//! flush means the state just before that flush, in every directory.

use std::path::{Path, PathBuf};

use jiff::tz::TimeZone;

use super::progress::Progress;
use crate::clock::wall_time;
use crate::output::CliError;
use crate::times::{TypedTime, in_utc};
use annulus_core::encoding::record::Record;
use annulus_core::types::WallTime;
use annulus_disk::shortfall::Shortfall;
use annulus_durability::{Loaded, LogCut, LoggedFlush, stamp_of};
use annulus_server::{PastState, PastValues, ValuesError};
use annulus_store::{KeyFilter, Store};

/// The nodes of a ring carry out one flush within so many milliseconds of each other.
const SAME_FLUSH_MS: u64 = 5000;

/// The log of a directory, and what it reaches over.
pub(crate) struct Timeline {
    pub(crate) values: PastValues,
    pub(crate) earliest: WallTime,
    /// The present, or the time of the last flush if that is later. A stamp may be a little ahead of the clock.
    latest: WallTime,
    pub(crate) flushes: Vec<LoggedFlush>,
    /// What the end of the log lacks, and the time of the last change before that end.
    pub(crate) shortfall: Option<(Shortfall, WallTime)>,
}

impl Timeline {
    /// Reads the whole log, and passes the records of each group to `each`.
    pub(crate) fn read(
        data_dir: &Path,
        progress: &mut Progress,
        mut each: impl FnMut(&[u8]),
    ) -> Result<Self, CliError> {
        let mut bytes = 0;
        let failed = |error: ValuesError| CliError::NotDone(error.to_string());
        let values = PastValues::open(data_dir).map_err(failed)?;
        let mut shortfall = Shortfall::of(data_dir).map_err(failed)?.map(|it| (it, WallTime(0)));
        let flushes = values.read(|records| {
            if let Some((_, last)) = &mut shortfall {
                *last =
                    Record::all(records).filter_map(|it| Some(stamp_of(&it?)?.wall())).fold(*last, Ord::max);
            }
            bytes += records.len();
            let _ = progress.show(|| format!("{} MiB of the log read so far", bytes >> 20));
            each(records);
        });
        let flushes = flushes.map_err(failed)?;
        let now = wall_time();
        let latest = flushes.iter().map(|flush| flush.time).fold(now, WallTime::max);
        let earliest = values.earliest().map_err(failed)?.unwrap_or(now);
        let shortfall = shortfall.map(|(why, last)| (why, last.max(earliest)));
        Ok(Self { values, earliest, latest, flushes, shortfall })
    }
}

/// An earlier time in some directories.
pub(crate) struct Past {
    pub(crate) time: WallTime,
    timelines: Vec<Timeline>,
    is_flush: bool,
    /// The range of times, for a refusal.
    kept: String,
    /// A line for each log that may be cut off before the time.
    pub(crate) doubts: String,
}

impl Past {
    pub(crate) fn find(
        directories: &[PathBuf],
        until: &TypedTime,
        progress: &mut Progress,
    ) -> Result<Self, CliError> {
        let read = |directory: &PathBuf| Timeline::read(directory, progress, |_| {});
        let timelines = directories.iter().map(read).collect::<Result<Vec<_>, _>>()?;
        let last_of = |time: fn(&Timeline) -> WallTime| timelines.iter().map(time).max().unwrap_or_default();
        let range = last_of(|it| it.earliest)..=last_of(|it| it.latest);
        let kept = format!("the log reaches from {} to {}", in_utc(*range.start()), in_utc(*range.end()));
        let time = until
            .within(&range, &TimeZone::system())
            .map_err(|why| CliError::NotDone(format!("{why}; {kept}")))?;
        let is_flush = timelines.iter().flat_map(|it| &it.flushes).any(|flush| flush.time == time);
        let mut doubts = String::new();
        for (directory, timeline) in directories.iter().zip(&timelines) {
            // More changes may have followed in the millisecond of the last one, but not before its flush.
            let is_passed = |(_, last): &&(Shortfall, WallTime)| time > *last || time == *last && !is_flush;
            let Some((shortfall, last)) = timeline.shortfall.as_ref().filter(is_passed) else { continue };
            let found = format!("{}: {shortfall}", directory.display());
            if *shortfall != Shortfall::Unknown {
                let advice = format!("copy the directory again, or give a time before {}", in_utc(*last));
                return Err(CliError::NotDone(format!("{found}; {advice}")));
            }
            doubts += &format!("\n{found}");
        }
        Ok(Self { time, timelines, is_flush, kept, doubts })
    }

    /// The values of the directory with this index.
    pub(crate) fn values(&self, index: usize, filter: KeyFilter<'_>) -> Result<(Store, Loaded), ValuesError> {
        let Timeline { values, flushes, earliest, .. } = &self.timelines[index];
        let distance = |flush: &&LoggedFlush| flush.time.0.abs_diff(self.time.0);
        let flush =
            flushes.iter().min_by_key(distance).filter(|it| self.is_flush && distance(it) <= SAME_FLUSH_MS);
        let cut = flush.map_or(LogCut::At(self.time), |flush| LogCut::Before(*flush));
        let why = match values.load_selected(cut, filter)? {
            PastState::Kept(store) => return Ok((*store, Loaded::default())),
            PastState::TooOld => format!("is not kept any more; {}", self.kept),
            PastState::Gap(gap) => {
                let from = in_utc(*gap.start().max(earliest));
                let to = in_utc(*gap.end());
                format!("lies in a gap of this member's log, from {from} to {to}: use another member")
            }
        };
        Err(ValuesError::NotKept(format!("{} {why}", in_utc(self.time))))
    }

    /// Lines that follow a first one.
    pub(crate) fn remark(&self) -> String {
        let before = if self.is_flush { "just before the flush " } else { "" };
        format!("\nthis is the state {before}at {}{}", in_utc(self.time), self.doubts)
    }
}
