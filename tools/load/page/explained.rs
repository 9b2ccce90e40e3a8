//! Plots what `--explain` has found: the shares of the stages, and the events of the nodes on a time axis.
//!
//! Invariant: a stage, and a kind of event, has the same colour on every page.

use plotters::style::RGBColor;

use super::axes::{Axis, short};
use super::canvas::{Canvas, GREY, colour, plot};
use crate::load::sheet::Sheet;
use crate::report::{Explanation, NodeEvent};

/// Maximum number of events that are marked; more would hide the plot.
const MARKS_MAX: usize = 24;
/// The colours that results do not have come first.
const KINDS: [(&str, RGBColor); 8] = [
    ("pause", colour(1)),
    ("election", BLACK),
    ("snapshot", colour(2)),
    ("slow_sync", colour(3)),
    ("stall", colour(5)),
    ("long_command", colour(4)),
    ("recovery", PURPLE),
    ("cluster", GREY),
];
const BLACK: RGBColor = RGBColor(20, 20, 20);
const PURPLE: RGBColor = RGBColor(100, 60, 160);
const STAGES: [RGBColor; 9] =
    [PURPLE, colour(4), colour(5), colour(0), BLACK, colour(2), colour(1), colour(3), GREY];

/// A bar for each group of requests, divided into its stages.
pub(crate) fn stages(explanation: &Explanation, sheet: &mut Sheet) {
    let groups = &explanation.groups;
    sheet.figure("Shares of the stages", "Of all requests, and of the slowest ones.", || {
        let place = |number: usize| (groups.len() - number) as f64;
        let names = groups
            .iter()
            .enumerate()
            .map(|(number, group)| (place(number), group.name.trim_start_matches("slowest ").to_owned()));
        let rows = Axis::labelled(0.4..place(0) + 0.6, names.collect());
        let shares = Axis::linear(0.0..1.0, |share| format!("{}%", short(share * 100.0)));
        groups.first()?;
        plot(shares, rows, |canvas| {
            for (number, group) in groups.iter().enumerate() {
                let named = group.stages_us.named();
                let y = place(number);
                let mut left = 0.0;
                let total_us: f64 = named.iter().map(|(_, us)| us).sum();
                for ((name, us), colour) in named.into_iter().zip(STAGES).filter(|((_, us), _)| *us > 0.0) {
                    canvas.area(colour, [(left, y + 0.35), (left + us / total_us, y - 0.35)]);
                    canvas.name(colour, name);
                    left += us / total_us;
                }
            }
        })
    });
}

/// Marks the events that have no duration, and then the longest ones.
pub(super) fn mark_events(explanation: &Explanation, canvas: &mut Canvas<'_, '_, '_>) {
    let mut events: Vec<&NodeEvent> = explanation.events.iter().collect();
    let weight = |event: &NodeEvent| event.duration_ms.unwrap_or(f64::MAX);
    events.sort_by(|one, other| weight(other).total_cmp(&weight(one)));
    for event in events.into_iter().take(MARKS_MAX) {
        let colour = KINDS.iter().find(|(kind, _)| *kind == event.kind).map_or(GREY, |(_, colour)| *colour);
        canvas.moment(colour, event.at_ms);
        canvas.name(colour, &format!("dashed: {}", event.kind.replace('_', " ")));
    }
}
