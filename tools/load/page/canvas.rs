//! What all plots share: the colours of results, an SVG with two axes, and a legend below it.
//!
//! Invariant: repetitions have one colour, and a name appears once in a legend.

use maud::{Html, html};
use plotters::prelude::*;

use super::axes::Axis;
use crate::load::sides::Side;
use crate::readable::printable;
use crate::report::{Phase, Report};

const WIDTH: u32 = 620;
const HEIGHT: u32 = 300;

/// Colours that are distinguishable for colour-blind people (Okabe and Ito, "Color Universal Design", 2008).
const COLOURS: [RGBColor; 6] = [
    RGBColor(0, 114, 178),
    RGBColor(213, 94, 0),
    RGBColor(0, 158, 115),
    RGBColor(204, 121, 167),
    RGBColor(86, 180, 233),
    RGBColor(230, 159, 0),
];
/// The colour of what was asked for, beside what was measured.
pub(super) const GREY: RGBColor = RGBColor(110, 110, 110);

pub(super) const fn colour(number: usize) -> RGBColor {
    COLOURS[number % COLOURS.len()]
}

/// A result on a page.
pub(super) struct Plotted<'a> {
    /// The name that it shares with its repetitions.
    pub(super) side: &'a str,
    /// That name, with a number if there are repetitions.
    pub(super) name: String,
    pub(super) colour: RGBColor,
    pub(super) report: &'a Report,
}

pub(super) fn plotted<'a>(sides: &'a [Side<'a>]) -> Vec<Plotted<'a>> {
    let mut plotted = Vec::new();
    for (place, Side { name: side, runs }) in sides.iter().enumerate() {
        for (number, report) in (1..).zip(runs) {
            let name = if runs.len() == 1 { side.clone() } else { format!("{side}, run {number}") };
            plotted.push(Plotted { side, name, colour: colour(place), report });
        }
    }
    plotted
}

/// The results that have a measured phase.
pub(super) fn measured<'a>(plotted: &'a [Plotted<'a>]) -> impl Iterator<Item = (&'a Plotted<'a>, &'a Phase)> {
    plotted.iter().filter_map(|plotted| Some((plotted, plotted.report.measured.as_ref()?)))
}

/// Two axes to draw on.
pub(super) struct Canvas<'c, 'a, 'b> {
    chart: &'c mut ChartContext<'a, SVGBackend<'b>, Cartesian2d<Axis, Axis>>,
    legend: Vec<(RGBColor, String)>,
}

/// Returns the SVG that `draw` has drawn on, and its legend.
pub(super) fn plot(x: Axis, y: Axis, draw: impl FnOnce(&mut Canvas<'_, '_, '_>)) -> Option<Html> {
    plot_of([WIDTH, HEIGHT, 88], x, y, draw)
}

/// Returns a plot with a given width, height, and width of the labels of `y`.
pub(super) fn plot_of(
    [width, height, labels]: [u32; 3],
    x: Axis,
    y: Axis,
    draw: impl FnOnce(&mut Canvas<'_, '_, '_>),
) -> Option<Html> {
    let mut svg = String::new();
    let legend = {
        let area = SVGBackend::with_string(&mut svg, (width, height)).into_drawing_area();
        let mut builder = ChartBuilder::on(&area);
        builder.margin_top(14).margin_right(46).x_label_area_size(32).y_label_area_size(labels);
        let mut chart = builder.build_cartesian_2d(x, y).ok()?;
        let mut mesh = chart.configure_mesh();
        mesh.light_line_style(TRANSPARENT)
            .bold_line_style(RGBColor(225, 225, 225))
            .axis_style(GREY)
            .draw()
            .ok()?;
        let mut canvas = Canvas { chart: &mut chart, legend: Vec::new() };
        draw(&mut canvas);
        area.present().ok()?;
        canvas.legend
    };
    Some(html! {
        // plotters has escaped the labels.
        (Html::from_already_escaped(svg))
        div.legend {
            @for (RGBColor(red, green, blue), name) in legend {
                span {
                    span.key style={ "background:rgb(" (red) "," (green) "," (blue) ")" } {}
                    (printable(&name))
                }
            }
        }
    })
}

// Drawing into a string cannot fail.
impl Canvas<'_, '_, '_> {
    /// Says in the legend what a colour means.
    pub(super) fn name(&mut self, colour: RGBColor, name: &str) {
        if !self.legend.iter().any(|known| known.0 == colour && known.1 == name) {
            self.legend.push((colour, name.to_owned()));
        }
    }

    /// A line through `points`. A single point is drawn as a dot.
    pub(super) fn line(&mut self, colour: RGBColor, points: &[(f64, f64)]) {
        match points {
            [] => {}
            [point] => _ = self.chart.draw_series([Circle::new(*point, 2, colour.filled())]),
            _ => _ = self.chart.draw_series([PathElement::new(points, colour.stroke_width(2))]),
        }
    }

    pub(super) fn dashes(&mut self, colour: RGBColor, from: (f64, f64), to: (f64, f64)) {
        let _ = self.chart.draw_series(DashedLineSeries::new([from, to], 6, 4, colour.stroke_width(1)));
    }

    /// A dashed line across the plot.
    pub(super) fn level(&mut self, colour: RGBColor, y: f64) {
        let across = self.chart.x_range();
        self.dashes(colour, (across.start, y), (across.end, y));
    }

    /// A dashed line from the top to the bottom.
    pub(super) fn moment(&mut self, colour: RGBColor, x: f64) {
        let up = self.chart.y_range();
        self.dashes(colour, (x, up.start), (x, up.end));
    }

    /// A number at the top of the plot, where neighbours take turns in two lines.
    pub(super) fn caption(&mut self, x: f64, number: i32) {
        let text =
            Text::new(number.to_string(), (0, 1 + 14 * ((number + 1) % 2)), ("sans-serif", 12).into_font());
        let _ = self.chart.draw_series([EmptyElement::at((x, self.chart.y_range().end)) + text]);
    }

    pub(super) fn dot(&mut self, colour: RGBColor, at: (f64, f64), is_filled: bool) {
        let style = if is_filled { colour.filled() } else { colour.stroke_width(2) };
        let _ = self.chart.draw_series([Circle::new(at, 4, style)]);
    }

    /// A filled rectangle between two corners.
    pub(super) fn area(&mut self, colour: impl Color, corners: [(f64, f64); 2]) {
        let _ = self.chart.draw_series([Rectangle::new(corners, colour.filled())]);
    }

    /// A band from the top to the bottom, which is wide enough to be seen.
    pub(super) fn band(&mut self, colour: impl Color, from: f64, to: f64) {
        let across = self.chart.x_range();
        let up = self.chart.y_range();
        let to = to.max(from + (across.end - across.start) / 200.0);
        self.area(colour, [(from, up.end), (to, up.start)]);
    }
}
