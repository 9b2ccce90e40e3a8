//! Cuts a recording into the slices of a comparison.
//!
//! Invariant: both sides get the whole recording in its order. A paced replay is cut by the recorded time, and one at
//! the highest speed by the number of requests, so the slices of a pair have the same requests unless one has overrun.

use std::fs;
use std::time::Duration;

use crate::load::plan::Plan;
use crate::load::pool::StagePlan;
use crate::load::replay::{Replay, ReplaySlice};
use crate::load::settings::{Refused, Settings, Until};

/// How a recording is cut.
#[derive(Clone, Copy)]
pub(super) enum Cutting {
    /// By the time of the replay: the `length` behind the warm-up, which may be all the rest. The
    /// `requests` include those of the warm-up.
    ByTime { length: Duration, is_whole: bool, requests: u64 },
    /// Into equal shares of so many requests.
    ByRequests(u64),
}

impl Cutting {
    /// Reads the recording of side `a` to its end, or to that of so many `requests`.
    pub(super) fn of(a: &Settings, replay: &Replay, requests: Option<u64>) -> Result<Self, Refused> {
        let refuse = |fault| Err(Refused::Combination(fault));
        let limit = if let Until::Replayed(limit) = a.until { limit } else { None };
        if !fs::metadata(&replay.path).is_ok_and(|file| file.is_file()) || replay.path == "-" {
            return refuse(
                "--against reads the recording for each side, so --replay needs a file and not a pipe",
            );
        }
        let extent = replay.extent(a.protocol, requests, limit.map(|limit| limit + a.warm_up));
        match extent.map_err(Refused::Recording)? {
            (_, None) if limit.is_some() || !a.warm_up.is_zero() => refuse(
                "--against with --speed max would end each side at another request; give --requests in the place of \
                 --duration and --warm-up",
            ),
            (requests, None) => Ok(Self::ByRequests(requests)),
            (requests, Some(whole)) => {
                let rest = whole.saturating_sub(a.warm_up);
                let limit = limit.filter(|limit| *limit < rest);
                Ok(Self::ByTime { length: limit.unwrap_or(rest), is_whole: limit.is_none(), requests })
            }
        }
    }

    /// The number of requests that each side gets.
    pub(super) const fn requests(self) -> u64 {
        let (Self::ByTime { requests, .. } | Self::ByRequests(requests)) = self;
        requests
    }

    /// The length of a side, as that of a load which is generated.
    pub(super) const fn until(self) -> Until {
        match self {
            Self::ByTime { length, .. } => Until::Elapsed(length),
            Self::ByRequests(requests) => Until::Answered(requests),
        }
    }

    /// The stage of slice `number` of so many, for a side that has `replayed` for this time behind its `warm_up`;
    /// `None` if that side has overrun the whole slice.
    pub(super) fn stage(
        self,
        number: u32,
        slices: u32,
        warm_up: Duration,
        replayed: Duration,
    ) -> Option<StagePlan> {
        let is_last = number + 1 == slices;
        let length = match self {
            Self::ByTime { length, is_whole, .. } if !(is_last && is_whole) => {
                Some((length * (number + 1) / slices).checked_sub(replayed).filter(|rest| !rest.is_zero())?)
            }
            _ => None,
        };
        let replay_slice = Some(ReplaySlice { from: warm_up + replayed, is_last });
        Some(StagePlan { length, replay_slice, ..StagePlan::new(Plan::Replay, None) })
    }
}
