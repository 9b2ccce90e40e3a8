//! Computes the results of a phase: rates, percentiles and CPU time per operation.
//!
//! Invariant: each figure is computed once, here, from the counters and the readings at the start and end of the phase.

use std::time::{Duration, Instant};

use crate::report::{OpenLoop, Part, Phase, Probe};

use crate::load::counters::{Counters, latency_us, percentiles_us};
use crate::load::dialect::Outcome;
use crate::load::process::Moment;

/// If an open loop's server answers less than this fraction of the scheduled requests, it did not keep up with the
/// rate.
const ANSWERED_MIN: f64 = 0.99;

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

/// Computes the results of a phase, with the names of its operations and servers.
pub(crate) fn phase(sum: &Counters, ends: &Ends<'_>, operations: &[String], targets: &[&str]) -> Phase {
    let all = sum.all();
    let Part {
        operations: answered,
        hits,
        misses,
        stored,
        errors,
        unanswered,
        operations_per_second,
        latency_us: latency,
        error_latency_us,
        ..
    } = all.part("", ends.duration);
    let by_operation = operations.iter().enumerate();
    let by_target = targets.iter().enumerate().filter(|_| targets.len() > 1);
    let server_ns = ends.end.server_nanos_since(ends.start);
    Phase {
        operations: answered,
        hits,
        misses,
        stored,
        errors,
        unanswered,
        error_latency_us,
        duration_ms: ends.duration.as_secs_f64() * 1e3,
        operations_per_second,
        replies_per_read: answered as f64 / sum.reads.max(1) as f64,
        latency_us: latency,
        by_operation: by_operation
            .map(|(place, operation)| sum.of_operation(place).part(operation, ends.duration))
            .collect(),
        by_target: by_target.map(|(place, name)| sum.of_target(place).part(name, ends.duration)).collect(),
        probe: None,
        explanation: None,
        open_loop: sum.service_ns.as_ref().map(|service_ns| OpenLoop {
            due: sum.due,
            sent_late: sum.sent_late,
            late_us_max: sum.late_max.as_secs_f64() * 1e6,
            service_us: latency_us(service_ns),
            short_of_rate: (all.in_time() as f64) < ANSWERED_MIN * sum.due as f64,
        }),
        percentiles_us: percentiles_us(&all.latency_ns),
        series: Vec::new(),
        longest_gap_ms: 0.0,
        outages: Vec::new(),
        server_cpu_us_per_operation: server_ns.map(|nanos| ends.per_operation_us(nanos, answered)),
        generator_cpu_us_per_operation: ends.per_operation_us(ends.end.own_nanos_since(ends.start), answered),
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
