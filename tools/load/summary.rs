//! Computes the results of a phase: rates, percentiles and CPU time per operation.
//!
//! Invariant: each figure is computed once, here, from the counters and the readings at the start and end of the phase.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crate::report::{BANDS_PER_DECADE, OpenLoop, Outage, Phase, Probe, Slice, samples_min};
use hdrhistogram::Histogram;

use crate::load::counters::{Counters, Replies, latency_us, percentiles_us};
use crate::load::dialect::Outcome;
use crate::load::process::Moment;

/// If an open loop's server answers less than this fraction of the scheduled requests, it did not keep up with the
/// rate.
pub(crate) const ANSWERED_MIN: f64 = 0.99;

/// Readings at the start and end of a phase.
pub(crate) struct Ends<'a> {
    pub(crate) start: &'a Moment,
    pub(crate) end: &'a Moment,
    pub(crate) count_from: Instant,
    /// Time for which requests were sent.
    pub(crate) duration: Duration,
    /// When the last counted reply came.
    pub(crate) drained_at: Instant,
}

impl Ends<'_> {
    /// CPU time per operation in microseconds, for a total of `nanos`. CPU times are read slightly later than the
    /// measurement starts and ends, which matters in short phases.
    fn per_operation_us(&self, nanos: u64, operations: u64) -> f64 {
        let read_s = (self.end.at - self.start.at.max(self.count_from)).as_secs_f64();
        let share =
            if read_s > 0.0 { (self.drained_at - self.count_from).as_secs_f64() / read_s } else { 1.0 };
        nanos as f64 / 1e3 * share / operations.max(1) as f64
    }
}

/// Computes the results of a phase, with the names of its operations.
pub(crate) fn phase(sum: &Counters, ends: &Ends<'_>, operations: &[String], targets: &[String]) -> Phase {
    let per_operation_us = |nanos| ends.per_operation_us(nanos, sum.answered());
    Phase {
        server_cpu_us_per_operation: ends.end.server_nanos_since(ends.start).map(per_operation_us),
        generator_cpu_us_per_operation: per_operation_us(ends.end.own_nanos_since(ends.start)),
        ..counted(sum, ends.duration, operations, targets)
    }
}

/// The results that follow from the counters alone.
pub(crate) fn counted(
    sum: &Counters,
    duration: Duration,
    operations: &[String],
    targets: &[String],
) -> Phase {
    let all = sum.all();
    let total = all.part("", duration);
    let by_operation = operations.iter().enumerate();
    let by_target = targets.iter().enumerate().filter(|_| targets.len() > 1);
    Phase {
        operations: total.operations,
        hits: total.hits,
        misses: total.misses,
        stored: total.stored,
        errors: total.errors,
        unanswered: total.unanswered,
        error_latency_us: total.error_latency_us,
        duration_ms: duration.as_secs_f64() * 1e3,
        operations_per_second: total.operations_per_second,
        replies_per_read: total.operations as f64 / sum.reads.max(1) as f64,
        latency_us: total.latency_us,
        by_operation: by_operation
            .map(|(place, operation)| sum.of_operation(place).part(operation, duration))
            .collect(),
        by_target: by_target.map(|(place, it)| sum.of_target(place).part(it, duration)).collect(),
        open_loop: sum.service_ns.as_ref().map(|service_ns| OpenLoop {
            due: sum.due,
            sent_late: sum.sent_late,
            late_us_max: sum.late_max.as_secs_f64() * 1e6,
            service_us: latency_us(service_ns),
            short_of_rate: all.in_time() < ANSWERED_MIN * sum.due as f64,
        }),
        percentiles_us: percentiles_us(&all.latency_ns),
        generator_latency_us: sum.unread.as_secs_f64() * 1e6 / all.latency_ns.len().max(1) as f64,
        ..Phase::default()
    }
}

/// Computes the results of a probe.
pub(crate) fn probe(sum: &Counters) -> Probe {
    let all = sum.all();
    let service_ns = sum.service_ns.as_ref().unwrap_or(&all.latency_ns);
    Probe {
        operations: all.count(),
        errors: all.of(Outcome::Error),
        unanswered: all.unanswered,
        latency_us: latency_us(&all.latency_ns),
        service_us: latency_us(service_ns),
    }
}

/// Computes the results of an interval of this `length`, which ends `at` this time of its phase.
pub(crate) fn slice(all: &Replies, at: Duration, length: Duration, server_cpu_us: Option<f64>) -> Slice {
    let quantile_us = |quantile| all.latency_ns.value_at_quantile(quantile) as f64 / 1e3;
    Slice {
        at_ms: at.as_secs_f64() * 1e3,
        operations_per_second: all.per_second(length),
        due_per_second: None,
        p50_us: quantile_us(0.5),
        p99_us: quantile_us(0.99),
        max_us: all.latency_ns.max() as f64 / 1e3,
        samples: Some(all.latency_ns.len()),
        samples_up_to_ns: bands(&all.latency_ns),
        histogram: None,
        errors: all.of(Outcome::Error),
        server_cpu_us_per_operation: server_cpu_us,
    }
}

/// A percentile of latencies that are given with their counts: the highest one with its share of them above it.
pub(crate) fn percentile_us(mut latencies_ns: Vec<(u64, u64)>, quantile: f64) -> f64 {
    latencies_ns.sort();
    let mut above = latencies_ns.iter().map(|(_, count)| count).sum::<u64>() / samples_min(quantile);
    let at =
        latencies_ns.iter().rfind(|(_, count)| above.checked_sub(*count).map(|rest| above = rest).is_none());
    at.map_or(0.0, |(nanos, _)| *nanos as f64 / 1e3)
}

/// The times in which at least so many of `times` go on at once, in order.
pub(crate) fn overlaps(times: impl IntoIterator<Item = Outage>, least: usize) -> Vec<Outage> {
    let ends = |time: Outage| [(time.from_ms, true), (time.from_ms + time.duration_ms, false)];
    let mut changes: Vec<_> = times.into_iter().filter(|it| it.duration_ms > 0.0).flat_map(ends).collect();
    changes.sort_by(|one, other| one.0.total_cmp(&other.0));
    let mut overlaps: Vec<Outage> = Vec::new();
    let mut going_on = 0;
    for (at_ms, begins) in changes {
        going_on += usize::from(begins);
        match overlaps.last_mut() {
            _ if going_on != least => {}
            Some(last) if !begins => last.duration_ms = at_ms - last.from_ms,
            _ => overlaps.push(Outage { from_ms: at_ms, duration_ms: 0.0 }),
        }
        going_on -= usize::from(!begins);
    }
    overlaps.retain(|overlap| overlap.duration_ms > 0.0);
    overlaps
}

/// The numbers of latencies by the upper ends of their bands.
fn bands(latency_ns: &Histogram<u64>) -> BTreeMap<u64, u64> {
    let mut bands = BTreeMap::new();
    let mut up_to_ns = 0;
    for recorded in latency_ns.iter_recorded() {
        let nanos = recorded.value_iterated_to().max(1);
        if nanos > up_to_ns {
            let band = ((nanos as f64).log10() * BANDS_PER_DECADE).ceil();
            up_to_ns = 10_f64.powf(band / BANDS_PER_DECADE).round() as u64;
        }
        *bands.entry(up_to_ns).or_default() += recorded.count_at_value();
    }
    bands
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_latency_is_counted_in_the_band_around_it() {
        let mut latency_ns = Histogram::new(3).unwrap();
        [990, 1000, 1001, 1300, 455_000_000].into_iter().for_each(|nanos| latency_ns += nanos);
        assert_eq!(Vec::from_iter(bands(&latency_ns)), [(1000, 2), (1334, 2), (562_341_325, 1)]);
    }
}
