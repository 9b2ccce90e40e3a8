//! Groups the slowest requests by what has held them.
//!
//! Invariant: every request is in one group. Those whose cause is unknown are grouped by their longest stage.

use std::collections::BTreeMap;

use crate::report::{CauseGroup, SlowRequest};

/// The slowest request of each hundred is grouped, up to this number.
pub(super) const GROUPED_MAX: usize = 1000;

/// How many of the slowest requests are grouped, if so many were answered and so many are listed.
pub(super) fn grouped_count(requests: u64, listed: usize) -> usize {
    listed.max(GROUPED_MAX.min((requests / 100) as usize))
}

/// The groups of these requests, which begin with the slowest. The greatest sum of latencies comes first.
pub(super) fn by_cause(slowest: &[SlowRequest]) -> Vec<CauseGroup> {
    let mut members: BTreeMap<_, Vec<&SlowRequest>> = BTreeMap::new();
    for request in slowest {
        let cause = request.held_by.as_ref().map(|it| &it.text).ok_or(&request.blamed);
        members.entry((cause, &request.target)).or_default().push(request);
    }
    let group = |requests: Vec<&SlowRequest>| {
        let times = || requests.iter().map(|it| it.at_ms);
        CauseGroup {
            held_by: requests[0].held_by.clone(),
            blamed: requests[0].blamed.clone(),
            target: requests[0].target.clone(),
            requests: requests.len() as u64,
            latency_us: requests.iter().map(|it| it.latency_us).sum::<f64>() / requests.len() as f64,
            longest_us: requests[0].latency_us,
            first_at_ms: times().fold(f64::MAX, f64::min),
            last_at_ms: times().fold(f64::MIN, f64::max),
        }
    };
    let mut groups: Vec<_> = members.into_values().map(group).collect();
    groups.sort_by(|one, other| other.sum_us().total_cmp(&one.sum_us()));
    groups
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::{HeldBy, Stages};

    fn request(latency_us: f64, at_ms: f64, blamed: &str, cause: Option<&str>) -> SlowRequest {
        SlowRequest {
            at_ms,
            operation: String::new(),
            target: String::new(),
            latency_us,
            stages_us: Stages::default(),
            blamed: blamed.into(),
            replica: None,
            command: None,
            key: None,
            held_by: cause.map(|text| HeldBy { text: text.into(), ..HeldBy::default() }),
        }
    }

    #[test]
    fn the_cause_of_the_most_waiting_comes_first_and_unknown_ones_are_grouped_by_stage() {
        let slowest = [
            request(900.0, 1.0, "socket", None),
            request(600.0, 7.0, "execution", Some("SORT")),
            request(400.0, 3.0, "queue", Some("SORT")),
            request(300.0, 4.0, "queue", None),
        ];
        let line = |it: CauseGroup| {
            let CauseGroup { blamed, requests, latency_us, longest_us, first_at_ms, last_at_ms, .. } = &it;
            format!(
                "{} {blamed} {requests} {latency_us} {longest_us} {first_at_ms}..{last_at_ms}",
                it.cause()
            )
        };
        let lines: Vec<_> = by_cause(&slowest).into_iter().map(line).collect();
        let expected = [
            "SORT execution 2 500 600 3..7",
            "unknown socket 1 900 900 1..1",
            "unknown queue 1 300 300 4..4",
        ];
        assert_eq!(lines, expected);
        assert_eq!([50, 5000, 1 << 30].map(|requests| grouped_count(requests, 10)), [10, 50, GROUPED_MAX]);
    }
}
