//! Joins the slices of one side to a phase, as if they had followed each other without a pause.
//!
//! Invariant: the counts and percentiles are those of all requests, and each slice is one interval of the series.

use std::time::Duration;

use super::explanations::Explanations;
use super::judgement::Sample;
use crate::load::counters::Counters;
use crate::load::settings::Settings;
use crate::load::summary;
use crate::report::{Outage, Phase, ShardOutage, Slice};

/// Maximum share of the requests that may be answered after the end of their slices without being a backlog.
const IN_FLIGHT_MAX: f64 = 0.1;

/// The slices of a side so far.
#[derive(Default)]
pub(super) struct Total {
    sum: Option<Counters>,
    duration: Duration,
    series: Vec<Slice>,
    outages: Vec<Outage>,
    shard_outages: Vec<ShardOutage>,
    generator_pauses: Vec<Outage>,
    longest_gap_ms: f64,
    server_cpu_us: Option<f64>,
    generator_cpu_us: f64,
    explanations: Option<Explanations>,
}

impl Total {
    /// Adds a slice, and returns its figures.
    pub(super) fn add(&mut self, phase: &Phase, counters: Counters, settings: &Settings) -> Sample {
        let all = counters.all();
        let length = Duration::from_secs_f64(phase.duration_ms / 1e3);
        let start_ms = self.duration.as_secs_f64() * 1e3;
        let shifted = |&time: &Outage| Outage { from_ms: start_ms + time.from_ms, ..time };
        self.outages.extend(phase.outages.iter().map(shifted));
        let of_shard = |it: &ShardOutage| ShardOutage { target: it.target.clone(), time: shifted(&it.time) };
        self.shard_outages.extend(phase.shard_outages.iter().map(of_shard));
        self.generator_pauses.extend(phase.generator_pauses.iter().map(shifted));
        if let Some((explanation, slowest)) = phase.explanation.as_ref().zip(settings.slowest) {
            self.explanations.get_or_insert_default().add(explanation, start_ms, slowest);
        }
        self.duration += length;
        self.longest_gap_ms = self.longest_gap_ms.max(phase.longest_gap_ms);
        let operations = phase.operations as f64;
        let cpu_us = phase.server_cpu_us_per_operation;
        self.series.push(summary::slice(&all, self.duration, length, cpu_us));
        self.server_cpu_us = cpu_us.map(|cpu_us| self.server_cpu_us.unwrap_or(0.0) + cpu_us * operations);
        self.generator_cpu_us += phase.generator_cpu_us_per_operation * operations;
        match &mut self.sum {
            Some(sum) => sum.add(&counters),
            None => self.sum = Some(counters),
        }
        let succeeded = 1.0 - phase.errors as f64 / operations.max(1.0);
        let rate = phase.open_loop.is_none().then_some(phase.operations_per_second * succeeded);
        Sample::new(&all.latency_ns, rate, cpu_us)
    }

    pub(super) fn first_error(&self) -> Option<String> {
        Some(self.sum.as_ref()?.first_error.as_ref()?.1.clone())
    }

    /// The phase of all slices; `None` without any.
    pub(super) fn phase(self, settings: &Settings) -> Option<Phase> {
        let sum = self.sum?;
        let targets = settings.target_names();
        let mut phase = summary::counted(&sum, self.duration, settings.mix.names(), &targets);
        if let Some(open) = &mut phase.open_loop {
            // Each slice ends with requests in flight, even if the server keeps up.
            let slice_us = phase.duration_ms * 1e3 / self.series.len() as f64;
            let in_flight = (phase.latency_us.mean / slice_us).min(IN_FLIGHT_MAX);
            let answered = sum.all().in_time() / open.due.max(1) as f64;
            open.short_of_rate &= answered + in_flight < summary::ANSWERED_MIN;
        }
        let operations = phase.operations.max(1) as f64;
        Some(Phase {
            explanation: self.explanations.map(Explanations::joined),
            series: self.series,
            outages: self.outages,
            shard_outages: self.shard_outages,
            generator_pauses: self.generator_pauses,
            longest_gap_ms: self.longest_gap_ms,
            server_cpu_us_per_operation: self.server_cpu_us.map(|cpu_us| cpu_us / operations),
            generator_cpu_us_per_operation: self.generator_cpu_us / operations,
            ..phase
        })
    }
}
