//! Draws the plots of a page, each as a separate SVG.
//!
//! Invariant: plots without data are omitted, and each label appears once in a legend.

use std::ops::Range;

use crate::report::{Phase, Report, SearchReport, Slice, Step, Verdict};
use plotters::coord::ranged1d::{AsRangedCoord, DefaultFormatting, KeyPointHint, Ranged, ValueFormatter};
use plotters::prelude::*;

use crate::load::comparison::labels;

const WIDTH: u32 = 760;
const HEIGHT: u32 = 340;

/// Colours that are distinguishable for colour-blind people (Okabe and Ito, "Color Universal Design", 2008).
const COLOURS: [RGBColor; 6] = [
    RGBColor(0, 114, 178),
    RGBColor(213, 94, 0),
    RGBColor(0, 158, 115),
    RGBColor(204, 121, 167),
    RGBColor(86, 180, 233),
    RGBColor(230, 159, 0),
];

/// A result with data to plot.
pub(super) struct Plotted<'a> {
    pub(super) name: String,
    pub(super) colour: RGBColor,
    pub(super) phase: &'a Phase,
}

pub(super) fn plotted(results: &[Report]) -> Vec<Plotted<'_>> {
    let labels = labels(results);
    let mut plotted: Vec<Plotted<'_>> = Vec::new();
    for result in results {
        let Some(phase) = &result.measured else { continue };
        let place = labels.iter().position(|label| *label == result.label).unwrap_or(0);
        plotted.push(Plotted { name: result.label.clone(), colour: COLOURS[place % COLOURS.len()], phase });
    }
    plotted
}

/// Draws into a new SVG; `None` if there is no data or drawing fails.
fn drawn<X, Y>(
    x: X,
    y: Y,
    x_label: &dyn Fn(&X::Value) -> String,
    draw: impl FnOnce(
        &mut ChartContext<'_, SVGBackend<'_>, Cartesian2d<X::CoordDescType, Y::CoordDescType>>,
    ) -> Option<()>,
) -> Option<String>
where
    X: AsRangedCoord,
    Y: AsRangedCoord,
    X::CoordDescType: Ranged<ValueType = X::Value> + ValueFormatter<X::Value>,
    Y::CoordDescType: Ranged<ValueType = Y::Value> + ValueFormatter<Y::Value>,
    Y::Value: Clone + Into<f64>,
{
    let mut svg = String::new();
    {
        let area = SVGBackend::with_string(&mut svg, (WIDTH, HEIGHT)).into_drawing_area();
        let mut chart = ChartBuilder::on(&area)
            .margin(10)
            .margin_right(30)
            .x_label_area_size(24)
            .y_label_area_size(70)
            .build_cartesian_2d(x, y)
            .ok()?;
        chart
            .configure_mesh()
            .max_light_lines(1)
            .bold_line_style(RGBColor(220, 220, 220))
            .x_label_formatter(x_label)
            .y_label_formatter(&|value: &Y::Value| readable(value.clone().into()))
            .label_style(("sans-serif", 13))
            .draw()
            .ok()?;
        draw(&mut chart)?;
        area.present().ok()?;
    }
    Some(svg)
}

/// Formats a number for an axis, without unnecessary digits.
fn readable(value: f64) -> String {
    let (scaled, unit) = match value.abs() {
        1e6.. => (value / 1e6, "M"),
        1e4.. => (value / 1e3, "k"),
        _ => (value, ""),
    };
    let decimals = if scaled.fract().abs() < 1e-9 { 0 } else { 1 };
    format!("{scaled:.decimals$}{unit}")
}

/// Labels of the percentile axis: the median, then one more nine each.
const PERCENTILES: [(f64, &str); 7] = [
    (0.5, "50%"),
    (0.9, "90%"),
    (0.99, "99%"),
    (0.999, "99.9%"),
    (0.9999, "99.99%"),
    (0.99999, "99.999%"),
    (0.999999, "99.9999%"),
];

/// The percentile axis, up to a position.
struct Nines(f64);

impl Ranged for Nines {
    type FormatOption = DefaultFormatting;
    type ValueType = f64;

    fn map(&self, place: &f64, (left, right): (i32, i32)) -> i32 {
        left + (f64::from(right - left) * place / self.0) as i32
    }

    fn key_points<Hint: KeyPointHint>(&self, _hint: Hint) -> Vec<f64> {
        let places = PERCENTILES.iter().map(|(quantile, _)| nines(*quantile));
        places.filter(|place| *place <= self.0).collect()
    }

    fn range(&self) -> Range<f64> {
        0.0..self.0
    }
}

/// The position of a quantile on that axis.
fn nines(quantile: f64) -> f64 {
    -(1.0 - quantile).log10()
}

/// A logarithmic axis that begins and ends at a label, so that every plot has at least two.
struct Logarithmic(Range<f64>);

impl Logarithmic {
    /// Labels within a power of ten. Long axes have only the first.
    const STEPS: [f64; 3] = [1.0, 2.0, 5.0];

    fn around(least: f64, most: f64) -> Self {
        let decades = (least.log10().floor() as i32)..=(most.log10().ceil() as i32);
        let labels: Vec<f64> =
            decades.flat_map(|decade| Self::STEPS.map(|step| step * 10_f64.powi(decade))).collect();
        let start = labels.iter().rev().find(|label| **label <= least).copied().unwrap_or(least);
        let end = labels.iter().find(|label| **label >= most && **label > start).copied().unwrap_or(most);
        Self(start..end)
    }
}

impl Ranged for Logarithmic {
    type FormatOption = DefaultFormatting;
    type ValueType = f64;

    fn map(&self, value: &f64, (first, last): (i32, i32)) -> i32 {
        let share = (value / self.0.start).ln() / (self.0.end / self.0.start).ln();
        first + (f64::from(last - first) * share).round() as i32
    }

    fn key_points<Hint: KeyPointHint>(&self, _hint: Hint) -> Vec<f64> {
        let decades = (self.0.start.log10().floor() as i32)..=(self.0.end.log10().ceil() as i32);
        let steps = if decades.clone().count() > 5 { &Self::STEPS[..1] } else { &Self::STEPS[..] };
        let labels = decades.flat_map(|decade| steps.iter().map(move |step| step * 10_f64.powi(decade)));
        labels.filter(|label| (self.0.start * 0.999..self.0.end * 1.001).contains(label)).collect()
    }

    fn range(&self) -> Range<f64> {
        self.0.clone()
    }
}

/// Plots latency by percentile; each step to the right adds a nine.
pub(super) fn percentiles(measured: &[Plotted<'_>]) -> Option<String> {
    let points = || measured.iter().flat_map(|plot| &plot.phase.percentiles_us);
    let right = points().map(|&(quantile, _)| nines(quantile)).fold(0.0, f64::max);
    let least = points().map(|&(_, us)| us).fold(f64::INFINITY, f64::min).max(0.1);
    let most = points().map(|&(_, us)| us).fold(0.0, f64::max);
    if right <= 0.0 || most <= least {
        return None;
    }
    let label = |place: &f64| {
        let mark = PERCENTILES.iter().find(|(quantile, _)| (nines(*quantile) - place).abs() < 1e-6);
        mark.map_or("", |(_, name)| name).to_owned()
    };
    drawn(Nines(right), Logarithmic::around(least, most), &label, |chart| {
        for plot in measured {
            let curve = plot.phase.percentiles_us.iter().map(|&(quantile, us)| (nines(quantile), us));
            chart.draw_series(LineSeries::new(curve, plot.colour.stroke_width(2))).ok()?;
        }
        Some(())
    })
}

pub(super) fn over_time(
    measured: &[Plotted<'_>],
    value: impl Fn(&Slice) -> f64,
    logarithmic: bool,
    level: Option<f64>,
) -> Option<String> {
    let slices = || measured.iter().flat_map(|plot| &plot.phase.series);
    let right = slices().map(|slice| slice.at_ms / 1e3).fold(0.0, f64::max);
    let most = slices().map(&value).chain(level).fold(0.0, f64::max);
    let least = slices().map(&value).filter(|value| *value > 0.0).fold(f64::INFINITY, f64::min);
    if right <= 0.0 || most <= 0.0 {
        return None;
    }
    let label = |seconds: &f64| format!("{} s", (seconds * 1e3).round() / 1e3);
    let curves = measured.iter().map(|plot| {
        let points: Vec<(f64, f64)> =
            plot.phase.series.iter().map(|slice| (slice.at_ms / 1e3, value(slice))).collect();
        (plot.colour, points)
    });
    let curves: Vec<_> = curves.collect();
    if logarithmic {
        drawn(0.0..right, Logarithmic::around(least, most), &label, |chart| {
            for (colour, points) in curves {
                chart.draw_series(LineSeries::new(points, colour.stroke_width(2))).ok()?;
            }
            Some(())
        })
    } else {
        drawn(0.0..right, 0.0..most * 1.1, &label, |chart| {
            if let Some(level) = level {
                let line = [(0.0, level), (right, level)];
                let grey = RGBColor(110, 110, 110);
                chart.draw_series(LineSeries::new(line, grey.stroke_width(2))).ok()?;
            }
            for (colour, points) in curves {
                chart.draw_series(LineSeries::new(points, colour.stroke_width(2))).ok()?;
            }
            Some(())
        })
    }
}

/// Plots CPU time: a bar for each result, and annulus-echo as a line.
pub(super) fn processor(measured: &[Plotted<'_>], baseline_us: Option<f64>) -> Option<String> {
    let bars: Vec<(RGBColor, String, f64)> = measured
        .iter()
        .filter_map(|plot| Some((plot.colour, plot.name.clone(), plot.phase.server_cpu_us_per_operation?)))
        .collect();
    let most = bars.iter().map(|(.., cpu_us)| *cpu_us).chain(baseline_us).fold(0.0, f64::max);
    if bars.is_empty() || most <= 0.0 {
        return None;
    }
    let right = bars.len() as f64;
    let named_bar = |place: &f64| {
        let whole = (place - 0.5).round();
        let at = if (place - 0.5 - whole).abs() < 0.01 && whole >= 0.0 { whole as usize } else { usize::MAX };
        bars.get(at).map_or(String::new(), |(_, name, cpu_us)| format!("{name}: {cpu_us:.2}"))
    };
    drawn(0.0..right, 0.0..most * 1.15, &named_bar, |chart| {
        let bar = |(index, (colour, _, cpu_us)): (usize, &(RGBColor, String, f64))| {
            let left = index as f64;
            Rectangle::new([(left + 0.2, 0.0), (left + 0.8, *cpu_us)], colour.filled())
        };
        chart.draw_series(bars.iter().enumerate().map(bar)).ok()?;
        if let Some(baseline_us) = baseline_us {
            let grey = RGBColor(110, 110, 110);
            let line = [(0.0, baseline_us), (right, baseline_us)];
            chart.draw_series(LineSeries::new(line, grey.stroke_width(2))).ok()?;
        }
        Some(())
    })
}

/// The latency of a step at the percentile of an objective.
pub(super) fn bounded(step: &Step, percentile: &str) -> f64 {
    match percentile {
        "p50" => step.latency_us.p50,
        "p99" => step.latency_us.p99,
        _ => step.latency_us.p99_9,
    }
}

/// Plots latency by rate for all steps of all searches, with a colour for each percentile.
pub(super) fn searches(results: &[Report]) -> Option<String> {
    let searches: Vec<&SearchReport> = results.iter().filter_map(|result| result.search.as_ref()).collect();
    let mut points: Vec<(RGBColor, f64, f64, bool)> = Vec::new();
    let mut lines: Vec<(RGBColor, String, f64)> = Vec::new();
    for search in &searches {
        for (bound, colour) in search.bounds.iter().zip(COLOURS) {
            let named = format!("{} within {} us", bound.percentile, bound.latency_us);
            if lines.iter().all(|(_, line, _)| *line != named) {
                lines.push((colour, named, bound.latency_us));
            }
            points.extend(search.steps.iter().map(|step| {
                (
                    colour,
                    step.rate_per_second,
                    bounded(step, &bound.percentile).max(0.1),
                    step.verdict == Verdict::Met,
                )
            }));
        }
    }
    let latencies = || points.iter().map(|point| point.2).chain(lines.iter().map(|line| line.2));
    let (least, most) = (latencies().fold(f64::INFINITY, f64::min), latencies().fold(0.0, f64::max));
    let slowest = points.iter().map(|point| point.1).fold(f64::INFINITY, f64::min);
    let fastest = points.iter().map(|point| point.1).fold(0.0, f64::max);
    if points.is_empty() || least <= 0.0 {
        return None;
    }
    let rates = Logarithmic::around(slowest * 0.8, fastest * 1.25);
    let Range { start: left, end: right } = rates.range();
    let label = |rate: &f64| format!("{}/s", readable(*rate));
    drawn(rates, Logarithmic::around(least * 0.8, most * 1.25), &label, |chart| {
        for (colour, name, bound_us) in lines {
            let line = [(left, bound_us), (right, bound_us)];
            chart.draw_series(LineSeries::new(line, colour.stroke_width(1))).ok()?;
            let text =
                Text::new(name, (left * 1.02, bound_us), ("sans-serif", 13).into_font().color(&colour));
            chart.draw_series([text]).ok()?;
        }
        let point = |(colour, rate, us, is_met): (RGBColor, f64, f64, bool)| {
            let style = if is_met { colour.filled() } else { colour.stroke_width(2) };
            Circle::new((rate, us), 5, style)
        };
        chart.draw_series(points.into_iter().map(point)).ok()?;
        Some(())
    })
}

#[cfg(test)]
mod tests {
    use plotters::coord::ranged1d::BoldPoints;

    use super::*;

    #[test]
    fn a_logarithmic_axis_has_labels_at_both_ends() {
        for (least, most, labels) in [
            (4200.0, 9900.0, vec![2000.0, 5000.0, 10_000.0]),
            (30.0, 30.0, vec![20.0, 50.0]),
            (0.1, 900_000.0, vec![0.1, 1.0, 10.0, 100.0, 1000.0, 1e4, 1e5, 1e6]),
        ] {
            let found = Logarithmic::around(least, most).key_points(BoldPoints(10));
            let is_near = |(one, other): (&f64, &f64)| (one / other - 1.0).abs() < 1e-9;
            assert!(found.len() == labels.len() && found.iter().zip(&labels).all(is_near), "{found:?}");
        }
    }
}
