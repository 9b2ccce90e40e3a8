//! Puts the intervals, outages and pauses of several parts on one axis of time.
//!
//! Invariant: the percentiles of an interval are those of the sum of the parts' histograms. The intervals of a late
//! part move by whole intervals.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::load::counters::{Replies, decoded, histogram};
use crate::load::summary;
use crate::report::{Outage, Phase, ShardOutage, Slice};

/// A part that stood still reports several intervals as one. Its rate is spread over at most so many.
const JOINED_MAX: u64 = 10_000;

/// The phase of a part, and by how much it began after the first one.
pub(super) struct Shifted<'a> {
    pub(super) phase: &'a Phase,
    pub(super) by_ms: f64,
}

/// What the parts have done in one interval.
#[derive(Default)]
struct Interval<'a> {
    end_ms: f64,
    operations_per_second: f64,
    due_per_second: Option<f64>,
    slices: Vec<&'a Slice>,
}

/// The series of all parts; `None` if a histogram is damaged.
pub(super) fn series(parts: &[Shifted<'_>], interval_ms: f64) -> Option<Vec<Slice>> {
    let mut intervals: BTreeMap<u64, Interval<'_>> = BTreeMap::new();
    for Shifted { phase, by_ms } in parts {
        let shift_ms = (by_ms / interval_ms).round() * interval_ms;
        // An end lies on a multiple of the interval, except for rounding errors and for the last one.
        let number_at = |at_ms: f64| ((at_ms + shift_ms) / interval_ms - 1e-3).ceil() as u64;
        let mut before = number_at(0.0);
        for slice in &phase.series {
            let last = number_at(slice.at_ms);
            for number in before.max(last.saturating_sub(JOINED_MAX)).saturating_add(1).min(last)..=last {
                let interval = intervals.entry(number).or_default();
                interval.end_ms =
                    interval.end_ms.max((slice.at_ms + shift_ms).min(number as f64 * interval_ms));
                interval.operations_per_second += slice.operations_per_second;
                if let Some(due) = slice.due_per_second {
                    *interval.due_per_second.get_or_insert(0.0) += due;
                }
                interval.slices.extend((number == last).then_some(slice));
            }
            before = last;
        }
    }
    intervals.into_values().map(Interval::slice).collect()
}

impl Interval<'_> {
    fn slice(self) -> Option<Slice> {
        let mut latency_ns = histogram();
        let mut errors = 0_u64;
        for slice in self.slices {
            latency_ns.add(decoded(slice.histogram.as_deref()?)?).ok()?;
            errors = errors.checked_add(slice.errors)?;
        }
        let all = Replies::of_latencies(latency_ns, errors);
        Some(Slice {
            at_ms: self.end_ms,
            operations_per_second: self.operations_per_second,
            due_per_second: self.due_per_second,
            ..summary::slice(&all, Duration::ZERO, Duration::ZERO, None)
        })
    }
}

/// The times that at least so many parts have among their `times`, in order.
pub(super) fn common(
    parts: &[Shifted<'_>],
    times: impl Fn(&Phase) -> Vec<Outage>,
    least: usize,
) -> Vec<Outage> {
    let shifted = |part: &Shifted<'_>| {
        let by_ms = part.by_ms;
        times(part.phase).into_iter().map(move |time| Outage { from_ms: time.from_ms + by_ms, ..time })
    };
    summary::overlaps(parts.iter().flat_map(shifted), least)
}

/// The times in which the shard of `target` did not serve some part.
pub(super) fn of_shard(parts: &[Shifted<'_>], target: &str) -> Vec<ShardOutage> {
    let own = |phase: &Phase| {
        phase.shard_outages.iter().filter(|it| it.target == target).map(|it| it.time).collect()
    };
    common(parts, own, 1).into_iter().map(|time| ShardOutage { target: target.to_owned(), time }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::counters::encoded;

    fn phase(slices: &[(f64, u64)], outage: (f64, f64)) -> Phase {
        let slice = |&(at_ms, latency_us): &(f64, u64)| {
            let mut latency_ns = histogram();
            latency_ns += latency_us * 1000;
            Slice {
                at_ms,
                operations_per_second: 10.0,
                histogram: Some(encoded(&latency_ns)),
                ..Slice::default()
            }
        };
        let outages = vec![Outage { from_ms: outage.0, duration_ms: outage.1 }];
        Phase { series: slices.iter().map(slice).collect(), outages, ..Phase::default() }
    }

    #[test]
    fn a_late_part_and_one_that_stood_still_are_put_in_their_places() {
        let first = phase(&[(100.0, 1), (300.0, 5)], (100.0, 300.0));
        let late = phase(&[(100.0, 2), (195.0, 3)], (60.0, 500.0));
        let parts = [Shifted { phase: &first, by_ms: 0.0 }, Shifted { phase: &late, by_ms: 190.0 }];
        let figures =
            |it: &Slice| (it.at_ms, it.operations_per_second, it.samples.unwrap(), it.max_us.round());
        assert_eq!(
            Vec::from_iter(series(&parts, 100.0).unwrap().iter().map(figures)),
            [(100.0, 10.0, 1, 1.0), (200.0, 10.0, 0, 0.0), (300.0, 20.0, 2, 5.0), (395.0, 10.0, 1, 3.0)]
        );
        let outages = |least| {
            let outages = common(&parts, |phase| phase.outages.clone(), least);
            Vec::from_iter(outages.iter().map(|it| (it.from_ms, it.duration_ms)))
        };
        assert_eq!([outages(2), outages(1)], [[(250.0, 150.0)], [(100.0, 650.0)]]);
    }
}
