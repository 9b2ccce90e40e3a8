//! Measures for how long keys were not served.
//!
//! Invariant: a key is unserved from the time at which a client asks for it until the next transaction of any client
//! on that key is done. A key that nobody asks for therefore does not count. Times are in microseconds.

use std::collections::BTreeMap;
use std::ops::Range;

use annulus_history::serializability::Ending;

/// A request that is sent this soon after a kill still counts for it. The next fault does not begin earlier.
const KILL_WINDOW_US: u64 = 50_000;

/// A transaction, reduced to its keys and times.
pub(super) struct Attempt {
    pub(super) keys: Vec<String>,
    pub(super) began: u64,
    pub(super) ending: Ending,
}

/// The times for which one of `keys` was unserved. A time that has not ended counts until `end`.
pub(super) fn outages(attempts: &[Attempt], keys: &[String], end: u64) -> Vec<Range<u64>> {
    let mut times: BTreeMap<&str, (Vec<u64>, Vec<u64>)> =
        keys.iter().map(|key| (key.as_str(), Default::default())).collect();
    for attempt in attempts {
        for key in &attempt.keys {
            let Some((asked, served)) = times.get_mut(key.as_str()) else { continue };
            asked.push(attempt.began);
            if let Ending::Done(at) = attempt.ending {
                served.push(at);
            }
        }
    }
    let mut outages = Vec::new();
    for (asked, mut served) in times.into_values() {
        served.sort_unstable();
        let next = |began| served.get(served.partition_point(|&at| at < began)).copied().unwrap_or(end);
        outages.extend(asked.into_iter().map(|began| began..next(began)));
    }
    outages
}

pub(super) fn longest_ms(outages: &[Range<u64>]) -> u64 {
    outages.iter().map(|outage| outage.end.saturating_sub(outage.start)).max().unwrap_or(0) / 1000
}

/// The longest time from a kill until a key was served that clients were asking for.
pub(super) fn longest_after_kill_ms(outages: &[Range<u64>], killed_at: u64) -> u64 {
    let begun = outages.iter().filter(|outage| outage.start <= killed_at + KILL_WINDOW_US);
    begun.map(|outage| outage.end.saturating_sub(killed_at)).max().unwrap_or(0) / 1000
}

/// The longest time in which no transaction at all was done.
pub(super) fn longest_gap_ms(attempts: &[Attempt], end: u64) -> u64 {
    let done = |attempt: &Attempt| if let Ending::Done(at) = attempt.ending { Some(at) } else { None };
    let mut times: Vec<u64> = attempts.iter().filter_map(done).chain([0, end]).collect();
    times.sort_unstable();
    times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or(0) / 1000
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_unserved_although_others_are_served() {
        let attempt = |key: &str, began_ms: u64, ending| Attempt {
            keys: vec![key.into()],
            began: began_ms * 1000,
            ending,
        };
        let attempts = [
            attempt("locked", 100, Ending::Unknown),
            attempt("free", 400, Ending::Done(401_000)),
            attempt("locked", 600, Ending::Done(800_000)),
            attempt("free", 2000, Ending::Done(2_001_000)),
        ];
        let outages = outages(&attempts, &["locked".into(), "free".into()], 2_001_000);
        assert_eq!(longest_ms(&outages), 700);
        assert_eq!([300_000, 1_000_000].map(|kill| longest_after_kill_ms(&outages, kill)), [500, 0]);
        assert_eq!(longest_gap_ms(&attempts, 2_001_000), 1201);
    }
}
