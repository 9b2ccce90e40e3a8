//! Plots latency and throughput over time, with outages as shaded bands.
//!
//! Invariant: an interval without enough samples has no latency, so a line breaks there. A plot has a bounded number of
//! points, and keeps the worst of the intervals that share one.

use plotters::style::{Color, RGBColor};

use super::axes::{Axis, latency_label, rate_label};
use super::canvas::{Canvas, GREY, Plotted, colour, measured, plot};
use crate::load::sheet::Sheet;
use crate::report::{Phase, Slice};

const POINTS_MAX: usize = 480;
const DUE: &str = "the rate that was due";
const OUTAGE: RGBColor = RGBColor(220, 60, 50);

/// A figure of an interval, if the interval has it.
type Figure = fn(&Slice) -> Option<f64>;

/// A line of a plot. It breaks at the points that are missing.
struct Curve {
    colour: RGBColor,
    name: String,
    points: Vec<Option<(f64, f64)>>,
}

pub(super) const P50: Figure = |slice| slice.has_enough(0.5).then_some(slice.p50_us);
pub(super) const P99: Figure = |slice| slice.has_enough(0.99).then_some(slice.p99_us);
const LONGEST: Figure = |slice| slice.has_enough(0.0).then_some(slice.max_us);

pub(super) fn draw(plotted: &[Plotted<'_>], sheet: &mut Sheet) {
    let of_results = |figure: Figure, worst: fn(f64, f64) -> f64| -> Vec<Curve> {
        let curve = |(result, phase): (&Plotted<'_>, &Phase)| Curve {
            colour: result.colour,
            name: result.side.to_owned(),
            points: points(phase, figure, worst),
        };
        measured(plotted).map(curve).collect()
    };
    let latencies = |curves: Vec<Curve>| {
        let axis = Axis::logarithmic(values(&curves), latency_label)?;
        lines(plotted, axis, &curves, None)
    };
    if let [(_, phase)] = measured(plotted).collect::<Vec<_>>()[..] {
        let curves = [("p50", P50), ("p99", P99)].into_iter().enumerate().map(|(number, (name, figure))| {
            Curve { colour: colour(number), name: name.to_owned(), points: points(phase, figure, f64::max) }
        });
        let note = "Percentiles of each interval that has enough replies for them.";
        sheet.figure("Latency over time", note, || latencies(curves.collect()));
    } else {
        let note = "The 99th percentile of each interval that has enough replies for it.";
        sheet.figure("Latency over time", note, || latencies(of_results(P99, f64::max)));
    }
    let note = "The slowest reply of each interval.";
    sheet.figure("Longest latency over time", note, || latencies(of_results(LONGEST, f64::max)));
    sheet.figure("Throughput over time", "Replies in each interval.", || {
        let mut curves = of_results(|slice| Some(slice.operations_per_second), f64::min);
        let (Plotted { report, .. }, phase) = measured(plotted).next()?;
        let steady =
            report.load.rate_per_second.or(report.search.as_ref().and_then(|search| search.found_per_second));
        let due = steady.filter(|_| report.load.rates.is_none());
        if due.is_none() {
            let points = points(phase, |slice| slice.due_per_second, f64::min);
            curves.insert(0, Curve { colour: GREY, name: DUE.to_owned(), points });
        }
        let most = values(&curves).chain(due).fold(0.0, f64::max);
        (most > 0.0).then(|| lines(plotted, Axis::linear(0.0..most * 1.1, rate_label), &curves, due))?
    });
}

fn values(curves: &[Curve]) -> impl Iterator<Item = f64> {
    curves.iter().flat_map(|curve| curve.points.iter().flatten()).map(|(_, value)| *value)
}

/// The series in at most `most` runs of intervals, each with its start and its end.
pub(super) fn spans(phase: &Phase, most: usize) -> impl Iterator<Item = (f64, f64, &[Slice])> {
    let mut end_ms = 0.0;
    phase.series.chunks(phase.series.len().div_ceil(most).max(1)).map(move |slices| {
        let start_ms = std::mem::replace(&mut end_ms, slices[slices.len() - 1].at_ms);
        (start_ms, end_ms, slices)
    })
}

fn points(phase: &Phase, figure: Figure, worst: fn(f64, f64) -> f64) -> Vec<Option<(f64, f64)>> {
    let point = |(start_ms, end_ms, slices): (f64, f64, &[Slice])| {
        Some((f64::midpoint(start_ms, end_ms), slices.iter().filter_map(figure).reduce(worst)?))
    };
    spans(phase, POINTS_MAX).map(point).collect()
}

/// The time axis of all results, if one of them has a series.
pub(super) fn time(plotted: &[Plotted<'_>]) -> Option<Axis> {
    let ends = measured(plotted).filter_map(|(_, phase)| phase.series.last()).map(|slice| slice.at_ms);
    ends.reduce(f64::max).filter(|end_ms| *end_ms > 0.0).map(Axis::time)
}

fn lines(plotted: &[Plotted<'_>], axis: Axis, curves: &[Curve], due: Option<f64>) -> Option<String> {
    plot(time(plotted)?, axis, |canvas| {
        for Curve { colour, name, points } in curves {
            for unbroken in points.split(Option::is_none).filter(|points| !points.is_empty()) {
                canvas.line(*colour, &unbroken.iter().flatten().copied().collect::<Vec<_>>());
                canvas.name(*colour, name);
            }
        }
        if let Some(due) = due {
            canvas.level(GREY, due);
            canvas.name(GREY, DUE);
        }
        annotate(plotted, canvas);
    })
}

/// Shades the outages, and marks the events of the nodes.
pub(super) fn annotate(plotted: &[Plotted<'_>], canvas: &mut Canvas<'_, '_, '_>) {
    for (result, phase) in measured(plotted) {
        let (colour, name) = match plotted {
            [_] => (OUTAGE, "outage: no successful reply".to_owned()),
            _ => (result.colour, format!("outage of {}", result.side)),
        };
        phase.explanation.iter().for_each(|explanation| super::explained::mark_events(explanation, canvas));
        for outage in &phase.outages {
            canvas.band(colour.mix(0.2), outage.from_ms, outage.from_ms + outage.duration_ms);
            let pale = |part: u8| 255 - (255 - part) / 5;
            canvas.name(RGBColor(pale(colour.0), pale(colour.1), pale(colour.2)), &name);
        }
    }
}
