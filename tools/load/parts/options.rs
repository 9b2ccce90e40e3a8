//! The options of a part of a run, and their conversion to settings.
//!
//! Invariant: a load that cannot be divided between generators that know nothing of each other is refused.

use std::time::{Duration, SystemTime};

use clap::Args;

use super::Share;
use crate::load::mix::Operation;
use crate::load::settings::{Refused, Settings, Until};
use crate::quantities::DURATION_MAX;

/// A time that has passed for longer is a mistake, such as one of the time zone.
const PASSED_MAX: Duration = Duration::from_mins(10);

/// Options of a run on several machines.
#[derive(Args)]
#[command(next_help_heading = "Several load machines")]
pub(crate) struct PartOptions {
    /// Send only this part of the load, as in 2/3. The rate, the connections, the requests and the preload are those of
    /// all parts together. annulus-load merge joins the results of --json.
    #[arg(
        long,
        value_name = "NUMBER/COUNT",
        requires_all = ["start_at", "json"],
        conflicts_with_all = ["against", "find_max", "consume", "explain", "slowest", "server_pids", "preload_only"]
    )]
    part: Option<Share>,
    /// The time at which all parts begin, after they have connected and preloaded: in UTC as in 2030-01-31T12:00:00Z,
    /// or in seconds since 1970, as date +%s prints them.
    #[arg(long, value_name = "TIME", value_parser = time, requires = "part")]
    start_at: Option<SystemTime>,
}

/// The settings of a part.
#[derive(Clone, Copy)]
pub(crate) struct PartSettings {
    pub(crate) share: Share,
    pub(super) start_at: SystemTime,
}

fn time(text: &str) -> Result<SystemTime, String> {
    let seconds = text.parse().ok().filter(|seconds| *seconds < 1e11);
    let since_1970 = seconds.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    let time = (since_1970.map(|since| SystemTime::UNIX_EPOCH + since))
        .or_else(|| humantime::parse_rfc3339(text).ok())
        .ok_or("expected a time in UTC as in 2030-01-31T12:00:00Z, or seconds since 1970")?;
    let now = SystemTime::now();
    let fault = match now.duration_since(time) {
        Ok(passed) if passed > PASSED_MAX => "has passed",
        Err(ahead) if ahead.duration() > DURATION_MAX => "is more than a day away",
        _ => return Ok(time),
    };
    Err(format!("that time {fault}; this machine's clock says {}", humantime::format_rfc3339_seconds(now)))
}

impl PartOptions {
    pub(crate) fn share(&self) -> Share {
        self.part.unwrap_or(Share::WHOLE)
    }

    /// The settings of the part of the `whole` run, if one was asked for.
    pub(crate) fn settings(&self, whole: &Settings) -> Result<Option<PartSettings>, Refused> {
        let Some((share, start_at)) = self.part.zip(self.start_at) else { return Ok(None) };
        let fault = match whole.until {
            Until::Disturbed => {
                "--part: only the first part knows when the disturbances end; give --duration"
            }
            Until::Answered(requests) if requests < share.count as u64 => {
                "--part: a part would have no request; give more --requests"
            }
            _ if whole.mix.has(Operation::Insert) && whole.load.distribution == "latest" => {
                "--part: a part does not know which keys the others have inserted; give another --distribution \
                 than latest"
            }
            _ if whole.verify.is_some() && whole.preload && whole.mix.overwrites() => {
                "--part with --verify: one part's preload could overwrite the writes of another; run --preload-only \
                 before"
            }
            _ => return Ok(Some(PartSettings { share, start_at })),
        };
        Err(Refused::Combination(fault))
    }
}
