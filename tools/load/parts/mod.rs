//! One run on several load machines: each generator takes a part, and `merge` joins their results.
//!
//! `options` has the command line, `share` divides the load, `merge` adds the results, and `timeline` their series.
//!
//! Invariant: the settings are those of the whole run in every part. The generators know nothing of each other, and
//! agree only on a time of their clocks.

pub(crate) mod merge;
mod options;
mod share;
mod timeline;

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};
use std::{fs, thread};

use serde_json::Value;

use crate::Protocol;
use crate::load::pool::{Failure, usual_interval};
use crate::load::settings::{Settings, Until};
use crate::load::stop::Stop;
use crate::report::RunPart;
use crate::resp::{Connection, Reply};
pub(crate) use options::{PartOptions, PartSettings};
pub(crate) use share::Share;

/// The longest time for which a signal goes unnoticed during the wait.
const LOOK: Duration = Duration::from_millis(50);
/// A server's time says too little about this machine's clock if the reply has taken longer.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(40);

impl PartSettings {
    /// The part's entry in the report, before it has begun.
    pub(crate) fn report(&self, settings: &Settings) -> RunPart {
        let length = match settings.until {
            Until::Elapsed(length) | Until::Replayed(Some(length)) => length,
            _ => Duration::ZERO,
        };
        RunPart {
            number: self.share.index + 1,
            count: self.share.count,
            start_at: humantime::format_rfc3339_millis(self.start_at).to_string(),
            late_ms: 0.0,
            clock_behind_ms: None,
            settings: common_settings(settings),
            interval_ms: settings.interval.unwrap_or(usual_interval(length)).as_secs_f64() * 1e3,
            counters: None,
        }
    }

    /// Waits for the agreed time, and returns by how much it has passed.
    pub(crate) fn wait(&self, stop: &Stop) -> Result<Duration, Failure> {
        while !stop.is_interrupted() {
            match SystemTime::now().duration_since(self.start_at) {
                Ok(late) => return Ok(late),
                // No event tells that the clock has been set.
                Err(early) => thread::sleep(early.duration().min(LOOK)),
            }
        }
        Err(Failure::Interrupted)
    }
}

/// What all parts of a run have in common. It follows from the report's format, so no new setting is forgotten.
fn common_settings(settings: &Settings) -> BTreeMap<String, String> {
    let Ok(Value::Object(load)) = serde_json::to_value(&settings.load) else { return BTreeMap::new() };
    let text = |value: Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let mut common: BTreeMap<String, String> =
        load.into_iter().filter(|(name, _)| name != "threads").map(|(name, it)| (name, text(it))).collect();
    let length = match settings.until {
        Until::Elapsed(length) | Until::Replayed(Some(length)) => format!("{length:?}"),
        Until::Answered(requests) => format!("{requests} requests"),
        Until::Replayed(None) | Until::Disturbed => "open".to_owned(),
    };
    let limits = settings.objective.bounds().map(|(_, name, limit)| format!("{name} {limit:?}"));
    let limits = limits.chain(settings.objective.errors.map(|limit| format!("errors {limit}")));
    common.insert("length".to_owned(), length);
    common.insert("warm_up".to_owned(), format!("{:?}", settings.warm_up));
    common.insert("verification".to_owned(), settings.verify.is_some().to_string());
    common.insert("database".to_owned(), settings.database.to_string());
    common.insert("objectives".to_owned(), limits.collect::<Vec<_>>().join(", "));
    if let Some(replay) = &settings.replay {
        // Each machine may keep the recording in another place.
        let bytes = fs::metadata(&replay.path).map_or(0, |file| file.len());
        common.insert("mix".to_owned(), format!("a recording of {bytes} bytes"));
    }
    common
}

/// By how much this machine's clock is behind that of the first server, if that tells its time quickly.
pub(crate) fn clock_behind_ms(settings: &Settings) -> Option<f64> {
    let target = settings.targets.first().filter(|_| settings.protocol != Protocol::Memcached)?;
    let login = settings.login.to(target);
    let mut connection = Connection::with_patience(target.address, &login, 10 * ROUND_TRIP_MAX).ok()?;
    for _ in 0..3 {
        let asked_at = SystemTime::now();
        let Reply::Array(time) = connection.call(&[vec!["TIME"]]).ok()?.pop()? else { return None };
        let round_trip = asked_at.elapsed().ok()?;
        let [seconds, micros] =
            [0, 1].map(|place| time.get(place)?.text().parse::<u32>().ok().map(f64::from));
        let own = (asked_at + round_trip / 2).duration_since(SystemTime::UNIX_EPOCH).ok()?;
        if round_trip <= ROUND_TRIP_MAX {
            return Some((seconds? - own.as_secs_f64()) * 1e3 + micros? / 1e3);
        }
    }
    None
}
