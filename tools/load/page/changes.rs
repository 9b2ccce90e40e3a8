//! Plots the changes from A to B: the interval of each figure, and the pairs of slices behind the first one.
//!
//! Invariant: both plots show the line of no change.

use plotters::style::RGBColor;

use super::axes::{Axis, short};
use super::canvas::{GREY, colour, plot};
use crate::load::sheet::Sheet;
use crate::report::{Against, Finding, Paired, PairedFigure};

/// Larger changes are drawn at the edge, unless the estimate itself is larger, so that they do not hide the others.
const SHOWN_MAX: f64 = 1.0;

pub(crate) fn draw(against: &Against, sheet: &mut Sheet) {
    let figures: Vec<(&PairedFigure, &Paired)> =
        against.figures.iter().filter_map(|figure| Some((figure, figure.paired.as_ref()?))).collect();
    let Some(&(first, pairs)) = figures.first() else { return };
    sheet.figure("Change from A to B", "The change of each figure, and its interval.", || {
        let ends = figures.iter().flat_map(|(_, paired)| {
            [paired.change_low, paired.change, paired.change_high.min(SHOWN_MAX.max(2.0 * paired.change))]
        });
        let place = |number: usize| (figures.len() - number) as f64;
        let names = figures.iter().enumerate().map(|(number, (figure, _))| {
            (place(number), figure.title().trim_start_matches("server ").to_owned())
        });
        let rows = Axis::labelled(0.4..place(0) + 0.6, names.collect());
        plot(changes(ends.chain(against.fail_above)), rows, |canvas| {
            canvas.line(GREY, &[(0.0, 0.0), (0.0, place(0) + 1.0)]);
            for (number, (figure, paired)) in figures.iter().enumerate() {
                let (colour, name) = finding(figure.verdict);
                let y = place(number);
                canvas.line(colour, &[(paired.change_low, y), (paired.change_high, y)]);
                canvas.dot(colour, (paired.change, y), true);
                canvas.name(colour, name);
            }
            if let Some(limit) = against.fail_above {
                canvas.dashes(GREY, (limit, 0.0), (limit, place(0) + 1.0));
                canvas.name(GREY, "dashed: the limit");
            }
        })
    });
    let title = format!("Change of {} in each pair of slices", first.title());
    let caption =
        "The pairs in order. The dashed line is the typical change. A dot at the top may be higher.";
    sheet.figure(&title, caption, || {
        let numbers = Axis::linear(0.0..pairs.changes.len() as f64 + 1.0, |number| short(number).to_string());
        let shown = pairs.changes.iter().map(|change| change.min(SHOWN_MAX.max(2.0 * pairs.change)));
        plot(numbers, changes(shown), |canvas| {
            canvas.line(GREY, &[(0.0, 0.0), (pairs.changes.len() as f64 + 1.0, 0.0)]);
            let (colour, _) = finding(first.verdict);
            canvas.level(colour, pairs.change);
            (1..).zip(&pairs.changes).for_each(|(number, change)| {
                canvas.dot(colour, (f64::from(number), *change), true);
            });
        })
    });
}

/// An axis around `changes` and zero.
fn changes(changes: impl Iterator<Item = f64>) -> Axis {
    let (least, most) =
        changes.fold((-0.01_f64, 0.01_f64), |(least, most), at| (least.min(at), most.max(at)));
    let margin = (most - least) / 20.0;
    Axis::linear(least - margin..most + margin, |change| match short(change * 100.0) {
        0.0 => "0".to_owned(),
        percent => format!("{percent:+}%"),
    })
}

const fn finding(finding: Finding) -> (RGBColor, &'static str) {
    match finding {
        Finding::Better => (colour(2), "better"),
        Finding::Worse => (colour(1), "worse"),
        Finding::Incomparable => (colour(1), "not comparable"),
        _ => (colour(0), "within noise"),
    }
}
