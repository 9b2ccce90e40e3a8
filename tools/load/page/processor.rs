//! Plots the servers' CPU time per operation: a bar for each result, and annulus-echo as a line.
//!
//! Invariant: a single bar with nothing beside it is not drawn, because the overview has its figure.

use super::axes::{Axis, latency_label};
use super::canvas::{GREY, Plotted, measured, plot};
use crate::load::sheet::Sheet;
use crate::readable::latency;

pub(super) fn draw(plotted: &[Plotted<'_>], baseline_us: Option<f64>, sheet: &mut Sheet) {
    let bars: Vec<(&Plotted<'_>, f64)> = measured(plotted)
        .filter_map(|(result, phase)| Some((result, phase.server_cpu_us_per_operation?)))
        .collect();
    let most = bars.iter().map(|(_, cpu_us)| *cpu_us).chain(baseline_us).fold(0.0, f64::max);
    if bars.len() + usize::from(baseline_us.is_some()) < 2 || most <= 0.0 {
        return;
    }
    sheet.figure("Server CPU per operation", "User and system time.", || {
        let results = Axis::labelled(0.0..bars.len() as f64, Vec::new());
        plot(results, Axis::linear(0.0..most * 1.15, latency_label), |canvas| {
            for (place, (result, cpu_us)) in bars.iter().enumerate() {
                canvas.area(result.colour, [(place as f64 + 0.2, *cpu_us), (place as f64 + 0.8, 0.0)]);
                canvas.name(result.colour, &format!("{}: {}", result.name, latency(*cpu_us)));
            }
            if let Some(baseline_us) = baseline_us {
                canvas.level(GREY, baseline_us);
                canvas.name(GREY, &format!("the baseline: {}", latency(baseline_us)));
            }
        })
    });
}
