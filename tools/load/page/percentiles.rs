//! Plots latency by percentile; each step to the right adds a nine.
//!
//! Invariant: a curve ends where its samples do.

use super::axes::{Axis, latency_label, short};
use super::canvas::{Plotted, measured, plot};
use crate::load::sheet::Sheet;

/// The position of a quantile on the axis.
fn nines(quantile: f64) -> f64 {
    -(1.0 - quantile).log10()
}

pub(super) fn draw(plotted: &[Plotted<'_>], sheet: &mut Sheet) {
    let note = if plotted.iter().any(|plotted| plotted.report.load.arrivals.is_some()) {
        "From the moment a request was due."
    } else {
        "From send to reply, in a closed loop: a stall hides the requests that it held up."
    };
    sheet.figure("Latency by percentile", note, || {
        let points = || measured(plotted).flat_map(|(_, phase)| &phase.percentiles_us);
        let right = points().map(|&(quantile, _)| nines(quantile)).fold(0.0, f64::max).min(9.0);
        let latencies =
            Axis::logarithmic(points().map(|&(_, us)| us), latency_label).filter(|_| right > 0.0)?;
        // The labels get longer with each nine, so a long axis has every second one.
        let labelled = (1..=right as i32).filter(|nines| right < 5.0 || nines % 2 == 0);
        let quantiles = [0.5].into_iter().chain(labelled.map(|nines| 1.0 - 0.1_f64.powi(nines)));
        let labels =
            quantiles.map(|quantile| (nines(quantile), format!("p{}", short(quantile * 1e4) / 100.0)));
        plot(Axis::labelled(0.0..right, labels.collect()), latencies, |canvas| {
            for (result, phase) in measured(plotted) {
                let curve: Vec<_> = phase.percentiles_us.iter().map(|&(at, us)| (nines(at), us)).collect();
                canvas.line(result.colour, &curve);
                canvas.name(result.colour, result.side);
            }
        })
    });
}
