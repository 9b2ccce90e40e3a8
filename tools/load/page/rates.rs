//! Plots latency against rate: of the steps of searches, of runs at several fixed rates, and of a rate that changes.
//!
//! Invariant: every measurement is a dot, and a curve passes through the median of the dots at each rate.

use plotters::style::RGBColor;

use super::axes::{Axis, latency_label, rate_label};
use super::canvas::{GREY, Plotted, colour, plot};
use super::over_time::{P50, P99};
use crate::load::sheet::Sheet;
use crate::readable::latency;
use crate::report::{Bound, Latency, Report, Slice, Verdict};
use crate::statistics::median;

/// The intervals of a rate that changes are grouped into so many ranges of rates.
const RANGES: f64 = 20.0;
/// An interval kept up if it answered this share of what was due in it. The rest may be in flight at its end.
const KEPT_UP_MIN: f64 = 0.95;

/// A percentile at a rate.
struct Dot {
    rate: f64,
    latency_us: f64,
    is_met: bool,
}

struct Curve {
    colour: RGBColor,
    name: String,
    dots: Vec<Dot>,
}

pub(super) fn draw(plotted: &[Plotted<'_>], sheet: &mut Sheet) {
    let searches = || plotted.iter().filter_map(|result| result.report.search.as_ref());
    let bounds: Vec<&Bound> = searches().flat_map(|search| &search.bounds).collect();
    let curves = curves(plotted, &bounds);
    let dots = || curves.iter().flat_map(|curve| &curve.dots);
    let Some(first) = dots().next() else { return };
    if bounds.is_empty() && dots().all(|dot| dot.rate == first.rate) {
        return;
    }
    let note = "A hollow dot is a rate that missed its objective, or that the server did not keep up with.";
    sheet.figure("Latency against rate", note, || {
        let latencies = dots().map(|dot| dot.latency_us).chain(bounds.iter().map(|bound| bound.latency_us));
        // A search doubles its rates.
        let rates = match searches().next() {
            Some(_) => Axis::logarithmic(dots().map(|dot| dot.rate), rate_label)?,
            None => Axis::linear(0.0..dots().map(|dot| dot.rate).fold(0.0, f64::max) * 1.05, rate_label),
        };
        plot(rates, Axis::logarithmic(latencies, latency_label)?, |canvas| {
            for Curve { colour, name, dots } in curves.iter().filter(|curve| !curve.dots.is_empty()) {
                let middle =
                    |dots: &[Dot]| Some((dots[0].rate, median(dots.iter().map(|dot| dot.latency_us))?));
                let line: Vec<_> =
                    dots.chunk_by(|one, next| one.rate == next.rate).filter_map(middle).collect();
                canvas.line(*colour, &line);
                dots.iter().for_each(|dot| canvas.dot(*colour, (dot.rate, dot.latency_us), dot.is_met));
                canvas.name(*colour, name);
            }
            for Bound { percentile, latency_us } in &bounds {
                canvas.level(GREY, *latency_us);
                canvas.name(GREY, &format!("objective: {percentile} within {}", latency(*latency_us)));
            }
        })
    });
}

/// A curve for each percentile if the results have one label, or else for each label.
fn curves(plotted: &[Plotted<'_>], bounds: &[&Bound]) -> Vec<Curve> {
    let is_one = plotted.iter().all(|result| result.report.label == plotted[0].report.label);
    let mut percentiles = if is_one { vec!["p50", "p99", "p99.9"] } else { Vec::new() };
    percentiles.extend(bounds.iter().map(|bound| &*bound.percentile));
    percentiles.extend(percentiles.is_empty().then_some("p99"));
    percentiles.sort_unstable();
    percentiles.dedup();
    let mut curves: Vec<Curve> = Vec::new();
    for Plotted { report, .. } in plotted {
        for percentile in &percentiles {
            let name =
                if is_one { (*percentile).to_owned() } else { format!("{percentile} of {}", report.label) };
            let place = curves.iter().position(|curve| curve.name == name).unwrap_or_else(|| {
                curves.push(Curve { colour: colour(curves.len()), name, dots: Vec::new() });
                curves.len() - 1
            });
            curves[place].dots.extend(dots(report, percentile));
        }
    }
    curves.iter_mut().for_each(|curve| curve.dots.sort_by(|one, other| one.rate.total_cmp(&other.rate)));
    curves
}

fn dots(report: &Report, percentile: &str) -> Vec<Dot> {
    let dot =
        |rate, latency: &Latency, is_met| Some(Dot { rate, latency_us: latency.at(percentile)?, is_met });
    if let Some(search) = &report.search {
        let steps = search.steps.iter();
        return steps
            .filter_map(|step| dot(step.rate_per_second, &step.latency_us, step.verdict == Verdict::Met))
            .collect();
    }
    let Some((rate, phase)) = report.load.rate_per_second.zip(report.measured.as_ref()) else {
        return Vec::new();
    };
    if report.load.rates.is_some() {
        return dots_of_series(&phase.series, percentile);
    }
    let kept_up = phase.open_loop.as_ref().is_some_and(|open| !open.short_of_rate);
    dot(rate, &phase.latency_us, kept_up).into_iter().collect()
}

/// For each range of rates, the median of the intervals that had such a rate.
fn dots_of_series(series: &[Slice], percentile: &str) -> Vec<Dot> {
    let figure = match percentile {
        "p50" => P50,
        "p99" => P99,
        _ => return Vec::new(),
    };
    // The last interval also has what was left over at the end.
    let whole = series.split_last().map_or(series, |(_, whole)| whole);
    let mut points: Vec<[f64; 3]> = (whole.iter())
        .filter_map(|slice| Some([slice.due_per_second?, figure(slice)?, slice.operations_per_second]))
        .collect();
    points.sort_by(|one, other| one[0].total_cmp(&other[0]));
    let width = points.last().map_or(1.0, |fastest| fastest[0] / RANGES);
    let ranges = points.chunk_by(|one, next| (one[0] / width).round() == (next[0] / width).round());
    let dot = |range: &[[f64; 3]]| {
        let middle = |place: usize| median(range.iter().map(|point| point[place]));
        Some(Dot { rate: middle(0)?, latency_us: middle(1)?, is_met: middle(2)? >= KEPT_UP_MIN * middle(0)? })
    };
    ranges.filter_map(dot).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_changing_rate_has_a_dot_for_each_range_of_rates() {
        let slice = |(due, operations_per_second, p99_us)| Slice {
            due_per_second: Some(due),
            operations_per_second,
            p99_us,
            samples: Some(100),
            ..Slice::default()
        };
        let series =
            [(1e3, 1e3, 30.0), (9e3, 5e3, 900.0), (1e3, 1e3, 10.0), (1e3, 1e3, 20.0), (1e6, 0.0, 1.0)];
        let dots = dots_of_series(&series.map(slice), "p99");
        let found: Vec<_> = dots.iter().map(|dot| (dot.rate, dot.latency_us, dot.is_met)).collect();
        assert_eq!(found, [(1e3, 20.0, true), (9e3, 900.0, false)]);
    }
}
