//! Objectives: limits of percentiles and of errors, and whether a phase has met them.
//!
//! Invariant: a run at a fixed load and a step of a search are judged by the same rules. A percentile without any
//! latency is never met.

use std::fmt::{self, Display, Formatter};
use std::str::FromStr;
use std::time::Duration;

use hdrhistogram::Histogram;

use crate::quantities;
use crate::report::{ErrorObjective, LatencyObjective, Objectives, PERCENTILES, Phase, samples_min};

/// The value of `--errors-max`.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) enum ErrorsMax {
    Count(u64),
    /// A share of all requests.
    Share(f64),
}

impl FromStr for ErrorsMax {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, &'static str> {
        let count = quantities::count(0..=u64::MAX)(text).map(Self::Count).ok();
        count
            .or_else(|| {
                quantities::share(text).map(Self::Share).ok().filter(|_| !quantities::is_grouped(text))
            })
            .ok_or("expected a number of requests as in 10, or a share of them as in 0.1%")
    }
}

impl Display for ErrorsMax {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Count(count) => write!(formatter, "{count}"),
            Self::Share(share) => write!(formatter, "{}%", (share * 1e12).round() / 1e10),
        }
    }
}

impl ErrorsMax {
    /// The number of errors that are allowed among `requests`.
    fn among(self, requests: u64) -> u64 {
        match self {
            Self::Count(count) => count,
            // The product of 29% and 100 is slightly below 29.
            Self::Share(share) => (share * requests as f64 + 1e-9) as u64,
        }
    }
}

/// The limits of a run.
#[derive(Clone, Copy, Default, PartialEq, Debug)]
pub(crate) struct Objective {
    /// The maximum latency of each of the [`PERCENTILES`].
    pub(crate) latencies: [Option<Duration>; 5],
    /// Without it, an error reply fails the run.
    pub(crate) errors: Option<ErrorsMax>,
}

impl Objective {
    /// The limits by which a result was judged.
    pub(crate) fn of(judged: &Objectives) -> Self {
        let limit = |(name, _): (&str, f64)| {
            let objective = judged.latencies.iter().find(|it| it.percentile == name)?;
            Some(Duration::from_nanos((objective.limit_us * 1e3).round() as u64))
        };
        Self {
            latencies: PERCENTILES.map(limit),
            errors: judged.errors.as_ref().and_then(|it| it.limit.parse().ok()),
        }
    }

    /// The quantile, name and maximum latency of each bounded percentile.
    pub(crate) fn bounds(&self) -> impl Iterator<Item = (f64, &'static str, Duration)> {
        let bounds = PERCENTILES.into_iter().zip(self.latencies);
        bounds.filter_map(|((name, quantile), bound)| Some((quantile, name, bound?)))
    }

    /// The lowest rate that a step of this length can test: at least one request must lie above each percentile.
    pub(crate) fn least_rate(&self, length: Duration) -> f64 {
        let rate = |quantile: f64| 1.0 / ((1.0 - quantile) * length.as_secs_f64().max(1e-3));
        self.bounds().map(|(quantile, ..)| rate(quantile)).fold(rate(0.5), f64::max)
    }

    /// Compares `phase`, whose first error reply was `first_error`, with the limits; `None` if there are no limits.
    pub(crate) fn judge(&self, phase: &Phase, first_error: Option<&str>) -> Option<Objectives> {
        if *self == Self::default() {
            return None;
        }
        let requests = phase.operations + phase.unanswered;
        let samples = requests - phase.errors;
        let discredited = phase.discredited();
        let latency = |(quantile, name, bound): (f64, &str, Duration)| {
            let limit_us = bound.as_nanos() as f64 / 1e3;
            let latency_us =
                phase.latency_us.named().into_iter().find(|(own, _)| *own == name && samples > 0);
            LatencyObjective {
                percentile: name.to_owned(),
                limit_us,
                latency_us: latency_us.map(|(_, us)| us),
                met: latency_us.is_some_and(|(_, us)| us <= limit_us),
                by_maximum: samples < samples_min(quantile),
                discredited: discredited.contains(&name),
            }
        };
        let latencies: Vec<LatencyObjective> = self.bounds().map(latency).collect();
        let errors = self.errors.map(|limit| {
            let errors = phase.errors + phase.unanswered;
            let allowed = limit.among(requests);
            let met = requests > 0 && errors <= allowed;
            let first = first_error.map(String::from);
            ErrorObjective { limit: limit.to_string(), allowed, errors, met, first }
        });
        let met = latencies.iter().all(|one| one.met) && errors.as_ref().is_none_or(|errors| errors.met);
        Some(Objectives { met, latencies, errors })
    }

    /// Whether a step with `expected` operations cannot meet the objective any more, after `errors` error replies.
    pub(crate) fn is_lost(&self, latency_ns: &Histogram<u64>, errors: u64, expected: f64) -> bool {
        let is_slow = self.bounds().any(|(quantile, _, bound)| {
            let bound_ns = u64::try_from(bound.as_nanos()).unwrap_or(u64::MAX);
            // Latencies in the same histogram bucket as the limit count as within it.
            let within = latency_ns.count_between(0, bound_ns);
            (latency_ns.len() - within) as f64 > (1.0 - quantile) * expected
        });
        is_slow || self.errors.is_some_and(|limit| errors > limit.among(expected.ceil() as u64))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_are_limited_by_count_or_by_share() {
        let allowed =
            |text: &str| text.parse::<ErrorsMax>().map(|limit| (limit.to_string(), limit.among(100)));
        for (text, shown, count) in [("0", "0", 0), ("1", "1", 1), ("2k", "2000", 2000), ("29%", "29%", 29)] {
            assert_eq!(allowed(text), Ok((shown.to_owned(), count)));
        }
        assert_eq!(allowed("0.015"), Ok(("1.5%".to_owned(), 1)));
        assert!(["", "-1", "1.5", "101%"].into_iter().all(|text| allowed(text).is_err()));
    }

    #[test]
    fn a_step_is_lost_by_its_quantiles_or_its_errors() {
        let p99 = Some(Duration::from_micros(100));
        let p99_9 = Some(Duration::from_millis(1));
        let objective = Objective { latencies: [None, None, p99, p99_9, None], errors: "1%".parse().ok() };
        let mut latency_ns = Histogram::<u64>::new_with_bounds(1, 60_000_000_000, 3).unwrap();
        latency_ns.record_n(50_000, 990).unwrap();
        latency_ns.record_n(500_000, 10).unwrap();
        assert!(!objective.is_lost(&latency_ns, 10, 1000.0) && objective.is_lost(&latency_ns, 11, 1000.0));
        latency_ns.record_n(500_000, 10).unwrap();
        assert!(objective.is_lost(&latency_ns, 0, 1000.0) && !objective.is_lost(&latency_ns, 0, 3000.0));
        latency_ns.record_n(50_000_000, 4).unwrap();
        assert!(objective.is_lost(&latency_ns, 0, 3000.0), "by the 99.9th percentile");
    }
}
