//! The section with the counts, latencies and CPU times of the whole measurement.
//!
//! Invariant: scripts read the counts, the rate and the CPU times, so those lines have bare numbers.

use super::percentiles;
use crate::load::marks::discredited;
use crate::load::sheet::Sheet;
use crate::readable::{count, latency, percent};
use crate::report::{Delivery, OpenLoop, PERCENTILES, Phase, Report, ShardOutage, samples_min};

/// Number of outages that are listed.
const OUTAGES_MAX: usize = 5;
/// If the generator takes more of the mean latency, that is said.
const GENERATOR_SHARE_MAX: f64 = 0.2;

pub(super) fn write(report: &Report, sheet: &mut Sheet) {
    let Some(phase) = &report.measured else { return };
    sheet.heading(if report.search.is_some() { "Totals at the highest rate" } else { "Totals" });
    sheet.line("count", phase.operations);
    sheet.line("errors", phase.errors);
    sheet.line("misses", phase.misses);
    if report.unexplained_misses > 0 {
        sheet.warning(
            "KEYS ARE GONE",
            "the run has set the keys that it missed, and no server shows an eviction",
        );
    }
    sheet.line("duration", latency(phase.duration_ms * 1e3));
    if phase.unanswered > 0 {
        sheet.warning("UNANSWERED", format_args!("{} (in the latencies at their age)", phase.unanswered));
    }
    if phase.operations + phase.unanswered == 0 {
        return; // Nothing was due, so there are no latencies.
    }
    sheet.line("operations/s", format_args!("{:.0}", phase.operations_per_second));
    sheet.line("replies per read", format_args!("{:.1}", phase.replies_per_read));
    latencies(phase, sheet);
    if let Some(open) = &phase.open_loop {
        open_loop(phase, open, sheet);
    }
    outages(phase, sheet);
    match phase.server_cpu_us_per_operation {
        Some(cpu_us) => sheet.line("server CPU us/operation", format_args!("{cpu_us:.3}")),
        None => sheet.line("server CPU us/operation", "unknown without --server-pid"),
    }
    sheet.line("own CPU us/operation", format_args!("{:.3}", phase.generator_cpu_us_per_operation));
}

fn latencies(phase: &Phase, sheet: &mut Sheet) {
    if phase.operations + phase.unanswered > phase.errors {
        sheet.line("latency mean", latency(phase.latency_us.mean));
        for (name, quantile) in PERCENTILES {
            let too_few = || format!("- (needs {} samples)", count(samples_min(quantile)));
            sheet.line(&format!("latency {name}"), phase.latency_us.at(name).map_or_else(too_few, latency));
        }
        sheet.line("latency max", latency(phase.latency_us.max));
    }
    if phase.generator_latency_us > GENERATOR_SHARE_MAX * phase.latency_us.mean {
        let share = percent((phase.generator_latency_us / phase.latency_us.mean).min(1.0));
        let advice = "give it more --threads and cores, or less load";
        sheet.warning(
            "BUSY GENERATOR",
            format_args!("at least {share} of the latency is its own work: {advice}"),
        );
    }
    if let Some(Delivery { produced, received, latency_us, .. }) = &phase.delivery {
        sheet.line("produced, received", format_args!("{produced}, {received}"));
        sheet.line("producer to consumer", percentiles(latency_us, &["p50", "p99", "p99.9", "max"]));
    }
    if let Some(errors) = &phase.error_latency_us {
        sheet.line("latency of errors", percentiles(errors, &["p50", "p99", "max"]));
    }
}

fn open_loop(phase: &Phase, open: &OpenLoop, sheet: &mut Sheet) {
    if open.service_us.at("max").is_some() {
        sheet.line("service time", percentiles(&open.service_us, &["p50", "p99", "max"]));
    }
    sheet.line("due", open.due);
    sheet.line("sent late", format_args!("{} (the latest by {})", open.sent_late, latency(open.late_us_max)));
    if open.short_of_rate {
        sheet.warning("SHORT OF ITS RATE", "answered less than 99% of what was due in time");
    }
    if phase.discredited().iter().any(|name| phase.latency_us.at(name).is_some()) || phase.is_late() {
        let share = percent(open.late_share());
        let what = discredited(phase);
        sheet.warning(
            "SENT LATE",
            format_args!("{share} of what was due, by the generator; this discredits {what}"),
        );
    }
}

fn outages(phase: &Phase, sheet: &mut Sheet) {
    sheet.line("longest without success", latency(phase.longest_gap_ms * 1e3));
    let pauses = &phase.generator_pauses;
    if let Some(longest) = pauses.iter().max_by(|one, other| one.duration_ms.total_cmp(&other.duration_ms)) {
        let length = latency(longest.duration_ms * 1e3);
        let from = latency(longest.from_ms * 1e3);
        let others = if pauses.len() > 1 {
            format!(", the longest of {} pauses", pauses.len())
        } else {
            String::new()
        };
        sheet.warning(
            "PAUSED GENERATOR",
            format_args!("it stood still for {length} from {from} on{others}; the latencies include that"),
        );
    }
    for outage in phase.outages.iter().take(OUTAGES_MAX) {
        let length = latency(outage.duration_ms * 1e3);
        let from = latency(outage.from_ms * 1e3);
        sheet.warning("OUTAGE", format_args!("no successful reply for {length}, from {from} on"));
    }
    for ShardOutage { target, time } in phase.shard_outages.iter().take(OUTAGES_MAX) {
        let length = latency(time.duration_ms * 1e3);
        let from = latency(time.from_ms * 1e3);
        sheet.warning(
            "OUTAGE",
            format_args!("the shard of {target} did not serve for {length}, from {from} on"),
        );
    }
    if phase.outages.len() > OUTAGES_MAX {
        sheet.warning("OUTAGE", format_args!("{} more", phase.outages.len() - OUTAGES_MAX));
    }
}
