//! Plots latency and throughput over time, with outages as shaded bands.
//!
//! Invariant: an interval without enough samples has no latency, so a line breaks there, unless neighbours are joined
//! for p99. A plot has a bounded number of points, and keeps the worst of the intervals that share one.

use maud::Html;
use plotters::style::{Color, RGBColor};

use super::axes::{Axis, latency_label, rate_label};
use super::canvas::{Canvas, GREY, Plotted, colour, measured, plot};
use crate::load::sheet::Sheet;
use crate::load::summary::percentile_us;
use crate::report::{Phase, ShardOutage, Slice, samples_min};

const POINTS_MAX: usize = 480;
const DUE: &str = "the rate that was due";
const OUTAGE: RGBColor = RGBColor(220, 60, 50);
const SHARD_OUTAGE: RGBColor = RGBColor(250, 215, 140);

/// A figure of an interval, if the interval has it.
type Figure = fn(&Slice) -> Option<f64>;

/// A line of a plot. It breaks at the points that are missing.
struct Curve {
    colour: RGBColor,
    name: String,
    points: Points,
}

type Points = Vec<Option<(f64, f64)>>;

pub(super) const P50: Figure = |slice| slice.has_enough(0.5).then_some(slice.p50_us);
pub(super) const P99: Figure = |slice| slice.has_enough(0.99).then_some(slice.p99_us);
const LONGEST: Figure = |slice| slice.has_enough(0.0).then_some(slice.max_us);

pub(super) fn draw(plotted: &[Plotted<'_>], sheet: &mut Sheet) {
    let of_results = |points: &dyn Fn(&Phase) -> Points| -> Vec<Curve> {
        let curve = |(result, phase): (&Plotted<'_>, &Phase)| Curve {
            colour: result.colour,
            name: result.side.to_owned(),
            points: points(phase),
        };
        measured(plotted).map(curve).collect()
    };
    let latencies = |curves: Vec<Curve>| {
        let axis = Axis::logarithmic(values(&curves), latency_label)?;
        lines(plotted, axis, &curves, None)
    };
    if let [(_, phase)] = measured(plotted).collect::<Vec<_>>()[..] {
        let curves =
            [("p50", points(phase, P50, f64::max)), ("p99", p99_points(phase))].into_iter().enumerate();
        let curves = curves.map(|(number, (name, points))| Curve {
            colour: colour(number),
            name: name.into(),
            points,
        });
        let note = "Percentiles of each interval. Where few have 100 replies, p99 is estimated for several together.";
        sheet.figure("Latency over time", note, || latencies(curves.collect()));
    } else {
        let note = "The 99th percentile of each interval, or of several together where few have 100 replies.";
        sheet.figure("Latency over time", note, || latencies(of_results(&p99_points)));
    }
    let note = "The slowest reply of each interval.";
    sheet.figure("Longest latency over time", note, || {
        latencies(of_results(&|phase| points(phase, LONGEST, f64::max)))
    });
    sheet.figure("Throughput over time", "Replies in each interval.", || {
        let mut curves =
            of_results(&|phase| points(phase, |slice| Some(slice.operations_per_second), f64::min));
        let (Plotted { report, .. }, phase) = measured(plotted).next()?;
        let steady =
            report.load.rate_per_second.or(report.search.as_ref().and_then(|search| search.found_per_second));
        let due = steady.filter(|_| report.load.rates.is_none() && report.part.is_none());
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

fn points(phase: &Phase, figure: Figure, worst: fn(f64, f64) -> f64) -> Points {
    let point = |(start_ms, end_ms, slices): (f64, f64, &[Slice])| {
        Some((f64::midpoint(start_ms, end_ms), slices.iter().filter_map(figure).reduce(worst)?))
    };
    spans(phase, POINTS_MAX).map(point).collect()
}

/// The points of p99. If most intervals have too few samples, each point joins as many as it needs, and is the upper
/// end of its band of latency.
fn p99_points(phase: &Phase) -> Points {
    if 2 * phase.series.iter().filter_map(P99).count() >= phase.series.len() {
        return points(phase, P99, f64::max);
    }
    let mut points = Vec::new();
    let mut start_ms = 0.0;
    let mut joined = Vec::new();
    for (first_ms, end_ms, slices) in spans(phase, POINTS_MAX) {
        start_ms = if joined.is_empty() { first_ms } else { start_ms };
        joined.extend(slices.iter().flat_map(|slice| {
            slice
                .samples_up_to_ns
                .iter()
                .map(|(up_to_ns, count)| ((*up_to_ns).min((slice.max_us * 1e3) as u64), *count))
        }));
        if joined.iter().map(|(_, count)| count).sum::<u64>() >= samples_min(0.99) {
            points.push(Some((
                f64::midpoint(start_ms, end_ms),
                percentile_us(std::mem::take(&mut joined), 0.99),
            )));
        }
    }
    points
}

/// The time axis of all results, if one of them has a series.
pub(super) fn time(plotted: &[Plotted<'_>]) -> Option<Axis> {
    let ends = measured(plotted).filter_map(|(_, phase)| phase.series.last()).map(|slice| slice.at_ms);
    ends.reduce(f64::max).filter(|end_ms| *end_ms > 0.0).map(Axis::time)
}

fn lines(plotted: &[Plotted<'_>], axis: Axis, curves: &[Curve], due: Option<f64>) -> Option<Html> {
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

/// Shades the disturbances, the generator's pauses and the outages, and marks the events of the nodes.
pub(super) fn annotate(plotted: &[Plotted<'_>], canvas: &mut Canvas<'_, '_, '_>) {
    for (result, phase) in measured(plotted) {
        let (colour, name) = match plotted {
            [_] => (OUTAGE, "outage: no successful reply".to_owned()),
            _ => (result.colour, format!("outage of {}", result.side)),
        };
        phase.explanation.iter().for_each(|explanation| super::explained::mark_events(explanation, canvas));
        for (number, it) in (1..).zip(&phase.disturbances) {
            let Some(at_ms) = it.at_ms else { continue };
            canvas.band(result.colour.mix(0.12), at_ms, at_ms + it.duration_ms.unwrap_or_default());
            canvas.caption(at_ms, number);
            canvas.name(GREY, "numbered bands: the disturbances");
        }
        for pause in &phase.generator_pauses {
            canvas.band(GREY.mix(0.25), pause.from_ms, pause.from_ms + pause.duration_ms);
            canvas.name(GREY, "grey bands: the generator stood still");
        }
        for ShardOutage { time, .. } in &phase.shard_outages {
            canvas.band(SHARD_OUTAGE.mix(0.35), time.from_ms, time.from_ms + time.duration_ms);
            canvas.name(SHARD_OUTAGE, "outage of a shard");
        }
        for outage in &phase.outages {
            canvas.band(colour.mix(0.2), outage.from_ms, outage.from_ms + outage.duration_ms);
            let pale = |part: u8| 255 - (255 - part) / 5;
            canvas.name(RGBColor(pale(colour.0), pale(colour.1), pale(colour.2)), &name);
        }
    }
}

#[test]
fn p99_is_drawn_below_a_hundred_replies_in_an_interval() {
    let example: crate::report::Report =
        serde_json::from_str(include_str!("../page_example.json")).expect("a report");
    let mut phase = example.measured.expect("it has run");
    let slice = |number: u32| Slice {
        at_ms: f64::from(100 * number),
        samples: Some(20),
        samples_up_to_ns: [(1000, 18), (if number == 7 { 90_000 } else { 2000 }, 2)].into(),
        max_us: 80.0,
        ..phase.series[0].clone()
    };
    phase.series = (1..=15).map(slice).collect();
    assert_eq!(p99_points(&phase), [(250.0, 2.0), (750.0, 80.0), (1250.0, 2.0)].map(Some));
}
